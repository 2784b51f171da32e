//! Asks for the permits of the sweep's traversals, and has the planner decide what each of them
//! does in this iteration (internals/shard-merge.md, "Which rows DM may delete").

use dm_config::task::DepartedShards;
use dm_fence::departure::provenance::Request;
use dm_merge::sweep::Action;

use super::{
    extra_rows,
    run::Run,
    traversal::{Progress, Traversal},
};
use crate::error::Result;

/// Gives each traversal its permits or an outcome. It is repeated before each of their steps.
pub(super) async fn obtain(run: &mut Run<'_>, traversals: &mut [Traversal]) -> Result<()> {
    if traversals.is_empty() {
        return Ok(());
    }

    let is_configured = run.routes.subtask.config.departed_shards == DepartedShards::Delete;
    let requests: Vec<Vec<Request>> =
        traversals.iter().map(|traversal| traversal.sweep.requests(is_configured)).collect();
    let gate = run.gate();
    run.revision = run.store.revision(gate).await?;
    let mut decisions = run.store.decide(gate, requests.concat()).await?.into_iter();

    for (traversal, requests) in traversals.iter_mut().zip(&requests) {
        let mut answers = Vec::new();
        for decision in decisions.by_ref().take(requests.len()) {
            traversal.watch = decision.watch;
            answers.push(decision.permit);
        }

        traversal.permits.clear();
        match traversal.sweep.next_action(answers) {
            Action::Delete(permits) => traversal.permits = permits,
            Action::Review => {
                let outcome = Box::pin(extra_rows::review(run, traversal)).await;
                traversal.outcome = Some(run.note(outcome));
            }
            Action::Wait(wait) => traversal.outcome = Some(Err(wait)),
            Action::Keep(reason) => traversal.outcome = Some(Ok(Progress::kept(&reason))),
        }
    }

    Ok(())
}
