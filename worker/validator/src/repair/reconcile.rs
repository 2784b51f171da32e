//! Makes the tables of a former source equal to those of the target, for a rollback (ADR 111).
//!
//! It is the validator's scan and repair with the direction of the writes reversed. No replication
//! runs, so it needs neither a window nor a hold: a suspect is simply read again from both sides,
//! written, and read back. It stores nothing, and every run derives its writes from the rows, so it
//! can be repeated after any failure.

mod error;
mod statements;
mod walk;

use std::collections::BTreeSet;

use dm_config::{SubtaskConfig, subtask::Rules};
use dm_model::{
    TableName,
    error::{Chain, Coded, Report, Retry},
};
use dm_store::repair_fence::Writer;
use dm_validation::reconciliation::{Mode, Request, TablePair, Tally};
use tracing::info;

use self::{
    error::{Error, Result},
    statements::Table,
    walk::{Servers, Walk},
};
use crate::servers::{Connection, Isolation};

const TRIGGERS: &str =
    "SELECT event_object_schema, event_object_table FROM information_schema.triggers";

/// Compares the tables of `request`, and gives the source of `config` the target's rows unless it
/// only compares.
///
/// # Errors
/// A server fails, the leader has revoked the token, or the source cannot hold a row of the target.
pub async fn reconcile(
    mut config: SubtaskConfig,
    request: Request,
) -> std::result::Result<Tally, Report> {
    config.from = config.from.server_at(&request.source_address).unwrap_or(config.from);
    let rules = config.rules().map_err(|error| Report::of(&error, Retry::Never))?;

    let verb = if request.mode == Mode::Compare { "compare" } else { "repair" };
    let failed = |object: &str, error: Error| {
        let message = format!("cannot {verb} {object}: {}", Chain(&error));
        Report::new(error.code(), Retry::Never, message)
    };

    let mut servers = Box::pin(connect(&config, &request))
        .await
        .map_err(|error| failed("the former source", error))?;

    let mut tally = Tally::default();
    for pair in &request.tables {
        Box::pin(reconcile_table(&rules, &request, pair, &mut servers, &mut tally))
            .await
            .map_err(|error| failed(&format!("{} in the former source", pair.source), error))?;
    }

    info!(task = %config.id.task, action = verb, %tally, "former source compared with the target");
    Ok(tally)
}

async fn connect(config: &SubtaskConfig, request: &Request) -> Result<Servers> {
    let mut source = Connection::open(config, &config.from, "former source".to_owned()).await?;
    source.set_isolation(Isolation::Committed).await?;
    let target = Connection::open(config, &config.target, "target".to_owned()).await?;

    let writer = match request.mode {
        Mode::Compare => None,
        Mode::FirstPass(token) | Mode::FinalPass(token) => {
            require_no_trigger(&mut source, &request.tables).await?;
            let max_packet_bytes = source.facts().max_allowed_packet;
            Some(Writer::connect(config, token, max_packet_bytes).await?)
        }
    };

    let is_final = matches!(request.mode, Mode::FinalPass(_));
    Ok(Servers { source, target, writer, is_final })
}

/// The target's rows already include what its triggers have written.
async fn require_no_trigger(source: &mut Connection, tables: &[TablePair]) -> Result<()> {
    let mut with_triggers = BTreeSet::new();
    let add = |row: &[Option<&[u8]>]| {
        if let [Some(schema), Some(table)] = row {
            let schema = String::from_utf8_lossy(schema);
            let table = String::from_utf8_lossy(table);
            with_triggers.insert(TableName::new(schema, table));
        }
    };
    source.query(TRIGGERS, add).await?;

    match tables.iter().find(|pair| with_triggers.contains(&pair.source)) {
        Some(pair) => Err(Error::Trigger { table: pair.source.clone() }),
        None => Ok(()),
    }
}

async fn reconcile_table(
    rules: &Rules,
    request: &Request,
    pair: &TablePair,
    servers: &mut Servers,
    tally: &mut Tally,
) -> Result<()> {
    let (in_source, in_target) = tokio::try_join!(
        servers.source.create_table(&pair.source),
        servers.target.create_table(&pair.target)
    )?;
    let (Some(in_source), Some(in_target)) = (in_source, in_target) else {
        return Err(Error::Definition);
    };

    let table = Table::new(
        pair,
        [
            (in_source.as_str(), servers.source.facts()),
            (in_target.as_str(), servers.target.facts()),
        ],
        rules.ignored_columns.of(&pair.source),
        request.ends_in_2038,
    )?;

    Walk::new(&table, servers, tally).run().await
}
