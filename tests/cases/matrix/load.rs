//! A small application that writes to the source while owners fail: keys, key changes, a secondary
//! unique key, a keyless table, and DDLs of every kind.
//!
//! It writes until it is stopped, and then a fixed number of further transactions. It slows down as
//! it goes: at a constant rate, a busy machine would get a longer binlog to apply and prove, and
//! fall behind further. What keeps the pipeline busy is a backlog of a fixed size.

use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::writer::Writer;
use mysql_async::{Conn, Opts, prelude::Queryable};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::sleep;

use crate::matrix::cell::Scenario;

/// The initial pause between two transactions of a client.
const PACE: Duration = Duration::from_millis(4);
const DDL_PACE: Duration = Duration::from_millis(60);
const N_WRITERS: u32 = 2;
/// The number of transactions of each client after it was stopped.
const N_LAST: u32 = 25;
const N_LAST_DDLS: u32 = 4;
/// More than any owner executes before its fail point.
const N_BACKLOG_DDLS: u32 = 16;
const N_TRANSACTIONS_PER_DDL: u32 = 20;
/// The size of the table `big` where a throttle makes its copy take several rounds.
pub(crate) const N_ROWS_IN_ROUNDS: u32 = 3000;

/// Creates the schema and its tables. For a copy, there is also a table that is copied in several
/// chunks with several transactions each.
pub(crate) async fn create(opts: &Opts, schema: &str, scenario: Scenario) -> Result<()> {
    let mut conn = Conn::new(opts.clone()).await?;
    for sql in [
        format!("CREATE DATABASE {schema} CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci"),
        format!("USE {schema}"),
        "CREATE TABLE k (id INT PRIMARY KEY, v INT, u INT, txt VARCHAR(40), UNIQUE KEY u (u))"
            .to_owned(),
        "CREATE TABLE bag (a INT, b INT)".to_owned(),
        "CREATE TABLE log (id INT AUTO_INCREMENT PRIMARY KEY, n INT)".to_owned(),
        "CREATE TABLE d (id INT AUTO_INCREMENT PRIMARY KEY, v INT)".to_owned(),
        "CREATE TABLE gone (id INT AUTO_INCREMENT PRIMARY KEY, v INT)".to_owned(),
    ] {
        conn.query_drop(&sql).await.context(sql)?;
    }

    if scenario.copies() || scenario.has_short_rounds() {
        let n_rows = if scenario.has_short_rounds() { N_ROWS_IN_ROUNDS } else { 30_000 };
        let digit = "(SELECT 0 d UNION ALL SELECT 1 UNION ALL SELECT 2 UNION ALL SELECT 3 \
                     UNION ALL SELECT 4 UNION ALL SELECT 5 UNION ALL SELECT 6 UNION ALL SELECT 7 \
                     UNION ALL SELECT 8 UNION ALL SELECT 9)";

        conn.query_drop("CREATE TABLE big (id INT PRIMARY KEY, v INT)").await?;
        conn.query_drop(format!(
            "INSERT INTO big SELECT a.d + 10 * b.d + 100 * c.d + 1000 * e.d + 10000 * f.d, b.d \
             FROM {digit} a, {digit} b, {digit} c, {digit} e, {digit} f \
             WHERE 1000 * e.d + 10000 * f.d < {n_rows}"
        ))
        .await?;
        conn.query_drop(
            "INSERT INTO k VALUES (1, 1, 1, 'one'), (2, 2, 2, NULL), (3, 3, NULL, 'drei')",
        )
        .await?;
        conn.query_drop("INSERT INTO bag VALUES (1, 1), (1, 1), (2, 1)").await?;
        conn.query_drop("INSERT INTO d (v) VALUES (1), (2)").await?;
    }

    if scenario == Scenario::Indexes {
        conn.query_drop(
            "ALTER TABLE big ADD KEY v (v), ADD KEY w (v, id); ALTER TABLE k ADD KEY v (v)",
        )
        .await?;
    }

    if scenario == Scenario::Keyless {
        // The table is copied first. Its index spares the application a scan for each change.
        conn.query_drop(
            "ALTER TABLE bag ADD KEY a (a); INSERT INTO bag SELECT 9 + id DIV 2, v FROM big",
        )
        .await?;
        conn.query_drop("DROP TABLE big; ANALYZE TABLE bag").await?;
    }

    conn.disconnect().await?;

    Ok(())
}

