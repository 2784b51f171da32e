//! A rollback by comparison brings back the tables, triggers and events that the application has
//! changed in the target.

mod changes;
mod limits;

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, Version, contents};
use mysql_async::prelude::Queryable;
use serde_json::Value;

use crate::cutover::fixture::{Environment, UTF8, checklist, items};

pub(super) const LIMITS: &str = "--quiet-time 200ms --timeout 80s --max-downtime 80s --watch 1ms";
pub(super) const ACCEPTED: &str =
    "--accept-items=objects,settings,accounts,statements,rollback,substitutes";

/// A table, its rows, and what the application does to it in the target.
const RELEASE: [(&str, &str, &[&str]); 12] = [
    (
        "customer (id INT PRIMARY KEY, name VARCHAR(3))",
        "(1, 'a'), (2, NULL)",
        &[
            "ALTER TABLE customer ADD code VARCHAR(9) NOT NULL AFTER id",
            "ALTER TABLE customer ADD n INT NOT NULL DEFAULT 7",
            "ALTER TABLE customer MODIFY name VARCHAR(20)",
            "UPDATE customer SET code = id, name = 'much longer'",
            "ALTER TABLE customer MODIFY name VARCHAR(20) NOT NULL",
            "ALTER TABLE customer ADD UNIQUE (code)",
            "CREATE TABLE badge (id INT AUTO_INCREMENT PRIMARY KEY, code VARCHAR(9), \
             FOREIGN KEY (code) REFERENCES customer (code))",
            "CREATE TABLE card (code VARCHAR(9), FOREIGN KEY (code) REFERENCES customer (code))",
            "INSERT INTO badge VALUES (NULL, '2')",
            "CREATE DEFINER = app VIEW codes AS \
             SELECT badge.id, n FROM badge JOIN customer USING (code)",
        ],
    ),
    (
        "seat (id INT PRIMARY KEY, a INT NOT NULL, b INT, UNIQUE KEY u (a))",
        "(1, 1, 5), (2, 2, 5)",
        &[
            "ALTER TABLE seat DROP INDEX u",
            "ALTER TABLE seat MODIFY a INT",
            "UPDATE seat SET a = 1, b = id",
            "INSERT INTO seat VALUES (3, NULL, 3)",
            "ALTER TABLE seat ADD UNIQUE u (b), ADD KEY (a)",
        ],
    ),
    (
        "tag (id INT PRIMARY KEY, old INT NOT NULL UNIQUE)",
        "(1, 1), (2, 2)",
        &["ALTER TABLE tag CHANGE old fresh INT NOT NULL", "INSERT INTO tag VALUES (3, 3), (4, 4)"],
    ),
    (
        "zip (id INT PRIMARY KEY, v VARCHAR(9) UNIQUE)",
        "(1, 'x'), (2, 'y')",
        &["UPDATE zip SET v = id", "ALTER TABLE zip MODIFY v INT"],
    ),
    ("box (id INT PRIMARY KEY)", "(1)", &[]),
    (
        "toy (id INT PRIMARY KEY, box INT, \
         CONSTRAINT in_box FOREIGN KEY (box) REFERENCES box (id))",
        "(1, 1)",
        &[
            "ALTER TABLE toy DROP FOREIGN KEY in_box",
            "ALTER TABLE box MODIFY id BIGINT",
            "ALTER TABLE toy MODIFY box BIGINT",
            "ALTER TABLE toy ADD CONSTRAINT in_box FOREIGN KEY (box) REFERENCES box (id)",
            "INSERT INTO box VALUES (1 << 40)",
        ],
    ),
    (
        "visit (n INT)",
        "(1), (1)",
        &[
            "DROP TABLE visit",
            "CREATE TABLE visit (id INT AUTO_INCREMENT PRIMARY KEY, n INT)",
            "INSERT INTO visit VALUES (5, 1), (6, 1)",
        ],
    ),
    (
        "line (id INT AUTO_INCREMENT PRIMARY KEY, n INT)",
        "(1, 1), (2, 2)",
        &[
            "DROP TABLE line",
            "CREATE TABLE line (id INT AUTO_INCREMENT, n INT, shop INT, PRIMARY KEY (id, shop))",
            "INSERT INTO line VALUES (1, 1, 1), (1, 1, 2), (2, 2, 1)",
        ],
    ),
    ("word (w INT)", "(1)", &["ALTER TABLE word CHANGE w v INT"]),
    (
        "vote (n INT)",
        "(1), (1), (NULL)",
        &["DELETE FROM vote ORDER BY n LIMIT 2", "ALTER TABLE vote ADD PRIMARY KEY (n)"],
    ),
    ("draft (n INT)", "(1)", &["RENAME TABLE draft TO post"]),
    (
        "price (id INT PRIMARY KEY, v DECIMAL(4,2), kind ENUM('a'))",
        "(1, 1, 'a')",
        &[
            "ALTER TABLE price MODIFY v DECIMAL(9,4), MODIFY kind ENUM('a', 'b')",
            "ALTER TABLE price ADD twice INT AS (2 * id), ADD at TIMESTAMP NOT NULL DEFAULT NOW()",
            "UPDATE price SET v = 123.4567, kind = 'b'",
        ],
    ),
];

