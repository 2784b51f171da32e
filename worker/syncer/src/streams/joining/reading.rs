//! Reads the planner's `Inspection`: the source's catalog, and what all sources have stored in the
//! target about their shards. It decides and writes nothing, and runs beside the streams.

use std::collections::BTreeSet;

use dm_fence::roster::Phase;
use dm_model::{
    TableName,
    error::{Report, Retry},
    privilege::Duty,
};
use dm_mysql::{
    Purpose, grants,
    presence::{self, Presence},
    schema,
};
use dm_replication::{
    coordinator::{Backlog, Inspection, Vote},
    engine::Config,
    name_case::Spelling,
    table_stream::DetachReason,
    tables::catalog::is_replicated,
};
use dm_store::{
    fence::departure,
    roster::{Detail, Roster},
    validation::ValidationStore,
};
use dm_subtask::{end::EarlyEnd, ownership::Ownership};
use mysql_async::Conn;
use tracing::debug;

use crate::{
    departures::vacated::VacatedTables, look_ahead::LogAhead, table_copy::not_now, table_defs,
};

/// The source's replicated tables, spelled as in the binlog.
async fn tables(conn: &mut Conn, config: &Config) -> dm_mysql::Result<BTreeSet<TableName>> {
    let spelling = Spelling::new(config);
    let names = schema::table_names(conn).await?.into_iter().filter(|it| it.is_table());
    Ok(names.map(|it| spelling.of_table(&it.name)).filter(|it| is_replicated(config, it)).collect())
}

/// Those of `candidates` that the task excludes, or that do not exist according to the source.
pub(super) async fn absent(
    ownership: &Ownership,
    config: &Config,
    candidates: Vec<TableName>,
) -> Result<Vec<TableName>, EarlyEnd> {
    let (replicated, mut absent): (Vec<_>, Vec<_>) =
        candidates.into_iter().partition(|table| is_replicated(config, table));

    let mut conn = ownership.source.check_connection().await?;
    let found = presence::read(&mut conn, &replicated.iter().collect::<Vec<_>>()).await?;
    let _closed = conn.disconnect().await;

    let answers = replicated.into_iter().zip(found);
    absent.extend(answers.filter(|(_, found)| *found == Presence::Absent).map(|(table, _)| table));
    Ok(absent)
}

/// Whether the application writes to the target, so that no shard may join or rejoin.
pub(super) async fn is_cut_over(ownership: &Ownership) -> Result<bool, EarlyEnd> {
    let mut store = ValidationStore::connect(&ownership.config).await?;
    Ok(store.settings().await?.is_cut_over)
}

/// Reads the source. The rest of the result is empty.
pub(super) async fn of_source(
    ownership: &Ownership,
    config: &Config,
    candidates: Vec<TableName>,
) -> Result<Inspection, EarlyEnd> {
    let mut conn = ownership.source.check_connection().await?;
    let mut inspection = Inspection::new(tables(&mut conn, config).await?);
    if !candidates.is_empty() {
        Box::pin(add_candidates(&mut conn, ownership, config, &candidates, &mut inspection))
            .await?;
    }

    let end = schema::binlog_status(&mut conn, &ownership.source.facts).await?;
    let _closed = conn.disconnect().await;

    inspection.end = end.ok_or_else(|| not_now("the source has no binlog"))?;
    Ok(inspection)
}

/// Adds the definition of each candidate, or why it has none.
async fn add_candidates(
    conn: &mut Conn,
    ownership: &Ownership,
    config: &Config,
    candidates: &[TableName],
    inspection: &mut Inspection,
) -> Result<(), EarlyEnd> {
    // Any privilege has a table listed. The grants only spare the usual candidate a query that
    // would wait while a restore has locked it.
    let grants = grants::read(conn, &ownership.source.facts).await?;
    let is_readable = |table: &TableName| {
        inspection.tables.contains(table) && grants.allow_on_table(Duty::ReadTables, table)
    };
    let (mut readable, mut doubtful): (Vec<&TableName>, Vec<&TableName>) =
        candidates.iter().partition(|table| is_readable(table));
    doubtful.retain(|table| is_replicated(config, table));

    inspection.candidates = candidates.iter().map(|table| (table.clone(), None)).collect();
    let found = presence::read(conn, &doubtful).await?;
    for (table, found) in doubtful.into_iter().zip(found) {
        match found {
            Presence::Readable => readable.push(table),
            Presence::Absent => {}
            Presence::Unreadable => {
                let grant = presence::grants_to_read(&grants, [table]).join(" ");
                inspection.candidates.remove(table);
                let message = format!("DM's account may not read the new shard {table}");
                let error = Report::new(presence::UNREADABLE, Retry::Never, message);
                inspection.unreadable.insert(table.clone(), (error, grant));
            }
        }
    }

    for table in readable {
        let text = schema::create_table(conn, table).await?;
        let table_def = text.map(|text| table_defs::parse(table, &text)).transpose()?;
        inspection.candidates.insert(table.clone(), table_def);
    }

    Ok(())
}

