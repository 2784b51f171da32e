//! The part of a subtask's replication that needs no I/O: rows become statements, transactions become batches, tables
//! become chunks.
//!
//! There is no clock, file, socket or randomness here: everything is passed in and returned as values.

pub mod appliers;
pub mod as_of;
pub mod batch;
pub mod binlog_operator;
pub mod cascade;
pub mod catalog;
pub mod change;
mod changed_tables;
pub mod chunk;
pub mod config;
pub mod coordinator;
mod ddl_findings;
mod ddl_scope;
pub mod ddl_session;
pub mod engine;
pub mod expression_filter;
mod family;
pub mod graph;
pub mod keys;
pub mod literal;
pub mod literal_row;
pub mod mapping;
mod mapping_spec;
#[cfg(test)]
mod mutants;
pub mod name_case;
pub mod online_ddl;
pub mod overlap_filter;
pub mod postponed;
pub mod postponed_row;
pub mod query_text;
pub mod reconnect;
pub mod safe_mode;
pub mod savepoints;
pub mod schema_versions;
pub mod sharing;
pub mod sqlgen;
pub mod statement_format;
pub mod stop;
pub mod stream;
pub mod structures;
pub mod table_check;
pub mod table_copy;
pub mod table_list;
pub mod table_map_check;
pub mod table_stream;
pub mod tool_table;
pub mod transaction;
mod views;
pub mod watermark;
pub mod xa;
