//! The rules of the cutover that are not about comparing rows.

pub mod counter;
pub mod way_back;
pub mod writes;
