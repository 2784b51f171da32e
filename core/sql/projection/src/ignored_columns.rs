//! The compiled rules of one source, and the conditions that its tables must meet.
//!
//! The rules are the task's `ignore-columns`, which keep columns out of the target. A rule's
//! `columns` must exist, so that a misspelling or a rename cannot let values through unnoticed; its
//! `optional-columns` need not.

use std::borrow::Cow;

use dm_ddl::{
    ParseContext, Piece, SqlMode,
    table::{Table, parse_create},
};
use dm_model::{TableName, error::Chain};
use dm_rules::{CaseSensitivity, Regexes, pattern::Pattern};

use crate::{Error, Projection, Rule, rewrite::Rewrite};

/// The compiled `ignore-columns` of one source. All matching rules apply to a table. The default
/// has no rule.
#[derive(Debug, Clone, Default)]
pub struct IgnoredColumns {
    rules: Vec<CompiledRule>,
}

#[derive(Debug, Clone)]
struct CompiledRule {
    schema: Pattern,
    table: Pattern,
    rule: Rule,
}

impl CompiledRule {
    fn matches(&self, table: &TableName) -> bool {
        self.schema.matches(&table.schema) && self.table.matches(&table.table)
    }
}

impl IgnoredColumns {
    /// Compiles the rules within the size limit of `regexes`.
    ///
    /// # Errors
    /// A rule has an invalid pattern, or names no column.
    pub fn compile(
        rules: &[Rule],
        case: CaseSensitivity,
        regexes: &mut Regexes,
    ) -> Result<Self, Error> {
        let compile = |rule: &Rule| {
            let invalid = |reason| Error::Rule { rule: rule.to_string(), reason };
            if rule.names().next().is_none()
                || rule.names().any(|name| name.is_empty() || name.contains('*'))
            {
                return Err(invalid("it must list exact column names".to_owned()));
            }

            let mut pattern = |key: &str, text: &str| {
                Pattern::compile(text, case, regexes)
                    .map_err(|error| invalid(format!("`{key}`: {}", Chain(&error))))
            };
            let schema = pattern("schema-pattern", &rule.schema_pattern)?;

            Ok(CompiledRule {
                schema,
                table: pattern("table-pattern", &rule.table_pattern)?,
                rule: rule.clone(),
            })
        };

        Ok(Self { rules: rules.iter().map(compile).collect::<Result<_, _>>()? })
    }

    /// Whether there is no rule.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// The projection of a source table.
    pub fn of(&self, table: &TableName) -> Projection {
        Projection { names: self.matching(table).flat_map(Rule::names).collect() }
    }

    /// Checks the list of all migrated tables before they are copied. `gone` are the tables that
    /// the copy had planned, and that are no longer in this list.
    ///
    /// # Errors
    /// A table with `columns` is missing, so its rows may be among those of `tables` under another
    /// name.
    pub fn check_list(&self, tables: &[&TableName], gone: &[&TableName]) -> Result<(), Error> {
        for required in self.rules.iter().filter(|it| !it.rule.columns.is_empty()) {
            if let Some(table) = gone.iter().find(|table| required.matches(table)) {
                return Err(Error::TableGone { table: TableName::clone(table) });
            }
            if !tables.iter().any(|table| required.matches(table)) {
                return Err(Error::NoTable { rule: required.rule.to_string() });
            }
        }
        Ok(())
    }

    /// Checks a table that is about to be created or copied, and whose earlier DDL is therefore
    /// unknown.
    ///
    /// # Errors
    /// It lacks one of `columns`, which may have been misspelled or renamed; and as
    /// [`check_table`](Self::check_table).
    pub fn check_new_table(&self, name: &TableName, table: &Table) -> Result<(), Error> {
        let is_missing = |column: &&String| {
            table
                .columns
                .iter()
                .all(|existing| existing.name.to_lowercase() != column.to_lowercase())
        };
        match self.matching(name).flat_map(|rule| &rule.columns).find(is_missing) {
            Some(column) => Err(Error::NoColumn { table: name.clone(), column: column.clone() }),
            None => self.check_table(name, table),
        }
    }