/// Enough tables that their chunks share transactions. Without a key, a row that is copied twice
/// stays visible.
pub(crate) async fn create_small_tables(opts: &Opts, schema: &str) -> Result<()> {
    let mut conn = in_schema(opts.clone(), schema).await?;
    for n in 0..24 {
        conn.query_drop(format!(
            "CREATE TABLE small{n} (v INT); INSERT INTO small{n} VALUES (1), (1)"
        ))
        .await?;
    }

    Ok(conn.disconnect().await?)
}

/// Writes the transactions and DDLs that wait in the binlog when the first owner starts.
pub(crate) async fn write_backlog(opts: &Opts, schema: &str, seed: u64) -> Result<()> {
    /// Above the unique values of the clients.
    const FIRST_VALUE: u32 = 1_000_000;

    let mut conn = in_schema(opts.clone(), schema).await?;
    let mut rng = StdRng::seed_from_u64(seed);
    for ddl_idx in 0..N_BACKLOG_DDLS {
        for idx in 0..N_TRANSACTIONS_PER_DDL {
            try_transaction(
                &mut conn,
                &mut rng,
                FIRST_VALUE + ddl_idx * N_TRANSACTIONS_PER_DDL + idx,
            )
            .await?;
        }
        ddl(&mut conn, ddl_idx).await?;
    }

    Ok(conn.disconnect().await?)
}

/// With `ddls_from_start`, DDLs run from the beginning. Otherwise they run only after the clients
/// were told to finish.
pub(crate) fn start(opts: &Opts, schema: &str, seed: u64, ddls_from_start: bool) -> Writer {
    let mut clients = Writer::default();
    for writer in 0..N_WRITERS {
        let opts = opts.clone();
        let schema = schema.to_owned();
        clients.add(|control| async move {
            let mut rng = StdRng::seed_from_u64(seed ^ u64::from(writer + 1));
            let mut conn = in_schema(opts, &schema).await?;
            let mut n = 0;
            let mut n_left = N_LAST;
            while n_left > 0 {
                n_left -= u32::from(control.is_stopped());
                n += 1;
                try_transaction(&mut conn, &mut rng, n * N_WRITERS + writer).await?;
                control.count_change();
                sleep(if control.is_stopped() { PACE } else { PACE * (1 + n / 10) }).await;
            }

            conn.disconnect().await.context("a writer ends")
        });
    }

    let opts = opts.clone();
    let schema = schema.to_owned();
    clients.add(|control| async move {
        let mut conn = in_schema(opts, &schema).await?;
        let mut n = 0;
        let mut n_left = N_LAST_DDLS;
        while n_left > 0 {
            let is_notified = control.is_stopped();
            if is_notified || ddls_from_start {
                n_left -= u32::from(is_notified);
                ddl(&mut conn, N_BACKLOG_DDLS + n).await?;
                n += 1;
            }
            sleep(if is_notified { DDL_PACE } else { DDL_PACE * (1 + n / 4) }).await;
        }

        conn.disconnect().await.context("the writer of DDLs ends")
    });

    clients
}

/// Adds a client that changes rows all over the table `big`, and moves them between its chunks.
pub(crate) fn move_rows(clients: &mut Writer, opts: &Opts, schema: &str, seed: u64) {
    let opts = opts.clone();
    let schema = schema.to_owned();
    clients.add(|control| async move {
        let mut conn = in_schema(opts, &schema).await?;
        let mut rng = StdRng::seed_from_u64(seed);
        for n in (0..u32::MAX).take_while(|_| !control.is_stopped()) {
            let [from, to] = [(); 2].map(|()| rng.random_range(0..N_ROWS_IN_ROUNDS));
            conn.query_drop(format!("DELETE FROM big WHERE id = {to}")).await?;
            conn.query_drop(format!("UPDATE big SET id = {to}, v = v + 1 WHERE id = {from}"))
                .await?;
            conn.query_drop(format!("INSERT INTO big VALUES ({from}, {n})")).await?;
            sleep(DDL_PACE * (1 + n / 100)).await;
        }

        conn.disconnect().await.context("the mover of rows ends")
    });
}

