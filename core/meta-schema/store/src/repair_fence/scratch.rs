//! A session in a former source that writes only to temporary tables, and so needs no token.
//!
//! A rollback by comparison uses it to try rows and schema changes before it writes them to the
//! real tables. The token is the fence of those real writes; see the parent module.

use std::collections::BTreeMap;

use dm_config::SubtaskConfig;
use dm_mysql::{
    Error, Result, SingleStatement,
    error_number::{self, FailureKind},
    query::typed,
};
use mysql_async::{Row, Value, prelude::Queryable};
use tokio::time::timeout;

use super::{MARK, SILENCE_LIMIT, Write, Writer};

/// Errors of an INSERT that say nothing about its row, and so fail the whole call: a file cannot be
/// written (3), the storage engine fails (1030), `binlog_format` does not allow the statement
/// (1665), or MariaDB's `max_statement_time` is exceeded (1969). So does a missing privilege.
const NOT_OF_ROW: [u16; 4] = [3, 1030, 1665, 1969];

/// Has the settings of a [`Writer`], so the server refuses the same values. Dropping it drops its
/// tables.
///
/// The SQL for `execute` and `read` may contain text from table definitions, which is untrusted. It
/// is therefore sent with PREPARE, so that the server runs at most one statement (ADR 33). See
/// `tests/cases/fence/single_statement.rs`.
pub struct Scratch(Writer);

impl Scratch {
    /// Connects to the source of `config`. The caller checks `max_allowed_packet`.
    ///
    /// # Errors
    /// The server cannot be reached.
    pub async fn connect(config: &SubtaskConfig) -> Result<Self> {
        let unused_token = 0;
        let max_packet_bytes = u64::MAX;
        let mut writer = Writer::connect(config, unused_token, max_packet_bytes).await?;
        writer.run("SET NAMES utf8mb4, SESSION wait_timeout = 3600").await?;

        // This needs a privilege, and a binlog in row format leaves temporary tables out anyway.
        let _refused = writer.run("SET sql_log_bin = 0").await;

        Ok(Self(writer))
    }

    /// Executes a statement without row values.
    ///
    /// # Errors
    /// The server refuses it, or does not answer.
    pub async fn execute(&mut self, sql: &str) -> Result<()> {
        self.send(sql).await?.map(drop).map_err(Error::query("create or change a temporary table"))
    }

    /// Executes `inserts`, and returns the error number and the message of each that the server
    /// refuses, by its index. The messages have no row values.
    ///
    /// # Errors
    /// The server would refuse any row, or does not answer.
    pub async fn insert(&mut self, inserts: &[Write]) -> Result<BTreeMap<usize, (u16, String)>> {
        let is_of_row = |number: u16| {
            !NOT_OF_ROW.contains(&number)
                && !error_number::is_table_denied(number)
                && error_number::kind(number) == FailureKind::Statement
        };

        let mut refusals = BTreeMap::new();
        for (idx, error) in self.0.attempt(inserts, is_of_row).await? {
            let Error::Execute { source: mysql_async::Error::Server(refusal), .. } = error else {
                return Err(error);
            };
            refusals.insert(idx, (refusal.code, refusal.message));
        }

        Ok(refusals)
    }

    /// Passes each row of a query to `take`, as the server's text. All rows are in memory at once.
    ///
    /// # Errors
    /// The server refuses the query, or does not answer.
    pub async fn read(&mut self, sql: &str, mut take: impl FnMut(&[Option<&[u8]>])) -> Result<()> {
        let rows = self.send(sql).await?.map_err(Error::transaction("read the tried rows"))?;

        for row in rows {
            let values = (0..row.len()).map(|idx| match row.as_ref(idx) {
                Some(Value::Bytes(bytes)) => Some(bytes.as_slice()),
                _ => None,
            });
            take(&values.collect::<Vec<_>>());
        }

        Ok(())
    }

    /// The inner error is the server's, and may contain row values.
    async fn send(&mut self, sql: &str) -> Result<mysql_async::Result<Vec<Row>>> {
        let statement = SingleStatement::marked(MARK, sql);
        let conn = &mut self.0.conn;
        let answer = async {
            // The preparation is a SET of the text and its PREPARE; the execution is the EXECUTE.
            for sql in statement.preparation() {
                conn.query_drop(sql).await?;
            }
            typed::rows(conn, statement.execution()).await
        };

        let silence = |_| Error::Timeout { seconds: SILENCE_LIMIT.as_secs() };
        timeout(SILENCE_LIMIT, answer).await.map_err(silence)
    }
}
