//! The checklist item Schema: compares each target table's definition with those of its source
//! tables, and reports the differences.
//!
//! DM only prints the corrections for the operator. A `Shard` is any source table, whether or not
//! it is merged, and a `ShownTable` is a parsed SHOW CREATE TABLE.

use std::collections::{BTreeMap, BTreeSet};

use dm_config::db::DbConfig;
use dm_cutover_machine::checklist::{Finding, FindingId, Item, Severity, Topic};
use dm_cutover_rules::{
    Dialects,
    counter::{Cache, has_few_ids},
    schema::{self, SchemaDifference, Shard, ShownTable},
    script::Section,
    settings::ApplicationSql,
};
use dm_ddl::{Capabilities, CollationPolicy};
use dm_model::{
    Product, TableName,
    human::{plural, short_list, short_list_of_clauses},
    quoting::quote_identifier,
    server::Platform,
};
use dm_mysql::{Connector, Purpose, ServerFacts, capabilities, error_number::is_no_such_table};
use dm_rules::table_ids::IdMode;
use dm_translate::{Translator, has_same_rules, shard_column::ShardKeys};

use crate::{
    Inventory, InventoryTable, Migration, Result, TargetTable,
    checklist::{dialects, is_return, problem::ChecklistProblem, script_command},
};

/// With more tables to correct, they share one finding, and the fix is the script.
const MAX_SEPARATE_TABLES: usize = 5;

/// The outcome of the comparison.
pub(crate) struct Schema {
    pub(crate) item: Item,
    /// The script with all corrections, and a comment for each table that has none.
    pub(crate) corrections: Vec<Section>,
    /// The collation of each text column: in its source, and in the target.
    pub(crate) collations: BTreeSet<(String, String)>,
    pub(crate) affected: Affected,
}

/// The findings that matter only if the application uses certain tables, each with the unqualified
/// names of those tables in the sources.
#[derive(Default)]
pub(crate) struct Affected(BTreeMap<FindingId, BTreeSet<String>>);

/// The target's tables or columns that have a difference, by their names in a finding.
type Subjects<'a> = BTreeMap<String, &'a TargetTable>;

struct Comparison<'a> {
    migration: &'a Migration,
    target: Capabilities,
    /// In the order of the migration's sources.
    sources: Vec<(Translator, Dialects, Platform)>,
    collations: BTreeSet<(String, String)>,
    /// The columns whose collation has other rules in the target, by their collation in the source
    /// and there.
    substituted: BTreeMap<(String, String), Subjects<'a>>,
    /// The JSON columns of MariaDB that the target reports to drivers as text.
    json_texts: Subjects<'a>,
}

/// Whether a source table is also translated to the definition that DM would create in the target.
#[derive(Clone, Copy)]
enum Translation {
    Skipped,
    Computed,
}

