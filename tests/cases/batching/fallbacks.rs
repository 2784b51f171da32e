//! Rows without a key share their scans also when they are absent, in safe mode, or in unlike
//! shards. A row that the target has is never taken for absent.

use anyhow::{Result, ensure};
use dm_tests::{Pair, Version, subtask::Run};
use mysql_async::prelude::Queryable;

use super::keyless::{N_NOT_IN_TIDB, TYPES};

/// The rows of a log, numbered from 0.
const N_ROWS: u64 = 5_000;
/// Single statements need at least 80 scans for each change, and shared ones up to 4. The counters
/// also include the validator, which compares a table that has diverged.
const MAX_SCANS: u64 = 25;
const COLUMNS: &str = "n INT, s VARCHAR(2000)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn into_mysql() -> Result<()> {
    Box::pin(check(Version::MYSQL_8_0)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn into_mariadb() -> Result<()> {
    Box::pin(check(Version::MARIADB_10_11)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn into_tidb() -> Result<()> {
    Box::pin(check(Version::TIDB)).await
}

async fn check(target: Version) -> Result<()> {
    let mut pair = Pair::start(Version::MARIADB_10_11, target, true).await?;
    pair.set_validator("mode: none");
    let database = ["CREATE DATABASE app CHARSET utf8mb4 COLLATE utf8mb4_general_ci"];
    tokio::try_join!(pair.on_source(&database), pair.on_target(&database))?;

    let mut case = Case { pair, faults: Vec::new() };
    case.absent_rows().await?;
    case.every_type().await?;
    case.safe_mode().await?;
    case.foreign_key_checks().await?;
    case.refused_rows().await?;
    case.small_packets().await?;
    case.unlike_shards().await?;

    ensure!(case.faults.is_empty(), "too many scans:\n{}", case.faults.join("\n"));
    Ok(())
}

struct Case {
    pair: Pair,
    faults: Vec<String>,
}

impl Case {
    async fn absent_rows(&mut self) -> Result<()> {
        for (table, index) in [("app.plain", ""), ("app.indexed", ", KEY (s(9))")] {
            self.create_log(table, index).await?;
            self.pair.on_target(&[&format!("DELETE FROM {table} WHERE n < 1000")]).await?;
            let copies = format!("INSERT INTO {table} SELECT 4000, 'a' FROM app.seq_1_to_99");
            self.unlogged(&[&copies]).await?;

            let run = self.pair.begin().await?;
            for (change, n_diverged) in [
                // The target has one of these 100 copies.
                ("DELETE FROM @ WHERE n = 4000", 99),
                ("DELETE FROM @ WHERE n < 490 OR n >= 4990", 490),
                ("UPDATE @ SET s = 'b' WHERE n BETWEEN 900 AND 1099", 100),
                // Absent rows change twice, and rows that the batch writes are not absent.
                (
                    "UPDATE @ SET n = -n WHERE n < 600; INSERT INTO @ VALUES (-1, ''), (-2, ''); \
                     UPDATE @ SET n = 9000 WHERE n = -1; DELETE FROM @ WHERE n < 0",
                    220,
                ),
            ] {
                assert_eq!(self.apply(&run, &change.replace('@', table)).await?, n_diverged);
                self.expect_rows(&format!("{table} WHERE n >= 1000"), table).await?;
            }
            run.drain().await?;
        }

        Ok(())
    }

    /// The target stores `'007'` as 7, so no fingerprint matches, and only the conditions decide.
    async fn every_type(&mut self) -> Result<()> {
        let n_lacking = if self.pair.target.version() == Version::TIDB { N_NOT_IN_TIDB } else { 0 };
        let mut tables = Vec::new();
        for (at, (kind, values)) in TYPES[..TYPES.len() - n_lacking].iter().enumerate() {
            let table = format!("app.type{at}");
            self.unlogged(&[&format!("CREATE TABLE {table} (n CHAR(3), c {kind} NULL)")]).await?;
            self.pair.on_target(&[&format!("CREATE TABLE {table} (n INT, c {kind} NULL)")]).await?;
            tables.push((table, values.split('|').chain(["NULL"]).collect::<Vec<_>>()));
        }

        // One row that is found protects all others, so a target table has only one in each round.
        let run = self.pair.begin().await?;
        let mut round = 0;
        while !tables.is_empty() {
            let for_all = |template: &str| {
                let statements = tables.iter().map(|(table, values)| {
                    let sql = template.replace('@', table).replace("$one", values[round]);
                    sql.replace("$all", &values.repeat(2).join("),('008',"))
                });
                statements.collect::<Vec<_>>().join(";")
            };

            self.unlogged(&[&for_all("INSERT INTO @ VALUES ('008',$all)")]).await?;
            for (change, n_rows) in
                [("INSERT INTO @ VALUES ('007',$one)", 1), ("DELETE FROM @ WHERE n > ''", 0)]
            {
                self.pair.on_source(&[&for_all(change)]).await?;
                self.pair.catch_up(&run).await?;

                let mut target = self.pair.target.root().await?;
                for (table, values) in &tables {
                    let found = target.query_first(format!("SELECT COUNT(*) FROM {table}")).await?;
                    assert_eq!(found, Some(n_rows), "{} in {table}", values[round]);
                }
            }

            round += 1;
            tables.retain(|(_, values)| round < values.len());
        }

        run.drain().await
    }

    /// Safe mode writes the rows that are absent, and does not preserve the target's own column.
    async fn safe_mode(&mut self) -> Result<()> {
        self.create_log("app.safe", ", own INT").await?;
        self.pair.on_target(&["DELETE FROM app.safe WHERE n < 200"]).await?;
        self.pair.syncer = "safe-mode: true".to_owned();

        let run = self.pair.begin().await?;
        for change in [
            "DELETE FROM app.safe WHERE n < 100",
            "UPDATE app.safe SET s = 'b' WHERE n < 200 OR n >= 4900",
        ] {
            assert_eq!(self.apply(&run, change).await?, 0);
        }
        self.expect_rows("app.safe", "app.safe").await?;

        self.pair.syncer.clear();
        run.drain().await
    }

    async fn foreign_key_checks(&mut self) -> Result<()> {
        self.create_log("app.checked", "").await?;
        self.pair.session = "foreign_key_checks: 1".to_owned();

        let run = self.pair.begin().await?;
        assert_eq!(self.apply(&run, "UPDATE app.checked SET s = 'b' WHERE n >= 4900").await?, 0);
        self.expect_rows("app.checked", "app.checked").await?;

        self.pair.session.clear();
        run.drain().await
    }

    /// The batch is repeated row by row to find the refused one, in the log or in another table.
    /// Cascades separate the log's changes.
    async fn refused_rows(&mut self) -> Result<()> {
        self.create_log("app.narrow", "").await?;
        let tree = "CREATE TABLE app.tree (id INT PRIMARY KEY, parent INT, s VARCHAR(2000), \
                    FOREIGN KEY (parent) REFERENCES app.tree (id) ON DELETE CASCADE)";
        self.unlogged(&[tree]).await?;
        self.pair.on_target(&[tree]).await?;

        for (table, refused) in [
            ("narrow", "UPDATE app.narrow SET s = 'far too long' WHERE n = 0"),
            ("tree", "INSERT INTO app.tree VALUES (0, NULL, 'far too long')"),
        ] {
            let resize = |n: u32| format!("ALTER TABLE app.{table} MODIFY s VARCHAR({n})");
            let change = |n| {
                format!(
                    "UPDATE app.narrow SET s = '{table}' WHERE n = {n}; \
                     INSERT INTO app.tree (id) VALUES ({n}); DELETE FROM app.tree;"
                )
            };
            let changes: String = (4900..N_ROWS).map(change).collect();
            self.pair.on_target(&[&resize(9)]).await?;

            let run = self.pair.begin().await?;
            let n_read = self.n_read().await?;
            self.pair.on_source(&["BEGIN", &(changes + refused), "COMMIT"]).await?;

            let report = run.failure().await?.report;
            let n_scans = (self.n_read().await? - n_read) / N_ROWS;
            ensure!(report.message.contains(&format!("a row of `app`.`{table}`")), "{report}");
            ensure!(n_scans <= MAX_SCANS, "{n_scans} scans for {refused}");

            self.pair.on_target(&[&resize(2000)]).await?;
            let run = self.pair.begin().await?;
            self.pair.settle(&run).await?;
            self.expect_rows("app.narrow", "app.narrow").await?;
            run.drain().await?;
        }

        Ok(())
    }

    async fn small_packets(&mut self) -> Result<()> {
        self.create_log("app.wide", "").await?;
        self.pair.target.execute_as_root(&["SET GLOBAL max_allowed_packet = 131072"]).await?;

        let run = self.pair.begin().await?;
        let change = "UPDATE app.wide SET s = REPEAT('x', 2000) WHERE n >= 4900";
        assert_eq!(self.apply(&run, change).await?, 0);
        self.expect_rows("app.wide", "app.wide").await?;
        run.drain().await
    }

    /// The first shard lacks a column, which DM fills in its after images.
    async fn unlike_shards(&mut self) -> Result<()> {
        self.create_log("app.shard1", "").await?;
        self.unlogged(&[&format!("CREATE TABLE app.shard2 ({COLUMNS}, c INT NOT NULL)")]).await?;
        let merged = ["RENAME TABLE app.shard1 TO app.m", "ALTER TABLE app.m ADD c INT NOT NULL"];
        self.pair.on_target(&merged).await?;

        self.pair.instance += ", route-rules: [r]";
        self.pair.sections += "shard-mode: optimistic\nroutes: {r: {schema-pattern: app, \
                               table-pattern: 'shard*', target-schema: app, target-table: m}}\n";

        let run = self.pair.begin().await?;
        for change in [
            "INSERT INTO app.shard2 SELECT seq, 'b', 1 FROM app.seq_1_to_200",
            "INSERT INTO app.shard1 VALUES (9000, ''), (9001, ''); \
             DELETE FROM app.shard1 WHERE n >= 4900; UPDATE app.shard2 SET s = 'c' WHERE n > 100; \
             INSERT INTO app.shard1 VALUES (9002, '')",
        ] {
            assert_eq!(self.apply(&run, change).await?, 0);
        }

        self.expect_rows("app.shard1", "app.m WHERE c = 0").await?;
        self.expect_rows("app.shard2", "app.m WHERE c = 1").await?;
        run.drain().await
    }

    /// `in_target` continues the list of columns in the target.
    async fn create_log(&self, table: &str, in_target: &str) -> Result<()> {
        let rows: Vec<_> = (0..N_ROWS).map(|n| format!("({n},'a')")).collect();
        let insert = format!("INSERT INTO {table} (n, s) VALUES {}", rows.join(","));

        self.unlogged(&[&format!("CREATE TABLE {table} ({COLUMNS})"), &insert]).await?;
        let create = format!("CREATE TABLE {table} ({COLUMNS}{in_target})");
        self.pair.on_target(&[&create, &insert]).await
    }

    async fn unlogged(&self, statements: &[&str]) -> Result<()> {
        let session = ["SET sql_log_bin = 0, sql_mode = '', NAMES utf8mb4"];
        self.pair.source.execute_as_root(&[&session, statements].concat()).await
    }

    /// Replicates one transaction, and returns the number of its diverged rows.
    async fn apply(&mut self, run: &Run, change: &str) -> Result<u64> {
        let n_diverged = run.view().counts.n_rows_diverged;
        let n_read = self.n_read().await?;
        self.pair.on_source(&["BEGIN", change, "COMMIT"]).await?;
        self.pair.settle(run).await?;

        let n_scans = (self.n_read().await? - n_read) / N_ROWS;
        eprintln!("{n_scans} scans for {change}");
        if n_scans > MAX_SCANS {
            self.faults.push(format!("{n_scans} for {change}"));
        }

        Ok(run.view().counts.n_rows_diverged - n_diverged)
    }

    /// TiDB has no such counters, so only its rows are checked.
    async fn n_read(&self) -> Result<u64> {
        let sql = "SHOW GLOBAL STATUS LIKE 'Handler_read%'";
        let counters: Vec<(String, u64)> = self.pair.target.root().await?.query(sql).await?;
        Ok(counters.iter().map(|(_, n_reads)| n_reads).sum())
    }

    async fn expect_rows(&self, in_source: &str, in_target: &str) -> Result<()> {
        let select = |rows: &str| format!("SELECT n, s FROM {rows} ORDER BY n, s");
        let expected: Vec<(i32, String)> =
            self.pair.source.root().await?.query(select(in_source)).await?;
        let found: Vec<(i32, String)> =
            self.pair.target.root().await?.query(select(in_target)).await?;

        ensure!(found == expected, "{in_target} differs from {in_source}");
        Ok(())
    }
}
