//! `shard-ddl-lock unlock`: turns the original DM's flags into a decision for the lock, and a
//! decision back into a command line.
//!
//! The command returns when the decision is in the Raft log. Workers act on it the next time they
//! ask the lock.
//!
//! A lock's owner is, as in the original DM, the source that executes the DDL in the target, and
//! not a subtask's worker. An operator unlocks a lock to execute or skip the DDL without further
//! waiting, or to declare a shard or a source gone.

use dm_model::{Argument, SourceId, TableName, TaskName, command};
use dm_proto::{
    convert::lock_id,
    pb::{UnlockDdlLockOp as Op, UnlockDdlLockRequest, UnlockDdlLockResponse},
};
use dm_shard::{Mode, Shard, Unlock};
use dm_state::{
    Command, Reply,
    command::{SetDesiredStage, UnlockShards},
    record::DesiredStage,
};
use tracing::info;

use crate::{
    api::{ApiError, client_seq},
    context::Context,
    error::Error,
    leader_state::LeaderState,
};

pub(crate) async fn unlock(
    _context: &Context,
    leading: &LeaderState,
    request: UnlockDdlLockRequest,
) -> Result<UnlockDdlLockResponse, ApiError> {
    let changes = try_unlock(leading, &request).await?;
    let msg = if request.dry_run { "nothing was changed yet" } else { "" };
    Ok(UnlockDdlLockResponse { result: true, msg: msg.to_owned(), changes })
}

async fn try_unlock(
    leading: &LeaderState,
    request: &UnlockDdlLockRequest,
) -> Result<Vec<String>, Error> {
    let state = leading.read().await?;
    let client = client_seq(&request.request_id);
    if let Some(Reply::Unlocked(done)) = client.as_ref().and_then(|client| state.reply_to(client)) {
        // The former leader may not have resumed the owner, and the lock that named it may be gone.
        let task = state.tasks().find(|task| request.id.starts_with(&format!("{}-`", task.name)));
        if let Some(task) = task {
            resume(leading, &task.name, None).await?;
        }
        return Ok(done);
    }

    let found =
        state.tasks().filter(|task| request.id.starts_with(task.name.as_str())).find_map(|task| {
            let locks = task.locks.as_ref()?;
            let lock = locks
                .list()
                .into_iter()
                .find(|lock| lock_id(&task.name, &lock.target) == request.id)?;
            Some((task.name.clone(), locks, lock))
        });

    let (task, locks, lock) = found.ok_or_else(|| Error::LockUnknown { id: request.id.clone() })?;
    // The original DM's `--owner` is only validated. It has no influence on the decision.
    let owner = request.replace_owner.as_str();
    if !owner.is_empty() && lock.arrived.iter().all(|shard| shard.source.as_str() != owner) {
        return Err(Error::UnlockFlags { why: "no shard of the source in `--owner` has come" });
    }

    let unlock = decision(request, locks.mode()).map_err(|why| Error::UnlockFlags { why })?;
    let unlock = if request.drop_data { Unlock::DroppingData(Box::new(unlock)) } else { unlock };
    let planned = locks.plan_unlock(&lock.target, &unlock)?;
    if request.dry_run {
        return Ok(planned);
    }

    info!(lock = request.id, command = command(&request.id, &unlock), "an operator unlocks");
    let is_source_gone = request.gone && request.table.is_empty();
    let owner = if is_source_gone { None } else { lock.owner };

    let unlock =
        Command::UnlockShards(UnlockShards { task: task.clone(), target: lock.target, unlock });
    let done = match leading.cluster.propose_once(leading.token, client, unlock).await?.reply {
        Reply::Unlocked(done) => done,
        reply => {
            return Err(Error::Fatal {
                reason: format!("unexpected reply to an unlock: {reply:?}"),
            });
        }
    };

    if let Some(owner) = owner {
        resume(leading, &task, Some(&owner)).await?;
    }

    Ok(done)
}

/// A refused DDL pauses the lock's owner, which has to carry out the decision. `pause-task` is not
/// overruled. If the `owner` is not known, every source of the task is resumed.
async fn resume(
    leading: &LeaderState,
    task: &TaskName,
    owner: Option<&SourceId>,
) -> Result<(), Error> {
    let state = leading.cluster.local();
    let desired_stage = DesiredStage::Running;
    let sources: Vec<SourceId> = state
        .subtasks_of_task(task)
        .filter(|subtask| {
            subtask.desired_stage == desired_stage
                && owner.is_none_or(|id| *id == subtask.id.source)
        })
        .map(|subtask| subtask.id.source.clone())
        .collect();
    if !sources.is_empty() {
        let resume = SetDesiredStage { task: task.clone(), sources, desired_stage };
        leading.propose(Command::SetDesiredStage(resume)).await?;
    }

    Ok(())
}

