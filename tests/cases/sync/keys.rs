//! Changes that conflict in the target keep their order, with any number of appliers and batches.

use std::collections::{BTreeMap, btree_map::Entry};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{ServerKind, ServerOptions};
use mysql_async::prelude::Queryable;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::sync::{
    fixture::{Pair, Run},
    on_pairs,
};

/// Texts that are equal in some collations, or have a common prefix.
const TEXTS: [&str; 30] = [
    "a", "A", "á", "Á", "a ", "A  ", "ab", "aB", "abc", "abcd", "ABCE", "b", "B", "ß", "ss", "s",
    "ę", "e\u{301}", "é", "æ", "ae", "ı", "i", "I", "ñ", "n", "", " ", "ﬁ", "fi",
];

/// A table with a primary key and a unique column `u`, and the possible values of this column.
struct Keyed {
    name: &'static str,
    column: &'static str,
    values: fn(&mut StdRng) -> String,
}

fn text(rng: &mut StdRng) -> String {
    format!("'{}'", TEXTS[rng.random_range(0..TEXTS.len())])
}

fn text_or_null(rng: &mut StdRng) -> String {
    if rng.random_range(0..4) == 0 { "NULL".to_owned() } else { text(rng) }
}

fn ascii(rng: &mut StdRng) -> String {
    let texts = ["a", "A", "b", "B ", "b", "ab", "aB", "ac", "abc", "z", ""];
    format!("'{}'", texts[rng.random_range(0..texts.len())])
}

fn number(rng: &mut StdRng) -> String {
    rng.random_range(0..12).to_string()
}

fn real(rng: &mut StdRng) -> String {
    ["0e0", "0.1e0", "1.5e0", "1.25e0", "NULL", "1e300", "3e0"][rng.random_range(0..7)].to_owned()
}

fn moment(rng: &mut StdRng) -> String {
    format!("'2024-01-01 00:00:00.{:03}'", rng.random_range(0..10) * 100)
}

const TABLES: [Keyed; 12] = [
    Keyed {
        name: "prefix",
        column: "VARCHAR(20) COLLATE utf8mb4_bin, UNIQUE KEY (u(2))",
        values: text,
    },
    Keyed {
        name: "prefix_ci",
        column: "TEXT COLLATE utf8mb4_general_ci, UNIQUE KEY (u(3))",
        values: text_or_null,
    },
    Keyed {
        name: "general_ci",
        column: "VARCHAR(20) COLLATE utf8mb4_general_ci, UNIQUE KEY (u)",
        values: text,
    },
    Keyed {
        name: "unicode_ci",
        column: "VARCHAR(20) COLLATE utf8mb4_unicode_ci NULL, UNIQUE KEY (u)",
        values: text_or_null,
    },
    Keyed {
        name: "pad_bin",
        column: "VARCHAR(20) COLLATE utf8mb4_bin, UNIQUE KEY (u)",
        values: text,
    },
    Keyed {
        name: "fixed",
        column: "CHAR(8) COLLATE utf8mb4_unicode_520_ci, UNIQUE KEY (u)",
        values: text,
    },
    Keyed {
        name: "latin",
        column: "VARCHAR(9) CHARACTER SET latin1 COLLATE latin1_swedish_ci, UNIQUE KEY (u)",
        values: ascii,
    },
    Keyed { name: "bytes", column: "VARBINARY(9), UNIQUE KEY (u)", values: ascii },
    Keyed { name: "price", column: "DECIMAL(9,2), UNIQUE KEY (u)", values: number },
    Keyed { name: "reals", column: "DOUBLE NULL, UNIQUE KEY (u)", values: real },
    Keyed { name: "moments", column: "DATETIME(3), UNIQUE KEY (u)", values: moment },
    // the second part of the key matters only if the first part is equal
    Keyed {
        name: "pair",
        column: "VARCHAR(9) COLLATE utf8mb4_general_ci NULL, UNIQUE KEY (u, n), UNIQUE KEY (n, u)",
        values: text_or_null,
    },
];

