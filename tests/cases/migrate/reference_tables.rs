//! `--reference-tables`: three shards on two servers, whose databases have another name than the
//! target's.

use std::{fs, ops::Range};

use anyhow::{Result, ensure};
use dm_tests::{MariaDb, Server, ServerKind, ServerOptions, Version, wait};
use nix::sys::signal::Signal;

use crate::migrate::fixture::{LIMIT, Shop};

const TABLES: &str = "CREATE TABLE countries (code CHAR(2) PRIMARY KEY, name VARCHAR(9));\
    CREATE TABLE orders (id INT PRIMARY KEY, country CHAR(2), \
    CONSTRAINT home FOREIGN KEY (country) REFERENCES countries (code));\
    INSERT INTO countries VALUES ('de', 'Germany'), ('fr', 'France');\
    INSERT INTO orders VALUES (@shard, 'de')";

const ROLLOUT: &str = "CREATE TABLE units (id INT PRIMARY KEY); INSERT INTO units VALUES (1), (2);\
    CREATE TABLE stock (id INT PRIMARY KEY, unit INT, country CHAR(2), \
    CONSTRAINT measure FOREIGN KEY (unit) REFERENCES units (id), \
    CONSTRAINT made FOREIGN KEY (country) REFERENCES countries (code));\
    INSERT INTO stock VALUES (@shard, 1, 'fr')";

const FOREIGN_KEYS: &str = "SELECT GROUP_CONCAT(CONCAT(CONSTRAINT_NAME, ' ', \
    REFERENCED_TABLE_SCHEMA, '.', REFERENCED_TABLE_NAME, '.', REFERENCED_COLUMN_NAME) \
    ORDER BY CONSTRAINT_NAME) FROM information_schema.KEY_COLUMN_USAGE \
    WHERE TABLE_SCHEMA = 'm' AND REFERENCED_TABLE_NAME IS NOT NULL";

const NAMES: &str = "SELECT IFNULL(GROUP_CONCAT(title ORDER BY code), '') FROM m.countries";

struct Shards {
    shop: Shop,
    second: Server,
}

impl Shards {
    async fn on(&self, shards: Range<usize>, sql: &str) -> Result<()> {
        for shard in shards {
            let server = if shard < 2 { &self.shop.source } else { &self.second };
            let sql = format!(
                "CREATE DATABASE IF NOT EXISTS s_{shard}; USE s_{shard}; SET @shard = {shard};{sql}"
            );
            server.execute(&sql.split(';').collect::<Vec<_>>()).await?;
        }
        Ok(())
    }

    async fn target_has(&self, sql: &str, expected: &str) -> Result<()> {
        let compare = || async {
            let found = self.shop.target.text(sql).await?;
            ensure!(found == expected, "{sql}: {found}");
            Ok(Some(()))
        };

        let outcome = wait::until(expected, LIMIT, compare).await;
        let dmctl = self.shop.dmctl();
        ensure!(outcome.is_ok(), "{outcome:?}\n{}", dmctl.json(&["query-status", "m"]).await?);
        Ok(())
    }

    /// Sends a task file with `entries` as its `reference-tables`, and returns dmctl's output.
    async fn update(&self, line: &str, entries: &str) -> Result<String> {
        let files =
            self.shop.migrate(&format!("{line} --print-config"))?.exits(0, "tasks/m.yaml")?;
        let task = files.rsplit("tasks/m.yaml").next().unwrap_or_default();
        let task = task.replace("password: \"\"", "password: dm");
        let path = self.shop.folder().join("task.yaml");
        fs::write(&path, format!("{task}\nreference-tables: [{entries}]\n"))?;

        self.output_of(&["config", "task", "update", &path.display().to_string()]).await
    }

    async fn output_of(&self, words: &[&str]) -> Result<String> {
        let output = self.shop.dmctl().run(words).await?;
        Ok(format!("{}{}", output.stdout, output.stderr))
    }
}

fn entries(database: &str) -> String {
    let origin = format!("source-id: m-2, source-schema: {database}");
    let entry = |table| format!("{{target-schema: m, table-pattern: {table}, {origin}}}");
    ["countries", "units"].map(entry).join(", ")
}

