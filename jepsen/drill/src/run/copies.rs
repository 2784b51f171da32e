//! Checker 16: a task of its own copies in short rounds for as long as the faults last. After a
//! source's first copy, one table after the other gets a `table copy`. Checker 6 proves these
//! rounds from the binlogs.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use dm_tests::{
    rows::read::{self, TableAt},
    wait,
};
use mysql_async::prelude::Queryable;
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::{
    check::{Finding, coverage},
    data::{
        self, META, N_SOURCES,
        archive::{self, TABLES, TASK},
    },
    environment::{Environment, connect},
    random,
    workload::Record,
};

const NAME: &str = "16 copies: finished, with equal rows";
const WRITE_PACE: Duration = Duration::from_millis(100);
const PACE: Duration = Duration::from_millis(500);
/// A server or a master may be frozen.
const STEP_LIMIT: Duration = Duration::from_secs(10);
const FINISH_LIMIT: Duration = Duration::from_secs(90);

/// What the meta tables showed of one source during the faults.
#[derive(Debug, Default)]
struct Seen {
    /// The positions of the first copy's rounds.
    views: BTreeSet<String>,
    n_table_copies: usize,
}

/// Starts the clients. When `record` is stopped, the copies finish, and the task is checked and
/// stopped.
pub(super) fn start(
    env: &Arc<Environment>,
    record: &Record,
    seed: u64,
) -> JoinHandle<Vec<Finding>> {
    let env = Arc::clone(env);
    let record = record.clone();

    tokio::spawn(async move {
        let of_source =
            async |k| tokio::join!(keep_copying(&env, &record, k), write(&env, &record, k, seed)).0;
        let seen = futures::future::join_all((1..=N_SOURCES).map(of_source)).await;
        let late = (1..).zip(&seen).find(|(k, _)| *k == archive::LATE_SOURCE);
        let n_rounds = late.map_or(0, |(_, it)| it.views.len());

        let finished = match finish(&env).await {
            Ok(n_rows) => {
                Finding::new(NAME, n_rows, format!("{n_rows} rows, every column"), Vec::new())
            }
            Err(error) => Finding::new(
                NAME,
                0,
                format!("not within {FINISH_LIMIT:?}"),
                vec![format!("{error:#}")],
            ),
        };

        vec![
            coverage::check_copies(n_rounds, seen.iter().map(|it| it.n_table_copies).sum()),
            finished,
        ]
    })
}

async fn write(env: &Environment, record: &Record, k: u64, seed: u64) {
    let mut random = random::stream(seed, &format!("archive {k}"));
    while !record.is_stopped() {
        let _reconnects: Result<()> = async {
            let mut conn = connect(env.source_opts(k)?).await?;
            while !record.is_stopped() {
                timeout(STEP_LIMIT, conn.query_drop(archive::transaction(k, &mut random)))
                    .await??;
                sleep(record.pace(WRITE_PACE)).await;
            }
            Ok(())
        }
        .await;
        sleep(PACE).await;
    }
}

async fn keep_copying(env: &Environment, record: &Record, k: u64) -> Seen {
    let mut seen = Seen::default();
    while !record.is_stopped() {
        let _retried = timeout(STEP_LIMIT, Box::pin(copy_next(env, k, &mut seen))).await;
        sleep(record.pace(PACE)).await;
    }
    seen
}

/// Orders the next `table copy`, unless the source is copying.
async fn copy_next(env: &Environment, k: u64, seen: &mut Seen) -> Result<()> {
    if seen.n_table_copies == 0 {
        let sql = format!(
            "SELECT CONCAT(snap_file, ':', snap_off) {} AND row_count > 0",
            rows_of("dm_snapshot_chunk", k)
        );
        seen.views.extend(connect(env.target_opts()).await?.query::<String, _>(sql).await?);
    }

    if !seen.views.is_empty() && !is_copying(env, k).await? {
        let table =
            format!("archive_{k}.{}", TABLES[(seen.n_table_copies + k as usize) % TABLES.len()]);
        env.dmctl().ok(&["table", "copy", TASK, &table, "-s", &data::source_id(k)]).await?;
        seen.n_table_copies += 1;
    }

    Ok(())
}

fn rows_of(meta_table: &str, k: u64) -> String {
    format!("FROM {META}.{meta_table} WHERE task = '{TASK}' AND source = '{}'", data::source_id(k))
}

async fn is_copying(env: &Environment, k: u64) -> Result<bool> {
    let [chunks, detached] =
        ["dm_snapshot_chunk", "dm_table_stream"].map(|table| rows_of(table, k));
    let sql = format!(
        "SELECT 1 {chunks} AND state <> 'done' UNION SELECT 1 {detached} AND NOT (stream <=> 0)"
    );
    Ok(connect(env.target_opts()).await?.query_first::<u8, _>(sql).await?.is_some())
}

/// Returns the number of rows that were compared.
async fn finish(env: &Environment) -> Result<usize> {
    let n_rows = wait::until_every(PACE, "the end of all copies", FINISH_LIMIT, || async {
        let mut n_rows = 0;
        for k in 1..=N_SOURCES {
            ensure!(
                !is_copying(env, k).await?,
                "source {k} is copying: {:?}",
                env.status_of(TASK).await?
            );
        }

        for (database, table, sources) in archive::targets() {
            let source = |k| Ok(TableAt::new(env.source_opts(k)?, format!("archive_{k}"), table));
            let sources = sources.map(source).collect::<Result<Vec<_>>>()?;
            let found =
                read::keyless(&sources, &TableAt::new(env.target_opts(), database.as_str(), table))
                    .await?;
            ensure!(found.is_equal(), "{database}.{table}: {:?}", found.samples);
            n_rows += usize::try_from(found.n_target)?;
        }

        Ok(Some(n_rows))
    })
    .await?;

    env.insist(&["stop-task", TASK], Some("not exist")).await?;
    Ok(n_rows)
}
