//! The steps of a history, and the line that each has in a script.

use std::fmt;

use anyhow::{Context as _, Result, bail};

use super::task::Route;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Executed on the source, always in the same session. If the source refuses it, it is ignored.
    Sql(String),
    /// Executed on the target, which must accept it.
    OnTarget(String),
    /// A rule of the task, wherever it stands in the history.
    Route(Route),
    /// The task has a second source, wherever this stands in the history.
    SecondSource,
    /// The task is started, or started again after `stop-task`.
    Start(Start),
    /// A worker copies all tables but the one called `late`, and dies. A later [`Start::Copy`] goes
    /// on.
    CopyPartly,
    /// Another tool copies the present rows. A later [`Start::Follow`] begins at this place.
    Dump,
    /// The same, at the end of a very large binlog file.
    DumpAtLargeOffset,
    /// The workers die, and the next ones continue.
    Kill,
    /// The next workers take over while the former ones do not know it yet.
    Move,
    /// The target executes the next DDL, and the connection breaks before the answer.
    LoseAnswer,
    /// The worker freezes right before it sends its next DDL. The next one is another user of the
    /// target, who can neither see nor end its connection.
    Freeze,
    /// The DDL of the frozen worker reaches the target.
    Thaw,
    /// Somebody begins a transaction in the target with this statement, and keeps its locks.
    Hold(String),
    /// That transaction ends.
    Release,
    /// Waits until the present owner says that the target executes a DDL.
    AwaitDdl,
    /// Between the last two comparisons, this status variable of the target has grown by at most
    /// this number.
    AtMost(u64, String),
    /// The target's rows are saved, with those of the meta tables.
    BackUp,
    /// The target has the saved rows again, and its connections end. It is not restarted.
    Restore,
    /// The task must stop with this code.
    Stops(u32),
    /// The advice of that error must contain this text.
    Advises(String),
    /// `resume-task`.
    Resume,
    /// `binlog skip`.
    Skip,
    /// `binlog replace`.
    Replace(String),
    /// Wherever this stands: the task has `auto-table-copy`. Otherwise it is off, because a copy
    /// would hide a wrong translation.
    AutoCopy,
    /// Waits until everything has arrived, and compares source and target. Then the history
    /// continues. This also happens at its end.
    Compare,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    /// With a full copy.
    Copy,
    /// Without a copy: from the place of the dump, or from the first statement of the history.
    Follow,
    /// Without a copy, with an empty `meta` and a start time before the history.
    AtTime,
}

const FIXED: &[(&str, Step)] = &[
    ("a second source", Step::SecondSource),
    ("copy and follow", Step::Start(Start::Copy)),
    ("follow from the dump or the beginning", Step::Start(Start::Follow)),
    ("follow from a start time, with an empty meta", Step::Start(Start::AtTime)),
    ("copy all tables but `late`, and die", Step::CopyPartly),
    ("dump", Step::Dump),
    ("dump at the end of a large binlog file", Step::DumpAtLargeOffset),
    ("end the transaction on the target", Step::Release),
    ("wait until the DDL runs", Step::AwaitDdl),
    ("kill the worker", Step::Kill),
    ("move to another worker", Step::Move),
    ("lose the answer to the next DDL", Step::LoseAnswer),
    ("freeze the worker before its next DDL", Step::Freeze),
    ("thaw the worker", Step::Thaw),
    ("back up the target", Step::BackUp),
    ("restore the target", Step::Restore),
    ("resume", Step::Resume),
    ("skip the DDL", Step::Skip),
    ("copy tables automatically", Step::AutoCopy),
    ("compare", Step::Compare),
];

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sql(sql) => f.write_str(sql),
            Self::OnTarget(sql) => write!(f, "-- on the target: {sql}"),
            Self::Route(route) => write!(f, "-- route: {route}"),
            Self::Stops(code) => write!(f, "-- the task stops: {code}"),
            Self::Hold(sql) => write!(f, "-- begin a transaction on the target: {sql}"),
            Self::AtMost(n, counter) => {
                write!(f, "-- the target has counted at most: {n} {counter}")
            }
            Self::Advises(text) => write!(f, "-- the error advises: {text}"),
            Self::Replace(sql) => write!(f, "-- replace the DDL: {sql}"),
            fixed => write!(
                f,
                "-- {}",
                FIXED.iter().find(|(_, step)| step == fixed).ok_or(fmt::Error)?.0
            ),
        }
    }
}

impl Step {
    pub(crate) fn parse(line: &str) -> Result<Self> {
        let Some(text) = line.strip_prefix("-- ") else { return Ok(Self::Sql(line.to_owned())) };
        if let Some((_, step)) = FIXED.iter().find(|(name, _)| *name == text) {
            return Ok(step.clone());
        }

        Ok(match text.split_once(": ") {
            Some(("on the target", sql)) => Self::OnTarget(sql.to_owned()),
            Some(("route", route)) => Self::Route(Route::parse(route)?),
            Some(("the task stops", code)) => {
                Self::Stops(code.parse().context("read an error code")?)
            }
            Some(("begin a transaction on the target", sql)) => Self::Hold(sql.to_owned()),
            Some(("the target has counted at most", count)) => {
                let (n, counter) =
                    count.split_once(' ').context("read a count, as `1 Com_insert`")?;
                Self::AtMost(n.parse().context("read a number")?, counter.to_owned())
            }
            Some(("the error advises", text)) => Self::Advises(text.to_owned()),
            Some(("replace the DDL", sql)) => Self::Replace(sql.to_owned()),
            Some(_) | None => bail!("no step is called `{line}`"),
        })
    }
}
