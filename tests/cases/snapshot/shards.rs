//! Shards of one target table are copied at different snapshot positions, while rows move between
//! them. In the end each row exists once, as in the source, with and without keys.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    ServerKind,
    gate::{Gate, TRANSACTION_ROWS},
    wait,
};
use mysql_async::{Conn, Opts, prelude::Queryable};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::pair::{LIMIT, Pair};

/// The number of rows in each shard.
const N_ROWS: u64 = 40_000;
/// The number of rows in each shard without a key.
const N_BAG: u64 = 9_000;

/// Moves rows from one shard to another. Some of them move back.
async fn write(
    opts: Opts,
    schema: &'static str,
    stop: Arc<AtomicBool>,
    n_done: Arc<AtomicU64>,
) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(11);
    let mut conn = Conn::new(opts).await?;
    conn.query_drop(format!("USE {schema}")).await?;

    while !stop.load(Ordering::Relaxed) {
        let i = rng.random_range(1..=2 * N_ROWS);
        let n = rng.random_range(0..1_000_000);
        let (from, to) = if rng.random_bool(0.5) { ("s1", "s2") } else { ("s2", "s1") };
        let (bag, other) = if rng.random_bool(0.5) { ("a1", "z1") } else { ("z1", "a1") };
        let statements = match rng.random_range(0..6) {
            // Moves a row to another shard. Sometimes it only moves the row's value of the other
            // key to another row. The row is deleted first, because in the target both rows would
            // be in the same table.
            kind @ 0..4 => vec![
                "BEGIN".to_owned(),
                format!("DELETE FROM {from} WHERE id = {i} AND u = {i}"),
                "SET @n = ROW_COUNT()".to_owned(),
                format!(
                    "INSERT INTO {to} SELECT {}, {i}, {n} FROM DUAL WHERE @n = 1",
                    if kind < 3 { i } else { i + 3 * N_ROWS }
                ),
                "COMMIT".to_owned(),
            ],
            4 => vec![
                "BEGIN".to_owned(),
                format!("DELETE FROM {bag} WHERE id = {} LIMIT 1", i % 5000),
                format!("INSERT INTO {other} VALUES ({}, {n}), ({}, {n})", i % 5000, i % 5000),
                "COMMIT".to_owned(),
            ],
            _ => vec![format!("UPDATE {from} SET n = {n} WHERE id BETWEEN {i} AND {}", i + 9)],
        };

        for sql in statements {
            match conn.query_drop(&sql).await {
                Ok(()) | Err(mysql_async::Error::Server(_)) => {}
                Err(error) => return Err(error).context(sql),
            }
        }

        n_done.fetch_add(1, Ordering::Relaxed);
    }

    conn.disconnect().await?;

    Ok(())
}

