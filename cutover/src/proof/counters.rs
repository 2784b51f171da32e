//! Raises AUTO_INCREMENT counters and sequences in the target, so that it gives out no ID that a
//! source has used.
//!
//! Replicated rows raise a counter, but IDs that a source has spent on rolled-back or deleted rows
//! do not (MySQL manual, "AUTO_INCREMENT Handling in InnoDB"; TiDB manual, "AUTO_INCREMENT"). Each
//! ALTER TABLE takes milliseconds, and far longer in TiDB. So counters are raised before the
//! outage, with a margin where they are moving, and the outage alters only tables that have passed
//! their margin. Repeating any of it does no harm.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_rules::counter::{
    Counter, NumberedBy, force, force_scans, has_few_ids, needs_force, with_margin,
};
use dm_model::{
    Flavor, TableName,
    quoting::{literal, quote_identifier},
};
use dm_mysql::inspector::Inspector;
use futures::future::try_join_all;

use crate::{Blockers, Inventory, Migration, Result, Sequence};

/// Tells the validator, which reads the target's binlog, that the statement is DM's.
const MARK: &str = "/* dm:cutover */";
/// A packet of statements stays far below any `max_allowed_packet`.
const STATEMENTS_PER_PACKET: usize = 500;

pub(crate) struct Counters {
    tables: Vec<Table>,
    /// Each with the first value that its source has certainly not given out.
    sequences: Vec<(Sequence, Option<i128>)>,
    /// Connections for reading, apart from the proof's so that both can work at once.
    sources: Vec<Inspector>,
    target: Inspector,
}

/// A target table with a counter.
struct Table {
    name: TableName,
    counter: Counter,
    /// The target's SHOW CREATE TABLE, if the target is TiDB and the counter may have to be
    /// lowered; see [`needs_force`].
    forceable_sql: Option<String>,
    /// The source tables that have a counter on the same column, each with the index of its source.
    shards: Vec<(usize, TableName)>,
    /// The greatest of the shards' counters when the inventory was read.
    first: u64,
    /// The greatest of the shards' counters when they were last read. The target must give out no
    /// lower ID.
    wanted: u64,
    /// The target is known to give out no ID below this.
    floor: u64,
}

impl Counters {
    pub(crate) async fn connect(migration: &Migration, inventory: &Inventory) -> Result<Self> {
        let mut tables = Vec::new();
        for table in inventory.tables.values() {
            let Some(counter) = table.create_sql.as_deref().and_then(Counter::parse) else {
                continue;
            };

            let mut shards = Vec::new();
            let mut first = 0;
            for shard in &table.shards {
                if let Counter::Increment { column, .. } = &counter
                    && let Some(next) =
                        Counter::parse(&shard.create_sql).and_then(|it| it.next_of(column))
                {
                    shards.push((shard.source_idx, shard.name.clone()));
                    first = first.max(next);
                }
            }

            let forceable_sql =
                table.create_sql.clone().filter(|sql| needs_force(sql, NumberedBy::Source));
            let name = table.name.clone();
            tables.push(Table {
                name,
                counter,
                forceable_sql,
                shards,
                first,
                wanted: first,
                floor: 0,
            });
        }

        let mut sources =
            try_join_all(migration.sources.iter().map(|source| source.connect())).await?;
        let mut target = migration.connect_target().await?;
        for server in sources.iter_mut().chain([&mut target]) {
            bypass_cache(server).await?;
        }

        let sequences = inventory.sequences.iter().map(|it| (it.clone(), None)).collect();
        Ok(Self { tables, sequences, sources, target })
    }

