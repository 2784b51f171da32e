//! Finds the tables that were created, dropped or altered in the target after the cutover.
//!
//! The two sides may differ from the start: a type was translated, or the target has tables and
//! columns of its own. So the same comparison runs before the cutover, and only what its result
//! (the *baseline*) lacks is a finding.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::checklist::{Finding, Severity};
use dm_cutover_rules::{
    Dialects,
    schema::{self, SchemaDifference, Shard, ShownTable},
    writes::Scope,
};
use dm_ddl::{
    CollationPolicy, Feature, SqlMode,
    table::{Column, Table, parse_create},
};
use dm_model::{TableName, human::short_list, quoting::quote_identifier};
use dm_rules::online_ddl::TableKind;
use dm_translate::Translator;
use dm_validation::reconciliation::TablePair;

use super::problem::RepairProblem;
use crate::{Inventory, InventoryTable, Migration, Result, Source, checklist};

/// The comparison of all table definitions of a task with one source, and without merged tables.
pub(super) struct Definitions {
    /// The tables that both sides have, and that the cutover has not skipped.
    tables: Vec<TablePair>,
    differences: Vec<Difference>,
    ends_in_2038: bool,
}

enum Difference {
    /// Only the target has the table. `statements` create it in the former source.
    Created {
        table: TableName,
        statements: Vec<String>,
    },
    Dropped(TablePair),
    /// `table` is the name in the former source.
    Altered {
        table: TableName,
        change: SchemaDifference,
        severity: Severity,
    },
    Unparsed {
        table: TableName,
    },
}

/// Translates from the target to the former source.
struct Comparison<'a> {
    source: &'a Source,
    inventory: &'a Inventory,
    translator: Translator,
    dialects: Dialects,
    /// The former source's name of each table of the inventory.
    origins: BTreeMap<&'a TableName, &'a TableName>,
}

impl Definitions {
    pub(super) async fn compare(migration: &Migration, inventory: &Inventory) -> Result<Self> {
        let source = &migration.sources[0];
        let (source_facts, of_source) = Box::pin(checklist::probe(&source.config.from)).await?;
        let (target_facts, of_target) = Box::pin(checklist::probe(&migration.target)).await?;
        let mut origins: BTreeMap<&TableName, &TableName> = BTreeMap::new();
        for (key, table) in &inventory.tables {
            origins.extend(table.shards.first().map(|shard| (key, &shard.name)));
        }

        let comparison = Comparison {
            source,
            inventory,
            translator: Translator::new(of_target, of_source, CollationPolicy::Loose),
            dialects: checklist::dialects(&target_facts, &source_facts),
            origins,
        };

        let mut tables = Vec::new();
        let mut differences = Box::pin(comparison.created(migration)).await?;

        for table in inventory.tables.values() {
            let Some(shard) = table.shards.first().filter(|_| !migration.skips(&table.name)) else {
                continue;
            };

            let pair = TablePair { source: shard.name.clone(), target: table.name.clone() };
            let Some(sql) = &table.create_sql else {
                differences.push(Difference::Dropped(pair));
                continue;
            };

            let unparsed = || vec![Difference::Unparsed { table: table.name.clone() }];
            differences
                .extend(comparison.alterations(shard, &table.name, sql).unwrap_or_else(unparsed));
            tables.push(pair);
            tokio::task::yield_now().await;
        }

        let ends_in_2038 = comparison.translator.servers.target_lacks(Feature::LateTimestamp);
        Ok(Self { tables, differences, ends_in_2038 })
    }

    pub(super) fn tables(&self) -> &[TablePair] {
        &self.tables
    }

    /// Whether the former source's TIMESTAMP range ends in 2038.
    pub(super) fn ends_in_2038(&self) -> bool {
        self.ends_in_2038
    }

    /// One line for each difference. The lines are stored in the record of a cutover.
    pub(super) fn differences(&self) -> BTreeSet<String> {
        self.differences.iter().map(Difference::line).collect()
    }

