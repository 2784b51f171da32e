//! Why a run ended, as an operator sees it: code, locations, statement, workaround.
//!
//! Defines the engine's errors and the format of their messages. Every data error contains its
//! location in the source.
//!
//! `query-status` shows the error with the workaround of its `Code`. In the `Replay` errors, *DM*
//! is the original implementation from which the task was moved: changes after its last checkpoint
//! may already be in the target. `OtherOrder` means that transactions, which are checkpointed by
//! their count, are no longer in the same order, usually after a source failover.

use dm_fence::SequenceNumber;
use dm_model::{
    BinlogPosition, Location, TableName,
    error::{Class, Code, Coded, Level, Report, Retry, Scope},
};
use dm_row::{literal, mapping};
use dm_translate::TranslationRefusal;

use crate::{
    source::{
        missing_rows::{LoggedBy, MissingRows, PARTIAL_IMAGE, REPLACED_ROWS},
        xa::Xid,
    },
    table_stream::WITHHELD,
};

/// A cascade reaches a table through one that is not finished. Only a new foreign key or a crash
/// leads to that. The table's rows are then deleted and copied again, so no other error may have
/// this code.
pub(crate) const INCOMPLETE_CASCADE: u32 = 60039;
/// The coordinator makes a candidate of the table, so no other error may have this code.
pub(crate) const UNLOGGED_SHARD: u32 = 63242;
/// The coordinator records the loss and restarts the stream, so no other error may have this code.
pub(crate) const LOST_CANDIDATE_ROWS: u32 = 63249;
/// The coordinator copies the tables of the statement, so no other error may have this code.
pub(crate) const REFILLED: u32 = 63520;
/// The coordinator lets the shard leave and join again, so no other error may have this code.
pub(crate) const EXCHANGED: u32 = 63331;
const SKIP: &str =
    "use `binlog skip` or `binlog replace` for this statement, or filter it in the task";

/// The end of a run. The engine returns no more work; a new run starts with a takeover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunError {
    /// The message starts with `startLocation: [...], endLocation: [...]` where the error belongs
    /// to an event.
    pub report: Report,
    /// Start of the event; what `binlog skip|replace|inject` without a position refers to.
    pub start: Option<Location>,
    pub end: Option<Location>,
    /// The DDL's text in the source. Present when `binlog skip` and `binlog replace` can resolve
    /// the error.
    pub ddl: Option<String>,
    /// The source tables whose row or DDL was refused. All other tables could continue without
    /// them.
    pub tables: Vec<TableName>,
    /// The source's table definitions after the DDL, if the target may have executed some of its
    /// steps.
    pub altered: Vec<dm_ddl::table::Table>,
    /// Set if the event does not contain the rows that it has changed.
    pub missing_rows: Option<MissingRows>,
}

