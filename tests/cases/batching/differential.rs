//! Random histories give the source's rows, whether they are applied in batches or row by row, and
//! both find the same diverged rows. `DM_SEED` chooses another history.

use std::{fmt::Write as _, sync::Arc};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Pair, Version};
use mysql_async::prelude::Queryable;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tempfile::NamedTempFile;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::differential::column::{Class, pick, value};

/// For each table, between two comparisons.
const N_STATEMENTS: usize = 10;

const PLAIN: &[(&str, Class)] = &[("TINYINT", Class::Integer)];
const NUMBERS: &[(&str, Class)] = &[
    ("BIGINT", Class::Integer),
    ("BIGINT UNSIGNED", Class::Integer),
    ("DECIMAL(65,30)", Class::Decimal),
    ("DECIMAL(21,0)", Class::Decimal),
    ("FLOAT", Class::Float),
    ("DOUBLE", Class::Float),
    ("BIT(33)", Class::Bit),
    ("YEAR", Class::Year),
    ("ENUM('2','1','a')", Class::Member),
    ("SET('2','1','a')", Class::Member),
];
const STRINGS: &[(&str, Class)] = &[
    ("DATE", Class::Date),
    ("TIME(3)", Class::Time),
    ("DATETIME(6)", Class::DateTime),
    ("TIMESTAMP(2) NULL ON UPDATE NOW(2)", Class::CommonTimestamp),
    ("CHAR(9)", Class::Text),
    ("VARCHAR(9) CHARSET latin1", Class::Text),
    ("VARCHAR(9) CHARSET gbk", Class::Text),
    ("TEXT", Class::Text),
    ("BINARY(20)", Class::Binary),
    ("BLOB", Class::Binary),
    ("JSON", Class::Json),
    ("GEOMETRY", Class::Geometry),
];
/// `VALUES(column)` would change their values.
const AWKWARD: &[(&str, Class)] = &[
    ("BIT(64)", Class::Bit),
    ("ENUM('2','1','')", Class::Member),
    ("SET('2','','a')", Class::Member),
];

/// Its name, the type of `s` followed by the keys, and further columns. Each table also has the
/// integers `a`, `u` and `v`.
type Table = (&'static str, &'static str, &'static [(&'static str, Class)]);

const TABLES: [Table; 16] = [
    ("one_key", "VARCHAR(9), PRIMARY KEY (a)", PLAIN),
    ("numbers", "VARCHAR(9), PRIMARY KEY (a), UNIQUE (u)", NUMBERS),
    ("strings", "VARCHAR(9), PRIMARY KEY (a), UNIQUE (u), UNIQUE (s)", STRINGS),
    ("awkward", "VARCHAR(9), PRIMARY KEY (a), UNIQUE (u)", AWKWARD),
    ("members", "VARCHAR(9), PRIMARY KEY (a)", &[AWKWARD[1], AWKWARD[2]]),
    ("composite", "VARCHAR(9), PRIMARY KEY (s, a), UNIQUE (u)", PLAIN),
    ("prefixed", "VARCHAR(9), PRIMARY KEY (s(3)), UNIQUE (u)", PLAIN),
    ("computed", "VARCHAR(9), g INT AS (-u), PRIMARY KEY (a), UNIQUE (g)", PLAIN),
    ("nullable", "VARCHAR(9), UNIQUE (u), UNIQUE (s, a)", PLAIN),
    ("substitute", "CHAR(9) COLLATE $ci, PRIMARY KEY (s)", PLAIN),
    ("substitutes", "CHAR(9) COLLATE $ci, PRIMARY KEY (a, s), UNIQUE (u)", PLAIN),
    ("cased", "CHAR(9) COLLATE $bin, f CHAR(9) AS (s) STORED UNIQUE, PRIMARY KEY (s)", PLAIN),
    ("keyless", "VARCHAR(9)", AWKWARD),
    ("keyless_numbers", "VARCHAR(9)", NUMBERS),
    ("keyless_strings", "VARCHAR(9)", STRINGS),
    ("indexed", "VARCHAR(9), KEY (s)", PLAIN),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// As for a target that checks foreign keys.
    RowByRow,
    Batches,
    /// The task may omit rows, so updates must not insert any.
    Filtered,
    Safe,
}

