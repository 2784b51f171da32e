//! Replays the cascades of parent rows that this stream does not write.
//!
//! If `shop_2.countries` is a reference copy and not the origin, deleting one of its rows still
//! cascades to `shop_2.cities`, and the target needs that change.
//!
//! A copy belongs to no stream, so each stream runs the cascades into the children that it applies.
//! The copy's DDL is not tracked either. If its rows cannot be decoded, the children are compared
//! with the source instead.
//!
//! The origin is treated as a copy by each stream that does not apply it. So is a candidate whose
//! child tables are already replicated.

use std::{collections::BTreeSet, sync::Arc};

use dm_binlog::{MappedTable, Rows, RowsKind, Value};
use dm_ddl::{
    SqlMode,
    table::{Table, parse_create},
};
use dm_model::{TableName, UnixMillis};
use dm_row::{
    cascade::{Link, Walk},
    change::Children,
    mapping::{Mapping, Spec},
};
use dm_rules::{EventName, event_filter::FilterDecision, reference::Role};

use super::{RowsHandler, cascades::Parent, is_checked, slices_of};
use crate::{
    engine::{Blocked, Error, RunError, interrupt::Interrupt},
    tables::catalog::spec,
};

impl RowsHandler<'_> {
    /// Returns false, and has counted no row, unless the event cascades from such a copy.
    pub(super) fn cascade_from_copy(
        &mut self,
        rows: &Rows<'_>,
        map: &Arc<MappedTable>,
        copy: &TableName,
        src_ts: Option<UnixMillis>,
    ) -> Result<bool, Interrupt> {
        if !self.is_cascading_copy(rows, map, copy) {
            return Ok(false);
        }

        self.foreign_key_resolver().refresh_cascades()?;
        let cascades = Arc::clone(self.foreign_keys.cascades());
        let links = cascades.below(copy);
        links.iter().for_each(|link| self.detached.pass(&link.child));
        self.detached.pass(copy);
        let Some(first) = links.iter().find(|link| self.detached.has_table(&link.child)) else {
            return Ok(false);
        };

        let table_def = self.table_def_of_copy(map, copy)?;
        let parent = self.cascades().reference_copy(copy, table_def.as_deref())?;
        let readable = parent.as_ref().and_then(|parent| {
            let reader = rows.reader_without(&map.plan, |column| !parent.is_referred(column));
            Some((parent, reader.ok()?))
        });

        let Some((parent, mut reader)) = readable else {
            self.counters.n_rows_filtered += self.count_only(rows, map, src_ts)?;
            self.cascades().use_whole(links.iter().map(|link| &link.target));
            let children = links.iter().map(|link| link.child.clone());
            self.push_walk(first, Walk::check_only(children.collect()))?;
            return Ok(true);
        };

        let mut before = Vec::new();
        let mut after = Vec::new();
        let mut n_left = reader.remaining_bytes();

        while reader
            .next(&mut before, &mut after)
            .map_err(|cause| self.cursor.error(&Error::Decode(cause)))?
        {
            self.count_one(n_left.saturating_sub(reader.remaining_bytes()) as u64, src_ts)?;
            self.counters.n_rows_filtered += 1;
            n_left = reader.remaining_bytes();

            let new = (rows.kind == RowsKind::Update).then_some(after.as_slice());
            self.cascade_without_row(copy, parent, &before, new)?;
        }

        Ok(true)
    }

    /// Replays the cascades of a row that this stream does not write, if it is a reference table's.
    pub(super) fn cascade_without_row(
        &mut self,
        table: &TableName,
        parent: &Parent,
        old: &[Value<'_>],
        new: Option<&[Value<'_>]>,
    ) -> Result<(), RunError> {
        if !self.cascades_apart(table) {
            return Ok(());
        }

        let elsewhere = self.children_elsewhere(table);
        let cascades = Arc::clone(self.foreign_keys.cascades());
        let first = cascades.below(table).into_iter().find(|it| !elsewhere.contains(&it.child));
        let Some(first) = first else { return Ok(()) };

        match self.cascades().walk(parent, old, new, &elsewhere)? {
            Some(walk) => self.push_walk(first, walk),
            None => Ok(()),
        }
    }

    /// The tables below a reference table that do not get this transaction from this stream.
    pub(super) fn children_elsewhere(&mut self, table: &TableName) -> BTreeSet<TableName> {
        let mut elsewhere = BTreeSet::new();
        if !self.cascades_apart(table) {
            return elsewhere;
        }

        for link in self.foreign_keys.cascades().below(table) {
            self.detached.pass(&link.child);
            if self.is_done(&link.child, self.cursor.number()) {
                elsewhere.insert(link.child.clone());
            }
        }

        elsewhere
    }

    /// Whether the streams of the table's children replay its cascades.
    fn cascades_apart(&self, table: &TableName) -> bool {
        self.config.router.reference_role(table).is_some() || self.detached.is_candidate(table)
    }

    fn is_cascading_copy(
        &self,
        rows: &Rows<'_>,
        map: &Arc<MappedTable>,
        table: &TableName,
    ) -> bool {
        let event = match rows.kind {
            RowsKind::Insert => return false,
            RowsKind::Update => EventName::Update,
            RowsKind::Delete => EventName::Delete,
        };
        let is_known = |number| self.cursor.numbering.is_known(number);
        let applies = |number| self.detached.applies(table, number);

        self.config.cascades
            && is_checked(rows)
            && match self.config.router.reference_role(table) {
                Some(Role::Copy) => true,
                Some(Role::Origin) => {
                    !slices_of(self.cursor, rows, map).chain([self.cursor.number()]).any(applies)
                }
                None => self.detached.is_candidate(table),
            }
            && self.config.event_filter.evaluate_dml(table, event) != FilterDecision::Drop
            && !(is_known(self.cursor.number()) && slices_of(self.cursor, rows, map).all(is_known))
    }

    /// The definition holds for one table map, because a DDL gives the table a new id. `None` if a
    /// later DDL hides it.
    fn table_def_of_copy(
        &mut self,
        map: &Arc<MappedTable>,
        copy: &TableName,
    ) -> Result<Option<Arc<Table>>, Blocked> {
        if let Some(table_def) = self.schemas.catalog.table_def(copy, map) {
            return Ok(Some(Arc::clone(table_def)).filter(|known| !known.columns.is_empty()));
        }

        let from = self.cursor.stream.transaction_location();
        let answer = self.schemas.answer_from(self.cursor, copy, from)?;
        self.schemas.table_defs.forget_answer(copy);

        let table_def = answer.table_def(copy, map, None, self.config.history_settings()).ok();
        let kept = table_def.clone().unwrap_or_default();
        self.schemas.catalog.keep_table_def(copy, kept, Arc::clone(map));

        Ok(table_def)
    }

    /// Adds a cascade to the transaction. It is attached to a placeholder change of the link's
    /// child, which is never written.
    fn push_walk(&mut self, link: &Link, walk: Walk) -> Result<(), RunError> {
        let routed = self.schemas.replicated(self.cursor, &link.child)?;
        let Some(routed) = routed else { return Ok(()) };
        if self.cursor.numbering.is_known(self.cursor.number()) {
            return Ok(());
        }

        let (_, _, table_def) = parse_create("CREATE TABLE t (_dm INT KEY)", SqlMode::default())
            .expect("invariant: the statement is valid");
        let spec = Spec { extracted: &[], ..spec(self.config, &routed, &table_def, &table_def) };
        let change = Mapping::build(&spec)
            .and_then(|mapping| mapping.change(Some(&[Value::Int { value: 0, width: 4 }]), None))
            .map_err(|source| {
                self.cursor.error(&Error::Map { table: link.child.clone(), source })
            })?;

        let children = Box::new(Children { walk, only: true });
        self.cursor.intake.push(change.with_children(Some(children)), routed.uses, false);

        Ok(())
    }
}
