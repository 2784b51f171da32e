//! Inverts the block-allow list and the routes of a task, for its reverse task.
//!
//! The reverse task covers a name of the target if and only if the task maps a covered name of the
//! source to it, and routes it back to that name. This includes tables and databases that do not
//! exist yet. There are two exceptions: foreign objects, which exist in the target without having
//! come from the task, stay out; and if a route renames `a` to `b`, then `b` leads back to `a`,
//! even though the task would also have covered a new `b`.
//!
//! For example, a task with `do-dbs: [a]` and a route from `a` to `b` has a reverse task with
//! `do-dbs: [b]` and a route from `b` to `a`. A name is *covered* if the block-allow list selects
//! it, and *vacated* if a route has renamed its database or table.

mod patterns;

use std::collections::{BTreeMap, BTreeSet};

use dm_model::{NameRule, TableName, quoting::quote_identifier};
use dm_rules::{
    CaseSensitivity,
    block_allow::{self, BlockAllowList, TablePattern},
    pattern::{escape, literal},
    route::{self, Router},
};

use self::patterns::{Matcher, table_pattern};

/// Which tables a task covers, and their names in its target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coverage {
    pub list: block_allow::Rule,
    pub routes: Vec<route::Rule>,
    pub case: CaseSensitivity,
}

/// What exists in a server, without meta schemas.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    pub databases: BTreeSet<String>,
    pub tables: BTreeSet<TableName>,
    /// `lower_case_table_names = 1`.
    pub lowers_names: bool,
}

/// The rules of a reverse task. All names are those of the target.
#[derive(Debug, Clone)]
pub struct Inverse {
    pub coverage: Coverage,
    /// The quoted names of the foreign databases and tables.
    pub foreign: Vec<String>,
    /// Databases whose counterpart in the source also has other tables, which a DROP DATABASE would
    /// destroy.
    pub partial_databases: Vec<String>,
}

/// Why no block-allow list and routes describe reverse replication.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotInvertible {
    #[error("the task merges several sources, databases or tables into {target}")]
    Merge { target: String },
    #[error("the route for `{pattern}` has a pattern that may match several names")]
    OpenRoute { pattern: String },
    #[error("a route adds a column to the tables of {target}")]
    Extracted { target: String },
    #[error(
        "the task's patterns cannot select {name} in the target without selecting other tables"
    )]
    Overlap { name: String },
    #[error("the task's rules are not valid: {reason}")]
    Invalid { reason: String },
}

type Result<T> = std::result::Result<T, NotInvertible>;

/// The rules that lead from `target` back to `source`.
///
/// # Errors
/// The rules cannot be inverted exactly.
pub fn invert(task: &Coverage, source: &Catalog, target: &Catalog) -> Result<Inverse> {
    let case = if target.lowers_names { CaseSensitivity::Insensitive } else { task.case };
    let mapping = Mapping::of(task, source, target.lowers_names)?;
    let mut coverage =
        Coverage { list: mapping.list(&task.list, Matcher(case))?, routes: mapping.routes(), case };
    let foreign = mapping.exclude_foreign(&mut coverage, target)?;

    let (list, router) = coverage.compile()?;
    for (from, to) in &mapping.databases {
        if !list.allows_schema(to) || router.route_schema(to)? != *from {
            return Err(NotInvertible::Overlap { name: quote_identifier(to) });
        }
    }

    for (from, to) in &mapping.tables {
        if !list.allows_table(to) || router.route_table(to, "")?.table != *from {
            return Err(NotInvertible::Overlap { name: to.to_string() });
        }
    }

    let mut partial_databases = Vec::new();
    for database in mapping.target_databases() {
        let origin = router.route_schema(database)?;
        let is_elsewhere = |table| mapping.tables.get(table).is_none_or(|to| to.schema != database);
        if source.tables.iter().any(|table| table.schema == origin && is_elsewhere(table)) {
            partial_databases.push(database.to_owned());
        }
    }

    Ok(Inverse { coverage, foreign, partial_databases })
}

