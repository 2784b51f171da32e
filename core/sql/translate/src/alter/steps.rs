//! Splits an ALTER TABLE into steps of one change each, in case TiDB rejects the combined
//! statement.
//!
//! In MySQL the clauses of one statement work together, in any order. TiDB checks each of them
//! against the table as it was before. So the steps are sorted: `DROP INDEX i` frees its name
//! before `ADD INDEX i (b)` reuses it, and a column comes before its keys.
//!
//! The steps are the fallback of the whole statement. `keys.to_build()` lists the indexes that the
//! source created implicitly for new foreign keys, and `missing_kind` identifies indexes that the
//! target does not support.
//!
//! That TiDB validates all clauses against the table before the statement is in the TiDB manual,
//! "ALTER TABLE". `tests/cases/servers/translation/together.rs` runs combinations of clauses on a
//! real TiDB.

use std::collections::BTreeSet;

use dm_ddl::alter::{Change, ColumnPosition, PartitionChange};
use dm_ddl::index::Constraint;
use dm_ddl::table::{Column, Index, IndexKind, IndexOn, Table, print};
use dm_ddl::{Editor, Piece};
use dm_model::quoting::quote_identifier;

use super::correction::{Corrected, has_other_key_for};
use super::multi_change::needs_fallback;
use crate::expression::mentions;
use crate::implicit_keys::ImplicitKeys;
use crate::index::has;
use crate::refusal::TranslationRefusal;
use crate::rewrite::clauses::extra_clause;
use crate::source_ddl::SourceDdl;
use crate::text::text_of_clauses;

/// The order of the steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// First, because TiDB often rejects it, and the table is then still unchanged.
    DropPrimaryKey,
    DropConstraint,
    DropKey,
    DropGeneratedColumn,
    DropColumn,
    Convert,
    /// New columns get the new default charset.
    Options,
    Rename,
    ChangeInPlace,
    /// In the order of the text, because AFTER may name a column of an earlier clause.
    AddOrMove,
    /// A generated column that uses the column of a later clause.
    AddComputed,
    AddKey,
    /// An index is kept until its replacement exists, because queries and foreign keys need it.
    DropReplacedKey,
    Other,
    /// A foreign key that uses an index added by another clause.
    AddCoveredForeignKey,
    RenameTable,
}

/// The steps so far, not yet sorted.
pub(super) struct StepPlan<'a> {
    ddl: SourceDdl<'a>,
    keys: &'a ImplicitKeys,
    warnings: &'a mut BTreeSet<String>,
    steps: Vec<(Phase, String)>,
    /// Old and new names.
    column_renames: Vec<(String, String)>,
    key_renames: Vec<(String, String)>,
}

impl<'a> StepPlan<'a> {
    pub(super) fn new(
        ddl: SourceDdl<'a>,
        keys: &'a ImplicitKeys,
        warnings: &'a mut BTreeSet<String>,
    ) -> Self {
        Self {
            ddl,
            keys,
            warnings,
            steps: Vec::new(),
            column_renames: Vec::new(),
            key_renames: Vec::new(),
        }
    }

    /// Returns the clauses of each statement: the whole ALTER, then its steps if needed. The number
    /// is how many of the following statements run only if TiDB rejects this one.
    pub(super) fn whole_or_steps(
        self,
        corrected: &Corrected,
    ) -> Result<Vec<(String, u32)>, TranslationRefusal> {
        let whole = text_of_clauses(&corrected.whole);
        if whole.is_empty() {
            return Ok(Vec::new());
        }
        if !needs_fallback(self.ddl, self.keys, &corrected.whole) {
            return Ok(vec![(whole, 0)]);
        }

        // `undoing` drops the temporary indexes that were added only for the attempt with the whole
        // ALTER.
        let steps = [corrected.undoing.clone(), self.single_changes(&corrected.whole)?].concat();
        // If the only step is the statement itself, there is nothing to try first.
        let is_split = steps.len() > 1 || corrected.whole.clauses().len() > 1;
        let attempt = is_split.then_some((whole, steps.len() as u32));

        Ok(attempt.into_iter().chain(steps.into_iter().map(|text| (text, 0))).collect())
    }