struct Case {
    pair: Pair,
    log: NamedTempFile,
}

impl Case {
    async fn create_tables(&self) -> Result<()> {
        let mut sql = "CREATE DATABASE app COLLATE utf8mb4_general_ci; USE app;".to_owned();
        for (name, keys, columns) in TABLES {
            write!(sql, "CREATE TABLE {name} (a INT, u INT, v INT, s {keys}")?;
            for (at, (kind, class)) in columns.iter().enumerate() {
                write!(sql, ", {} {kind}", column_name(at, *class))?;
            }
            sql.push_str(");");
        }

        self.pair.begin().await?.drain().await?;
        let sql = sql.replace("$ci", "latin1_swedish_ci").replace("$bin", "utf8mb4_bin");
        self.replicate(&sql).await?;

        // The target's collation merges keys that the source distinguishes.
        for (name, keys, _) in TABLES.iter().filter(|(_, keys, _)| keys.contains('$')) {
            let keys = keys.replace("COLLATE $ci", "").replace("COLLATE $bin", "");
            let columns = format!("a INT, u INT, v INT, s {keys}, c0 TINYINT");
            let sql = format!("USE app; DROP TABLE {name}; CREATE TABLE {name} ({columns})");
            self.pair.on_target(&sql.split(';').collect::<Vec<_>>()).await?;
        }

        Ok(())
    }

    /// Writes a backlog and applies it. Returns the number of diverged rows.
    async fn replicate(&self, script: &str) -> Result<u64> {
        let mut conn = self.pair.source.session().await?;
        conn.query_drop("SET sql_mode = 'ALLOW_INVALID_DATES'").await?;
        for sql in script.split_terminator(';') {
            match conn.query_drop(sql).await {
                // Random values may be duplicates, or NULL in a primary key.
                Err(mysql_async::Error::Server(error)) if matches!(error.code, 1062 | 1048) => {}
                other => other.with_context(|| sql.to_owned())?,
            }
        }

        let run = self.pair.begin().await?;
        self.pair.settle(&run).await?;
        let n_diverged = run.view().counts.n_rows_diverged;
        run.drain().await?;

        Ok(n_diverged)
    }

    async fn clear(&self) -> Result<()> {
        let script = for_each_table("DELETE FROM $t;");
        let deletes: Vec<_> = script.split_terminator(';').collect();
        self.pair.on_source(&[&["SET sql_log_bin = 0"], &deletes[..]].concat()).await?;
        self.pair.on_target(&deletes).await
    }

    /// A refused batch is repeated row by row, which would hide a fault in its statements.
    fn refusals(&self) -> Result<Vec<String>> {
        let log = std::fs::read_to_string(&self.log)?;
        Ok(log.lines().filter(|line| line.contains("refused a batch")).map(From::from).collect())
    }

    async fn check(&mut self, mode: Mode, seed: u64) -> Result<()> {
        let condition = if mode == Mode::Filtered { "a > 0" } else { "" };
        self.pair.instance = format!("mydumper: {{where: '{condition}'}}");
        self.pair.session = format!("foreign_key_checks: {}", u8::from(mode == Mode::RowByRow));
        self.pair.syncer = format!("worker-count: 4, safe-mode: {}", mode == Mode::Safe);

        let known = self.refusals()?.len();
        self.histories_arrive(seed).await?;
        if mode != Mode::Safe {
            self.missing_rows_are_counted(mode).await?;
        }
        ensure!(self.refusals()?.len() == known, "{:#?}", &self.refusals()?[known..]);

        if mode != Mode::Safe {
            self.other_rows_stay().await?;
            ensure!((self.refusals()?.len() > known) == (mode == Mode::Batches));
        }

        Ok(())
    }

    async fn histories_arrive(&self, seed: u64) -> Result<()> {
        let rng = &mut StdRng::seed_from_u64(seed);
        self.clear().await?;
        self.replicate(&TABLES.map(|table| insert(rng, table, 40)).concat()).await?;

        // Later changes would overwrite a wrong value, so the rows are compared in between.
        for _ in 0..4 {
            let mut script = String::new();
            for table in TABLES {
                script.push_str("BEGIN;");
                script.extend((0..N_STATEMENTS).map(|_| statement(rng, table)));
                script.push_str("COMMIT;");
            }

            let n_diverged = self.replicate(&script).await?;
            self.pair.same(&["app"]).await?;
            ensure!(n_diverged == 0, "{n_diverged} rows diverged");
        }

        Ok(())
    }