/// The location of an event.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EventSpan {
    pub start: Location,
    pub end: Location,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot decode an event")]
    Decode(#[source] dm_binlog::Error),
    #[error("event type {event_type} inside a transaction is not known")]
    UnknownEvent { event_type: u8 },
    #[error("the source reports an incident: {message}")]
    Incident { message: String },
    #[error(
        "upstream didn't log enough columns in binlog for rows of {table}: \
         `binlog_row_image` is not FULL"
    )]
    PartialImage { table: TableName },
    #[error("the statement replaces rows of {table} that are not in the binlog")]
    ReplacedRows { table: TableName },
    #[error("a row event comes without its table map")]
    NoTableMap,
    #[error(
        "only binlog_format = ROW can be replicated: this statement is in the binlog as text, \
         and {0}"
    )]
    StatementFormat(crate::statement_format::StatementFormatRefusal),
    #[error(
        "a transaction was rolled back, but its rows in {table} stay, because the table has \
         no transactions"
    )]
    RolledBack { table: TableName },
    #[error(
        "a transaction of several slices was rolled back when its first slices were on their way \
         to the target"
    )]
    RolledBackTooLate,
    #[error(
        "the XA transaction {xid} is committed here; it was prepared before this task began to \
         replicate its tables, and the source no longer has that binlog"
    )]
    XaUnknown { xid: Xid },
    #[error("prepared XA transactions have {n_bytes} bytes, more than {max_bytes}")]
    XaTooLarge { n_bytes: usize, max_bytes: usize },
    #[error(
        "the source changed the foreign keys of {table} later, and nothing shows what they were at \
         this position"
    )]
    ForeignKeysUnknown { table: TableName },
    #[error(
        "neither the later statements nor the target show whether {table} has a foreign key \
         {names} at this position"
    )]
    ConstraintUnknown { table: TableName, names: String },
    #[error(
        "only the target shows the foreign keys that {table} had at this position, \
         and it cannot be determined which source table its parent {parent} stands for"
    )]
    ParentUnknown { table: TableName, parent: TableName },
    #[error(
        "a foreign key changes rows of {table}, but they cannot be found while the copy \
         is unfinished"
    )]
    FkGroupApart { table: TableName },
    #[error("the statement does not name its XA transaction as servers do")]
    XidUnreadable,
    #[error("no known definition of {table} fits its rows: {why}")]
    NoTableDef { table: TableName, why: String },
    #[error("cannot determine the effect of this statement on {table}: {why}")]
    DdlUndecided { table: TableName, why: String },
    #[error(
        "DM may have written newer rows to {table} already, which the cascade of this change could \
         hit by mistake"
    )]
    CascadeReplay { table: TableName },
    #[error("table {table} does not exist downstream")]
    TargetMissing { table: TableName },
    #[error("cannot map a row of {table}")]
    Map {
        table: TableName,
        #[source]
        source: mapping::Error,
    },
    #[error(
        "the event filter refuses event {}: {rule}",
        .event.map_or("query", dm_rules::EventName::as_str)
    )]
    Filter { rule: String, event: Option<dm_rules::EventName> },
    #[error(
        "DM may have written this change already, and {table} has no key by which it could be \
         repeated safely"
    )]
    KeylessReplay { table: TableName },
    #[error("DM may have executed this statement already, and a second run would undo the first")]
    SwapReplay,
    #[error("cannot evaluate the expression filters of {table}")]
    Expression {
        table: TableName,
        #[source]
        source: dm_row::expression_filter::Error,
    },
    #[error(transparent)]
    IgnoredColumns(#[from] dm_projection::Error),
    #[error("cannot route")]
    Route(#[source] dm_rules::Error),
    #[error("cannot understand the statement")]
    ParseDdl(#[from] dm_ddl::Error),
    #[error(transparent)]
    Translate(#[from] TranslationRefusal),
    #[error("the statement's text is not valid in the charset of its client ({charset})")]
    Unreadable { charset: &'static str },
    #[error(
        "{table} is replicated and {filtered} is not: the statement moves rows or names \
         between them"
    )]
    HalfFiltered { table: TableName, filtered: TableName },
    #[error("the statement gives the name {table} to another table, which needs a copy")]
    Refilled { table: TableName },
    #[error("{table} has the rows of {excluded}, which the task excludes, so it is not copied")]
    Withheld { table: TableName, excluded: TableName },
    #[error(
        "table {table} belongs to an online schema change tool, so the target does not have it"
    )]
    OnlineDdl { table: TableName },
    #[error("cannot replicate the online schema change of {table}: {problem}")]
    OnlineSwap { table: TableName, problem: dm_schema::online_ddl::SwapProblem },
    #[error(transparent)]
    Twins(#[from] dm_rules::Twins),
    #[error("{table} is not replicated, and the target would take the definition of {twin} for it")]
    LikeTwin { table: TableName, twin: TableName },
    #[error("table {table} shares its target {target} with other tables")]
    Merged { table: TableName, target: TableName },
    #[error(
        "cannot determine whether table {table} shares its target {target} with {other}: \
         the binlog does not show whether {other} exists at this position"
    )]
    MaybeMerged { table: TableName, target: TableName, other: TableName },
    #[error("the shard-DDL lock cannot take this statement on the shard {table}: {why}")]
    ShardDdl { table: TableName, why: &'static str },
    #[error(
        "the statement needs {table} as it was at this position, but the table was copied later"
    )]
    CopiedLater { table: TableName },
    #[error("the shard {table} has rows in the binlog, but no CREATE TABLE")]
    Unlogged { table: TableName },
    #[error(
        "the statement exchanges rows of the shard {table}, and DM may not delete that shard's \
         rows from {target} to copy it again"
    )]
    Exchanged { table: TableName, target: TableName },
    #[error("the statement removes rows of a new shard before DM has copied them")]
    LostCandidateRows,
    #[error("the statement may remove rows of {table} or change their keys")]
    BeforeCopy { table: TableName },
    #[error(
        "foreign keys connect {table} with {other}, which is not replicated from the same position"
    )]
    FkGroupSplit { table: TableName, other: TableName },
    #[error(
        "the source is another server ({found}, was {expected}) and has no GTIDs to resume from"
    )]
    OtherServer { expected: String, found: String },
    #[error(
        "the source is another server, and the positions that DM has left are those of \
         the former one"
    )]
    ReplayElsewhere,
    #[error("the source sends no positions and has no GTIDs to resume from")]
    NoPosition,
    #[error(
        "transaction {transaction} is not the transaction that was committed under this number"
    )]
    OtherOrder { transaction: SequenceNumber },
}

