//! The full copy in rounds, while the source is written, altered and purged, and while workers die.
//!
//! A rate limit keeps the copy from finishing until a test lifts it, and the tests wait for rounds,
//! not for time.

mod ddl;
mod long_copy;
mod one_view;
mod random;
mod schema;
mod shape;

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Pair, Server, ServerKind, Version,
    subtask::{LIMIT, Run},
    wait,
};
use mysql_async::prelude::Queryable;
use rand::{RngExt, SeedableRng, rngs::StdRng};

const N_ROWS: u32 = 3000;
const SHORT: &str = "max-view-age: 300ms";
const LOCK_WAITS: &str =
    "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE '%metadata lock'";

const MERGE: &str = "shard-mode: optimistic\n\
                     routes: {r: {schema-pattern: app, table-pattern: 's_*', target-schema: app, \
                     target-table: s}}";

/// A source with `tables`, each given with its columns and the values for row number `n`.
async fn servers(
    source: ServerKind,
    target: impl Into<Version>,
    gtid: bool,
    tables: &[(&str, &str, &str)],
) -> Result<Pair> {
    dm_tests::subtask::log();
    let mut pair = Pair::start(source, target, gtid).await?;
    pair.mode = "all";

    let numbers = (1..=N_ROWS).map(|n| format!("({n})")).collect::<Vec<_>>().join(",");
    let mut script = vec![
        "CREATE DATABASE app CHARSET utf8mb4 COLLATE utf8mb4_general_ci".to_owned(),
        "USE app".to_owned(),
        "CREATE TEMPORARY TABLE numbers (n INT PRIMARY KEY)".to_owned(),
        format!("INSERT INTO numbers VALUES {numbers}"),
    ];
    for (name, columns, values) in tables {
        script.extend([
            format!("CREATE TABLE {name} ({columns})"),
            format!("INSERT INTO {name} SELECT {values} FROM numbers"),
            format!("ANALYZE TABLE {name}"),
        ]);
    }

    pair.on_source(&script.iter().map(String::as_str).collect::<Vec<_>>()).await?;

    Ok(pair)
}

/// Starts the subtask with `rate` rows per second. `limit` ends a round, and `more` has further
/// sections.
async fn start(pair: &mut Pair, rate: u32, limit: &str, more: &str) -> Result<Run> {
    let rules = [("routes", ", route-rules: [r]"), ("filters", ", filter-rules: [f]")];
    let rules: String =
        rules.iter().filter(|(section, _)| more.contains(section)).map(|(_, key)| *key).collect();
    pair.instance =
        format!("mydumper: {{rows: 700, {limit}}}, loader: {{defer-indexes: always}}{rules}");
    pair.sections = format!("throttle: {{copy-rows-per-second: {rate}}}\n{more}");
    pair.spawn().await
}

/// Waits until `sql` returns a positive number in the target.
async fn until(pair: &Pair, run: &Run, sql: &str) -> Result<()> {
    let found = wait::until(sql, LIMIT, || async {
        Ok((pair.target.number(sql).await? > 0).then_some(()))
    });
    tokio::select! {
        found = found => found,
        ended = run.until_view(sql, |_| false) => ended,
    }
}

/// Waits until a chunk was copied from a view that has everything which the source has committed so
/// far.
async fn next_round(pair: &Pair, run: &Run) -> Result<()> {
    until(pair, run, &next_round_query(pair).await?).await
}

/// The query that counts those chunks in the target.
async fn next_round_query(pair: &Pair) -> Result<String> {
    let end = pair.source_end().await?.position;
    Ok(format!(
        "SELECT COUNT(*) FROM dm_meta.dm_snapshot_chunk WHERE (snap_file, snap_off) >= ('{}', {})",
        end.file, end.offset
    ))
}