    async fn missing_rows_are_counted(&self, mode: Mode) -> Result<()> {
        let rows: Vec<_> = (10..22).map(|id| format!("({id}, {id}, 0, 'k{id}')")).collect();
        let fill = format!(
            "SET sql_log_bin = 0; INSERT INTO $t (a, u, v, s) VALUES {};\
             SET sql_log_bin = 1; INSERT INTO $t (a, u, v, s) VALUES {};",
            rows[..3].join(","),
            rows[3..].join(",")
        );

        for change in
            ["UPDATE $t SET v = 1;", "UPDATE $t SET a = -a, u = -u, s = a;", "DELETE FROM $t;"]
        {
            self.clear().await?;
            self.replicate(&for_each_table(&fill)).await?;
            let n_diverged = self.replicate(&for_each_table(change)).await?;
            ensure!(n_diverged == 3 * TABLES.len() as u64, "{change} {n_diverged} rows diverged");

            if mode != Mode::Batches {
                for (name, ..) in TABLES {
                    let sql = format!("SELECT COUNT(*) FROM app.{name} WHERE ABS(a) < 13");
                    ensure!(self.pair.number_on_target(&sql).await? == 0, "{change} {sql}");
                }
            }
        }

        Ok(())
    }

    /// The target lacks the changed rows, but another row has one of their unique values.
    async fn other_rows_stay(&self) -> Result<()> {
        self.clear().await?;
        for (name, other) in [
            ("numbers", "(9, 1, 7, 'z')"),
            ("substitute", "(1, 9, 7, 'bär')"),
            ("substitutes", "(1, 9, 7, 'bär')"),
            ("cased", "(1, 9, 7, 'BAR')"),
        ] {
            let insert = format!("INSERT INTO app.{name} (a, u, v, s) VALUES");
            let second = if name == "substitutes" { "bar" } else { "foo" };
            self.pair.on_target(&[&format!("{insert} {other}")]).await?;

            let update = format!(
                "SET sql_log_bin = 0; {insert} (1, 1, 0, 'bar'), (2, 2, 0, '{second}');\
                 SET sql_log_bin = 1; UPDATE app.{name} SET v = 1"
            );
            for change in [update, format!("DELETE FROM app.{name}")] {
                ensure!(self.replicate(&change).await? == 2, "{change}");
                let sum = format!("SELECT SUM(v) FROM app.{name}");
                ensure!(self.pair.number_on_target(&sum).await? == 7, "{change}");
            }
        }

        Ok(())
    }

    async fn added_column_keeps_its_values(&self) -> Result<()> {
        let pair = &self.pair;
        let run = pair.begin().await?;
        pair.on_source(&["INSERT INTO app.one_key (a) VALUES (1), (2), (3)"]).await?;
        pair.settle(&run).await?;

        let invisible = if pair.target.version() == Version::MYSQL_8_0 { "INVISIBLE" } else { "" };
        let add = format!("ALTER TABLE app.one_key ADD own INT {invisible}");
        pair.on_target(&[&add, "UPDATE app.one_key SET own = a"]).await?;
        pair.on_source(&["UPDATE app.one_key SET a = -a"]).await?;
        pair.settle(&run).await?;
        ensure!(pair.number_on_target("SELECT SUM(own = -a) FROM app.one_key").await? == 3);

        run.drain().await
    }
}

fn for_each_table(script: &str) -> String {
    TABLES.map(|(name, ..)| script.replace("$t", &format!("app.{name}"))).concat()
}

/// The comparison recognizes JSON by the column's name.
fn column_name(at: usize, class: Class) -> String {
    format!("{}{at}", if class == Class::Json { 'j' } else { 'c' })
}

