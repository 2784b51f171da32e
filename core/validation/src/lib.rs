//! The rules for comparing source tables with their target table, and the rules of the cutover. No
//! I/O.
//!
//! A [`table_plan::TablePlan`] says how each table is read. Every value is converted to a normal
//! form that is the same on all servers. A [`digest::Digest`] finds the keys whose rows disagree,
//! and the [`rule`] decides whether that is lag or a difference. [`table_results`] tracks which
//! tables need a scan, and [`record`] defines the stored results.

pub mod copies;
pub mod digest;
mod json;
pub mod json_sample;
mod literal;
mod normal_form;
pub mod reader;
pub mod reconciliation;
pub mod record;
pub mod repair;
pub mod rescan_plan;
pub mod row;
pub mod rule;
mod side;
pub mod sweep;
pub mod table_plan;
pub mod table_results;

pub use normal_form::parse_vector;
pub use side::ComparisonSide;
