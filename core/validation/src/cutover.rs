//! The rules of the cutover that are not about comparing rows.

pub mod counter;
pub mod rollback_plan;
pub mod writes;