/// A list without routes that selects what any of `inverses` selects in `target`. It may select
/// more of the names that do not exist yet, and never fewer.
///
/// # Errors
/// The rules are not valid.
pub fn unite(inverses: &[Inverse], target: &Catalog) -> Result<Inverse> {
    let coverages = || inverses.iter().map(|inverse| &inverse.coverage);
    let mut union = Coverage { case: CaseSensitivity::Sensitive, ..Coverage::default() };
    if coverages().any(|coverage| coverage.case == CaseSensitivity::Insensitive) {
        union.case = CaseSensitivity::Insensitive;
    }
    if coverages().all(|coverage| !coverage.list.do_dbs.is_empty()) {
        let patterns: BTreeSet<&String> = coverages().flat_map(|it| &it.list.do_dbs).collect();
        union.list.do_dbs = patterns.into_iter().cloned().collect();
    }

    let lists: Vec<_> = coverages().map(Coverage::compile).collect::<Result<_>>()?;
    let (wide, _) = union.compile()?;
    let has_database = |name: &str| lists.iter().any(|(list, _)| list.allows_schema(name));
    for database in &target.databases {
        if wide.allows_schema(database) && !has_database(database) {
            let others = target.databases.iter().map(String::as_str);
            union.list.except_dbs.push(Matcher(union.case).database_among(database, others));
        }
    }

    for table in &target.tables {
        if has_database(&table.schema) && !lists.iter().any(|(list, _)| list.allows_table(table)) {
            let pattern = Matcher(union.case).table_among(table, target.tables.iter());
            union.list.except_tables.push(pattern);
        }
    }

    Ok(Inverse { coverage: union, foreign: Vec::new(), partial_databases: Vec::new() })
}

impl Coverage {
    fn compile(&self) -> Result<(BlockAllowList, Router)> {
        Ok((
            BlockAllowList::compile(&self.list, self.case)?,
            Router::compile(&self.routes, self.case)?,
        ))
    }
}

impl From<dm_rules::Error> for NotInvertible {
    fn from(error: dm_rules::Error) -> Self {
        Self::Invalid { reason: error.to_string() }
    }
}

/// The target's name of each covered name that exists in the source or has a route. Any other keeps
/// its name.
struct Mapping {
    databases: BTreeMap<String, String>,
    tables: BTreeMap<TableName, TableName>,
}

impl Mapping {
    fn of(task: &Coverage, source: &Catalog, lowers_names: bool) -> Result<Self> {
        let task = &Coverage { routes: without_star_routes(&task.routes), ..task.clone() };
        let (list, router) = task.compile()?;
        let mut databases = source.databases.clone();
        let mut tables = source.tables.clone();
        let matcher = Matcher(task.case);

        for rule in &task.routes {
            for database in routed_databases(task, rule, source)?
                .into_iter()
                .filter(|it| list.allows_schema(it))
            {
                let target = || quote_identifier(&rule.target_schema);
                if rule.extract_table.is_some()
                    || rule.extract_schema.is_some()
                    || rule.extract_source.is_some()
                    || rule.shard_column.is_some()
                {
                    return Err(NotInvertible::Extracted { target: target() });
                }

                let is_redundant = rule.target_table.is_empty()
                    && router.route_schema(&database)? == rule.target_schema;
                if let Some(table) = literal(&rule.table_pattern) {
                    let table = TableName::new(database.as_str(), table);
                    if !source.tables.iter().any(|it| matcher.is_same_table(it, &table)) {
                        tables.insert(table);
                    }
                } else if !is_redundant {
                    let pattern = format!("{}.{}", rule.schema_pattern, rule.table_pattern);
                    return Err(NotInvertible::OpenRoute { pattern });
                }

                databases.insert(database);
            }
        }

        let stored = |name: String| if lowers_names { NameRule::MySql.fold(&name) } else { name };
        let mut mapping = Self { databases: BTreeMap::new(), tables: BTreeMap::new() };
        for database in databases.into_iter().filter(|it| list.allows_schema(it)) {
            let to = stored(router.route_schema(&database)?);
            mapping.databases.insert(database, to);
        }

        for table in tables.into_iter().filter(|it| list.allows_table(it)) {
            let to = router.route_table(&table, "")?.table;
            mapping.tables.insert(table, TableName::new(stored(to.schema), stored(to.table)));
        }

        let merged = repeated(mapping.tables.values()).map(ToString::to_string);
        match merged.or_else(|| {
            repeated(mapping.databases.values()).map(|database| quote_identifier(database))
        }) {
            Some(target) => Err(NotInvertible::Merge { target }),
            None => Ok(mapping),
        }
    }

    fn renamed_databases(&self) -> impl Iterator<Item = (&String, &String)> {
        self.databases.iter().filter(|(from, to)| from != to)
    }

    fn renamed_tables(&self) -> impl Iterator<Item = (&TableName, &TableName)> {
        self.tables.iter().filter(|(from, to)| self.without_table_route(from) != **to)
    }

    fn without_table_route(&self, table: &TableName) -> TableName {
        TableName::new(self.databases.get(&table.schema).unwrap_or(&table.schema), &table.table)
    }

