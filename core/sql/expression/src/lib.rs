//! SQL conditions on one row, with MySQL's meaning (expression-filter.md). Replication evaluates
//! them to skip the row changes that a task's `expression-filter` names.
//!
//! An [`Expression`] is parsed once, and compiled into a [`Predicate`] for each definition of its
//! table. Whatever could not be evaluated as a server does it is refused in one of these two steps,
//! with its position in the text. Where that depends on a row's value, as with a string that is not
//! valid JSON, the row is [`Undecidable`]. Nothing is guessed (ADR 107).

mod collation;
mod compare;
mod date_time;
mod decimal;
mod error;
mod filter;
mod function;
mod json;
mod literal;
mod predicate;
mod syntax;
mod term;

pub use collation::{FOLDED_COLLATIONS, Folding};
pub use date_time::DateTime;
pub use decimal::Decimal;
pub use error::{Error, Undecidable};
pub use filter::{Filter, FilteredChange};
pub use jiff::tz::TimeZone;
pub use predicate::{Expression, Predicate};
pub use term::SqlValue;

#[cfg(test)]
mod tests;
