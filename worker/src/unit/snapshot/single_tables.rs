//! Reads single tables for a task that replicates already, with one view and one connection. It stores no plan.
//!
//! A table is locked against DDL only while one of its chunks is read. So it is checked again before each chunk.
//!
//! This serves `dmctl table copy`. A *view* is a consistent snapshot, and a *chunk* a key range. A table's *identity*
//! (creation time and InnoDB id) reveals that it was replaced or truncated.

use std::{collections::BTreeMap, sync::Arc};

use dm_ddl::table::Table;
use dm_model::TableName;
use dm_mysql::Purpose;
use dm_rules::route::RouteTarget;
use dm_snapshot::timeline::SnapshotPosition;
use futures::future::BoxFuture;
use mysql_async::{Conn, prelude::Queryable};

use super::{
    copy::{OpenBatch, TableCopy},
    error::Error,
    identity::{self, TableIdentity},
    options::{self, CopyOptions},
    read_view, source, target,
};
use crate::unit::{
    end::EarlyEnd,
    ownership::Ownership,
    table_snapshot::{RowRequest, Snapshots, SourceTables, TableSnapshot},
};

/// Opens snapshots of individual tables for replication.
#[derive(Debug)]
pub struct SingleTables;

struct OpenedSnapshot {
    ownership: Arc<Ownership>,
    options: CopyOptions,
    reader: Conn,
    position: SnapshotPosition,
    tables: SourceTables,
    /// From before the view.
    identities: BTreeMap<TableName, TableIdentity>,
    create_sqls: BTreeMap<TableName, String>,
}

impl Snapshots for SingleTables {
    fn has_condition(&self, ownership: &Ownership) -> bool {
        CopyOptions::of(&ownership.config).is_ok_and(|options| options.filter.is_some())
    }

    fn open(
        &self,
        ownership: Arc<Ownership>,
        tables: SourceTables,
    ) -> BoxFuture<'static, Result<Box<dyn TableSnapshot>, EarlyEnd>> {
        Box::pin(async move { Ok(Box::new(OpenedSnapshot::new(ownership, tables).await?) as Box<dyn TableSnapshot>) })
    }
}

impl TableSnapshot for OpenedSnapshot {
    fn position(&self) -> SnapshotPosition {
        self.position.clone()
    }

    fn ensure_target<'a>(
        &'a mut self,
        table: &'a TableName,
        to: &'a RouteTarget,
    ) -> BoxFuture<'a, Result<Table, EarlyEnd>> {
        Box::pin(async move {
            let mut conn = self.ownership.target.connector().for_purpose(Purpose::TargetWrite).connect().await?;
            let schemas = [(table.schema.clone(), to.table.schema.clone())];
            target::ensure_schemas(&mut self.reader, &mut conn, &self.ownership, &schemas, &[]).await?;
            let create_sql = self.create_sqls.get(table).map_or("", String::as_str);
            let table_def = target::ensure_table(&mut conn, table, create_sql, to, &self.ownership).await?;
            let _closed = conn.disconnect().await;
            Ok(table_def)
        })
    }

    fn read(&mut self, request: RowRequest) -> BoxFuture<'_, Result<(), EarlyEnd>> {
        Box::pin(async move { Ok(self.send_rows(request).await?) })
    }
}

impl OpenedSnapshot {
    async fn new(ownership: Arc<Ownership>, tables: SourceTables) -> Result<Self, Error> {
        let options = CopyOptions::of(&ownership.config)?;
        let mut conn = ownership.source.connector.connect().await?;
        let identities = identity::all(&mut conn).await?;
        let names: Vec<TableName> = tables.values().flatten().map(|(entry, _)| entry.name.clone()).collect();
        // Prepared XA transactions do not matter: the table's stream applies them where they are committed.
        let mut view = read_view::open(&ownership, 1, options.consistency, &names).await?;
        let mut create_sqls = BTreeMap::new();
        for (table, before) in &tables {
            let now = source::table_def(&mut conn, table).await?;
            if now.as_ref().map(|(_, it)| it) != before.as_ref().map(|(_, it)| it) {
                return Err(Error::Altered { table: table.clone() });
            }
            create_sqls.extend(now.map(|(sql, _)| (table.clone(), sql)));
        }
        let _closed = conn.disconnect().await;
        let reader =
            view.readers.pop().filter(|_| !view.snapshot_position.location.is_empty()).ok_or(Error::NoBinlog)?;
        Ok(Self { ownership, options, reader, position: view.snapshot_position, tables, identities, create_sqls })
    }

    async fn send_rows(&mut self, request: RowRequest) -> Result<(), Error> {
        let RowRequest { copy, verb, needs_conditions, n_shrinks, batches } = request;
        let Some(Some((entry, table_def))) = self.tables.get(copy.mapping().source()) else { return Ok(()) };
        let (name, reader) = (&entry.name, &mut self.reader);
        let table = TableCopy { copy, identity: self.identities.get(name).cloned().unwrap_or_default(), verb };
        let statement_bytes = options::statement_bytes(&self.ownership.config);
        let chunks = source::split(reader, name, table_def, entry, &self.options).await?;
        for (number, chunk) in (0_u32..).zip(&chunks) {
            // Acquires the metadata lock, so that the table cannot change between the check and the read.
            reader.query_drop(format!("SELECT 1 FROM {name} LIMIT 1")).await.map_err(Error::Read)?;
            // InnoDB ids are only read for all tables at once, which is slow. So the first and last chunk check the
            // full identity, and the others only the creation time.
            let now = match chunk.lower.is_none() || chunk.upper.is_none() {
                true => identity::all(reader).await?.remove(name),
                false => identity::created(reader, name).await.map_err(Error::Read)?,
            };
            let has_table_def = source::table_def(reader, name).await?.is_some_and(|(_, now)| now == *table_def);
            if !has_table_def || !now.is_some_and(|now| now.may_be(&table.identity)) {
                return Err(Error::Altered { table: name.clone() });
            }
            let sql = table.copy.select(chunk, self.options.filter.as_deref(), false);
            let mut answer = reader.query_iter(sql).await.map_err(Error::Read)?;
            let mut open = OpenBatch::default();
            while let Some(row) = answer.next().await.map_err(Error::Read)? {
                let (values, failed) = (source::values(&row), |error| Error::of_row(name, number, error));
                open.add(&values, &table, statement_bytes).map_err(failed)?;
                if needs_conditions {
                    table.copy.add_to_condition(&values, &mut open.condition).map_err(failed)?;
                }
                // A writer that has ended reports its own error.
                if open.is_full(n_shrinks) && batches.send(std::mem::take(&mut open).into_rows()).await.is_err() {
                    return Ok(());
                }
            }
            drop(answer);
            read_view::release(reader).await?;
            if batches.send(open.into_rows()).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}
