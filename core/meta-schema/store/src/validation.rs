//! The meta tables of validation: settings and status, the result of each table, and differences.
//!
//! Every write is a single statement, and a frozen process holds no lock. A validator's
//! writes take effect only while its epoch is the newest. Errors never contain a statement, because
//! differences hold row values.
//!
//! Masters write the settings and read the results.

mod differences;
mod membership;
mod optimistic_write;
mod overview;
mod requests;
mod results;

use std::time::Duration;

use dm_config::{SubtaskConfig, task::ValidationMode};
use dm_model::{
    BinlogPosition, Flavor, Location, SubtaskId, TableName,
    quoting::{literal, literal_or_null, quote_identifier},
};
use dm_mysql::{Connector, Error, Purpose, Result, change_log::Change, query::typed, schema};
use dm_validation::record::{Budget, Mode, Rescan, Settings, Status, TableStatus, Urgency};
use mysql_async::{
    Conn,
    prelude::{FromRow, Queryable},
};
use serde::Serialize;

pub use self::{
    differences::Selection,
    membership::{MembershipStore, OmissionSummary},
    overview::Overview,
    requests::Requests,
};
use crate::{
    error::{StoreError, decode},
    fence::{
        copy_incident::Incident,
        ensure_meta_tables,
        row::gtid,
        row_owner,
        tables::{
            CHUNK, COPY_INCIDENT, PROGRESS, ROW_OWNER, TABLE_CHECK, TABLE_STREAM, VALIDATION,
            VALIDATION_TABLE,
        },
    },
};

const ANSWER_LIMIT: Duration = Duration::from_secs(60);
const SETTINGS: &str = "mode, budget, is_stopped, min_round, \
                        urgent_until - CAST(UNIX_TIMESTAMP() AS SIGNED), cutover, is_cut_over";

/// The columns of [`SETTINGS`].
type SettingsRow = (Option<String>, Option<u32>, bool, u64, i64, Option<String>, bool);

/// A connection to the validation records of one subtask.
///
/// All methods fail if the target cannot be reached or a record is corrupt; the store must then be
/// dropped. Meta tables that do not exist yet read as empty.
#[derive(Debug)]
pub struct ValidationStore {
    conn: Conn,
    is_tidb: bool,
    scope: RecordScope,
}

/// Names the validation records of one subtask in SQL.
#[derive(Debug, Clone)]
pub struct RecordScope {
    pub meta_schema: String,
    pub subtask: SubtaskId,
}

/// A change of one of the [`Settings`].
#[derive(Debug, Clone)]
pub enum Setting {
    Mode(Mode),
    Budget(Budget),
    Stopped(bool),
    /// The results of passes with a lower number are discarded.
    MinPass(u64),
    /// Expires by itself, so that an interrupted cutover does not leave the budget lifted.
    Urgency(Urgency),
    Cutover(Option<Location>),
    /// [`Settings::is_cut_over`].
    CutOver(bool),
    /// Replaces the [requested scans](Requests::rescans).
    Rescans(Vec<Rescan>),
}

/// The mode that the task file asks for.
pub fn configured_mode(config: &SubtaskConfig) -> Mode {
    match config.validate.mode {
        ValidationMode::None => Mode::None,
        ValidationMode::Once => Mode::Once,
        ValidationMode::Fast => Mode::Fast,
        ValidationMode::Full => Mode::Full,
    }
}

impl ValidationStore {
    pub async fn connect(config: &SubtaskConfig) -> Result<Self> {
        let mut conn = Connector::new(&config.target, Purpose::Check).connect().await?;
        let scope =
            RecordScope { meta_schema: config.meta_schema.clone(), subtask: config.id.clone() };

        // Only TiDB executes such a comment. See the TiDB manual, "Comment Syntax".
        let is_tidb = limited(typed::one(&mut conn, "SELECT 0 /*T! + 1 */")).await?;
        let is_tidb = is_tidb.map_err(Error::query("identify the target"))?;

        Ok(Self { conn, is_tidb, scope })
    }

    /// Switches to the records of another subtask in the same meta schema.
    pub fn switch_to(&mut self, subtask: &SubtaskId) {
        self.scope.subtask.clone_from(subtask);
    }