/// Many of these are equal only by collation.
fn key_text(rng: &mut StdRng) -> String {
    let letter = pick(rng, &["e", "E", "é", "b", "B"]);
    format!("'{letter}{}{}'", rng.random_range(0..30), pick(rng, &["", "", " "]))
}

fn insert(rng: &mut StdRng, (name, _, columns): Table, n_rows: usize) -> String {
    let mut rows = Vec::new();
    for _ in 0..n_rows {
        let [a, u] = [60, 90].map(|limit| rng.random_range(0..limit));
        let mut row = vec![format!("IF({a} < 55, {a}, NULL), IF({u} < 70, {u}, NULL), 0")];
        row.push(key_text(rng));
        row.extend(columns.iter().map(|(_, class)| value(rng, *class)));
        rows.extend(vec![row.join(","); pick(rng, &[1, 1, 1, 3])]);
    }

    let names = columns.iter().enumerate().map(|(at, (_, class))| column_name(at, *class));
    let names = names.into_iter().collect::<Vec<_>>().join(",");
    format!("INSERT IGNORE INTO app.{name} (a, u, v, s, {names}) VALUES ({});", rows.join("),("))
}

fn statement(rng: &mut StdRng, table @ (name, _, columns): Table) -> String {
    let rows = format!("WHERE IFNULL(ABS(a), 0) % 4 = {}", rng.random_range(0..4));
    let update = format!("UPDATE app.{name} SET");
    let limit = rng.random_range(1..9);
    let at = rng.random_range(0..columns.len());
    let class = columns[at].1;

    match rng.random_range(0..12) {
        0 => insert(rng, table, 8),
        1 => format!("DELETE FROM app.{name} {rows} LIMIT {limit};"),
        2 => format!("{update} a = a + 4 {rows} ORDER BY a DESC;"),
        3 => format!("{update} u = u + 1 ORDER BY u DESC LIMIT 20;"),
        // Neighbours swap their values.
        4 => format!("{update} u = -1 - u WHERE u < 30; {update} u = (-1 - u) ^ 1 WHERE u < 0;"),
        5 => format!("{update} a = -1 - a WHERE a < 20; {update} a = (-1 - a) ^ 1 WHERE a < 0;"),
        6 => format!("{update} s = {}(s) {rows};", pick(rng, &["UPPER", "LOWER", "REVERSE"])),
        7 => format!("{update} u = IF(u IS NULL, a, NULL) {rows} LIMIT {limit};"),
        8 => format!("{update} s = {} {rows} LIMIT 1; COMMIT; BEGIN;", key_text(rng)),
        // TiDB ignores an update that only exchanges the member `''` and 0.
        9 => format!(
            "{update} v = v + 1, {} = {} {rows};",
            column_name(at, class),
            value(rng, class)
        ),
        _ => format!("{update} v = v + 1 {rows};"),
    }
}

/// The runtime must have one thread, so that the subtask's log is captured.
async fn batches_equal_single_statements(source: Version, target: Version) -> Result<()> {
    let seed = std::env::var("DM_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let log = NamedTempFile::new()?;
    let logger = tracing_subscriber::fmt().with_ansi(false).with_env_filter("warn");
    let _logging = logger.with_writer(Arc::new(log.reopen()?)).finish().set_default();

    let mut case = Case { pair: Pair::start(source, target, true).await?, log };
    case.create_tables().await?;
    for mode in [Mode::RowByRow, Mode::Safe, Mode::Filtered, Mode::Batches] {
        case.check(mode, seed).await.with_context(|| format!("{mode:?}, seed {seed}"))?;
    }

    case.added_column_keeps_its_values().await
}

#[tokio::test]
async fn into_mariadb() -> Result<()> {
    batches_equal_single_statements(Version::MARIADB_10_11, Version::MARIADB_10_11).await
}

#[tokio::test]
async fn into_mysql_5_7() -> Result<()> {
    batches_equal_single_statements(Version::MYSQL_5_7, Version::MYSQL_5_7).await
}

#[tokio::test]
async fn into_mysql_8() -> Result<()> {
    batches_equal_single_statements(Version::MYSQL_8_0, Version::MYSQL_8_4).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn into_tidb() -> Result<()> {
    batches_equal_single_statements(Version::MYSQL_8_0, Version::TIDB).await
}
