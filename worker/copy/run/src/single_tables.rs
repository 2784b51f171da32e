//! Reads single tables for a task that replicates already, with one view and one connection. It stores no plan.
//!
//! A table is locked against DDL only while one of its chunks is read. So it is checked again before each chunk.
//!
//! This serves `dmctl table copy`.

use std::{collections::BTreeMap, sync::Arc};

use dm_copy_plan::timeline::SnapshotPosition;
use dm_ddl::table::Table;
use dm_feed::read_view;
use dm_model::TableName;
use dm_mysql::Purpose;
use dm_rules::route::RouteTarget;
use dm_subtask::{
    end::EarlyEnd,
    ownership::Ownership,
    table_snapshot::{RowRequest, Snapshots, SourceTables, TableSnapshot},
};
use futures::future::BoxFuture;
use mysql_async::{Conn, prelude::Queryable};

use crate::{
    copy::{OpenBatch, TableCopy},
    error::Error,
    identity,
    identity::TableIdentity,
    options,
    options::CopyOptions,
    pages::{AfterRow, Pages},
    snapshot, source, target,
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
            let is_new = target::table_def(&mut conn, &to.table).await?.is_none();
            let table_def = target::ensure_table(&mut conn, table, create_sql, to, &self.ownership).await?;
            if is_new && let Ok((_, warnings)) = self.ownership.translator.translate_create(create_sql, &table.schema) {
                let timeline = self.ownership.context.cell.recent_ddls();
                for warning in warnings {
                    timeline.push_translation(&format!("{table}: {warning}"));
                }
            }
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
        let mut view =
            snapshot::open(&ownership.source, &ownership.context.cell, 1, options.consistency, &names).await?;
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
        let limiter = &self.ownership.context.cell.throttle().copy;
        for (number, chunk) in (0_u32..).zip(&chunks) {
            let mut pages = Pages::new(&table.copy, chunk, self.options.filter.as_ref(), limiter);
            let mut check = if number == 0 { IdentityCheck::Full } else { IdentityCheck::CreationTime };
            while let Some(sql) = pages.next_select().await {
                lock_unchanged(reader, &table, table_def, std::mem::replace(&mut check, IdentityCheck::CreationTime))
                    .await?;
                let mut answer = reader.query_iter(sql).await.map_err(Error::Read)?;
                let mut open = OpenBatch::default();
                while !pages.has_more()
                    && let Some(row) = answer.next().await.map_err(Error::Read)?
                {
                    let (values, failed) = (source::values(&row), |error| Error::of_row(name, number, error));
                    let before = open.n_bytes;
                    open.add(&values, &table, statement_bytes).map_err(failed)?;
                    if needs_conditions {
                        table.copy.add_to_condition(&values, &mut open.condition).map_err(failed)?;
                    }
                    let next = pages.count(&values, open.n_bytes - before).await.map_err(failed)?;
                    let is_due = next == AfterRow::Flush || open.is_full(n_shrinks);
                    // A writer that has ended reports its own error.
                    if is_due && batches.send(std::mem::take(&mut open).into_rows()).await.is_err() {
                        return Ok(());
                    }
                }
                answer.drop_result().await.map_err(Error::Read)?;
                if chunk.upper.is_none() && !pages.has_more() {
                    lock_unchanged(reader, &table, table_def, IdentityCheck::Full).await?;
                }
                read_view::release(reader).await.map_err(Error::Read)?;
                if batches.send(open.into_rows()).await.is_err() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// InnoDB ids are only read for all tables at once, which is slow. So only the first and the last SELECT check them.
#[derive(Clone, Copy)]
enum IdentityCheck {
    Full,
    CreationTime,
}

/// Acquires the table's metadata lock, so that it cannot change between this check and the read.
async fn lock_unchanged(
    reader: &mut Conn,
    table: &TableCopy,
    table_def: &Table,
    check: IdentityCheck,
) -> Result<(), Error> {
    let name = table.copy.mapping().source();
    reader.query_drop(format!("SELECT 1 FROM {name} LIMIT 1")).await.map_err(Error::Read)?;
    let now = match check {
        IdentityCheck::Full => identity::all(reader).await?.remove(name),
        IdentityCheck::CreationTime => identity::created(reader, name).await.map_err(Error::Read)?,
    };
    let has_table_def = source::table_def(reader, name).await?.is_some_and(|(_, now)| now == *table_def);
    let is_same = has_table_def && now.is_some_and(|now| now.may_be(&table.identity));
    if is_same { Ok(()) } else { Err(Error::Altered { table: name.clone() }) }
}
