//! The mirror of dm-proxy: tries the clients' statements on the other server, and measures both
//! servers (ADR 119).
//!
//! A statement passes three stages after the source has answered it, and the client waits for none
//! of them:
//!
//! 1. `tap`, in the client's session, copies it into a bounded queue, or drops it if the queue is
//!    full.
//! 2. `analysis`, on a thread of its own, asks [`dm_statement::mirror::Rules`] what may be sent for
//!    it.
//! 3. `run` sends that on a `connection` from the `pool`, and adds the result to the `tally`.
//!
//! The connections belong to the mirror, not to a session. So a short session costs no login in the
//! target, its statements are tried even after it has ended, and a thousand idle sessions cost no
//! connection there.
//!
//! ```no_run
//! # use dm_proxy_mirror::{Mirror, Tap};
//! # async fn run(
//! #     tap: Tap,
//! #     sessions: dm_proxy_sessions::Handle,
//! #     order: dm_proto::proxy::MirrorOrder,
//! # ) {
//! // Each session of `sessions` has a `tap.recorder()`.
//! let mirror = Mirror::new(tap, sessions);
//! let measurements = mirror.obey(order).await;
//! # }
//! ```

mod analysis;
mod catalog;
mod connection;
mod control;
mod limits;
mod mirror;
mod pool;
mod run;
mod sequence;
mod state;
mod tally;
mod tap;

pub use mirror::{Error, Mirror};
pub use tap::Tap;