/// Executes a statement. If it would create a duplicate key, the source rejects it, which is part
/// of the test.
async fn may_collide(conn: &mut mysql_async::Conn, sql: &str) -> Result<()> {
    match conn.query_drop(sql).await {
        Err(mysql_async::Error::Server(error)) if error.code == 1062 => Ok(()),
        done => Ok(done?),
    }
}

async fn one_statement(conn: &mut mysql_async::Conn, rng: &mut StdRng) -> Result<()> {
    let table = &TABLES[rng.random_range(0..TABLES.len())];
    let name = table.name;
    let id = rng.random_range(0..16);
    let other = rng.random_range(0..16);

    let value = (table.values)(rng);
    let n = rng.random_range(0..3);
    let sql = match rng.random_range(0..10) {
        0..=3 => format!("INSERT INTO {name} VALUES ({id}, {n}, {value})"),
        4 | 5 => format!("UPDATE {name} SET u = {value}, n = {n} WHERE id = {id}"),
        6 => format!("UPDATE {name} SET id = {other} WHERE id = {id}"),
        7 => format!("DELETE FROM {name} WHERE id = {id}"),
        8 => format!("REPLACE INTO {name} VALUES ({id}, {n}, {value})"),
        // many rows move at once, beginning with the last one
        _ => format!("UPDATE {name} SET id = id + 1 WHERE id >= {id} ORDER BY id DESC"),
    };

    may_collide(conn, &sql).await
}

async fn random_transactions(pair: &Pair, seed: u64, n: usize) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut conn = pair.source.session().await?;
    conn.query_drop("USE app").await?;

    for _ in 0..n {
        let n_statements = if rng.random_range(0..3) == 0 { rng.random_range(2..6) } else { 1 };
        conn.query_drop("BEGIN").await?;
        for _ in 0..n_statements {
            one_statement(&mut conn, &mut rng).await?;
        }
        conn.query_drop("COMMIT").await?;
    }

    conn.disconnect().await?;

    Ok(())
}

/// Starts on a backlog, and blocks the target's tables until several appliers have a batch at the
/// same time. A single applier would keep any order, so the test would prove nothing about
/// conflicts.
async fn begin_in_parallel(pair: &Pair) -> Result<Run> {
    let mut lock = pair.target.session().await?;
    let tables: Vec<String> = lock.query("SHOW TABLES FROM app").await?;
    lock.query_drop(format!("LOCK TABLES app.{} READ", tables.join(" READ, app."))).await?;

    let run = pair.begin().await?;
    run.until("appliers run in parallel", |view| view.n_appliers_busy > 1).await?;
    lock.disconnect().await?;

    Ok(run)
}

