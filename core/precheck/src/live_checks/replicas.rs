//! Refuses two sources that would migrate the same tables from one replication topology.
//!
//! With a shard column, or without a unique key, the target would have each row twice, and
//! validation would find both copies equal to their sources. A common history proves nothing,
//! because shards are often split from one server. So one of the two must be a replica now.

use std::{collections::BTreeSet, time::Duration};

use dm_config::{SubtaskConfig, db::DbConfig};
use dm_model::{
    Flavor, GtidSet, TableName,
    human::short_list,
    privilege::{Databases, Duty},
};
use dm_mysql::{Result, inspector::Inspector, replica_status::Channel};

use super::Findings;
use crate::{gather::GatheredServers, verdict::Finding};

pub(super) const ITEM: &str = "distinct_sources";
pub(super) const NAME: &str = "distinct sources check";

/// How long a replica gets to apply the last transaction of its primary.
const APPLY_TIME: Duration = Duration::from_secs(1);

struct Server<'a> {
    subtask: &'a SubtaskConfig,
    /// Each source table with its target.
    tables: BTreeSet<(&'a TableName, &'a TableName)>,
    inspector: Inspector,
    is_replica: bool,
    /// Empty also if the user may not list them.
    channels: Vec<Channel>,
    /// How the user gets the privilege to list them.
    status_fix: String,
    /// Three readings of its GTIDs. All servers finish one reading before the next begins.
    gtids: Vec<Option<GtidSet>>,
}

pub(super) async fn find(subtasks: &[SubtaskConfig], seen: &[GatheredServers]) -> Findings {
    let mut servers = Vec::new();
    for (subtask, both) in subtasks.iter().zip(seen) {
        servers.push(Server::read(subtask, both).await?);
    }
    if !servers.iter().any(|server| server.is_replica) {
        return Ok(Vec::new());
    }

    // A replica's second reading is later than its primary's first, by enough time to apply it, and
    // earlier than its primary's third. `has_last_transaction_of` relies on this order.
    for pause in [Duration::ZERO, APPLY_TIME, Duration::ZERO] {
        tokio::time::sleep(pause).await;
        for server in &mut servers {
            let end = server.inspector.binlog_end().await?;
            server.gtids.push(end.and_then(|location| location.gtid));
        }
    }

    let replicas = servers.iter().filter(|server| server.is_replica);
    Ok(replicas.filter_map(|replica| judge(replica, &servers)).collect())
}

/// Fails if `replica` is related to another source that migrates some of the same tables. Warns if
/// there is such a source, but the user may not list the replica's channels.
fn judge(replica: &Server<'_>, servers: &[Server<'_>]) -> Option<Finding> {
    let id = &replica.subtask.id.source;
    let mut others = servers
        .iter()
        .filter(|other| {
            other.subtask.id.source != *id && !other.tables.is_disjoint(&replica.tables)
        })
        .peekable();
    others.peek()?;

    let Some((other, relation)) = others.find_map(|it| Some((it, replica.relation_to(it)?))) else {
        let text = format!("not checked whether source {id} is a replica of another source");
        let finding = Finding::warn(text).with_instruction(&replica.status_fix);
        return replica.channels.is_empty().then_some(finding);
    };

    let common = replica.tables.intersection(&other.tables).map(|(table, _)| table);
    let text = format!(
        "{} {relation} {}, so the rows of {} would be migrated twice",
        replica.title(),
        other.title(),
        short_list(common)
    );
    Some(Finding::fail(text).with_instruction(format!(
        "Leave one of the two sources out; to copy from a replica, use `--read-replica`. \
         If these tables are not replicated between them, add `{ITEM}` to `ignore-checking-items`."
    )))
}

impl<'a> Server<'a> {
    async fn read(subtask: &'a SubtaskConfig, both: &'a GatheredServers) -> Result<Self> {
        let tables = both.source.iter().flat_map(|source| &source.tables);
        let tables = tables.filter_map(|it| Some((&it.name, it.target.as_ref().ok()?))).collect();

        let mut inspector = Inspector::connect(&subtask.from).await?;
        let is_replica = inspector.is_replica().await?;
        let channels = inspector.replica_channels().await?.into_iter().flatten().collect();

        let grant = both.source.iter().find_map(|source| {
            source.grants.statements_for(&[Duty::ReadReplicaStatus], &Databases::all()).pop()
        });
        let status_fix = grant.map_or_else(String::new, |it| format!("On its primary, run: {it}"));

        Ok(Self { subtask, tables, inspector, is_replica, channels, status_fix, gtids: Vec::new() })
    }

    fn title(&self) -> String {
        format!("source {} ({})", self.subtask.id.source, self.subtask.from.address())
    }

    fn relation_to(&self, other: &Self) -> Option<&'static str> {
        let facts = other.inspector.facts();
        let servers = other.subtask.from.servers();
        let addresses: Vec<String> = servers.iter().map(DbConfig::address).collect();

        let leads_there = |channel: &Channel| match facts.flavor {
            Flavor::MySql => channel.primary_uuid == facts.server_uuid,
            Flavor::MariaDb => addresses.contains(&channel.primary),
        };
        if self.channels.iter().any(leads_there) || self.has_last_transaction_of(other) {
            return Some("is a replica of");
        }

        let is_shared =
            |own: &Channel| other.channels.iter().any(|channel| origin(channel) == origin(own));
        self.channels.iter().any(is_shared).then_some("has the same primary as")
    }

    /// Whether this server has applied the latest transactions of `other`, which shows that it
    /// replicates from there. This also finds a primary that the replica knows by another address,
    /// or through a third server.
    fn has_last_transaction_of(&self, other: &Self) -> bool {
        let facts = other.inspector.facts();
        let ([_, Some(own), _], [Some(before), _, Some(after)]) =
            (&self.gtids[..], &other.gtids[..])
        else {
            return false;
        };

        match (before, own, after) {
            (GtidSet::MySql(before), GtidSet::MySql(own), _) => {
                before.iter().any(|(sid, ..)| sid.uuid == facts.server_uuid)
                    && own.contains_set(before)
            }
            // Unrelated servers may have the same ID, so the number must not be higher either.
            (GtidSet::MariaDb(before), GtidSet::MariaDb(own), GtidSet::MariaDb(after)) => {
                own.iter().filter(|gtid| gtid.server == facts.server_id).any(|gtid| {
                    let bounds = before.last_in(gtid.domain).zip(after.last_in(gtid.domain));
                    bounds.is_some_and(|(low, high)| {
                        (low.sequence..=high.sequence).contains(&gtid.sequence)
                    })
                })
            }
            (GtidSet::MySql(_) | GtidSet::MariaDb(_), ..) => false,
        }
    }
}

/// Identifies the channel's primary.
fn origin(channel: &Channel) -> &str {
    if channel.primary_uuid.is_empty() { &channel.primary } else { &channel.primary_uuid }
}