/// Runs random `statements` until `is_done`. Each `?` becomes a random key, and `@` the same one
/// throughout.
async fn write(
    mut session: mysql_async::Conn,
    statements: &[&str],
    is_done: &AtomicBool,
) -> Result<()> {
    let mut random = StdRng::seed_from_u64(47);
    session.query_drop("USE app").await?;

    while !is_done.load(Ordering::Relaxed) {
        let statement = statements[random.random_range(0..statements.len())];
        let mut key = || random.random_range(1..N_ROWS + N_ROWS / 3).to_string();
        let sql: String = statement
            .replace('@', &key())
            .split_inclusive('?')
            .map(|it| it.replace('?', &key()))
            .collect();
        execute_write(&mut session, &sql).await?;
    }

    Ok(())
}

/// Runs statements that are separated by `; `, and that a key of the source may refuse.
async fn execute_write(session: &mut mysql_async::Conn, sql: &str) -> Result<()> {
    for part in sql.split("; ") {
        match session.query_drop(part).await {
            // A duplicate key, a parent that has children, or a missing parent.
            Err(mysql_async::Error::Server(error))
                if matches!(error.code, 1062 | 1451 | 1452 | 1761 | 1762) => {}
            outcome => outcome.with_context(|| part.to_owned())?,
        }
    }
    // The pace leaves rows to copy and CPU time for the copy.
    Ok(session.query_drop("DO SLEEP(0.005)").await?)
}

/// Runs statements that the source must accept.
async fn execute_ddl(session: &mut mysql_async::Conn, statements: &[String]) -> Result<()> {
    for sql in statements {
        session.query_drop(sql).await.with_context(|| sql.clone())?;
    }
    Ok(())
}

fn number_from_env(name: &str) -> Result<Option<u64>> {
    std::env::var(name)
        .ok()
        .map(|text| text.parse::<u64>().with_context(|| format!("read the number in {name}")))
        .transpose()
}

/// Copies under these writes. Kills the worker after every few rounds, and purges the binlogs that
/// it has passed.
async fn copy_under_writes(pair: &mut Pair, more: &str, statements: &[&str]) -> Result<Run> {
    let session = pair.source.session().await?;
    let is_done = AtomicBool::new(false);
    let copy = async {
        for _ in 0..3 {
            let run = start(pair, 400, SHORT, more).await?;
            next_round(pair, &run).await?;
            pair.source.execute_as_root(&["FLUSH BINARY LOGS"]).await?;
            next_round(pair, &run).await?;
            run.abort().await;

            let purge =
                format!("PURGE BINARY LOGS TO '{}'", pair.source_end().await?.position.file);
            pair.source.execute_as_root(&[&purge]).await?;
        }

        let logs: Vec<mysql_async::Row> =
            pair.source.session().await?.query("SHOW BINARY LOGS").await?;
        ensure!(logs.len() <= 3, "the binlog of the first view was not purged: {logs:?}");

        let run = start(pair, 3000, SHORT, more).await?;
        run.until("the copy is complete", |_| true).await?;
        is_done.store(true, Ordering::Relaxed);

        Ok(run)
    };

    let (run, ()) = tokio::try_join!(Box::pin(copy), write(session, statements, &is_done))?;
    pair.settle(&run).await?;
    let view = run.view();
    ensure!(view.duplicate_rows.is_empty() && view.counts.n_rows_diverged == 0, "{view:?}");

    Ok(run)
}

async fn unusual_keys(kind: ServerKind) -> Result<()> {
    let tables = [
        ("by_url", "url TEXT, u INT UNIQUE, PRIMARY KEY (url(191))", "REPEAT(MD5(n), 7), n"),
        (
            "mixed",
            "kind ENUM('z','a'), id INT, u INT UNIQUE, PRIMARY KEY (kind, id DESC)",
            "1 + n % 2, n, n",
        ),
    ];
    let mut pair = servers(kind, kind, true, &tables).await?;

    let statements = [
        "UPDATE by_url SET url = REPEAT(MD5(-?), 7) WHERE u = ?",
        "UPDATE by_url SET url = CONCAT(url, 'x') WHERE u = ?",
        "DELETE FROM by_url WHERE u = @; INSERT INTO by_url VALUES (MD5(?), @)",
        "UPDATE mixed SET kind = 1 + ? % 2, id = ? WHERE u = ?",
        "DELETE FROM mixed WHERE u = @; INSERT INTO mixed VALUES (1 + ? % 2, -?, @)",
    ];
    let run = Box::pin(copy_under_writes(&mut pair, "", &statements)).await?;
    let n_views = "SELECT COUNT(DISTINCT snap_file, snap_off) FROM dm_meta.dm_snapshot_chunk \
                   WHERE src_table = 'by_url'";
    ensure!(pair.target.number(n_views).await? > 1, "{:?}", run.view());

    pair.same(&["app"]).await
}