/// Translates the flags. Without `--action`, a command line that the original DM accepts has its
/// default there: `exec` in pessimistic mode, and `skip` for a named shard in optimistic mode.
fn decision(request: &UnlockDdlLockRequest, mode: Mode) -> Result<Unlock, &'static str> {
    let source = match request.sources.as_slice() {
        [] => None,
        [source] => Some(SourceId::parse(source.as_str()).map_err(|_| "`-s` is not a source id")?),
        _ => return Err("give at most one source with `-s`"),
    };

    if [request.gone, request.force_remove, request.op() != Op::InvalidLockOp]
        .into_iter()
        .filter(|it| *it)
        .count()
        > 1
    {
        return Err("give only one of `--action`, `--force-remove` and `--gone`");
    }

    let member = match (source, request.database.is_empty(), request.table.is_empty()) {
        (None, true, true) => None,
        (Some(source), true, true) if request.gone => return Ok(Unlock::SourceGone(source)),
        (Some(source), false, false) => {
            Some(Shard { source, table: TableName::new(&request.database, &request.table) })
        }
        _ => return Err("a shard is named by `-s`, `-d` and `-t` together"),
    };

    if request.gone {
        return member
            .map(Unlock::TableGone)
            .ok_or("`--gone` needs a source (`-s`) or a shard (`-s`, `-d`, `-t`)");
    }

    if request.force_remove {
        return member
            .is_none()
            .then_some(Unlock::ForceRemove)
            .ok_or("`--force-remove` is for all shards of a lock");
    }

    match request.op() {
        Op::ExecLock => Ok(Unlock::Execute { member }),
        Op::SkipLock => Ok(Unlock::Skip { member }),
        Op::InvalidLockOp if mode == Mode::Pessimistic => Ok(Unlock::Execute { member }),
        Op::InvalidLockOp if member.is_some() => Ok(Unlock::Skip { member }),
        Op::InvalidLockOp => Err("give `--action exec` or `--action skip`"),
    }
}

/// The command line for a decision, quoted for a shell.
pub(crate) fn command(id: &str, unlock: &Unlock) -> String {
    let naming = |Shard { source, table }: &Shard| {
        format!(" -s {} -d {} -t {}", source.quoted(), table.schema.quoted(), table.table.quoted())
    };

    let (flag, whom) = match unlock {
        Unlock::Execute { member } => ("--action exec", member.as_ref().map(naming)),
        Unlock::Skip { member } => ("--action skip", member.as_ref().map(naming)),
        // Only `binlog` commands make this decision. With `unlock`, an operator runs the statements
        // manually.
        Unlock::Replace { member, .. } => ("--action skip", Some(naming(member))),
        Unlock::TableGone(shard) => ("--gone", Some(naming(shard))),
        Unlock::SourceGone(source) => ("--gone", Some(format!(" -s {}", source.quoted()))),
        Unlock::ForceRemove => ("--force-remove", None),
        Unlock::DroppingData(unlock) => return format!("{} --drop-data", command(id, unlock)),
    };

    format!("{} {flag}{}", command!("dmctl shard-ddl-lock unlock {}", id), whom.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a flag; `g` is `--gone` and `x` is `--action exec`.
    fn decided(flags: &str, mode: Mode) -> Option<String> {
        let value = |flag: char, text: &str| flags.contains(flag).then(|| text.to_owned());
        let request = UnlockDdlLockRequest {
            sources: value('s', "s1").into_iter().collect(),
            database: value('d', "db").unwrap_or_default(),
            table: value('t', "it's").unwrap_or_default(),
            force_remove: flags.contains('f'),
            gone: flags.contains('g'),
            op: if flags.contains('x') { Op::ExecLock } else { Op::InvalidLockOp }.into(),
            ..UnlockDdlLockRequest::default()
        };

        Some(
            command("`id`", &decision(&request, mode).ok()?)
                .replace("dmctl shard-ddl-lock unlock '`id`' ", ""),
        )
    }

    #[test]
    fn defaults_are_those_of_dm_and_nothing_else_is_guessed() {
        assert_eq!(decided("", Mode::Pessimistic).unwrap(), "--action exec");
        for (flags, expected) in [
            ("sdt", r#"--action skip -s s1 -d db -t "it's""#),
            ("x", "--action exec"),
            ("f", "--force-remove"),
            ("gs", "--gone -s s1"),
            ("gsdt", r#"--gone -s s1 -d db -t "it's""#),
        ] {
            assert_eq!(decided(flags, Mode::Optimistic).unwrap(), expected);
        }

        for flags in ["", "g", "gsd", "gst", "xs", "xdt", "xf", "gxs", "fsdt"] {
            assert_eq!(decided(flags, Mode::Optimistic), None, "{flags}");
        }
    }
}
