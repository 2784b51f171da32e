//! Remembers which refused DDLs of merged tables a reconciled task resolves without an operator.
//!
//! Such a refusal pauses no source. The DDL is tried again, and the lock converges if that does not
//! help. Nothing is stored, because a new owner runs a refused DDL again.

use std::{collections::BTreeMap, time::Duration};

use dm_fence::departure::State;
use dm_model::{ExponentialBackoff, TableName};
use dm_replication::{
    merges::ddl_refusal::{Cause, StaleRows},
    table_stream::AutoCopy,
};
use dm_shard::Execution;
use dm_store::fence::departure;
use dm_subtask::end::EarlyEnd;
use tokio::time::Instant;

use crate::streams::Streams;

const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(2), Duration::from_secs(300));

/// The refusals that need no operator, by target table.
#[derive(Debug, Default)]
pub(super) struct Refusals(BTreeMap<TableName, Refusal>);

#[derive(Debug)]
struct Refusal {
    backoff: ExponentialBackoff,
    /// `None` if another attempt would fail too, or has begun.
    retry_at: Option<Instant>,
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
    let is_resolved = config.merges.is_reconciled
        && may_copy
        && cause.is_resolved(stale_rows(streams, target).await?);
    if !is_resolved {
        return Ok(Some(text));
    }

    let mut backoff = earlier.map_or(BACKOFF, |refusal| refusal.backoff);
    let may_succeed = matches!(cause, Cause::Server(_));
    let retry_at = may_succeed.then(|| Instant::now() + backoff.after_failure());
    streams.lock.refusals.0.insert(target.clone(), Refusal { backoff, retry_at });

    Ok(Some(format!("{text} (DM tries to resolve this once all shards have the same definition)")))
}

async fn stale_rows(streams: &mut Streams, target: &TableName) -> Result<StaleRows, EarlyEnd> {
    let mut conn = streams.control.connect_reader().await?;
    let departures = departure::load(&mut conn, &streams.ownership.config).await?;
    let _closed = conn.disconnect().await;

    let mut pending = departures.iter().filter(|it| it.departure.state == State::Pending);
    if streams.lock.outdated.contains(target)
        || pending.any(|stored| stored.departure.target == *target)
    {
        return Ok(StaleRows::Known);
    }

    let members = streams.lock.reports.last().members.iter();
    let mut shards = members.filter(|member| member.target == *target);
    let is_child = shards.any(|shard| !streams.core.ancestors(&shard.table).is_empty());
    Ok(if is_child { StaleRows::Orphans } else { StaleRows::None })
}