async fn in_schema(opts: Opts, schema: &str) -> Result<Conn> {
    let mut conn = Conn::new(opts).await?;
    conn.query_drop(format!("USE {schema}")).await?;
    Ok(conn)
}

/// Rolls back after a duplicate key, or a deadlock with the other client.
async fn try_transaction(conn: &mut Conn, rng: &mut StdRng, n: u32) -> mysql_async::Result<()> {
    if transaction(conn, rng, n).await.is_err() {
        conn.query_drop("ROLLBACK").await
    } else {
        Ok(())
    }
}

async fn transaction(conn: &mut Conn, rng: &mut StdRng, n: u32) -> mysql_async::Result<()> {
    let n_statements = rng.random_range(1..4);
    if n_statements > 1 {
        conn.query_drop("BEGIN").await?;
    }

    for _ in 0..n_statements {
        let k = rng.random_range(0..40);
        let a = rng.random_range(0..5);
        let sql = match rng.random_range(0..12) {
            0 | 1 => {
                format!(
                    "INSERT INTO k VALUES ({k}, {n}, {n}, 'row {n} ä') \
                     ON DUPLICATE KEY UPDATE v = v + 1, u = {n}"
                )
            }
            2 => format!("UPDATE k SET u = NULL, txt = NULL WHERE id = {k}"),
            3 => format!("UPDATE IGNORE k SET id = {} WHERE id = {k}", rng.random_range(0..40)),
            4 => format!("UPDATE IGNORE k SET id = id + 100 WHERE id BETWEEN {k} AND {}", k + 3),
            5 => format!("DELETE FROM k WHERE id = {k} OR id = {}", k + 100),
            // a value moves from one row to another
            6 => format!(
                "UPDATE IGNORE k a JOIN k b ON b.id = {k} AND a.id = {} SET a.v = b.v, b.u = NULL",
                (k + 1) % 40
            ),
            7 => format!("INSERT INTO bag VALUES ({a}, 1), ({a}, 1)"),
            8 => format!("UPDATE bag SET b = b + 1 WHERE a = {a} LIMIT 1"),
            9 => format!("DELETE FROM bag WHERE a = {a} LIMIT 1"),
            10 => format!("INSERT INTO log (n) VALUES ({n}), ({n})"),
            _ => format!("INSERT INTO log (n) VALUES ({n})"),
        };

        conn.query_drop(sql).await?;
    }

    if n_statements > 1 {
        conn.query_drop("COMMIT").await?;
    }

    Ok(())
}

/// The `n`-th DDL. Each depends on those before it.
async fn ddl(conn: &mut Conn, n: u32) -> Result<()> {
    let round = n / 8;
    let sql = match n % 8 {
        0 => format!("ALTER TABLE d ADD COLUMN c{round} INT NOT NULL DEFAULT {round}"),
        1 => format!("CREATE TABLE e{round} (id INT PRIMARY KEY, v VARCHAR(20) DEFAULT 'x')"),
        2 => format!("ALTER TABLE d ADD INDEX i{round} (v), MODIFY COLUMN c{round} BIGINT NULL"),
        3 => "TRUNCATE TABLE gone".to_owned(),
        4 => format!("RENAME TABLE e{round} TO f{round}"),
        5 => format!("ALTER TABLE d DROP COLUMN c{round}"),
        6 => format!("CREATE INDEX j{round} ON f{round} (v)"),
        _ => format!("DROP TABLE f{round}"),
    };

    conn.query_drop(&sql).await.context(sql)?;
    conn.query_drop(format!("INSERT INTO d (v) VALUES ({n}), ({n})")).await?;
    conn.query_drop(format!("INSERT INTO gone (v) VALUES ({n})")).await?;

    if matches!(n % 8, 4..=6) {
        conn.query_drop(format!("INSERT INTO f{round} (id) VALUES ({n})")).await?;
    }

    Ok(())
}
