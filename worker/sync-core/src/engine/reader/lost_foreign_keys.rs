//! Finds out whether an ALTER with RENAME TO has cost the source foreign keys ([`Piece::may_lose_foreign_keys`]). If it
//! has, the task must not apply their cascades any more.
//!
//! The source's tables of today tell, unless later statements have removed the traces. Then the run stops.

use std::collections::BTreeMap;

use dm_ddl::{Piece, table::ForeignKey};
use dm_model::TableName;

use super::{Blocked, Reader, Spelling};
use crate::{as_of::foreign_keys::KeysThen, structures::Doubt};

impl Reader {
    pub(super) fn learn_lost_foreign_keys(&mut self, table: &TableName, piece: &Piece) -> Result<(), Blocked> {
        let Some(new_name) = piece.renamed_to().filter(|_| piece.may_lose_foreign_keys()) else { return Ok(()) };
        let at_risk = self.tables_at_risk(table, &new_name);
        let has_unknown =
            self.config.cascades && self.foreign_keys.children().any(|it| self.structures.table(it).is_none());
        if at_risk.is_empty() && !has_unknown {
            return Ok(());
        }
        // Then the keys of its children have the old name today in both cases.
        let is_renamed_back = self.answer_from(&new_name, self.after_event())?.lineage.gets_name(table);
        let (mut found, mut is_open) = (BTreeMap::new(), is_renamed_back && has_unknown);
        for (name, has_cascades) in &at_risk {
            match &self.answer_from(name, self.after_event())?.foreign_keys {
                KeysThen::Known(keys) if *name == new_name || !is_renamed_back => {
                    found.insert(name.clone(), keys.clone());
                }
                // A key that is dropped later has not been lost.
                KeysThen::Dropped if *name == new_name => {}
                KeysThen::Known(_) | KeysThen::Dropped | KeysThen::TableGone => is_open |= has_cascades,
            }
        }
        if is_open && self.config.cascades {
            let why = "the source has lost the foreign keys from and to this table if it has copied it, and later statements hide \
                       that. If it has kept them, `binlog replace` the ALTER with itself. If not, remove them with `binlog-schema update`";
            self.structures.doubts.insert(table.clone(), Doubt::Translation(why.to_owned()));
        }
        self.structures.foreign_keys_after = found;
        at_risk.keys().chain([&new_name]).for_each(|asked| self.structures.forget_answer(asked));
        Ok(())
    }

    /// The names after the ALTER of the tables that may lose keys, each with whether one of these changes rows.
    fn tables_at_risk(&self, table: &TableName, new_name: &TableName) -> BTreeMap<TableName, bool> {
        let (spelling, mut at_risk) = (Spelling::new(&self.config), BTreeMap::new());
        for (name, structure) in self.structures.tables() {
            let may_go = |key: &&ForeignKey| name == table || spelling.of_table(&key.parent(name)) == *table;
            let has_cascades = structure.foreign_keys.iter().filter(may_go).map(ForeignKey::changes_rows).max();
            at_risk.extend(has_cascades.map(|it| (if name == table { new_name } else { name }.clone(), it)));
        }
        at_risk
    }
}
