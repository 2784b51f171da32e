//! Parses the desired state that the DM-master leader sends to this worker. The supervisor then
//! starts, pauses and stops subtasks to match it.
//!
//! A *binlog operator* is a stored `binlog skip`, `replace` or `inject`. The *consumers* of a relay
//! log are the tasks that read its source.

mod peer_files;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_config::SecretKey;
use dm_model::{
    BinlogPosition, ClusterId, Epoch, Location, SourceId, Stage, SubtaskId, TableName, TaskName,
    UnitKind, UnixMillis,
};
use dm_proto::{
    convert::{location_of, stage_of, unit_of},
    pb, session,
    text::Text,
    workload,
};
use dm_relay::Consumer;

pub use self::peer_files::PeerFiles;

/// How the passwords in the texts of tasks and sources are decrypted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PasswordKey {
    /// The masters have no key: all passwords are plain text.
    None,
    Known(SecretKey),
    /// The masters have a key that this worker was not given.
    Missing,
}

impl PasswordKey {
    pub fn known(&self) -> Option<&SecretKey> {
        match self {
            Self::Known(key) => Some(key),
            Self::None | Self::Missing => None,
        }
    }
}

/// Everything that the leader wants of this worker at one time. What is not in it must end.
#[derive(Debug, Clone, PartialEq)]
pub struct Assignments {
    pub revision: u64,
    /// The session in which they were sent; 0 once it has expired.
    pub session_id: u64,
    pub cluster_id: ClusterId,
    pub secret_key: PasswordKey,
    pub subtasks: BTreeMap<SubtaskId, Assignment>,
    /// The progress that earlier owners of these subtasks reported.
    pub former: BTreeMap<SubtaskId, Former>,
    /// Subtasks that must end. This worker owns them until it has released them.
    pub ending: BTreeSet<(SubtaskId, Epoch)>,
    pub relays: Vec<RelayAssignment>,
}

/// A source whose relay log this worker writes.
#[derive(Debug, Clone, PartialEq)]
pub struct RelayAssignment {
    pub source_yaml: Text,
    pub is_paused: bool,
    pub revision: u64,
    pub consumers: Vec<Consumer>,
}

impl Assignments {
    /// Whether the leader still takes this worker for the owner.
    pub fn is_ours(&self, id: &SubtaskId, epoch: Epoch) -> bool {
        self.subtasks.get(id).is_some_and(|assignment| assignment.epoch == epoch)
            || self.ending.contains(&(id.clone(), epoch))
    }

    /// The subtasks as the worker names them to a new leader.
    pub fn held(&self) -> Vec<session::HeldSubtask> {
        let held = self.subtasks.iter().map(|(id, assignment)| session::HeldSubtask {
            task: id.task.to_string(),
            source: id.source.to_string(),
            epoch: assignment.epoch.0,
            desired_revision: assignment.desired_revision,
        });

        held.collect()
    }

    /// Marks all subtasks as ending, after the session has expired or no leader was heard for too
    /// long.
    pub fn end_all(&mut self) {
        let ended = std::mem::take(&mut self.subtasks);
        self.ending.extend(ended.into_iter().map(|(id, assignment)| (id, assignment.epoch)));
        self.relays.clear();
        // the same assignments, sent again, must be noticed as new
        self.revision = 0;
    }
}

/// A subtask with its epoch, configuration and pending user commands, as the leader sends it to its
/// owner.
#[derive(Debug, Clone, PartialEq)]
pub struct Assignment {
    pub epoch: Epoch,
    /// `Running`, `Paused` or `Stopped`.
    pub desired_stage: Stage,
    /// Orders the changes of this subtask's desired state within an epoch, such as a pause.
    pub desired_revision: u64,
    pub task_yaml: Text,
    pub source_yaml: Text,
    /// Source files, including those of the task's other sources, for the validation of merged
    /// tables.
    pub peer_source_yamls: PeerFiles,
    /// The revision in which the subtask was created: it distinguishes the subtask from an earlier
    /// one of the same name.
    pub created: u64,
    /// The `--start-time` of `start-task`. It is used once; `None` when there is none, or when it
    /// was used.
    pub start_time: Option<String>,
    pub operators: Vec<Operator>,
    /// Oldest first.
    pub table_commands: Vec<TableCommand>,
    /// Take over the checkpoints in the target even if another DM cluster has written them.
    pub take_over: bool,
    pub issuer: Issuer,
}

/// Describes the masters that have sent an assignment. A takeover compares it with the target,
/// because they may have been restored from a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Issuer {
    pub raft_group: String,
    /// When a user gave them the task file.
    pub task_submitted_at: UnixMillis,
    /// When a user gave them the source file.
    pub source_submitted_at: UnixMillis,
}

