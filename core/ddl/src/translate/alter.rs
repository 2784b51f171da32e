//! Translates the clauses of an ALTER TABLE. They stay one statement; TiDB gets steps if it refuses that.

use std::ops::Range;

use dm_model::TableName;
use dm_model::name::quote_identifier;

use super::capabilities::Feature;
use super::collation::describe;
use super::multi_change::has;
use super::refusal::Refusal;
use super::rewrite::{Rewrite, charset_clause};
use crate::alter::{AlterClause, Change};
use crate::column::ColumnDef;
use crate::create_table::Element;
use crate::index::Constraint;
use crate::statement::Body;
use crate::table::{Column, DataType, Index, Table, print};

/// Translated clauses.
#[derive(Debug, Default)]
struct Clauses {
    /// Each is a statement of its own before the source's.
    earlier: Vec<String>,
    /// They replace the source's statement. A clause that is left out is empty.
    main: Vec<String>,
    /// Each is a statement of its own after that.
    later: Vec<String>,
    /// A new name for the table that it gets after all these, and not from the source's statement.
    last: Vec<String>,
}

impl<'a> Rewrite<'a> {
    /// The statements for the target, each with its [`n_fallbacks`](super::Step::n_fallbacks). `target`: the table's name
    /// there, if it has another one. `first`: clauses that each run as a statement before the others.
    pub(super) fn alter_table(
        &mut self,
        target: Option<&TableName>,
        first: Vec<String>,
    ) -> Result<Vec<(String, u32)>, Refusal> {
        let Body::AlterTable(alter) = &self.piece.statement.body else { return Ok(Vec::new()) };
        let table = self.piece.table();
        let mut statements = Vec::new();
        let keeps_ignore = self.keeps_ignore();
        if alter.ignore && !keeps_ignore {
            statements.extend(self.delete_duplicates(target.unwrap_or(&table)).map(|text| (text, 0)));
        }
        let ignore = if keeps_ignore { "IGNORE " } else { "" };
        let guard = if alter.if_exists { "/*M! IF EXISTS */ " } else { "" };
        let head = format!("ALTER {ignore}TABLE {guard}{table}");

        let Clauses { mut earlier, mut main, mut later, last } = self.clauses()?;
        let new_name = self.piece.renamed_to().filter(|_| last.is_empty());
        let later_head = format!("ALTER {ignore}TABLE {guard}{}", new_name.as_ref().unwrap_or(&table));
        for (old_name, column) in self.columns_that_join_keys() {
            // No two clauses of a statement may change one column.
            let sets =
                |it: &Change| matches!(it, Change::SetDefault { column, .. } if column.eq_ignore_ascii_case(old_name));
            let is_changed = old_name != column.name || self.piece.alter_changes().any(sets);
            // TiDB adds no key on a column that the same statement changes.
            let has_key = self.before.iter().flat_map(|it| &it.indexes).any(|key| has(key, old_name));
            let clauses = match (is_changed, self.servers.is_to_tidb() && !has_key) {
                (true, _) => &mut later,
                (false, true) => &mut earlier,
                (false, false) => &mut main,
            };
            clauses.insert(0, self.redefine(&column.name, column)?);
        }
        let plain = |text| (text, 0);
        let mut texts: Vec<_> =
            first.into_iter().chain(self.remove_auto_increment()?).chain(earlier).map(plain).collect();
        let mut corrections = Vec::new();
        match joined(&main) {
            text if text.is_empty() => {}
            text if self.servers.is_to_tidb() => {
                let whole = self.piece.sibling(&format!("{head} {text}"))?;
                let whole = self.with_foreign_keys(&whole, target)?.unwrap_or(whole);
                let corrected = self.corrected(&whole)?;
                let changes = self.whole_or_steps(&corrected)?;
                texts.extend(corrected.earlier.into_iter().map(plain).chain(changes));
                corrections = corrected.later;
            }
            text => {
                texts.extend(self.with_implicit_effects(&head, &text, target)?.map(|first| (first, 1)));
                texts.push((text, 0));
            }
        }
        statements.extend(texts.into_iter().map(|(text, n_fallbacks)| (format!("{head} {text}"), n_fallbacks)));
        let later = corrections.into_iter().chain(later.into_iter().chain(last).map(plain));
        statements.extend(later.map(|(text, n_fallbacks)| (format!("{later_head} {text}"), n_fallbacks)));
        Ok(statements)
    }

