//! The tables and rows of the measurements, and the plain clients that write them.

use std::{ops::Range, time::Instant};

use anyhow::{Result, ensure};
use dm_tests::{Pair, Server, pair::BeginsAt};
use futures::future::try_join_all;
use mysql_async::prelude::Queryable;

pub(super) const PRIMARY_KEY: &str = ", PRIMARY KEY (id)";

/// Creates the empty tables `bench.t0`, `bench.t1` and so on.
pub(super) async fn create(server: &Server, n_tables: u64, keys: &str) -> Result<()> {
    server
        .execute(&[
            "DROP DATABASE IF EXISTS bench",
            "CREATE DATABASE bench COLLATE utf8mb4_general_ci",
        ])
        .await?;

    for table in 0..n_tables {
        let sql = format!(
            "CREATE TABLE bench.t{table} (id BIGINT NOT NULL, k INT, name VARCHAR(64), \
             pad VARCHAR(99){keys})"
        );
        server.execute(&[&sql]).await?;
    }

    Ok(())
}

/// The next run of the pair is a new task.
pub(super) async fn new_task(pair: &mut Pair, mode: &'static str) -> Result<()> {
    (pair.mode, pair.begins_at) = (mode, BeginsAt::End(tokio::sync::OnceCell::new()));
    pair.set_validator("mode: none");
    for table in dm_tests::contents::tables(&pair.target, "dm_meta").await? {
        pair.on_target(&[&format!("DELETE FROM dm_meta.{table}")]).await?;
    }
    Ok(())
}

/// One INSERT. `name` is the id, written with the ten letters from `first_letter` on.
pub(super) fn insert(table: u64, ids: Range<u64>, first_letter: char) -> String {
    let row = |id: u64| {
        let letter = |digit: u8| (first_letter..).nth(usize::from(digit - b'0'));
        let name: String = id.to_string().bytes().filter_map(letter).collect();
        format!("({id},{},'{name}','{id:060}')", id * 7_919 % 1_000_003)
    };
    format!("INSERT INTO bench.t{table} VALUES {}", ids.map(row).collect::<Vec<_>>().join(","))
}

/// The statements that fill a table as the copy does: 1,000 rows in a statement, 10,000 in a
/// transaction.
pub(super) fn bulk(table: u64, n_rows: u64) -> impl Iterator<Item = String> {
    (0..n_rows).step_by(10_000).flat_map(move |first| {
        let end = n_rows.min(first + 10_000);
        let inserts =
            (first..end).step_by(1_000).map(move |id| insert(table, id..end.min(id + 1_000), 'a'));
        ["BEGIN".to_owned()].into_iter().chain(inserts).chain(["COMMIT".to_owned()])
    })
}

/// Executes each list of statements on a connection of its own, all at the same time. Returns the
/// seconds.
pub(super) async fn clients(server: &Server, lists: &[Vec<String>]) -> Result<f64> {
    let begun = Instant::now();
    try_join_all(lists.iter().map(|statements| async move {
        let mut conn = server.session().await?;
        for sql in statements {
            conn.query_drop(sql).await?;
        }
        anyhow::Ok(conn.disconnect().await?)
    }))
    .await?;

    Ok(begun.elapsed().as_secs_f64())
}

/// Fails if a table has other rows in the target than in the source.
pub(super) async fn compare(pair: &Pair, tables: Range<u64>) -> Result<()> {
    compare_servers(&pair.source, &pair.target, tables).await
}

/// As [`compare`], for any two servers.
pub(super) async fn compare_servers(
    source: &Server,
    target: &Server,
    tables: Range<u64>,
) -> Result<()> {
    for table in tables {
        let sql =
            format!("SELECT SUM(CRC32(CONCAT_WS('|', id, k, name, pad))) FROM bench.t{table}");
        ensure!(source.number(&sql).await? == target.number(&sql).await?, "bench.t{table} differs");
    }
    Ok(())
}