    /// Assigns each clause to a phase, and returns the clauses in phase order. Renames are ordered
    /// separately, because they may swap names; so a CHANGE among other clauses is split into a
    /// rename and a MODIFY.
    fn single_changes(mut self, translated: &Piece) -> Result<Vec<String>, TranslationRefusal> {
        let editor = Editor::new(translated);
        for clause in translated.clauses() {
            let mut text = editor.text(clause.run.clone());
            match &clause.change {
                Change::RenameColumn { from, to } => {
                    self.column_renames.push((from.clone(), to.clone()))
                }
                Change::RenameIndex { from, to } => {
                    self.key_renames.push((from.clone(), to.clone()))
                }
                Change::DropIndex { name, .. } => self.drop_key(name),
                Change::AddColumn { def, position: ColumnPosition::Same, .. }
                    if self.position_of_computed(&def.column).is_some() =>
                {
                    // In `ADD g INT AS (c + 1), ADD c INT`, `g` must be added last. AFTER restores
                    // its position.
                    let previous = self.position_of_computed(&def.column).unwrap_or_default();
                    self.steps.push((
                        Phase::AddComputed,
                        format!("{text} AFTER {}", quote_identifier(previous)),
                    ));
                }
                Change::AddConstraint(Constraint::ForeignKey(key))
                    if has_other_key_for(translated, key) =>
                {
                    self.steps.push((Phase::AddCoveredForeignKey, text));
                }
                change => {
                    if let (Change::ChangeColumn { old, def, .. }, 2..) =
                        (change, translated.clauses().len())
                    {
                        self.column_renames.push((old.clone(), def.column.name.clone()));
                        text = format!(
                            "MODIFY COLUMN {}",
                            editor.text(def.type_run.start - 1..clause.run.end)
                        );
                    }
                    self.steps.push((self.phase(change), text));
                }
            }
        }

        self.steps.extend(
            self.keys
                .to_build()
                .map(|(_, key)| (Phase::AddKey, format!("ADD {}", print::index(key)))),
        );

        if let (Some(before), Some(after)) = (self.ddl.before, self.ddl.after) {
            self.recreate_keys(before, after)?;
        }

        let renames =
            [renames("COLUMN", self.column_renames), renames("INDEX", self.key_renames)].concat();
        self.steps.extend(renames.into_iter().map(|text| (Phase::Rename, text)));
        self.steps.sort_by_key(|(phase, _)| *phase);

        Ok(self.steps.into_iter().map(|(_, text)| text).collect())
    }

    fn phase(&self, change: &Change) -> Phase {
        match change {
            Change::DropPrimaryKey => Phase::DropPrimaryKey,
            Change::DropForeignKey { .. }
            | Change::DropConstraint { .. }
            | Change::Check
            | Change::Partition(PartitionChange::RemovePartitioning) => Phase::DropConstraint,
            Change::DropIndex { .. } => Phase::DropKey,
            Change::DropColumn { name, .. } => {
                match self.ddl.before.and_then(|table| table.column(name)) {
                    Some((_, column)) if column.generated.is_some() => Phase::DropGeneratedColumn,
                    Some(_) | None => Phase::DropColumn,
                }
            }
            Change::ConvertCharset { .. } => Phase::Convert,
            Change::Options(_) => Phase::Options,
            Change::RenameColumn { .. } | Change::RenameIndex { .. } => Phase::Rename,
            Change::ModifyColumn { position: ColumnPosition::Same, .. }
            | Change::ChangeColumn { position: ColumnPosition::Same, .. } => Phase::ChangeInPlace,
            Change::ModifyColumn { .. }
            | Change::ChangeColumn { .. }
            | Change::AddColumn { .. }
            | Change::AddList { .. } => Phase::AddOrMove,
            Change::AddConstraint(Constraint::Index(_)) => Phase::AddKey,
            Change::RenameTable { .. } => Phase::RenameTable,
            Change::AddConstraint(_)
            | Change::SetDefault { .. }
            | Change::SetVisibility { .. }
            | Change::IndexVisibility { .. }
            | Change::Partition(_)
            | Change::Ttl { .. }
            | Change::Hint
            | Change::Inert
            | Change::NotModelled => Phase::Other,
        }
    }

    /// The column that precedes an added generated column, if its expression uses a later column
    /// that is also added.
    fn position_of_computed(&self, column: &Column) -> Option<&'a str> {
        let after = self.ddl.after?;
        let generated = column.generated.as_ref()?;
        let (earlier, later) = after.columns.split_at(after.column(&column.name)?.0);
        let added = self.ddl.piece.added_columns();
        let is_used = |other: &Column| {
            added.contains(&other.name.as_str()) && mentions(&generated.expression, &other.name)
        };

