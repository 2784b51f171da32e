//! The roster: which shards the sources of a task have, as far as their changes are applied
//! (internals/shard-merge.md, "The roster").
//!
//! The syncer, the validator, the sweep and the cutover all get it from [`Roster::read`], and take
//! each shard's phase from [`dm_fence::roster`]. Every subtask writes only its own records, so the
//! roster may be outdated as soon as it is read.

use std::collections::{BTreeMap, BTreeSet};

use dm_config::SubtaskConfig;
use dm_fence::{
    Existence,
    departure::{State, StoredDeparture},
    roster::{Detachment, Phase, Shard},
};
use dm_model::{NameRule, TableName, quoting::literal};
use dm_mysql::{Error, Reader, Result, query::typed, schema};
use mysql_async::prelude::FromRow;
use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    error::{StoreError, decode},
    fence::{
        Applier, departure,
        selection::Selection,
        table_stream::IS_CANDIDATE,
        tables::{CHUNK, FACT, KEPT_ROWS, TABLE_DEF, TABLE_STREAM},
    },
};

const DOING: &str = "read which shards the task has";

/// One snapshot of the records of all sources of a task.
#[derive(Debug, Default)]
pub struct Roster {
    /// By the source's id, including sources that have left the task. One that has not begun is
    /// missing, and its shards are then unknown.
    pub sources: BTreeMap<String, SourceRecords>,
    /// The departures whose rows are not deleted yet: *pending* ones, which wait for a sweep, and
    /// *kept* ones, which DM does not delete automatically.
    pub departures: Vec<StoredDeparture>,
    /// The departures whose rows are deleted.
    pub swept: Vec<StoredDeparture>,
    /// The target tables that keep rows because the user has filtered or skipped a DDL
    /// (`dm_kept_rows`).
    pub with_kept_rows: Vec<TableName>,
}

#[derive(Debug, Default)]
pub struct SourceRecords {
    pub selection: Option<Selection>,
    /// Each table that the source has, had, or is about to have, whether or not the task's present
    /// rules select it.
    pub tables: BTreeMap<TableName, Shard>,
    /// The tables that are detached or partly copied, and the databases that are detached.
    pub behind: BTreeSet<TableName>,
    /// With [`Detail::Definitions`], the CREATE TABLE of each table whose newest entry has one.
    pub definitions: BTreeMap<TableName, String>,
    /// With [`Detail::Definitions`], the JSON of each detached table's state.
    reasons: BTreeMap<TableName, String>,
}

/// How much [`Roster::read`] fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// A few bytes for each table.
    Phases,
    /// Also the tables' definitions, and the states of the detached ones.
    Definitions,
}

/// The table that an online schema change has renamed or dropped, and whose rows the target keeps
/// for the swap. These are fields of `dm_schema::tool_table::ToolTable`.
#[derive(Deserialize)]
struct Swap {
    of: Option<TableName>,
    dropped: Option<TableName>,
}

/// The transaction in which a roster is read.
struct Snapshot<'a, R> {
    conn: &'a mut R,
    config: &'a SubtaskConfig,
    detail: Detail,
    sources: BTreeMap<String, SourceRecords>,
}

impl Roster {
    /// Reads the roster of the task of `config` in one transaction. `conn` leads to the target, and
    /// must not be in a transaction. A meta table that does not exist yet reads as empty.
    ///
    /// # Errors
    /// The target does not answer, or a record is corrupt. `conn` must then be dropped.
    pub async fn read(
        conn: &mut impl Reader,
        config: &SubtaskConfig,
        detail: Detail,
    ) -> Result<Self> {
        let snapshot = Snapshot { conn, config, detail, sources: BTreeMap::new() };
        let limit = Applier::ANSWER_TIMEOUT;

        let answer = tokio::time::timeout(limit, Box::pin(snapshot.read())).await;
        answer.map_err(|_| Error::Timeout { seconds: limit.as_secs() })?
    }

