//! The words for a wait, and the command that ends it. The advice for a new shard changes only that
//! shard, and never the members.

use dm_fence::departure::{Delay, Departure, State};
use dm_model::{
    Argument, ShellCommand, SubtaskId, TableName, command,
    error::{Class, Code, Level, Report, Retry, Scope},
    task_word,
};
use dm_rules::pattern;
use dm_shard::TableMismatch;

use super::{DetachedState, KeyHolder, Wait};

const SHARD_MISMATCH: Code = Code::new(
    63240,
    Class::SyncUnit,
    Scope::Upstream,
    Level::Medium,
    "Finish the deployment that is under way, or alter the new shard in its source to match the \
     others. DM then copies it automatically. If it is no shard, exclude it from the task.",
);

pub const KEPT_ROWS: Code = Code::new(
    63241,
    Class::SyncUnit,
    Scope::Downstream,
    Level::High,
    "DM never replaces a kept row. If you do not need the kept rows, delete them with \
     `validation repair --delete-leftovers`, or with `table copy` if the table has a shard column.",
);

const LOCK_ANSWER: &str = "it waits for the answer of the shard-DDL lock";

/// Who waits.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    pub subtask: &'a SubtaskId,
    /// The source table. For a sweep it is the target.
    pub table: &'a TableName,
    pub target: &'a TableName,
    /// The task's locks converge.
    pub converges: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    pub reason: String,
    /// What an operator can type. It may be empty.
    pub command: String,
}

impl Wait {
    pub fn explain(&self, subject: Subject<'_>) -> Explanation {
        Explanation { reason: self.reason(subject), command: self.command(subject) }
    }

    /// The form in which the wait of a sweep of `target` is stored.
    pub fn to_delay(&self, subtask: &SubtaskId, target: &TableName) -> Delay {
        let subject = Subject { subtask, table: target, target, converges: false };
        Delay { ended_by: self.ended_by(), reason: self.reason(subject) }
    }

    fn reason(&self, subject: Subject<'_>) -> String {
        let new_shard = |next: &str| format!("it is a new shard, and {next}");

        match self {
            Self::Quiet => new_shard("is copied when the DDL in its database has ended"),
            Self::Replication => new_shard("is copied when replication has reached its last DDL"),
            Self::Gone => new_shard("is no longer in the source"),
            Self::Inspection(error) => new_shard(&format!("cannot be inspected: {error}")),
            Self::Mismatch { member, mismatch } => subject.mismatch(member, mismatch).to_string(),
            Self::Sibling { table, .. } => new_shard(&format!("waits for {table}")),
            Self::Rollout => {
                new_shard("is copied when the other shards have passed the shard-DDL lock")
            }
            Self::Sweep(delay) => {
                let delayed = |it: &Delay| format!("; that is delayed, because {}", it.reason);
                let delayed = delay.as_ref().map(delayed).unwrap_or_default();
                format!("it waits until leftover rows are deleted{delayed}")
            }
            Self::Drop => new_shard("is copied when DM has dropped the table of its predecessors"),
            Self::FirstShard(first) => {
                new_shard(&format!("is copied after {first}, which creates the merged table"))
            }

            Self::Copy => "it waits for its copy".to_owned(),
            Self::LockAnswer | Self::Lock(None) => LOCK_ANSWER.to_owned(),
            Self::Rejected(why) => format!("{why} It is copied when its definition fits."),
            Self::CopyRetry(error) => format!("its copy is tried again: {error}"),
            Self::CopyFailed(error) => format!("its copy has failed: {error}"),

            Self::Stream => "it waits for a catch-up stream".to_owned(),
            Self::RunningStream(stream) => format!("stream {stream} applies its changes"),
            Self::Partner { table, target, wait } => {
                Subject { table, target, ..subject }.holds_back(wait.as_deref())
            }
            Self::Ddl(statement) => format!(
                "it waits for a DDL in the target ({statement}), and then continues automatically"
            ),
            Self::MovingKey(holder) => subject.key_message(*holder),
            Self::OverdueKey { holder, refusal, .. } => {
                subject.overdue_key(*holder, refusal).to_string()
            }
            Self::DuplicateKey(error) => {
                format!("another shard has one of its keys; it is retried automatically: {error}")
            }
            Self::KeptRow { departure, may_be_moving: false } => {
                subject.kept_row(departure).to_string()
            }
            Self::KeptRow { departure, may_be_moving: true } => {
                format!(
                    "{} A row that is only moving needs no action.",
                    subject.kept_row(departure)
                )
            }
            Self::Unreadable { error, .. }
            | Self::CopyObstacle { error, .. }
            | Self::Refusal { error, .. } => error.to_string(),
            Self::Paused => "an operator has suspended it".to_owned(),
            Self::Comparison { is_child, cause } => subject.comparison(*is_child, cause.as_deref()),

            Self::LaggingSource { source } => format!("it waits for source {source} to catch up"),
            Self::LaggingShard { source, shard } => {
                format!("it waits for {shard} of source {source} to catch up")
            }
            Self::TaskFile { source } => format!(
                "it waits for source {source} to run with the present task file and release of DM"
            ),
            Self::Columns => "it waits for the shards to have the same columns".to_owned(),
            Self::ExtraRows => format!(
                "validation has found rows that no shard explains. It continues when they are \
                 gone, as children of a reference table are once the origin deletes their parent. \
                 `{}` lists them, and `{}` deletes them with the leftover rows",
                command!("dmctl validation show-error {}", subject.task()),
                subject.delete_leftovers(subject.target)
            ),
            Self::MissingRows => format!(
                "it waits for a repair of the table, which also lacks rows of its present shards; \
                 run `{}`",
                command!("dmctl validation repair {} --all", subject.task())
            ),
            Self::BusyKey(Some((source, shard))) => format!(
                "{shard} of source {source} keeps inserting or deleting a row that a departed \
                 shard may have had too"
            ),
            Self::BusyKey(None) => "it waits for transactions on the shards to end".to_owned(),

            Self::RunningCopy(text)
            | Self::Lock(Some(text))
            | Self::NeedsCopy(text)
            | Self::Failure(text) => text.clone(),
        }
    }

