//! Which schemas, tables and events a subtask replicates, and where to.
//!
//! Implements the three kinds of rules of a task file: block-allow lists, routes and binlog event
//! filters. Each module has the rule as it is written in YAML (`Rule`) and its compiled form. There
//! is no I/O: the same rules and names always give the same result. It fails while compiling (bad
//! pattern, unknown event), or with [`Error::AmbiguousRoute`] while routing.

pub mod block_allow;
pub mod event_filter;
pub mod event_name;
pub mod online_ddl;
pub mod other_sources;
pub mod pattern;
pub mod reachability;
pub mod reference;
pub mod route;
pub mod row_omission;
pub mod shard_marks;
pub mod table_ids;

mod error;
mod null;
mod twins;

pub use error::Error;
pub use event_name::EventName;
pub use other_sources::OtherSources;
pub use pattern::{CaseSensitivity, Regexes};
pub use twins::Twins;
