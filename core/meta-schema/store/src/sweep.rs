//! What a sweep reads from the meta tables, and the connection through which it deletes the rows of
//! departed shards.
//!
//! A sweep concerns all sources of its task, so these queries are not limited to one subtask.
//! Errors never contain a statement, because those hold row values.

mod deleter;

use std::time::Duration;

use dm_config::SubtaskConfig;
use dm_fence::departure::{Delay, EndedBy};
use dm_model::{BinlogPosition, Flavor, Location, SourceId, TableName, quoting::literal};
use dm_mysql::{Connector, Error, Purpose, Result, query::typed};
use dm_runtime::clock;
use dm_validation::record::{DifferenceState, RowKey};
use mysql_async::{
    Conn,
    prelude::{FromRow, Queryable},
};

pub use self::deleter::Deleter;
use crate::{
    fence::{
        Applier,
        departure::provenance::{Decision, Gate, Request},
        row::gtid,
        selection::other_tasks,
        tables::{DEPARTURE, DIFFERENCE, PROGRESS, TABLE_CHECK, VALIDATION},
    },
    roster::{Detail, Roster},
};

const ANSWER_LIMIT: Duration = Applier::ANSWER_TIMEOUT;

/// A connection to the records of one task. After an error it must be dropped.
#[derive(Debug)]
pub struct SweepStore<'a> {
    conn: Conn,
    config: &'a SubtaskConfig,
}

impl<'a> SweepStore<'a> {
    pub async fn connect(config: &'a SubtaskConfig) -> Result<Self> {
        let mut conn = Connector::new(&config.target, Purpose::Check).connect().await?;

        // The connection is idle while the sources are read, and its loss restarts the sweep.
        dm_mysql::connector::set_if_allowed(&mut conn, "SET SESSION wait_timeout = 3600").await?;
        Ok(Self { conn, config })
    }

    /// Fails unless the server with which this store began still answers.
    pub async fn ping(&mut self) -> Result<()> {
        self.execute("DO 0").await
    }

    pub async fn roster(&mut self) -> Result<Roster> {
        Roster::read(&mut self.conn, self.config, Detail::Phases).await
    }

    /// Whether a cutover is waiting.
    pub async fn is_urgent(&mut self) -> Result<bool> {
        let urgent: Vec<u8> =
            self.select("1", VALIDATION, "AND urgent_until > UNIX_TIMESTAMP()").await?;
        Ok(!urgent.is_empty())
    }

    /// The location up to which a source's main stream is applied, and the UUID of the server from
    /// which it has read. `None` before it has begun.
    pub async fn applied(
        &mut self,
        source: &SourceId,
        flavor: Flavor,
    ) -> Result<Option<(Location, String)>> {
        let columns =
            "low_watermark_file, low_watermark_off, low_watermark_gtid, IFNULL(source_uuid, '')";
        let newest = format!(
            "AND source = {} AND stream = 0 AND low_watermark_file <> '' \
             ORDER BY low_watermark DESC, 1 DESC, 2 DESC LIMIT 1",
            literal(source.as_str())
        );

        let row = self.select(columns, PROGRESS, &newest).await?.pop();
        let Some((file, offset, gtids, uuid)) = row else { return Ok(None) };
        let gtids = gtid(gtids, flavor, PROGRESS)?;
        Ok(Some((Location::new(BinlogPosition { file, offset }, gtids), uuid)))
    }

    /// Stores why these departures are still pending. That can only make a shard wait, or copy it
    /// in vain, so it needs no fence.
    pub async fn set_delay(&mut self, ids: &[u64], delay: Option<&Delay>) -> Result<()> {
        let (reason, ended_by) = delay.map_or(("", EndedBy::Dm), |it| (&it.reason, it.ended_by));
        let sql = format!(
            "UPDATE {} SET reason = {}, ended_by = '{}' WHERE {}",
            self.table(DEPARTURE),
            literal(reason),
            ended_by.as_str(),
            pending(ids)
        );
        self.execute(&sql).await
    }

    /// As [`Gate::unexplained_rows`].
    pub async fn unexplained_rows(
        &mut self,
        gate: Gate<'_>,
        target: &TableName,
    ) -> Result<Vec<(u64, RowKey)>> {
        limited(Box::pin(gate.unexplained_rows(&mut self.conn, target))).await?
    }

    /// Resolves these differences, because the target no longer has their extra rows.
    pub async fn resolve_rows(&mut self, ids: &[u64]) -> Result<()> {
        let change = format!(
            "state = '{}', changed_at = {}, note = 'the target no longer has the row'",
            DifferenceState::Resolved.as_str(),
            clock::wall()
        );
        self.change_differences(ids, &change).await
    }

    /// Records that a skipped cascade explains the extra rows of these differences.
    pub async fn attribute_to_cascade(&mut self, ids: &[u64]) -> Result<()> {
        let change = r#"detail = JSON_MERGE_PATCH(detail, '{"is_left_by_cascade":true}')"#;
        self.change_differences(ids, change).await
    }

    /// As [`Gate::decide`].
    pub async fn decide(
        &mut self,
        gate: Gate<'_>,
        requests: Vec<Request>,
    ) -> Result<Vec<Decision>> {
        limited(Box::pin(gate.decide(&mut self.conn, requests))).await?
    }

    /// As [`Gate::revision`].
    pub async fn revision(&mut self, gate: Gate<'_>) -> Result<Vec<String>> {
        limited(gate.revision(&mut self.conn)).await?
    }

    /// The sources and their tables that replication has yet to compare and repair. That may
    /// explain an extra row.
    pub async fn unchecked(&mut self) -> Result<Vec<(String, TableName)>> {
        let checks = self.select("source, src_schema, src_table", TABLE_CHECK, "").await?;
        Ok(checks
            .into_iter()
            .map(|(id, schema, table)| (id, TableName { schema, table }))
            .collect())
    }

    /// Another task whose stored routes lead to `target`.
    pub async fn other_task(&mut self, target: &TableName) -> Result<Option<String>> {
        let task = self.config.id.task.as_str();
        let others = other_tasks(&mut self.conn, &self.config.meta_schema, task).await?;

        let name = target.to_string().to_lowercase();
        let found = others.into_iter().find(|(table, _)| table.to_string().to_lowercase() == name);
        Ok(found.map(|(_, task)| task))
    }

    /// A difference that an operator has ignored meanwhile stays as it is.
    async fn change_differences(&mut self, ids: &[u64], change: &str) -> Result<()> {
        if ids.is_empty() {
            return Ok(());
        }

        let table = self.table(DIFFERENCE);
        let [open, requested] =
            [DifferenceState::Open, DifferenceState::RepairRequested].map(|it| it.as_str());
        let sql = format!(
            "UPDATE {table} SET {change} WHERE {} AND state IN ('{open}', '{requested}')",
            one_of(ids)
        );
        self.execute(&sql).await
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
    format!("{} AND state = 'pending'", one_of(ids))
}

fn one_of(ids: &[u64]) -> String {
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    format!("id IN ({})", ids.join(", "))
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
