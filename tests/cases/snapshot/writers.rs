//! Sources with tables that have every kind of key, and clients that change them all the time.

use anyhow::{Context as _, Result};
use dm_tests::{
    Server,
    writer::{Writer, WriterControl},
};
use mysql_async::{Conn, Opts, prelude::Queryable};
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// A kind of key. Table `t` of a schema has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Integer,
    /// A text key that ignores case and accents.
    Collated,
    Composite,
    /// An integer key and another unique key, whose values move between rows.
    Coupled,
    Keyless,
}

impl Kind {
    pub(crate) const fn columns(self) -> &'static str {
        match self {
            Self::Integer | Self::Keyless => "id, v, n",
            Self::Collated => "k, n",
            Self::Composite => "a, b, n",
            Self::Coupled => "id, u, n",
        }
    }

    /// The statements that create the table with `n_rows` rows. They work on any server.
    pub(crate) fn create(self, schema: &str, n_rows: u64) -> Vec<String> {
        let (columns, select) = match self {
            Self::Integer => {
                ("id INT PRIMARY KEY, v VARCHAR(60), n INT", "i * 3, CONCAT('row ', i), i % 100")
            }
            Self::Keyless => (
                "id INT, v VARCHAR(60), n INT, KEY (id)",
                "i % 5000, IF(i % 9 = 0, NULL, 'same'), i % 3",
            ),
            Self::Collated => (
                "k VARCHAR(40) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci PRIMARY KEY, n INT",
                "CONCAT(ELT(1 + i % 6, 'a', 'B', 'ä', 'É', 'z', 'Ω'), i), i % 100",
            ),
            Self::Composite => (
                "a INT, b VARCHAR(20) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin, n INT, \
                 PRIMARY KEY (a, b)",
                "i % 7 * i % 11, CONCAT('b', i), i % 100",
            ),
            Self::Coupled => {
                ("id INT PRIMARY KEY, u BIGINT, n INT, UNIQUE KEY (u)", "i * 2, i, i % 100")
            }
        };

        vec![
            format!("CREATE DATABASE {schema} CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci"),
            format!(
                "CREATE TABLE {schema}.t ({columns}) \
                 ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci"
            ),
            format!(
                "CREATE TABLE {schema}.nothing (id INT PRIMARY KEY, v VARCHAR(60), \
                 n INT) DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci"
            ),
            format!(
                "INSERT INTO {schema}.t WITH RECURSIVE d AS \
                 (SELECT 0 AS x UNION ALL SELECT x + 1 FROM d WHERE x < 999) SELECT {select} FROM \
                 (SELECT p.x * 1000 + q.x + 1 AS i FROM d p, d q) s WHERE i <= {n_rows} ORDER BY i"
            ),
            format!("ANALYZE TABLE {schema}.t"),
        ]
    }

    /// One transaction of random changes. The server ignores those that would violate a key.
    fn change(self, schema: &str, n_rows: u64, rng: &mut StdRng) -> Vec<String> {
        let i = rng.random_range(1..=n_rows);
        let j = rng.random_range(1..=n_rows);
        let n = rng.random_range(0..1_000_000);
        let t = format!("{schema}.t");

        match self {
            Self::Integer => vec![match rng.random_range(0..6) {
                0 => format!("DELETE FROM {t} WHERE id = {}", i * 3),
                1 => format!(
                    "INSERT IGNORE INTO {t} (id, n) VALUES ({}, {n}), ({}, {n})",
                    i * 3 + 1,
                    n_rows * 3 + n
                ),
                2 => format!(
                    "UPDATE IGNORE {t} SET id = {}, n = {n} WHERE id = {}",
                    j * 3 + 2,
                    i * 3
                ),
                3 => format!("INSERT IGNORE INTO {schema}.nothing (id, n) VALUES ({i}, {n})"),
                _ => {
                    format!("UPDATE {t} SET n = {n} WHERE id BETWEEN {} AND {}", i * 3, i * 3 + 20)
                }
            }],
            Self::Keyless => vec![match rng.random_range(0..4) {
                0 => format!("DELETE FROM {t} WHERE id = {} LIMIT 1", i % 5000),
                1 => format!(
                    "INSERT INTO {t} (id, n) VALUES ({}, {n}), ({}, {n})",
                    i % 5000,
                    i % 5000
                ),
                _ => format!("UPDATE {t} SET n = {n} WHERE id = {} LIMIT 3", i % 5000),
            }],
            Self::Collated => vec![match rng.random_range(0..6) {
                0 => format!("DELETE FROM {t} WHERE k = 'A{i}'"),
                1 => format!("INSERT IGNORE INTO {t} (k, n) VALUES ('ß{n}', 1), ('Z{i}x', 2)"),
                // The server considers this key equal, but its bytes differ.
                2 => format!(
                    "UPDATE {t} SET k = CONCAT('Á', {}), n = {n} WHERE k = 'a{}'",
                    i / 6 * 6,
                    i / 6 * 6
                ),
                3 => format!(
                    "UPDATE IGNORE {t} SET k = 'm{j}', n = {n} WHERE k = 'b{}'",
                    i / 6 * 6 + 1
                ),
                _ => format!("UPDATE {t} SET n = {n} WHERE k BETWEEN 'e{i}' AND 'E{i}9'"),
            }],
            Self::Composite => vec![match rng.random_range(0..5) {
                0 => format!("DELETE FROM {t} WHERE a = {} AND b = 'b{i}'", i % 7 * i % 11),
                1 => format!("INSERT IGNORE INTO {t} (a, b, n) VALUES ({}, 'c{n}', 1)", i % 11),
                2 => {
                    format!(
                        "UPDATE IGNORE {t} SET a = {}, n = {n} WHERE a = {} AND b = 'b{i}'",
                        j % 13,
                        i % 7 * i % 11
                    )
                }
                _ => format!(
                    "UPDATE {t} SET n = {n} WHERE a = {} AND b LIKE 'b{}%'",
                    i % 7 * i % 11,
                    i / 10
                ),
            }],
            Self::Coupled => match rng.random_range(0..5) {
                // Two rows exchange their values of the other key.
                0 | 1 => vec![
                    "BEGIN".to_owned(),
                    format!("UPDATE {t} SET u = -{i} WHERE u = {i}"),
                    format!("UPDATE {t} SET u = {i}, n = {n} WHERE u = {j}"),
                    format!("UPDATE {t} SET u = {j}, n = {n} WHERE u = -{i}"),
                    "COMMIT".to_owned(),
                ],
                // A deleted row's value goes to a new row.
                2 => vec![
                    "BEGIN".to_owned(),
                    format!("DELETE FROM {t} WHERE u = {i}"),
                    format!("INSERT IGNORE INTO {t} (id, u, n) VALUES ({}, {i}, {n})", j * 2 + 1),
                    "COMMIT".to_owned(),
                ],
                3 => vec![format!(
                    "INSERT IGNORE INTO {t} (id, u, n) VALUES ({}, NULL, {n})",
                    n_rows * 2 + n
                )],
                _ => vec![format!("UPDATE {t} SET n = {n} WHERE id BETWEEN {i} AND {}", i + 20)],
            },
        }
    }
}

/// Starts a client that changes the table `t` of the schema.
pub(crate) fn start(server: &Server, kind: Kind, schema: &str, n_rows: u64) -> Writer {
    Writer::spawn(|control| write(server.root_opts(), kind, schema.to_owned(), n_rows, control))
}

async fn write(
    opts: Opts,
    kind: Kind,
    schema: String,
    n_rows: u64,
    control: WriterControl,
) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(7);
    let mut conn = Conn::new(opts).await?;
    conn.query_drop("SET NAMES utf8mb4").await?;
    conn.query_drop("SET sql_mode = ''").await?;

    // Without a limit, the client takes the processors from the copy that it is meant to disturb.
    let mut pace = tokio::time::interval(std::time::Duration::from_millis(5));
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    while !control.is_stopped() {
        pace.tick().await;
        for sql in kind.change(&schema, n_rows, &mut rng) {
            match conn.query_drop(&sql).await {
                // The value existed already, or there was a deadlock with a DDL.
                Ok(()) | Err(mysql_async::Error::Server(_)) => {}
                Err(error) => return Err(error).context(sql),
            }
        }

        control.count_change();
    }

    conn.disconnect().await?;

    Ok(())
}
