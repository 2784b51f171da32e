//! The rules of `dmctl check-statements`: when two answers or plans differ, why, and the
//! [`Report`].
//!
//! ```
//! use dm_statement::verdict::{Outcome, ReportBuilder, Statement, Unchecked, Verdict};
//!
//! let called = |n_calls| Statement { n_calls, ..Statement::default() };
//! let mut builder = ReportBuilder::default();
//! builder.add(&called(3), vec![(Outcome::Equal, Default::default())]);
//! builder.add(&called(1), vec![(Unchecked::NoValues.into(), Default::default())]);
//! let report = builder.into_report(Vec::new());
//! assert_eq!((report.verdict(), report.checked_percent()), (Verdict::NotChecked, 75));
//! ```

pub mod answer;
mod diagnosis;
mod driver;
pub mod latency;
mod operational_error;
pub mod plan;
mod report;
mod report_builder;
mod table_pair;
mod tidb;
mod unchecked;
pub mod uuid;

pub use self::{
    diagnosis::{Diagnosis, ErrorReply, Target},
    operational_error::OperationalError,
    report::{Cause, Count, CoverageGap, Effect, Example, Finding, Report, Statement, Verdict},
    report_builder::{Outcome, ReportBuilder},
    table_pair::TablePair,
    tidb::TiDb,
    unchecked::Unchecked,
};
