//! Generates views and stored programs in random contexts, and uses them before a cutover, after
//! it, and after a rollback.

use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, Version};
use mysql_async::prelude::Queryable;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::differential::{Experiment, cut_over, expect_reported, observe, seeds};
use crate::cutover::fixture::Environment;

const N_OBJECTS: usize = 40;
const COLLATIONS: [&str; 5] = [
    "utf8mb4_unicode_ci",
    "utf8mb4_general_ci",
    "utf8mb4_bin",
    "utf8_general_ci",
    "latin1_swedish_ci",
];
const MODES: [&str; 5] = ["", "ANSI", "TRADITIONAL", "NO_BACKSLASH_ESCAPES", "PIPES_AS_CONCAT"];

/// Their values depend on the context. In a program, `$` is a parameter or a variable.
const EXPRESSIONS: [&str; 8] = [
    "(SELECT COUNT(*) FROM note WHERE body = $)",
    "(SELECT COUNT(*) FROM note WHERE body = CONCAT($, ''))",
    "(SELECT COUNT(*) FROM note WHERE body IN ($, 'é'))",
    "(SELECT LENGTH(body) + COUNT(*) FROM note WHERE id < 2)",
    "$ = 'A'",
    "CONCAT($, 'é')",
    "'1' || '0'",
    r"LENGTH('\n')",
];

