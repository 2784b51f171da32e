//! Keeps an applier alive whose stream was stopped while the target executes its DDL. The applier
//! holds its connection open and only waits for the statement to finish.
//!
//! Disconnecting could abort the DDL, and would lose its result.

use std::sync::Arc;

use tokio::task::JoinSet;
use tracing::Instrument;

use super::Shared;
use crate::{running_ddls, running_ddls::ShownDdl};

/// Dropping it closes the applier's connection.
#[derive(Debug)]
pub(crate) struct LeftDdl {
    /// The DDL's status when the stream stopped.
    pub shown: ShownDdl,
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

    /// Whether the statement has finished, or the applier has lost its connection.
    pub(crate) fn is_over(&mut self) -> bool {
        // a panic has already been logged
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
