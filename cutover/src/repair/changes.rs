//! Plans the DDL with which a rollback by comparison repeats the target's schema changes in the
//! former source, and reports what it would destroy or leave out (ADR 147). It only reads.
//!
//! The plan is a three-way merge. The baseline has a table's definition in the source (`original`)
//! and in the target (`migrated`). What differs between `migrated` and the target's present
//! definition (`current`) is applied to the former source's present one (`former`).
//!
//! The translator works from the target to the former source. So `servers.source` is the task's
//! target in this file, and `servers.target` is the former source.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::checklist::{Finding, FindingId, Severity};
use dm_cutover_rules::schema::alteration::{
    self, Alteration, Baseline, Definition, Phase, Predecessor, Report, Substitutes, Table,
    Versions,
};
use dm_ddl::{CollationPolicy, Feature};
use dm_model::{TableName, error::Chain, quoting::quote_identifier};
use dm_translate::{Collations, Translator, alter_default_collation, charset_clause};

use super::{
    definitions::{Definitions, Entry},
    foreign_keys::{self, Reference},
    problem::RepairProblem,
    schema_plan::SchemaPlan,
    trial,
};
use crate::{Migration, Result, checklist};

/// The result of [`plan`].
pub(super) struct Changes {
    pub(super) schema: SchemaPlan,
    pub(super) findings: Vec<Finding>,
    /// Whether the former source's TIMESTAMP range ends in 2038.
    pub(super) ends_in_2038: bool,
}

struct Comparison<'a> {
    definitions: &'a Definitions<'a>,
    /// From the target to the former source.
    translator: Translator,
    baseline: Baseline,
    /// Which collations the migration has replaced in the target, so that the plan can map them
    /// back.
    substitutes: Substitutes,
    /// By the former source's names.
    tables: BTreeMap<TableName, Table>,
}

/// The statements for the changes, which the former source has [tried](trial), and the findings
/// about what they destroy or leave out. The operator has `consented` to these losses.
pub(super) async fn plan(
    migration: &Migration,
    definitions: &Definitions<'_>,
    baseline: &BTreeSet<String>,
    consented: &BTreeSet<FindingId>,
) -> Result<Changes> {
    let mut comparison = Box::pin(Comparison::new(migration, definitions, baseline)).await?;
    let mut findings = Vec::new();
    for entry in &definitions.entries {
        if let Err(problem) = comparison.add(entry) {
            findings.push(Finding::new(Severity::Fatal, &*problem));
        } else if entry.current.is_none() {
            let problem = RepairProblem::Dropped { table: entry.pair.target.clone() };
            findings.push(Finding::of_loss(&problem, consented));
        }
        tokio::task::yield_now().await;
    }
    Box::pin(comparison.add_excluded()).await?;

    let servers = &comparison.translator.servers;
    let alterations =
        alteration::plan(&comparison.tables, &comparison.substitutes, servers.target.product);

    let mut schema = SchemaPlan::default();
    comparison.create_databases(&mut schema);
    for alteration in &alterations {
        schema.add_table(alteration);
        findings.extend(findings_of(alteration, consented));
    }

    findings.extend(comparison.of_databases(baseline));
    findings.extend(Box::pin(trial::run(definitions, &alterations)).await?);
    Ok(Changes { schema, findings, ends_in_2038: servers.target_lacks(Feature::LateTimestamp) })
}

impl<'a> Comparison<'a> {
    async fn new(
        migration: &Migration,
        definitions: &'a Definitions<'a>,
        baseline: &BTreeSet<String>,
    ) -> Result<Self> {
        let (_, of_source) =
            Box::pin(checklist::read_capabilities(&definitions.source.config.from)).await?;
        let (_, of_target) = Box::pin(checklist::read_capabilities(&migration.target)).await?;

        let mut substitutes = Substitutes::default();
        for (database, collation) in &definitions.databases {
            if let Some(substitute) = of_target.nearest_collation(collation) {
                substitutes.add_database(database, collation.clone(), substitute);
            }
        }

        Ok(Self {
            definitions,
            translator: Translator::new(of_target, of_source, CollationPolicy::Loose),
            baseline: Baseline::parse(baseline.iter().map(String::as_str)),
            substitutes,
            tables: BTreeMap::new(),
        })
    }