    /// Reads what the sources have given out by now.
    pub(crate) async fn read_sources(&mut self) -> Result<()> {
        let tables = &self.tables;
        let reads = self.sources.iter_mut().enumerate().map(|(source_idx, server)| {
            let shards = tables
                .iter()
                .flat_map(|table| &table.shards)
                .filter(move |(idx, _)| *idx == source_idx);
            read(server, shards.map(|(_, name)| name).collect())
        });

        let found = try_join_all(reads).await?;
        for table in &mut self.tables {
            let counters =
                table.shards.iter().filter_map(|(source_idx, name)| found[*source_idx].get(name));
            table.wanted = counters.copied().fold(table.wanted, u64::max);
        }

        for (source_idx, server) in self.sources.iter_mut().enumerate() {
            let mut own: Vec<_> =
                self.sequences.iter_mut().filter(|(it, _)| it.source_idx == source_idx).collect();
            for part in own.chunks_mut(STATEMENTS_PER_PACKET) {
                let select = |(idx, sequence): (usize, &&mut (Sequence, _))| {
                    format!("SELECT {idx}, next_not_cached_value FROM {}", sequence.0.name)
                };
                let sql =
                    part.iter().enumerate().map(select).collect::<Vec<_>>().join(" UNION ALL ");
                for (idx, value) in server.query::<(usize, i128)>(&sql).await? {
                    if let Some((_, known)) = part.get_mut(idx) {
                        *known = Some(value);
                    }
                }
            }
        }

        Ok(())
    }

    /// Raises the counters before the outage, with a margin for the growth that has been observed.
    /// Replication must have applied everything that preceded [`read_sources`](Self::read_sources).
    pub(crate) async fn raise_in_advance(
        &mut self,
        migration: &Migration,
        session: &mut Inspector,
    ) -> Result<()> {
        for idx in self.due().await? {
            let table = &mut self.tables[idx];
            if !table.shards.is_empty() {
                table.floor = with_margin(table.wanted, table.wanted - table.first);
                migration.say_held_up(
                    format!("the AUTO_INCREMENT counter of {}", table.name),
                    Blockers::Target,
                );
                session.change(&table.statement(&mut self.target, table.floor).await?).await?;
            }
        }

        // Lowering a counter needs `SELECT MAX()`. If that would scan the table, the outage only
        // raises the counter and skips some IDs, unless the column has too few IDs for that.
        for table in &mut self.tables {
            table.forceable_sql.take_if(|sql| force_scans(sql) && !has_few_ids(sql));
        }

        Ok(())
    }

    /// Raises the sequences, and the counters that are still too low. It runs in the outage, after
    /// the last change was applied and the sources were read.
    pub(crate) async fn finish(
        &mut self,
        migration: &Migration,
        session: &mut Inspector,
    ) -> Result<()> {
        let due: Vec<&Table> = self.due().await?.into_iter().map(|idx| &self.tables[idx]).collect();
        let wait = match crate::proof::problem::list(due.iter().map(|it| &it.name)) {
            Some(names) => format!("the metadata locks to raise counters in the target ({names})"),
            None => "the sequences in the target".to_owned(),
        };
        migration.say_held_up(wait, Blockers::Target);

        let mut statements = Vec::new();
        for table in due {
            statements.push(table.statement(&mut self.target, table.wanted).await?);
        }

        // SETVAL never moves a sequence back.
        let of_sequences = self
            .sequences
            .iter()
            .filter_map(|(it, value)| Some(format!("DO SETVAL({}, {})", it.target, (*value)?)));
        statements.extend(of_sequences);

        for packet in statements.chunks(STATEMENTS_PER_PACKET) {
            let packet: Vec<_> = packet.iter().map(|sql| (sql.clone(), sql.clone())).collect();
            session.change_all(&packet).await?;
        }

        Ok(())
    }

