//! The tables, DDL and random transactions of the random run. Rows with a key from 1000 on are
//! never written.

use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::{
    Server,
    writer::{Writer, WriterControl},
};
use mysql_async::{Conn, prelude::Queryable};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::{MissedTickBehavior, interval};

pub(crate) const TABLES: &str = "
    CREATE TABLE hot (id INT PRIMARY KEY, n INT, price DECIMAL(20,6), seen DATETIME(6), \
        ratio DOUBLE, body TEXT);
    CREATE TABLE keyed (name VARCHAR(20), id INT, u INT UNIQUE, PRIMARY KEY (name, id));
    CREATE TABLE keyless (a INT, b VARCHAR(20));
    CREATE TABLE shard_even (id INT PRIMARY KEY, n INT); CREATE TABLE shard_odd LIKE shard_even;
    CREATE TABLE parent (id INT PRIMARY KEY);
    CREATE TABLE child (id INT PRIMARY KEY, up INT, n INT,
        FOREIGN KEY (up) REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE grandchild (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) \
        REFERENCES child (id) ON DELETE SET NULL);
    CREATE TABLE altered (id INT PRIMARY KEY, n INT);
    INSERT INTO hot (id, n) VALUES (0, 0), (1, 0), (1000, 0); INSERT INTO keyed \
        VALUES ('k', 1000, NULL);
    INSERT INTO keyless VALUES (1000, 'x'), (1000, 'x'); INSERT INTO shard_odd VALUES (1001, 0);
    INSERT INTO parent VALUES (1000); INSERT INTO child VALUES (1000, 1000, 0)";

pub(crate) const ROUTES: &str = "routes: {r: {schema-pattern: app, table-pattern: 'shard_*', \
                                 target-schema: app, target-table: merged}}\n";

/// To be executed in a cycle.
pub(crate) const DDLS: [&str; 4] = [
    "ALTER TABLE altered ADD c INT NOT NULL DEFAULT 7 FIRST; CREATE INDEX i ON hot (n)",
    "ALTER TABLE altered MODIFY c BIGINT NOT NULL DEFAULT 8; \
     ALTER TABLE hot ADD note VARCHAR(9) AFTER id",
    "CREATE TABLE fresh LIKE altered; RENAME TABLE altered TO stale, fresh TO altered; \
     DROP TABLE stale",
    // Without the rebuild, MariaDB keeps each dropped column until the row size exceeds its limit.
    "ALTER TABLE altered DROP c, FORCE; TRUNCATE altered; DROP INDEX i ON hot; \
     ALTER TABLE hot DROP note, FORCE",
];

/// `$a` and `$b` are keys, and `$n` is any number.
const STATEMENTS: &[&str] = &[
    "UPDATE hot SET n = 1 - n WHERE id = 0",
    "UPDATE hot SET n = n + 1 WHERE id = 1",
    "UPDATE hot SET price = $n / 7, seen = NOW(6), ratio = SQRT($n), body = REPEAT('é$n ', $a * 9) \
     WHERE id < 2",
    "REPLACE INTO keyed VALUES ('k', $a, $b)",
    "UPDATE keyed SET id = $b WHERE id = $a",
    "UPDATE keyed SET name = ELT(1 + $n % 4, 'k', 'K', 'it''s', 'a\\\\b') WHERE id = $a",
    "DELETE FROM keyed WHERE id = $a",
    "INSERT INTO keyless VALUES ($a, NULL), ($a, NULL)",
    "UPDATE keyless SET b = '$b' WHERE a = $a LIMIT 1",
    "DELETE FROM keyless WHERE a = $a LIMIT 3",
    "REPLACE INTO shard_even VALUES (2 * $a, $n)",
    "REPLACE INTO shard_odd VALUES (2 * $a + 1, $n)",
    "UPDATE shard_even SET id = 2 * $b WHERE id = 2 * $a",
    "DELETE FROM shard_odd WHERE id = 2 * $a + 1",
    "INSERT IGNORE INTO parent VALUES ($a), ($b)",
    "INSERT INTO child VALUES ($a, $b, $n) ON DUPLICATE KEY UPDATE n = $n",
    "REPLACE INTO grandchild VALUES ($a, $b)",
    "UPDATE parent SET id = $b WHERE id = $a",
    "DELETE FROM parent WHERE id = $a",
    "REPLACE INTO altered (id, n) VALUES ($a, $n)",
    "DELETE FROM altered WHERE id = $a",
];

/// Begins each transaction. A client that waited for a DDL while holding row locks could form a
/// cycle of metadata locks and row locks, which servers resolve only by a lock wait timeout.
const METADATA_LOCKS: &str = "SELECT 1 FROM hot, altered WHERE FALSE FOR UPDATE";

/// Duplicate key, deadlock, changed table definition, missing parent, and duplicate key under a
/// foreign key.
const CONFLICTS: [u16; 6] = [1062, 1213, 1412, 1452, 1761, 1762];
const N_KEYS: u32 = 20;
const N_CLIENTS: usize = 3;
/// Between two transactions of a client.
const PERIOD: Duration = Duration::from_millis(75);

/// The writer counts committed transactions.
pub(crate) async fn write(source: &Server, rng: &mut StdRng) -> Result<Writer> {
    let mut writer = Writer::default();
    for _ in 0..N_CLIENTS {
        let conn = source.session().await?;
        let rng = StdRng::seed_from_u64(rng.random());
        writer.add(|control| client(conn, rng, control));
    }

    Ok(writer)
}

async fn client(mut conn: Conn, mut rng: StdRng, control: WriterControl) -> Result<()> {
    conn.query_drop("USE app").await?;
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    while !control.is_stopped() {
        ticks.tick().await;
        if run_statements(&mut conn, &mut rng).await? && rng.random_bool(0.9) {
            conn.query_drop("COMMIT").await?;
            control.count_change();
        } else {
            conn.query_drop("ROLLBACK").await?;
        }
    }

    Ok(conn.disconnect().await?)
}

/// Leaves a transaction open. Returns whether it had no conflict.
async fn run_statements(conn: &mut Conn, rng: &mut StdRng) -> Result<bool> {
    conn.query_drop("BEGIN").await?;
    for at in 0..=rng.random_range(1..=4_u32) {
        let mut sql = if at == 0 {
            METADATA_LOCKS
        } else {
            STATEMENTS[rng.random_range(0..STATEMENTS.len())]
        }
        .to_owned();
        for (name, limit) in [("$a", N_KEYS), ("$b", N_KEYS), ("$n", 1_000_000)] {
            sql = sql.replace(name, &rng.random_range(0..limit).to_string());
        }

        match conn.query_drop(sql.as_str()).await {
            Err(mysql_async::Error::Server(error)) if CONFLICTS.contains(&error.code) => {
                return Ok(false);
            }
            result => result.with_context(|| sql.clone())?,
        }
    }

    // The validator also reads uncommitted rows.
    if rng.random_bool(0.1) {
        conn.query_drop("DO SLEEP(0.05)").await?;
    }

    Ok(true)
}
