//! The rules for comparing source tables with their target table, and the rules of the cutover. No I/O.
//!
//! A [`ComparisonPlan`] says how each table is read. Every value is brought into a normal form that is the same on all
//! servers, and every row is added to [`Checksums`]. The [`Equality`] is "equal" only if all migrated columns of all
//! rows were compared.

mod checksum;
pub mod cutover;
pub mod digest;
mod json;
pub mod ledger;
mod literal;
mod normal_form;
mod plan;
pub mod reader;
pub mod record;
pub mod repair;
pub mod row;
pub mod rule;
mod scan;
mod side;
pub mod table_plan;
mod verdict;

pub use checksum::Checksums;
pub use plan::ComparisonPlan;
pub use scan::{Scan, ScanBound};
pub use side::ComparisonSide;
pub use verdict::Equality;
