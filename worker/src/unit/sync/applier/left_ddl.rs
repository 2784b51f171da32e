//! An applier whose stream has ended while the target executes its DDL. It only waits for the end of the statement.

use std::sync::Arc;

use tokio::task::JoinSet;
use tracing::Instrument;

use super::Shared;
use crate::unit::sync::running_ddls::{self, ShownDdl};

/// Dropping it closes the applier's connection.
#[derive(Debug)]
pub(crate) struct LeftDdl {
    /// As it was when the stream ended.
    pub(in crate::unit::sync) shown: ShownDdl,
    applier: u16,
    shared: Arc<Shared>,
    task: JoinSet<()>,
}

impl LeftDdl {
    pub(super) fn new(
        shown: ShownDdl,
        applier: u16,
        shared: Arc<Shared>,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let mut task = JoinSet::new();
        task.spawn(work.in_current_span());
        Self { shown, applier, shared, task }
    }

    /// Also true when the applier has lost its connection.
    pub(crate) fn is_over(&mut self) -> bool {
        // a panic is in the log
        let _ended = self.task.try_join_next();
        self.task.is_empty()
    }

    /// What users see of the statement now.
    pub(crate) fn text(&self) -> Option<String> {
        self.shared.running_ddls.of(self.applier).as_ref().map(running_ddls::text)
    }

    pub(crate) async fn end(mut self) {
        self.task.shutdown().await;
    }
}
