//! Plans table renames. The pairs of `RENAME TABLE a TO b, c TO a` are routed separately and then
//! rejoined, so that the rename stays atomic where the target allows it. Foreign keys that are
//! named after their table are renamed afterwards.
//!
//! `DdlEffect::Identity` marks a swap, after which the table definitions may not show whether it
//! ran.

use std::collections::BTreeMap;

use dm_ddl::{Piece, StatementKind, renames_together};
use dm_fence::DdlEffect;
use dm_model::{NameRule, TableName};
use dm_translate::{Product, RenamedTable, Step};

use super::DdlPlanner;
use crate::engine::{Error, read::Part};

impl DdlPlanner<'_> {
    /// The parts of one statement, as the target gets them.
    ///
    /// Fails for a swap that the original DM may have executed before this task took over from it
    /// (`must_not_repeat`): a second run would swap the tables back.
    pub(super) fn with_renames_joined(&self, parts: Vec<Part>) -> Result<Vec<Part>, Error> {
        let names = self.config.target_names;
        let joined = together(names, parts.clone());
        if joined.iter().any(|part| part.effect == DdlEffect::Identity) && self.must_not_repeat() {
            return Err(Error::SwapReplay);
        }
        let is_to_tidb = self.config.translator.servers.target.product == Product::TiDb;
        Ok(if is_to_tidb && confuses_tidb(names, &parts) { parts } else { joined })
    }

    /// What replaces a `RENAME TABLE t TO T` whose names are the same in the target, which would
    /// reject it. Every server accepts the same rename in ALTER TABLE, and does nothing. It is
    /// sent, so that the table's state follows the new name as after any other rename.
    pub(super) fn respelling(&self, piece: &Piece) -> Result<Option<Part>, Error> {
        if piece.kind() != StatementKind::RenameTable {
            return Ok(None);
        }

        let part = self.routed(piece)?;
        Ok(match part.targets.as_slice() {
            [from, to] if self.config.target_names.same_table(from, to) => {
                let sql = format!("ALTER TABLE {from} RENAME TO {to}");
                Some(Part { sql, effect: DdlEffect::Repeatable, ..part })
            }
            _ => None,
        })
    }

    /// The statements that rename generated foreign key names (`a_ibfk_1` to `b_ibfk_1`) as the
    /// source did, where the target does not do so itself. The table definitions must already
    /// reflect `renames`.
    pub(super) fn after_renames(&self, renames: &[Piece]) -> Result<Vec<Part>, Error> {
        let Some(first) = renames.first() else { return Ok(Vec::new()) };
        let mut old_names: BTreeMap<TableName, TableName> = BTreeMap::new();

        // Collapse chains such as `a TO tmp, tmp TO b`, so that each final name maps to the
        // original one.
        for (from, to) in renames.iter().filter_map(|piece| piece.target().zip(piece.renamed_to()))
        {
            let old = old_names.remove(&from).unwrap_or(from);
            old_names.insert(to, old);
        }

        let mut tables = Vec::new();
        for (new, old) in old_names {
            let in_target = self.target_of(&old)?.zip(self.target_of(&new)?);
            if let (Some(table_def), Some(in_target)) = (self.table_defs.table(&new), in_target)
                && !self.is_respelled(&in_target.0, &in_target.1)
            {
                tables.push(RenamedTable {
                    in_source: [old, new],
                    in_target: in_target.into(),
                    table_def,
                });
            }
        }

        // `n_fallbacks`: how many of the following steps run only if the target rejects this one.
        let part =
            |step: Step| Ok(Part { n_fallbacks: step.n_fallbacks, ..self.routed(&step.piece)? });
        self.config.translator.after_renames(first, &tables)?.into_iter().map(part).collect()
    }

    /// Whether the target sees no difference between two different names. It ignores the case of
    /// constraint names too.
    fn is_respelled(&self, old: &TableName, new: &TableName) -> bool {
        old != new && self.config.target_names.same_table(old, new)
    }
}

/// Joins several renames into one RENAME TABLE, so that readers of the target see no table missing
/// in between. Any other parts are returned unchanged.
fn together(names: NameRule, mut parts: Vec<Part>) -> Vec<Part> {
    let texts: Vec<&str> = parts.iter().map(|part| part.sql.as_str()).collect();
    let (Some(sql), false) = (renames_together(&texts), parts.len() < 2) else { return parts };
    let mut whole = parts.remove(0);
    whole.sql = sql;

    for part in parts {
        whole.targets.extend(part.targets);
    }

    // In a cyclic rename, the first name exists both before and after.
    if whole.targets.iter().skip(1).any(|table| names.same_table(table, &whole.targets[0])) {
        whole.effect = DdlEffect::Identity;
    }

    vec![whole]
}

/// Whether one statement renames a table twice. TiDB then leaves the children's foreign keys
/// pointing at the intermediate name, and across schemas may reuse hidden row IDs, so the pairs are
/// sent one by one. The decision ignores which children are known, because the next owner must
/// compute the same steps. The tests are
/// `tests/cases/differential/regressions/parent_in_a_ring.sql` and
/// `tables_without_a_key_take_rows_after_a_ring_over_schemas` in `tests/cases/tidb/corrections.rs`.
fn confuses_tidb(names: NameRule, parts: &[Part]) -> bool {
    // The `targets` of a rename are its old name and its new name.
    parts.iter().enumerate().any(|(at, part)| {
        let old_name = part.targets.first().map(|name| names.fold_table(name));
        let new_name = |earlier: &Part| earlier.targets.get(1).map(|name| names.fold_table(name));
        parts[..at].iter().any(|earlier| new_name(earlier) == old_name)
    })
}