pub(crate) async fn review(migration: &Migration, inventory: &Inventory) -> Result<Schema> {
    let mut comparison = Comparison::new(migration).await?;
    let mut corrections = Vec::new();
    let mut others = Vec::new();
    let mut unparsed = Vec::new();

    // The differences without a correction, of which `others` names only the first for each table.
    let mut unabridged = Vec::new();
    let mut children: BTreeMap<TableName, BTreeSet<&TableName>> = BTreeMap::new();

    for (key, table) in &inventory.tables {
        // The table is in a shard-DDL lock, and a correction would break the DDL that the lock runs
        // later.
        if inventory.locked.contains(key) {
            continue;
        }

        let Some(sql) = &table.create_sql else {
            others.extend(
                (!migration.skips(&table.name)).then(|| format!("{} does not exist", table.name)),
            );
            continue;
        };

        let target = ShownTable::parse(sql, &table.name, &comparison.target, |parent| parent).ok();
        let Some((mut found, target)) =
            target.and_then(|it| Some((comparison.differences(table, &it)?, it)))
        else {
            unparsed.push(&table.name);
            continue;
        };

        found.extend(comparison.undetermined(table));
        for parent in
            target.parents().filter(|it| !inventory.tables.contains_key(&inventory.key(it)))
        {
            children.entry(parent).or_default().insert(&table.name);
        }

        let describe = |found: &[SchemaDifference]| {
            format!(
                "{} {}",
                table.name,
                short_list(found.iter().map(|difference| &difference.text))
            )
        };

        let sql = schema::correction(&table.name, &found);
        let (fixed, left): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|it| sql.is_some() && !it.correction.is_empty());
        corrections.extend(sql.map(|sql| Section {
            title: describe(&fixed),
            statements: vec![sql],
            refusal: None,
        }));

        unabridged.extend(left.iter().map(|it| format!("{} {}", table.name, it.text)));
        others.extend((!left.is_empty()).then(|| describe(&left)));
        tokio::task::yield_now().await;
    }

    // DM writes without foreign key checks, so only the application would notice that a parent was
    // left behind.
    let mut target = migration.connect_target().await?;
    for (parent, children) in children {
        let refusal = target
            .try_execute(&format!("SELECT 1 FROM {parent} LIMIT 0"), "look for a table")
            .await?;
        if refusal.is_some_and(|(number, _)| is_no_such_table(number)) {
            others.push(format!(
                "{parent} does not exist, although foreign keys of {} need it",
                short_list(children)
            ));
        }
    }

    let mut findings = Vec::new();
    let separate = |section: &Section| {
        ChecklistProblem::Schema { differences: section.title.clone() }
            .blocks_until(
                &migration.target_address(),
                [format!("{};", section.statements.concat())],
            )
            .about(&section.statements)
    };
    findings.extend(corrections.iter().take(MAX_SEPARATE_TABLES + 1).map(separate));

    // A finding has no command if its statement is too long or not safe to paste. The script has
    // it.
    if findings.len() > MAX_SEPARATE_TABLES || findings.iter().any(|it| it.command.is_empty()) {
        let differences = short_list_of_clauses(corrections.iter().map(|it| &it.title));
        findings = vec![
            ChecklistProblem::Schema { differences }
                .blocks([script_command(migration, "schema")])
                .about(corrections.iter().flat_map(|it| &it.statements)),
        ];
    }

    if !others.is_empty() {
        findings.push(
            ChecklistProblem::SchemaBeyondRepair { differences: short_list_of_clauses(&others) }
                .blocks([])
                .about(others.iter().chain(&unabridged)),
        );
    }

    corrections.extend(
        others
            .into_iter()
            .map(|it| Section { title: format!("No repair: {it}"), ..Section::default() }),
    );

    let n_unlocked = inventory.tables.len() - inventory.locked.len();
    let n_compared = n_unlocked - unparsed.len();
    if !unparsed.is_empty() {
        findings.push(
            ChecklistProblem::UnparsedTables { tables: short_list(unparsed) }
                .finding(Severity::NotChecked),
        );
    }

    let mut affected = Affected::default();
    for ((from, to), columns) in comparison.substituted {
        let problem = |columns| ChecklistProblem::OtherCollation { from, to, columns };
        findings.extend(affected.finding(migration, &columns, problem));
    }

    let problem = |columns| ChecklistProblem::JsonAsText { columns };
    findings.extend(affected.finding(migration, &comparison.json_texts, problem));

    if comparison.target.product == Product::TiDb {
        findings.extend(ids_in_tidb(migration, inventory, &mut affected));
    }

    let mut summary =
        format!("Compared the columns, keys and constraints of {}.", plural(n_unlocked, "table"));
    if !inventory.locked.is_empty() {
        summary += &format!(
            " Not checked while shard DDL may be pending: {}.",
            short_list(&inventory.locked)
        );
    }

    let mut item = Item::new(Topic::Schema, summary, findings);
    if n_compared > 0 {
        item = item
            .with_evidence(format!("{n_compared} of {}", plural(inventory.tables.len(), "table")));
    }

    Ok(Schema { item, corrections, collations: comparison.collations, affected })
}

impl Affected {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Turns the findings of `item` into warnings if `sql` shows that their tables are unused.
    pub(crate) fn discount_unused(&self, item: &mut Item, sql: &ApplicationSql<'_>) {
        for finding in &mut item.findings {
            let tables = finding.id.as_ref().and_then(|id| self.0.get(id));
            if tables.is_some_and(|names| !names.iter().any(|name| sql.may_use_table(name))) {
                (finding.severity, finding.id) = (Severity::Warning, None);
                "No recorded statement, view or stored program uses these tables. Change nothing, \
                 unless a job that was not recorded does."
                    .clone_into(&mut finding.fix);
            }
        }
    }

