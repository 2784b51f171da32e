//! What a server has and supports: tables, privileges, DDL jobs, charsets and types.

pub mod capabilities;
pub mod foreign_keys;
pub mod grants;
pub mod inquiry;
pub mod presence;
pub mod schema;
pub mod scratch_schema;
pub mod selected_schemas;
mod show_create;
mod true_text;