impl Assignment {
    /// How a used start time is stored. A subtask that is stopped and created again may be given
    /// the same start time once more.
    pub fn start_time_note(&self) -> Option<String> {
        self.start_time.as_ref().map(|text| format!("{} {text}", self.created))
    }

    /// The ids of all pending binlog operators and table commands. The supervisor compares them to
    /// detect changes.
    pub fn operator_ids(&self) -> Vec<u64> {
        self.operators
            .iter()
            .map(|operator| operator.id)
            .chain(self.table_commands.iter().map(|command| command.id))
            .collect()
    }
}

/// What the leader knows of a subtask that other workers have run. It is shown until this worker
/// has read the target, and proves that there was a checkpoint.
#[derive(Debug, Clone, PartialEq)]
pub struct Former {
    pub unit: UnitKind,
    /// Everything up to here is committed in the target. During the full copy, the oldest snapshot
    /// position.
    pub location: Location,
    /// The replication lag that was last reported.
    pub behind: Option<Duration>,
}

/// A binlog operator the leader keeps until it is used up.
#[derive(Debug, Clone, PartialEq)]
pub struct Operator {
    pub id: u64,
    pub kind: OperatorKind,
    pub position: BinlogPosition,
}

#[derive(Debug, Clone, PartialEq)]
pub enum OperatorKind {
    Skip,
    /// Run these statements in place of the event's.
    Replace(Vec<String>),
    /// Run these statements before the event's.
    Inject(Vec<String>),
}

/// A command about one source table. The leader repeats it until its id is reported as consumed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableCommand {
    /// A later command has a larger id, also after the masters were restored. No binlog operator
    /// has the same one.
    pub id: u64,
    pub table: TableName,
    pub action: TableAction,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableAction {
    Suspend,
    Resume,
    /// Copy it again.
    Copy,
    /// The table is new in the task: copy it, then replicate it.
    Add,
}

impl TableAction {
    /// The name in log lines.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Suspend => "suspend",
            Self::Resume => "resume",
            Self::Copy => "copy",
            Self::Add => "add",
        }
    }
}

/// This version does not understand the leader's message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("an assignment has a bad name")]
    Name(#[from] dm_model::name::NameError),
    #[error("the assignment of {subtask} wants stage {stage}, which is not a valid desired stage")]
    Stage { subtask: SubtaskId, stage: i32 },
    #[error("a binlog operator or table command of {subtask} is not understood: {what}")]
    Operator { subtask: SubtaskId, what: String },
}

/// Reads one assignment.
///
/// # Errors
/// A name, a stage or an operator is not known: the leader is of a newer version.
pub fn parse(subtask: workload::Subtask) -> Result<(SubtaskId, Assignment), Error> {
    let workload::Subtask { assignment: wire, task_file, source_file } = subtask;
    let id = SubtaskId::new(TaskName::parse(wire.task)?, SourceId::parse(wire.source)?);
    let stage = pb::Stage::try_from(wire.desired_stage).ok().and_then(stage_of);
    let desired_stage = match stage {
        Some(stage @ (Stage::Running | Stage::Paused | Stage::Stopped)) => stage,
        Some(_) | None => return Err(Error::Stage { subtask: id, stage: wire.desired_stage }),
    };

    let mut operators = Vec::with_capacity(wire.operators.len());
    for operator in wire.operators {
        operators.push(parse_operator(&operator).ok_or_else(|| Error::Operator {
            subtask: id.clone(),
            what: format!("{operator:?}"),
        })?);
    }

    let table_commands = wire.table_commands.iter().map(|command| {
        parse_table_command(command)
            .ok_or_else(|| Error::Operator { subtask: id.clone(), what: format!("{command:?}") })
    });
    let table_commands = table_commands.collect::<Result<_, _>>()?;
    let assignment = Assignment {
        epoch: Epoch(wire.epoch),
        desired_stage,
        desired_revision: wire.desired_revision,
        task_yaml: task_file,
        source_yaml: source_file,
        peer_source_yamls: PeerFiles::default(),
        created: wire.created,
        start_time: Some(wire.start_time).filter(|text| !text.is_empty()),
        operators,
        table_commands,
        take_over: wire.take_over,
        issuer: Issuer {
            raft_group: String::new(),
            task_submitted_at: UnixMillis(wire.task_submitted_ms),
            source_submitted_at: UnixMillis(wire.source_submitted_ms),
        },
    };

    Ok((id, assignment))
}

