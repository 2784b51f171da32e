//! `dmctl check-statements` on the leader: each task's last [`Job`], its API message, and the checklist's item Statements.
//!
//! Logs and reports have values of the application, so they exist only in the leader's memory. A new leader has none.

mod item;
mod job;
mod message;

pub use dm_statement_check::Proxied;

pub use self::{
    item::checklist_item,
    job::{Job, Jobs, Throttles, decode_log, decode_proxied},
    message::Detail,
};