async fn shards_read_at_two_snapshot_positions_become_one_table(kind: ServerKind) -> Result<()> {
    let schema = "shop";
    let mut pair = Pair::start(kind).await?;
    pair.instance = "route-rules: [r, b]".to_owned();
    pair.lines = format!(
        "routes: {{r: {{schema-pattern: {schema}, table-pattern: \"s*\", target-schema: {schema}, \
         target-table: m}}, b: {{schema-pattern: {schema}, table-pattern: \"[az]1\", \
         target-schema: {schema}, target-table: bag}}}}\n"
    );

    let digits = "WITH RECURSIVE d AS (SELECT 0 AS x UNION ALL SELECT x + 1 FROM d WHERE x < 999)";
    let fill = |table: &str, select: &str, n_rows: u64| {
        format!(
            "INSERT INTO {schema}.{table} {digits} SELECT {select} FROM \
             (SELECT p.x * 1000 + q.x + 1 AS i FROM d p, d q) s WHERE i <= {n_rows} ORDER BY i"
        )
    };

    let shard = |table: &str| {
        format!(
            "CREATE TABLE {schema}.{table} (id INT PRIMARY KEY, u BIGINT, n INT, UNIQUE KEY (u))"
        )
    };

    let bag = |table: &str| format!("CREATE TABLE {schema}.{table} (id INT, n INT, KEY (id))");
    let statements = [
        format!("CREATE DATABASE {schema} CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci"),
        shard("s1"),
        shard("s2"),
        bag("a1"),
        bag("z1"),
        fill("s1", "i * 2, i * 2, 1", N_ROWS),
        fill("s2", "i * 2 - 1, i * 2 - 1, 2", N_ROWS),
        // The client does not change these rows. They are read last.
        format!(
            "INSERT INTO {schema}.s2 {digits} SELECT x + {}, x + {}, 2 FROM d",
            9 * N_ROWS,
            9 * N_ROWS
        ),
        fill("a1", "i % 5000, i % 3", N_BAG),
        fill("z1", "i % 5000, i % 3", N_BAG),
        format!("ANALYZE TABLE {schema}.s1, {schema}.s2"),
    ];

    pair.on_source(&statements.iter().map(String::as_str).collect::<Vec<_>>()).await?;

    let stop = Arc::new(AtomicBool::new(false));
    let n_done = Arc::new(AtomicU64::new(0));
    let writer = tokio::spawn(write(
        pair.source.root_opts(),
        schema,
        Arc::clone(&stop),
        Arc::clone(&n_done),
    ));

    let go_on = |n_more: u64| {
        let goal = n_done.load(Ordering::Relaxed) + n_more;
        let n_done = &n_done;
        wait::until("the writer", LIMIT, move || async move {
            Ok((n_done.load(Ordering::Relaxed) >= goal).then_some(()))
        })
    };

    // There is one reader. It reads the tables in the order of their names, and the third is not
    // finished when the copy stops. At this time the client moves some rows.
    let gate =
        Gate::close(&pair.target, schema, N_BAG + N_ROWS + N_ROWS / 4 + 2 * TRANSACTION_ROWS)
            .await?;
    let first = pair.run(schema, 1, "threads: 1, rows: 5000")?;
    pair.until_copied(&first, schema, "s2", N_ROWS / 4).await?;

    first.abort().await;
    gate.open().await?;
    let n_second = pair.copied(schema, "s2").await?;
    ensure!(n_second < N_ROWS * 9 / 10, "killed too late: {n_second} rows of the second shard");
    ensure!(pair.copied(schema, "z1").await? == 0, "killed too late: the last table was begun");

    // Shards are created while nobody copies. One stays, and the other is dropped before anyone has
    // read it. Rows move there, and some come back.
    let to = |table: &str, from: u64, to: u64, n: u64| {
        format!(
            "INSERT INTO {schema}.{table} {digits} SELECT x + {0}, x + {0}, {n} FROM d \
             WHERE x BETWEEN {from} AND {to}",
            9 * N_ROWS
        )
    };

    let gone = |table: &str, from: u64, to: u64| {
        format!(
            "DELETE FROM {schema}.{table} WHERE id BETWEEN {} AND {}",
            9 * N_ROWS + from,
            9 * N_ROWS + to
        )
    };
    let statements = [
        shard("s3"),
        shard("s4"),
        gone("s2", 0, 599),
        to("s3", 0, 299, 3),
        to("s4", 300, 599, 4),
        gone("s3", 100, 299),
        gone("s4", 300, 599),
        to("s2", 100, 399, 5),
        to("s3", 400, 499, 6),
        format!("TRUNCATE TABLE {schema}.s4"),
        format!("DROP TABLE {schema}.s4"),
    ];

    pair.on_source(&statements.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    go_on(300).await?;
    let second = pair.run(schema, 2, "threads: 2, rows: 5000")?;
    pair.until_sync(&second).await?;

    let snapshot_positions = |tables: &str| {
        format!(
            "SELECT COUNT(DISTINCT snap_file, snap_off) FROM dm_meta.dm_snapshot_chunk \
             WHERE task = '{schema}' AND src_table IN ({tables})"
        )
    };

    for tables in ["'s1', 's2'", "'a1', 'z1'"] {
        ensure!(pair.target.number(&snapshot_positions(tables)).await? == 2, "{tables}");
    }

    go_on(100).await?;
    stop.store(true, Ordering::Relaxed);
    writer.await??;
    pair.catch_up(&second).await?;

    for (shards, target, columns) in
        [(&["s1", "s2", "s3"][..], "m", "id, u, n"), (&["a1", "z1"], "bag", "id, n")]
    {
        let row = format!("CRC32(CONCAT_WS('|', {columns}))");
        let sums = format!("CONCAT(COUNT(*), ' ', SUM({row}), ' ', BIT_XOR({row}))");
        let each: Vec<String> =
            shards.iter().map(|shard| format!("SELECT {columns} FROM {schema}.{shard}")).collect();
        let there = format!("SELECT {sums} FROM ({}) x", each.join(" UNION ALL "));
        let here = format!("SELECT {sums} FROM {schema}.{target}");

        let there = pair.source.text(&there).await?;
        let here = pair.target.text(&here).await?;
        ensure!(there == here, "{target}: {there} in the source, {here} in the target");
    }

    second.drain().await?;
    println!(
        "{} shards: first owner left {n_second} of {N_ROWS} rows of the second shard, \
         {} transactions moved rows",
        kind.as_str(),
        n_done.load(Ordering::Relaxed)
    );

    Ok(())
}

/// A shard is altered while nobody copies. Whether or not it is copied, the DDL needs a
/// `shard-mode`.
#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_is_altered_between_two_owners_stops_the_task() -> Result<()> {
    let mut pair = Pair::start(ServerKind::MariaDb).await?;
    pair.instance = "route-rules: [r]".to_owned();

    // There is one reader, so when some rows of the second table are copied, the first one with its
    // 4,000 rows is finished.
    for (schema, begun, altered, n_written) in
        [("early", "s2", "s1", 20_000), ("late", "s1", "s2", 5_000)]
    {
        pair.lines = format!(
            "routes: {{r: {{schema-pattern: {schema}, table-pattern: \"s*\", \
             target-schema: {schema}, target-table: m}}}}\n"
        );

        let shard =
            |table: &str| format!("CREATE TABLE {schema}.{table} (id INT PRIMARY KEY, n INT)");
        let fill = |table: &str, from: u64, to: u64| {
            format!("INSERT INTO {schema}.{table} SELECT seq, 1 FROM {schema}.seq_{from}_to_{to}")
        };

        let statements = [
            format!("CREATE DATABASE {schema}"),
            shard("s1"),
            shard("s2"),
            fill("s1", 1, 4_000),
            fill("s2", 4_001, 50_000),
        ];
        pair.on_source(&statements.iter().map(String::as_str).collect::<Vec<_>>()).await?;

        let gate = Gate::close(&pair.target, schema, n_written).await?;
        let first = pair.run(schema, 1, "threads: 1, rows: 2000")?;
        pair.until_copied(&first, schema, begun, 1).await?;

        first.abort().await;
        gate.open().await?;
        pair.on_source(&[&format!("ALTER TABLE {schema}.{altered} ADD COLUMN more INT")]).await?;
        let failure =
            pair.run(schema, 2, "threads: 1, rows: 2000")?.failure().await.context(schema)?;
        ensure!(failure.report.code == 60021, "{schema}: {:?}", failure.report);
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_of_mariadb_read_at_two_snapshot_positions_become_one_table() -> Result<()> {
    shards_read_at_two_snapshot_positions_become_one_table(ServerKind::MariaDb).await
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_of_mysql_read_at_two_snapshot_positions_become_one_table() -> Result<()> {
    shards_read_at_two_snapshot_positions_become_one_table(ServerKind::MySql).await
}

/// Cascades are executed only into a marked shard. So a DELETE restarts it, while an unmarked one
/// resumes.
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_shard_with_a_cycle_of_cascades_is_completed() -> Result<()> {
    let mut pair = Pair::start(ServerKind::MariaDb).await?;
    pair.instance = "route-rules: [r]".to_owned();

    let mark = "extract-table: {table-regexp: 's(.*)', target-column: shard}";
    for (schema, mark, n_views) in [("unmarked", "", 2), ("marked", mark, 1)] {
        pair.lines = format!(
            "routes: {{r: {{schema-pattern: {schema}, table-pattern: 's*', \
             target-schema: {schema}, target-table: m, {mark}}}}}\n"
        );

        let create = format!("CREATE DATABASE {schema}");
        pair.on_source(&[&create]).await?;
        pair.target
            .execute(&[&create, &format!("CREATE TABLE {schema}.m (id INT KEY, p INT, shard INT)")])
            .await?;

        for (table, ids) in [("s1", "seq_1_to_100"), ("s2", "seq_101_to_30000")] {
            let key = format!("FOREIGN KEY (p) REFERENCES {schema}.{table} (id) ON DELETE CASCADE");
            pair.on_source(&[
                &format!("CREATE TABLE {schema}.{table} (id INT KEY, p INT, {key})"),
                &format!("INSERT INTO {schema}.{table} SELECT seq, NULL FROM {schema}.{ids}"),
            ])
            .await?;
        }

        let gate = Gate::close(&pair.target, schema, TRANSACTION_ROWS * 3 / 2).await?;
        let first = pair.run(schema, 1, "threads: 1")?;
        pair.until_copied(&first, schema, "s2", 1).await?;
        first.abort().await;
        gate.open().await?;
        pair.on_source(&[&format!("DELETE FROM {schema}.s2 WHERE id IN (101, 30000)")]).await?;

        let second = pair.run(schema, 2, "threads: 1")?;
        pair.catch_up(&second).await?;
        let views = format!(
            "SELECT COUNT(DISTINCT snap_off) FROM dm_meta.dm_snapshot_chunk \
             WHERE src_schema = '{schema}' AND src_table = 's2'"
        );
        ensure!(pair.target.number(&views).await? == n_views, "{schema}");

        let n_rows = pair.target.number(&format!("SELECT COUNT(*) FROM {schema}.m")).await?;
        ensure!(n_rows == 29_998, "{schema}: {n_rows} rows");
        second.drain().await?;
    }

    Ok(())
}