impl Coded for Error {
    fn code(&self) -> Code {
        use Class::{BinlogOp, Functional, SyncUnit};
        use Scope::{Downstream, Internal, Upstream};

        match self {
            Self::Decode(cause) => cause.code(),
            Self::UnknownEvent { .. } => Code::new(
                60024,
                SyncUnit,
                Upstream,
                Level::High,
                "the source writes something this version does not know: \
                 nothing is skipped on a guess",
            ),
            Self::Incident { .. } => Code::new(
                60029,
                SyncUnit,
                Upstream,
                Level::High,
                "the source lost events: copy the tables concerned again, \
                 or restart the task from a later location",
            ),
            Self::PartialImage { .. } => Code::new(
                PARTIAL_IMAGE,
                BinlogOp,
                Upstream,
                Level::High,
                "set `binlog_row_image` = FULL in the source, and reconnect the application, whose \
                 open sessions keep the old value. Then run `table copy` for the table",
            ),
            Self::ReplacedRows { .. } => Code::new(
                REPLACED_ROWS,
                SyncUnit,
                Upstream,
                Level::High,
                "run `table copy` for the table; the copy begins when the source's table can be \
                 read again",
            ),
            Self::Unlogged { .. } => Code::new(
                UNLOGGED_SHARD,
                SyncUnit,
                Upstream,
                Level::Medium,
                "DM copies the shard automatically once its definition fits",
            ),
            Self::LostCandidateRows => Code::new(
                LOST_CANDIDATE_ROWS,
                SyncUnit,
                Upstream,
                Level::Medium,
                "DM records the loss and continues; the cutover asks you to accept it",
            ),
            Self::Exchanged { .. } => Code::new(
                EXCHANGED,
                SyncUnit,
                Upstream,
                Level::High,
                "Run `binlog skip -b` for the statement, and then `table resume`. The rows that \
                 have left the shard stay in the target, and `validation repair` adds any that the \
                 statement has brought.",
            ),
            Self::NoTableMap => {
                Code::new(11038, Functional, Upstream, Level::High, "restart the task")
            }
            Self::StatementFormat(refusal) => refusal.code(),
            Self::RolledBack { .. } | Self::RolledBackTooLate => Code::new(
                60028,
                SyncUnit,
                Upstream,
                Level::High,
                "copy the tables of this transaction again (`start-task --remove-meta`), \
                 or filter them; use InnoDB for all replicated tables",
            ),
            Self::XaUnknown { .. } => Code::new(
                60025,
                SyncUnit,
                Upstream,
                Level::High,
                "copy the tables that it changed again (`start-task --remove-meta`); \
                 if none of them is replicated, continue after it with `binlog skip`",
            ),
            Self::XaTooLarge { .. } => Code::new(
                60025,
                SyncUnit,
                Upstream,
                Level::High,
                "commit or roll back prepared transactions that nobody needs \
                 (`XA RECOVER` lists them), make the others smaller, or filter their tables; \
                 then copy the tables again (`start-task --remove-meta`)",
            ),
            Self::ForeignKeysUnknown { .. } => Code::new(
                60036,
                SyncUnit,
                Upstream,
                Level::High,
                "give the target table the foreign keys that the source table had at this \
                 position, then resume the task",
            ),
            Self::ConstraintUnknown { .. } | Self::ParentUnknown { .. } => Code::new(
                60036,
                SyncUnit,
                Upstream,
                Level::High,
                "give `binlog-schema update` a file with the source's CREATE TABLE as it was at \
                 this position, with its foreign keys, then resume the task",
            ),
            Self::FkGroupApart { .. } => Code::new(
                INCOMPLETE_CASCADE,
                SyncUnit,
                Upstream,
                Level::High,
                "none is needed: DM copies this table again",
            ),
            Self::XidUnreadable => Code::new(60025, SyncUnit, Upstream, Level::High, SKIP),
            Self::Map {
                source:
                    source @ (mapping::Error::Value { cause: literal::Error::Timestamp, .. }
                    | mapping::Error::IgnoredColumns(_)
                    | mapping::Error::SystemVersioned { .. }),
                ..
            } => source.code(),
            Self::NoTableDef { .. } | Self::Map { .. } => Code::new(
                36027,
                SyncUnit,
                Internal,
                Level::High,
                "make the target table fit the rows as of this location and resume, \
                 or filter the table, or copy it again (`start-task --remove-meta`); \
                 `binlog-schema update` sets the definition of these rows",
            ),
            Self::DdlUndecided { .. } => Code::new(
                60640,
                SyncUnit,
                Upstream,
                Level::High,
                "for a CREATE TABLE without a charset, `binlog replace` it with one that names \
                 the charset; for an ALTER, or a CREATE TABLE that may have found a shard, \
                 give the source's table definition at that position with `binlog-schema update` \
                 and resume. If the source's new key has replaced an old one, `binlog replace` \
                 the ALTER with three: RENAME INDEX of the old key, the new key with the \
                 source's name, and DROP KEY of the old key. If it has not, `binlog replace` the \
                 ALTER with itself. Use `binlog skip` if the target has the change already",
            ),
            Self::CascadeReplay { .. } => Code::new(
                60641,
                SyncUnit,
                Downstream,
                Level::High,
                "`stop-task` and `start-task --accept-replay`. That is safe unless \
                 the application has used this parent's key again before DM stopped; \
                 `cutover --dry-run` compares the rows",
            ),
            Self::TargetMissing { .. } => Code::new(
                36070,
                SyncUnit,
                Downstream,
                Level::High,
                "The table was dropped or renamed in the target, or the loaded dump lacked it. \
                 Run `table copy` for it, or bring it back under this name with its rows and run \
                 `resume-task`.",
            ),
            Self::Filter { .. } => Code::new(36015, SyncUnit, Internal, Level::High, SKIP),
            Self::KeylessReplay { .. } => Code::new(
                60561,
                SyncUnit,
                Downstream,
                Level::High,
                "in the target's tables without a key, undo what DM has written of this \
                 transaction and of later ones; then `stop-task` and `start-task --accept-replay`, \
                 which writes these changes again",
            ),
            Self::SwapReplay => Code::new(
                60561,
                SyncUnit,
                Downstream,
                Level::High,
                "look at the target: use `binlog skip` if DM has executed the statement, \
                 else `binlog replace` with the statement",
            ),
            Self::Expression { .. } => Code::new(
                60568,
                SyncUnit,
                Internal,
                Level::High,
                "change `expression-filter` in the task file, then `config task update` and \
                 `resume-task`",
            ),
            Self::Route(_) => Code::new(
                40080,
                Class::DmWorker,
                Internal,
                Level::High,
                "please check the `routes` config in task configuration file",
            ),
            Self::IgnoredColumns(error) => error.code(),
            Self::Translate(refusal) => refusal.code(),
            Self::ParseDdl(_) => Code::new(36067, SyncUnit, Internal, Level::High, SKIP),
            Self::Unreadable { .. } => Code::new(
                60023,
                SyncUnit,
                Upstream,
                Level::High,
                "use `binlog replace` with the statement as it was meant, \
                 or `binlog skip` where it need not be in the target",
            ),
            Self::HalfFiltered { .. } => Code::new(
                60030,
                SyncUnit,
                Upstream,
                Level::High,
                "if the replicated table has got other rows, run `table copy` for it; \
                 otherwise `binlog skip` keeps the target's table as it is",
            ),
            Self::Refilled { .. } => Code::new(
                REFILLED,
                SyncUnit,
                Upstream,
                Level::High,
                "run `table copy` for the table, which replaces its rows in the target",
            ),
            Self::Withheld { .. } => Code::new(
                WITHHELD,
                SyncUnit,
                Upstream,
                Level::High,
                "to migrate the table, run `table copy` for it; to exclude it, repeat `migrate` \
                 with the new name in `--exclude`, or add it to `ignore-tables` and run \
                 `config task update`",
            ),
            Self::OnlineDdl { .. } => Code::new(
                60020,
                SyncUnit,
                Upstream,
                Level::High,
                "use `binlog replace` with a statement that does not need this table. \
                 If the table belongs to no such tool, change `shadow-table-rules` and \
                 `trash-table-rules` or set `online-ddl: false`, and copy the table",
            ),
            Self::OnlineSwap { .. } => Code::new(
                60550,
                SyncUnit,
                Upstream,
                Level::High,
                "use `binlog replace` with the ALTER TABLE that the target shall execute, or \
                 `binlog skip` if it needs none. If the message says that rows or values differ, \
                 correct them in the target; `cutover --dry-run` compares them",
            ),
            Self::MaybeMerged { .. } => Code::new(
                60038,
                SyncUnit,
                Upstream,
                Level::High,
                "look at the target table. If it has rows of no other table, use `binlog replace` \
                 with the same statement. If it has, use `binlog skip`; for an ALTER, change \
                 the target by hand first. For a DROP DATABASE or a DROP of several tables, use \
                 `binlog replace` with one DROP TABLE for each table that has its target to itself",
            ),
            Self::Twins(twins) => twins.code(),
            Self::LikeTwin { .. } => Code::new(
                64062,
                SyncUnit,
                Downstream,
                Level::High,
                "use `binlog replace` with the complete CREATE TABLE of the new table",
            ),
            Self::Merged { .. } => Code::new(
                60021,
                SyncUnit,
                Upstream,
                Level::High,
                "change the target by hand so that it fits all source tables, then `binlog skip` \
                 this statement on each source. A task with `shard-mode` does this by itself",
            ),
            Self::ShardDdl { .. } => Code::new(
                60700,
                SyncUnit,
                Upstream,
                Level::High,
                "change the target by hand so that it fits all its shards, then use `binlog skip`",
            ),
            Self::CopiedLater { .. } | Self::BeforeCopy { .. } | Self::FkGroupSplit { .. } => {
                Code::new(
                    60701,
                    SyncUnit,
                    Internal,
                    Level::High,
                    "copy the other tables again, too (`table copy`), then resume the task",
                )
            }
            Self::OtherServer { .. } => Code::new(
                60026,
                SyncUnit,
                Upstream,
                Level::High,
                "point the source back to the old server, and switch `enable-gtid` on there before \
                 you change servers; or start over with `--start-time`",
            ),
            Self::ReplayElsewhere => {
                Code::new(60566, SyncUnit, Upstream, Level::Low, "the task starts again by itself")
            }
            Self::NoPosition => Code::new(
                60031,
                SyncUnit,
                Upstream,
                Level::High,
                "use `enable-gtid`, or set `binlog_legacy_event_pos` = ON in the source",
            ),
            Self::OtherOrder { .. } => Code::new(
                60027,
                SyncUnit,
                Upstream,
                Level::High,
                "the source has the transactions in another order than before: \
                 point the source back to the old server, or start over in safe mode",
            ),
        }
    }
}