#[tokio::test]
async fn keys_with_a_prefix_or_mixed_directions_in_mariadb() -> Result<()> {
    Box::pin(unusual_keys(ServerKind::MariaDb)).await
}

#[tokio::test]
async fn keys_with_a_prefix_or_mixed_directions_in_mysql() -> Result<()> {
    Box::pin(unusual_keys(ServerKind::MySql)).await
}

/// Rows that the copy never has to read cannot keep it from ending, however fast they are inserted.
#[tokio::test]
async fn replication_takes_over_the_ends_at_which_a_table_grows() -> Result<()> {
    for (key, n_ends) in [("id", 1), ("kind, id", 2)] {
        let columns = format!("kind ENUM('z','a'), id INT, PRIMARY KEY ({key})");
        let tables = [("t", columns.as_str(), "1 + n % 2, n")];
        let mut pair = servers(ServerKind::MariaDb, ServerKind::MariaDb, true, &tables).await?;
        let run = start(&mut pair, 10, &format!("{SHORT}, threads: 1"), "").await?;
        let gaps = "FROM dm_meta.dm_snapshot_chunk WHERE state = 'done' AND last_key IS NULL";
        until(&pair, &run, &format!("SELECT COUNT(*) >= {n_ends} {gaps}")).await?;

        pair.on_source(&[&format!("INSERT INTO app.t SELECT kind, id + {N_ROWS} FROM app.t")])
            .await?;
        until(&pair, &run, &format!("SELECT COUNT(*) = {N_ROWS} FROM app.t WHERE id > {N_ROWS}"))
            .await?;
        run.drain().await?;

        let run = start(&mut pair, 0, SHORT, "").await?;
        pair.settle_same(&run, &["app"]).await?;
        let n_copied = pair
            .target
            .number("SELECT CAST(SUM(row_count) AS UNSIGNED) FROM dm_meta.dm_snapshot_chunk")
            .await?;
        ensure!(n_copied == u64::from(N_ROWS), "({key}): the copy has read {n_copied} rows");
    }

    Ok(())
}

async fn shards() -> Result<Pair> {
    const COLUMNS: &str = "id CHAR(32) PRIMARY KEY, v INT";
    servers(
        ServerKind::MariaDb,
        ServerKind::MariaDb,
        true,
        &[("s_1", COLUMNS, "MD5(n), n"), ("s_2", COLUMNS, "MD5(-n), n")],
    )
    .await
}

async fn ensure_merged(pair: &Pair, columns: &str) -> Result<()> {
    let digest = async |server: &Server, from| {
        server
            .text(&format!(
                "SELECT CONCAT(COUNT(*), ' ', SUM(CRC32(CONCAT({columns})))) FROM {from} t"
            ))
            .await
    };

    let expected =
        digest(&pair.source, "(SELECT * FROM app.s_1 UNION ALL SELECT * FROM app.s_2)").await?;
    let found = digest(&pair.target, "app.s").await?;
    ensure!(found == expected, "{found} instead of {expected}");

    Ok(())
}

#[tokio::test]
async fn rows_with_text_keys_move_between_shards() -> Result<()> {
    let mut pair = shards().await?;
    let statements = [
        "DELETE FROM s_1 WHERE id = MD5(@); REPLACE INTO s_2 VALUES (MD5(@), ?)",
        "DELETE FROM s_2 WHERE id = MD5(-@); REPLACE INTO s_1 VALUES (MD5(-@), ?)",
        "UPDATE s_1 SET v = v + 1 WHERE id > MD5(?) LIMIT 5",
    ];
    let _run = Box::pin(copy_under_writes(&mut pair, MERGE, &statements)).await?;

    ensure_merged(&pair, "id, v").await
}

