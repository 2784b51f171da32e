//! The sweep's method for unmarked merged tables: executes the steps of [`SURVEY`], and then has
//! the rows deleted that no present shard has (internals/validation.md, "The sweep").
//!
//! A survey counts the rows of each key in the target and in the members. Each iteration advances a
//! traversal by one survey.
//!
//! Many tables share the windows and the wait for replication, so that a tenant's small tables need
//! one iteration together. An error that concerns one of them ends the iteration only for that
//! table.

use dm_fence::departure::State;
use dm_merge::wait::Wait;
use dm_validation::{
    row::Key,
    sweep::{KeyTallies, SURVEY, SurveyStep, Verdict},
};

use super::{
    deletion,
    routes::Routes,
    run::Run,
    survey::{Rows, Survey},
    traversal::{Progress, Traversal},
    window::Window,
};
use crate::{
    error::{Error, Result},
    servers::Isolation,
};

/// Limits the table definitions that are in memory.
const MAX_TABLES: usize = 64;

#[derive(Clone, Copy)]
enum Side {
    Members(Isolation),
    Target,
}

/// Sets the outcome of each traversal that has run.
pub(super) async fn advance(run: &mut Run<'_>, mut traversals: Vec<&mut Traversal>) {
    // A source that is paused must not delay the tables in which it can have no shard.
    let Some(source_idxs) = traversals.first().map(|it| it.sweep.merge.source_idxs.clone()) else {
        return;
    };
    traversals.retain(|traversal| traversal.sweep.merge.source_idxs == source_idxs);
    traversals.truncate(MAX_TABLES);

    let outcome = Box::pin(execute(run, &source_idxs, &mut traversals)).await;
    if let Err(delay) = run.note(outcome) {
        for traversal in traversals {
            traversal.outcome.get_or_insert_with(|| Err(delay.clone()));
        }
    }
}

async fn execute(
    run: &mut Run<'_>,
    source_idxs: &[usize],
    traversals: &mut [&mut Traversal],
) -> Result<()> {
    let was_delayed = traversals.iter().any(|traversal| traversal.sweep.delay().is_some());
    let mut unplanned = traversals.iter_mut();
    let mut windows = Vec::new();
    let mut surveys = Vec::new();

    for step in SURVEY {
        match step {
            SurveyStep::OpenWindow => {
                for source_idx in source_idxs {
                    let window = Window::open(run, *source_idx).await?;

                    // The members are not read again and again while a source is paused.
                    if was_delayed {
                        window.await_replication(run).await?;
                    }
                    windows.push(window);
                }

                // The definitions are read within the windows, which therefore show any later DDL.
                for traversal in unplanned.by_ref() {
                    let prepared = Box::pin(Survey::prepare(run, traversal)).await;
                    match run.note(prepared) {
                        Ok(Some((plan, rows))) => surveys.push(Survey::new(traversal, plan, rows)),
                        Ok(None) => traversal.outcome = Some(Ok(Progress::Finished(State::Swept))),
                        Err(delay) => traversal.outcome = Some(Err(delay)),
                    }
                }
            }
            SurveyStep::ReadUncommitted => {
                read(run, &mut surveys, Side::Members(Isolation::Uncommitted)).await
            }
            SurveyStep::ReadCommitted => {
                read(run, &mut surveys, Side::Members(Isolation::Committed)).await
            }
            SurveyStep::AwaitReplication => {
                for window in &windows {
                    window.await_replication(run).await?;
                }
            }
            SurveyStep::CheckMembers => {
                let records = run.store.roster().await?;
                let targets: Vec<_> =
                    surveys.iter().map(|it| it.traversal.sweep.merge.target.clone()).collect();
                for (survey, later) in surveys.iter_mut().zip(run.routes.merges(&records, &targets))
                {
                    survey.is_void |= !survey.traversal.sweep.merge.is_confirmed_by(&later);
                }
            }
            SurveyStep::ReadTarget => read(run, &mut surveys, Side::Target).await,
            SurveyStep::ReadWindow => {
                for window in &mut windows {
                    window.watch(run, &surveys).await?;
                    Box::pin(window.read(run, &mut surveys)).await?;
                }
            }
        }

        if surveys.is_empty() {
            return Ok(());
        }
    }

    // The windows go on during the deletions, but a key that was clean stays clean.
    let suspects: Vec<_> = surveys.iter().map(suspects).collect();
    for (at, suspects) in suspects.into_iter().enumerate() {
        let left = Box::pin(deletion::delete(run, &mut windows, &mut surveys, at, suspects)).await;
        let survey = &mut surveys[at];
        let progress = match survey.refusal.take() {
            Some(reason) => Ok(Progress::kept(&reason)),
            None => left.and_then(|undecided| move_cursor(&run.routes, survey, undecided)),
        };
        survey.traversal.outcome = Some(run.note(progress));
    }

    Ok(())
}

/// Removes the surveys that fail, and leaves those to the next iteration that do not fit into
/// memory.
async fn read(run: &mut Run<'_>, surveys: &mut Vec<Survey<'_>>, side: Side) {
    let mut n_bytes = 0;
    for mut survey in std::mem::take(surveys) {
        if n_bytes > KeyTallies::MAX_BYTES {
            break;
        }

        let outcome = match side {
            Side::Members(isolation) => Box::pin(survey.read_members(run, isolation)).await,
            Side::Target => Box::pin(survey.read_target(run)).await,
        };
        if let Err(delay) = run.note(outcome) {
            survey.traversal.outcome = Some(Err(delay));
        } else {
            n_bytes += survey.key_tallies.n_bytes();
            surveys.push(survey);
        }
    }
}

/// The keys of which the target may have more rows than the members.
fn suspects(survey: &Survey<'_>) -> Vec<Key> {
    let tallies = survey.key_tallies.tallies().iter();
    let suspects = tallies.filter(|(_, tally)| tally.verdict(survey.evidence) != Verdict::Clean);
    suspects.map(|(key, _)| key.clone()).collect()
}

/// Advances the traversal beyond the surveyed rows, and queues the `undecided` keys for another
/// lookup. Fails if a lookup of such keys has decided none.
fn move_cursor(
    routes: &Routes<'_>,
    survey: &mut Survey<'_>,
    undecided: Vec<Key>,
) -> Result<Progress> {
    let writer = undecided.iter().find_map(|key| survey.changed_by.get(key));
    let writer = writer.map(|member_idx| &survey.traversal.sweep.merge.members[*member_idx]);
    let writer = writer.map(|it| (routes.id(it.source_idx).to_owned(), it.name.clone()));

    let cursor = &mut survey.traversal.cursor;
    let n_undecided = undecided.len();
    cursor.undecided.extend(undecided);

    match (&survey.rows, survey.key_tallies.end()) {
        // Only the chunk's keys before `end` have fitted into memory.
        (Rows::Range(chunk), Some(end)) => cursor.rest = Some((chunk.clone(), end.clone())),
        (Rows::Range(chunk), None) => cursor.finish(chunk),
        (Rows::Keys(keys), _) => {
            cursor.undecided.drain(..keys.len());
            if n_undecided == keys.len() {
                return Err(Error::Wait(Wait::BusyKey(writer)));
            }
        }
    }

    let is_done = cursor.is_at_end && cursor.undecided.is_empty();
    Ok(if is_done { Progress::Finished(State::Swept) } else { Progress::Advanced })
}
