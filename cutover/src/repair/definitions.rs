//! Finds the tables that were created, dropped or altered in the target after the cutover, and
//! plans the same changes for the former source.
//!
//! The two sides may differ from the start: a type was translated, or the target has tables and
//! columns of its own. So the same comparison runs before the cutover, and only what its result
//! (the *baseline*) lacks is a change.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::checklist::{Finding, FindingId, Severity};
use dm_cutover_rules::{
    Dialects,
    schema::{
        Shard, ShownTable,
        alteration::{self, Alteration, Phase},
    },
    writes::Scope,
};
use dm_ddl::{
    CollationPolicy, Feature, SqlMode,
    table::{Table, parse_create},
};
use dm_model::{TableName, error::Chain, human::short_list, quoting::quote_identifier};
use dm_rules::online_ddl::TableKind;
use dm_translate::Translator;
use dm_validation::reconciliation::TablePair;

use super::{problem::RepairProblem, schema_plan::SchemaPlan};
use crate::{Inventory, InventoryTable, Migration, Result, Source, checklist, tidb};

/// The comparison of all table definitions of a task with one source, and without merged tables.
#[derive(Default)]
pub(super) struct Definitions {
    /// The tables that both sides have or will have, and that the cutover has not skipped.
    tables: Vec<TablePair>,
    /// Including those of the baseline.
    differences: BTreeSet<String>,
    changes: Vec<(TablePair, Change)>,
    /// By database of the former source.
    constraint_names: BTreeMap<String, BTreeSet<String>>,
    ends_in_2038: bool,
}

enum Change {
    /// The statements create the table without its constraints, as it is in the `Sides`.
    Created(Vec<String>, Box<Sides>),
    Untranslated(String),
    Dropped,
    Altered(Box<Sides>),
    /// The rows of such a table cannot be compared, however old that is.
    Unparsed,
}

/// One table in the target and in the former source.
struct Sides {
    current: Shard,
    former: ShownTable,
    has_ignored_columns: bool,
}

/// Translates from the target to the former source.
struct Comparison<'a> {
    source: &'a Source,
    inventory: &'a Inventory,
    translator: Translator,
    dialects: Dialects,
    /// The former source's databases that the task covers.
    databases: Vec<String>,
    /// The former source's name of each table of the inventory.
    origins: BTreeMap<&'a TableName, &'a TableName>,
}

impl Definitions {
    /// `baseline` are the [`differences`](Self::differences) that are no changes.
    pub(super) async fn compare(
        migration: &Migration,
        inventory: &Inventory,
        baseline: &BTreeSet<String>,
    ) -> Result<Self> {
        let comparison = Box::pin(Comparison::new(migration, inventory)).await?;
        let ends_in_2038 = comparison.translator.servers.target_lacks(Feature::LateTimestamp);
        let mut this = Self { ends_in_2038, ..Self::default() };

        for (pair, sql) in Box::pin(comparison.created(migration)).await? {
            if this.note(&created_line(&pair), baseline) {
                let change = comparison.creation(&pair, &sql).unwrap_or(Change::Unparsed);
                this.tables.push(pair.clone());
                this.changes.push((pair, change));
            }
        }

        for table in inventory.tables.values() {
            let Some(shard) = table.shards.first() else { continue };
            let former = comparison.former(shard);
            let names = this.constraint_names.entry(shard.name.schema.clone()).or_default();
            names.extend(former.iter().flat_map(ShownTable::constraint_names));
            if migration.skips(&table.name) {
                continue;
            }

            let pair = TablePair { source: shard.name.clone(), target: table.name.clone() };
            let Some(sql) = &table.create_sql else {
                if this.note(&format!("dropped {}", pair.target), baseline) {
                    this.changes.push((pair, Change::Dropped));
                }
                continue;
            };

            this.tables.push(pair.clone());
            let Some(sides) = former.and_then(|former| comparison.sides(&pair, former, sql)) else {
                this.note(&format!("unparsed {}", pair.target), baseline);
                this.changes.push((pair, Change::Unparsed));
                continue;
            };

            let mut is_altered = false;
            for text in alteration::differences(&sides.current, &sides.former) {
                is_altered |= this.note(&altered_line(&pair.source, &text), baseline);
            }
            this.changes.extend(is_altered.then_some((pair, Change::Altered(sides))));
            tokio::task::yield_now().await;
        }

        this.tables.sort_by_cached_key(|pair| inventory.key(&pair.target));
        Ok(this)
    }

    pub(super) fn tables(&self) -> &[TablePair] {
        &self.tables
    }

    /// The former source's tables that the target has dropped.
    pub(super) fn dropped(&self) -> impl Iterator<Item = &TableName> {
        let dropped = self.changes.iter().filter(|(_, change)| matches!(change, Change::Dropped));
        dropped.map(|(pair, _)| &pair.source)
    }