    /// A finding for each table with a difference that is not in `baseline`.
    pub(super) fn findings(
        &self,
        migration: &Migration,
        baseline: &BTreeSet<String>,
    ) -> Vec<Finding> {
        let address = migration.sources[0].address();
        let finding = |severity: Severity, problem: RepairProblem, statements: Vec<String>| {
            let statements = statements.into_iter().map(|sql| format!("{sql};"));
            Finding::new(severity, &problem).with_command(address.script(statements))
        };

        let mut findings = Vec::new();
        let mut altered: BTreeMap<&TableName, (Severity, Vec<SchemaDifference>)> = BTreeMap::new();

        for difference in &self.differences {
            let (problem, statements) = match difference {
                // The rows of such a table cannot be compared, however old that is.
                Difference::Unparsed { table } => {
                    (RepairProblem::Unparsed { table: table.clone() }, Vec::new())
                }
                Difference::Created { .. }
                | Difference::Dropped(_)
                | Difference::Altered { .. }
                    if baseline.contains(&difference.line()) =>
                {
                    continue;
                }
                Difference::Created { table, statements } => {
                    (RepairProblem::Created { table: table.clone() }, statements.clone())
                }
                Difference::Dropped(TablePair { source, target }) => (
                    RepairProblem::Dropped { table: target.clone() },
                    vec![format!("DROP TABLE {source}")],
                ),
                Difference::Altered { table, change, severity } => {
                    let (highest, changes) =
                        altered.entry(table).or_insert((*severity, Vec::new()));
                    *highest = (*highest).max(*severity);
                    changes.push(change.clone());
                    continue;
                }
            };
            findings.push(finding(Severity::Fatal, problem, statements));
        }

        for (table, (severity, changes)) in altered {
            let texts: Vec<String> = changes.iter().map(|change| change.text.clone()).collect();
            let problem =
                RepairProblem::Altered { table: table.clone(), differences: short_list(&texts) };
            let found = finding(severity, problem, Vec::from_iter(schema::repair(table, &changes)));
            findings.push(found.about(texts.into_iter().chain([table.to_string()])));
        }

        findings
    }
}

impl Difference {
    fn line(&self) -> String {
        let text = match self {
            Self::Created { table, .. } => format!("created {table}"),
            Self::Dropped(pair) => format!("dropped {}", pair.target),
            Self::Altered { table, change, .. } => format!("altered {table} {}", change.text),
            Self::Unparsed { table } => format!("unparsed {table}"),
        };
        text.replace(char::is_control, " ")
    }
}

