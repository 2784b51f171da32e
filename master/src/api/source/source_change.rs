//! Checks a changed source file against the subtasks of the source, before any of them stops.
//! Nothing is written.
//!
//! `operate-source update` may point a source to another server. Each subtask has stored its
//! binlog locations in the target, and must be able to resume from them on the new server.

use dm_config::{
    SourceConfig, SubtaskConfig, TaskConfig,
    subtask::write_rules::{ConfigFile, WriteRules},
};
use dm_fence::{errant::Record, source_position::Requirement};
use dm_model::{
    GtidSet, SourceId,
    error::{Report, Scope},
};
use dm_mysql::{Connector, Purpose, connector::background, facts, gtid_check};
use dm_precheck::gather::meta_tables;
use dm_state::{State, record::DesiredStage};
use dm_store::{errant, fence::task_fact, source_position, task_rules};
use tokio::time::timeout;

use crate::{
    api::task::update_task::check_change,
    context::Context,
    error::Error,
    leader::fence::config_of,
    tables::{LIMIT, in_target},
};

pub(super) async fn check(
    context: &Context,
    state: &State,
    source: &SourceConfig,
) -> Result<(), Error> {
    for subtask in state.subtasks_of_source(&source.source_id).filter(|subtask| !subtask.finished) {
        let mut old = config_of(context, state, &subtask.id)?;
        let (task, _) = TaskConfig::parse(subtask.config.as_str())?;
        let new = SubtaskConfig::resolve(&task, source, context.secret_key.as_ref())?;

        // Masters that were restored from a backup may lack filters with which the subtask has
        // already run (error 63002), and this update is the fix. Their record of the subtask's
        // progress is outdated too, so filters that the target already has do not count as a
        // change.
        if old.filters != new.filters && has_stored_rules(&old, source).await {
            old.filters.clone_from(&new.filters);
        }
        check_change(subtask, &old, &new)?;

        if new.mode.has_source()
            && new.mode.has_target()
            && (&old.from.host, old.from.port) != (&new.from.host, new.from.port)
        {
            check_server(&old, &new, subtask.desired_stage).await?;
        }
    }

    Ok(())
}

/// Whether the subtask's target is known to have the rules of `source`.
async fn has_stored_rules(subtask: &SubtaskConfig, source: &SourceConfig) -> bool {
    if !subtask.mode.has_target() {
        return false;
    }

    let read = async {
        let target = meta_tables(subtask).await?;
        let mut conn = target.connector().connect().await?;
        let stored = task_rules::load(&mut conn, &target, ConfigFile::Source).await;
        let _closed = conn.disconnect().await;

        Ok(stored?)
    };

    let stored = in_target(subtask, Box::pin(read)).await;
    matches!(stored, Ok(Some(stored)) if stored.rules == WriteRules::of_source(source))
}

/// Checks that the subtask can resume on the new server. If it replicates by GTIDs, the server must
/// have all transactions that the target has, except for errant ones that the worker will remove
/// from its GTID set. If it replicates by binlog position, it must be the same server.
async fn check_server(
    old: &SubtaskConfig,
    new: &SubtaskConfig,
    stage: DesiredStage,
) -> Result<(), Error> {
    let read = async {
        let target = meta_tables(old).await?;
        let mut conn = target
            .connector()
            .connect()
            .await
            .map_err(|it| Error::of_database(Scope::Downstream, it))?;
        let positions = source_position::read(&mut conn, &target).await?;
        let mut streams = Vec::new();
        let mut record = Record::default();
        if !positions.is_empty() && new.enable_gtid {
            streams = errant::streams(&mut conn, &target).await?;
            record = errant::load(&mut conn, &target, new).await?;
        }
        let _closed = conn.disconnect().await;

        Ok((positions, streams, record))
    };

    let (positions, mut streams, record) = in_target(old, Box::pin(read)).await?;

    // The update drains a running subtask, so its low watermark will pass what is committed above
    // it now. The worker checks that again.
    if stage == DesiredStage::Running
        && let Some(main) = streams.first_mut()
    {
        main.start.location.gtid.clone_from(&main.gtids);
    }

    let task = &new.id.task;
    let compare = async {
        let source = Connector::new(&new.from, Purpose::Check);
        let mut conn = source.connect().await?;
        let found = facts(&mut conn).await?;

        if !positions.is_empty() {
            Box::pin(task_fact::check_galera_node(old, &found.node())).await?;
        }

        let mut removed = GtidSet::empty(found.flavor);
        if let Some(server) = errant::server(&mut conn, &found).await? {
            let planned = record
                .plan(&streams, &server, &new.accepted_errant_gtids)
                .map_err(|refusal| Error::ErrantGtids { task: task.clone(), refusal })?;
            if let Some(adjustment) = planned.pending {
                removed = GtidSet::MySql(adjustment.removed);
            }
        }

        for position in positions {
            match position.requirement(new.enable_gtid.then_some(found.flavor)) {
                Requirement::HasGtids(gtids) => {
                    let behind = |report: Report| Error::ServerBehind {
                        task: task.clone(),
                        why: report.message,
                    };
                    let needed: Vec<_> = gtids.iter().map(|set| set.minus(&removed)).collect();
                    gtid_check::check(&mut conn, &found, &needed).await.map_err(behind)?;

                    // The relay log may have what the new server has purged.
                    if new.mode.has_sync()
                        && !old.enable_relay
                        && let Some(GtidSet::MariaDb(position)) = gtids.first()
                        && let Some(why) = gtid_check::stream_refusal(&source, position).await?
                    {
                        let why = format!("it cannot send its binlog from {position}: {why}");
                        return Err(Error::ServerBehind { task: task.clone(), why });
                    }
                }
                Requirement::IsServer(expected) if expected != found.server_uuid => {
                    let expected = expected.to_owned();
                    let found = found.server_uuid;
                    return Err(Error::OtherServer { task: task.clone(), expected, found });
                }
                Requirement::IsServer(_) | Requirement::Nothing => {}
            }
        }

        let _closed = conn.disconnect().await;

        Ok(())
    };

    let silent =
        |_| Error::SourceSilent { source_id: new.id.source.clone(), seconds: LIMIT.as_secs() };
    timeout(LIMIT, Box::pin(compare)).await.map_err(silent)?
}

/// A sentence for each subtask that still replicates by binlog position after the update, although
/// the source has `enable-gtid`.
pub(super) async fn without_gtids(
    context: &Context,
    state: &State,
    source: &SourceId,
) -> Vec<String> {
    let mut notes = Vec::new();
    for subtask in state.subtasks_of_source(source) {
        let Ok(config) = config_of(context, state, &subtask.id) else { continue };
        let stays = async {
            let target = meta_tables(&config).await?;
            let mut conn = target.connector().connect().await?;
            let stays = match source_position::resume(&mut conn, &target).await? {
                Some(resume) if resume.location.gtid.is_none() => {
                    subtask.desired_stage != DesiredStage::Running
                        || !source_position::is_all_progress(&mut conn, &target, &resume).await?
                }
                Some(_) | None => false,
            };

            let _closed = conn.disconnect().await;
            Ok(stays)
        };

        // The subtask itself reports a target that cannot be read. The target's password may be the
        // next one to be updated, and a note is not worth a locked account.
        if config.enable_gtid
            && config.mode.has_sync()
            && in_target(&config, background::run(stays)).await.unwrap_or(false)
        {
            notes.push(format!(
                "task {} still replicates by binlog position: let it catch up until no table is \
                 detached, then use `pause-task` and `resume-task`",
                subtask.id.task
            ));
        }
    }

    notes
}