    /// Whether the former source's TIMESTAMP range ends in 2038.
    pub(super) fn ends_in_2038(&self) -> bool {
        self.ends_in_2038
    }

    /// One line for each difference. The lines are stored in the record of a cutover.
    pub(super) fn differences(&self) -> &BTreeSet<String> {
        &self.differences
    }

    /// Whether every difference is in the baseline.
    pub(super) fn is_unchanged(&self) -> bool {
        self.changes.is_empty()
    }

    /// The statements for the changes, and the findings about those that destroy values or that
    /// DM cannot make. `baseline` is that of [`compare`](Self::compare).
    pub(super) fn plan(
        &self,
        baseline: &BTreeSet<String>,
        consented: &BTreeSet<FindingId>,
    ) -> (SchemaPlan, Vec<Finding>) {
        let mut plan = SchemaPlan::default();
        let mut findings = Vec::new();
        let mut names = self.constraint_names.clone();

        for (TablePair { source, target }, change) in &self.changes {
            let table = target.clone();
            let sides = match change {
                Change::Altered(sides) => sides,
                Change::Created(statements, sides) => {
                    statements.iter().for_each(|sql| plan.add(Phase::Extend, source, sql.clone()));
                    sides
                }
                Change::Dropped => {
                    plan.add(Phase::Drop, source, format!("DROP TABLE {source}"));
                    findings.push(Finding::of_loss(&RepairProblem::Dropped { table }, consented));
                    continue;
                }
                Change::Untranslated(reason) => {
                    let problem = RepairProblem::Created { table, reason: reason.clone() };
                    findings.push(Finding::new(Severity::Fatal, &problem));
                    continue;
                }
                Change::Unparsed => {
                    findings
                        .push(Finding::new(Severity::Fatal, &RepairProblem::Unparsed { table }));
                    continue;
                }
            };

            let is_old = |text: &str| baseline.contains(&altered_line(source, text));
            let taken = names.entry(source.schema.clone()).or_default();
            let mut alteration = Alteration::plan(&sides.current, &sides.former, &is_old, taken);
            plan.alter(source, &alteration.clauses);

            if alteration.suspends_primary_key && sides.has_ignored_columns {
                let loss = "drops the primary key, and so the ignored columns of changed rows";
                alteration.losses.push(loss.to_owned());
            }
            findings.extend(findings_of(source, &alteration, consented));
        }

        (plan, findings)
    }

    /// Adds a difference, and returns whether `baseline` lacks it.
    fn note(&mut self, text: &str, baseline: &BTreeSet<String>) -> bool {
        let line = text.replace(char::is_control, " ");
        let is_new = !baseline.contains(&line);
        self.differences.insert(line);
        is_new
    }
}

impl<'a> Comparison<'a> {
    async fn new(migration: &'a Migration, inventory: &'a Inventory) -> Result<Self> {
        let source = &migration.sources[0];
        let (source_facts, of_source) = Box::pin(checklist::probe(&source.config.from)).await?;
        let (target_facts, of_target) = Box::pin(checklist::probe(&migration.target)).await?;
        let mut databases: Vec<String> = source.connect().await?.query("SHOW DATABASES").await?;
        databases.retain(|database| source.has_schema(database));

        let mut origins: BTreeMap<&TableName, &TableName> = BTreeMap::new();
        for (key, table) in &inventory.tables {
            origins.extend(table.shards.first().map(|shard| (key, &shard.name)));
        }

        Ok(Self {
            source,
            inventory,
            translator: Translator::new(of_target, of_source, CollationPolicy::Loose),
            dialects: checklist::dialects(&target_facts, &source_facts),
            databases,
            origins,
        })
    }

    /// The target's tables that the task would have migrated if the former source had them, each
    /// with its definition.
    async fn created(&self, migration: &Migration) -> Result<Vec<(TablePair, String)>> {
        let mut target = migration.connect_target().await?;
        let mut found = Vec::new();
        for entry in target.table_names().await? {
            let is_known = self.origins.contains_key(&self.inventory.key(&entry.name));
            if is_known || !entry.is_table() || self.source.kind(&entry.name) != TableKind::Real {
                continue;
            }

            let Some(source) = self.origin_of(&entry.name) else { continue };
            let mut shown = tidb::create_tables(&mut target, &[&entry.name]).await?;
            let Some(sql) = shown.pop().flatten() else { continue };
            found.push((TablePair { source, target: entry.name }, without_counter(&sql)));
        }

        Ok(found)
    }