/// What each product reports alike about columns, unique keys and foreign keys.
const DEFINITIONS: &str = "SELECT CONCAT_WS(' ', table_name, ordinal_position, column_name, \
    data_type, is_nullable, extra LIKE '%auto_increment%') FROM information_schema.columns \
    WHERE table_schema = 'app' AND table_name <> 'codes' UNION ALL \
    SELECT CONCAT_WS(' ', table_name, 'key', column_name, referenced_table_name) \
    FROM information_schema.key_column_usage WHERE table_schema = 'app'";

pub(super) async fn succeeds(env: &Environment, line: &str) -> Result<Value> {
    let report = env.json(&format!("{line} {LIMITS}")).await?;
    ensure!(report["result"] == true, "{line}: {report}");
    Ok(report)
}

/// The flags that consent to the dropped and narrowed tables of a dry run.
pub(super) fn losses(report: &Value) -> String {
    let fixes = findings(report, 62644).filter_map(|finding| finding["fix"].as_str());
    let flags = fixes.flat_map(|fix| fix.split('`')).filter(|part| part.starts_with("--lose "));
    flags.into_iter().collect::<Vec<_>>().join(" ")
}

fn findings(report: &Value, code: u32) -> impl Iterator<Item = &Value> {
    let all = items(&checklist(report)["items"]).flat_map(|item| items(&item["findings"]));
    all.filter(move |finding| finding["code"] == code)
}

async fn cut_over(env: &Environment, id: &str, source: &Server, setup: &[&str]) -> Result<()> {
    let database = format!("CREATE DATABASE app {UTF8}");
    for server in [source, &env.target] {
        let grant = "GRANT SELECT, INSERT ON app.* TO app";
        server.execute_as_root(&[&database, "CREATE USER app", grant]).await?;
    }

    source.execute(&[&["USE app"], setup].concat()).await?;
    env.migrate("app", &[id], "", "").await?;
    succeeds(env, &format!("cutover app --no-reverse {ACCEPTED}")).await.map(drop)
}

async fn lines(server: &Server, sql: &str) -> Result<BTreeSet<String>> {
    Ok(server.root().await?.query::<String, _>(sql).await?.into_iter().collect())
}