#[tokio::test]
async fn one_shard_is_copied_while_the_other_waits_for_the_lock() -> Result<()> {
    let mut pair = shards().await?;
    let task = {
        pair.instance = format!("mydumper: {{{SHORT}}}, route-rules: [r]");
        pair.sections = format!(
            "throttle: {{copy-rows-per-second: 50}}\n{}",
            MERGE.replace("optimistic", "pessimistic")
        );
        dm_tests::validated_task::ValidatedTask::prepare(&pair, 1).await?
    };
    task.dmctl("start-task task.yaml").await?;

    let has = async |sql: &str| {
        wait::until(sql, LIMIT, || async { Ok((pair.target.number(sql).await? > 0).then_some(())) })
            .await
    };
    has("SELECT COUNT(*) FROM app.s").await?;

    pair.on_source(&[
        "ALTER TABLE app.s_1 CHANGE v w BIGINT",
        "UPDATE app.s_1 SET w = -w",
        "UPDATE app.s_2 SET v = 0",
    ])
    .await?;

    has("SELECT COUNT(*) FROM app.s WHERE v = 0").await?;
    pair.on_source(&["ALTER TABLE app.s_2 CHANGE v w BIGINT", "UPDATE app.s_2 SET w = 7"]).await?;
    has("SELECT MIN(w) < 0 AND MAX(w) = 7 AND COUNT(*) < 6000 FROM app.s").await?;
    task.dmctl("throttle t --copy-rows-per-second 0").await?;
    task.until("the end of the validation", |it| it.finished_pass > 0).await?;

    ensure_merged(&pair, "id, w").await
}

/// The ALTER stands for the DDL of another source's shard, which does not wait for this source's
/// round.
#[tokio::test]
async fn a_merged_table_gets_a_required_column_during_a_round() -> Result<()> {
    const COLUMNS: &str = "id INT PRIMARY KEY, v INT";

    let tables = [("s_1", COLUMNS, "2 * n, n"), ("s_2", COLUMNS, "2 * n + 1, n")];
    let mut pair = servers(ServerKind::MariaDb, ServerKind::MariaDb, true, &tables).await?;
    let run = start(&mut pair, 200, "max-view-age: 10m", MERGE).await?;
    until(&pair, &run, "SELECT COUNT(*) FROM app.s").await?;
    pair.target.execute_as_root(&["ALTER TABLE app.s ADD note INT NOT NULL"]).await?;

    let n_before = pair.target.number("SELECT COUNT(*) FROM app.s").await?;
    until(&pair, &run, &format!("SELECT COUNT(*) > {n_before} FROM app.s")).await?;
    run.drain().await?;

    let run = start(&mut pair, 0, SHORT, MERGE).await?;
    pair.settle(&run).await?;
    ensure_merged(&pair, "id, v").await
}

/// The rows of a merged table cannot be deleted for one shard, so the copy has to continue with its
/// ranges.
async fn partly_copied_shards_get_an_unsigned_key(mode: &str) -> Result<()> {
    const COLUMNS: &str = "id INT PRIMARY KEY, v INT";

    let tables = [("s_1", COLUMNS, "2 * n, n"), ("s_2", COLUMNS, "2 * n + 1, n")];
    let mut pair = servers(ServerKind::MariaDb, ServerKind::MariaDb, true, &tables).await?;
    pair.instance = format!("mydumper: {{{SHORT}}}, route-rules: [r]");
    pair.sections =
        format!("throttle: {{copy-rows-per-second: 50}}\n{}", MERGE.replace("optimistic", mode));

    let task = dm_tests::validated_task::ValidatedTask::prepare(&pair, 1).await?;
    task.dmctl("start-task task.yaml").await?;

    let has = async |sql: &str| {
        wait::until(sql, LIMIT, || async { Ok((pair.target.number(sql).await? > 0).then_some(())) })
            .await
    };
    has("SELECT COUNT(*) FROM app.s").await?;

    pair.on_source(&[
        "ALTER TABLE app.s_1 MODIFY id BIGINT UNSIGNED",
        "UPDATE app.s_1 SET v = -v",
        "ALTER TABLE app.s_2 MODIFY id BIGINT UNSIGNED",
        "UPDATE app.s_2 SET v = -v",
        "UPDATE app.s_1 SET id = 1 << 63 WHERE id = 2",
    ])
    .await?;
    has("SELECT MAX(v) < 0 AND COUNT(*) < 6000 FROM app.s").await?;
    task.dmctl("throttle t --copy-rows-per-second 0").await?;
    task.until("the end of the validation", |it| it.finished_pass > 0).await?;

    ensure_merged(&pair, "id, v").await
}