async fn reference_tables_arrive_once(target: impl Into<Version>, flags: &str) -> Result<()> {
    let shop = Shop::start_with(ServerKind::MariaDb, target, ServerOptions::default()).await?;
    let app = Shards { shop, second: MariaDb::start().await? };
    let line = format!("SRC {} DST --merge s_*.*=m.*{flags}", app.second.root_dsn());
    app.on(0..3, TABLES).await?;

    let run = app.shop.migrate(&format!("{line} --reference-tables countries"))?;
    let run = run.prints("In sync").await?.prints("no differences").await?;
    let join =
        "SELECT GROUP_CONCAT(id ORDER BY id) FROM m.orders, m.countries WHERE code = country";
    app.target_has(join, "0,1,2").await?;

    // A shard-DDL lock would make this statement wait for the other shards.
    let rename = "ALTER TABLE countries CHANGE name title VARCHAR(9);\
                  INSERT INTO countries VALUES ('it', 'Italy')";
    app.on(0..1, rename).await?;
    app.target_has(NAMES, "Germany,France,Italy").await?;
    app.on(1..3, rename).await?;

    // The rollout begins on a shard that is not the origin, and is declared afterwards.
    app.on(2..3, ROLLOUT).await?;
    let stock = "SELECT IFNULL(GROUP_CONCAT(id ORDER BY id), '') FROM m.stock";
    app.target_has(stock, "2").await?;
    app.on(0..2, ROLLOUT).await?;
    if !flags.is_empty() {
        app.target_has(stock, "0,1,2").await?;
    }

    run.stop(Signal::SIGTERM).await?;
    let run = app.shop.migrate(&format!("{line} --reference-tables units --yes"))?;
    let run = run.prints("m.units from database s_0").await?;
    app.target_has(stock, "0,1,2").await?;
    app.target_has("SELECT IFNULL(GROUP_CONCAT(id ORDER BY id), '') FROM m.units", "1,2").await?;

    let rename = "ALTER TABLE units ADD a INT; ALTER TABLE units CHANGE a b INT;\
                  UPDATE units SET b = id + 1";
    app.on(0..1, rename).await?;
    app.target_has("SELECT IFNULL(GROUP_CONCAT(b ORDER BY b), '') FROM m.units", "2,3").await?;
    app.on(1..3, rename).await?;
    let keys = "home m.countries.code,made m.countries.code,measure m.units.id";
    app.target_has(FOREIGN_KEYS, keys).await?;

    for output in [
        app.output_of(&["stop-task", "m", "-s", "m-1"]).await?,
        app.update(&line, &entries("s_9")).await?,
    ] {
        ensure!(output.contains("60633"), "{output}");
    }

    if flags.is_empty() {
        let output = app.update(&line, "").await?;
        ensure!(output.contains("cannot be removed"), "{output}");
    }

    // The tables outlive the origin's database, and the user names another shard.
    app.on(1..3, "DELETE FROM countries WHERE code = 'it'").await?;
    app.on(0..1, "DROP DATABASE s_0").await?;
    app.on(1..3, "INSERT INTO orders VALUES (@shard + 2, 'fr')").await?;
    app.target_has(join, "1,2,3,4").await?;
    app.target_has(NAMES, "Germany,France,Italy").await?;

    let output = app.update(&line, &entries("s_2")).await?;
    ensure!(output.contains("lacks 1 key"), "{output}");

    // DM chooses no origin among copies that disagree.
    app.on(1..2, "UPDATE countries SET title = 'other'").await?;
    let discard =
        ["DELETE FROM m.countries WHERE code = 'it'", "UPDATE m.countries SET title = ''"];
    app.shop.target.execute(&discard).await?;

    let output = app.update(&line, &entries("s_2")).await?;
    ensure!(output.contains("new origin"), "{output}");
    app.target_has(NAMES, "Germany,France").await?;
    app.on(1..3, "INSERT INTO countries VALUES ('pl', 'Poland')").await?;
    app.target_has(NAMES, "Germany,France,Poland").await?;
    app.target_has(FOREIGN_KEYS, keys).await?;
    app.shop.dmctl().ok(&["stop-task", "m", "-s", "m-1"]).await?;

    run.stop(Signal::SIGTERM).await
}

#[tokio::test]
async fn they_arrive_once_beside_global_ids() -> Result<()> {
    Box::pin(reference_tables_arrive_once(ServerKind::MariaDb, "")).await
}

#[tokio::test]
async fn they_arrive_once_beside_a_shard_column() -> Result<()> {
    Box::pin(reference_tables_arrive_once(ServerKind::MariaDb, " --shard-column shard")).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn they_arrive_once_in_tidb() -> Result<()> {
    Box::pin(reference_tables_arrive_once(Version::TIDB, " --shard-column shard")).await
}