    /// The tables of one source, each with its phase.
    pub fn shards_of(&self, source: &str) -> impl Iterator<Item = (&TableName, Phase)> + use<'_> {
        let tables = self.sources.get(source).into_iter().flat_map(|records| &records.tables);
        tables.map(|(table, shard)| (table, shard.phase()))
    }

    /// The tables of all sources, each after the id of its source.
    pub fn shards(&self) -> impl Iterator<Item = (&str, &TableName, &Shard)> {
        self.sources.iter().flat_map(|(id, records)| {
            records.tables.iter().map(move |(table, shard)| (id.as_str(), table, shard))
        })
    }

    /// Those of a source's `listed` tables that replication neither follows nor plans to copy.
    /// `names` is the rule of that source.
    pub fn unnoticed<'t>(
        &self,
        source: &str,
        names: NameRule,
        listed: impl IntoIterator<Item = &'t TableName>,
    ) -> Vec<&'t TableName> {
        let followed = self.shards_of(source).filter(|(_, phase)| phase.is_followed());
        let followed: BTreeSet<_> = followed.map(|(table, _)| names.fold_table(table)).collect();
        listed.into_iter().filter(|table| !followed.contains(&names.fold_table(table))).collect()
    }

    /// The tables of a source that may own rows of the target, and that are not among its `listed`
    /// ones. Either replication has yet to read their DROP or RENAME, or DM's account may not see
    /// them. `names` is the rule of that source.
    pub fn unlisted<'t>(
        &self,
        source: &str,
        names: NameRule,
        listed: impl IntoIterator<Item = &'t TableName>,
    ) -> Vec<&TableName> {
        let listed: BTreeSet<_> = listed.into_iter().map(|table| names.fold_table(table)).collect();
        let owners = self.shards_of(source).filter(|(_, phase)| phase.may_own_rows());
        let owners = owners.map(|(table, _)| table);
        owners.filter(|table| !listed.contains(&names.fold_table(table))).collect()
    }
}

impl SourceRecords {
    /// Why a table is detached. `None` if it is not, or without [`Detail::Definitions`].
    ///
    /// # Errors
    /// The stored text is no `R`.
    pub fn reason<R: DeserializeOwned>(&self, table: &TableName) -> Result<Option<R>> {
        self.reasons.get(table).map(|text| decode(TABLE_STREAM, "reason", text)).transpose()
    }
}