        let previous = earlier.last()?;
        later.iter().any(is_used).then_some(previous.name.as_str())
    }

    /// Whether a foreign key of this table or of another one may need the key, and its columns stay
    /// as they are.
    fn may_be_needed(&self, key: &Index) -> bool {
        let stays = |on: &IndexOn| {
            let IndexOn::Column(name) = on else { return false };
            self.ddl.kept_columns().any(|(old, new)| {
                let is_same = (&old.name, &old.data_type, old.unsigned)
                    == (&new.name, &new.data_type, new.unsigned);
                old.name.eq_ignore_ascii_case(name)
                    && is_same
                    && old.generated == new.generated
                    && !self.ddl.gets_other_collation(old, new)
            })
        };

        (key.kind == IndexKind::Unique
            || self.ddl.before.is_some_and(|table| !table.foreign_keys.is_empty()))
            && key.parts.iter().all(|part| stays(&part.on))
    }

    /// Plans a DROP INDEX. If the ALTER also adds an index, the old one is kept under a temporary
    /// name until then, where its columns allow it.
    fn drop_key(&mut self, name: &str) {
        let adds_key = self
            .ddl
            .piece
            .alter_changes()
            .any(|it| matches!(it, Change::AddConstraint(Constraint::Index(_))))
            || self.keys.to_build().next().is_some();

        let key = self.ddl.before.and_then(|table| table.index(name));
        let may_stay =
            self.ddl.piece.keeps_columns() || key.is_some_and(|key| self.may_be_needed(key));
        if adds_key && may_stay && !name.eq_ignore_ascii_case("PRIMARY") {
            let spare = format!("_dm_replaced_{}", self.key_renames.len());
            self.steps.push((Phase::DropReplacedKey, format!("DROP INDEX `{spare}`")));
            self.key_renames.push((name.to_owned(), spare));
        } else {
            self.steps.push(drop_step(name));
        }
    }

    /// TiDB can neither drop a column from a composite index nor change an indexed column's
    /// collation, so such indexes are dropped and recreated.
    fn recreate_keys(&mut self, before: &Table, after: &Table) -> Result<(), TranslationRefusal> {
        for key in &before.indexes {
            let rename =
                self.key_renames.iter().position(|(from, _)| from.eq_ignore_ascii_case(&key.name));
            let kept = after.index(rename.map_or(&key.name, |at| &self.key_renames[at].1));
            let blocks_column_change = self.ddl.blocks_column_change(key, before, after);

            // After `DROP c, ADD c INT`, the source still has the index on `c`, whereas TiDB drops
            // it.
            let is_gone = key.parts.iter().all(|part| {
                matches!(
                    &part.on,
                    IndexOn::Column(name) if self.ddl.piece.column_name_after(name).is_none()
                )
            });
            if !(blocks_column_change || is_gone)
                || self.ddl.is_dropped(key)
                || self.ddl.mapping.missing_kind(key).is_some()
            {
                continue;
            }

            self.steps.push(drop_step(&key.name));
            self.key_renames.retain(|(from, _)| !from.eq_ignore_ascii_case(&key.name));

            // Otherwise an index that lost all its columns stays dropped: one with its name in
            // `after` is a new index.
            let added = self.ddl.piece.added_columns();
            let is_added_again = !is_gone || added.iter().any(|name| has(key, name));
            if is_added_again && let Some(kept) = kept {
                self.steps.push((
                    Phase::AddKey,
                    extra_clause(self.ddl, self.warnings, &format!("ADD {}", print::index(kept)))?,
                ));
            }
        }

        Ok(())
    }
}

fn drop_step(key: &str) -> (Phase, String) {
    if key.eq_ignore_ascii_case("PRIMARY") {
        return (Phase::DropPrimaryKey, "DROP PRIMARY KEY".to_owned());
    }
    (Phase::DropKey, format!("DROP INDEX {}", quote_identifier(key)))
}

/// The RENAME clauses for pairs of old and new names, in a valid order. `kind` is COLUMN or INDEX.
fn renames(kind: &str, pending: Vec<(String, String)>) -> Vec<String> {
    let ordered =
        one_by_one(pending.into_iter().map(|(from, to)| ((), from, to)).collect()).into_iter();
    ordered
        .map(|((), from, to)| {
            format!("RENAME {kind} {} TO {}", quote_identifier(&from), quote_identifier(&to))
        })
        .collect()
}

/// Orders renames, each with its old and its new name, so that each new name is free. A cycle is
/// broken with a temporary name. For example, swapping `a` and `b` gives `a` to `tmp`, `b` to `a`,
/// `tmp` to `b`. `T` is data of the caller that stays with its rename.
pub(crate) fn one_by_one<T: Copy>(
    mut pending: Vec<(T, String, String)>,
) -> Vec<(T, String, String)> {
    pending.retain(|(_, from, to)| from != to);
    let mut ordered = Vec::new();
    while !pending.is_empty() {
        let is_free = |name: &str| {
            pending.iter().all(|(_, from, _)| from.to_lowercase() != name.to_lowercase())
        };
        let next = match pending.iter().position(|(_, _, to)| is_free(to)) {
            Some(at) => pending.remove(at),
            None => {
                let spare = format!("_dm_renamed_{}", ordered.len());
                let (renamed, from, to) = pending.remove(0);
                pending.push((renamed, spare.clone(), to));
                (renamed, from, spare)
            }
        };
        ordered.push(next);
    }

    ordered
}
