//! `validation start`, `stop` and `update`. Each may be repeated after a failure.
//!
//! The commands store settings in the target, which each source's validator polls. Mode `once`
//! compares all tables with the target once, `fast` compares changed rows, and `full` compares
//! changed rows and repeats passes.

use std::collections::BTreeMap;

use dm_config::task::ValidateOptions;
use dm_model::{BinlogPosition, Location};
use dm_mysql::connector::{background, login_probe};
use dm_proto::{convert::location_of, pb};
use dm_store::validation::Setting;
use dm_validation::record::{Budget, Mode, Status};
use futures::future::join_all;
use tracing::info;

use super::records::Records;
use crate::{
    api::{ApiError, PerSource, wait},
    context::Context,
    error::Error,
    leader::fence::config_of,
    leader_state::LeaderState,
};

pub(crate) async fn start(
    context: &Context,
    leading: &LeaderState,
    request: pb::StartValidationRequest,
) -> Result<PerSource, ApiError> {
    let mut given = optional(&request.mode, "mode (full, fast or once)", |text| {
        Mode::parse(text).filter(|mode| *mode != Mode::None)
    })?;
    let mut remark = "";
    if !request.start_time.is_empty() {
        given = Some(Mode::Full);
        remark = "mode full compares all rows, which includes every change since --start-time";
    }

    let mut all = replicating(context, leading, &request.task_name, &request.sources).await?;
    retry_refused_passwords(&all).await;

    for records in &mut all {
        let mode = given.unwrap_or_else(|| default_mode(&records.status, &request));
        records.store.set(Setting::Mode(mode)).await?;
        if request.again {
            records.store.request_pass().await?;
        }
        records.store.set(Setting::Stopped(false)).await?;
        info!(subtask = %records.config.id, mode = mode.as_str(), "validation started");
    }

    Ok(PerSource { note: "success".to_owned(), ..outcome(leading, &all, remark) })
}

/// Logs in once to each source server that has refused its password. Validators make *background*
/// logins, which DM withholds after a refusal so that the account is not locked. Only another login
/// can show that the password has become valid. If it fails too, the validators report the refusal.
async fn retry_refused_passwords(all: &[Records]) {
    let mut refused = BTreeMap::new();
    for Records { config, .. } in all {
        let mut servers = config.from.servers();
        servers.extend(config.read_replica.as_deref().cloned());

        for server in servers {
            if background::check(&server).await.is_err() {
                refused.insert(background::account(&server), server);
            }
        }
    }

    join_all(refused.values().map(login_probe::probe)).await;
}

/// The mode if none is given. Scripts written for the original DM expect `full` where the task file
/// has no validator, which means `once` here.
fn default_mode(status: &Status, request: &pb::StartValidationRequest) -> Mode {
    match status.mode {
        Mode::Once if request.again || status.is_stopped => Mode::Once,
        Mode::Fast if !request.again => Mode::Fast,
        Mode::None | Mode::Once | Mode::Fast | Mode::Full => Mode::Full,
    }
}

pub(crate) async fn stop(
    context: &Context,
    leading: &LeaderState,
    request: pb::StopValidationRequest,
) -> Result<PerSource, ApiError> {
    let mut all = replicating(context, leading, &request.task_name, &request.sources).await?;
    for records in &mut all {
        records.store.set(Setting::Stopped(true)).await?;
        info!(subtask = %records.config.id, "validation stopped");
    }
    Ok(outcome(leading, &all, ""))
}

pub(crate) async fn update(
    context: &Context,
    leading: &LeaderState,
    request: pb::UpdateValidationRequest,
) -> Result<PerSource, ApiError> {
    let budget = optional(&request.budget, "budget (1% to 100%)", |text| {
        ValidateOptions::parse_budget(text).and_then(Budget::from_percent)
    })?;

    let mut all = Records::of_task(context, leading, &request.task_name, &request.sources).await?;
    let cutovers =
        all.iter().map(|records| cutover(records, &request)).collect::<Result<Vec<_>, _>>()?;
    for (records, cutover) in all.iter_mut().zip(cutovers) {
        if let Some(budget) = budget {
            records.store.set(Setting::Budget(budget)).await?;
            info!(
                subtask = %records.config.id,
                percent = budget.percent(),
                "validation budget changed"
            );
        }
        if cutover.is_some() {
            records.store.set(Setting::Cutover(cutover)).await?;
        }
    }

    Ok(outcome(leading, &all, ""))
}

/// The cutover location of the original DM's `validation update`, if the request has a binlog
/// position or a GTID set. It is a setting of the validator, and unrelated to `dmctl cutover`.
fn cutover(
    records: &Records,
    request: &pb::UpdateValidationRequest,
) -> Result<Option<Location>, Error> {
    let position = optional(
        &request.binlog_pos,
        "binlog position (file, offset)",
        BinlogPosition::parse_given,
    )?;
    let gtid = optional(&request.binlog_gtid, "GTID set", |text| location_of("", 0, text).gtid)?;
    match (&position, &gtid) {
        (None, None) => Ok(None),
        // The empty position would count as reached.
        (None, Some(_)) if !records.config.enable_gtid => Err(Error::BadArgument {
            what: "cutover position for a source without `enable-gtid`",
            text: request.binlog_gtid.clone(),
        }),
        _ if records.status.mode.follows_changes() => {
            Ok(Some(Location::new(position.unwrap_or_default(), gtid)))
        }
        _ => Err(Error::ChangesNotValidated { source_id: records.config.id.source.clone() }),
    }
}

/// Parses an argument that is empty if it was omitted.
fn optional<T>(
    text: &str,
    what: &'static str,
    parse: fn(&str) -> Option<T>,
) -> Result<Option<T>, Error> {
    if text.is_empty() {
        return Ok(None);
    }
    parse(text).map(Some).ok_or_else(|| Error::BadArgument { what, text: text.to_owned() })
}

/// The subtasks of `task`, which must replicate, or without a name all subtasks that replicate.
async fn replicating(
    context: &Context,
    leading: &LeaderState,
    task: &str,
    sources: &[String],
) -> Result<Vec<Records>, ApiError> {
    if !task.is_empty() {
        let all = Records::of_task(context, leading, task, sources).await?;
        for records in &all {
            records.check_replicates()?;
        }
        return Ok(all);
    }

    let state = leading.read().await?;
    let ids: Vec<_> = state.subtasks().map(|subtask| subtask.id.clone()).collect();
    let mut all = Vec::new();

    for id in ids {
        let source = id.source.to_string();
        if (sources.is_empty() || sources.contains(&source))
            && config_of(context, &state, &id)?.mode.has_sync()
        {
            all.extend(Records::of_task(context, leading, id.task.as_str(), &[source]).await?);
        }
    }

    if all.is_empty() {
        Err(ApiError::ConfigNotFound { kind: "replicating task" })
    } else {
        Ok(all)
    }
}

fn outcome(leading: &LeaderState, all: &[Records], remark: &str) -> PerSource {
    let state = leading.cluster.local();
    PerSource::new(
        all.iter().map(|it| wait::element(&state, &it.config.id, Ok(remark.to_owned()))).collect(),
    )
}