#[tokio::test]
async fn partly_copied_shards_get_an_unsigned_key_optimistically() -> Result<()> {
    Box::pin(partly_copied_shards_get_an_unsigned_key("optimistic")).await
}

#[tokio::test]
async fn partly_copied_shards_get_an_unsigned_key_pessimistically() -> Result<()> {
    Box::pin(partly_copied_shards_get_an_unsigned_key("pessimistic")).await
}

#[tokio::test]
async fn only_a_new_key_or_name_restarts_a_table() -> Result<()> {
    let columns = "id INT PRIMARY KEY, u INT NOT NULL, v INT, KEY v (v), KEY vu (v, u)";
    let tables = [
        ("a", columns, "n, -n, 0"),
        ("b", columns, "n, n, 1"),
        ("c", columns, "n, n, 2"),
        ("d", columns, "n, n, 3"),
    ];
    let mut pair = servers(ServerKind::MariaDb, ServerKind::MariaDb, true, &tables).await?;

    // The only reader turns to `b` just if a DDL interrupts `a` within a round.
    let run = start(&mut pair, 100, &format!("{SHORT}, threads: 1"), "").await?;
    next_round(&pair, &run).await?;

    for (script, n_restarts) in [
        ("ALTER TABLE a DROP KEY vu, ADD w INT DEFAULT 5 FIRST; UPDATE a SET w = id", 0),
        ("ALTER TABLE a MODIFY id BIGINT; DELETE FROM a WHERE id % 7 = 0", 0),
        (
            "TRUNCATE a; INSERT INTO a SELECT 1, id, -u, v FROM b; DROP TABLE d; \
             CREATE TABLE e SELECT * FROM c",
            0,
        ),
        ("ALTER TABLE a DROP PRIMARY KEY, ADD PRIMARY KEY (u); UPDATE a SET v = 9", 1),
        ("RENAME TABLE a TO x, b TO a, x TO b; UPDATE b SET v = id", 2),
    ] {
        let swaps_rows = script.starts_with("RENAME")
            && pair.target.number("SELECT COUNT(*) FROM app.b").await? > 0;
        let n_restarts = n_restarts + u32::from(swaps_rows);

        pair.on_source(&["USE app"].into_iter().chain(script.split("; ")).collect::<Vec<_>>())
            .await?;
        next_round(&pair, &run).await?;
        let restarted = run.view().progress.restarted_tables;
        ensure!(
            restarted.values().map(|(n, _)| *n).sum::<u32>() == n_restarts,
            "{script}: {restarted:?}"
        );
    }

    // The new table is complete, but its cascades pass through one that is not begun.
    pair.on_source(&[
        "USE app",
        "ALTER TABLE c ADD FOREIGN KEY (u) REFERENCES a (id) ON DELETE CASCADE",
        "CREATE TABLE f (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES c (id) ON DELETE CASCADE)",
        "INSERT INTO f SELECT id FROM c",
        "DELETE FROM a WHERE id % 100 = 0",
    ])
    .await?;
    next_round(&pair, &run).await?;
    run.drain().await?;

    let run = start(&mut pair, 0, SHORT, "").await?;
    pair.settle_same(&run, &["app"]).await?;
    let indexes = "SELECT COUNT(*) FROM information_schema.statistics WHERE table_schema = 'app'";
    ensure!(pair.target.number(indexes).await? == pair.source.number(indexes).await?);

    Ok(())
}

