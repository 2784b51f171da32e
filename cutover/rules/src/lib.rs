//! The rules of the cutover that are not about comparing rows.
//!
//! The cutover (`dmctl cutover`) prepares the target so that the application can move to it from
//! the source. This crate computes the statements and scripts for that, without I/O; `dm-cutover`
//! executes them.

pub mod account;
pub mod convergence;
pub mod counter;
pub mod definition;
pub mod destinations;
pub mod inverse;
pub mod known_servers;
pub mod object;
pub mod outage;
pub mod rollback_plan;
pub mod routes;
pub mod schema;
pub mod script;
pub mod settings;
mod tokens;
pub mod writers;
pub mod writes;

pub use tokens::Dialects;