/// Adds what the target has stored.
pub(super) async fn add_target(
    ownership: &Ownership,
    config: &Config,
    inspection: &mut Inspection,
) -> Result<(), EarlyEnd> {
    let mut conn = ownership.target.connector().for_purpose(Purpose::Check).connect().await?;
    let targets = inspection.targets(config);
    if targets.is_empty() {
        inspection.departures = departure::load(&mut conn, &ownership.config).await?;
        let _closed = conn.disconnect().await;
        return Ok(());
    }

    let roster = Roster::read(&mut conn, &ownership.config, Detail::Definitions).await?;
    inspection.departures = roster.departures.iter().chain(&roster.swept).cloned().collect();
    add_members(&roster, config, &targets, inspection)?;

    let returning: Vec<u64> = inspection.returning().map(|stored| stored.id).collect();
    for (shard, text) in
        departure::former_table_defs(&mut conn, &ownership.target, &returning).await?
    {
        let table_def = table_defs::parse(&shard, &text)?;
        inspection.former.push((shard, table_def));
    }

    let targets = inspection.without_members(config);
    if targets.is_empty() {
        let _closed = conn.disconnect().await;
        return Ok(());
    }

    let mut inventory = VacatedTables::new(ownership, config, conn, roster);
    for target in &inventory.vacancies.vacated() & &targets {
        if inventory.vacancies.is_being_swept(&target) || inventory.unused(&target).await?.is_some()
        {
            inspection.vacated.push(target);
        }
    }
    inventory.close().await;

    Ok(())
}

/// Adds the statements of each backlog that the source still has.
pub(super) async fn add_backlogs(
    ownership: &Ownership,
    log: &mut LogAhead,
    backlogs: Vec<Backlog>,
    inspection: &mut Inspection,
) {
    for Backlog { table, start } in backlogs {
        let current = &ownership.source.facts.server_uuid;
        let server = if start.source_uuid.is_empty() { current } else { &start.source_uuid };

        match log.statements_about(&table, &start.location, server).await {
            Ok(statements) => drop(inspection.backlogs.insert(table, statements)),
            Err(error) => debug!(%table, %error, "cannot read the backlog of a shard"),
        }
    }
}

/// For each of these merged tables, adds one member for each definition that the lock counts.
/// Also adds the candidates of all sources.
fn add_members(
    roster: &Roster,
    config: &Config,
    targets: &BTreeSet<TableName>,
    inspection: &mut Inspection,
) -> Result<(), EarlyEnd> {
    let candidates = roster.shards().filter(|(.., shard)| shard.phase() == Phase::Candidate);
    inspection.add_candidates(config, candidates.map(|(source, table, _)| (source, table)));

    let mut seen = BTreeSet::new();
    for (source, table, shard) in roster.shards() {
        let records = &roster.sources[source];
        let Some(create_sql) = records.definitions.get(table) else { continue };
        let state = records.reason::<DetachReason>(table)?.map(|reason| reason.state);
        let vote = Vote::of(config, (source, table), shard.phase(), state.as_ref());
        let Some(vote) = vote.filter(|vote| targets.contains(&vote.target)) else { continue };

        // Thousands of shards have few definitions, which differ only in the table's name.
        let body = create_sql.split_once('(').map(|(_, body)| body);
        if seen.insert((vote.clone(), body)) {
            inspection.add_member(config, table, vote, &table_defs::parse(table, create_sql)?);
        }
    }

    Ok(())
}
