//! Translates the schemas and tables that the full copy would create, and tries each table in a
//! scratch schema of the target. Tables with the same definition are tried once. The checks
//! evaluate the results.

use std::collections::{BTreeMap, BTreeSet};

use dm_config::{SubtaskConfig, task::TaskMode};
use dm_ddl::Piece;
use dm_model::TableName;
use dm_mysql::{
    Connector, Error, Purpose,
    scratch_schema::{CreateAnswer, Scratch},
};
use dm_translate::{
    TranslationRefusal, Translator, encryption::Unencrypted, shard_column::ShardKeys,
};

use crate::{
    gather::{GatheredServers, SourceTable, TABLES_PER_STEP},
    progress::Steps,
};

/// What would happen to the schemas and tables of one source.
#[derive(Debug, Default)]
pub struct Trials {
    pub objects: Vec<DryRun>,
    /// Why not all tables could be tried.
    pub failure: Option<Error>,
}

#[derive(Debug)]
pub struct DryRun {
    /// The name in the source. A schema has the table name `*`.
    pub name: TableName,
    /// The statement for the target, and its warnings.
    pub translation: Result<(Piece, BTreeSet<String>), TranslationRefusal>,
    /// The target's answer to the CREATE TABLE. `None` for a schema, and for a table that was not
    /// tried.
    pub answer: Option<CreateAnswer>,
}

/// Covers the tables and schemas that the target lacks. An incremental task has no full copy, so
/// nothing is tried for it.
pub async fn run(subtask: &SubtaskConfig, seen: &GatheredServers, steps: &Steps) -> Trials {
    let (Ok(source), Ok(target), false) =
        (&seen.source, &seen.target, subtask.mode == TaskMode::Incremental)
    else {
        return Trials::default();
    };

    let translator = Translator::new(
        source.capabilities.clone(),
        target.capabilities.clone(),
        subtask.collation.into(),
    )
    .with_binary_columns(&subtask.binary_columns)
    .with_table_ids(&subtask.table_ids)
    .with_unencrypted(Unencrypted::accepted_if(subtask.target.accept_unencrypted_tables));
    let translate = |name: TableName, sql: &str| DryRun {
        translation: translator.translate_create(sql, &name.schema),
        name,
        answer: None,
    };

    let new = source
        .tables
        .iter()
        .filter(|table| table.target.as_ref().is_ok_and(|at| !target.tables.contains_key(at)));
    let router = subtask.rules().map(|rules| rules.router).unwrap_or_default();
    let translate_table = |table: &SourceTable| {
        let keys = ShardKeys::of_source(&router, &table.name);
        let mut run = translate(
            table.name.clone(),
            keys.create_sql(&table.create_sql).as_deref().unwrap_or(&table.create_sql),
        );
        if let (Ok((_, warnings)), Ok(table_def)) = (&mut run.translation, &table.table_def) {
            warnings.extend(table_def.foreign_keys.iter().filter_map(|key| keys.warning(key)));
        }

        run
    };

    let mut objects: Vec<DryRun> = new.map(translate_table).collect();
    let failure =
        if objects.is_empty() { None } else { try_all(subtask, &mut objects, steps).await.err() };

    let existing: BTreeSet<String> =
        target.schemas.iter().map(|name| name.to_ascii_lowercase()).collect();
    let new =
        source.schemas.iter().filter(|it| !existing.contains(&it.target.to_ascii_lowercase()));
    objects.extend(
        new.map(|schema| translate(TableName::new(schema.name.as_str(), "*"), &schema.create_sql)),
    );

    Trials { objects, failure }
}

async fn try_all(
    subtask: &SubtaskConfig,
    tables: &mut [DryRun],
    steps: &Steps,
) -> Result<(), Error> {
    let mut scratch =
        Scratch::create(&Connector::new(&subtask.target, Purpose::TargetWrite)).await?;
    let tried = try_each(&mut scratch, tables, steps).await;
    tried.and(scratch.remove().await)
}

async fn try_each(
    scratch: &mut Scratch,
    tables: &mut [DryRun],
    steps: &Steps,
) -> Result<(), Error> {
    let scratch_table = scratch.table();
    // No foreign key may refer to a real table.
    let parent = TableName::new(scratch_table.schema.as_str(), "parent");

    // Each distinct definition, with one statement for it and the tables that have it.
    let mut alike: BTreeMap<String, (String, Vec<&mut DryRun>)> = BTreeMap::new();
    for table in tables {
        let Ok((piece, _)) = &table.translation else { continue };
        let own = piece.target();
        let sql = piece.rename(&|name| {
            if Some(name) == own.as_ref() { scratch_table.clone() } else { parent.clone() }
        });
        alike.entry(without_counter(&sql)).or_insert((sql, Vec::new())).1.push(table);
    }

    steps.expect_more(alike.len());
    let (statements, mut tables): (Vec<_>, Vec<_>) = alike.into_values().unzip();
    for (statements, tables) in
        statements.chunks(TABLES_PER_STEP).zip(tables.chunks_mut(TABLES_PER_STEP))
    {
        for (answer, tables) in scratch.try_create(statements).await?.into_iter().zip(tables) {
            steps.advance();
            tables.iter_mut().for_each(|table| table.answer = Some(answer.clone()));
        }
    }

    Ok(())
}

/// Removes the table option `AUTO_INCREMENT=n`, so that shards that differ only in their next ID
/// are tried once.
fn without_counter(sql: &str) -> String {
    sql.split_inclusive(' ').filter(|word| !word.starts_with("AUTO_INCREMENT=")).collect()
}
