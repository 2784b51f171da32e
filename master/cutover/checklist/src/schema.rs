//! The item Schema: compares the definitions in the inventory, and words the differences and their repairs.

use std::collections::{BTreeMap, BTreeSet};

use dm_config::db::DbConfig;
use dm_cutover::{
    Dialects,
    schema::{self, Difference, Shard, ShownTable},
    script::Section,
};
use dm_cutover_machine::checklist::{Item, Severity, Topic};
use dm_ddl::{Capabilities, CollationPolicy};
use dm_inventory::{Inventory, InventoryTable, Migration, Result, TargetTable};
use dm_model::TableName;
use dm_mysql::{Connector, Purpose, ServerFacts, capabilities};
use dm_translate::{Servers, Translator};

use crate::{
    dialects,
    problem::{Problem, counted, listed},
    script_command,
};

/// With more tables to repair, they share one finding, and the fix is the script.
const MAX_SEPARATE_TABLES: usize = 5;
/// The errors for a database or table that does not exist.
const NO_SUCH_TABLE: [u16; 2] = [1049, 1146];

/// The types, clauses and collations of the servers.
pub(crate) struct Catalogs {
    pub(crate) target: Capabilities,
    /// In the order of the migration's sources.
    sources: Vec<(Translator, Dialects)>,
}

impl Catalogs {
    pub(crate) async fn read(migration: &Migration) -> Result<Self> {
        let (target_facts, target) = Box::pin(probe(&migration.target)).await?;
        let mut sources = Vec::new();
        for source in &migration.sources {
            let (facts, source) = Box::pin(probe(&source.config.from)).await?;
            let servers = Servers { source, target: target.clone() };
            sources.push((Translator { servers, policy: CollationPolicy::Loose }, dialects(&facts, &target_facts)));
        }
        Ok(Self { target, sources })
    }
}

async fn probe(config: &DbConfig) -> dm_mysql::Result<(ServerFacts, Capabilities)> {
    let mut conn = Connector::new(config, Purpose::Check).connect().await?;
    let facts = dm_mysql::facts(&mut conn).await?;
    let found = capabilities::of_target(&mut conn, &facts).await?;
    let _closed = conn.disconnect().await;
    Ok((facts, found))
}

/// The item, and the script with all repairs.
pub(crate) async fn review(
    migration: &Migration,
    inventory: &Inventory,
    catalogs: &Catalogs,
) -> Result<(Item, Vec<Section>)> {
    let (mut repairs, mut others, mut unparsed) = (Vec::new(), Vec::new(), Vec::new());
    let mut children: BTreeMap<TableName, BTreeSet<&TableName>> = BTreeMap::new();
    let tables: Vec<&TargetTable> = inventory.tables.values().filter(|it| !migration.skips(&it.name)).collect();
    for table in &tables {
        let Some(sql) = &table.create_sql else {
            others.push(format!("{} does not exist", table.name));
            continue;
        };
        let target = ShownTable::parse(sql, &table.name, &catalogs.target, |parent| parent).ok();
        let Some((found, target)) = target.and_then(|it| Some((compare(migration, catalogs, table, &it)?, it))) else {
            unparsed.push(&table.name);
            continue;
        };
        for parent in target.parents().filter(|it| !inventory.tables.contains_key(&inventory.key(it))) {
            children.entry(parent).or_default().insert(&table.name);
        }
        let describe = |found: &[Difference]| format!("{} {}", table.name, listed(found.iter().map(|it| &it.text), ", "));
        let sql = schema::repair(&table.name, &found);
        let (fixed, left): (Vec<_>, Vec<_>) = found.into_iter().partition(|it| sql.is_some() && !it.repair.is_empty());
        repairs.extend(sql.map(|sql| Section { title: describe(&fixed), statements: vec![sql], refusal: None }));
        others.extend((!left.is_empty()).then(|| describe(&left)));
        tokio::task::yield_now().await;
    }
    // DM writes without foreign key checks, so only the application would notice that a parent was left behind.
    let mut target = migration.connect_target().await?;
    for (parent, children) in children {
        let refusal = target.try_execute(&format!("SELECT 1 FROM {parent} LIMIT 0"), "look for a table").await?;
        if refusal.is_some_and(|(number, _)| NO_SUCH_TABLE.contains(&number)) {
            others.push(format!("{parent} does not exist, although foreign keys of {} need it", listed(children, ", ")));
        }
    }
    let mut findings = Vec::new();
    let separate = |it: &Section| Problem::Schema { differences: it.title.clone() }.blocks([format!("{};", it.statements.concat())]);
    findings.extend(repairs.iter().take(MAX_SEPARATE_TABLES + 1).map(separate));
    if findings.len() > MAX_SEPARATE_TABLES || findings.iter().any(|it| it.command.is_empty()) {
        let differences = listed(repairs.iter().map(|it| &it.title), "; ");
        findings = vec![Problem::Schema { differences }.blocks([script_command(migration, "schema")])];
    }
    findings.extend(others.into_iter().map(|differences| Problem::SchemaBeyondRepair { differences }.blocks([])));
    if !unparsed.is_empty() {
        findings.push(Problem::UnparsedTables { tables: listed(unparsed, ", ") }.finding(Severity::NotChecked, []));
    }
    let summary = format!("Compared the columns, keys and constraints of {}.", counted(tables.len(), "table"));
    Ok((Item::new(Topic::Schema, summary, findings), repairs))
}

/// `None` if a source table cannot be parsed.
fn compare(migration: &Migration, catalogs: &Catalogs, table: &TargetTable, target: &ShownTable) -> Option<Vec<Difference>> {
    let differences = |translation| {
        let shards = table.shards.iter().map(|it| shard(migration, catalogs, it, translation));
        Some(schema::differences(&shards.collect::<Option<Vec<_>>>()?, target))
    };
    // Most tables are equal, and a translation costs more than the comparison.
    let found = differences(Translation::Skipped)?;
    if found.is_empty() { Some(found) } else { differences(Translation::Computed) }
}

#[derive(Clone, Copy)]
enum Translation {
    Skipped,
    Computed,
}

fn shard(migration: &Migration, catalogs: &Catalogs, table: &InventoryTable, translation: Translation) -> Option<Shard> {
    let (source, (translator, dialects)) = migration.sources.get(table.source_idx).zip(catalogs.sources.get(table.source_idx))?;
    let sql = source.rules.ignored_columns.create_sql(&table.name, &table.create_sql).ok()?;
    let route = |parent: TableName| source.rules.router.route_table(&parent, source.id().as_str()).map_or(parent, |it| it.table);
    let translated = match translation {
        Translation::Skipped => None,
        Translation::Computed => translator.translate_create(&sql, &table.name.schema).ok(),
    };
    Some(Shard {
        table: ShownTable::parse(&sql, &table.name, &translator.servers.source, route).ok()?,
        translation: translated.and_then(|(it, _)| ShownTable::parse(it.text(), &table.name, &catalogs.target, route).ok()),
        dialects: *dialects,
        extracted: table.extracted.iter().map(|(column, _)| column.clone()).collect(),
    })
}