impl Error {
    fn to_report(&self) -> Report {
        match self {
            Self::Translate(TranslationRefusal::Unsupported(unsupported)) => {
                unsupported.to_report()
            }
            Self::Twins(twins) => twins.to_report(),
            other => Report::of(other, Retry::Never),
        }
    }
}

impl RunError {
    /// Where the DDL begins that `binlog skip` and `binlog replace` can resolve.
    pub fn ddl_position(&self) -> Option<BinlogPosition> {
        self.ddl.as_ref().and(self.start.as_ref()).map(|start| start.position.clone())
    }

    /// An error of the event at `span`.
    pub fn at(error: &Error, span: EventSpan) -> Self {
        Self::of_report(error.to_report(), span)
    }

    /// An error of a DDL event, which `binlog skip` and `binlog replace` can resolve.
    pub(crate) fn at_ddl(error: &Error, span: EventSpan, sql: &str) -> Self {
        let mut stop = Self::of_ddl_report(error.to_report(), span, sql);
        // These tables do not return to their statement, so there is nothing to skip.
        if matches!(
            error,
            Error::Withheld { .. } | Error::ReplacedRows { .. } | Error::StatementFormat(_)
        ) {
            error.code().workaround.clone_into(&mut stop.report.workaround);
        }
        // Skipping the statement would not separate two tables.
        if let Error::Twins(twins) = error {
            stop.report.workaround = twins.fix();
        }
        stop
    }

