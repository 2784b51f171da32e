//! Answers questions about the source and the target in the background, because a stream's engine
//! does no I/O itself.
//!
//! Each queue has a resolver, a task with its own connections that answers in order, so a long
//! binlog scan does not delay a query of another kind. A lookup that fails is answered with its
//! error.
//!
//! The engine asks, for example, for a table's definition, for the XA PREPARE of a commit, or
//! whether other sources share a target table.

use std::{collections::BTreeMap, sync::Arc};

use dm_ddl::effects::Effect;
use dm_feed::Source;
use dm_fence::SequenceNumber;
use dm_model::{BinlogPosition, Location, TableName, error::Report};
use dm_replication::{
    engine::{Config, Input},
    source::xa::{UnknownCommit, Xid},
    tables::sharing::TargetObject,
};
use dm_runtime::Tasks;
use dm_schema::StoredTableDef;
use dm_subtask::ownership::Ownership;
use mysql_async::Conn;
use tokio::sync::mpsc;

use super::{
    prepare_search,
    read_ahead::{ReadAhead, SchemaChanges},
    xa_archive,
};
use crate::{look_ahead::LogAhead, sharing, table_defs, table_defs::TableDefReader};

/// Capacity of the channel from the resolvers to the driver. A resolver waits while it is full.
const ANSWER_QUEUE: usize = 256;

/// A question of the engine. `server_uuid` identifies the server whose binlog a position refers to.
#[derive(Debug)]
pub(super) enum Lookup {
    /// The table's current definition, and the DDL logged after `from`, to derive its definition at
    /// `from`.
    SourceTable { table: TableName, from: Location, server_uuid: String },
    /// What else a statement-format `INSERT INTO t …` (the `effect`) writes or calls through
    /// triggers, views and routines.
    Consequences { effect: Effect, from: Location, server_uuid: String },
    /// The current definition of a target table.
    TargetTable { table: TableName },
    /// Whether another source of the task also writes to this target table or database.
    Sharing(TargetObject),
    /// The row events of an XA transaction, as saved in the target for readers that start after its
    /// XA PREPARE.
    Archived { number: SequenceNumber, xid: Xid },
    /// The XA PREPARE, in older binlogs, of an XA COMMIT whose row events were never read.
    Prepare(UnknownCommit),
    /// The rollbacks inside the large transaction at `start`, which is applied before its end is
    /// read.
    Rollbacks { start: BinlogPosition, server_uuid: String },
}

/// The engine's input for one [`Lookup`].
#[derive(Debug)]
pub(super) enum Answer {
    /// For a lookup that [reads a schema](Lookup::reads_schema). These arrive in the order of their
    /// lookups.
    Schema(Result<Input, Report>),
    Other(Result<Input, Report>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum QueueId {
    Schemas,
    Sharing,
    XaArchive,
    XaPrepare,
    Rollbacks,
}

impl Lookup {
    pub(super) fn reads_schema(&self) -> bool {
        self.queue_id() == QueueId::Schemas
    }

    fn queue_id(&self) -> QueueId {
        match self {
            Self::SourceTable { .. } | Self::Consequences { .. } | Self::TargetTable { .. } => {
                QueueId::Schemas
            }
            Self::Sharing(_) => QueueId::Sharing,
            Self::Archived { .. } => QueueId::XaArchive,
            Self::Prepare(_) => QueueId::XaPrepare,
            Self::Rollbacks { .. } => QueueId::Rollbacks,
        }
    }
}

/// The lookups of one stream. Dropping it cancels those that are running.
#[derive(Debug)]
pub(super) struct Lookups {
    context: Context,
    queues: BTreeMap<QueueId, mpsc::UnboundedSender<Lookup>>,
    answers: mpsc::Receiver<Answer>,
    /// `None` once the resolver of schemas has it.
    read_ahead: Option<ReadAhead>,
    schema_changes: SchemaChanges,
}

/// What all resolvers share.
#[derive(Debug, Clone)]
struct Context {
    ownership: Arc<Ownership>,
    source: Source,
    config: Arc<Config>,
    answers: mpsc::Sender<Answer>,
}

impl Lookups {
    pub(super) fn new(
        ownership: Arc<Ownership>,
        source: Source,
        config: Arc<Config>,
        table_defs: &[StoredTableDef],
    ) -> Self {
        let (answers_tx, answers) = mpsc::channel(ANSWER_QUEUE);
        let schema_changes = SchemaChanges::default();

        Self {
            read_ahead: Some(ReadAhead::new(&config, table_defs, schema_changes.clone())),
            schema_changes,
            context: Context { ownership, source, config, answers: answers_tx },
            queues: BTreeMap::new(),
            answers,
        }
    }

    /// Queues the lookup. Its resolver is started in `tasks` on first use.
    pub(super) fn ask(&mut self, lookup: Lookup, tasks: &Tasks) {
        let queue = self.queues.entry(lookup.queue_id()).or_insert_with(|| {
            let (lookups_tx, lookups) = mpsc::unbounded_channel();
            let answers = self.context.answers.clone();
            let read_ahead = if lookup.reads_schema() { self.read_ahead.take() } else { None };
            let resolver = Resolver::new(self.context.clone(), read_ahead.unwrap_or_default());
            tasks.spawn("lookup", until_closed(answers, Box::pin(resolver.serve(lookups))));
            lookups_tx
        });
        // A resolver lives as long as `self`.
        let _ = queue.send(lookup);
    }

    /// Call it before the engine learns of anything that may have changed a target table.
    pub(super) fn on_schema_change(&self) {
        self.schema_changes.add();
    }

    /// Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Answer> {
        self.answers.recv().await
    }
}

/// Cancels `work` as soon as the driver has ended, which must not wait for a server that does not
/// respond.
async fn until_closed(answers: mpsc::Sender<Answer>, work: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        () = answers.closed() => {}
        () = work => {}
    }
}

