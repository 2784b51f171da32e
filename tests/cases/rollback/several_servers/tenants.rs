//! Two servers after their cutover to one target. Each has a database `app` with the same names,
//! which its route renames, a database of its own, and a part of a shared one.

use anyhow::{Result, ensure};
use dm_tests::{Server, Version, config_text, contents};
use mysql_async::{Conn, prelude::Queryable};

use crate::{
    cutover::fixture::{Environment, UTF8},
    rollback::{
        faults::trap::Trap,
        schema::{ACCEPTED, succeeds},
    },
};

const TASK: &str = "
mysql-instances:
  - {source-id: maria, block-allow-list: all, route-rules: [a]}
  - {source-id: mysql, block-allow-list: all, route-rules: [b]}
block-allow-list: {all: {do-dbs: [app, 'tenant_*']}}
routes:
  a: {schema-pattern: app, target-schema: app_a}
  b: {schema-pattern: app, target-schema: app_b}
";

/// `{x}` stands for the server's letter, and `{n}` for its number.
const EACH_SERVER: [&str; 11] = [
    "CREATE TABLE app.sale (id INT PRIMARY KEY)",
    "CREATE TABLE app.audit (id INT PRIMARY KEY)",
    "CREATE TABLE app.note (id INT PRIMARY KEY)",
    "CREATE VIEW app.sales AS SELECT id FROM app.sale",
    "CREATE TRIGGER app.sold AFTER INSERT ON app.sale FOR EACH ROW \
     INSERT INTO audit VALUES ({n} * NEW.id)",
    "INSERT INTO app.sale VALUES (1)",
    "INSERT INTO app.note VALUES ({n})",
    "CREATE TABLE tenant_{x}.item (id INT PRIMARY KEY)",
    "INSERT INTO tenant_{x}.item VALUES (1), (2)",
    "CREATE TABLE tenant_shared.of_{x} (id INT PRIMARY KEY)",
    "INSERT INTO tenant_shared.of_{x} VALUES (1), (2)",
];

pub(super) struct Tenants {
    pub(super) env: Environment,
    /// DM reaches the second source, the MySQL, only through it.
    pub(super) trap: Trap,
}

impl Tenants {
    pub(super) async fn cut_over(target: Version, n_masters: usize) -> Result<Self> {
        let env = Environment::start(target, n_masters).await?;
        let trap = Trap::start(env.mysql().await?.port()).await?;
        let mysql = env.mysql().await?;
        tokio::try_join!(fill(&env.maria, "a", "1"), fill(mysql, "b", "2"))?;

        let view = "CREATE VIEW tenant_shared.view_of_a AS SELECT id FROM tenant_shared.of_a";
        env.maria.execute(&[view]).await?;
        let routine = "CREATE PROCEDURE tenant_shared.routine_of_b() DO 1";
        let event = "CREATE EVENT tenant_shared.event_of_b ON SCHEDULE EVERY 1 DAY DO DO 1";
        env.mysql().await?.execute(&[routine, event]).await?;
        if target != Version::TIDB {
            env.target.execute_as_root(&["SET GLOBAL event_scheduler = ON"]).await?;
        }

        // The target's own table has no home either, and must not block.
        let own = format!("CREATE DATABASE tenant_own {UTF8}");
        env.target.execute(&[&own, "CREATE TABLE tenant_own.t (id INT PRIMARY KEY)"]).await?;
        create_account(&env.target, &["app_a", "app_b"]).await?;

        env.cluster.dmctl().ok(&["operate-source", "stop", "mysql"]).await?;
        let source = config_text::source("mysql", &config_text::database(trap.port), true);
        env.with_file(&["operate-source", "create"], &source).await?;

        let head = config_text::task_head("app", "all", &config_text::database(env.target.port()));
        env.with_file(&["start-task"], &(head + TASK)).await?;
        let report = env.json("cutover app --dry-run --recompare --timeout 80s").await?.to_string();
        ensure!(report.contains("will use the method `compare`"), "{report}");

        succeeds(&env, &format!("cutover app --accounts app {ACCEPTED}")).await?;
        Ok(Self { env, trap })
    }

    /// For each former source, whether the application can write to it.
    pub(super) async fn open_servers(&self) -> [bool; 2] {
        let mysql = self.env.mysql().await.expect("invariant: `start` has started it");
        [is_open(&self.env.maria).await, is_open(mysql).await]
    }

    /// These have the same name, and different bodies. It adds a sale to each server.
    pub(super) async fn have_their_triggers(&self) -> Result<()> {
        for (server, expected) in [(&self.env.maria, 1_000), (self.env.mysql().await?, 2_000)] {
            server.execute(&["INSERT INTO app.sale VALUES (1000)"]).await?;
            assert_eq!(server.number("SELECT MAX(id) FROM app.audit").await?, expected);
        }

        Ok(())
    }

    pub(super) async fn have_the_targets_rows(&self) -> Result<()> {
        let Environment { maria, target, .. } = &self.env;
        for (server, letter) in [(maria, "a"), (self.env.mysql().await?, "b")] {
            let own = format!("tenant_{letter}");
            contents::same((server, "app"), (target, &format!("app_{letter}"))).await?;
            contents::same((server, &own), (target, &own)).await?;

            let shared = [server, target].map(|side| (side, "tenant_shared"));
            contents::same_rows(shared[0], shared[1], &format!("of_{letter}")).await?;
        }

        Ok(())
    }
}

/// Whether the application can log in, and the server is not read-only.
pub(super) async fn is_open(server: &Server) -> bool {
    let Ok(mut session) = Conn::new(server.opts_as("app", "")).await else { return false };
    matches!(session.query_first("SELECT @@read_only + 0").await, Ok(Some(0_u8)))
}

async fn fill(server: &Server, letter: &str, number: &str) -> Result<()> {
    let databases = ["app", "tenant_{x}", "tenant_shared"];
    let created = databases.map(|name| format!("CREATE DATABASE {name} {UTF8}"));
    for sql in created.iter().map(String::as_str).chain(EACH_SERVER) {
        server.execute(&[&sql.replace("{x}", letter).replace("{n}", number)]).await?;
    }

    create_account(server, &["app"]).await
}

async fn create_account(server: &Server, databases: &[&str]) -> Result<()> {
    server.execute_as_root(&["CREATE USER app"]).await?;
    for database in databases {
        server.execute_as_root(&[&format!("GRANT SELECT, INSERT ON {database}.* TO app")]).await?;
    }

    Ok(())
}