    /// For MySQL and MariaDB: the clauses with what the source has done by itself, if they need that. The clauses as they
    /// are remain the fallback: a table that the user has created may lack a key, or another table may have the name.
    fn with_implicit_effects(
        &mut self,
        head: &str,
        clauses: &str,
        target: Option<&TableName>,
    ) -> Result<Option<String>, Refusal> {
        let named = self.with_foreign_keys(&self.piece.sibling(&format!("{head} {clauses}"))?, target)?;
        let mut all = self.drops_of_replaced_keys();
        let is_same = all.is_empty() && named.is_none();
        all.push(named.map_or_else(|| clauses.to_owned(), |piece| piece.text_of_clauses()));
        Ok((!is_same).then(|| joined(&all)))
    }

    /// Translates a clause that is written in the source's SQL, but is not in its statement.
    pub(super) fn extra_clause(&mut self, clause: &str) -> Result<String, Refusal> {
        let piece = self.piece.printed_sibling(&format!("ALTER TABLE {} {clause}", self.piece.table()))?;
        let mut rewrite = Rewrite::new(self.servers, self.policy, &piece, self.before, self.after);
        let clauses = rewrite.clauses()?;
        self.warnings.append(&mut rewrite.warnings);
        Ok(joined(&clauses.main))
    }

    fn clauses(&mut self) -> Result<Clauses, Refusal> {
        let all = self.piece.clauses();
        self.table_options(all.iter().filter(|it| matches!(it.change, Change::Options(_))).map(|it| it.run.clone()))?;
        let mut clauses = Clauses::default();
        for clause in all {
            self.clause(clause, &mut clauses)?;
            clauses.main.push(self.editor.text(clause.run.clone()));
        }
        clauses.main.extend(self.shrunk_unique_keys()?);
        Ok(clauses)
    }

    /// MySQL takes a dropped column out of a unique key. MariaDB refuses that, so there the key is dropped and added.
    fn shrunk_unique_keys(&mut self) -> Result<Vec<String>, Refusal> {
        let applies = self.servers.is_to_mariadb() && self.servers.source.product != self.servers.target.product;
        let (Some(before), Some(after), true) = (self.before, self.after, applies) else { return Ok(Vec::new()) };
        let mut clauses = Vec::new();
        for key in before.unique_keys() {
            let loses_column =
                before.columns.iter().any(|it| has(key, &it.name) && self.piece.column_name_after(&it.name).is_none());
            let is_named = |change: &Change| matches!(change, Change::RenameIndex { from, .. } if from.eq_ignore_ascii_case(&key.name));
            let stays =
                !self.is_dropped(key) && !self.piece.alter_changes().any(is_named) && self.missing_kind(key).is_none();
            let is_shrunk = |kept: &&Index| kept.parts.len() < key.parts.len();
            if let Some(kept) = after.index(&key.name).filter(is_shrunk).filter(|_| loses_column && stays) {
                clauses.push(format!("DROP INDEX {}", quote_identifier(&key.name)));
                clauses.push(self.extra_clause(&format!("ADD {}", print::index(kept)))?);
            }
        }
        Ok(clauses)
    }

