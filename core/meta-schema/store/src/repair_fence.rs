//! The fence of a rollback by comparison, and the connection that repairs the former source under
//! it (ADR 111).
//!
//! The leader stores a token in the former source's meta schema for each job, and deletes it
//! afterwards. Each transaction of the worker first locks the row with its token. So a worker that
//! was frozen or cut off cannot write to a former source that the application uses again. The row's
//! change also marks the transaction in the binlog as DM's.
//!
//! In a rollback by comparison, a worker compares the two servers and repairs the former source.
//! One such assignment is a job. This fence uses a token, not the epoch of the progress rows.

mod scratch;

use std::{collections::BTreeMap, time::Duration};

use dm_config::SubtaskConfig;
use dm_model::{
    TableName,
    quoting::{literal, quote_identifier},
};
use dm_mysql::{
    Connector, Error, Purpose, Result, error_number, inspector::Inspector, packet, query::typed,
    session_setup::WRITING_SQL_MODE,
};
use mysql_async::{Conn, prelude::Queryable};
use tokio::time::Instant;

pub use self::scratch::Scratch;

/// `dm_cutover_rules::writes` recognizes this name in the binlog.
pub(crate) const TABLE: &str = "dm_repair_fence";
/// Identifies DM's statements in a binlog that is not in row format.
const MARK: &str = "/* dm:rollback */ ";
/// The server ends a frozen worker's session, and releases its lock on the token, before the
/// leader's wait for that lock ends after the default `innodb_lock_wait_timeout` of 50 seconds.
const WAIT_TIMEOUT: Duration = Duration::from_secs(40);
/// A connection that was unused for so long is replaced.
const IDLE_LIMIT: Duration = Duration::from_secs(20);
/// The longest wait for the answer to one statement, which may have to read a whole table.
const SILENCE_LIMIT: Duration = Duration::from_secs(300);
/// Far below any `max_allowed_packet`. A larger statement has a packet of its own.
const PACKET_BYTES: usize = 256 << 10;

/// An INSERT, UPDATE or DELETE. It contains row values.
pub struct Write {
    pub sql: Vec<u8>,
    /// How often the statement is executed.
    pub n_times: u64,
}

/// Writes rows to a former source, in its binlog, and without foreign key checks or cascades. After
/// an error it must be dropped, which rolls its transaction back.
pub struct Writer {
    connector: Connector,
    conn: Conn,
    used_at: Instant,
    table: TableName,
    token: u64,
    max_packet_bytes: u64,
}

/// Creates the fence's table in the source of `config`, on which `session` is, unless it exists.
///
/// # Errors
/// The server refuses that, or does not answer.
pub async fn create(session: &mut Inspector, config: &SubtaskConfig) -> Result<()> {
    let schema = quote_identifier(&config.meta_schema);
    let table = table(config);
    let charset = "DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin";
    session.change(&format!("{MARK}CREATE DATABASE IF NOT EXISTS {schema} {charset}")).await?;

    let columns = "task VARCHAR(255) NOT NULL PRIMARY KEY, token BIGINT UNSIGNED NOT NULL, \
                   n_transactions BIGINT UNSIGNED NOT NULL";
    let options = format!("ENGINE=InnoDB ROW_FORMAT=DYNAMIC {charset}");

    session.change(&format!("{MARK}CREATE TABLE IF NOT EXISTS {table} ({columns}) {options}")).await
}

/// Lets only the [`Writer`] with `token` write for the task. It waits for the transaction of an
/// earlier one.
///
/// # Errors
/// The server refuses that, or does not answer.
pub async fn grant(session: &mut Inspector, config: &SubtaskConfig, token: u64) -> Result<()> {
    let table = table(config);
    let task = literal(config.id.task.as_str());
    session.change(&format!("{MARK}REPLACE INTO {table} VALUES ({task}, {token}, 0)")).await
}

/// Lets no [`Writer`] write for the task. It waits for a transaction that is under way.
///
/// # Errors
/// The server refuses that, or does not answer.
pub async fn revoke(session: &mut Inspector, config: &SubtaskConfig) -> Result<()> {
    let table = table(config);
    let task = literal(config.id.task.as_str());
    match session.change(&format!("{MARK}DELETE FROM {table} WHERE task = {task}")).await {
        Err(error) if error.is_absent() => Ok(()),
        outcome => outcome,
    }
}

impl Writer {
    /// Connects to the source of `config`, whose `max_allowed_packet` is `max_packet_bytes`.
    ///
    /// # Errors
    /// The server cannot be reached.
    pub async fn connect(
        config: &SubtaskConfig,
        token: u64,
        max_packet_bytes: u64,
    ) -> Result<Self> {
        let mut server = config.from.clone();

        // The former source's replicas need the rows, whatever the source file sets for reading.
        server.session.remove("sql_log_bin");
        let connector = Connector::new(&server, Purpose::TargetWrite);
        let conn = Box::pin(open(&connector)).await?;

        Ok(Self {
            connector,
            conn,
            used_at: Instant::now(),
            table: table(config),
            token,
            max_packet_bytes,
        })
    }