impl Comparison<'_> {
    /// The target's tables that the task would have migrated if the former source had them.
    async fn created(&self, migration: &Migration) -> Result<Vec<Difference>> {
        let mut databases: Vec<String> =
            self.source.connect().await?.query("SHOW DATABASES").await?;
        databases.retain(|database| self.source.has_schema(database));

        let mut target = migration.connect_target().await?;
        let mut found = Vec::new();
        for entry in target.table_names().await? {
            let is_known = self.origins.contains_key(&self.inventory.key(&entry.name));
            if is_known || !entry.is_table() || self.source.kind(&entry.name) != TableKind::Real {
                continue;
            }
            let Some(origin) = self.origin_of(&entry.name, &databases) else { continue };
            let Some(sql) = target.create_table(&entry.name).await? else { continue };

            let mut statements = Vec::new();
            if let Ok((piece, _)) =
                self.translator.translate_create(&without_counter(&sql), &origin.schema)
            {
                let database = quote_identifier(&origin.schema);
                if !databases.contains(&origin.schema) {
                    statements.push(format!("CREATE DATABASE IF NOT EXISTS {database}"));
                }
                statements.extend([format!("USE {database}"), piece.text().replace('\n', " ")]);
            }

            // The `mysql` client reads these differently from the server.
            if statements.iter().any(|sql| sql.contains(char::is_control) || sql.contains("\\`")) {
                statements.clear();
            }
            found.push(Difference::Created { table: entry.name, statements });
        }

        Ok(found)
    }

    /// The name that the task covers and routes to `table`, in one of `databases` or in a new one.
    fn origin_of(&self, table: &TableName, databases: &[String]) -> Option<TableName> {
        let schemas = databases.iter().chain([&table.schema]);
        schemas.map(|schema| TableName::new(schema.as_str(), table.table.as_str())).find(|origin| {
            let routed = self.source.rules.router.route_table(origin, self.source.id().as_str());
            self.source.has_table(origin)
                && routed.is_ok_and(|route| {
                    self.inventory.key(&route.table) == self.inventory.key(table)
                })
        })
    }

    /// How `shard` differs from the target's table `name`, whose definition is `sql`. `None` if one
    /// cannot be parsed.
    fn alterations(
        &self,
        shard: &InventoryTable,
        name: &TableName,
        sql: &str,
    ) -> Option<Vec<Difference>> {
        let servers = &self.translator.servers;
        let own_sql = &shard.create_sql;
        let route = |parent: TableName| {
            self.origins.get(&self.inventory.key(&parent)).map_or(parent, |it| (*it).clone())
        };

        let migrated = self.source.rules.ignored_columns.create_sql(&shard.name, own_sql).ok()?;
        let former =
            ShownTable::parse(&migrated, &shard.name, &servers.target, |parent| parent).ok()?;
        let table = ShownTable::parse(sql, name, &servers.source, route).ok()?;
        let mut current =
            [Shard { table, translation: None, dialects: self.dialects, extracted: Vec::new() }];
        let mut changes = schema::differences(&current, &former);

        // Most tables are equal, and a translation costs more than the comparison.
        if !changes.is_empty()
            && let Ok((piece, _)) = self.translator.translate_create(sql, &name.schema)
        {
            current[0].translation =
                ShownTable::parse(piece.text(), name, &servers.target, route).ok();
            changes = schema::differences(&current, &former);
        }

        // The former source would lose the values of a new column, and keep outdated ones of a
        // dropped column.
        let in_source = parse(&migrated)?;
        let in_target = parse(sql)?;
        let only_in = |table: &Table, other: &Table| -> Vec<String> {
            let is_missing = |column: &&Column| {
                other.column(&column.name).is_none() && column.generated.is_none()
            };
            table
                .columns
                .iter()
                .filter(is_missing)
                .map(|column| quote_identifier(&column.name))
                .collect()
        };

        let added = only_in(&in_target, &in_source);
        let altered =
            |change, severity| Difference::Altered { table: shard.name.clone(), change, severity };
        let mut found = Vec::new();
        for change in changes {
            let is_added = added.iter().any(|column| change.text == schema::lacks_column(column));
            found.push(altered(change, if is_added { Severity::Fatal } else { Severity::Blocks }));
        }

        for column in only_in(&in_source, &in_target) {
            let text = format!("still has the column {column}");
            let repair = vec![format!("DROP COLUMN {column}")];
            found.push(altered(SchemaDifference { text, repair }, Severity::Blocks));
        }

        Some(found)
    }
}

/// Removes the table option AUTO_INCREMENT from a SHOW CREATE TABLE. In TiDB it is the end of the
/// cached IDs.
fn without_counter(create_sql: &str) -> String {
    let Some((columns, options)) = create_sql.rsplit_once("\n) ENGINE=") else {
        return create_sql.to_owned();
    };
    let counter = options.split(' ').find(|word| word.starts_with("AUTO_INCREMENT="));
    let options = counter.map_or_else(|| options.to_owned(), |word| options.replacen(word, "", 1));
    format!("{columns}\n) ENGINE={options}")
}

/// `None` if the text is no CREATE TABLE that DM understands.
pub(super) fn parse(create_sql: &str) -> Option<Table> {
    parse_create(create_sql, SqlMode::default()).ok().map(|(.., table)| table)
}
