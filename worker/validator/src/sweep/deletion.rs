//! Deletes leftover rows from an unmarked merged table, by the steps of [`DELETION`]
//! (internals/validation.md, "The sweep").
//!
//! A survey has counted the rows of each key in the target and in the members. A key's *surplus* is
//! the number of rows that the target has beyond the members'. Replication continues meanwhile, so
//! each transaction deletes first, then reads the sources' binlogs (`windows`), and rolls back if
//! one of its keys has changed.
//!
//! All surveys of an iteration share the windows, so the functions take them all, with the index
//! `at` of the one to work on.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_merge::{
    sweep::{self, Disposal},
    wait::Wait,
};
use dm_model::error::Retry;
use dm_store::sweep::Deleter;
use dm_validation::{
    row::{Key, Row},
    sweep::{
        DELETION, DeletionStep, Verdict,
        statements::{self, Surplus},
    },
};
use tokio::time::Instant;

use super::{
    run::Run,
    survey::{Rows, Survey},
    window::Window,
};
use crate::error::{Error, Result};

/// The most rows that one transaction deletes.
const BATCH_ROWS: usize = 2_000;
/// So many of the rows that the target seems to lack are looked up.
const N_SAMPLED: usize = 100;

/// What one transaction deletes.
#[derive(Default)]
struct Batch {
    rows: Vec<Surplus>,
    n_rows: u64,
    /// The keys whose surplus does not fit into this transaction completely.
    postponed: Vec<Key>,
}

