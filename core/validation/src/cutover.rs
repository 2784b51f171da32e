//! The rules of the cutover that are not about comparing rows.

pub mod account;
pub mod counter;
pub mod object;
pub mod rollback_plan;
pub mod routes;
pub mod script;
pub mod writes;
