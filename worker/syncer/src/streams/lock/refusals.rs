//! Remembers which refused DDLs of merged tables a reconciled task resolves without an operator.
//!
//! Such a refusal pauses no source. The DDL is tried again, and the lock converges if that does not
//! help. Nothing is stored, because a new owner runs a refused DDL again.

use std::{collections::BTreeMap, time::Duration};

use dm_fence::departure::State;
use dm_model::{ExponentialBackoff, TableName};
use dm_replication::table_stream::AutoCopy;
use dm_shard::Execution;
use dm_store::fence::departure;
use dm_subtask::{end::EarlyEnd, target::writer::WriteRefusal};
use dm_translate::Unsupported;
use tokio::time::Instant;

use crate::streams::Streams;

/// The errors that may go away when the other table of a foreign key changes. Each table has its
/// own lock, so one side of a foreign key may change before the other: the parent or its index is
/// missing (1005, 1215, 1822, 1824, 3734, 6125), a key still uses the column or index (1025, 1553,
/// 1828, 1829, 1832, 1833), its name is not free yet (1826), or the types differ (3780).
const OF_FOREIGN_KEYS: [u16; 14] =
    [1005, 1215, 1822, 1824, 3734, 6125, 1025, 1553, 1828, 1829, 1832, 1833, 1826, 3780];
/// The errors by which an existing row prevents a DDL: a value is NULL, a duplicate, too long, of
/// another type, or violates a CHECK constraint.
const OF_ROWS: [u16; 12] =
    [1048, 1138, 1062, 1264, 1265, 1406, 1690, 1292, 1366, 3819, 4025, dm_translate::VALUE_FOUND];
/// Unlike the other errors of rows, it also arises from rows that different shards really have.
const DUPLICATE_KEY: u16 = 1062;
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(2), Duration::from_secs(300));

/// Why the target has not run a DDL.
#[derive(Debug, Clone, Copy)]
pub(super) enum Cause {
    /// It has no equivalent of the DDL.
    Unsupported,
    /// The server has answered with this error number.
    Server(u16),
    Other,
}

/// The refusals that need no operator, by target table.
#[derive(Debug, Default)]
pub(super) struct Refusals(BTreeMap<TableName, Refusal>);

#[derive(Debug)]
struct Refusal {
    backoff: ExponentialBackoff,
    /// `None` if another attempt would fail too, or has begun.
    retry_at: Option<Instant>,
}

impl Cause {
    pub(super) fn of(outcome: &Result<(), WriteRefusal>, foreseen: &[Unsupported]) -> Self {
        let Err(WriteRefusal::Data { number, .. }) = outcome else { return Self::Other };

        // The key's other table may yet change, even if the translator has foreseen the error.
        let is_unsupported = !OF_FOREIGN_KEYS.contains(number)
            && foreseen.iter().any(|reason| reason.explains(*number));
        if is_unsupported { Self::Unsupported } else { Self::Server(*number) }
    }
}

impl Refusals {
    /// Whether the last refusal by this table needs no operator.
    pub(super) fn resolves(&self, target: &TableName) -> bool {
        self.0.contains_key(target)
    }

    /// Another merged table has changed, so a foreign key may fit now.
    pub(super) fn end_pauses(&mut self) {
        let times = self.0.values_mut().filter_map(|refusal| refusal.retry_at.as_mut());
        times.for_each(|at| *at = Instant::now());
    }

    /// The tables whose DDL is to be tried again.
    pub(super) fn take_due(&mut self) -> Vec<TableName> {
        let now = Instant::now();
        let due = self.0.iter_mut().filter_map(|(target, refusal)| {
            refusal.retry_at.take_if(|at| *at <= now).map(|_| target.clone())
        });
        due.collect()
    }
}

/// Records how an execution has ended. Returns the text of its refusal for the user.
pub(super) async fn note(
    streams: &mut Streams,
    execution: &Execution,
    refusal: Option<(String, Cause)>,
) -> Result<Option<String>, EarlyEnd> {
    let target = &execution.target;
    let earlier = streams.lock.refusals.0.remove(target);
    let Some((text, cause)) = refusal else { return Ok(None) };

    let config = &streams.config;
    let mut owner = execution.member.iter();
    let may_copy = owner.all(|shard| AutoCopy::obstacle_in_task(config, shard).is_none());

    // Converging resolves a refusal by copying shards, so the task must allow that.
    let is_resolved = match cause {
        _ if !config.merges.is_reconciled || !may_copy => false,
        Cause::Unsupported => true,
        Cause::Server(number) if OF_ROWS.contains(&number) => {
            let mut conn = streams.control.connect_reader().await?;
            let departures = departure::load(&mut conn, &streams.ownership.config).await?;
            let _closed = conn.disconnect().await;

            // The offending row may be one that no shard has any more.
            let mut pending = departures.iter().filter(|it| it.departure.state == State::Pending);
            streams.lock.outdated.contains(target)
                || pending.any(|stored| stored.departure.target == *target)
                || (number != DUPLICATE_KEY && may_have_orphans(streams, target))
        }
        Cause::Server(number) => OF_FOREIGN_KEYS.contains(&number),
        Cause::Other => false,
    };

    if !is_resolved {
        return Ok(Some(text));
    }

    let mut backoff = earlier.map_or(BACKOFF, |refusal| refusal.backoff);
    let may_succeed = matches!(cause, Cause::Server(_));
    let retry_at = may_succeed.then(|| Instant::now() + backoff.after_failure());
    streams.lock.refusals.0.insert(target.clone(), Refusal { backoff, retry_at });

    Ok(Some(format!("{text} (DM tries to resolve this once all shards have the same definition)")))
}

/// Whether cascades reach the merged table. Any source may have missed one, as while a parent was a
/// candidate, and the comparison that deletes its orphans waits for the lock.
fn may_have_orphans(streams: &Streams, target: &TableName) -> bool {
    let members = streams.lock.reports.last().members.iter();
    let mut shards = members.filter(|member| member.target == *target);
    shards.any(|shard| !streams.core.ancestors(&shard.table).is_empty())
}