/// The view would show the tool's table as it was before the swap.
#[tokio::test]
async fn an_online_schema_change_is_noticed_within_a_view_of_mysql() -> Result<()> {
    const COLUMNS: &str = "id INT PRIMARY KEY, v INT";

    let mut pair =
        servers(ServerKind::MySql, ServerKind::MariaDb, true, &[("big", COLUMNS, "n, n")]).await?;
    pair.instance = "mydumper: {threads: 1, max-view-age: 2s}".to_owned();
    pair.sections = "online-ddl: true\nthrottle: {copy-rows-per-second: 100}".to_owned();

    let run = pair.spawn().await?;
    next_round(&pair, &run).await?;
    pair.on_source(&[
        "CREATE TABLE app._big_gho LIKE app.big",
        "ALTER TABLE app._big_gho ADD KEY (v)",
    ])
    .await?;
    next_round(&pair, &run).await?;

    let swap = "RENAME TABLE big TO _big_del, _big_gho TO big";
    pair.on_source(&[
        "USE app",
        "INSERT INTO _big_gho SELECT * FROM big",
        swap,
        "DROP TABLE _big_del",
    ])
    .await?;
    next_round(&pair, &run).await?;
    run.drain().await?;
    pair.sections = "online-ddl: true".to_owned();

    let run = pair.spawn().await?;
    pair.settle_same(&run, &["app"]).await
}

#[tokio::test]
async fn a_growing_history_list_ends_the_round() -> Result<()> {
    for kind in [ServerKind::MariaDb, ServerKind::MySql] {
        let mut pair =
            servers(kind, ServerKind::MariaDb, true, &[("t", "id INT PRIMARY KEY, v INT", "n, 0")])
                .await?;
        let run = start(&mut pair, 10, "max-history-growth: 100", "").await?;
        let is_done = AtomicBool::new(false);
        tokio::select! {
            failed = write(
                pair.source.session().await?,
                &["UPDATE t SET v = v + 1 WHERE id = ?"],
                &is_done,
            ) => failed?,
            found = until(
                &pair,
                &run,
                "SELECT COUNT(DISTINCT snap_off) > 1 FROM dm_meta.dm_snapshot_chunk",
            ) => found?,
        }
    }

    Ok(())
}

#[tokio::test]
async fn a_stalled_target_does_not_keep_the_view_open() -> Result<()> {
    let mut pair = servers(
        ServerKind::MariaDb,
        ServerKind::MariaDb,
        true,
        &[("t", "id INT PRIMARY KEY, v INT", "n, 0")],
    )
    .await?;
    let run = start(&mut pair, 40, "max-view-age: 2s", "").await?;
    next_round(&pair, &run).await?;

    let mut locker = pair.target.session().await?;
    locker.query_drop("LOCK TABLES app.t READ").await?;
    until(&pair, &run, LOCK_WAITS).await?;

    // The server refreshes this list only after 0.1 s without a read.
    let views = "SELECT COUNT(*) + SLEEP(0.2) > 0 FROM information_schema.innodb_trx";
    wait::until("no view", LIMIT, || async {
        Ok((pair.source.number(views).await? == 0).then_some(()))
    })
    .await?;

    pair.on_source(&["UPDATE app.t SET v = id"]).await?;
    locker.disconnect().await?;
    next_round(&pair, &run).await?;
    run.drain().await?;

    let run = start(&mut pair, 0, SHORT, "").await?;
    pair.settle_same(&run, &["app"]).await
}