/// Deletes the surplus of the `suspects` of survey `at`, and returns those that remain undecided.
pub(super) async fn delete(
    run: &mut Run<'_>,
    windows: &mut [Window],
    surveys: &mut [Survey<'_>],
    at: usize,
    mut suspects: Vec<Key>,
) -> Result<Vec<Key>> {
    if !suspects.is_empty() && statements::may_alter_keys(&surveys[at].plan) {
        Box::pin(require_members_rows(run, windows, surveys, at)).await?;
    }

    let mut undecided = Vec::new();
    while !suspects.is_empty() && !surveys[at].is_void {
        let Survey { plan, key_tallies, evidence, .. } = &surveys[at];
        let n_keys = plan.target.batch_len(&suspects, BATCH_ROWS).min(BATCH_ROWS);
        let (keys, uncertain): (Vec<Key>, Vec<Key>) = suspects
            .drain(..n_keys)
            .partition(|key| key_tallies.tallies()[key].verdict(*evidence) != Verdict::Undecided);
        undecided.extend(uncertain);

        if !keys.is_empty() {
            suspects.extend(Box::pin(transact(run, windows, surveys, at, keys)).await?);
        }
    }

    if surveys[at].is_void { Err(Error::Stale) } else { Ok(undecided) }
}

/// Deletes the surplus of `keys` in one transaction. Returns the keys that have to be judged again.
/// Every return before the commit drops `deleter`, which rolls back.
async fn transact(
    run: &mut Run<'_>,
    windows: &mut [Window],
    surveys: &mut [Survey<'_>],
    at: usize,
    keys: Vec<Key>,
) -> Result<Vec<Key>> {
    const IS_LOCKED: &str = "invariant: the lock is the first step";

    let mut deleter = None;
    let mut batch = Batch::default();
    let mut busy = Duration::ZERO;

    // The backlog of the target's binlog is read before the transaction takes locks.
    let must_save = !Box::pin(knows_origin(run, &mut surveys[at])).await?;

    for step in DELETION {
        let survey = &mut surveys[at];
        match step {
            DeletionStep::Lock => deleter = Some(run.begin(survey.traversal).await?),
            DeletionStep::Recount => {
                batch = recount(deleter.as_mut().expect(IS_LOCKED), survey, &keys).await?;
            }
            DeletionStep::Delete => {
                let began = Instant::now();
                let deleter = deleter.as_mut().expect(IS_LOCKED);
                let n_saved =
                    if must_save { save(deleter, survey, &batch).await? } else { batch.n_rows };

                let mut n_rows = 0;
                for sql in statements::delete_surplus(&survey.plan.target, &batch.rows) {
                    let deleted = deleter.delete(survey.traversal.permit()?, &sql).await;
                    n_rows += deleted.map_err(|error| Error::of_server("target", error))?;
                }

                busy = began.elapsed();
                if n_rows != batch.n_rows || n_saved != batch.n_rows {
                    return Err(Error::Waiting("the leftover rows to stop changing".to_owned()));
                }
            }
            DeletionStep::ReadWindow => {
                for window in &mut *windows {
                    Box::pin(window.read(run, surveys)).await?;
                }

                let Survey { key_tallies, is_void, .. } = &surveys[at];
                if *is_void || keys.iter().any(|key| key_tallies.tallies()[key].has_changed) {
                    return Ok(keys);
                }

                if !Box::pin(knows_origin(run, &mut surveys[at])).await? && !must_save {
                    return Ok(keys);
                }
            }
            DeletionStep::CheckMembers => {
                let listed = &survey.traversal.sweep.merge;
                if !listed.is_confirmed_by(&run.merge(&listed.target).await?) {
                    return Err(Error::Stale);
                }
                run.confirm_permits().await?;
            }
            DeletionStep::Commit => run.commit(deleter.take().expect(IS_LOCKED)).await?,
        }
    }

    run.rest(busy).await;
    Ok(batch.postponed)
}

/// Whether the rows may be deleted without being saved: nobody else has added rows to the table, or
/// an operator has agreed to lose them. Refuses the survey if somebody has.
async fn knows_origin(run: &mut Run<'_>, survey: &mut Survey<'_>) -> Result<bool> {
    if survey.traversal.permit()?.has_consent() {
        return Ok(true);
    }

    match sweep::disposal(run.other_rows(survey.traversal).await) {
        Ok(disposal) => Ok(disposal == Disposal::Delete),
        Err(reason) => {
            survey.refusal = Some(reason.to_string());
            Err(Error::Stale)
        }
    }
}

/// Saves the batch's rows in the meta schema, and returns their number. Refuses the survey if the
/// target cannot store them, for example because one is too large.
async fn save(deleter: &mut Deleter<'_>, survey: &mut Survey<'_>, batch: &Batch) -> Result<u64> {
    let reader = &survey.plan.target;
    let select = |prefix: &str| statements::select_surplus(reader, &batch.rows, prefix);
    let saved = deleter.save(survey.traversal.permit()?, select).await;
    let saved = saved.map_err(|error| Error::of_server("target", error));

    if let Err(Error::Database { source, .. }) = &saved
        && let Some(number) = source.number()
        && source.retry() == Retry::Never
    {
        survey.refusal = Some(format!(
            "somebody else may have written some of the rows, and DM cannot save them \
             (error {number})"
        ));
    }
    saved
}

/// Counts the target's rows of `keys` again under the lock, because another sweeper may have
/// deleted some, and chooses those to delete. It reads in the transaction, which would otherwise
/// time out during the scan of a table without an index.
async fn recount(deleter: &mut Deleter<'_>, survey: &Survey<'_>, keys: &[Key]) -> Result<Batch> {
    let reader = &survey.plan.target;
    let query = reader
        .lookup_query_with(&reader.key_hash(), keys)
        .expect("invariant: the target has no extracted values");

    let mut found: BTreeMap<&[u8], (u64, BTreeSet<String>)> =
        keys.iter().map(|key| (key.as_slice(), Default::default())).collect();
    let mut row = Row::default();
    let take = |values: &[Option<&[u8]>]| {
        let [Some(hash), compared @ ..] = values else { return };
        reader.read(compared, &mut row);
        if let Some((n_rows, hashes)) = found.get_mut(row.key()) {
            *n_rows += 1;
            hashes.insert(String::from_utf8_lossy(hash).into_owned());
        }
    };
    deleter.query(&query, take).await.map_err(|error| Error::of_server("target", error))?;

    let mut batch = Batch::default();
    for (key, (n_in_target, hashes)) in found {
        let mut tally = survey.key_tallies.tallies()[key];
        tally.n_in_target = n_in_target;
        let Verdict::Surplus(n_surplus) = tally.verdict(survey.evidence) else { continue };

        let n_rows = n_surplus.min(BATCH_ROWS as u64 - batch.n_rows);
        if n_rows < n_surplus {
            batch.postponed.push(key.to_vec());
        }
        if n_rows > 0 {
            let limit = (n_rows < n_in_target).then_some(n_rows);
            batch.rows.push(Surplus { key: key.to_vec(), hashes, limit });
            batch.n_rows += n_rows;
        }
    }

    Ok(batch)
}

/// Fails if the target lacks a member's row, because a suspect may be that row with other values.
/// The rows are read again, since they may be in another range, or a cascade may have deleted them.
async fn require_members_rows(
    run: &mut Run<'_>,
    windows: &mut [Window],
    surveys: &mut [Survey<'_>],
    at: usize,
) -> Result<()> {
    let Survey { traversal, plan, key_tallies, .. } = &surveys[at];
    let missing = key_tallies.tallies().iter().filter(|(_, tally)| tally.is_missing());
    let keys = Rows::Keys(missing.take(N_SAMPLED).map(|(key, _)| key.clone()).collect());

    let mut n_missing: BTreeMap<Key, i64> = BTreeMap::new();
    let mut add = |row: &Row, n_rows| *n_missing.entry(row.key().to_vec()).or_default() += n_rows;
    keys.read(run.target().await?, &plan.target, "", |row| add(row, -1)).await?;
    for (member, reader) in traversal.sweep.merge.members.iter().zip(&plan.sources) {
        keys.read(run.sources.get(member.source_idx).await?, reader, "", |row| add(row, 1)).await?;
    }

    for window in windows {
        Box::pin(window.read(run, surveys)).await?;
    }

    let Survey { key_tallies, is_void, .. } = &surveys[at];
    if !is_void
        && n_missing.iter().any(|(key, n)| *n > 0 && key_tallies.tallies()[key].is_missing())
    {
        return Err(Error::Wait(Wait::MissingRows));
    }

    Ok(())
}