    fn target_databases(&self) -> BTreeSet<&str> {
        self.databases
            .values()
            .chain(self.tables.values().map(|it| &it.schema))
            .map(String::as_str)
            .collect()
    }

    fn routes(&self) -> Vec<route::Rule> {
        let of_database = |from: &str, to: &str| route::Rule {
            schema_pattern: escape(to),
            target_schema: from.to_owned(),
            ..route::Rule::default()
        };

        let tables = self.renamed_tables().map(|(from, to)| route::Rule {
            table_pattern: escape(&to.table),
            target_table: from.table.clone(),
            ..of_database(&from.schema, &to.schema)
        });

        self.renamed_databases().map(|(from, to)| of_database(from, to)).chain(tables).collect()
    }

    /// The task's list with the target's names.
    fn list(&self, task: &block_allow::Rule, matcher: Matcher) -> Result<block_allow::Rule> {
        // An `ignore` list has no effect beside its `do` list, and otherwise that of the `except`
        // list.
        let ignored_databases = if task.do_dbs.is_empty() { &task.ignore_dbs[..] } else { &[] };
        let ignored_tables = if task.do_tables.is_empty() { &task.ignore_tables[..] } else { &[] };
        let mut list = block_allow::Rule {
            do_dbs: task.do_dbs.clone(),
            except_dbs: ignored_databases.iter().chain(&task.except_dbs).cloned().collect(),
            do_tables: self.with_target_databases(&task.do_tables.iter(), matcher)?,
            except_tables: self.with_target_databases(
                &ignored_tables.iter().chain(&task.except_tables),
                matcher,
            )?,
            ..block_allow::Rule::default()
        };
        if list.do_tables.is_empty() && !task.do_tables.is_empty() {
            return Err(NotInvertible::Invalid {
                reason: "`do-tables` matches no table".to_owned(),
            });
        }

        self.rename_databases(&mut list, matcher);
        self.rename_tables(&mut list, matcher)?;

        Ok(list)
    }

    /// `patterns` with the target's database names. A pattern that matches a renamed database gets
    /// a copy for the new name. It fails if a wildcard matches only the new name and no *twin*, a
    /// pattern for the same tables, matches the old one.
    fn with_target_databases<'a>(
        &self,
        patterns: &(impl Iterator<Item = &'a TablePattern> + Clone),
        matcher: Matcher,
    ) -> Result<Vec<TablePattern>> {
        let mut renamed = Vec::new();
        for pattern in patterns.clone() {
            let has_twin = |database: &str| {
                patterns.clone().any(|other| {
                    other.tbl_name == pattern.tbl_name && matcher.matches(&other.db_name, database)
                })
            };

            let is_name = literal(&pattern.db_name).is_some();
            let mut stays = true;
            for (from, to) in self.renamed_databases() {
                match (
                    matcher.matches(&pattern.db_name, from),
                    matcher.matches(&pattern.db_name, to),
                ) {
                    (true, false) => {
                        renamed.push(TablePattern { db_name: escape(to), ..pattern.clone() })
                    }
                    (false, true) if !is_name && !has_twin(from) => {
                        return Err(NotInvertible::Overlap { name: quote_identifier(to) });
                    }
                    (false, true) => {}
                    (true, true) | (false, false) => continue,
                }

                stays &= !is_name;
            }

            renamed.extend(stays.then(|| pattern.clone()));
        }

        Ok(renamed)
    }

    /// Makes `list` select the new name of each renamed database, and no longer its vacated name.
    fn rename_databases(&self, list: &mut block_allow::Rule, matcher: Matcher) {
        let is_all = list.do_dbs.is_empty();
        let is_taken =
            |name: &str| self.renamed_databases().any(|(_, to)| matcher.is_same(to, name));
        list.except_dbs.retain(|pattern| !literal(pattern).is_some_and(|name| is_taken(&name)));

        for (from, _) in self.renamed_databases().filter(|(from, _)| !is_taken(from)) {
            list.do_dbs.retain(|pattern| {
                !literal(pattern).is_some_and(|name| matcher.is_same(&name, from))
            });
            if is_all || matcher.matches_any(&list.do_dbs, from) {
                list.except_dbs.push(escape(from));
            }
        }

        for (_, to) in self.renamed_databases() {
            if !is_all && !matcher.matches_any(&list.do_dbs, to) {
                list.do_dbs.push(escape(to));
            }
        }
    }

