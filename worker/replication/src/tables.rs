//! The replicated tables: which exist, where they are routed, and which share foreign keys or a
//! target.

pub mod catalog;
pub mod departure;
pub(crate) mod fk_group;
pub mod renamed_parent;
pub mod sharing;
pub mod table_list;
