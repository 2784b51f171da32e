//! What a sweep reads from the meta tables, and the connection through which it deletes the rows of
//! departed shards.
//!
//! A sweep concerns all sources of its task, so these queries are not limited to one subtask.
//! Errors never contain a statement, because those hold row values.
//!
//! A departure is *pending* while the sweep has yet to delete its rows.

mod deleter;
mod foreign_rows;
mod shards;

use std::time::Duration;

use dm_config::SubtaskConfig;
use dm_model::{TableName, quoting::literal};
use dm_mysql::{Connector, Error, Purpose, Result, query::typed};
use mysql_async::{
    Conn,
    prelude::{FromRow, Queryable},
};

pub use self::{
    deleter::Deleter,
    foreign_rows::ForeignRows,
    shards::{SourceRecords, TaskRecords},
};
use crate::fence::{Applier, tables::DEPARTURE};

const ANSWER_LIMIT: Duration = Applier::ANSWER_TIMEOUT;

/// A connection to the records of one task. After an error it must be dropped.
#[derive(Debug)]
pub struct SweepStore<'a> {
    conn: Conn,
    config: &'a SubtaskConfig,
}

impl<'a> SweepStore<'a> {
    pub async fn connect(config: &'a SubtaskConfig) -> Result<Self> {
        let conn = Connector::new(&config.target, Purpose::Check).connect().await?;
        let mut store = Self { conn, config };
        store.execute("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;

        // The connection is idle while the sources are read, and its loss restarts the sweep.
        store.execute("SET SESSION wait_timeout = 3600").await?;
        Ok(store)
    }

    /// Fails unless the server with which this store began still answers.
    pub async fn ping(&mut self) -> Result<()> {
        self.execute("DO 0").await
    }

    /// Stores why these departures are still pending. It is only displayed, so it needs no fence.
    pub async fn set_delay(&mut self, ids: &[u64], delay: &str) -> Result<()> {
        let table = self.table(DEPARTURE);
        let delay = literal(delay);
        self.execute(&format!("UPDATE {table} SET reason = {delay} WHERE {}", pending(ids))).await
    }

    /// `rest` follows the condition that selects the task's rows.
    async fn select<T: FromRow>(
        &mut self,
        columns: &str,
        table: &str,
        rest: &str,
    ) -> Result<Vec<T>> {
        let table = self.table(table);
        let task = literal(self.config.id.task.as_str());
        rows(&mut self.conn, &format!("SELECT {columns} FROM {table} WHERE task = {task} {rest}"))
            .await
    }

    async fn execute(&mut self, sql: &str) -> Result<()> {
        execute(&mut self.conn, sql).await.map(drop)
    }

    fn table(&self, table: &str) -> TableName {
        TableName::new(&self.config.meta_schema, table)
    }
}

fn pending(ids: &[u64]) -> String {
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    format!("id IN ({}) AND state = 'pending'", ids.join(", "))
}

async fn rows<T: FromRow>(conn: &mut Conn, sql: &str) -> Result<Vec<T>> {
    limited(typed::rows(conn, sql)).await?.map_err(Error::query("read the records of a sweep"))
}

/// Returns the number of changed rows.
async fn execute(conn: &mut Conn, sql: &str) -> Result<u64> {
    limited(conn.query_drop(sql)).await?.map_err(Error::transaction("sweep a merged table"))?;
    Ok(conn.affected_rows())
}

async fn limited<T>(answer: impl Future<Output = T>) -> Result<T> {
    tokio::time::timeout(ANSWER_LIMIT, answer)
        .await
        .map_err(|_| Error::Timeout { seconds: ANSWER_LIMIT.as_secs() })
}
