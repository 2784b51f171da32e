//! Reads from the targets' meta tables which binlogs the tasks of a source still need. These tables
//! are where a task resumes from, so the answer also holds for a paused task, and for one that has
//! never run on this worker.
//!
//! The purge keeps every file from the earliest `Need` on. Its holder is a description of who needs
//! the file, for the error message.

use std::{sync::Arc, time::Duration};

use dm_config::{SecretKey, SourceConfig, SubtaskConfig, TaskConfig};
use dm_model::{BinlogPosition, ClusterId, Epoch, Flavor, GtidSet, Location, error::Chain};
use dm_mysql::{Connector, Purpose};
use dm_store::{
    fence::{FenceTarget, chunk, table_stream},
    source_position,
    validation::ValidationStore,
};
use serde::de::IgnoredAny;
use tokio::{task::spawn_blocking, time::timeout};

const LIMIT: Duration = Duration::from_secs(15);

/// A task of the source.
#[derive(Clone, PartialEq)]
pub struct Consumer {
    pub task: String,
    pub task_yaml: Arc<str>,
    /// Decrypts the target's password.
    pub key: Option<SecretKey>,
    /// It has not yet searched the binlog for its `--start-time`.
    pub has_start_time: bool,
}

/// The task file contains a password.
impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.task)
    }
}

#[derive(Debug)]
pub(crate) struct Need {
    /// For messages: `task shop`.
    pub(crate) holder: String,
    pub(crate) start: Start,
}

/// The first event that is needed.
#[derive(Debug)]
pub(crate) enum Start {
    /// An empty `server` is unknown.
    At { server: String, location: Location },
    /// The snapshot position of a full copy that is just beginning.
    Recent,
    /// The task may need any file.
    Unknown,
}

impl Start {
    /// A location as users give it: a file, a GTID set, or both.
    pub(crate) fn given(file: &str, gtids: &str, flavor: Flavor) -> Option<Self> {
        let is_zero = GtidSet::is_zero(gtids);
        if is_zero && file.is_empty() {
            return Some(Self::Unknown);
        }

        let gtids = if is_zero { None } else { GtidSet::parse(flavor, gtids).ok() };
        let gtids = gtids.filter(|set| !set.is_empty());
        let location =
            Location::new(BinlogPosition::new(file, BinlogPosition::FIRST_OFFSET), gtids);
        (!location.is_empty()).then_some(Self::At { server: String::new(), location })
    }
}

/// A task whose progress cannot be read needs everything.
pub(crate) async fn read(
    consumers: Vec<Consumer>,
    source: &SourceConfig,
    flavor: Flavor,
) -> Vec<Need> {
    let mut needs = Vec::new();
    for consumer in consumers {
        let task = consumer.task.clone();
        match Box::pin(of_task(consumer, source.clone(), flavor)).await {
            Ok(more) => needs.extend(more),
            Err(why) => {
                needs.push(Need {
                    holder: format!("task {task}, whose position is unknown ({why}),"),
                    start: Start::Unknown,
                });
            }
        }
    }

    needs
}

async fn of_task(
    consumer: Consumer,
    source: SourceConfig,
    flavor: Flavor,
) -> Result<Vec<Need>, String> {
    if consumer.has_start_time {
        return Err("it has not found its start time yet".to_owned());
    }

    // This compiles the task's rules.
    let resolve = move || {
        SubtaskConfig::resolve(
            &TaskConfig::parse(&consumer.task_yaml).ok()?.0,
            &source,
            consumer.key.as_ref(),
        )
        .ok()
    };

    let config = spawn_blocking(resolve).await.ok().flatten().ok_or("its task file is invalid")?;
    if !config.mode.has_sync() {
        return Ok(Vec::new());
    }

    let stored = timeout(LIMIT, Box::pin(stored(&config, flavor)))
        .await
        .map_err(|_| "its target does not answer")?;
    let mut needs = stored.map_err(|error| Chain(&error).to_string())?;
    if needs.is_empty() {
        let meta = config
            .meta
            .as_ref()
            .and_then(|meta| Start::given(&meta.binlog_name, &meta.binlog_gtid, flavor));
        let start =
            if config.mode.has_dump() { Start::Recent } else { meta.unwrap_or(Start::Unknown) };
        needs.push(Need {
            holder: format!("task {}, which has no checkpoint yet,", config.id.task),
            start,
        });
    }

    Ok(needs)
}

/// The locations that the task's checkpoint, detached tables, validator or full copy need. The
/// order of the queries matters: a table that is detached meanwhile needs nothing before the
/// checkpoint read first.
async fn stored(config: &SubtaskConfig, flavor: Flavor) -> dm_mysql::Result<Vec<Need>> {
    let connector = Connector::new(&config.target, Purpose::Check);

    // The meta tables are only read, so the cluster id, the epoch and the owner stay empty.
    let nobody = ClusterId(String::new());
    let target = FenceTarget::new(
        &connector,
        &config.meta_schema,
        config.id.clone(),
        nobody,
        Epoch(0),
        "",
        flavor,
    );

    let need = |part: &str, server, location: Location| {
        let gtid = if config.enable_gtid { location.gtid } else { None };
        let location = Location::new(location.position, gtid);
        Need {
            holder: format!("{part}task {}", config.id.task),
            start: Start::At { server, location },
        }
    };

    let mut conn = connector.connect().await?;
    let mut needs = Vec::new();

    if let Some(resume) = source_position::resume(&mut conn, &target).await? {
        needs.push(need("", resume.source_uuid, resume.location));
        let detached = table_stream::detached_tables(&mut conn, &target).await?;
        for (table, progress, IgnoredAny) in table_stream::load(&mut conn, &target).await? {
            if detached.contains(&table) {
                needs.push(need(
                    &format!("table {table} of "),
                    progress.start.source_uuid,
                    progress.start.location,
                ));
            }
        }

        let status = ValidationStore::connect(config).await?.status().await?;
        let validated = if status.mode.follows_changes() { status.validated } else { None };
        needs.extend(validated.map(|at| {
            need("the validator of ", status.source_uuid, Location::new(at.position, None))
        }));
    } else if !source_position::read(&mut conn, &target).await?.is_empty() {
        // Replication has no checkpoint yet, so the snapshot positions of the copied chunks count.
        let chunks = chunk::load(&mut conn, &target).await?;
        let snapshots: std::collections::HashSet<_> =
            chunks.into_iter().filter_map(|chunk| Some((chunk.server, chunk.snapshot?))).collect();
        needs.extend(
            snapshots
                .into_iter()
                .map(|(server, snapshot)| need("the full copy of ", server, snapshot)),
        );
    }

    let _closed = conn.disconnect().await;

    Ok(needs)
}
