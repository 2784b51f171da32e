//! Splits an ALTER TABLE into steps of one change each, for the case that TiDB refuses the whole.
//!
//! In MySQL the clauses of one statement work together, in any order. TiDB checks each of them against the table as it
//! was before. So the steps are sorted: what frees a name comes before what takes it, and a column comes before its keys.

use dm_model::name::quote_identifier;

use super::{
    correction::Corrected, editor::Editor, expression::mentions, multi_change::has, refusal::Refusal, rewrite::Rewrite,
};
use crate::Piece;
use crate::alter::{Change, ColumnPosition, PartitionChange};
use crate::index::Constraint;
use crate::table::{Column, DataType, Index, IndexKind, IndexOn, Table, print};

/// The order of the steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// TiDB often refuses it. Then the table is still unchanged.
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
    /// A key stays until the one that replaces it is there: queries and foreign keys need it.
    DropReplacedKey,
    Other,
    /// It finds the key that another clause has added.
    AddCoveredForeignKey,
    RenameTable,
}

#[derive(Debug, Default)]
struct StepPlan {
    steps: Vec<(Phase, String)>,
    /// Old and new names.
    column_renames: Vec<(String, String)>,
    key_renames: Vec<(String, String)>,
}

impl Rewrite<'_> {
    /// The clauses of the whole and of its fallback, each with its [`n_fallbacks`](super::Step::n_fallbacks).
    pub(super) fn whole_or_steps(&mut self, corrected: &Corrected) -> Result<Vec<(String, u32)>, Refusal> {
        let whole = corrected.whole.text_of_clauses();
        if whole.is_empty() {
            return Ok(Vec::new());
        }
        if !self.needs_fallback(&corrected.whole) {
            return Ok(vec![(whole, 0)]);
        }
        let steps = [corrected.undoing.clone(), self.single_changes(&corrected.whole)?].concat();
        let is_split = steps.len() > 1 || corrected.whole.clauses().len() > 1;
        let attempt = is_split.then_some((whole, steps.len() as u32));
        Ok(attempt.into_iter().chain(steps.into_iter().map(|text| (text, 0))).collect())
    }

    fn single_changes(&mut self, translated: &Piece) -> Result<Vec<String>, Refusal> {
        let editor = Editor::new(translated);
        let mut plan = StepPlan::default();
        for clause in translated.clauses() {
            let mut text = editor.text(clause.run.clone());
            match &clause.change {
                Change::RenameColumn { from, to } => plan.column_renames.push((from.clone(), to.clone())),
                Change::RenameIndex { from, to } => plan.key_renames.push((from.clone(), to.clone())),
                Change::DropIndex { name, .. } => self.drop_key(name, &mut plan),
                Change::AddColumn { def, place: ColumnPosition::Same, .. }
                    if self.place_of_computed(&def.column).is_some() =>
                {
                    let previous = self.place_of_computed(&def.column).unwrap_or_default();
                    plan.steps.push((Phase::AddComputed, format!("{text} AFTER {}", quote_identifier(previous))));
                }
                Change::AddConstraint(Constraint::ForeignKey(key)) if translated.has_other_key_for(key) => {
                    plan.steps.push((Phase::AddCoveredForeignKey, text));
                }
                change => {
                    if let (Change::ChangeColumn { old, def, .. }, 2..) = (change, translated.clauses().len()) {
                        plan.column_renames.push((old.clone(), def.column.name.clone()));
                        text = format!("MODIFY COLUMN {}", editor.text(def.type_run.start - 1..clause.run.end));
                    }
                    plan.steps.push((self.phase(change), text));
                }
            }
        }
        plan.steps.extend(self.keys.to_build().map(|(_, key)| (Phase::AddKey, format!("ADD {}", print::index(key)))));
        if let (Some(before), Some(after)) = (self.before, self.after) {
            self.recreate_keys(before, after, &mut plan)?;
        }
        let renames = [renames("COLUMN", plan.column_renames), renames("INDEX", plan.key_renames)].concat();
        plan.steps.extend(renames.into_iter().map(|text| (Phase::Rename, text)));
        plan.steps.sort_by_key(|(phase, _)| *phase);
        Ok(plan.steps.into_iter().map(|(_, text)| text).collect())
    }

    fn phase(&self, change: &Change) -> Phase {
        match change {
            Change::DropPrimaryKey => Phase::DropPrimaryKey,
            Change::DropForeignKey { .. }
            | Change::DropConstraint { .. }
            | Change::Check
            | Change::Partition(PartitionChange::RemovePartitioning) => Phase::DropConstraint,
            Change::DropIndex { .. } => Phase::DropKey,
            Change::DropColumn { name, .. } => match self.before.and_then(|table| table.column(name)) {
                Some((_, column)) if column.generated.is_some() => Phase::DropGeneratedColumn,
                Some(_) | None => Phase::DropColumn,
            },
            Change::ConvertCharset { .. } => Phase::Convert,
            Change::Options(_) => Phase::Options,
            Change::RenameColumn { .. } | Change::RenameIndex { .. } => Phase::Rename,
            Change::ModifyColumn { place: ColumnPosition::Same, .. }
            | Change::ChangeColumn { place: ColumnPosition::Same, .. } => Phase::ChangeInPlace,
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

    /// The column before an added one, if that is computed from an added column behind it.
    fn place_of_computed(&self, column: &Column) -> Option<&str> {
        let (after, generated) = (self.after?, column.generated.as_ref()?);
        let (earlier, later) = after.columns.split_at(after.column(&column.name)?.0);
        let added = self.piece.added_columns();
        let is_used = |it: &Column| added.contains(&it.name.as_str()) && mentions(&generated.expression, &it.name);
        earlier.last().filter(|_| later.iter().any(is_used)).map(|it| it.name.as_str())
    }

    /// Whether a foreign key of this table or of another one may need the key, and its columns stay as they are.
    fn may_be_needed(&self, key: &Index) -> bool {
        let stays = |on: &IndexOn| {
            let IndexOn::Column(name) = on else { return false };
            self.kept_columns().any(|(old, new)| {
                let is_same = (&old.name, &old.data_type, old.unsigned) == (&new.name, &new.data_type, new.unsigned);
                old.name.eq_ignore_ascii_case(name)
                    && is_same
                    && old.generated == new.generated
                    && !self.gets_other_collation(old, new)
            })
        };
        (key.kind == IndexKind::Unique || self.before.is_some_and(|table| !table.foreign_keys.is_empty()))
            && key.parts.iter().all(|part| stays(&part.on))
    }

    fn drop_key(&self, name: &str, plan: &mut StepPlan) {
        let adds_key = self.changes().any(|it| matches!(it, Change::AddConstraint(Constraint::Index(_))))
            || self.keys.to_build().next().is_some();
        let key = self.before.and_then(|table| table.index(name));
        let may_stay = self.piece.keeps_columns() || key.is_some_and(|key| self.may_be_needed(key));
        if adds_key && may_stay && !name.eq_ignore_ascii_case("PRIMARY") {
            let spare = format!("_dm_replaced_{}", plan.key_renames.len());
            plan.steps.push((Phase::DropReplacedKey, format!("DROP INDEX `{spare}`")));
            plan.key_renames.push((name.to_owned(), spare));
        } else {
            plan.steps.push(drop_step(name));
        }
    }

    /// TiDB neither drops a column out of a key nor changes its collation there. Such keys are dropped and added again.
    fn recreate_keys(&mut self, before: &Table, after: &Table, plan: &mut StepPlan) -> Result<(), Refusal> {
        for key in &before.indexes {
            let rename = plan.key_renames.iter().position(|(from, _)| from.eq_ignore_ascii_case(&key.name));
            let kept = after.index(rename.map_or(&key.name, |at| &plan.key_renames[at].1));
            let is_in_the_way = self.is_in_the_way(key, before, after);
            // Where a new column takes the name, the source keeps the key. TiDB does not.
            let is_gone = key
                .parts
                .iter()
                .all(|part| matches!(&part.on, IndexOn::Column(name) if self.piece.column_name_after(name).is_none()));
            if !(is_in_the_way || is_gone) || self.is_dropped(key) || self.missing_kind(key).is_some() {
                continue;
            }
            plan.steps.push(drop_step(&key.name));
            plan.key_renames.retain(|(from, _)| !from.eq_ignore_ascii_case(&key.name));
            // A key that has lost all its columns is gone, and a new key may have its name.
            let added = self.piece.added_columns();
            let is_added_again = !is_gone || added.iter().any(|name| has(key, name));
            if let Some(kept) = kept.filter(|_| is_added_again) {
                plan.steps.push((Phase::AddKey, self.extra_clause(&format!("ADD {}", print::index(kept)))?));
            }
        }
        Ok(())
    }

    /// Whether TiDB refuses a change of the key's columns while the key is there.
    pub(super) fn is_in_the_way(&self, key: &Index, before: &Table, after: &Table) -> bool {
        let mut renamed = key.clone();
        let mut is_affected = false;
        for part in &mut renamed.parts {
            let IndexOn::Column(name) = &mut part.on else { continue };
            let Some((old, new)) = self.kept_columns().find(|(old, _)| old.name.eq_ignore_ascii_case(name)) else {
                // A secondary key goes with its only column.
                return key.parts.len() > 1 || key.kind == IndexKind::Primary;
            };
            let is_built_anew = key.kind != IndexKind::Primary
                && self.rewrites_values(old, new)
                && !self.changes().any(|it| matches!(it, Change::ConvertCharset { .. }));
            is_affected |= new.data_type == DataType::Json || (self.gets_other_collation(old, new) && !is_built_anew);
            name.clone_from(&new.name);
        }
        is_affected || (self.shortened(after, &renamed).is_some() && self.shortened(before, key).is_none())
    }

    /// Whether TiDB converts each value for the new type. It then builds the column's keys anew, in any collation but gbk's.
    pub(super) fn rewrites_values(&self, old: &Column, new: &Column) -> bool {
        let collations = [self.column_collation(self.before, old), self.column_collation(self.after, new)];
        let (from, to) = (self.type_in_target(self.before, old), self.type_in_target(self.after, new));
        let is_shorter = from.declared_length().zip(to.declared_length()).is_some_and(|(from, to)| to < from);
        let is_string = |it: &DataType| it.takes_prefix() || it.has_charset();
        let is_char = |it: &DataType| matches!(it, DataType::Char { .. } | DataType::Binary { .. });
        let is_long = to.is_blob() || to.max_text_bytes().is_some();
        (is_shorter || is_string(&from) != is_string(&to) || (is_char(&from) != is_char(&to) && !is_long))
            && !collations.iter().flatten().any(|name| name.starts_with("gb"))
    }

    pub(super) fn is_dropped(&self, key: &Index) -> bool {
        self.changes().any(|change| match change {
            Change::DropIndex { name, .. } => name.eq_ignore_ascii_case(&key.name),
            Change::DropConstraint { name } => {
                name.eq_ignore_ascii_case(&key.name)
                    && self.before.is_none_or(|it| it.key_of_constraint(name).is_some())
            }
            other => *other == Change::DropPrimaryKey && key.kind == IndexKind::Primary,
        })
    }

    /// In the target.
    pub(super) fn gets_other_collation(&self, old: &Column, new: &Column) -> bool {
        let is_converted = self.changes().any(|it| matches!(it, Change::ConvertCharset { .. }));
        let of_new_key = if is_converted { self.any_key_collation() } else { self.key_collation(self.after, new) };
        let of_old_key = self.key_collation(self.before, old);
        match (self.column_collation(self.before, old), self.column_collation(self.after, new)) {
            (Some(old), Some(new)) => {
                let rules = |name: String| name.replace("utf8mb3", "utf8mb4");
                rules(of_old_key.unwrap_or_else(|| self.in_target(&old, None)))
                    != rules(of_new_key.unwrap_or_else(|| self.in_target(&new, Some(&old))))
            }
            (None, None) => false,
            (Some(_), None) | (None, Some(_)) => true,
        }
    }

    fn changes(&self) -> impl Iterator<Item = &Change> {
        self.piece.clauses().iter().map(|clause| &clause.change)
    }
}

impl Piece {
    /// All of an ALTER behind the name of its table.
    pub(super) fn text_of_clauses(&self) -> String {
        let ([first, .., last] | [first @ last]) = self.clauses() else { return String::new() };
        Editor::new(self).text(first.run.start..last.run.end)
    }

    /// The name of a column after this statement; `None` if it drops the column.
    pub(super) fn column_name_after<'a>(&'a self, column: &'a str) -> Option<&'a str> {
        for clause in self.clauses() {
            match &clause.change {
                Change::DropColumn { name, .. } if name.eq_ignore_ascii_case(column) => return None,
                Change::RenameColumn { from, to } if from.eq_ignore_ascii_case(column) => return Some(to),
                Change::ChangeColumn { old, def, .. } if old.eq_ignore_ascii_case(column) => {
                    return Some(&def.column.name);
                }
                _ => {}
            }
        }
        Some(column)
    }
}

fn drop_step(key: &str) -> (Phase, String) {
    if key.eq_ignore_ascii_case("PRIMARY") {
        return (Phase::DropPrimaryKey, "DROP PRIMARY KEY".to_owned());
    }
    (Phase::DropKey, format!("DROP INDEX {}", quote_identifier(key)))
}

fn renames(kind: &str, pending: Vec<(String, String)>) -> Vec<String> {
    let ordered = one_by_one(pending.into_iter().map(|(from, to)| ((), from, to)).collect()).into_iter();
    ordered
        .map(|((), from, to)| format!("RENAME {kind} {} TO {}", quote_identifier(&from), quote_identifier(&to)))
        .collect()
}

/// Orders renames, each with its old and its new name, so that each new name is free. Names that go round in a circle
/// need a spare one.
pub(super) fn one_by_one<T: Copy>(mut pending: Vec<(T, String, String)>) -> Vec<(T, String, String)> {
    pending.retain(|(_, from, to)| from != to);
    let mut ordered = Vec::new();
    while !pending.is_empty() {
        let is_free = |name: &str| pending.iter().all(|(_, from, _)| from.to_lowercase() != name.to_lowercase());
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
