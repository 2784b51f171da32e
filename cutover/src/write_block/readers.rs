//! The checklist's item Readers: the replicas and binlog clients of the sources. Once writes are
//! blocked, they get no more changes of the migrated tables, and nothing tells them so: they stay
//! connected, and report no lag. So they block a cutover that starts no reverse task.

use std::time::Duration;

use dm_config::SubtaskConfig;
use dm_cutover_machine::checklist::{Item, Severity, Topic};
use dm_cutover_rules::writers::ServerSession;
use dm_model::{
    Flavor,
    human::{list, short_list},
    privilege::Duty,
};
use dm_mysql::inspector::Inspector;

use crate::{
    Inventory, Migration, Result, Source,
    write_block::{activity, problem::BlockProblem, query::rows_if_allowed, user::User},
};

/// One of DM's own readers is connected but unregistered for a moment when it starts or reconnects.
const SECOND_LOOK_AFTER: Duration = Duration::from_millis(500);

/// A replica, a binlog client or a task.
struct Reader {
    /// A phrase for operators.
    text: String,
    /// What stays the same when it reconnects. `None` for connections of DM's user.
    identity: Option<String>,
}

/// The rows of SHOW REPLICAS.
struct Registry {
    /// As phrases for operators.
    replicas: Vec<String>,
    /// The number of DM's own binlog readers, which register with port 0.
    n_workers: usize,
}

/// Evaluates the item Readers.
///
/// `other_tasks` are the subtasks of the cluster's other tasks. `starts_reverse` says that a
/// reverse task will keep the source current, and with it its readers.
///
/// # Errors
/// A source does not answer.
pub async fn readers(
    migration: &Migration,
    inventory: &Inventory,
    other_tasks: &[SubtaskConfig],
    starts_reverse: bool,
) -> Result<Item> {
    let mut all = Vec::new();
    let mut findings = Vec::new();
    for (source_idx, source) in migration.sources.iter().enumerate() {
        let mut server = source.connect().await?;
        if server.facts().is_tidb {
            let summary =
                "DM does not list the TiCDC changefeeds of TiDB. They will get no more changes.";
            return Ok(Item::new(Topic::Readers, summary, Vec::new()));
        }

        let grants = server.grants().await?;
        let user = User::read(&mut server, source.address(), grants).await?;
        let missing = user.missing(&[Duty::ListSessions]);
        if !missing.is_empty() {
            let problem = BlockProblem::HiddenReaders { side: source.side() };
            findings
                .push(problem.to_finding(Severity::NotChecked).with_command(user.grant(&missing)));
        }

        let mut found = clients(source, &mut server).await?;
        if !starts_reverse && found.iter().any(|reader| reader.identity.is_none()) {
            tokio::time::sleep(SECOND_LOOK_AFTER).await;
            found = clients(source, &mut server).await?;
        }

        let tasks =
            other_tasks.iter().filter(|other| is_reader(other, source, source_idx, inventory));
        found.extend(tasks.map(|other| Reader::named(format!("task {}", other.id.task))));

        if !found.is_empty() && !starts_reverse {
            let readers = list(found.iter().map(|reader| &reader.text));
            let problem = BlockProblem::Readers { side: source.side(), readers };
            let identities =
                found.iter().map(|reader| format!("{} {:?}", source.id(), reader.identity));
            findings.push(
                problem.to_finding(migration.options.difference_severity()).about(identities),
            );
        }
        all.extend(found.into_iter().map(|reader| reader.text));
    }

    let summary = if all.is_empty() {
        "DM has found no replica and no other client that reads the source's binlog.".to_owned()
    } else if starts_reverse {
        format!(
            "These readers get the target's changes only until the reverse task is stopped: {}.",
            short_list(&all)
        )
    } else {
        "The source has replicas or other clients that read its binlog.".to_owned()
    };

    Ok(Item::new(Topic::Readers, summary, findings))
}

/// The registered replicas, and the binlog connections that are not DM's. A replica appears as
/// both, because the server does not say which connection has registered.
async fn clients(source: &Source, server: &mut Inspector) -> Result<Vec<Reader>> {
    // The registry is read before and after the process list, so that a worker which connects or
    // leaves in between is counted at least once.
    let before = Registry::read(server).await?;
    let sessions =
        activity::process_list(server).await?.into_iter().filter(ServerSession::reads_binlog);
    let (of_own_user, of_others): (Vec<_>, Vec<_>) =
        sessions.partition(|it| it.user == source.config.from.user);
    let after = Registry::read(server).await?;

    let n_workers = before.iter().chain(&after).map(|registry| registry.n_workers).max();
    let replicas = after.into_iter().flat_map(|registry| registry.replicas);
    let mut found: Vec<_> = replicas.map(Reader::named).collect();
    found.extend(of_others.iter().map(|session| {
        let host = session.host.rsplit_once(':').map_or(session.host.as_str(), |(host, _)| host);
        Reader { text: session.to_string(), identity: Some(format!("{}@{host}", session.user)) }
    }));

    // Without the registry, a client that shares DM's user cannot be distinguished from a worker.
    let n_sharing = n_workers.map_or(0, |n_workers| of_own_user.len().saturating_sub(n_workers));
    if n_sharing > 0 {
        let text = format!("{n_sharing} of those with DM's user ({})", list(&of_own_user));
        found.push(Reader { text, identity: None });
    }
    Ok(found)
}

/// Whether `other` replicates a migrated table from `source`.
fn is_reader(
    other: &SubtaskConfig,
    source: &Source,
    source_idx: usize,
    inventory: &Inventory,
) -> bool {
    let is_same_server =
        other.id.source == *source.id() || other.from.address() == source.config.from.address();
    let mut shards = inventory.source_tables().into_iter();

    is_same_server
        && other.mode.has_sync()
        && other.rules().is_ok_and(|rules| {
            shards.any(|(_, shard)| {
                shard.source_idx == source_idx && rules.block_allow.allows_table(&shard.name)
            })
        })
}

impl Reader {
    fn named(text: String) -> Self {
        Self { identity: Some(text.clone()), text }
    }
}

impl Registry {
    /// `None`: the user may not read it. MariaDB requires REPLICATION MASTER ADMIN (MariaDB manual,
    /// "GRANT"), which DM does not ask for.
    async fn read(server: &mut Inspector) -> Result<Option<Self>> {
        let is_renamed = server.facts().flavor == Flavor::MySql && server.facts().is_at_least(8, 1);
        let sql = if is_renamed { "SHOW REPLICAS" } else { "SHOW SLAVE HOSTS" };
        let Some(rows) = rows_if_allowed::<3>(server, sql).await? else { return Ok(None) };
        let (workers, replicas): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|[_, _, port]| port == "0");

        // MySQL shows a host only if the replica has `report_host` (MySQL manual, "SHOW REPLICAS
        // Statement").
        let describe = |[server_id, host, port]: [String; 3]| match host.as_str() {
            "" => format!("the replica with server_id {server_id}"),
            host => format!("the replica {host}:{port} with server_id {server_id}"),
        };

        Ok(Some(Self {
            replicas: replicas.into_iter().map(describe).collect(),
            n_workers: workers.len(),
        }))
    }
}