async fn a_release_returns(env: &Environment, id: &str, former: &Server) -> Result<()> {
    let tables = RELEASE.map(|(table, rows, _)| {
        let name = table.split(' ').next().unwrap_or_default();
        format!("CREATE TABLE {table}; INSERT INTO {name} VALUES {rows}")
    });
    let mut setup: Vec<_> = tables.iter().map(String::as_str).collect();
    setup.extend([
        "CREATE TRIGGER kept BEFORE UPDATE ON seat FOR EACH ROW SET NEW.a = 9",
        "CREATE TRIGGER broken BEFORE UPDATE ON tag FOR EACH ROW SET NEW.old = 9",
        "CREATE EVENT purging ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM draft",
        "CREATE EVENT tidying ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM seat",
        "CREATE DATABASE other",
        "CREATE TABLE other.note (c INT, FOREIGN KEY (c) REFERENCES app.customer (id))",
    ]);
    cut_over(env, id, former, &setup).await?;

    for (.., changes) in RELEASE {
        env.target.execute(&[&["USE app"], changes].concat()).await?;
    }

    let before = lines(former, DEFINITIONS).await?;
    let report = env.json("rollback app --yes --accept-items=data,objects").await?;
    let counts = [62644, 62691, 62693].map(|code| findings(&report, code).count());
    ensure!(report["result"] == false && counts == [4, 2, 1], "{counts:?} {report}");
    ensure!(report.to_string().contains("DROP TABLE `app`.`draft`"), "{report}");
    assert_eq!(lines(former, DEFINITIONS).await?, before);

    let line = format!("rollback app --yes --accept-items=data,objects {}", losses(&report));
    succeeds(env, &line).await?;
    assert_eq!(lines(former, DEFINITIONS).await?, lines(&env.target, DEFINITIONS).await?);
    contents::same((former, "app"), (&env.target, "app")).await?;
    assert_eq!(former.number("SELECT n FROM app.codes").await?, 7);

    let active = "SELECT trigger_name FROM information_schema.triggers \
                  WHERE trigger_schema = 'app' UNION \
                  SELECT event_name FROM information_schema.events WHERE status = 'ENABLED'";
    assert_eq!(lines(former, active).await?.into_iter().collect::<Vec<_>>(), ["kept", "tidying"]);

    // No table is rebuilt in the outage.
    let log = env.cluster.log_lines_with("server change");
    let mut outage = log.iter().rev().take_while(|line| !line.contains("ACCOUNT LOCK"));
    ensure!(!outage.any(|line| line.contains("ALTER TABLE")), "{log:#?}");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_release_in_tidb_returns_to_mysql() -> Result<()> {
    let env = &Environment::start(Version::TIDB, 1).await?;
    a_release_returns(env, "mysql", env.mysql().await?).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_release_in_tidb_returns_to_mariadb() -> Result<()> {
    let env = &Environment::start(Version::TIDB, 1).await?;
    a_release_returns(env, "maria", &env.maria).await
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_triggers_and_events_do_not_return_beside_their_successors() -> Result<()> {
    let env = &Environment::start(Version::MYSQL_8_4, 1).await?;
    let trigger = |name: &str, order: &str, mark: &str| {
        format!(
            "CREATE TRIGGER {name} BEFORE INSERT ON sale FOR EACH ROW {order} \
             SET NEW.trace = CONCAT(NEW.trace, '{mark}')"
        )
    };
    let event = |name: &str| {
        format!("CREATE EVENT {name} ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DO 1")
    };

    let setup = [
        "CREATE TABLE sale (id INT PRIMARY KEY, trace TEXT)",
        &trigger("sold", "", "a"),
        &trigger("kept", "", "b"),
        &trigger("edited", "", "c"),
        &event("dropped"),
        &event("edited"),
        &event("kept"),
    ];
    cut_over(env, "mysql", env.mysql().await?, &setup).await?;

    let release = [
        "USE app",
        "DROP TRIGGER sold",
        "DROP TRIGGER edited",
        &trigger("sold_v2", "PRECEDES kept", "A"),
        &trigger("edited", "", "C"),
        "CREATE TABLE refund (n INT)",
        "CREATE TRIGGER negated BEFORE INSERT ON refund FOR EACH ROW SET NEW.n = -NEW.n",
        "DROP EVENT dropped",
        "ALTER EVENT edited DO DO 2",
        "INSERT INTO sale VALUES (1, '')",
    ];
    env.target.execute(&release).await?;

    // A printed fix works under DM's own block, and leaves it in force.
    let [off, on] = ["OFF", "ON"].map(|value| format!("SET GLOBAL super_read_only = {value}"));
    env.mysql().await?.execute_as_root(&[&off, "USE app", &trigger("stray", "", "x"), &on]).await?;
    let report = env.json("rollback app --dry-run").await?;
    let fix = findings(&report, 62648).find_map(|finding| finding["command"].as_str());
    env.mysql().await?.execute_as_root(&[fix.with_context(|| report.to_string())?]).await?;
    assert_eq!(env.mysql().await?.number("SELECT @@super_read_only").await?, 1);

    succeeds(env, "rollback app --yes").await?;
    env.mysql().await?.execute(&["INSERT INTO app.sale VALUES (2, '')"]).await?;
    assert_eq!(
        env.mysql().await?.text("SELECT GROUP_CONCAT(trace) FROM app.sale").await?,
        "AbC,AbC"
    );
    env.mysql().await?.execute(&["INSERT INTO app.refund VALUES (-5)"]).await?;
    assert_eq!(env.mysql().await?.number("SELECT n = 5 FROM app.refund").await?, 1);

    let events = "SELECT CONCAT_WS(' ', event_name, status, event_definition) \
                  FROM information_schema.events";
    let events: Vec<_> = lines(env.mysql().await?, events).await?.into_iter().collect();
    assert_eq!(events, ["edited ENABLED DO 2", "kept ENABLED DO 1"]);

    Ok(())
}
