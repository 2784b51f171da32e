//! The connection phase of dm-proxy: relays a client's login to one server, and repeats it on the
//! other (ADR 82).
//!
//! ```no_run
//! # use dm_proxy_sessions::login::{Authenticator, ClientTls, Result, Server};
//! # async fn serve(socket: tokio::net::TcpStream, source: Server, target: Server) -> Result<()> {
//! let authenticator = Authenticator::new(ClientTls::SelfSigned)?;
//! let (client, active, identity) = authenticator.accept(socket, &source, |id| id, || {}).await?;
//! let standby = authenticator.connect(&identity, &target).await?;
//! # Ok(()) }
//! ```

mod authenticator;
mod challenge;
mod comparison;
mod error;
mod identity;
mod keys;
mod packets;
mod relay;
mod server;
mod stream;
mod tls;

pub use authenticator::Authenticator;
pub use comparison::Comparison;
pub use error::{Error, Peer, Result};
pub use identity::Identity;
pub use server::{Connection, Server};
pub use stream::Stream;
pub use tls::{ClientTls, ServerTls};