    /// The records of all sources about the shards that join and leave.
    pub fn membership(&mut self) -> MembershipStore<'_> {
        MembershipStore(self)
    }

    /// Records that the rows with these [hashes](row_owner) are those of `shard`. It needs no
    /// epoch, because an outdated record only makes a cascade leave its row to a repair.
    pub async fn record_owner(&mut self, shard: &TableName, hashes: &[String]) -> Result<()> {
        let sql = row_owner::insert(&self.scope.table(ROW_OWNER), &self.scope.key(), shard, hashes);
        self.write(&sql).await.map(drop)
    }

    pub async fn settings(&mut self) -> Result<Settings> {
        let row: Option<SettingsRow> = self.select(SETTINGS, VALIDATION, "").await?.pop();
        row.map_or_else(|| Ok(Settings::default()), decode_settings)
    }

    /// A running validator notices the change within a second.
    pub async fn set(&mut self, setting: Setting) -> Result<()> {
        let is_lease = matches!(setting, Setting::Urgency(_));
        let (column, value) = match setting {
            Setting::Mode(mode) => ("mode", literal(mode.as_str())),
            Setting::Budget(budget) => ("budget", budget.percent().to_string()),
            Setting::Stopped(is_stopped) => ("is_stopped", is_stopped.to_string()),
            Setting::MinPass(pass) => ("min_round", pass.to_string()),
            Setting::Urgency(urgency) => {
                ("urgent_until", format!("UNIX_TIMESTAMP() + {}", urgency.lease().as_secs()))
            }
            Setting::CutOver(is_cut_over) => ("is_cut_over", is_cut_over.to_string()),
            Setting::Rescans(rescans) => ("rescans", literal(&encode(&rescans))),
            Setting::Cutover(location) => {
                ("cutover", literal_or_null(location.as_ref().map(encode).as_deref()))
            }
        };

        // Without a row of the subtask, the meta tables may not exist yet.
        if self.select::<u64>("epoch", VALIDATION, "").await?.is_empty() {
            ensure_meta_tables(&mut self.conn, &self.scope.meta_schema).await?;
        }

        let table = self.scope.table(VALIDATION);
        let key = self.scope.key();
        let sql = format!(
            "INSERT INTO {table} (task, source, {column}) VALUES ({key}, {value}) \
             ON DUPLICATE KEY UPDATE {column} = {value}"
        );

        // The urgent state is not logged as a change of the server: a cutover renews it every few
        // seconds, for hours, and it expires by itself.
        if is_lease {
            return self.write(&sql).await.map(drop);
        }

        Change::begin(&self.conn, &sql).end(self.write(&sql).await).map(drop)
    }

    /// Discards all table results, so that every row is compared again. A status reflects the
    /// request once its `min_pass` has reached the returned number.
    pub async fn request_pass(&mut self) -> Result<u64> {
        let pass = self.status().await?.pass.max(self.settings().await?.min_pass) + 1;
        self.set(Setting::MinPass(pass)).await.map(|()| pass)
    }

    /// The last status that a validator has saved, with the current counts of differences. Read it
    /// before [`tables`](Self::tables) and [`differences`](Self::differences), which are then at
    /// least as new.
    pub async fn status(&mut self) -> Result<Status> {
        let text = self.select::<Option<String>>("status", VALIDATION, "").await?.pop().flatten();
        let status: Option<Status> =
            text.map(|text| decode(VALIDATION, "status", &text)).transpose()?;
        Ok(Status { differences: self.difference_counts().await?, ..status.unwrap_or_default() })
    }

    /// Ordered by source table.
    pub async fn tables(&mut self) -> Result<Vec<TableStatus>> {
        let order = "ORDER BY src_schema, src_table";
        let texts: Vec<String> = self.select("status", VALIDATION_TABLE, order).await?;
        texts.iter().map(|text| decode(VALIDATION_TABLE, "status", text)).collect()
    }

    /// Whether a shard has joined that was loaded without the binlog.
    pub async fn has_unlogged_shard(&mut self) -> Result<bool> {
        let incidents: Vec<String> = self.select("DISTINCT incident", COPY_INCIDENT, "").await?;
        Ok(incidents.iter().any(|it| it == Incident::UnloggedLoad.as_str()))
    }

    /// The source tables that have lost rows before their copy, although the task keeps such rows.
    pub async fn tables_with_lost_rows(&mut self) -> Result<Vec<TableName>> {
        let incidents: Vec<(String, String, String)> =
            self.select("src_schema, src_table, incident", COPY_INCIDENT, "").await?;
        let lost = incidents.into_iter().filter(|it| it.2 == Incident::RemovedRows.as_str());
        Ok(lost.map(|(schema, table, _)| TableName { schema, table }).collect())
    }

    /// The source tables that replication has yet to compare and repair.
    pub async fn unchecked_tables(&mut self) -> Result<Vec<TableName>> {
        let names = self.select("src_schema, src_table", TABLE_CHECK, "").await?;
        Ok(names.into_iter().map(|(schema, table)| TableName { schema, table }).collect())
    }

    /// What the progress rows say is applied: the main stream's location, and the tables that are
    /// detached from it or not copied completely.
    pub async fn applied(&mut self, flavor: Flavor) -> Result<(Location, Vec<TableName>)> {
        let columns = "low_watermark_file, low_watermark_off, low_watermark_gtid";
        let newest = "AND stream = 0 AND low_watermark_file <> '' ORDER BY low_watermark DESC, \
                      1 DESC, 2 DESC LIMIT 1";
        let row: Option<(String, u64, Option<String>)> =
            self.select(columns, PROGRESS, newest).await?.pop();
        let location = match row {
            Some((file, offset, gtids)) => {
                Location::new(BinlogPosition { file, offset }, gtid(gtids, flavor, PROGRESS)?)
            }
            None => Location::default(),
        };

        let mut detached: Vec<(String, String)> =
            self.select("src_schema, src_table", TABLE_STREAM, "AND NOT (stream <=> 0)").await?;
        let names = "DISTINCT src_schema, src_table";
        detached
            .extend(self.select::<(String, String)>(names, CHUNK, "AND state <> 'done'").await?);

        Ok((
            location,
            detached.into_iter().map(|(schema, table)| TableName { schema, table }).collect(),
        ))
    }

    /// `rest` follows the condition that selects the subtask's rows.
    async fn select<T: FromRow>(
        &mut self,
        columns: &str,
        table: &str,
        rest: &str,
    ) -> Result<Vec<T>> {
        let sql = format!(
            "SELECT {columns} FROM {} WHERE {} {rest}",
            self.scope.table(table),
            self.scope.condition()
        );
        self.rows(&sql).await
    }

    async fn rows<T: FromRow>(&mut self, sql: &str) -> Result<Vec<T>> {
        match limited(typed::rows(&mut self.conn, sql)).await? {
            Err(error) if schema::is_absent(&error) => Ok(Vec::new()),
            rows => rows.map_err(Error::query("read the validation records")),
        }
    }

    async fn write(&mut self, sql: &str) -> Result<u64> {
        let written = if self.is_tidb {
            limited(Box::pin(optimistic_write::run(&mut self.conn, sql))).await?
        } else {
            limited(self.conn.query_drop(sql)).await?.map(|()| self.conn.affected_rows())
        };

        written.map_err(Error::transaction("write the validation records"))
    }
}

