//! Starts the task that replicates from the target back to the source (ADR 47).
//!
//! It starts behind the last write of the paused forward task, which is then stopped. So no change returns to its origin,
//! and no event has to be filtered.
//!
//! `dmctl cutover --reverse` does this so that the application can move back later. *Active* objects are the source's
//! triggers and enabled events.

use dm_config::{db::DbConfig, secret};
use dm_cutover::{
    object::{Creation, Kind},
    rollback_plan::{reverse_name, reverse_source_id},
};
use dm_model::shell_word;
use dm_proto::pb;
use serde_json::{Value, json};

use super::{
    advice,
    inventory::Inventory,
    job::{Command, CutoverJob, JobSource, LeaderApi},
    objects::Objects,
    obstacle::{Failure, Obstacle},
    read_only::{self, Switch},
    undo::{Undo, UndoLog},
};

/// Why `--reverse` cannot work, as far as that is known in advance.
pub(super) async fn obstacle(
    job: &CutoverJob,
    inventory: &Inventory,
    objects: &Objects,
) -> Result<Option<Obstacle>, Failure> {
    if !job.request.reverse {
        return Ok(None);
    }
    if let Some(reason) = objects.restorations.iter().find_map(|it| it.suspension().err()) {
        return Ok(Some(refused(reason)));
    }
    let target = job.connect_target().await?;
    let facts = target.facts();
    let loses_program =
        objects.missing.iter().any(|it| it.object.is_active && (!job.request.create_objects || it.refusal.is_some()));
    let reasons = [
        (facts.is_tidb, "TiDB has no binlog; use TiCDC"),
        (!facts.log_bin || !facts.binlog_format.eq_ignore_ascii_case("ROW"), "the target has no row-based binlog"),
        (job.sources.len() > 1 || !inventory.is_one_to_one(), "merged sources or tables cannot be split again"),
        (!inventory.ignored_columns.is_empty(), "the target's rows lack the columns in `ignore-columns`"),
        (!objects.hidden.is_empty(), "the source may have triggers or events that its user cannot list"),
        (loses_program, "the source's triggers and events must move to the target; add --create-objects"),
    ];
    Ok(reasons.iter().find(|(applies, _)| *applies).map(|(_, reason)| refused(*reason)))
}

pub(super) async fn start(
    job: &CutoverJob,
    leader: &impl LeaderApi,
    inventory: &Inventory,
    objects: &Objects,
    undo: &mut UndoLog<'_>,
) -> Result<pb::CutoverRollbackPlan, Failure> {
    let (name, source_id) = (reverse_name(&job.request.task), reverse_source_id(&job.request.task));
    let source = job.sources.first().ok_or(Obstacle::NoTables)?;
    if leader.has_task(&name).await.map_err(refused)? {
        return Err(refused(format!("task {name} exists already")).into());
    }
    job.say(format!("starting the reverse task {name}"));
    let mut target = job.connect_target().await?;
    let end = target.binlog_end().await?.ok_or_else(|| refused("the target has no binlog"))?;
    let source_file =
        json!({"source-id": source_id, "enable-gtid": target.facts().has_gtid(), "from": login(job, &job.target)});
    // An earlier cutover may have left it. If it cannot be removed, creating it fails.
    let _absent = leader.execute(Command::RemoveSource(source_id.clone())).await;
    leader.execute(Command::CreateSource(source_file.to_string())).await.map_err(refused)?;
    make_passive(source, objects, undo).await?;
    undo.push(Undo::Stop(name.clone())).await;
    let task_file = advice::task_file(job, inventory, &end, login(job, &source.config.from), &source_id);
    leader.execute(Command::Start(task_file)).await.map_err(refused)?;
    let (task, source) = (shell_word(&name), shell_word(&source_id));
    let steps = vec![
        format!("To go back: `dmctl cutover {task} --set-read-only --create-objects --reverse`."),
        format!("To retire the former source: `dmctl stop-task {task}`, then `dmctl operate-source stop {source}`."),
    ];
    Ok(pb::CutoverRollbackPlan {
        target_position: end.to_string(),
        steps,
        task_file: String::new(),
        reverse_task: name,
    })
}

/// Lets DM's user write to the former source, and keeps its triggers and events from repeating the target's.
async fn make_passive(source: &JobSource, objects: &Objects, undo: &mut UndoLog<'_>) -> Result<(), Failure> {
    let (config, mut server) = (&source.config.from, source.connect().await?);
    if server.read_only_variables().await?.contains(&("super_read_only", true)) {
        read_only::switch(config, "super_read_only", Switch::Off, undo).await?;
    }
    // Backwards, so that an undo creates the triggers in their firing order.
    for restoration in objects.restorations.iter().rev() {
        let Creation { object, original, .. } = restoration.creation();
        let restore = if object.kind == Kind::Event {
            Undo::Execute(config.clone(), object.alter_event("ENABLE"))
        } else {
            Undo::CreateTrigger(config.clone(), object.name.clone(), original.clone())
        };
        undo.execute(config, &restoration.suspension().map_err(refused)?, restore).await?;
    }
    Ok(())
}

/// The password is encrypted if the cluster has a key.
fn login(job: &CutoverJob, server: &DbConfig) -> Value {
    let plain = server.password.0.as_str();
    let key = job.secret_key.as_ref().filter(|_| !plain.is_empty());
    let password = key.map_or_else(|| plain.to_owned(), |key| secret::encrypt(key, rand::random(), plain));
    let mut login = json!({"host": server.host, "port": server.port, "user": server.user, "password": password});
    if let Some((key, value)) = server.external_password.as_ref().map(|it| it.setting()) {
        login[key] = value.into();
    }
    if server.enable_cleartext_plugin {
        login["enable-cleartext-plugin"] = true.into();
    }
    if let Some(tls) = &server.tls {
        login["security"] = json!({
            "ssl-ca-bytes": tls.ca_pem, "ssl-cert-bytes": tls.cert_pem, "ssl-key-bytes": tls.key_pem,
            "cert-allowed-cn": tls.cert_allowed_cn,
            "ssl-verify-identity": tls.verify_identity, "ssl-skip-verify": tls.skip_verify,
        });
    }
    login
}

fn refused(reason: impl Into<String>) -> Obstacle {
    Obstacle::NotReversed { reason: reason.into() }
}