    /// The former source's name for a table of the target: the one that the task covers and routes
    /// to it.
    fn origin_of(&self, table: &TableName) -> Option<TableName> {
        if let Some(known) = self.origins.get(&self.inventory.key(table)) {
            return Some((*known).clone());
        }

        let schemas = self.databases.iter().chain([&table.schema]);
        schemas.map(|schema| TableName::new(schema.as_str(), table.table.as_str())).find(|origin| {
            let routed = self.source.rules.router.route_table(origin, self.source.id().as_str());
            self.source.has_table(origin)
                && routed.is_ok_and(|route| {
                    self.inventory.key(&route.table) == self.inventory.key(table)
                })
        })
    }

    /// `sql` defines the target's table. `None` if it cannot be parsed.
    fn creation(&self, pair: &TablePair, sql: &str) -> Option<Change> {
        let parse = |sql: &str| {
            ShownTable::parse(sql, &pair.source, &self.translator.servers.target, |parent| parent)
        };
        let create = match self.translator.translate_create(sql, &pair.source.schema) {
            Ok((piece, _)) => parse(piece.text()).ok()?.to_unconstrained_sql(&pair.source),
            Err(error) => return Some(Change::Untranslated(Chain(&error).to_string())),
        };
        let sides = self.sides(pair, parse(&create).ok()?, sql)?;

        let database = &pair.source.schema;
        let first = (!self.databases.contains(database))
            .then(|| format!("CREATE DATABASE IF NOT EXISTS {}", quote_identifier(database)));
        Some(Change::Created(first.into_iter().chain([create]).collect(), sides))
    }

    /// The former source's table without its ignored columns. `None` if it cannot be parsed.
    fn former(&self, shard: &InventoryTable) -> Option<ShownTable> {
        let ignored = &self.source.rules.ignored_columns;
        let sql = ignored.create_sql(&shard.name, &shard.create_sql).ok()?;
        ShownTable::parse(&sql, &shard.name, &self.translator.servers.target, |parent| parent).ok()
    }

    /// `sql` defines the target's table. `None` if it cannot be parsed.
    fn sides(&self, pair: &TablePair, former: ShownTable, sql: &str) -> Option<Box<Sides>> {
        let servers = &self.translator.servers;
        let name = &pair.target;
        let route = |parent: TableName| self.origin_of(&parent).unwrap_or(parent);
        let table = ShownTable::parse(sql, name, &servers.source, route).ok()?;
        let mut current =
            Shard { table, translation: None, dialects: self.dialects, extracted: Vec::new() };

        // Most tables are equal, and a translation costs more than the comparison.
        if !alteration::differences(&current, &former).is_empty()
            && let Ok((piece, _)) = self.translator.translate_create(sql, &name.schema)
        {
            current.translation =
                ShownTable::parse(piece.text(), name, &servers.target, route).ok();
        }

        let has_ignored_columns = !self.source.rules.ignored_columns.of(&pair.source).keeps_all();
        Some(Box::new(Sides { current, former, has_ignored_columns }))
    }
}

/// The former source's names for the tables that the target has got since the cutover with this
/// `baseline`.
///
/// # Errors
/// A server does not answer.
pub async fn created_tables(migration: &Migration, baseline: &str) -> Result<Vec<TableName>> {
    let baseline = BTreeSet::from_iter(baseline.lines());
    let inventory = Box::pin(Inventory::read(migration)).await?;
    let comparison = Box::pin(Comparison::new(migration, &inventory)).await?;

    let mut created = Box::pin(comparison.created(migration)).await?;
    created.retain(|(pair, _)| !baseline.contains(created_line(pair).as_str()));
    Ok(created.into_iter().map(|(pair, _)| pair.source).collect())
}

fn findings_of(
    table: &TableName,
    alteration: &Alteration,
    consented: &BTreeSet<FindingId>,
) -> Vec<Finding> {
    let Alteration { losses, remaining, lacks_values, .. } = alteration;
    let mut findings = Vec::new();
    if !losses.is_empty() {
        let problem =
            RepairProblem::Narrowed { table: table.clone(), losses: losses.join(", and ") };
        findings.push(Finding::of_loss(&problem, consented));
    }

    if !remaining.is_empty() {
        let severity = if *lacks_values { Severity::Fatal } else { Severity::Blocks };
        let problem =
            RepairProblem::Altered { table: table.clone(), differences: short_list(remaining) };
        let subjects = remaining.iter().cloned().chain([table.to_string()]);
        findings.push(Finding::new(severity, &problem).about(subjects));
    }

    findings
}

fn created_line(pair: &TablePair) -> String {
    format!("created {}", pair.target).replace(char::is_control, " ")
}

/// `table` is the name in the former source.
fn altered_line(table: &TableName, difference: &str) -> String {
    format!("altered {table} {difference}").replace(char::is_control, " ")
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
