//! Reads the window of each source's binlog for a comparison of rows.
//!
//! The validator reads the target later than the source, so a target row that mismatches may just
//! be newer. Each change of a compared key is therefore added to its observation, the record from
//! which the outcome is decided. Foreign-key cascades have no row events, so changes of parent
//! tables are reported as `Unlogged`.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use dm_binlog::RowsKind;
use dm_ddl::table::Table;
use dm_model::{BinlogPosition, TableName};
use dm_validation::{reader::Reader, rule::Unlogged, table_plan::TablePlan};

use super::Observations;
use crate::{
    binlog::{Binlog, ImageReader, Images, Item, RowsEvent},
    catalog::{Comparison, definition, fold},
    context::Checkout,
    error::{Error, Result},
    servers::Connection,
};

/// The position at which the window begins in each source, after the index of that source.
#[derive(Default)]
pub(crate) struct Window(Vec<(usize, BinlogPosition)>);

/// A table whose changes can cascade to a compared one.
pub(crate) struct Ancestor {
    table_def: Table,
    /// The indexes of the columns that cascading foreign keys reference.
    referenced: BTreeSet<usize>,
}

impl Window {
    pub(crate) async fn open(checkout: &mut Checkout<'_>, comparison: &Comparison) -> Result<Self> {
        let mut starts = Vec::new();
        if checkout.context.subtask.is_replicating() {
            for source_idx in comparison.source_idxs() {
                starts.push((
                    source_idx,
                    checkout.servers.sources.get(source_idx).await?.binlog_end().await?.position,
                ));
            }
        }

        Ok(Self(starts))
    }

    /// Adds the changes since `open` to `all`, and returns what may have changed rows without a
    /// usable row event. Fails with `Stale` if a DDL may have changed a compared table.
    pub(crate) async fn read(
        &self,
        checkout: &mut Checkout<'_>,
        comparison: &Comparison,
        all: &mut Observations,
    ) -> Result<Unlogged> {
        let plan = &comparison.plan;
        let mut unlogged = Unlogged::Nothing;
        for (source_idx, start) in &self.0 {
            let source = checkout.servers.sources.get(*source_idx).await?;
            let end = source.binlog_end().await?.position;
            if end == *start {
                continue;
            }

            let readers: Vec<(TableName, &Reader)> = (comparison.shards.iter().zip(&plan.sources))
                .filter_map(|(shard, reader)| {
                    (shard.source_idx == *source_idx).then_some((fold(&shard.name), reader))
                })
                .collect();

            let ancestors = ancestors(source, &readers).await?;
            let mut binlog =
                Binlog::open(&checkout.context.subtask, *source_idx, source.facts(), start.clone())
                    .await?;

            while let Some(item) = binlog.next(&end).await? {
                match item {
                    Item::Ddl(ddl) if readers.iter().any(|(name, _)| ddl.may_change(name)) => {
                        return Err(Error::Stale);
                    }
                    Item::Ddl(ddl) if ancestors.keys().any(|name| ddl.may_change(name)) => {
                        unlogged = Unlogged::Anything
                    }
                    Item::Ddl(_) => {}
                    Item::Rows(event) => {
                        let table = fold(&event.table);
                        if let Some(ancestor) = ancestors.get(&table) {
                            unlogged = unlogged.max(ancestor.cascade(&mut binlog, &event));
                        }

                        for (_, reader) in readers.iter().filter(|(name, _)| *name == table) {
                            if binlog
                                .changes(&event, &reader.side.table_def, |images| {
                                    pass_on(plan, reader, images, all)
                                })
                                .is_none()
                            {
                                unlogged = Unlogged::Anything;
                            }
                        }
                    }
                }
            }
        }

        Ok(unlogged)
    }
}

impl Ancestor {
    /// Which cascade a row event of this table may have caused. An UPDATE causes one only if it
    /// changes a referenced column; one that cannot be decoded is assumed to do so.
    pub(crate) fn cascade(&self, binlog: &mut Binlog, event: &RowsEvent) -> Unlogged {
        let keeps_keys = |[before, after]: Images<'_>| {
            let before = before?;
            let after = after?;
            self.referenced.iter().all(|at| before.get(*at) == after.get(*at)).then_some(())
        };

        match event.kind {
            RowsKind::Update if binlog.changes(event, &self.table_def, keeps_keys).is_none() => {
                Unlogged::ParentKeyUpdate
            }
            RowsKind::Delete => Unlogged::ParentDelete,
            RowsKind::Insert | RowsKind::Update => Unlogged::Nothing,
        }
    }
}

/// Adds one row change to the observations of its keys: the old key loses its row if the key has
/// changed, and the new key gets a version. `None` if a key cannot be determined.
fn pass_on(
    plan: &TablePlan,
    reader: &Reader,
    images: Images<'_>,
    all: &mut Observations,
) -> Option<()> {
    let reader = ImageReader(reader);
    let [old_key, new_key] = images.map(|image| image.map(|image| reader.key(image)));
    if old_key != new_key
        && let Some(key) = old_key
        && let Some(seen) = all.get_mut(&key?)
    {
        seen.on_change(plan, None);
    }

    if let Some(key) = new_key
        && let Some(seen) = all.get_mut(&key?)
    {
        seen.on_change(plan, Some(&reader.row(images[1]?)));
    }

    Some(())
}

/// The tables whose changes can cascade to those of `readers`, directly or indirectly, by name in
/// lower case.
pub(crate) async fn ancestors(
    source: &mut Connection,
    readers: &[(TableName, &Reader)],
) -> Result<BTreeMap<TableName, Ancestor>> {
    let links = |child: &TableName, table: &Table| -> Vec<(TableName, Vec<String>)> {
        let cascading = table.foreign_keys.iter().filter(|key| key.changes_rows());
        cascading.map(|key| (key.parent(child), key.parent_columns.clone())).collect()
    };
    let mut next: Vec<_> =
        readers.iter().flat_map(|(_, it)| links(&it.side.name, &it.side.table_def)).collect();
    let mut found = BTreeMap::new();

    while let Some((name, columns)) = next.pop() {
        let ancestor = match found.entry(fold(&name)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(vacant) => {
                let Some(Ok(table_def)) = definition(source, &name).await? else { continue };
                next.extend(links(&name, &table_def));
                vacant.insert(Ancestor { table_def, referenced: BTreeSet::new() })
            }
        };
        ancestor
            .referenced
            .extend(columns.iter().filter_map(|name| Some(ancestor.table_def.column(name)?.0)));
    }

    Ok(found)
}
