//! The audit log: the newest 10,000 records, with less than 8 MiB of text.
//!
//! Masters apply [`Log::put`] from the Raft log, so changing a limit needs a new cluster version.

use std::{collections::VecDeque, sync::Arc};

use dm_model::{
    UnixMillis,
    error::{Class, Code, Level, Scope},
};
use serde::{Deserialize, Serialize};

use crate::role::Role;

/// The capacity of the log.
pub const MAX_RECORDS: usize = 10_000;
/// [Unprivileged](Record::is_unprivileged) records have their own quota, so that a viewer or a
/// proxy cannot flush the log.
pub const MAX_UNPRIVILEGED: usize = 1_000;

// How a cutover or rollback has ended. These are codes, and not variants of `Outcome`, because
// masters of an earlier release must be able to read the records.
const REFUSED: Code = code(
    61050,
    "Run the command with `--dry-run`, and fix or accept each finding that blocks. \
     Then repeat it.",
);
const UNDONE: Code =
    code(61051, "`dmctl cutover status TASK` shows the cause of the task's last attempt.");
const FORGOTTEN: Code =
    code(61052, "Check on the servers which of them the application can write to.");

const fn code(number: u32, workaround: &'static str) -> Code {
    Code::new(number, Class::DmMaster, Scope::Internal, Level::Medium, workaround)
}

/// How a request reached a master.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Interface {
    #[default]
    Grpc,
    Http,
    Console,
}

impl Interface {
    /// The name that users see.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Grpc => "grpc",
            Self::Http => "http",
            Self::Console => "console",
        }
    }
}

/// The result of a command. Error messages are not kept, because they may quote a configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Outcome {
    /// It is still running, or its master died.
    #[default]
    Started,
    Done,
    /// With the error code, or 0 if the error has none.
    Failed(u32),
    Denied,
}

impl Outcome {
    /// The checklist has blocked a cutover or rollback, or its dry run.
    pub const REFUSED: Self = Self::Failed(REFUSED.number);
    /// A cutover or rollback has ended before its commit point for any other reason.
    pub const UNDONE: Self = Self::Failed(UNDONE.number);
    /// The record of a cutover or rollback was deleted before it had ended.
    pub const FORGOTTEN: Self = Self::Failed(FORGOTTEN.number);

    /// The name that users see.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Done => "done",
            Self::REFUSED => "refused",
            Self::UNDONE => "undone",
            Self::Failed(_) => "failed",
            Self::Denied => "denied",
        }
    }

    /// The error code, or 0.
    pub fn code(self) -> u32 {
        if let Self::Failed(code) = self { code } else { 0 }
    }
}

/// One command. Viewers read it, so it must contain no password or row value.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Record {
    /// A random number. A command is recorded when it starts and again with its outcome, and both
    /// records have the same id.
    pub id: u64,
    pub time: UnixMillis,
    pub caller: String,
    /// `None` if the caller has no role.
    pub role: Option<Role>,
    pub address: String,
    pub interface: Interface,
    pub command: String,
    /// Empty if the command names no task.
    pub task: String,
    pub outcome: Outcome,
}

impl Record {
    /// Whether a caller who may change nothing can cause it: a denial, or the attachment of a
    /// proxy.
    pub fn is_unprivileged(&self) -> bool {
        self.outcome == Outcome::Denied || self.role == Some(Role::Proxy)
    }

    /// Truncates long texts, and replaces control characters, which could forge lines in a log or a
    /// terminal.
    pub fn bounded(mut self) -> Self {
        for (text, max_bytes) in [
            (&mut self.caller, 80),
            (&mut self.address, 96),
            (&mut self.command, 380),
            (&mut self.task, 255),
        ] {
            *text = text.replace(char::is_control, " ");
            if text.len() > max_bytes {
                let end = (0..=max_bytes - '…'.len_utf8())
                    .rfind(|at| text.is_char_boundary(*at))
                    .unwrap_or(0);
                *text = format!("{}…", &text[..end]);
            }
        }

        self
    }
}

/// Records in the order of their arrival. Clones share them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Log(VecDeque<Arc<Record>>);

impl Log {
    /// Whether nothing has been recorded.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends a record, or sets the outcome of a started one. A record that comes twice or late
    /// changes nothing.
    pub fn put(&mut self, record: Record) {
        if let Some(known) = self.0.iter_mut().rfind(|known| known.id == record.id) {
            if known.outcome == Outcome::Started {
                Arc::make_mut(known).outcome = record.outcome;
            }
            return;
        }

        if record.is_unprivileged()
            && self.0.iter().filter(|known| known.is_unprivileged()).count() >= MAX_UNPRIVILEGED
            && let Some(oldest) = self.0.iter().position(|known| known.is_unprivileged())
        {
            self.0.remove(oldest);
        }

        if self.0.len() >= MAX_RECORDS {
            self.0.pop_front();
        }
        self.0.push_back(Arc::new(record.bounded()));
    }

    /// The records of `task` that contain `text`, ignoring case, newest first. An empty filter
    /// matches all.
    pub fn search(&self, task: &str, text: &str) -> Vec<&Record> {
        let text = text.to_lowercase();
        let matches = |record: &&Record| {
            let fields = [
                record.caller.as_str(),
                &record.address,
                &record.command,
                record.interface.as_str(),
                record.outcome.as_str(),
            ];
            (task.is_empty() || record.task == task)
                && fields.iter().any(|field| field.to_lowercase().contains(&text))
        };

        let mut found: Vec<&Record> =
            self.0.iter().rev().map(Arc::as_ref).filter(matches).collect();
        found.sort_by_key(|record| std::cmp::Reverse(record.time));

        found
    }
}