    /// The indexes of the tables that need an ALTER TABLE.
    async fn due(&mut self) -> Result<Vec<usize>> {
        // Each tidb-server has cached a range of IDs, which only the ALTER TABLE discards. So the
        // counter that TiDB shows proves nothing, and is not read. If no source table has a
        // counter, it is unknown which IDs were replicated, so in TiDB such a table is always
        // altered.
        let is_tidb = self.target.facts().is_tidb;
        let is_due =
            |table: &Table| table.wanted > table.floor || (is_tidb && table.shards.is_empty());

        if !is_tidb {
            let found = read(
                &mut self.target,
                self.tables.iter().filter(|it| is_due(it)).map(|it| &it.name).collect(),
            );
            let found = found.await?;
            for table in &mut self.tables {
                table.floor = table.floor.max(found.get(&table.name).copied().unwrap_or_default());
            }
        }

        Ok((0..self.tables.len()).filter(|idx| is_due(&self.tables[*idx])).collect())
    }
}

impl Table {
    /// The statement after which `target` gives out no ID below `next`. A row that is replicated
    /// later and has a higher ID also raises its source's counter, so the outage repeats this.
    async fn statement(&self, target: &mut Inspector, next: u64) -> Result<String> {
        let mut sql = self.counter.raise(&self.name, next);
        if let (Counter::Increment { column, .. }, Some(create_sql)) =
            (&self.counter, &self.forceable_sql)
        {
            let query = format!("SELECT MAX({}) FROM {}", quote_identifier(column), self.name);
            let highest = target.query::<Option<i128>>(&query).await?.pop().flatten();
            let highest = highest.and_then(|id| u64::try_from(id).ok()).unwrap_or_default();
            if needs_force(create_sql, NumberedBy::of(highest, next)) {
                sql = force(&self.name, next.max(highest.saturating_add(1)));
            }
        }

        Ok(format!("{MARK} {sql}"))
    }
}

/// Prepares a session for [`read`]. MySQL 8 would answer from a cache that may be a day old (MySQL
/// manual, "Server System Variables", `information_schema_stats_expiry`); other servers have none.
pub(crate) async fn bypass_cache(server: &mut Inspector) -> Result<()> {
    if server.facts().flavor == Flavor::MySql
        && server.facts().is_at_least(8, 0)
        && !server.facts().is_tidb
    {
        server.execute("SET SESSION information_schema_stats_expiry = 0").await?;
    }
    Ok(())
}

/// The next ID of each of `tables` that exists, in one query.
pub(crate) async fn read(
    server: &mut Inspector,
    tables: Vec<&TableName>,
) -> Result<BTreeMap<TableName, u64>> {
    read_column(server, tables, "COALESCE(auto_increment, 1)").await
}

/// An `expression` over `information_schema.tables`, for each of `tables` for which it is not NULL.
pub(super) async fn read_column(
    server: &mut Inspector,
    tables: Vec<&TableName>,
    expression: &str,
) -> Result<BTreeMap<TableName, u64>> {
    if tables.is_empty() {
        return Ok(BTreeMap::new());
    }

    let ignores_case = server.facts().lower_case_table_names != 0;
    let fold = |name: &str| if ignores_case { name.to_lowercase() } else { name.to_owned() };
    let literals = |part: fn(&TableName) -> &String| {
        let distinct: BTreeSet<String> = tables.iter().map(|table| literal(part(table))).collect();
        distinct.into_iter().collect::<Vec<_>>().join(",")
    };
    let sql = format!(
        "SELECT table_schema, table_name, {expression} \
         FROM information_schema.tables WHERE table_schema IN ({}) AND table_name IN ({})",
        literals(|it| &it.schema),
        literals(|it| &it.table)
    );

    let rows: Vec<(String, String, Option<u64>)> = server.query(&sql).await?;
    let found: BTreeMap<_, _> = rows
        .into_iter()
        .filter_map(|(schema, table, value)| Some(((fold(&schema), fold(&table)), value?)))
        .collect();
    let entry = |name: &TableName| {
        Some((name.clone(), *found.get(&(fold(&name.schema), fold(&name.table)))?))
    };

    Ok(tables.into_iter().filter_map(entry).collect())
}