async fn unique_keys_of_every_kind_keep_their_order(mut pair: Pair) -> Result<()> {
    pair.syncer = "worker-count: 8, batch: 40".to_owned();
    let run = pair.begin().await?;
    let mut creates = vec!["CREATE DATABASE app".to_owned()];
    for Keyed { name, column, .. } in &TABLES {
        creates.push(format!("CREATE TABLE app.{name} (id INT PRIMARY KEY, n INT, u {column})"));
    }

    pair.on_source(&creates.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    random_transactions(&pair, 1, 300).await?;
    pair.settle_same(&run, &["app"]).await?;
    run.drain().await?;

    // a backlog, so that batches are full and all appliers have connections
    random_transactions(&pair, 2, 3000).await?;
    let run = begin_in_parallel(&pair).await?;
    pair.settle_same(&run, &["app"]).await?;

    run.drain().await
}

on_pairs!(unique_keys_of_every_kind_keep_their_order:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
    mariadb_to_mysql_by_position = (MariaDb, MySql, false),
    mysql_to_mariadb = (MySql, MariaDb, true),
);

/// MySQL's own collation does not ignore spaces at the end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn collations_of_mysql_8_keep_their_order() -> Result<()> {
    let mut pair = Pair::start(ServerKind::MySql, ServerKind::MySql, true).await?;
    pair.syncer = "worker-count: 8, batch: 40".to_owned();

    let run = pair.begin().await?;
    let mut creates = vec!["CREATE DATABASE app".to_owned(), "USE app".to_owned()];
    let collations = [
        "utf8mb4_0900_ai_ci",
        "utf8mb4_0900_as_ci",
        "utf8mb4_0900_as_cs",
        "utf8mb4_0900_bin",
        "utf8mb4_de_pb_0900_ai_ci",
    ];
    for (at, collation) in collations.iter().enumerate() {
        creates.push(format!(
            "CREATE TABLE c{at} (id INT PRIMARY KEY, u VARCHAR(20) COLLATE {collation}, \
             UNIQUE KEY (u))"
        ));
    }

    pair.on_source(&creates.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    pair.settle(&run).await?;
    run.drain().await?;

    let mut rng = StdRng::seed_from_u64(3);
    let mut conn = pair.source.session().await?;
    conn.query_drop("USE app").await?;

    for _ in 0..1500 {
        let table = rng.random_range(0..collations.len());
        let id = rng.random_range(0..16);
        let value = text(&mut rng);
        let sql = match rng.random_range(0..3) {
            0 => format!("INSERT INTO c{table} VALUES ({id}, {value})"),
            1 => format!("UPDATE c{table} SET u = {value} WHERE id = {id}"),
            _ => format!("DELETE FROM c{table} WHERE id = {id}"),
        };
        may_collide(&mut conn, &sql).await?;
    }

    conn.disconnect().await?;
    let run = begin_in_parallel(&pair).await?;
    pair.settle_same(&run, &["app"]).await?;

    run.drain().await
}

/// The table gets a binary default collation, but the existing column keeps the default collation
/// of its character set. Then MySQL shows the column without a collation.
async fn a_column_older_than_its_tables_collation_keeps_its_order(mut pair: Pair) -> Result<()> {
    pair.syncer = "worker-count: 8, batch: 10".to_owned();
    let run = pair.begin().await?;

    pair.on_source(&[
        "CREATE DATABASE app",
        "CREATE TABLE app.t (k VARCHAR(20) PRIMARY KEY, n INT) DEFAULT CHARSET=latin1",
        "ALTER TABLE app.t COLLATE latin1_bin",
    ])
    .await?;
    pair.settle(&run).await?;
    run.drain().await?;

    let mut rng = StdRng::seed_from_u64(4);
    let mut conn = pair.source.session().await?;
    conn.query_drop("USE app").await?;

    for n in 0..1500 {
        let k = ascii(&mut rng);
        let sql = match rng.random_range(0..3) {
            0 => format!("INSERT INTO t VALUES ({k}, {n})"),
            1 => format!("UPDATE t SET k = {k}, n = {n} WHERE k = {}", ascii(&mut rng)),
            _ => format!("DELETE FROM t WHERE k = {k}"),
        };
        may_collide(&mut conn, &sql).await?;
    }

    conn.disconnect().await?;
    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;

    run.drain().await
}

on_pairs!(a_column_older_than_its_tables_collation_keeps_its_order:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

async fn swaps_and_chains_keep_their_order(mut pair: Pair) -> Result<()> {
    pair.syncer = "worker-count: 8, batch: 30".to_owned();
    let run = pair.begin().await?;
    pair.on_source(&[
        "CREATE DATABASE app",
        "CREATE TABLE app.t (id INT PRIMARY KEY, u INT NULL, w VARCHAR(9) NULL, \
             UNIQUE KEY (u), UNIQUE KEY (w))",
        "INSERT INTO app.t SELECT n, n, CONCAT('w', n) FROM (SELECT a.n + 5 * b.n AS n \
             FROM (SELECT 0 n UNION SELECT 1 UNION SELECT 2 UNION SELECT 3 UNION SELECT 4) a, \
             (SELECT 0 n UNION SELECT 1 UNION SELECT 2 UNION SELECT 3) b) q",
    ])
    .await?;

    pair.settle(&run).await?;
    run.drain().await?;

    let mut statements = vec!["USE app".to_owned()];
    for n in 0..400 {
        let a = n % 20;
        let b = (n * 7 + 3) % 20;
        let c = (n * 3 + 11) % 20;
        if a == b || b == c || a == c {
            continue;
        }

        let moves = match n % 4 {
            // two rows exchange a unique value, with NULL as an intermediate step
            0 => vec![
                format!(
                    "SET @x = (SELECT u FROM t WHERE id = {a}), @y = \
                     (SELECT u FROM t WHERE id = {b})"
                ),
                format!("UPDATE t SET u = NULL WHERE id = {a}"),
                format!("UPDATE t SET u = @x WHERE id = {b}"),
                format!("UPDATE t SET u = @y WHERE id = {a}"),
            ],
            // three rows exchange their values of the other key
            1 => vec![
                format!(
                    "SET @x = (SELECT w FROM t WHERE id = {a}), @y = \
                     (SELECT w FROM t WHERE id = {b}), @z = (SELECT w FROM t WHERE id = {c})"
                ),
                format!("UPDATE t SET w = NULL WHERE id = {a}"),
                format!("UPDATE t SET w = @x WHERE id = {b}"),
                format!("UPDATE t SET w = @y WHERE id = {c}"),
                format!("UPDATE t SET w = @z WHERE id = {a}"),
            ],
            // two rows exchange their primary keys
            2 => vec![
                format!("UPDATE t SET id = -1 WHERE id = {a}"),
                format!("UPDATE t SET id = {a} WHERE id = {b}"),
                format!("UPDATE t SET id = {b} WHERE id = -1"),
            ],
            // a row is deleted, and another one gets its values
            _ => vec![
                format!(
                    "SET @x = (SELECT u FROM t WHERE id = {a}), @y = \
                     (SELECT w FROM t WHERE id = {a})"
                ),
                format!("DELETE FROM t WHERE id = {a}"),
                format!("INSERT INTO t VALUES (100 + {a}, @x, @y)"),
                format!("UPDATE t SET id = {a} WHERE id = 100 + {a}"),
            ],
        };

        // in one transaction, or each step in its own
        let as_one = n % 3 != 0;
        statements.extend(as_one.then(|| "BEGIN".to_owned()));
        statements.extend(moves);
        statements.extend(as_one.then(|| "COMMIT".to_owned()));
    }

    pair.on_source(&statements.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;

    run.drain().await
}

on_pairs!(swaps_and_chains_keep_their_order:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

const MERGED: &str = "
routes:
  r: {schema-pattern: \"shard_*\", table-pattern: \"t*\", target-schema: app, target-table: t}
";

async fn shards(pair: &Pair) -> Result<()> {
    pair.on_source(&[
        "CREATE DATABASE shard_1",
        "CREATE DATABASE shard_2",
        "CREATE TABLE shard_1.t1 (id INT PRIMARY KEY, v INT)",
        "CREATE TABLE shard_2.t2 (id INT PRIMARY KEY, v INT)",
    ])
    .await?;
    pair.on_target(&["CREATE DATABASE app", "CREATE TABLE app.t (id INT PRIMARY KEY, v INT)"]).await
}

/// In safe mode, the later change wins, in the order of the source, from whichever shard it comes.
async fn colliding_shards_in_safe_mode_let_the_later_change_win(mut pair: Pair) -> Result<()> {
    pair.instance = "route-rules: [r]".to_owned();
    pair.sections = MERGED.to_owned();
    pair.syncer = "worker-count: 8, batch: 20, safe-mode: true".to_owned();
    shards(&pair).await?;

    let run = pair.begin().await?;
    run.drain().await?;

    let mut rng = StdRng::seed_from_u64(5);
    let mut merged: BTreeMap<u64, u64> = BTreeMap::new();
    let mut shards: [BTreeMap<u64, u64>; 2] = Default::default();
    let mut statements = Vec::new();

    for n in 0..1500_u64 {
        let shard = rng.random_range(0..2);
        let table = ["shard_1.t1", "shard_2.t2"][shard];
        let id = rng.random_range(0..20_u64);
        match shards[shard].entry(id) {
            Entry::Vacant(new) => {
                statements.push(format!("INSERT INTO {table} VALUES ({id}, {n})"));
                new.insert(n);
                merged.insert(id, n);
            }
            Entry::Occupied(old) if rng.random_range(0..3) == 0 => {
                statements.push(format!("DELETE FROM {table} WHERE id = {id}"));
                old.remove();
                merged.remove(&id);
            }
            Entry::Occupied(mut old) => {
                statements.push(format!("UPDATE {table} SET v = {n} WHERE id = {id}"));
                old.insert(n);
                merged.insert(id, n);
            }
        }
    }

    pair.on_source(&statements.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    let run = pair.begin().await?;
    pair.settle(&run).await?;

    let mut conn = pair.target.session().await?;
    let found: Vec<(u64, u64)> = conn.query("SELECT id, v FROM app.t ORDER BY id").await?;
    conn.disconnect().await?;
    ensure!(
        found == merged.iter().map(|(id, v)| (*id, *v)).collect::<Vec<_>>(),
        "{found:?}, not {merged:?}"
    );

    run.drain().await
}

on_pairs!(colliding_shards_in_safe_mode_let_the_later_change_win:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

/// Without safe mode, a conflict between shards stops the task with the target's error. Nothing
/// else is lost.
async fn colliding_shards_stop_with_the_duplicate_key(mut pair: Pair) -> Result<()> {
    pair.instance = "route-rules: [r]".to_owned();
    pair.sections = MERGED.to_owned();
    shards(&pair).await?;

    let run = pair.begin().await?;
    pair.on_source(&["INSERT INTO shard_1.t1 VALUES (1, 1), (2, 2)"]).await?;
    pair.settle(&run).await?;

    // In one batch with the next row, it would be rolled back with it.
    pair.on_source(&["INSERT INTO shard_2.t2 VALUES (3, 3)"]).await?;
    pair.settle(&run).await?;
    pair.on_source(&["INSERT INTO shard_2.t2 VALUES (1, 10)"]).await?;

    let failure = run.failure().await?;
    let report = format!("{:?}", failure.report);
    ensure!(
        report.contains("Duplicate entry") && !failure.report.workaround.is_empty(),
        "{report}"
    );
    ensure!(
        pair.number_on_target("SELECT SUM(v) FROM app.t").await? == 6,
        "what came before is there"
    );

    // the workaround: with safe mode, the later change wins
    pair.syncer = "worker-count: 4, safe-mode: true".to_owned();
    let run = pair.begin().await?;
    pair.settle(&run).await?;
    ensure!(pair.number_on_target("SELECT SUM(v) FROM app.t").await? == 15);

    run.drain().await
}

on_pairs!(colliding_shards_stop_with_the_duplicate_key:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

/// The keys of the target decide which changes conflict. It may have other unique keys, none, more
/// columns, or another order of columns.
async fn targets_with_other_keys_and_more_columns_are_served(mut pair: Pair) -> Result<()> {
    pair.syncer = "worker-count: 8, batch: 30".to_owned();
    let run = pair.begin().await?;
    pair.on_target(&[
        "CREATE DATABASE app",
        "CREATE TABLE app.more_keys (id INT PRIMARY KEY, u INT NULL, s VARCHAR(9) COLLATE \
             utf8mb4_general_ci NULL, UNIQUE KEY (u), UNIQUE KEY (s, u), KEY (s))",
        "CREATE TABLE app.fewer_keys (id INT NOT NULL, u INT NULL, \
             s VARCHAR(9) NULL, KEY (id))",
        "CREATE TABLE app.other_key (u INT NOT NULL, s VARCHAR(9) NULL, id INT NOT NULL, \
             PRIMARY KEY (u))",
        "CREATE TABLE app.more_columns (more INT NOT NULL DEFAULT 7, s VARCHAR(9) NULL, \
             id INT PRIMARY KEY AUTO_INCREMENT, u INT NULL, made TIMESTAMP NULL DEFAULT \
             CURRENT_TIMESTAMP, twice INT GENERATED ALWAYS AS (u * 2) STORED, UNIQUE KEY (u))",
    ])
    .await?;

    pair.on_source(&[
        "CREATE DATABASE IF NOT EXISTS app",
        "CREATE TABLE app.more_keys (id INT PRIMARY KEY, u INT NULL, s VARCHAR(9) NULL)",
        "CREATE TABLE app.fewer_keys (id INT PRIMARY KEY, u INT NULL, s VARCHAR(9) NULL, \
             UNIQUE KEY (u))",
        "CREATE TABLE app.other_key (id INT PRIMARY KEY, u INT NOT NULL, s VARCHAR(9) NULL, \
             UNIQUE KEY (u))",
        "CREATE TABLE app.more_columns (id INT PRIMARY KEY, u INT NULL, s VARCHAR(9) NULL)",
    ])
    .await?;

    pair.settle(&run).await?;
    run.drain().await?;

    let mut statements = vec!["USE app".to_owned()];
    let mut rng = StdRng::seed_from_u64(9);
    for table in ["more_keys", "fewer_keys", "other_key", "more_columns"] {
        for id in 0..12 {
            statements.push(format!("INSERT INTO {table} VALUES ({id}, {}, 's{id}')", id + 100));
        }

        for n in 0..200 {
            let a = rng.random_range(0..12);
            let b = rng.random_range(0..12);
            match n % 4 {
                // a value that is unique in the target moves to another row
                0 | 1 if a != b => statements.extend([
                    "BEGIN".to_owned(),
                    format!(
                        "SET @x = (SELECT u FROM {table} WHERE id = {a}), @y = \
                         (SELECT u FROM {table} WHERE id = {b})"
                    ),
                    format!("UPDATE {table} SET u = 1000 + {n} WHERE id = {a}"),
                    format!("UPDATE {table} SET u = @x WHERE id = {b}"),
                    format!("UPDATE {table} SET u = @y WHERE id = {a}"),
                    "COMMIT".to_owned(),
                ]),
                2 => statements.extend([
                    format!("SET @x = (SELECT u FROM {table} WHERE id = {a})"),
                    format!("DELETE FROM {table} WHERE id = {a}"),
                    format!("INSERT INTO {table} VALUES ({a}, @x, 'n{n}')"),
                ]),
                _ => statements.push(format!("UPDATE {table} SET s = 'v{n}' WHERE id = {a}")),
            }
        }
    }

    pair.on_source(&statements.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;

    let filled = "SELECT COUNT(*) FROM app.more_columns WHERE more = 7 AND made IS NOT NULL \
                  AND (u IS NULL OR twice = u * 2)";
    ensure!(
        pair.number_on_target(filled).await? == 12,
        "columns of the target alone have their defaults"
    );

    // an update keeps the values of columns that only the target has
    pair.on_target(&["UPDATE app.more_columns SET more = 8"]).await?;
    pair.on_source(&[
        "UPDATE app.more_columns SET s = CONCAT(s, '.') WHERE id < 6",
        "UPDATE app.more_columns SET u = u + 5000",
    ])
    .await?;
    pair.settle_same(&run, &["app"]).await?;
    ensure!(
        pair.number_on_target("SELECT COUNT(*) FROM app.more_columns WHERE more = 8").await? == 12
    );

    run.drain().await
}

on_pairs!(targets_with_other_keys_and_more_columns_are_served:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

/// If the target has fewer columns, the task stops with a code and a workaround. After the
/// workaround it continues, and nothing is lost.
async fn a_target_with_fewer_columns_is_refused_with_a_workaround(pair: Pair) -> Result<()> {
    pair.on_target(&["CREATE DATABASE app", "CREATE TABLE app.t (id INT PRIMARY KEY)"]).await?;
    let run = pair.begin().await?;
    pair.on_source(&[
        "CREATE DATABASE IF NOT EXISTS app",
        "CREATE TABLE app.t (id INT PRIMARY KEY, v INT)",
        "CREATE TABLE app.other (id INT PRIMARY KEY)",
        "INSERT INTO app.other VALUES (1)",
        "INSERT INTO app.t VALUES (1, 1)",
    ])
    .await?;

    let failure = run.failure().await?;
    ensure!(
        failure.report.code == 36027 && failure.report.workaround.contains("resume"),
        "{:?}",
        failure.report
    );
    ensure!(
        pair.number_on_target("SELECT COUNT(*) FROM app.other").await? == 1,
        "what came before is there"
    );

    pair.on_target(&["ALTER TABLE app.t ADD COLUMN v INT"]).await?;
    pair.on_source(&["INSERT INTO app.t VALUES (2, 2)"]).await?;
    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;

    // the target has a column without a default value, for which the source has no value
    pair.on_target(&["ALTER TABLE app.t ADD COLUMN must INT NOT NULL"]).await?;
    pair.on_source(&["INSERT INTO app.t VALUES (3, 3)"]).await?;

    let failure = run.failure().await?;
    let text = format!("{:?}", failure.report);
    ensure!(text.contains("must") && !failure.report.workaround.is_empty(), "{text}");

    pair.on_target(&["ALTER TABLE app.t ALTER COLUMN must SET DEFAULT 1"]).await?;
    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;

    run.drain().await
}

on_pairs!(a_target_with_fewer_columns_is_refused_with_a_workaround:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

const FK_GROUP: [&str; 6] = [
    "CREATE DATABASE app",
    "CREATE TABLE app.a (id INT PRIMARY KEY, u INT UNIQUE)",
    "CREATE TABLE app.b (id INT PRIMARY KEY, a INT NULL, u INT UNIQUE, \
     FOREIGN KEY (a) REFERENCES app.a (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "CREATE TABLE app.c (id INT PRIMARY KEY, b INT NULL, u INT UNIQUE, \
     FOREIGN KEY (b) REFERENCES app.b (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "CREATE TABLE app.d (id INT PRIMARY KEY, b INT NULL, u INT UNIQUE, \
     FOREIGN KEY (b) REFERENCES app.b (id) ON DELETE SET NULL ON UPDATE SET NULL)",
    "INSERT INTO app.a VALUES (1, 1)",
];

/// The number of kinds of statements in [`a_fk_group_quarrels`]. The last kind changes a row's
/// primary key.
const ALL_KINDS: u32 = 6;
const WITHOUT_NEW_KEYS: u32 = 5;

/// Parents are deleted, get other keys and are inserted again, with all effects on their children.
async fn a_fk_group_quarrels(pair: &Pair, seed: u64, n: usize, n_kinds: u32) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut conn = pair.source.session().await?;
    conn.query_drop("USE app").await?;

    for _ in 0..n {
        let table = ["a", "b", "c", "d"][rng.random_range(0..4)];
        let id = rng.random_range(0..9);
        let other = rng.random_range(0..9);
        let u = rng.random_range(0..12);
        let sql = match (rng.random_range(0..n_kinds), table) {
            (0..=2, "a") => format!("INSERT INTO a VALUES ({id}, {u})"),
            (0..=2, _) => format!("INSERT INTO {table} VALUES ({id}, {other}, {u})"),
            (3, _) => format!("UPDATE {table} SET u = {u} WHERE id = {id}"),
            (4, _) => format!("DELETE FROM {table} WHERE id = {id}"),
            _ => format!("UPDATE {table} SET id = {other} WHERE id = {id}"),
        };

        match conn.query_drop(&sql).await {
            // the source refuses it because of a duplicate key or a missing parent
            Err(mysql_async::Error::Server(error))
                if [1062, 1451, 1452, 1761, 1762].contains(&error.code) => {}
            done => done?,
        }
    }

    conn.disconnect().await?;

    Ok(())
}

/// Most sources do not log what their foreign keys change. A target that checks foreign keys makes
/// the same changes.
async fn foreign_keys_act_in_a_target_that_checks_them(mut pair: Pair) -> Result<()> {
    pair.syncer = "worker-count: 8".to_owned();
    let run = pair.begin().await?;
    pair.on_source(&FK_GROUP).await?;

    // if the target does not check foreign keys, replication makes these changes
    a_fk_group_quarrels(&pair, 0, 400, ALL_KINDS).await?;
    pair.settle_same(&run, &["app"]).await.context("without checks")?;
    run.drain().await?;
    pair.session = "foreign_key_checks: 1".to_owned();

    let run = pair.begin().await?;
    a_fk_group_quarrels(&pair, 1, 400, ALL_KINDS).await?;
    pair.settle_same(&run, &["app"]).await.context("with checks")?;
    run.drain().await?;

    // a backlog, so that many changes share a transaction
    a_fk_group_quarrels(&pair, 2, 2000, ALL_KINDS).await?;
    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await.context("a backlog")?;
    run.drain().await?;

    // in safe mode, a parent is replaced without deleting its children, and a new value of its own
    // key does not change them
    pair.syncer = "worker-count: 8, safe-mode: true".to_owned();
    a_fk_group_quarrels(&pair, 3, 1000, WITHOUT_NEW_KEYS).await?;
    pair.on_source(&[
        "INSERT INTO app.a (id) VALUES (20), (21)",
        "INSERT INTO app.b (id, a) VALUES (22, 21)",
        "INSERT INTO app.c (id, b) VALUES (23, 22)",
    ])
    .await?;

    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await.context("safe mode")?;

    // the last DELETE must not share a statement with the first one: it removes a grandchild that
    // is inserted between them
    pair.on_source(&[
        "BEGIN",
        "DELETE FROM app.a WHERE id = 20",
        "INSERT INTO app.c (id, b) VALUES (24, 22)",
        "DELETE FROM app.a WHERE id = 21",
        "COMMIT",
    ])
    .await?;

    pair.settle_same(&run, &["app"]).await.context("a grandchild in safe mode")?;
    run.drain().await
}

/// The full copy writes children before their parents.
async fn a_fk_group_is_copied_to_a_target_that_checks_foreign_keys(mut pair: Pair) -> Result<()> {
    pair.on_source(&FK_GROUP).await?;

    // in the order of names, the child comes first
    pair.on_source(&[
        "CREATE TABLE app.z (id INT PRIMARY KEY)",
        "CREATE TABLE app.`0` (id INT PRIMARY KEY, z INT, FOREIGN KEY (z) \
             REFERENCES app.z (id) ON DELETE CASCADE)",
        "INSERT INTO app.z VALUES (1), (2)",
        "INSERT INTO app.`0` VALUES (1, 1), (2, 2)",
    ])
    .await?;

    a_fk_group_quarrels(&pair, 4, 400, ALL_KINDS).await?;
    pair.mode = "all";
    pair.syncer = "worker-count: 8".to_owned();
    pair.session = "foreign_key_checks: 1".to_owned();

    let run = pair.begin().await?;
    a_fk_group_quarrels(&pair, 5, 400, ALL_KINDS).await?;
    pair.settle_same(&run, &["app"]).await?;

    run.drain().await
}

/// MySQL 9.6 and later log what their foreign keys change, unless they leave this to InnoDB.
async fn left_to_innodb() -> Result<Pair> {
    let options = ServerOptions::default().with("--loose-innodb-native-foreign-keys=ON");
    Pair::start_with(ServerKind::MySql, options, ServerKind::MySql).await
}

mod foreign_keys_that_act {
    use super::{Pair, Result, ServerKind};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn mariadb_to_mariadb() -> Result<()> {
        let pair = Pair::start(ServerKind::MariaDb, ServerKind::MariaDb, true).await?;
        super::foreign_keys_act_in_a_target_that_checks_them(pair).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn mysql_to_mysql() -> Result<()> {
        super::foreign_keys_act_in_a_target_that_checks_them(super::left_to_innodb().await?).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn mariadb_to_mariadb_with_a_copy() -> Result<()> {
        let pair = Pair::start(ServerKind::MariaDb, ServerKind::MariaDb, true).await?;
        super::a_fk_group_is_copied_to_a_target_that_checks_foreign_keys(pair).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn mysql_to_mysql_with_a_copy() -> Result<()> {
        super::a_fk_group_is_copied_to_a_target_that_checks_foreign_keys(
            super::left_to_innodb().await?,
        )
        .await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn mysql_9_that_logs_them_needs_nothing() -> Result<()> {
        let pair = Pair::start(dm_tests::Version::MYSQL_9_7, ServerKind::MySql, true).await?;
        let run = pair.begin().await?;
        pair.on_source(&super::FK_GROUP).await?;
        super::a_fk_group_quarrels(&pair, 6, 1000, super::ALL_KINDS).await?;
        pair.settle_same(&run, &["app"]).await?;
        run.drain().await
    }
}