    /// Edits a clause, and adds the further clauses that it needs.
    fn clause(&mut self, clause: &AlterClause, out: &mut Clauses) -> Result<(), Refusal> {
        let (servers, run) = (self.servers, clause.run.clone());
        match &clause.change {
            Change::AddColumn { def, .. } => self.add_column(def, out)?,
            Change::AddList { elements, if_not_exists } => {
                for listed in elements {
                    match &listed.element {
                        Element::Column(def) => self.add_column(def, out)?,
                        Element::Constraint(constraint) => self.constraint(constraint, listed.run.clone())?,
                    }
                }
                let texts: Vec<String> = elements.iter().map(|it| self.editor.text(it.run.clone())).collect();
                if !if_not_exists && (servers.is_to_tidb() || texts.iter().any(String::is_empty)) {
                    out.main.extend(texts.iter().filter(|it| !it.is_empty()).map(|text| format!("ADD {text}")));
                    self.editor.remove(run);
                }
            }
            Change::AddConstraint(constraint) => self.add_constraint(constraint, run)?,
            Change::NotModelled if self.editor.is(run.start + 1, &["VECTOR"]) => {
                self.add_constraint(&Constraint::Other, run)?
            }
            Change::ModifyColumn { def, .. } => self.change_column(def, &def.column.name, out)?,
            Change::ChangeColumn { def, old, .. } => self.change_column(def, old, out)?,
            Change::RenameColumn { from, to } if servers.target_lacks(Feature::RenameColumn) => {
                if let Some(column) = self.column_after(to) {
                    let text = self.redefine(from, column)?;
                    self.editor.replace(run, text);
                }
            }
            Change::SetDefault { column, value: Some(_) } => self.set_default(column, run)?,
            Change::SetVisibility { column, .. }
                if servers.is_to_mariadb() || servers.target_lacks(Feature::InvisibleColumn) =>
            {
                self.warn(format!("the visibility of column `{column}` does not change"));
                self.editor.remove(run);
            }
            Change::DropConstraint { name }
                if self.before.and_then(|table| self.missing_kind(table.key_of_constraint(name)?)).is_some() =>
            {
                self.editor.remove(run);
            }
            Change::DropIndex { name, .. }
            | Change::RenameIndex { from: name, .. }
            | Change::IndexVisibility { name, .. }
                if self.before.and_then(|table| self.missing_kind(table.index(name)?)).is_some() =>
            {
                self.editor.remove(run);
            }
            Change::IndexVisibility { name, visible } => {
                let word = self.visibility_words().map(|words| if *visible { words.0 } else { words.1 });
                if word.is_none() || servers.source.product != servers.target.product {
                    let text = word.map(|word| format!("ALTER INDEX {} {word}", quote_identifier(name)));
                    self.editor.replace(run, text.unwrap_or_default());
                }
            }
            // A statement of its own that finds nothing to drop is no error.
            Change::DropConstraint { name } if clause.is_guarded() && !servers.is_to_mariadb() => {
                self.editor.remove(run);
                let kinds =
                    [("FOREIGN KEY", self.before.is_none()), ("CONSTRAINT", !servers.target_lacks(Feature::Check))];
                let possible = kinds.into_iter().filter(|(_, is_possible)| *is_possible);
                out.earlier.extend(possible.map(|(kind, _)| format!("DROP {kind} {}", quote_identifier(name))));
                // There DROP CONSTRAINT does not find a unique key.
                let needs_index =
                    self.before.is_none() && (servers.is_to_tidb() || servers.target_lacks(Feature::Check));
                out.earlier.extend(needs_index.then(|| format!("DROP INDEX {}", quote_identifier(name))));
            }
            Change::DropConstraint { name } => self.drop_constraint(name, run, out),
            Change::Check => self.change_check(run),
            // MySQL takes the last conversion. TiDB overlooks one to the collation that the table had.
            Change::ConvertCharset { .. } if servers.is_to_tidb() && self.has_conversion_behind(clause) => {
                self.editor.remove(run);
            }
            Change::ConvertCharset { charset, collation } => {
                self.convert((charset.as_deref(), collation.as_deref()), run, out)?
            }
            Change::Partition(change) => self.partitions(change, run)?,
            Change::Hint if servers.source.product != servers.target.product => self.editor.remove(run),
            Change::Inert
                if servers.is_to_tidb() && self.editor.is(run.start, &["FORCE", "ENABLE", "DISABLE", "ORDER"]) =>
            {
                self.leave_out_clause(run);
            }
            Change::Inert if self.editor.is(run.start, &["SECONDARY_LOAD", "SECONDARY_UNLOAD"]) => {
                self.leave_out_clause(run)
            }
            Change::DropForeignKey { name } if self.before.is_some_and(|table| table.foreign_key(name).is_none()) => {
                self.warn(format!(
                    "no foreign key `{name}` is known; if the target has it under another name, drop it there"
                ));
            }
            Change::RenameTable { .. } => self.rename_table(run, out),
            Change::DropColumn { .. }
            | Change::RenameColumn { .. }
            | Change::SetDefault { .. }
            | Change::SetVisibility { .. }
            | Change::DropIndex { .. }
            | Change::DropPrimaryKey
            | Change::DropForeignKey { .. }
            | Change::RenameIndex { .. }
            | Change::Options(_)
            | Change::Ttl { .. }
            | Change::Hint
            | Change::Inert
            | Change::NotModelled => {}
        }
        Ok(())
    }

