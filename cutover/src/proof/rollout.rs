//! The finding of a merged table that is in a shard-DDL lock, typically during a rollout.
//!
//! Other checks would report the same table as detached, as not validated, and as different from
//! some of its shards. Their fixes, such as altering the target, would make the lock's own DDL
//! fail. This finding therefore replaces theirs.

use dm_cutover_machine::checklist::{Finding, Severity};
use dm_model::{SourceId, command, human::short_list};
use dm_shard::{DdlKind, LockView, Shard, Unlock};

use crate::{Migration, proof::problem::ProofProblem};

/// `Fatal` if replication cannot continue by itself, `Pending` while a worker has to act, and
/// `Blocks` if the shards differ, but all are replicated.
pub(crate) fn severity(lock: &LockView) -> Severity {
    if matches!(lock.workaround, Unlock::SourceGone(_)) {
        Severity::Pending
    } else if lock.owner.is_some() {
        Severity::Fatal
    } else {
        Severity::Blocks
    }
}

/// The finding of `lock`. Its command is the DDL for each shard that lacks it. If DM cannot write
/// that DDL for all of them, the command is `dmctl shard-ddl-lock`.
pub(crate) fn finding(migration: &Migration, lock: &LockView) -> Finding {
    let address = |id: &SourceId| {
        migration.sources.iter().find(|source| source.id() == id).map(|source| source.address())
    };
    let label = |shard: &Shard| match address(&shard.source) {
        Some(address) => format!("{} in {address}", shard.table),
        None => shard.to_string(),
    };

    let severity = severity(lock);
    let script = |shard: &Shard| {
        let statements = if severity == Severity::Blocks && lock.kind != DdlKind::Switch {
            lock.statements_renamed_to(&shard.table)?
        } else {
            lock.statements_for(&shard.table)?
        };
        let script = address(&shard.source)?.script(statements.into_iter().map(|sql| sql + ";"));
        (!script.is_empty()).then_some(script)
    };
    let scripts: Option<Vec<String>> = lock.missing.iter().map(script).collect();
    let scripts = scripts.unwrap_or_default();

    let table = lock.target.clone();
    let problem = if scripts.is_empty() {
        ProofProblem::Locked { table, reason: lock.reason.trim_end_matches('.').to_owned() }
    } else {
        let shards = short_list(lock.missing.iter().map(label));
        ProofProblem::Rollout { table, shards, ddl: lock.statements.join("; ") }
    };

    let values = lock.missing.iter().map(label).chain([problem.to_string()]);
    let finding = problem.to_finding(severity).about(values).with_command(scripts.join("\n"));
    if finding.command.is_empty() {
        return finding
            .with_command(command!("dmctl shard-ddl-lock {}", migration.task).to_string());
    }

    finding
}
