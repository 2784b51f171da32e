//! One of eight shards waits for its DDL under writes: the lag of the others, and how fast it
//! catches up.
//!
//! `DM_WAIT_SECONDS=600 make test-all TEST_ARGS='--no-capture shard_speed'` gives the measurements
//! of the documentation. Times are only printed.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, subtask::LIMIT};
use mysql_async::{Conn, prelude::Queryable};

use crate::sync::shard_group::Group;

const ROUND: Duration = Duration::from_millis(100);
/// Of the waiting shard in a round. Each other shard gets one row.
const ROWS: usize = 20;

/// Inserts rows in one transaction, and returns the last key.
async fn insert(group: &Group, conn: &mut Conn, shard: usize, n_rows: usize) -> Result<u64> {
    let ids: Vec<u64> = (0..n_rows).map(|_| group.next_number()).collect();
    let rows: Vec<String> = ids.iter().map(|id| format!("({id}, 1, 'note')")).collect();
    conn.query_drop(format!("INSERT INTO app.orders_{shard} VALUES {}", rows.join(","))).await?;
    Ok(ids[n_rows - 1])
}

async fn arrival(target: &mut Conn, id: u64) -> Result<Instant> {
    let since = Instant::now();
    while target
        .query_first::<u64, _>(format!("SELECT id FROM app.orders WHERE id = {id}"))
        .await?
        .is_none()
    {
        ensure!(since.elapsed() < LIMIT, "row {id} does not arrive");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    Ok(Instant::now())
}

/// Rows per second, from the first to the last of these transactions.
async fn speed(target: &mut Conn, ids: &[u64]) -> Result<f64> {
    let first = arrival(target, ids[0]).await?;
    Ok((ids.len() * ROWS) as f64
        / (arrival(target, ids[ids.len() - 1]).await? - first).as_secs_f64())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_shard_stops_nothing_else_and_catches_up() -> Result<()> {
    const ALTER: &str = "ALTER TABLE orders_# RENAME COLUMN note TO remark";

    let wait =
        Duration::from_secs(std::env::var("DM_WAIT_SECONDS").map_or(Ok(1), |text| text.parse())?);
    let mut group = Group::start(ServerKind::MariaDb, "pessimistic", 4).await?;
    let mut sources = [group.sources[0].connect().await?, group.sources[1].connect().await?];
    let mut target = group.target.connect().await?;
    let others = group.shards().split_off(1);
    group.on((0, 0), ALTER).await?;

    let begun = Instant::now();
    let mut rounds = tokio::time::interval(ROUND);
    let mut waiting = Vec::new();
    let mut longest = Duration::ZERO;

    while waiting.is_empty() || begun.elapsed() < wait {
        rounds.tick().await;
        waiting.push(insert(&group, &mut sources[0], 0, ROWS).await?);

        let mut written = Vec::new();
        for (source, shard) in &others {
            written.push((insert(&group, &mut sources[*source], *shard, 1).await?, Instant::now()));
        }

        for (id, at) in written {
            longest = longest.max(arrival(&mut target, id).await? - at);
        }
    }

    let early = group
        .target
        .number(&format!("SELECT COUNT(*) FROM app.orders WHERE id = {}", waiting[0]))
        .await?;
    ensure!(early == 0, "the shard did not wait");

    for shard in others {
        group.on(shard, ALTER).await?;
    }

    let catching_up = speed(&mut target, &waiting).await?;
    group.settle().await?;

    let n_rows = waiting.len() * ROWS;
    println!(
        "{wait:?} of waiting, {n_rows} rows: longest lag of the others {longest:?}, \
         catch-up {catching_up:.0} rows/s"
    );

    // The catch-up stream has also read the transactions of three other shards, without applying
    // them.
    for (binlog, n_shards) in [("the same binlog", 4), ("a binlog of that shard only", 1)] {
        group.runs.remove(0).drain().await?;
        for id in &mut waiting {
            *id = insert(&group, &mut sources[0], 0, ROWS).await?;
            for shard in 1..n_shards {
                insert(&group, &mut sources[0], shard, 1).await?;
            }
        }

        group.runs.insert(0, group.run(0)?);
        let main = speed(&mut target, &waiting).await? * (ROWS + n_shards - 1) as f64 / ROWS as f64;
        println!("main stream on {binlog}: {main:.0} rows/s, ratio {:.2}", catching_up / main);
        group.settle().await?;
    }

    group.finish().await
}
