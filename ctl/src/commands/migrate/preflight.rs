//! Prints a line about each server of `migrate`, and runs the preflight checks.

use std::collections::BTreeSet;

use dm_migration::{Migration, Source, start::Intent};
use dm_model::{TableName, error::Report, human};
use dm_mysql::schema::TableEntry;
use dm_preflight::{Passed, Servers};

use super::screen::Screen;
use crate::out;

/// Returns whether the target has a checkpoint of the task, and the tables of each source.
pub(super) async fn run(
    migration: &mut Migration,
    mut servers: Servers,
    intent: Intent,
    screen: &Screen,
) -> Result<(bool, Vec<Vec<TableName>>), Report> {
    let mut selected: Vec<Vec<TableName>> = Vec::new();
    for (source, server) in migration.sources.iter().zip(&mut servers.sources) {
        let (tables, others): (Vec<_>, Vec<_>) =
            server.tables().await?.into_iter().partition(|it| source.selects(&it.name));
        let product = out::printable(&server.product());
        let address = source.url.address();
        screen.print("Source", &format!("{product} at {address}, {}", amount(&tables, &others)));
        selected.push(tables.into_iter().map(|table| table.name).collect());
    }

    screen.print(
        "Target",
        &format!("{} at {}", out::printable(&servers.target.product()), migration.target.address()),
    );

    let sensitive: BTreeSet<&str> =
        migration.sources.iter().flat_map(Source::sensitive_patterns).collect();
    if !sensitive.is_empty() {
        let patterns = out::printable(&human::short_list(sensitive));
        screen.print("Names", &format!("case matters in these patterns: {patterns}"));
    }

    let chosen = migration.reference_tables.clone();
    migration.choose_origins(&selected, &chosen)?;
    let Passed { has_checkpoint, later_fixes } =
        dm_preflight::check(migration, servers, &selected, intent).await?;
    if !later_fixes.is_empty() {
        let text =
            format!("The copy can start, but later steps need these changes.\n{later_fixes}");
        screen.print("Missing", &out::printable(&text));
    }

    Ok((has_checkpoint, selected))
}

/// `2 of 5 tables, about 3 GiB`, where the total covers the databases of the selected tables.
fn amount(selected: &[TableEntry], others: &[TableEntry]) -> String {
    let databases: BTreeSet<_> = selected.iter().map(|table| &table.name.schema).collect();
    let n_left_out = others.iter().filter(|table| databases.contains(&table.name.schema)).count();
    let part = if n_left_out > 0 { format!("{} of ", selected.len()) } else { String::new() };
    let size =
        human::bytes(selected.iter().map(|table| table.data_bytes).fold(0, u64::saturating_add));
    format!("{part}{}, about {size}", human::plural(selected.len() + n_left_out, "table"))
}
