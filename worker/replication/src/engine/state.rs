//! The state that the handlers of row events, XA transactions and DDL share, one type per subject.
//!
//! Each type depends only on those above it:
//!
//! | Type | Subject |
//! |---|---|
//! | [`Cursor`] | the binlog position and the sequence number of the current event |
//! | [`Schemas`] | routes, and the table definitions of source and target |
//! | [`DetachedTables`] | which tables this stream applies |
//! | [`UnfinishedTables`] | which rows the target holds of the tables that are being copied |
//! | [`PendingWork`] | uncommitted DDLs, and the transactions that wait for them |
//! | [`ForeignKeys`] | the source's foreign keys and their cascades |
//! | [`Sequencer`] | transaction boundaries, and the queue to the committer |

mod cascade_basis;
mod cursor;
mod detached;
mod foreign_keys;
mod parents;
mod pending;
mod rollback;
mod running_ddls;
mod schemas;
mod sequencer;
mod unfinished;

pub(super) use self::{
    cursor::Cursor,
    detached::DetachedTables,
    foreign_keys::{ForeignKeyResolver, ForeignKeys},
    pending::PendingWork,
    schemas::Schemas,
    sequencer::Sequencer,
    unfinished::UnfinishedTables,
};