impl<R: Reader> Snapshot<'_, R> {
    async fn read(mut self) -> Result<Roster> {
        self.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
        self.execute("BEGIN").await?;

        self.add_facts().await?;
        self.add_entries().await?;
        self.add_detached().await?;
        let departures = departure::load(&mut *self.conn, self.config).await?;
        let kept = self.select("target_schema, target_table", KEPT_ROWS, "").await?;
        self.execute("COMMIT").await?;

        let (swept, departures) =
            departures.into_iter().partition(|stored| stored.departure.state == State::Swept);
        let with_kept_rows =
            kept.into_iter().map(|(schema, table)| TableName { schema, table }).collect();
        Ok(Roster { sources: self.sources, departures, swept, with_kept_rows })
    }

    async fn add_facts(&mut self) -> Result<()> {
        let facts: Vec<(String, Option<String>, String)> =
            self.select("source, selection, IFNULL(unseen_tables, '[]')", FACT, "").await?;

        for (id, selection, unseen) in facts {
            let source = self.sources.entry(id).or_default();
            source.selection = selection.map(|it| decode(FACT, "selection", &it)).transpose()?;
            for table in decode::<Vec<TableName>>(FACT, "unseen_tables", &unseen)? {
                source.tables.entry(table).or_default().is_unseen = true;
            }
        }

        Ok(())
    }

    /// Adds what `dm_table_structure` has. A table's newest entry is read last.
    async fn add_entries(&mut self) -> Result<()> {
        // The source, database and table; the table's existence; whether the entry is from the
        // task's beginning; and its text.
        type Entry = (String, String, String, String, bool, String);

        // The text is JSON for a table of an online schema change tool.
        let text = match self.detail {
            Detail::Phases => "IF(create_sql LIKE '{%', create_sql, '')",
            Detail::Definitions => "IFNULL(create_sql, '')",
        };
        let columns = format!(
            "source, src_schema, src_table, IFNULL(existence, ''), from_sequence_number = 0, \
             {text}"
        );
        let rest = "AND src_table <> '' ORDER BY from_sequence_number";
        let entries: Vec<Entry> = self.select(&columns, TABLE_DEF, rest).await?;

        let mut texts = BTreeMap::new();
        for (id, schema, table, existence, is_first, text) in entries {
            let Some(existence) = Existence::parse(&existence) else {
                let (table, column) = (TABLE_DEF, "existence");
                return Err(StoreError::CorruptMeta { table, column, text: existence }.into());
            };

            let name = TableName { schema, table };
            let source = self.sources.entry(id.clone()).or_default();
            let shard = source.tables.entry(name.clone()).or_default();
            shard.existence = Some(existence);
            shard.is_initial |= is_first && !existence.is_over();
            texts.insert((id, name), text);
        }

        for ((id, name), text) in texts {
            let source = self.sources.entry(id).or_default();
            if text.starts_with("CREATE") {
                source.definitions.insert(name, text);
            } else if text.starts_with('{') {
                let swap: Swap = decode(TABLE_DEF, "create_sql", &text)?;
                if let Some(real) = swap.of.or(swap.dropped) {
                    source.tables.entry(real).or_default().is_being_swapped = true;
                }
            }
        }

        Ok(())
    }

    /// Adds the tables and databases that the main stream (0) does not apply, and the tables with
    /// unfinished chunks.
    async fn add_detached(&mut self) -> Result<()> {
        let reason = match self.detail {
            Detail::Phases => "NULL",
            Detail::Definitions => "reason",
        };
        let columns = format!("source, src_schema, src_table, IFNULL({IS_CANDIDATE}, 0), {reason}");
        let detached: Vec<(String, String, String, bool, Option<String>)> =
            self.select(&columns, TABLE_STREAM, "AND NOT (stream <=> 0)").await?;

        for (id, schema, table, is_candidate, reason) in detached {
            let name = TableName { schema, table };
            let source = self.sources.entry(id).or_default();
            source.reasons.extend(reason.map(|reason| (name.clone(), reason)));

            let detachment = if is_candidate { Detachment::Candidate } else { Detachment::Behind };
            if detachment == Detachment::Behind {
                source.behind.insert(name.clone());
            }
            if !name.table.is_empty() {
                source.tables.entry(name).or_default().detachment = Some(detachment);
            }
        }

        let columns = "DISTINCT source, src_schema, src_table";
        let copied: Vec<(String, String, String)> =
            self.select(columns, CHUNK, "AND state <> 'done'").await?;
        for (id, schema, table) in copied {
            self.sources.entry(id).or_default().behind.insert(TableName { schema, table });
        }

        Ok(())
    }

    /// `rest` follows the condition that selects the task's rows.
    async fn select<T: FromRow>(
        &mut self,
        columns: &str,
        table: &str,
        rest: &str,
    ) -> Result<Vec<T>> {
        let table = TableName::new(&self.config.meta_schema, table);
        let task = literal(self.config.id.task.as_str());
        let sql = format!("SELECT {columns} FROM {table} WHERE task = {task} {rest}");

        match typed::rows(&mut *self.conn, &sql).await {
            Err(error) if schema::is_absent(&error) => Ok(Vec::new()),
            rows => rows.map_err(Error::query(DOING)),
        }
    }

    async fn execute(&mut self, sql: &str) -> Result<()> {
        typed::execute(&mut *self.conn, sql).await.map_err(Error::query(DOING))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_is_compared_by_the_rule_of_its_source() {
        let [stored, listed] = ["orders", "Orders"].map(|table| TableName::new("t_1", table));
        let member = Shard { existence: Some(Existence::Exists), ..Shard::default() };
        let tables = [(stored.clone(), member)].into();
        let source = SourceRecords { tables, ..SourceRecords::default() };
        let roster = Roster { sources: [("a".to_owned(), source)].into(), ..Roster::default() };

        assert_eq!(roster.unnoticed("a", NameRule::Exact, [&listed]), [&listed]);
        assert_eq!(roster.unlisted("a", NameRule::Exact, [&listed]), [&stored]);
        assert!(roster.unnoticed("a", NameRule::MySql, [&listed]).is_empty());
        assert!(roster.unlisted("a", NameRule::MySql, [&listed]).is_empty());
        assert_eq!(roster.unnoticed("b", NameRule::Exact, [&stored]), [&stored]);
    }
}