/// The task of one queue. Each connection is opened on first use.
struct Resolver {
    context: Context,
    source: TableDefReader,
    target: TableDefReader,
    read_ahead: ReadAhead,
    log: LogAhead,
    archive: Option<Conn>,
}

impl Resolver {
    fn new(context: Context, read_ahead: ReadAhead) -> Self {
        Self {
            source: TableDefReader::new(context.ownership.source.connector.clone()),
            target: TableDefReader::new(context.ownership.target.connector().clone()),
            read_ahead,
            log: LogAhead::new(context.source.clone(), Arc::clone(&context.config)),
            archive: None,
            context,
        }
    }

    async fn serve(mut self, mut lookups: mpsc::UnboundedReceiver<Lookup>) {
        let mut queued = Vec::new();
        while lookups.recv_many(&mut queued, usize::MAX).await > 0 {
            Box::pin(self.answer(std::mem::take(&mut queued))).await;
        }
    }

    /// Errors of `send` are ignored, because [`until_closed`] cancels the resolver then.
    async fn answer(&mut self, lookups: Vec<Lookup>) {
        let Self { context, source, target, read_ahead, log, archive } = self;
        let mut objects = Vec::new();
        for lookup in lookups {
            let answer = if lookup.reads_schema() { Answer::Schema } else { Answer::Other };
            let input = match lookup {
                Lookup::SourceTable { table, from, server_uuid } => {
                    let found = table_defs::with_later_statements(
                        source,
                        log,
                        &table,
                        (&from, &server_uuid),
                    )
                    .await;
                    found.map(|(table_def, later)| Input::SourceTable { table, table_def, later })
                }
                Lookup::Consequences { effect, from, server_uuid } => {
                    table_defs::consequences_of(source, log, effect, (&from, &server_uuid)).await
                }
                Lookup::TargetTable { table } => {
                    let text = read_ahead.read_text(target, &table).await;
                    text.and_then(|text| table_defs::of_target(table, text))
                }
                Lookup::Archived { number, xid } => {
                    xa_archive::read(&context.ownership.target, archive, number, &xid)
                        .await
                        .map(|events| Input::Archived { number, events })
                        .map_err(|error| Report::of(&error, error.retry()))
                }
                Lookup::Prepare(commit) => {
                    prepare_search::search(&context.source, &context.config, commit).await
                }
                Lookup::Rollbacks { start, server_uuid } => log.rollbacks(start, server_uuid).await,
                Lookup::Sharing(object) => {
                    objects.push(object);
                    continue;
                }
            };
            let _ = context.answers.send(answer(input)).await;
        }

        if objects.is_empty() {
            return;
        }

        // A DDL may name thousands of tables, and one read of the meta tables covers them all.
        let found =
            sharing::read(&context.ownership.target, &context.ownership.others, &objects).await;
        for (idx, object) in objects.into_iter().enumerate() {
            let input = found
                .as_ref()
                .map(|all| Input::Sharing { object, is_shared: all[idx] })
                .map_err(Report::clone);
            let _ = context.answers.send(Answer::Other(input)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn nobody_waits_for_an_answer_that_nobody_wants() {
        let (answers, driver) = mpsc::channel(1);
        assert!(until_closed(answers.clone(), std::future::pending()).now_or_never().is_none());
        drop(driver);
        assert!(until_closed(answers, std::future::pending()).now_or_never().is_some());
    }
}
