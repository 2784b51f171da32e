//! Keeps a round from copying a table that a DDL has changed since the view was opened (exactly-once.md rule 11).
//!
//! The view would show the rows of whichever table or partition has the name now. The binlog decides, unless the task
//! reads none: then [`identity`](crate::identity) guesses.

use dm_feed::{Source, ddl_watch::DdlWatch};
use dm_model::TableName;
use mysql_async::{Conn, prelude::Queryable};

use super::{ReadEnd, TableCopy};
use crate::{
    error::Error,
    identity::{CreateTimes, IdCheck, TableIdentity},
};

#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "one value in a round")]
pub(crate) enum DdlGuard {
    Binlog(DdlWatch),
    Identities(CreateTimes, IdCheck),
}

impl DdlGuard {
    /// `watch` is that of the view, if the round has a binlog.
    pub(crate) fn new(watch: Option<DdlWatch>, source: &Source, n_tables: usize) -> Self {
        watch.map_or_else(|| Self::Identities(CreateTimes::new(source), IdCheck::new(n_tables)), Self::Binlog)
    }

    /// Acquires the table's metadata lock for `reader`. Fails with [`ReadEnd::Changed`] if the view must not be read.
    pub(super) async fn lock(
        &self,
        reader: &mut Conn,
        table: &TableName,
        TableCopy { identity, needs_first_view, .. }: &TableCopy,
    ) -> Result<(), ReadEnd> {
        let is_same = match self {
            Self::Binlog(watch) => {
                reader.query_drop(format!("SELECT 1 FROM {table} WHERE FALSE")).await.map_err(ReadEnd::of)?;
                let logged = watch.catch_up().await.map_err(|report| ReadEnd::Lost(Error::DdlWatch(report)))?;
                // A filtered table keeps its view as long as the server allows. Replication adds the columns later.
                if *needs_first_view {
                    !logged.may_have_changed_old_columns(table)
                } else {
                    !logged.may_have_changed(table)
                }
            }
            Self::Identities(create_times, ids) => {
                let has_same_time = match create_times.is_same(reader, table, identity).await {
                    Err(Error::Read(error)) => Err(ReadEnd::of(error)),
                    is_same => is_same.map_err(ReadEnd::Failed),
                }?;
                has_same_time && (!ids.is_cheap() || ids.matches(reader, table, identity).await.map_err(ReadEnd::of)?)
            }
        };
        if is_same { Ok(()) } else { Err(ReadEnd::Changed) }
    }

    /// Runs the comparison that is too slow for each SELECT, before a chunk is marked as done.
    pub(super) async fn confirm_chunk(
        &self,
        reader: &mut Conn,
        table: &TableName,
        identity: &TableIdentity,
    ) -> Result<(), ReadEnd> {
        let is_same = match self {
            Self::Binlog(_) => true,
            Self::Identities(_, ids) => {
                ids.is_cheap() || ids.matches(reader, table, identity).await.map_err(ReadEnd::of)?
            }
        };
        if is_same { Ok(()) } else { Err(ReadEnd::Changed) }
    }
}