    /// The finding about `subjects`, if there are any. `problem` gets their shortened list.
    fn finding(
        &mut self,
        migration: &Migration,
        subjects: &Subjects<'_>,
        problem: impl FnOnce(String) -> ChecklistProblem,
    ) -> Option<Finding> {
        if subjects.is_empty() {
            return None;
        }

        let finding =
            problem(short_list(subjects.keys())).finding(migration.options.difference_severity());
        let text = finding.text.clone();
        let finding = finding.about(subjects.keys().chain([&text]));

        let shards = subjects.values().flat_map(|table| &table.shards);
        let names = shards.map(|shard| shard.name.table.clone()).collect();
        self.0.extend(finding.id.clone().map(|id| (id, names)));
        Some(finding)
    }
}

/// The findings for tables of TiDB that have an ID cache, or whose AUTO_INCREMENT column a few
/// restarts would overflow. A cache that the task has asked for counts only if it overflows.
fn ids_in_tidb(
    migration: &Migration,
    inventory: &Inventory,
    affected: &mut Affected,
) -> Vec<Finding> {
    let is_chosen = |shard: &InventoryTable| {
        let source = migration.sources.get(shard.source_idx);
        source.is_some_and(|source| {
            source.config.table_ids.chosen(&shard.name) == Some(IdMode::Cached)
        })
    };

    let mut skipping = Subjects::new();
    let mut narrow = Subjects::new();
    let mut overflowing = Vec::new();
    for table in inventory.tables.values().filter(|table| !migration.skips(&table.name)) {
        match table.create_sql.as_deref().and_then(Cache::of) {
            Some(Cache::Overflows) => overflowing.push(&table.name),
            Some(Cache::Skips) if !table.shards.iter().any(is_chosen) => {
                skipping.insert(table.name.to_string(), table);
            }
            Some(Cache::Skips) | None => {}
        }

        if table.create_sql.as_deref().is_some_and(has_few_ids) {
            narrow.insert(table.name.to_string(), table);
        }
    }

    let mut findings = Vec::new();
    if !overflowing.is_empty() {
        let problem = ChecklistProblem::CachedIdsOverflow { tables: short_list(&overflowing) };
        findings.push(problem.blocks([]).about(&overflowing));
    }

    findings.extend(
        affected.finding(migration, &skipping, |tables| ChecklistProblem::CachedIds { tables }),
    );
    findings
        .extend(affected.finding(migration, &narrow, |tables| ChecklistProblem::FewIds { tables }));
    findings
}

impl<'a> Comparison<'a> {
    async fn new(migration: &'a Migration) -> Result<Self> {
        let (target_facts, target) = Box::pin(read_capabilities(&migration.target)).await?;
        let mut sources = Vec::new();
        for source in &migration.sources {
            let (facts, own) = Box::pin(read_capabilities(&source.config.from)).await?;
            let translator = Translator::new(own, target.clone(), CollationPolicy::Loose)
                .with_binary_columns(&source.config.binary_columns);
            sources.push((translator, dialects(&facts, &target_facts), facts.platform()));
        }

        let (collations, substituted, json_texts) = Default::default();
        Ok(Self { migration, target, sources, collations, substituted, json_texts })
    }