    /// See [`Piece::may_lose_foreign_keys`](crate::Piece::may_lose_foreign_keys).
    fn rename_table(&mut self, run: Range<usize>, out: &mut Clauses) {
        if self.piece.clauses().len() == 1 || self.before.is_none_or(|table| table.foreign_keys.is_empty()) {
            return;
        }
        let is_old_mysql = !self.servers.is_to_tidb() && self.servers.target_lacks(Feature::RenameColumn);
        match (self.piece.may_lose_foreign_keys(), self.servers.is_to_mariadb() || is_old_mysql) {
            (true, false) => self.warn(
                "the source has dropped the foreign keys if this ALTER has copied the table; the target keeps them",
            ),
            (false, true) => {
                out.last.push(self.editor.text(run.clone()));
                self.editor.remove(run);
            }
            (true, true) | (false, false) => {}
        }
    }

    fn add_column(&mut self, def: &ColumnDef, out: &mut Clauses) -> Result<(), Refusal> {
        self.column(def, None)?;
        self.separate_constraints(def, out);
        if let Some(run) = self.find_attribute(def, &["GENERATED", "AS"]).filter(|_| self.servers.is_to_tidb())
            && self.editor.is(run.end - 1, &["STORED", "PERSISTENT"])
        {
            self.warn(format!("the generated column `{}` is VIRTUAL instead of STORED", def.column.name));
            self.editor.replace(run.end - 1..run.end, "VIRTUAL");
        }
        out.later.extend(self.default_of_added(def)?);
        Ok(())
    }

    fn change_column(&mut self, def: &ColumnDef, old: &str, out: &mut Clauses) -> Result<(), Refusal> {
        let old = self.before.and_then(|table| table.column(old)).map(|(_, column)| column);
        if let Some(old) = old.filter(|old| self.cannot_convert_any(old, &def.column)) {
            return Err(Refusal::Unsupported(self.cannot_convert(&old.name)));
        }
        self.column(def, old)?;
        self.column_default(def);
        self.separate_constraints(def, out);
        Ok(())
    }

    /// TiDB takes no key or check inside the definition of an added or changed column.
    fn separate_constraints(&mut self, def: &ColumnDef, out: &mut Clauses) {
        let name = quote_identifier(&def.column.name);
        for run in def.attribute_runs.iter().filter(|_| self.servers.is_to_tidb()) {
            let text = self.editor.text(run.clone());
            let (clause, rest) = match self.editor.word(run.start).as_str() {
                _ if text.is_empty() => continue,
                "PRIMARY" | "KEY" => (format!("ADD PRIMARY KEY ({name})"), "NOT NULL"),
                "UNIQUE" => (format!("ADD UNIQUE ({name})"), ""),
                "CONSTRAINT" | "CHECK" => (format!("ADD {text}"), ""),
                "REFERENCES" if self.servers.leaves_mariadb() => (format!("ADD FOREIGN KEY ({name}) {text}"), ""),
                _ => continue,
            };
            out.main.push(clause);
            self.editor.replace(run.clone(), rest);
        }
    }

