//! Finds the privileges that the cutover's flags need and the task's users lack, before the downtime begins.
//!
//! `--set-read-only` sets `read_only` in the sources. `--create-objects` creates the `missing` views and stored
//! programs in the target. `--reverse` replicates from the target back to the source, so the servers swap roles, and
//! the source's `active` triggers and events are dropped or disabled.

use dm_cutover::object::{Creation, Kind};
use dm_model::Flavor;
use dm_mysql::{
    ServerFacts,
    inspector::Inspector,
    privileges::{Grants, PrivilegeNeed},
};

use super::{inventory::Inventory, job::CutoverJob, objects::Objects, obstacle::Obstacle};
use crate::error::Error;

pub(super) async fn obstacles(
    job: &CutoverJob,
    inventory: &Inventory,
    objects: &Objects,
) -> Result<Vec<Obstacle>, Error> {
    let mut obstacles = Vec::new();
    for (source_idx, source) in job.sources.iter().enumerate() {
        let mut server = source.connect().await?;
        let (grants, mut missing) = (server.grants().await?, Vec::new());
        if job.request.set_read_only && server.read_only_variables().await?.iter().any(|(_, is_on)| !is_on) {
            missing.extend(for_read_only(&grants, server.facts(), "SYSTEM_VARIABLES_ADMIN"));
        }
        if job.request.set_read_only
            && objects.running_events.contains_key(&source_idx)
            && !grants.has_globally("SUPER")
        {
            missing.push("SUPER".to_owned());
        }
        if job.request.reverse {
            let shards = inventory.tables.values().flat_map(|table| &table.shards);
            let databases: Vec<&str> = shards.map(|shard| shard.name.schema.as_str()).collect();
            missing.extend(grants.missing(PrivilegeNeed::Target, &databases));
            // A trigger is dropped only by a user who can create it again.
            let active: Vec<&Creation> = objects.active.iter().collect();
            missing.extend(for_definers(&mut server, &source.config.from.user, &grants, &active).await?);
            if job.request.set_read_only || server.facts().read_only {
                missing.extend(for_read_only(&grants, server.facts(), "CONNECTION_ADMIN"));
            }
        }
        obstacles.extend(obstacle(format!("source {}", source.id()), server.facts(), missing));
    }
    let mut target = job.connect_target().await?;
    let (grants, mut missing) = (target.grants().await?, Vec::new());
    if job.request.reverse {
        missing.extend(grants.missing(PrivilegeNeed::Replication, &[]));
    }
    let created: Vec<&Creation> =
        objects.missing.iter().filter(|it| job.request.create_objects && it.refusal.is_none()).collect();
    missing.extend(for_definers(&mut target, &job.target.user, &grants, &created).await?);
    for creation in created {
        let needed = to_create(creation.object.kind).iter();
        missing.extend(needed.filter(|it| !grants.has_on_schema(it, &creation.name.schema)).map(ToString::to_string));
    }
    obstacles.extend(obstacle("the target".to_owned(), target.facts(), missing));
    Ok(obstacles)
}

/// A warning if the rollback command could not set and override `read_only` in the present target.
pub(super) async fn rollback_warning(job: &CutoverJob) -> Result<Option<String>, Error> {
    if !job.request.reverse {
        return Ok(None);
    }
    let mut target = job.connect_target().await?;
    let grants = target.grants().await?;
    let needed = ["SYSTEM_VARIABLES_ADMIN", "CONNECTION_ADMIN"].into_iter();
    let missing = needed.filter_map(|it| for_read_only(&grants, target.facts(), it)).collect();
    Ok(obstacle("the target".to_owned(), target.facts(), missing)
        .map(|it| format!("the rollback command will fail while {it}")))
}

/// The missing global privileges for creating `objects`. See "Stored Object Access Control" and "Stored Program Binary
/// Logging" in the MySQL manual.
async fn for_definers(
    server: &mut Inspector,
    user: &str,
    grants: &Grants,
    objects: &[&Creation],
) -> Result<Vec<String>, Error> {
    let is_restricted = server.facts().log_bin && !server.is_on("log_bin_trust_function_creators").await?;
    let facts = server.facts();
    let has_system_users = facts.flavor == Flavor::MySql && !facts.is_tidb && facts.version_number >= (8, 0, 16);
    let sets_definers = ["SET USER", "SET_USER_ID", "SET_ANY_DEFINER"].iter().any(|it| grants.has_globally(it));
    let mut needed = Vec::new();
    for Creation { object, .. } in objects {
        let definer = object.definer.rsplit_once('@').map_or("", |(name, _)| name);
        let is_unsafe = is_restricted && matches!(object.kind, Kind::Function | Kind::Trigger);
        needed.extend((is_unsafe || (definer != user && !sets_definers)).then_some("SUPER"));
        needed.extend((has_system_users && definer == "root").then_some("SYSTEM_USER"));
    }
    Ok(needed.into_iter().filter(|it| !grants.has_globally(it)).map(str::to_owned).collect())
}

/// An undo drops a routine, which needs ALTER ROUTINE.
fn to_create(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Function | Kind::Procedure => &["CREATE ROUTINE", "ALTER ROUTINE"],
        Kind::View => &["CREATE VIEW"],
        Kind::Trigger => &["TRIGGER"],
        Kind::Event => &["EVENT"],
    }
}

/// The missing privilege for setting or overriding `read_only`. MySQL 8.0 has one for each: `dynamic`.
fn for_read_only(grants: &Grants, facts: &ServerFacts, dynamic: &str) -> Option<String> {
    let privilege = match facts.flavor {
        Flavor::MariaDb if facts.version_number >= (10, 11, 0) => "READ_ONLY ADMIN",
        Flavor::MySql if facts.version_number >= (8, 0, 0) && !grants.has_globally("SUPER") => dynamic,
        Flavor::MariaDb | Flavor::MySql => "SUPER",
    };
    (!grants.has_globally(privilege)).then(|| privilege.to_owned())
}

fn obstacle(server: String, facts: &ServerFacts, mut missing: Vec<String>) -> Option<Obstacle> {
    missing.sort();
    missing.dedup();
    let is_administrative = missing.iter().any(|it| it == "SUPER" || it == "SYSTEM_USER" || it.ends_with("ADMIN"));
    let privileges = missing.join(", ");
    match facts.provider.filter(|_| is_administrative) {
        Some(provider) => Some(Obstacle::Restricted { server, privileges, provider }),
        None => (!missing.is_empty()).then_some(Obstacle::Unprivileged { server, privileges }),
    }
}