    fn command(&self, subject: Subject<'_>) -> String {
        match self {
            Self::Partner { table, target, wait: Some(wait) } => {
                wait.command(Subject { table, target, ..subject })
            }
            Self::Unreadable { grant, .. } => grant.clone(),
            // A shard with a further column is probably ahead of the others, and must not lose its
            // values.
            Self::Mismatch { mismatch: TableMismatch { clauses, .. }, .. }
                if !clauses.iter().any(|clause| clause.starts_with("DROP COLUMN")) =>
            {
                format!("ALTER TABLE {} {};", subject.table, clauses.join(", "))
            }
            Self::Lock(_) => command!("dmctl shard-ddl-lock {}", subject.task()).to_string(),
            Self::OverdueKey { group, .. } if !group.is_empty() => subject.steps_to_refill(group),
            Self::Refusal { needs_copy: true, .. }
            | Self::CopyObstacle { yields_to_command: true, .. } => subject.on_table("copy"),
            Self::Refusal { needs_copy: false, .. } | Self::DuplicateKey(_) | Self::Paused => {
                subject.on_table("resume")
            }
            _ if self.state() == DetachedState::NeedsCopy => subject.on_table("copy"),
            _ => String::new(),
        }
    }
}

impl Subject<'_> {
    /// The error for a duplicate key that may be that of a row which `departure` has kept.
    pub fn kept_row(&self, departure: &Departure) -> Report {
        let Departure { shard, target, mark, state, .. } = departure;
        let (verb, command) = if mark.is_empty() {
            ("may be", self.delete_leftovers(target))
        } else {
            ("is", self.on_table("copy"))
        };

        let mut message = format!(
            "a key of {} {verb} that of a kept row: {target} has kept the former rows of {shard}",
            self.table
        );
        if let State::Kept { reason } = state {
            message += &format!(", because {reason}");
        }

        let workaround = format!(
            "DM never replaces a kept row. If you do not need the kept rows, `{command}` deletes \
             them."
        );
        Report { workaround, ..Report::new(KEPT_ROWS, Retry::Never, message) }
    }

    fn mismatch(&self, member: &TableName, mismatch: &TableMismatch) -> Report {
        let message = format!(
            "the new shard {} has the definition of no other shard. Compared with {member}, it {}",
            self.table,
            mismatch.differences.join(", and ")
        );
        Report::new(SHARD_MISMATCH, Retry::Never, message)
    }

    /// The reason of a table that waits for this one, which has `wait`.
    fn holds_back(self, wait: Option<&Wait>) -> String {
        let partner = self.table;
        let together =
            format!("it goes on together with {partner}, because of a foreign key or a DDL");
        let Some(wait) = wait else { return together };

        // The table waits for its partner, the partner for the lock, and the lock perhaps for the
        // table.
        let circle = if wait.state() == DetachedState::WaitingForLock && !self.converges {
            "If the lock waits for this table, only an unlock ends the wait. "
        } else {
            ""
        };

        format!("{together}. {circle}{partner} is detached: {}", wait.reason(self))
    }

    fn comparison(self, is_child: bool, cause: Option<&Wait>) -> String {
        let cascade = if is_child { "a cascade was not replayed, or " } else { "" };
        let next = match cause {
            Some(cause) => cause.reason(self),
            None => "it is compared with its source when replication has caught up".to_owned(),
        };

        format!(
            "{cascade}the target has computed values for an ALTER TABLE or has got a column late, \
             or the binlog may lack changes; {next}"
        )
    }

    fn key_message(&self, holder: KeyHolder) -> String {
        let Self { table, target, .. } = self;
        let cascade = match holder {
            KeyHolder::Shard => "",
            KeyHolder::ShardOrSkippedCascade => {
                " or that a cascade from a copy of a reference table has freed only in the source,"
            }
        };

        format!(
            "{table} waits for a key that another shard holds in {target},{cascade} and continues \
             automatically when the key is free"
        )
    }

    fn overdue_key(&self, holder: KeyHolder, refusal: &Report) -> Report {
        let cascade = match holder {
            KeyHolder::Shard => "",
            KeyHolder::ShardOrSkippedCascade => {
                " If no other shard has its key, change nothing in the source: the shard leaves \
                 and joins again once validation has reported the old row."
            }
        };

        let workaround = format!(
            "`{}` prints the row.{cascade} If it is moving, complete or undo the move: delete the \
             row in one of the two shards, not in the target. If all shards have the same rows, \
             repeat `dmctl migrate` with `--reference-tables {}`. If shards use one key for \
             different rows, drop the target tables and repeat it with \
             `--shard-column shard --start-over`.",
            command!("dmctl show-refused-row {}", self.task()),
            self.table.table.quoted()
        );
        Report { message: self.key_message(holder), workaround, ..refusal.clone() }
    }

    /// The fix that needs no binlog: a new copy of the merged tables from all shards. Deleting only
    /// the blocking row would let its shard's pending DELETE remove the other shard's row.
    fn steps_to_refill(&self, group: &[(TableName, TableName)]) -> String {
        let for_each = |verb: &str| {
            let line = |(table, _): &(TableName, TableName)| {
                command!("dmctl table {} {} {}", verb, self.task(), dotted(table)).to_string()
            };
            group.iter().map(line).collect::<Vec<_>>().join("\n")
        };
        let truncations: Vec<String> =
            group.iter().map(|(_, target)| format!("TRUNCATE {target};")).collect();

        format!(
            "# If only one shard still has the row, shards may be waiting for each other.\n\
             # Copy the tables again. Repeat each dmctl command for shards with other names.\n\
             {}\n\
             # When the status says that an operator has suspended them all, run in the target:\n\
             SET foreign_key_checks = 0; {}\n\
             # Then:\n\
             {}",
            for_each("suspend"),
            truncations.join(" "),
            for_each("copy")
        )
    }

    fn on_table(&self, verb: &str) -> String {
        let SubtaskId { task, source } = self.subtask;
        command!("dmctl table {} {} {} -s {}", verb, task, dotted(self.table), source).to_string()
    }

    fn delete_leftovers(&self, target: &TableName) -> String {
        let name = pattern::escape(&dotted(target));
        command!("dmctl validation repair {} --delete-leftovers {}", self.task(), name).to_string()
    }

    fn task(&self) -> ShellCommand {
        task_word(self.subtask.task.as_str())
    }
}

fn dotted(name: &TableName) -> String {
    format!("{}.{}", name.schema, name.table)
}