    /// Makes `list` select the new name of each renamed table, and no longer its vacated name.
    fn rename_tables(&self, list: &mut block_allow::Rule, matcher: Matcher) -> Result<()> {
        for (_, to) in self.renamed_tables() {
            let is_selected =
                list.do_dbs.is_empty() || matcher.matches_any(&list.do_dbs, &to.schema);
            if !is_selected {
                // Of this database, only the routed table is covered.
                if list.do_tables.is_empty() {
                    let whole = |db_name: &String| TablePattern {
                        db_name: db_name.clone(),
                        tbl_name: "*".to_owned(),
                    };
                    list.do_tables = list.do_dbs.iter().map(whole).collect();
                }

                let is_vacated =
                    self.databases.keys().any(|from| matcher.is_same(from, &to.schema));
                if is_vacated
                    || list.do_tables.iter().any(|it| matcher.matches(&it.db_name, &to.schema))
                {
                    return Err(NotInvertible::Overlap { name: to.to_string() });
                }

                list.do_dbs.push(escape(&to.schema));
            }

            list.except_tables.retain(|pattern| !matcher.names_table(pattern, to));
            if !list.do_tables.is_empty()
                && !list.do_tables.iter().any(|it| matcher.matches_table(it, to))
            {
                list.do_tables.push(table_pattern(to));
            }
        }

        for vacated in self.renamed_tables().map(|(from, _)| self.without_table_route(from)) {
            if !self.renamed_tables().any(|(_, to)| matcher.is_same_table(to, &vacated)) {
                list.except_tables.push(table_pattern(&vacated));
            }
        }

        Ok(())
    }

    /// Excludes the target's foreign databases and tables from `coverage`, and returns their names.
    fn exclude_foreign(&self, coverage: &mut Coverage, target: &Catalog) -> Result<Vec<String>> {
        let (list, _) = coverage.compile()?;
        let matcher = Matcher(coverage.case);
        let own_databases = self.target_databases();
        let own_tables = self.tables.values().collect::<BTreeSet<_>>();
        let mut names = Vec::new();
        for database in &target.databases {
            if list.allows_schema(database) && !own_databases.contains(database.as_str()) {
                let pattern = matcher.database_among(database, own_databases.iter().copied());
                coverage.list.except_dbs.push(pattern);
                names.push(quote_identifier(database));
            }
        }

        for table in &target.tables {
            if list.allows_table(table)
                && own_databases.contains(table.schema.as_str())
                && !own_tables.contains(table)
            {
                let pattern = matcher.table_among(table, own_tables.iter().copied());
                coverage.list.except_tables.push(pattern);
                names.push(table.to_string());
            }
        }

        Ok(names)
    }
}

/// Turns each route of all tables of a database into a route of the database, unless there is one.
fn without_star_routes(routes: &[route::Rule]) -> Vec<route::Rule> {
    let is_of_database = |rule: &&route::Rule| rule.table_pattern.is_empty();
    let simplified = |rule: &route::Rule| {
        let is_star = rule.table_pattern == "*" && rule.target_table.is_empty();
        let is_alone = !routes
            .iter()
            .filter(is_of_database)
            .any(|other| other.schema_pattern == rule.schema_pattern);
        let table_pattern =
            if is_star && is_alone { String::new() } else { rule.table_pattern.clone() };

        route::Rule { table_pattern, ..rule.clone() }
    };

    routes.iter().map(simplified).collect()
}

/// All databases to which a route can apply, as the source spells them if they exist.
fn routed_databases(task: &Coverage, rule: &route::Rule, source: &Catalog) -> Result<Vec<String>> {
    let matcher = Matcher(task.case);
    let listed = || {
        task.list
            .do_dbs
            .iter()
            .map(|pattern| literal(pattern))
            .collect::<Option<Vec<_>>>()
            .filter(|names| !names.is_empty())
    };

    let names = literal(&rule.schema_pattern).map(|name| vec![name]).or_else(listed);
    let names =
        names.ok_or_else(|| NotInvertible::OpenRoute { pattern: rule.schema_pattern.clone() })?;
    let spelled = |name: String| {
        let in_any_case = || source.databases.iter().find(|known| matcher.is_same(known, &name));
        source.databases.get(&name).or_else(in_any_case).cloned().unwrap_or(name)
    };

    Ok(names
        .into_iter()
        .filter(|name| matcher.matches(&rule.schema_pattern, name))
        .map(spelled)
        .collect())
}

/// The first name that occurs twice.
fn repeated<'a, T: Ord>(mut names: impl Iterator<Item = &'a T>) -> Option<&'a T> {
    let mut seen = BTreeSet::new();
    names.find(|name| !seen.insert(*name))
}

#[cfg(test)]
mod tests;