/// One database of a source, with an account of the same name.
struct Application<'a> {
    name: String,
    source: &'a Server,
    rng: StdRng,
    collations: Vec<&'a str>,
    experiments: Vec<Experiment>,
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_behave_alike_in_mysql() -> Result<()> {
    compare(Version::MYSQL_8_4).await
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_behave_alike_in_mariadb() -> Result<()> {
    compare(Version::MARIADB_10_11).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn views_behave_alike_in_tidb() -> Result<()> {
    compare(Version::TIDB).await
}

async fn compare(target: Version) -> Result<()> {
    let env = Environment::start(target, 1).await?;
    for server in
        [&env.maria, &env.target].iter().filter(|server| server.version() != Version::TIDB)
    {
        server.execute_as_root(&["SET GLOBAL event_scheduler = ON"]).await?;
    }

    for seed in seeds(2) {
        Box::pin(try_seed(&env, seed)).await.with_context(|| format!("DM_SEED={seed}"))?;
    }

    Ok(())
}

async fn try_seed(env: &Environment, seed: u64) -> Result<()> {
    let (id, source, own_collation, own_call) = match seed % 2 {
        0 => ("maria", &env.maria, "utf8mb4_uca1400_ai_ci", "JSON_COMPACT('[1]')"),
        _ => ("mysql", env.mysql().await?, "utf8mb4_0900_ai_ci", "IS_UUID('a')"),
    };
    let mut app = Application {
        name: format!("app{seed}"),
        source,
        rng: StdRng::seed_from_u64(seed),
        collations: [&COLLATIONS[..], &[own_collation; 3]].concat(),
        experiments: Vec::new(),
    };
    app.install(&env.target, own_call).await?;

    let Application { name, experiments, .. } = &app;
    let event = format!(
        "SELECT CONCAT(character_set_client, collation_connection, sql_mode, status) \
         FROM information_schema.events WHERE event_schema = '{name}'"
    );
    let event_before = source.text(&event).await?;
    let before = observe(source, experiments).await?;
    let n_working = before.iter().flatten().count();
    ensure!(n_working > N_OBJECTS / 2, "{before:?}");

    env.migrate(name, &[id], "", "").await?;
    std::fs::write(env.folder.path().join("passwords"), format!("{name}=x"))?;
    let is_tidb = env.target.version() == Version::TIDB;
    let flags = if is_tidb { "--change-settings" } else { "" };
    env.json(&format!("prepare {name} --yes --admin root --passwords passwords {flags}")).await?;

    let findings = cut_over(env, name, "").await?;
    println!("seed {seed}: {n_working} of {} experiments work; {findings:#?}", experiments.len());
    expect_reported(experiments, &before, &observe(&env.target, experiments).await?, &findings)?;

    if !is_tidb {
        ensure!(!findings.concat().contains("`portable"), "a context was not translated");
    }

    env.move_application(&format!("rollback {name} --yes --watch 0s --max-downtime 60s"), &[])
        .await?;
    expect_reported(experiments, &before, &observe(source, experiments).await?, &[])?;
    ensure!(source.text(&event).await? == event_before);

    // No task replicates after a rollback by comparison.
    if is_tidb { Ok(()) } else { env.stop(name).await }
}

impl<'a> Application<'a> {
    /// `own_call` is of a function that only the source's product has.
    async fn install(&mut self, target: &Server, own_call: &str) -> Result<()> {
        let name = self.name.clone();
        let usual = self.collation();
        let statements = format!(
            "CREATE DATABASE {name} COLLATE {usual}; USE {name}; \
             CREATE TABLE note (id INT PRIMARY KEY, body VARCHAR(9)); \
             INSERT INTO note VALUES (1, 'a'), (2, 'A'), (3, 'é'); \
             CREATE USER {name} IDENTIFIED BY 'x'; GRANT ALL ON {name}.* TO {name}"
        );
        self.source.execute_as_root(&statements.split("; ").collect::<Vec<_>>()).await?;

        if self.rng.random() {
            target.execute(&[&format!("CREATE DATABASE {name}")]).await?;
        }

        for number in 10..10 + N_OBJECTS {
            let collation = if self.rng.random() { usual } else { self.collation() };
            let kind = if target.version() == Version::TIDB { 0 } else { number % 5 };
            let (definition, usage) = self.object(kind, number);
            self.create(&format!("portable{number}"), collation, &definition, &usage).await?;

            // That finding names only the first of its views.
            if target.version() == Version::TIDB && collation.ends_with("_bin") {
                "collation of the literals".clone_into(&mut self.experiments[number - 10].subject);
            }
        }

        self.create("own", usual, &format!("PROCEDURE # () SELECT {own_call}"), "CALL #").await?;
        let event = "EVENT # ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DO 1";
        self.create("daily", "latin1_swedish_ci", event, "DO 1").await?;

        // The programs keep the former default.
        if self.rng.random() {
            let collation = self.collation();
            self.source.execute(&[&format!("ALTER DATABASE {name} COLLATE {collation}")]).await?;
        }

        Ok(())
    }

    /// A definition and the statements that use it, with `#` for its name.
    fn object(&mut self, kind: usize, number: usize) -> (String, String) {
        let operand = if kind == 0 { "'a'" } else { self.choose(&["word", "@word", "'a'"]) };
        let value = self.choose(&EXPRESSIONS).replace('$', operand);
        let string =
            self.choose(&["VARCHAR(9)", "TEXT", "CHAR(9) CHARSET utf8mb4", "CHAR(9) BINARY"]);
        let result = string.trim_end_matches(" BINARY");
        let body = format!("SET @word = 'a'; SET @result = {value};");

        match kind {
            0 => (format!("VIEW # AS SELECT {value} AS result"), "SELECT * FROM #".to_owned()),
            1 => (
                format!("PROCEDURE # (word {string}) BEGIN {body} END"),
                "CALL #('a'); SELECT @result".to_owned(),
            ),
            2 => (
                format!(
                    "FUNCTION # (word {string}) RETURNS {result} READS SQL DATA \
                     BEGIN {body} RETURN 'a'; END"
                ),
                "DO #('a'); SELECT COUNT(*), @result FROM note WHERE body = #('a')".to_owned(),
            ),
            3 => (
                format!(
                    "TRIGGER # BEFORE INSERT ON note FOR EACH ROW BEGIN \
                     DECLARE word {string} DEFAULT 'a'; \
                     IF NEW.id = {number} THEN {body} END IF; END"
                ),
                format!("BEGIN; INSERT INTO note VALUES ({number}, ''); ROLLBACK; SELECT @result"),
            ),
            _ => (
                format!(
                    "PROCEDURE # (word {string}) BEGIN \
                     SET @sql = CONCAT('SET @result = ', QUOTE(word)); \
                     PREPARE s FROM @sql; EXECUTE s; END"
                ),
                "CALL #('é'); SELECT @result".to_owned(),
            ),
        }
    }

    async fn create(
        &mut self,
        name: &str,
        collation: &str,
        definition: &str,
        usage: &str,
    ) -> Result<()> {
        let mode = self.choose(&MODES);
        let charset = collation.split('_').next().unwrap_or_default();
        let context = format!("SET NAMES {charset} COLLATE {collation}, sql_mode = '{mode}'");
        let sql = format!("CREATE {}", definition.replace('#', name));
        println!("{context}; {sql}");

        let mut conn = self.source.connect().await?;
        conn.query_drop(format!("USE {}; {context}", self.name)).await?;
        match conn.query_drop(&sql).await {
            // A server checks a view against ONLY_FULL_GROUP_BY and its collations at once.
            Err(mysql_async::Error::Server(error)) if matches!(error.code, 1140 | 1267 | 1270) => {}
            created => created.context(sql)?,
        }

        let usage = format!(
            "USE {}; SET NAMES utf8mb4 COLLATE utf8mb4_general_ci, sql_mode = ''; {usage}",
            self.name
        );
        self.experiments.push(Experiment {
            subject: format!("`{name}`"),
            user: self.name.clone(),
            password: "x".to_owned(),
            from: Ipv4Addr::LOCALHOST,
            statements: usage.split("; ").map(|sql| sql.replace('#', name)).collect(),
        });

        Ok(())
    }

    fn collation(&mut self) -> &'a str {
        self.choose(&self.collations.clone())
    }

    fn choose(&mut self, texts: &[&'a str]) -> &'a str {
        texts.choose(&mut self.rng).copied().unwrap_or_default()
    }
}
