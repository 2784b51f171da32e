//! Finds the changes in the binlog that may have cascaded to a table whose result is inherited from
//! a cutover (an *heir*). The binlog does not name those rows, so only a scan can compare them.

use std::collections::BTreeMap;

use dm_binlog::RowsKind;
use dm_ddl::table::Table;
use dm_model::TableName;
use dm_validation::{ledger::Ledger, record::Cascade};

use crate::{
    binlog::{Binlog, Ddl, Images, RowsEvent},
    catalog::fold,
};

/// The heirs by the lower-case name of an ancestor. Each entry is reported once.
pub(crate) struct Heirs(BTreeMap<TableName, Vec<(TableName, Cascade)>>);

impl Heirs {
    pub(crate) fn of(ledger: &Ledger) -> Self {
        let mut heirs: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for table in ledger.tables() {
            for cascade in table.inherited.iter().flatten() {
                let of_ancestor = heirs.entry(fold(&cascade.ancestor)).or_default();
                of_ancestor.push((table.source.clone(), cascade.clone()));
            }
        }

        Self(heirs)
    }

    /// Those that `event` may have reached. Without the definition of its table, an update may
    /// have changed any column.
    pub(super) fn take_reached(
        &mut self,
        binlog: &mut Binlog,
        event: &RowsEvent,
        table_def: Option<&Table>,
    ) -> Vec<TableName> {
        let Some(heirs) = self.0.get_mut(&fold(&event.table)) else { return Vec::new() };

        let mut keeps = |column: &String| {
            let table_def = table_def?;
            let (idx, _) = table_def.column(column)?;
            binlog.changes(event, table_def, |[before, after]: Images<'_>| {
                (before?.get(idx) == after?.get(idx)).then_some(())
            })
        };

        let reached = heirs.extract_if(.., |(_, cascade)| match event.kind {
            RowsKind::Insert => false,
            RowsKind::Update => cascade.on_update.iter().any(|column| keeps(column).is_none()),
            RowsKind::Delete => cascade.on_delete,
        });
        reached.map(|(heir, _)| heir).collect()
    }

    /// Those with an ancestor that `ddl` may have renamed, or given another foreign key.
    pub(super) fn take_altered(&mut self, ddl: &Ddl) -> Vec<TableName> {
        let altered = self.0.iter_mut().filter(|(ancestor, _)| ddl.may_change(ancestor));
        altered.flat_map(|(_, heirs)| std::mem::take(heirs)).map(|(heir, _)| heir).collect()
    }
}
