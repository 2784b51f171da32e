//! Why statements were not checked, and how to have them checked.
//!
//! The report has one coverage gap for each of these reasons, with the text from `describe`.

use crate::Reason;

const USE_LOG: &str =
    "Record a general log, or a slow log with long_query_time = 0, and pass it with --log.";
const CREATE: &str =
    "Wait until the copy has created the tables. `dmctl prepare` creates the views and routines.";
const NOT_SENT: &str = "Not sent to a server";
const BY_HAND: &str = "Try them in the target yourself.";

/// The reason of a [`CoverageGap`](crate::verdict::CoverageGap). It has no values of the
/// application.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unchecked {
    EmptyWorkload,
    PerformanceSchemaOff {
        source: String,
    },
    NoDigests {
        source: String,
    },
    /// `grant` is the statement that lets DM's account read them.
    DigestsDenied {
        source: String,
        grant: String,
    },
    PreparedStatements,
    SilentProxy {
        name: String,
    },
    /// `ago` is a duration.
    RestartedProxy {
        name: String,
        ago: String,
    },
    /// The workload has omitted calls, for example because it has reached its size limit.
    TooManyKinds,
    NoValues,
    /// The query was only prepared, because it locks rows or uses variables or parameters.
    NoPlainRead,
    /// The statement could not be proven harmless, so it was not sent to any server.
    Unproven(Reason),
    EvaluatedByTiDb,
    MissingObject,
    Denied,
    RefusedBySource,
    NotCaughtUp,
    /// The query reads a shard, so the merged table in the target has further rows.
    Merged,
    Unstable,
    Ties,
    OverLimit,
    Busy,
    OutOfTime,
}

impl Unchecked {
    /// The reason and the remedy.
    pub(crate) fn describe(&self) -> (String, String) {
        let (reason, remedy): (&str, &str) = match self {
            Self::EmptyWorkload => (
                "The workload has no statement on the task's tables",
                "Use the application and check again, or pass a general or slow log with --log.",
            ),
            Self::PerformanceSchemaOff { source } => (
                &format!(
                    "performance_schema is off in source {source}, so it records no statements"
                ),
                &format!(
                    "{USE_LOG} Or set performance_schema = ON in the source's configuration, \
                     and restart it."
                ),
            ),
            Self::NoDigests { source } => (
                &format!("The performance_schema of source {source} records no statements"),
                USE_LOG,
            ),
            Self::DigestsDenied { source, grant } => (
                &format!("DM may not read the performance_schema of source {source}"),
                &format!("Pass a log with --log, or run in the source: {grant}"),
            ),
            Self::PreparedStatements => (
                "performance_schema has no digests of prepared statements; \
                 these calls are of all databases",
                USE_LOG,
            ),
            Self::SilentProxy { name } => (
                &format!("dm-proxy {name} has not sent its statements"),
                "Check again when `dmctl list-member --proxy` shows it as forwarding.",
            ),
            Self::RestartedProxy { name, ago } => (
                &format!(
                    "dm-proxy {name} was restarted {ago} ago, and has lost the statements that \
                     it had recorded"
                ),
                "Check again when it has seen the nightly jobs too, or pass a general or slow \
                 log with --log.",
            ),
            Self::TooManyKinds => (
                "The workload has more digests than were recorded",
                "Pass logs of shorter periods with --log, one at a time.",
            ),
            Self::NoValues => (
                "The statements were recorded without values, so no answers were compared",
                USE_LOG,
            ),
            Self::Unproven(Reason::Truncated) => ("The recorded text is incomplete", USE_LOG),
            Self::Unproven(Reason::NotInTarget(name)) => {
                (&format!("{name} is not in the target yet"), CREATE)
            }
            Self::Unproven(Reason::NotInSource(name)) => (
                &format!("{name} is not among the task's tables"),
                "If the application still uses it, add it to the task.",
            ),
            Self::Unproven(reason @ Reason::View(_)) => (
                &format!("{NOT_SENT}: {reason}"),
                "Grant DM's accounts SHOW VIEW, or try the statements in the target yourself.",
            ),
            Self::Unproven(Reason::NoDatabase) => (
                "The default database of these statements is unknown",
                "Let the application reconnect after the log has started.",
            ),
            Self::Unproven(reason) => (&format!("{NOT_SENT}: {reason}"), BY_HAND),
            Self::NoPlainRead => (
                "The target accepts these queries, but DM does not execute statements that take \
                 locks, or that use variables or parameters",
                BY_HAND,
            ),
            Self::EvaluatedByTiDb => (
                "TiDB would run the subqueries or defaults of these statements to prepare them",
                BY_HAND,
            ),
            Self::MissingObject => {
                ("A table or view of these statements is not in the target yet", CREATE)
            }
            Self::Denied => (
                "DM's account may not run or prepare these statements",
                "Grant it the privilege that the example's error names, or try them in the \
                 target yourself.",
            ),
            Self::RefusedBySource => (
                "The source refuses these statements, too",
                "If the schema has changed, or the application sets its own sql_mode, \
                 pass a new log with --log.",
            ),
            Self::NotCaughtUp => (
                "The target accepts these statements, but is not up to date, \
                 so no answers were compared",
                "Check again when the task replicates without lag.",
            ),
            Self::Merged => (
                "The target accepts these statements, but its tables have the rows of \
                 several shards",
                BY_HAND,
            ),
            Self::Unstable => (
                "The answers kept changing while they were compared",
                "Check again at a quieter time.",
            ),
            Self::Ties => (
                "The answers differ, but only in strings that the collation may treat as equal",
                BY_HAND,
            ),
            Self::OverLimit => {
                ("The statements exceed the time or size limit of the check", BY_HAND)
            }
            Self::Busy => (
                "A server was busy or unavailable, and has not answered these statements",
                "Check again at a quieter time.",
            ),
            Self::OutOfTime => (
                "The check ran out of time",
                "Run `dmctl check-statements` with a longer --time-limit, \
                 or raise the limits of `dmctl throttle`.",
            ),
        };

        (reason.to_owned(), remedy.to_owned())
    }
}
