//! Translates the schemas and tables that the full copy would create, and tries each table in a scratch schema of the
//! target. Tables with the same definition are tried once. The checks evaluate the results.
//!
//! To *translate* is to rewrite the source's CREATE statement into one that the target supports (a `Piece`). `Both`
//! holds what the precheck has read from one source and from the target.

use std::collections::{BTreeMap, BTreeSet};

use dm_config::{SubtaskConfig, task::TaskMode};
use dm_ddl::Piece;
use dm_model::TableName;
use dm_mysql::{
    Connector, Error, Purpose, capabilities,
    scratch_schema::{CreateAnswer, Scratch},
};
use dm_translate::Refusal;

use super::{gather::Both, progress::Steps};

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
    pub translation: Result<(Piece, BTreeSet<String>), Refusal>,
    pub answer: Option<CreateAnswer>,
}

pub async fn run(subtask: &SubtaskConfig, seen: &Both, steps: &Steps) -> Trials {
    let (Ok(source), Ok(target), false) = (&seen.source, &seen.target, subtask.mode == TaskMode::Incremental) else {
        return Trials::default();
    };
    let translator =
        capabilities::translator(source.capabilities.clone(), target.capabilities.clone(), subtask.collation);
    let translate = |name: TableName, sql: &str| DryRun {
        translation: translator.translate_create(sql, &name.schema),
        name,
        answer: None,
    };
    let new = source.tables.iter().filter(|it| it.target.as_ref().is_ok_and(|at| !target.tables.contains_key(at)));
    let mut objects: Vec<DryRun> = new.map(|table| translate(table.name.clone(), &table.create_sql)).collect();
    let failure = if objects.is_empty() { None } else { try_all(subtask, &mut objects, steps).await.err() };
    let new =
        source.schemas.iter().filter(|it| !target.schemas.iter().any(|name| name.eq_ignore_ascii_case(&it.target)));
    objects.extend(new.map(|schema| translate(TableName::new(schema.name.as_str(), "*"), &schema.create_sql)));
    Trials { objects, failure }
}

async fn try_all(subtask: &SubtaskConfig, tables: &mut [DryRun], steps: &Steps) -> Result<(), Error> {
    let mut scratch = Scratch::create(&Connector::new(&subtask.target, Purpose::TargetWrite)).await?;
    let tried = try_each(&mut scratch, tables, steps).await;
    tried.and(scratch.remove().await)
}

async fn try_each(scratch: &mut Scratch, tables: &mut [DryRun], steps: &Steps) -> Result<(), Error> {
    let place = scratch.table();
    // No foreign key may refer to a real table.
    let parent = TableName::new(place.schema.as_str(), "parent");
    let mut answers: BTreeMap<String, CreateAnswer> = BTreeMap::new();
    steps.expect_more(tables.len());
    for table in tables {
        steps.advance();
        let Ok((piece, _)) = &table.translation else { continue };
        let own = piece.target();
        let sql = piece.rename(&|name| if Some(name) == own.as_ref() { place.clone() } else { parent.clone() });
        let definition = without_counter(&sql);
        if !answers.contains_key(&definition) {
            answers.insert(definition.clone(), scratch.try_create(&sql).await?);
        }
        table.answer = answers.get(&definition).cloned();
    }
    Ok(())
}

/// Shards differ only in their next AUTO_INCREMENT value.
fn without_counter(sql: &str) -> String {
    sql.split_inclusive(' ').filter(|word| !word.starts_with("AUTO_INCREMENT=")).collect()
}