    /// Classifies one table as dropped, unchanged or changed. A definition that cannot be parsed is
    /// an error, because the table's rows could not be compared either.
    fn add(&mut self, entry: &Entry) -> std::result::Result<(), Box<RepairProblem>> {
        let name = &entry.pair.source;
        let target_name = &entry.pair.target;
        let servers = &self.translator.servers;
        let unparsed = || Box::new(RepairProblem::Unparsed { table: target_name.clone() });
        let route = |parent: TableName| self.definitions.origin_of(&parent).unwrap_or(parent);
        let in_source = |sql| {
            Definition::parse(sql, name, &servers.target, |parent| parent).ok_or_else(unparsed)
        };
        let in_target =
            |sql| Definition::parse(sql, target_name, &servers.source, route).ok_or_else(unparsed);

        let former = entry.former.as_deref().map(in_source).transpose()?;
        let recorded = self.baseline.bodies(name);
        let original = || recorded.map_or(Ok(Definition::default()), |[own, _]| in_source(own));
        let migrated = || recorded.map_or(Ok(Definition::default()), |[_, own]| in_target(own));

        let Some(sql) = entry.current.as_deref() else {
            let predecessor =
                Box::new(Predecessor { original: original()?, migrated: migrated()? });
            let dropped = former.map(|former| Table::Dropped(former, predecessor));
            self.tables.extend(dropped.map(|table| (name.clone(), table)));
            return Ok(());
        };

        // Most tables have not changed, and a translation costs more than all the rest.
        let current = in_target(sql)?;
        let is_unchanged =
            recorded.is_some() && recorded == entry.former.as_deref().map(|it| [it, sql]);
        let former = match former {
            Some(former) if is_unchanged => {
                self.substitutes.add_table(name, &former, &current);
                self.tables.insert(name.clone(), Table::Unchanged(former));
                return Ok(());
            }
            former => former,
        };

        let original = original()?;
        let migrated = migrated()?;
        let translation = match self.translator.translate_create(sql, &target_name.schema) {
            Ok((piece, _)) => Definition::parse(piece.text(), target_name, &servers.target, route)
                .ok_or_else(unparsed)?,
            // The operator has created the table, and the trial judges what still differs.
            Err(_) if former.is_some() => current.clone(),
            Err(error) => {
                let reason = Chain(&error).to_string();
                return Err(Box::new(RepairProblem::Created {
                    table: target_name.clone(),
                    reason,
                }));
            }
        };

        let projection = self.definitions.source.rules.ignored_columns.of(name);
        let names = former.iter().flat_map(Definition::column_names);
        let ignored_columns =
            names.filter(|it| projection.ignores(it)).map(str::to_owned).collect();

        self.substitutes.add_table(name, &original, &migrated);
        let versions = Versions { original, migrated, current, translation, ignored_columns };
        self.tables.insert(name.clone(), Table::Changed(former, Box::new(versions)));
        Ok(())
    }

    /// Adds the former source's other tables that restrict a changed one: its parents and children,
    /// and the tables of its database, whose constraints have names.
    async fn add_excluded(&mut self) -> Result<()> {
        let mut changed = BTreeSet::new();
        let mut related = BTreeSet::new();
        for (name, table) in &self.tables {
            if let Table::Changed(former, versions) = table {
                changed.insert(name);
                related
                    .extend(former.iter().chain([&versions.current]).flat_map(Definition::parents));
            }
        }
        if changed.is_empty() {
            return Ok(());
        }

        let mut server = self.definitions.source.connect().await?;
        for Reference { child, parent } in foreign_keys::read(&mut server).await? {
            if changed.contains(&parent) {
                related.insert(child);
            }
        }

        let databases: BTreeSet<&String> = changed.iter().map(|name| &name.schema).collect();
        let listed = server.table_names().await?;
        let mut names: Vec<&TableName> =
            listed.iter().filter(|entry| entry.is_table()).map(|entry| &entry.name).collect();
        names.retain(|name| related.contains(*name) || databases.contains(&name.schema));
        names.retain(|name| !self.tables.contains_key(*name));

        let capabilities = &self.translator.servers.target;
        for (name, sql) in names.iter().zip(server.create_tables(&names).await?) {
            let parsed =
                sql.and_then(|sql| Definition::parse(&sql, name, capabilities, |parent| parent));
            self.tables.extend(parsed.map(|own| ((*name).clone(), Table::Excluded(own))));
        }

        Ok(())
    }

