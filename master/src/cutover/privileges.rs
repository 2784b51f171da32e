//! Finds the privileges that the cutover's flags need and the task's users lack, before the downtime begins.

use dm_model::Flavor;
use dm_mysql::{
    ServerFacts,
    privileges::{Grants, PrivilegeNeed},
};
use dm_validation::cutover::object::Kind;

use super::{inventory::Inventory, job::CutoverJob, objects::Objects, obstacle::Obstacle};
use crate::error::Error;

pub(super) async fn obstacles(
    job: &CutoverJob,
    inventory: &Inventory,
    objects: &Objects,
) -> Result<Vec<Obstacle>, Error> {
    let mut obstacles = Vec::new();
    for source in &job.sources {
        let mut server = source.connect().await?;
        let (grants, mut missing) = (server.grants().await?, Vec::new());
        if job.request.set_read_only && server.read_only_variables().await?.iter().any(|(_, is_on)| !is_on) {
            missing.extend(for_read_only(&grants, server.facts(), "SYSTEM_VARIABLES_ADMIN"));
        }
        if job.request.reverse {
            let shards = inventory.tables.values().flat_map(|table| &table.shards);
            let databases: Vec<&str> = shards.map(|shard| shard.name.schema.as_str()).collect();
            missing.extend(grants.missing(PrivilegeNeed::Target, &databases));
            if job.request.set_read_only || server.facts().read_only {
                missing.extend(for_read_only(&grants, server.facts(), "CONNECTION_ADMIN"));
            }
        }
        obstacles.extend(obstacle(format!("source {}", source.id()), missing));
    }
    let (grants, mut missing) = (job.connect_target().await?.grants().await?, Vec::new());
    if job.request.reverse {
        missing.extend(grants.missing(PrivilegeNeed::Replication, &[]));
    }
    for creation in objects.missing.iter().filter(|it| job.request.create_objects && it.refusal.is_none()) {
        let needed = to_create(creation.object.kind).iter();
        missing.extend(needed.filter(|it| !grants.has_on_schema(it, &creation.name.schema)).map(ToString::to_string));
    }
    obstacles.extend(obstacle("the target".to_owned(), missing));
    Ok(obstacles)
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

fn obstacle(server: String, mut missing: Vec<String>) -> Option<Obstacle> {
    missing.sort();
    missing.dedup();
    (!missing.is_empty()).then(|| Obstacle::Unprivileged { server, privileges: missing.join(", ") })
}