#[tokio::test]
async fn a_throttled_copy_does_not_list_many_tables_for_each_page() -> Result<()> {
    let mut pair = servers(
        ServerKind::MariaDb,
        ServerKind::MariaDb,
        true,
        &[("t", "id INT PRIMARY KEY, v INT", "n, 0")],
    )
    .await?;
    pair.source
        .execute_as_root(&[
            "FOR n IN 0..300 DO EXECUTE IMMEDIATE CONCAT('CREATE TABLE mysql.other', n, \
             ' (id INT)'); END FOR",
            "SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON",
        ])
        .await?;

    // Only a copy without the binlog compares InnoDB's ids.
    pair.mode = "full";
    let run = start(&mut pair, 10, "threads: 1, where: 'id > 0'", "").await?;

    // Each page has one row.
    until(&pair, &run, "SELECT COUNT(*) >= 20 FROM app.t").await?;
    let lists = "SELECT COUNT(*) FROM mysql.general_log \
                 WHERE argument LIKE 'SELECT name, table_id %innodb_sys_tables'";
    let n_lists = pair.source.number(lists).await?;
    ensure!((1..20).contains(&n_lists), "{n_lists}");

    Ok(())
}

#[tokio::test]
async fn the_indexes_of_a_keyless_table_do_not_queue_behind_another_build() -> Result<()> {
    let keyed = "id INT PRIMARY KEY, v INT, KEY (v)";
    let tables = [("a", keyed, "n, 0"), ("keyless", "v INT, KEY (v)", "n"), ("z", keyed, "n, 0")];
    let mut pair = servers(ServerKind::MariaDb, ServerKind::MariaDb, true, &tables).await?;
    let run = start(&mut pair, 10, "threads: 1", "").await?;
    next_round(&pair, &run).await?;
    run.drain().await?;

    // These block the build of `a`, and the rows of the other tables.
    let mut others = pair.target.session().await?;
    let mut keyless = pair.target.session().await?;
    others.query_drop("BEGIN; SELECT 1 FROM app.a LIMIT 1; SELECT 1 FROM app.z FOR UPDATE").await?;
    keyless.query_drop("BEGIN; SELECT 1 FROM app.keyless FOR UPDATE").await?;

    let run = start(&mut pair, 0, "threads: 2", "").await?;
    until(&pair, &run, LOCK_WAITS).await?;
    keyless.disconnect().await?;
    until(
        &pair,
        &run,
        "SELECT COUNT(*) FROM information_schema.statistics WHERE table_name = 'keyless'",
    )
    .await?;

    others.disconnect().await?;
    pair.settle_same(&run, &["app"]).await
}

/// A commit in another database waits for a semi-synchronous replica. So each view is opened only
/// after DM has given up looking for a moment without commits, which takes longer than a round may
/// at first.
#[tokio::test]
async fn rounds_advance_if_each_view_opens_slowly() -> Result<()> {
    let mut pair = servers(
        ServerKind::MySql,
        ServerKind::MariaDb,
        false,
        &[("t", "id INT PRIMARY KEY, v INT", "n, 0")],
    )
    .await?;
    pair.on_source(&["CREATE DATABASE other", "CREATE TABLE other.t (v INT) ENGINE = MyISAM"])
        .await?;
    pair.instance = format!("mydumper: {{{SHORT}}}, block-allow-list: only");
    pair.sections =
        "throttle: {copy-rows-per-second: 10}\nblock-allow-list: {only: {do-dbs: [app]}}"
            .to_owned();

    let run = pair.spawn().await?;
    next_round(&pair, &run).await?;

    let semi_sync = [
        "INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'",
        "SET GLOBAL rpl_semi_sync_source_timeout = 3600000, \
         GLOBAL rpl_semi_sync_source_enabled = ON",
    ];
    pair.source.execute_as_root(&semi_sync).await?;

    let before = pair.source_end().await?.position;
    let mut writer = pair.source.session().await?;
    let written =
        tokio::spawn(async move { writer.query_drop("INSERT INTO other.t VALUES (1)").await });

    wait::until("the commit", LIMIT, || async {
        Ok((pair.source_end().await?.position != before).then_some(()))
    })
    .await?;

    next_round(&pair, &run).await?;
    pair.source.execute_as_root(&["SET GLOBAL rpl_semi_sync_source_enabled = OFF"]).await?;
    written.await??;

    run.drain().await
}
