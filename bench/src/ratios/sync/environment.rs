//! The source and the settings that all runs of a part share, and a new target for each run.

use anyhow::Result;
use dm_tests::Server;

use crate::ratios::{
    Options,
    data::{self, Data},
};

/// What the runs of a part share.
#[derive(Debug)]
pub struct Environment<'a> {
    pub data: &'a Data,
    pub source: &'a Server,
    pub flush: u8,
    /// Transactions of the backlog.
    pub n_transactions: u64,
    pub options: &'a Options,
}

impl Environment<'_> {
    /// A fresh target.
    ///
    /// # Errors
    /// The server does not start.
    pub async fn target(&self) -> Result<Server> {
        let mut options = data::options(2, self.flush);
        if !self.options.target_binlog {
            options = options.with("--skip-log-bin").with("--skip-log-slave-updates");
        }
        data::warm_server(options, &self.data.baseline()).await
    }
}