    /// Checks that the table can be migrated without the ignored columns.
    ///
    /// # Errors
    /// Its row key, a foreign key, its partitioning or a migrated column depends on one, or no
    /// column is left.
    pub fn check_table(&self, name: &TableName, table: &Table) -> Result<(), Error> {
        self.check_foreign_keys(name, table)?;
        let projection = self.of(name);
        let Some(first) = projection.ignored_in(table).next() else { return Ok(()) };
        let needed = |column, reason| Err(Error::Needed { table: name.clone(), column, reason });

        // A copy splits the table by one of these keys, and stores the bounds of the chunks in the
        // target.
        for key in table.primary_key().into_iter().chain(table.identity_indexes().next()) {
            if let Some(column) = projection.used_by_index(key) {
                return needed(
                    column,
                    format!("it is part of key `{}`, which identifies the rows", key.name),
                );
            }
        }

        if let Some(column) = projection.used_by(&table.partitioning(), SqlMode::default()) {
            return needed(column, "the table is partitioned by it".to_owned());
        }

        let kept = || table.columns.iter().filter(|column| !projection.ignores(&column.name));
        for derived in kept() {
            let mut expressions =
                derived.generated.iter().map(|it| &it.expression).chain(&derived.default);
            if let Some(column) =
                expressions.find_map(|sql| projection.used_by(sql, SqlMode::default()))
            {
                return Err(Error::Derived {
                    table: name.clone(),
                    column,
                    derived: derived.name.clone(),
                });
            }
        }

        if kept().all(|column| column.generated.is_some()) {
            return needed(first.to_owned(), "no column would be left".to_owned());
        }

        Ok(())
    }

    /// Checks that the rules for table `to` ignore every column that those for `from` ignore. If
    /// the definition `table` is known, only the columns that it has count.
    ///
    /// # Errors
    /// A column is ignored only in `from`.
    pub fn check_covers(
        &self,
        from: &TableName,
        to: &TableName,
        table: Option<&Table>,
    ) -> Result<(), Error> {
        let exists = |name: &&String| {
            table.is_none_or(|table| {
                table.columns.iter().any(|column| column.name.to_lowercase() == **name)
            })
        };
        self.of(from).names.difference(&self.of(to).names).find(exists).map_or(Ok(()), |column| {
            Err(Error::Exposed {
                table: from.clone(),
                column: column.clone(),
                new_name: format!("{to}.`{column}`"),
            })
        })
    }

    /// The output of SHOW CREATE TABLE without the ignored columns.
    ///
    /// # Errors
    /// The statement cannot be parsed; and as [`check_new_table`](Self::check_new_table).
    pub fn create_sql<'a>(&self, name: &TableName, sql: &'a str) -> Result<Cow<'a, str>, Error> {
        if self.is_empty() {
            return Ok(sql.into());
        }

        let unreadable = |error: dm_ddl::Error| Error::Statement {
            table: name.clone(),
            reason: error.to_string(),
        };
        let projection = self.of(name);
        let (_, _, table) = parse_create(sql, SqlMode::default()).map_err(unreadable)?;
        self.check_new_table(name, &table)?;

        if projection.ignored_in(&table).next().is_none() {
            return Ok(sql.into());
        }

        let piece = Piece::verbatim(sql, &ParseContext::default()).map_err(unreadable)?;
        let rewritten = Rewrite::new(&projection, &piece, None, Some(&table)).finish();

        Ok(rewritten
            .and_then(|it| it.ok_or(dm_ddl::Error::Empty))
            .map_err(unreadable)?
            .text()
            .to_owned()
            .into())
    }

    /// Refuses to ignore a column on either side of a foreign key. Cascades find their rows by
    /// these columns, and a child row would reveal the values of its parent's ignored column.
    fn check_foreign_keys(&self, child: &TableName, table: &Table) -> Result<(), Error> {
        for key in &table.foreign_keys {
            for (table, columns) in
                [(child.clone(), &key.columns), (key.parent(child), &key.parent_columns)]
            {
                let projection = self.of(&table);
                if let Some(column) = columns.iter().find(|it| projection.ignores(it)).cloned() {
                    return Err(Error::Needed {
                        table,
                        column,
                        reason: format!("a foreign key of {child} uses it"),
                    });
                }
            }
        }

        Ok(())
    }

    fn matching(&self, table: &TableName) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(|it| it.matches(table)).map(|it| &it.rule)
    }
}