    /// `None` if a source table cannot be parsed.
    fn differences(
        &mut self,
        table: &'a TargetTable,
        target: &ShownTable,
    ) -> Option<Vec<SchemaDifference>> {
        let shards = self.shards(table, Translation::Skipped)?;
        for (column, (from, to)) in shards.iter().flat_map(|it| it.table.collations(target)) {
            // A column that no longer ignores case is a difference, and blocks.
            let keeps_case =
                from.ends_with("_ci") == to.ends_with("_ci") && !from.ends_with("_bin");
            if keeps_case && !has_same_rules(&from, &to) && !is_return(self.migration) {
                let name = format!("{}.{}", table.name, quote_identifier(column));
                self.substituted.entry((from.clone(), to.clone())).or_default().insert(name, table);
            }
            self.collations.insert((from, to));
        }

        if self.target.product != Product::MariaDb {
            let columns = shards.iter().flat_map(|shard| shard.table.json_texts(target));
            let names =
                columns.map(|column| format!("{}.{}", table.name, quote_identifier(column)));
            self.json_texts.extend(names.map(|name| (name, table)));
        }

        // Most tables are equal, and a translation costs more than the comparison.
        if schema::differences(&shards, target).is_empty() {
            return Some(Vec::new());
        }

        let mut found = schema::differences(&self.shards(table, Translation::Computed)?, target);
        // In a rollback, a difference that DM's own translation has caused is not reported.
        if let Some(expected) =
            is_return(self.migration).then(|| self.of_round_trip(table, target)).flatten()
        {
            found.retain(|difference| expected.iter().all(|other| other.text != difference.text));
        }

        Some(found)
    }

    /// For a rollback, in which the target has the original table. Translates that table as the
    /// migration did, and returns how the result differs from the original. These differences are
    /// expected even if the application has changed nothing.
    fn of_round_trip(
        &self,
        table: &TargetTable,
        target: &ShownTable,
    ) -> Option<Vec<SchemaDifference>> {
        let (back, dialects, _) = self.sources.first()?;
        let forward = Translator::new(
            self.target.clone(),
            back.servers.source.clone(),
            CollationPolicy::Loose,
        );

        let (translated, _) =
            forward.translate_create(table.create_sql.as_ref()?, &table.name.schema).ok()?;
        let table =
            ShownTable::parse(translated.text(), &table.name, &back.servers.source, |parent| {
                parent
            })
            .ok()?;

        Some(schema::differences(
            &[Shard { table, translation: None, dialects: *dialects, extracted: Vec::new() }],
            target,
        ))
    }

    /// What the sources' definitions may hide. A rollback returns to the tables that had it.
    fn undetermined(&self, table: &TargetTable) -> Vec<SchemaDifference> {
        if is_return(self.migration) {
            return Vec::new();
        }

        let of_shard = |shard: &InventoryTable| {
            let (.., platform) = self.sources.get(shard.source_idx)?;
            Some(schema::masked::undetermined(&shard.create_sql, *platform))
        };
        table.shards.iter().filter_map(of_shard).find(|found| !found.is_empty()).unwrap_or_default()
    }

    fn shards(&self, table: &TargetTable, translation: Translation) -> Option<Vec<Shard>> {
        table.shards.iter().map(|it| self.shard(it, translation)).collect()
    }

    fn shard(&self, table: &InventoryTable, translation: Translation) -> Option<Shard> {
        let source = self.migration.sources.get(table.source_idx)?;
        let (translator, dialects, _) = self.sources.get(table.source_idx)?;
        let sql = source.rules.ignored_columns.create_sql(&table.name, &table.create_sql).ok()?;
        let route = |parent: TableName| {
            source
                .rules
                .router
                .route_table(&parent, source.id().as_str())
                .map_or(parent, |route| route.table)
        };

        let translated = match translation {
            Translation::Skipped => None,
            Translation::Computed => {
                let extended = ShardKeys::of_source(&source.rules.router, &table.name)
                    .create_sql(&sql)
                    .ok()?;
                translator.translate_create(&extended, &table.name.schema).ok()
            }
        };

        Some(Shard {
            table: ShownTable::parse(&sql, &table.name, &translator.servers.source, route).ok()?,
            translation: translated.and_then(|(translation, _)| {
                ShownTable::parse(translation.text(), &table.name, &self.target, route).ok()
            }),
            dialects: *dialects,
            extracted: table.extracted.iter().map(|(column, _)| column.clone()).collect(),
        })
    }
}

/// Reads a server's version and settings, and which DDL features it supports.
pub(crate) async fn read_capabilities(
    config: &DbConfig,
) -> dm_mysql::Result<(ServerFacts, Capabilities)> {
    let mut conn = Connector::new(config, Purpose::Check).connect().await?;
    let facts = dm_mysql::facts(&mut conn).await?;
    let found = capabilities::of_target(&mut conn, &facts).await?;
    let _closed = conn.disconnect().await;
    Ok((facts, found))
}