    fn add_constraint(&mut self, constraint: &Constraint, run: Range<usize>) -> Result<(), Refusal> {
        self.constraint(constraint, run.start + 1..run.end)?;
        if self.editor.text(run.start + 1..run.end).is_empty() {
            self.editor.remove(run);
        }
        Ok(())
    }

    fn set_default(&mut self, name: &str, run: Range<usize>) -> Result<(), Refusal> {
        let Some(set) = self.editor.find(run.clone(), &["SET"]) else { return Ok(()) };
        let column = self.column_after(name);
        let data_type = column.map(|column| self.type_in_target(self.after, column));
        match (self.default_in_target(name, set + 2..run.end, data_type.as_ref()), column) {
            // Only MariaDB takes it in this clause.
            (Some(value), Some(column)) if value.starts_with("CURRENT_TIMESTAMP") && !self.servers.is_to_mariadb() => {
                let text = self.redefine(name, column)?;
                self.editor.replace(run, text);
            }
            (Some(value), _) => self.editor.replace(set + 2..run.end, value),
            (None, Some(column)) if column.nullable => self.editor.replace(set + 2..run.end, "NULL"),
            (None, _) => self.editor.replace(set..run.end, "DROP DEFAULT"),
        }
        Ok(())
    }

    /// In TiDB, DROP CONSTRAINT means only checks. MySQL 5.7 does not know it.
    fn drop_constraint(&mut self, name: &str, run: Range<usize>, out: &mut Clauses) {
        // MariaDB ignores this clause for a foreign key if it copies the table. MySQL refuses a name that a unique key has, too.
        let is_foreign_key = self.before.is_some_and(|table| table.foreign_key(name).is_some());
        if !is_foreign_key && !self.servers.is_to_tidb() && !self.servers.target_lacks(Feature::Check) {
            return;
        }
        let [foreign_key, index] =
            ["FOREIGN KEY", "INDEX"].map(|kind| format!("DROP {kind} {}", quote_identifier(name)));
        match self.before {
            _ if is_foreign_key => self.editor.replace(run, foreign_key),
            Some(table) if table.key_of_constraint(name).is_some() => self.editor.replace(run, index),
            Some(_) => self.change_check(run),
            // It may be any of them. A statement that finds nothing to drop is no error.
            None if self.piece.clauses().len() == 1 => {
                out.later.extend([foreign_key, index]);
                self.change_check(run);
            }
            None => {
                out.main.extend([foreign_key, index]);
                self.change_check(run);
            }
        }
    }

    fn change_check(&mut self, run: Range<usize>) {
        if self.servers.is_to_mariadb() && self.editor.is(run.start, &["DROP"]) {
            self.editor.replace(run.start + 1..run.start + 2, "CONSTRAINT IF EXISTS");
        } else if self.servers.is_to_mariadb() || self.servers.target_lacks(Feature::Check) {
            self.leave_out_clause(run);
        }
    }

    fn has_conversion_behind(&self, clause: &AlterClause) -> bool {
        let mut behind = self.piece.clauses().iter().filter(|it| it.run.start > clause.run.start);
        behind.any(|it| matches!(it.change, Change::ConvertCharset { .. }))
    }

    fn convert(
        &mut self,
        said: (Option<&str>, Option<&str>),
        run: Range<usize>,
        out: &mut Clauses,
    ) -> Result<(), Refusal> {
        if let Some((old, _)) = self.kept_columns().find(|(old, new)| self.cannot_convert_any(old, new)) {
            return Err(Refusal::Unsupported(self.cannot_convert(&old.name)));
        }
        let old = self.before.and_then(|table| self.table_collation(table));
        if let Some(collation) = self.collation_to_write(said, old.as_deref())? {
            // A conversion spares no column, so all become binary if a key needs that.
            let of_keys = self.any_key_collation();
            self.editor.replace(run, format!("CONVERT TO {}", charset_clause(of_keys.as_ref().unwrap_or(&collation))));
            match of_keys {
                Some(binary) if self.servers.is_to_tidb() => self.warn(describe(&collation, &binary)),
                Some(_) => out.later.push(self.restore_collations()?),
                None => {}
            }
        }
        // MariaDB would also convert JSON columns, which are text there. They are BLOBs meanwhile.
        if self.servers.is_to_mariadb()
            && self.servers.source.product != self.servers.target.product
            && self.after.is_some()
        {
            out.earlier.extend(self.retype_json(self.before, &DataType::LongBlob)?);
            out.later.extend(self.retype_json(self.after, &DataType::Json)?);
        }
        // The source makes a TEXT larger when its characters grow. TiDB does not.
        let Some(after) = self.after.filter(|_| self.servers.is_to_tidb()) else { return Ok(()) };
        for column in &after.columns {
            let size = |table, column| self.type_in_target(table, column).max_text_bytes();
            let old = self.before.and_then(|table| table.column(&column.name));
            if old.is_some_and(|(_, old)| size(self.before, old) < size(self.after, column)) {
                out.later.push(self.redefine(&column.name, column)?);
            }
        }
        Ok(())
    }

