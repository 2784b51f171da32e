//! Reads and checks the servers of a new migration, for `dmctl migrate` and the console's wizard.
//! It writes nothing.
//!
//! ```no_run
//! # async fn example(config: dm_config::db::DbConfig) -> Result<(), dm_model::error::Report> {
//! let mut server = dm_preflight::Server::connect("the source db1:3306".to_owned(), config).await?;
//! println!("{} has {} tables", server.product(), server.tables().await?.len());
//! # Ok(())
//! # }
//! ```

mod checks;
mod earlier_run;
mod privileges;
mod server;

pub use checks::{Passed, check, check_new_targets};
pub use server::{Server, Servers};