    /// An error from elsewhere that belongs to the event at `span`.
    pub(crate) fn of_report(mut report: Report, span: EventSpan) -> Self {
        report.message = format!(
            "startLocation: [{}], endLocation: [{}]: {}",
            span.start, span.end, report.message
        );

        Self {
            report,
            start: Some(span.start),
            end: Some(span.end),
            ddl: None,
            tables: Vec::new(),
            altered: Vec::new(),
            missing_rows: None,
        }
    }

    /// An error from elsewhere that belongs to the DDL at `span`.
    pub(crate) fn of_ddl_report(mut report: Report, span: EventSpan, sql: &str) -> Self {
        // Append these two commands to the workaround, unless it mentions one already.
        if !["binlog skip", "binlog replace"].iter().any(|way| report.workaround.contains(way)) {
            let more = match report.workaround.chars().last() {
                None => "",
                Some('.') => " Or ",
                Some(_) => "; or ",
            };
            report.workaround = format!("{}{more}{SKIP}", report.workaround);
        }

        report.message = format!(
            "startLocation: [{}], endLocation: [{}], origin SQL: [{sql}]: {}",
            span.start, span.end, report.message
        );

        Self {
            report,
            start: Some(span.start),
            end: Some(span.end),
            ddl: Some(sql.to_owned()),
            tables: Vec::new(),
            altered: Vec::new(),
            missing_rows: None,
        }
    }

    /// An error without a location in the source.
    pub fn nowhere(report: Report) -> Self {
        Self {
            report,
            start: None,
            end: None,
            ddl: None,
            tables: Vec::new(),
            altered: Vec::new(),
            missing_rows: None,
        }
    }

    /// Adds the session of the event, if the error is about missing rows.
    #[must_use]
    pub(crate) fn logged_by(mut self, session: LoggedBy) -> Self {
        self.missing_rows = MissingRows::of(self.report.code, session);
        if let Some(id) = session.connection_id
            && self.missing_rows.is_some()
        {
            self.report.message += &format!(" (logged by connection {id})");
        }

        self
    }

    /// Attributes the error to these source tables, so that only they need to be suspended.
    #[must_use]
    pub fn about(self, tables: impl IntoIterator<Item = TableName>) -> Self {
        Self { tables: tables.into_iter().collect(), ..self }
    }
}

impl std::fmt::Display for RunError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.report.fmt(f)
    }
}

impl std::error::Error for RunError {}