    /// The clauses that give the table and each text column its own collation again.
    fn restore_collations(&mut self) -> Result<String, Refusal> {
        let mut clauses = Vec::new();
        for column in self.after.into_iter().flat_map(|table| &table.columns) {
            if let Some(own) = self.column_collation(self.after, column) {
                clauses.push(self.redefine(&column.name, &Column { collation: Some(own), ..column.clone() })?);
            }
        }
        let default = self.after.and_then(|table| self.table_collation(table));
        clauses.extend(default.map(|own| format!("DEFAULT {}", charset_clause(&self.in_target(&own, None)))));
        Ok(joined(&clauses))
    }

    /// The clauses that give all JSON columns of the table a type.
    fn retype_json(&mut self, table: Option<&Table>, to: &DataType) -> Result<Option<String>, Refusal> {
        let mut clauses = Vec::new();
        for column in table.iter().flat_map(|table| &table.columns).filter(|it| it.data_type == DataType::Json) {
            clauses.push(self.redefine(&column.name, &Column { data_type: to.clone(), ..column.clone() })?);
        }
        Ok((!clauses.is_empty()).then(|| joined(&clauses)))
    }

    /// The clause that takes AUTO_INCREMENT from a column before a generated column begins to use it.
    fn remove_auto_increment(&mut self) -> Result<Option<String>, Refusal> {
        let loses =
            |it: &&Column| self.loses_auto_increment(self.after, it) && !self.loses_auto_increment(self.before, it);
        let column = self.before.and_then(|table| table.columns.iter().find(loses));
        column.map(|column| self.redefine(&column.name, column)).transpose()
    }

    /// A CHANGE that gives the column `name` this definition.
    fn redefine(&mut self, name: &str, column: &Column) -> Result<String, Refusal> {
        let definition = print::column(&Column { left_out: false, charset_guessed: false, ..column.clone() });
        self.extra_clause(&format!("CHANGE {} {definition}", quote_identifier(name)))
    }

    /// Each column that the statement does not drop, before and after it.
    pub(super) fn kept_columns(&self) -> impl Iterator<Item = (&'a Column, &'a Column)> {
        let old = self.before.into_iter().flat_map(|table| &table.columns);
        old.filter_map(|old| Some((old, self.column_after(self.piece.column_name_after(&old.name)?)?)))
    }

    fn column_after(&self, name: &str) -> Option<&'a Column> {
        self.after?.column(name).map(|(_, column)| column)
    }

    pub(super) fn leave_out_clause(&mut self, run: Range<usize>) {
        self.warn(format!("{} has no meaning in the target and is left out", self.editor.text(run.clone())));
        self.editor.remove(run);
    }
}

/// Partitioning follows the other clauses without a comma.
fn joined(clauses: &[String]) -> String {
    let mut text = String::new();
    for clause in clauses.iter().filter(|clause| !clause.is_empty()) {
        let first = clause.split_whitespace().next().unwrap_or_default().to_ascii_uppercase();
        text.push_str(match first.as_str() {
            _ if text.is_empty() => "",
            "PARTITION" | "REMOVE" => " ",
            _ => ", ",
        });
        text.push_str(clause);
    }
    text
}