    /// Begins a transaction that writes to an engine with transactions. False if the token was
    /// revoked.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn begin(&mut self) -> Result<bool> {
        let Self { table, token, .. } = &*self;
        let sql = format!(
            "{MARK}UPDATE {table} SET n_transactions = n_transactions + 1 WHERE token = {token}"
        );
        self.start_transaction().await?;
        Ok(self.run(&sql).await? == 1)
    }

    /// As [`begin`](Self::begin), for an engine without transactions. The token is only locked,
    /// because under `enforce_gtid_consistency` MySQL refuses a transaction that changes both kinds
    /// of tables. See the MySQL manual, "Restrictions on Replication with GTIDs".
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn begin_unmarked(&mut self) -> Result<bool> {
        let sql = format!("SELECT 1 FROM {} WHERE token = {} FOR UPDATE", self.table, self.token);
        self.start_transaction().await?;
        Ok(typed::first::<u8>(&mut self.conn, &sql).await.map_err(Error::execute(&sql))?.is_some())
    }

    /// Executes `writes` in order, and returns the indexes of those that a duplicate key has
    /// refused. The transaction continues after such a refusal.
    ///
    /// # Errors
    /// The server refuses a statement for another reason, or does not answer.
    pub async fn execute(&mut self, writes: &[Write]) -> Result<Vec<usize>> {
        let refusals = self.attempt(writes, error_number::is_duplicate_key).await?;
        Ok(refusals.into_keys().collect())
    }

    /// As [`execute`](Self::execute), for any errors whose number `is_expected`.
    async fn attempt(
        &mut self,
        writes: &[Write],
        is_expected: fn(u16) -> bool,
    ) -> Result<BTreeMap<usize, Error>> {
        let mut refusals = BTreeMap::new();
        let mut queue = Vec::new();
        let mut n_bytes = 0;

        for (idx, write) in writes.iter().enumerate() {
            let size = MARK.len() + write.sql.len() + 1;
            for _ in 0..write.n_times {
                if n_bytes + size > PACKET_BYTES {
                    self.send(writes, &queue, is_expected, &mut refusals).await?;
                    queue.clear();
                    n_bytes = 0;
                }
                queue.push(idx);
                n_bytes += size;
            }
        }

        self.send(writes, &queue, is_expected, &mut refusals).await?;

        Ok(refusals)
    }

    /// # Errors
    /// The server does not answer. The transaction may have committed.
    pub async fn commit(&mut self) -> Result<()> {
        self.run("COMMIT").await.map(drop)
    }

    /// # Errors
    /// The server does not answer.
    pub async fn roll_back(&mut self) -> Result<()> {
        self.run("ROLLBACK").await.map(drop)
    }

    async fn start_transaction(&mut self) -> Result<()> {
        if self.used_at.elapsed() > IDLE_LIMIT {
            self.conn = Box::pin(open(&self.connector)).await?;
        }
        self.run("BEGIN").await.map(drop)
    }

    /// Executes one statement without row values, and returns the number of affected rows.
    async fn run(&mut self, sql: &str) -> Result<u64> {
        let results = packet::run(&mut self.conn, sql.as_bytes().to_vec(), SILENCE_LIMIT).await;
        self.used_at = Instant::now();
        match results.error {
            Some(error) => Err(Error::execute(sql)(error)),
            None => Ok(results.affected.iter().sum()),
        }
    }

    /// Sends the statements whose indexes are in `queue` in one packet. A server stops at the first
    /// error, and the rest is sent again. Refusals come in runs, so the packets after one
    /// begin with a single statement, and double.
    async fn send(
        &mut self,
        writes: &[Write],
        mut queue: &[usize],
        is_expected: fn(u16) -> bool,
        refusals: &mut BTreeMap<usize, Error>,
    ) -> Result<()> {
        let mut n_at_once = queue.len();
        while !queue.is_empty() {
            let (sent, unsent) = queue.split_at(n_at_once.min(queue.len()));
            let mut bytes = Vec::new();
            for idx in sent {
                bytes.extend_from_slice(MARK.as_bytes());
                bytes.extend_from_slice(&writes[*idx].sql);
                bytes.push(b';');
            }

            bytes.pop();
            if bytes.len() as u64 >= self.max_packet_bytes {
                return Err(Error::TooLarge { n_bytes: bytes.len(), limit: self.max_packet_bytes });
            }

            let results = packet::run(&mut self.conn, bytes, SILENCE_LIMIT).await;
            let Some(error) = results.error else {
                (queue, n_at_once) = (unsent, n_at_once * 2);
                continue;
            };

            // The server reports the affected rows of each statement that has succeeded, so the
            // next one has failed.
            let Some([failed, rest @ ..]) = queue.get(results.affected.len()..) else {
                return Err(Error::transaction("write rows")(error));
            };
            let error = Error::write(&writes[*failed].sql)(error);
            if !error.number().is_some_and(is_expected) {
                return Err(error);
            }

            refusals.insert(*failed, error);
            (queue, n_at_once) = (rest, 1);
        }

        Ok(())
    }
}

async fn open(connector: &Connector) -> Result<Conn> {
    let mut conn = connector.connect().await?;
    let sql = format!(
        "SET SESSION sql_mode = '{WRITING_SQL_MODE}', wait_timeout = {}",
        WAIT_TIMEOUT.as_secs()
    );
    conn.query_drop(sql.as_str()).await.map_err(Error::execute(&sql))?;

    Ok(conn)
}

fn table(config: &SubtaskConfig) -> TableName {
    TableName::new(config.meta_schema.as_str(), TABLE)
}