/// `None` when nobody has run the subtask, or when its unit is not known to this version.
pub fn parse_former(wire: &session::Assignment) -> Option<Former> {
    let former = wire.former.as_ref()?;
    Some(Former {
        unit: unit_of(former.unit())?,
        location: location_of(
            &former.low_watermark_file,
            former.low_watermark_offset,
            &former.low_watermark_gtid,
        ),
        behind: former.seconds_behind.map(Duration::from_secs),
    })
}

/// Reads which subtasks the leader wants to end. Names that are not valid are left out: no subtask
/// can have them.
pub fn parse_ending(wire: Vec<session::Ending>) -> BTreeSet<(SubtaskId, Epoch)> {
    let parse = |one: session::Ending| {
        let id = SubtaskId::new(TaskName::parse(one.task).ok()?, SourceId::parse(one.source).ok()?);
        Some((id, Epoch(one.epoch)))
    };
    wire.into_iter().filter_map(parse).collect()
}

/// Reads the relay logs. `key` decrypts the passwords in their consumers' files.
pub fn parse_relays(relays: Vec<workload::Relay>, key: &PasswordKey) -> Vec<RelayAssignment> {
    let consumer = |one: workload::Consumer| Consumer {
        task: one.task,
        task_yaml: one.task_file.into(),
        key: key.known().cloned(),
        has_start_time: one.has_start_time,
    };

    let relay = |one: workload::Relay| RelayAssignment {
        source_yaml: one.source_file,
        is_paused: one.is_paused,
        revision: one.revision,
        consumers: one.consumers.into_iter().map(consumer).collect(),
    };

    relays.into_iter().map(relay).collect()
}

fn parse_operator(wire: &session::Operator) -> Option<Operator> {
    let kind = match pb::ErrorOp::try_from(wire.op).ok()? {
        pb::ErrorOp::Skip => OperatorKind::Skip,
        pb::ErrorOp::Replace => OperatorKind::Replace(wire.sqls.clone()),
        pb::ErrorOp::Inject => OperatorKind::Inject(wire.sqls.clone()),
        pb::ErrorOp::InvalidErrorOp | pb::ErrorOp::Revert | pb::ErrorOp::List => return None,
    };
    Some(Operator { id: wire.id, kind, position: BinlogPosition::parse(&wire.position)? })
}

fn parse_table_command(wire: &session::TableCommand) -> Option<TableCommand> {
    let action = match wire.op() {
        pb::TableOp::SuspendTable => TableAction::Suspend,
        pb::TableOp::ResumeTable => TableAction::Resume,
        pb::TableOp::CopyTable => TableAction::Copy,
        pb::TableOp::AddTable => TableAction::Add,
        pb::TableOp::InvalidTableOp => return None,
    };
    Some(TableCommand { id: wire.id, table: TableName::new(&wire.schema, &wire.table), action })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(assignment: session::Assignment) -> Result<(SubtaskId, Assignment), Error> {
        super::parse(workload::Subtask { assignment, ..workload::Subtask::default() })
    }

    fn wire() -> session::Assignment {
        session::Assignment {
            task: "shop".into(),
            source: "mysql-01".into(),
            epoch: 7,
            desired_stage: pb::Stage::Running.into(),
            desired_revision: 3,
            ..session::Assignment::default()
        }
    }

    #[test]
    fn an_assignment_is_read_whole() {
        let operator = session::Operator {
            id: 9,
            op: pb::ErrorOp::Replace.into(),
            position: "mysql-bin.000001:4".into(),
            sqls: vec!["ALTER TABLE `a`.`b` ADD COLUMN c INT".into()],
        };

        let (id, assignment) =
            parse(session::Assignment { operators: vec![operator], ..wire() }).unwrap();
        assert_eq!(id.to_string(), "shop/mysql-01");
        assert_eq!(assignment.operators[0].position, BinlogPosition::new("mysql-bin.000001", 4));
        assert_eq!(assignment.start_time, None);
    }

    #[test]
    fn what_is_not_understood_is_an_error_and_no_guess() {
        assert!(matches!(
            parse(session::Assignment { desired_stage: pb::Stage::Pausing.into(), ..wire() }),
            Err(Error::Stage { .. })
        ));

        let revert =
            session::Operator { op: pb::ErrorOp::Revert.into(), ..session::Operator::default() };
        assert!(matches!(
            parse(session::Assignment { operators: vec![revert], ..wire() }),
            Err(Error::Operator { .. })
        ));
        assert!(matches!(
            parse(session::Assignment { source: String::new(), ..wire() }),
            Err(Error::Name(_))
        ));
    }
}