    /// Adds CREATE DATABASE for each database that a new table needs and the former source lacks.
    fn create_databases(&self, schema: &mut SchemaPlan) {
        let mut known: BTreeSet<&String> = self.definitions.databases.keys().collect();
        for Entry { pair, .. } in &self.definitions.entries {
            let database = &pair.source.schema;
            if !known.insert(database) {
                continue;
            }

            let collation = self.definitions.target_collation(&pair.target.schema);
            let collation = collation.and_then(|name| self.returned_collation(database, name));
            let clause = collation.map(|name| format!(" {}", charset_clause(&name)));
            let sql = format!("CREATE DATABASE IF NOT EXISTS {}", quote_identifier(database));
            schema.add(Phase::Extend, &pair.source, sql + clause.as_deref().unwrap_or(""));
        }
    }

    /// Warns of databases whose default collation has changed in the target. That only matters for
    /// later tables, so the plan does not repeat the change.
    fn of_databases(&self, baseline: &BTreeSet<String>) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (database, collation) in self.definitions.altered_databases(baseline) {
            let Some(wanted) = self.returned_collation(database, collation) else { continue };
            if self.definitions.databases.get(database).is_some_and(|own| *own != wanted) {
                let problem = RepairProblem::Deviates {
                    object: format!("the database {}", quote_identifier(database)),
                    deviations: format!("does not get the default collation {wanted}"),
                };
                let sql = format!("{};", alter_default_collation(database, &wanted));
                let command = self.definitions.source.address().script([sql]);
                findings.push(Finding::new(Severity::Warning, &problem).with_command(command));
            }
        }

        findings
    }

    /// The former source's collation for one of the target.
    fn returned_collation(&self, database: &str, collation: &str) -> Option<String> {
        let original = self.substitutes.original(database, collation);
        let nearest = || self.translator.servers.target.nearest_collation(collation);
        original.map(|original| original.collation.to_owned()).or_else(nearest)
    }
}

fn findings_of(alteration: &Alteration, consented: &BTreeSet<FindingId>) -> Vec<Finding> {
    let table = &alteration.table;
    let Report { losses, refusals, omissions, deviations, unproven_keys } = &alteration.report;
    let mut findings = Vec::new();

    // Each loss has its own id, so the consent outlasts an attempt that has caused only some.
    for loss in losses {
        let problem = RepairProblem::Narrowed { table: table.clone(), loss: loss.clone() };
        findings.push(Finding::of_loss(&problem, consented));
    }

    for reason in refusals {
        let problem = RepairProblem::Refused { table: table.clone(), reason: reason.clone() };
        findings.push(Finding::new(Severity::Fatal, &problem));
    }

    if !omissions.is_empty() {
        let differences = omissions.join("; ");
        let problem = RepairProblem::Altered { table: table.clone(), differences };
        findings.push(Finding::new(Severity::Blocks, &problem));
    }

    if !deviations.is_empty() {
        let problem = RepairProblem::Deviates {
            object: table.to_string(),
            deviations: deviations.join("; "),
        };
        findings.push(Finding::new(Severity::Warning, &problem));
    }

    if !unproven_keys.is_empty() {
        let keys = unproven_keys.join(", ");
        let problem = RepairProblem::UnprovenKeys { table: table.clone(), keys };
        findings.push(Finding::new(Severity::Warning, &problem));
    }

    findings
}
