//! Refuses a target into which a dump was loaded since `start-task` ([`dm_fence::marker`]).
//!
//! The evidence is in the target, so the refusal survives failovers. Only a subtask that has not
//! run yet accepts the dump.
//!
//! The evidence is the dump marker in the meta schema. A logical dump rounds it (`is_rounded`),
//! whereas physical copies and replication keep it exact. See `load_dumps` in
//! `tests/cases/cluster/ordinary_events.rs`.

use dm_config::SubtaskConfig;
use dm_fence::marker::{History, Marker, MarkerVerdict, evaluate};
use dm_model::{
    Argument, ClusterId, Epoch, Flavor,
    error::{Chain, Class, Code, Level, Report, Retry, Scope},
};
use dm_mysql::{Connector, Purpose, Reader, facts};
use dm_store::fence::{FenceTarget, marker};
use tracing::warn;

use crate::{end::EarlyEnd, status::StatusCell};

/// A dump has replaced the meta tables of a task that was not stopped.
pub const LOADED_DUMP: Code = Code::new(
    63100,
    Class::Checkpoint,
    Scope::Downstream,
    Level::High,
    "Run `dmctl stop-task TASK`, load the dump again, and run `dmctl start-task FILE`. To copy the \
     tables again instead, stop the task, drop them in the target, and start it with \
     --remove-meta.",
);

/// The markers of a subtask before its takeover.
#[derive(Debug)]
pub(super) struct Markers {
    found: Vec<Marker>,
    is_refused: bool,
}

impl Markers {
    pub(super) async fn read(
        conn: &mut impl Reader,
        target: &FenceTarget,
        cell: &StatusCell,
    ) -> dm_mysql::Result<Self> {
        let found = marker::read(conn, target).await?;

        // The server's identity is expensive to read, and only matters if a dump was loaded.
        let has_dump = found.iter().any(|it| it.is_rounded);
        let server = if has_dump { facts(conn).await?.run().uuid } else { String::new() };

        let view = cell.read();
        let last_server = view.ownership.last_server.as_deref();
        let history =
            if view.has_seen_checkpoint() { History::HasRun { last_server } } else { History::New };
        let is_refused = evaluate(&found, &server, history) == MarkerVerdict::Refuse;

        if is_refused && let Err(error) = marker::refuse(conn, target).await {
            warn!(error = %Chain(&error), "cannot record in the target that a dump was loaded");
        }

        Ok(Self { found, is_refused })
    }

    /// The error that prevents the takeover, if there is one.
    pub(super) fn refusal(&self, target: &FenceTarget) -> Option<Report> {
        if !self.is_refused {
            return None;
        }

        let message = format!(
            "the tables of `{}` were created again from a dump while the task was not stopped, \
             so changes may be missing or applied twice in the target",
            target.meta_schema
        );
        let task = target.subtask.task.quoted();
        let workaround = LOADED_DUMP.workaround.replace("TASK", &task);

        Some(Report::new(LOADED_DUMP, Retry::Never, message).with_workaround(workaround))
    }

    /// Leaves one exact marker. Call it after the takeover of `server`, and before any applier
    /// writes.
    pub(super) async fn renew(
        self,
        target: &FenceTarget,
        server: String,
        cell: &StatusCell,
    ) -> Result<(), EarlyEnd> {
        // The history can only lead to a refusal, which has been ruled out.
        if evaluate(&self.found, &server, History::New) == MarkerVerdict::Replace {
            let mut conn = target.connector().borrow().await?;
            marker::replace(&mut conn, target, &server, &self.found).await?;
            conn.give_back().await;
        }

        cell.update(|view| view.ownership.last_server = Some(server));
        Ok(())
    }
}

/// Whether a takeover would now fail with [`LOADED_DUMP`].
///
/// # Errors
/// The target cannot be read.
pub async fn is_refused(config: &SubtaskConfig, cell: &StatusCell) -> dm_mysql::Result<bool> {
    // The markers depend on neither an owner nor the source's flavor.
    let connector = Connector::new(&config.target, Purpose::Check);
    let target = FenceTarget::new(
        &connector,
        config.meta_schema.clone(),
        config.id.clone(),
        ClusterId(String::new()),
        Epoch(0),
        "",
        Flavor::MySql,
    );

    let mut conn = connector.connect().await?;
    let markers = Markers::read(&mut conn, &target, cell).await;
    let _closed = conn.disconnect().await;

    Ok(markers?.is_refused)
}