impl RecordScope {
    fn table(&self, table: &str) -> String {
        format!("{}.`{table}`", quote_identifier(&self.meta_schema))
    }

    fn key(&self) -> String {
        format!(
            "{}, {}",
            literal(self.subtask.task.as_str()),
            literal(self.subtask.source.as_str())
        )
    }

    fn condition(&self) -> String {
        format!(
            "task = {} AND source = {}",
            literal(self.subtask.task.as_str()),
            literal(self.subtask.source.as_str())
        )
    }
}

fn decode_settings(row: SettingsRow) -> Result<Settings> {
    let (mode, budget, is_stopped, min_pass, lease_seconds, cutover, is_cut_over) = row;
    let corrupt = |column, text| StoreError::CorruptMeta { table: VALIDATION, column, text };
    let mode = mode.map(|text| Mode::parse(&text).ok_or_else(|| corrupt("mode", text)));
    let budget = budget.map(|percent| {
        Budget::from_percent(percent).ok_or_else(|| corrupt("budget", percent.to_string()))
    });

    Ok(Settings {
        mode: mode.transpose()?,
        budget: budget.transpose()?,
        is_stopped,
        min_pass,
        urgency: Urgency::of_lease(Duration::from_secs(lease_seconds.max(0).unsigned_abs())),
        is_cut_over,
        cutover: cutover.map(|text| decode(VALIDATION, "cutover", &text)).transpose()?,
    })
}

async fn limited<T>(answer: impl Future<Output = T>) -> Result<T> {
    tokio::time::timeout(ANSWER_LIMIT, answer)
        .await
        .map_err(|_| Error::Timeout { seconds: ANSWER_LIMIT.as_secs() })
}

fn encode<T: Serialize>(record: &T) -> String {
    serde_json::to_string(record)
        .expect("invariant: records have no map whose keys are not strings")
}
