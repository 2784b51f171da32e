//! The transactions of a sweep. Unlike an applier's, they stay open while the caller reads the
//! sources' binlogs, and they may be repeated. So they need no progress row of their own, and an
//! unanswered COMMIT needs no resolution.
//!
//! The fence comes last: a transaction commits only while it holds the lock of a progress row that
//! has its epoch. The session has an applier's timeouts, which free the locks of a frozen worker,
//! and checks no foreign keys, so nothing cascades.

use dm_config::SubtaskConfig;
use dm_fence::{
    StreamId,
    departure::{State, provenance::Permit},
};
use dm_model::quoting::literal;
use dm_mysql::{Connector, Error, Purpose, Result};
use mysql_async::{Conn, Row, Value, prelude::Queryable};

use super::{execute, limited, one_of, pending, rows};
use crate::fence::{
    FenceTarget,
    departure::{self, provenance, swept_row},
    tables::{DEPARTURE, PROGRESS, VALIDATION},
};

/// Dropping it rolls its transaction back. After an error it must be dropped.
#[derive(Debug)]
pub struct Deleter<'a> {
    conn: Conn,
    target: &'a FenceTarget,
    /// The stream whose first progress row is the fence.
    stream: StreamId,
    /// The departures that the transaction has locked.
    ids: Vec<u64>,
}

impl<'a> Deleter<'a> {
    pub async fn connect(config: &SubtaskConfig, target: &'a FenceTarget) -> Result<Self> {
        let mut conn = Connector::new(&config.target, Purpose::Applier).connect().await?;

        // With READ COMMITTED, a DELETE keeps no locks on the members' rows that it has examined. A
        // server that logs statements refuses writes at this level. See the MySQL manual,
        // "Transaction Isolation Levels" and "Setting The Binary Log Format".
        let format: Vec<String> = rows(&mut conn, "SELECT @@binlog_format").await?;
        if format != ["STATEMENT"] {
            execute(&mut conn, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await?;
        }

        // The control stream reads no binlog, so its progress row is rarely locked. But only a
        // sharded task is certain to have it.
        let stream = if config.is_sharded() { StreamId::CONTROL } else { StreamId::MAIN };
        Ok(Self { conn, target, stream, ids: Vec::new() })
    }

    /// Begins a transaction, and locks the departures `ids`. Returns whether all are pending.
    /// Otherwise the caller must delete nothing, because a new shard may be using their marks.
    ///
    /// The change of a meta table also shows readers of the target's binlog that DM is the writer.
    pub async fn begin(&mut self, ids: &[u64]) -> Result<bool> {
        let table = self.target.table(DEPARTURE);
        let lock = format!("UPDATE {table} SET n_batches = n_batches + 1 WHERE {}", pending(ids));

        self.ids = ids.to_vec();
        self.execute(dm_mysql::BEGIN).await?;
        Ok(self.execute(&lock).await? == ids.len() as u64)
    }

    /// Executes a DELETE of rows that the permit covers, and returns their number. They are counted
    /// for the first departure, so that the next owner knows them too.
    pub async fn delete(&mut self, _permit: &Permit, sql: &str) -> Result<u64> {
        let n_rows = self.execute(sql).await?;
        if n_rows > 0
            && let Some(id) = self.ids.first()
        {
            let table = self.target.table(DEPARTURE);
            let count = format!("UPDATE {table} SET n_rows = n_rows + {n_rows} WHERE id = {id}");
            self.execute(&count).await?;
        }

        Ok(n_rows)
    }

    /// Saves rows of the permit's table, and returns their number. `select` is as for
    /// [`swept_row::put_sql`].
    pub async fn save(
        &mut self,
        permit: &Permit,
        select: impl FnOnce(&str) -> Vec<String> + Send,
    ) -> Result<u64> {
        let mut n_rows = 0;
        for sql in swept_row::put_sql(self.target, permit.target(), select) {
            n_rows += self.execute(&sql).await?;
        }
        Ok(n_rows)
    }

    /// Gives the departures their final state, and returns how many rows were deleted for them.
    pub async fn finish(&mut self, config: &SubtaskConfig, state: &State) -> Result<u64> {
        for id in self.ids.clone() {
            self.execute(&departure::finish_sql(config, id, state)).await?;
        }

        let table = self.target.table(DEPARTURE);
        let sql = format!("SELECT n_rows FROM {table} WHERE {}", one_of(&self.ids));
        Ok(rows::<u64>(&mut self.conn, &sql).await?.into_iter().sum())
    }

    /// Records that the permit's table has no row left that its shards lack. The reasons that an
    /// operator's consent has overridden end with that.
    pub async fn clear_table(&mut self, permit: &Permit) -> Result<()> {
        for sql in provenance::clear_table_sql(self.target, permit.target()) {
            self.execute(&sql).await?;
        }
        Ok(())
    }

    /// Returns the number of changed rows.
    async fn execute(&mut self, sql: &str) -> Result<u64> {
        execute(&mut self.conn, sql).await
    }

    /// Passes the values of each row to `take`.
    pub async fn query(
        &mut self,
        sql: &str,
        mut take: impl FnMut(&[Option<&[u8]>]) + Send,
    ) -> Result<()> {
        let read = self.conn.query_fold(sql, (), |(), row: Row| {
            let value = |at| match row.as_ref(at) {
                Some(Value::Bytes(bytes)) => Some(bytes.as_slice()),
                Some(_) | None => None,
            };
            take(&(0..row.len()).map(value).collect::<Vec<_>>());
        });

        limited(read).await?.map_err(Error::transaction("count the leftover rows"))
    }

    /// Rolls back and returns false if another worker has taken over, or a cutover has committed.
    pub async fn commit(&mut self) -> Result<bool> {
        let Self { target, stream, .. } = *self;
        let own = target.condition();
        let is_owner = format!(
            "SELECT epoch = {} AND cluster_id = {} FROM {} WHERE {own} AND stream = {stream} \
             AND applier = 0 FOR UPDATE",
            target.epoch,
            literal(target.cluster_id.as_str()),
            target.table(PROGRESS)
        );
        let is_cut_over =
            format!("SELECT is_cut_over FROM {} WHERE {own} FOR UPDATE", target.table(VALIDATION));

        let may_commit = rows::<bool>(&mut self.conn, &is_owner).await? == [true]
            && rows::<bool>(&mut self.conn, &is_cut_over).await? != [true];
        self.execute(if may_commit { "COMMIT" } else { "ROLLBACK" }).await?;

        Ok(may_commit)
    }
}
