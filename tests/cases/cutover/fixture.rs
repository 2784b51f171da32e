//! A cluster with a MariaDB source, a target, and a MySQL source that starts at its first use. In
//! each server, DM's account has exactly the grants that `dmctl migrate` prints for the tasks that
//! have been started.

use std::{fs::File, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_config::TaskConfig;
use dm_mysql::inspector::Inspector;
use dm_tests::{
    Server, ServerKind, ServerOptions, Version,
    cluster::{Cluster, Options},
    config_text,
    server::printed_grants,
};
use mysql_async::{Conn, prelude::Queryable};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{process::Command, sync::OnceCell};

pub(crate) const SOON: Duration = Duration::from_secs(60);
pub(crate) const UTF8: &str = "CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci";

pub(crate) struct Environment {
    pub(crate) cluster: Cluster,
    pub(crate) maria: Server,
    mysql: OnceCell<Server>,
    pub(crate) target: Server,
    pub(crate) folder: TempDir,
}

impl Environment {
    pub(crate) async fn start(target: Version, n_masters: usize) -> Result<Self> {
        Self::with_cluster(target, Options { n_masters, n_workers: 1, ..Options::default() }).await
    }

    pub(crate) async fn with_cluster(target: Version, options: Options) -> Result<Self> {
        let target = Server::start(target, ServerOptions::default().with_server_id(2));
        Self::with_target(Box::pin(target), options).await
    }

    pub(crate) async fn with_target(
        target: impl Future<Output = Result<Server>>,
        options: Options,
    ) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let (maria, target) =
            tokio::try_join!(Server::start(ServerKind::MariaDb, ServerOptions::default()), target)?;

        tokio::try_join!(
            Box::pin(printed_grants::for_source(&maria, &[])),
            Box::pin(printed_grants::for_target(&target, &[])),
        )?;

        let cluster = Cluster::start(folder.path(), options).await?;
        let env = Self { cluster, maria, mysql: OnceCell::new(), target, folder };
        let by_position =
            config_text::source("maria", &config_text::database(env.maria.port()), false);
        env.submit(&["operate-source", "create"], &by_position).await?;

        Ok(env)
    }

    /// The source `mysql`. The first call starts it, and adds it to the cluster.
    pub(crate) async fn mysql(&self) -> Result<&Server> {
        let start = async || {
            let mysql = Server::start(ServerKind::MySql, ServerOptions::default()).await?;
            printed_grants::for_source(&mysql, &[]).await?;
            self.submit(&["operate-source", "create"], &source_text("mysql", &mysql)).await?;
            Ok(mysql)
        };

        self.mysql.get_or_try_init(|| Box::pin(start())).await
    }

    /// The source `mysql`, for killing or restarting it.
    pub(crate) fn started_mysql(&mut self) -> Result<&mut Server> {
        self.mysql.get_mut().context("the test has not used the source `mysql` yet")
    }

    pub(crate) async fn with_file(&self, command: &[&str], text: &str) -> Result<()> {
        if command.first() == Some(&"start-task") {
            Box::pin(self.grant_for(&TaskConfig::parse(text)?.0)).await?;
        }

        self.submit(command, text).await
    }

    async fn submit(&self, command: &[&str], text: &str) -> Result<()> {
        std::fs::write(self.folder.path().join("given.yaml"), text)?;
        let answer = self.cluster.dmctl().json(&[command, &["given.yaml"]].concat()).await?;
        ensure!(answer["result"] == true, "{answer}");
        Ok(())
    }

    /// Runs the statements that DM prints for `task`. A source that a test has added keeps its
    /// privileges.
    pub(crate) async fn grant_for(&self, task: &TaskConfig) -> Result<()> {
        let is_target = |server: &&Server| task.target.port == Some(server.port());
        let sources = [Some(&self.maria), self.mysql.get()];
        let target = sources.into_iter().flatten().find(is_target).unwrap_or(&self.target);

        for instance in &task.instances {
            let databases: Vec<&str> =
                instance.block_allow_list.do_dbs.iter().map(String::as_str).collect();
            let is_renamed = |database: &str| {
                let mut routes = instance.routes.iter();
                routes
                    .any(|route| route.schema_pattern == database && route.table_pattern.is_empty())
            };
            let kept = databases.iter().copied().filter(|database| !is_renamed(database));
            let routed = instance.routes.iter().map(|route| route.target_schema.as_str());
            printed_grants::for_target(target, &kept.chain(routed).collect::<Vec<_>>()).await?;

            let source = match instance.source_id.as_str() {
                "maria" => &self.maria,
                "mysql" => self.mysql().await?,
                _ => continue,
            };
            printed_grants::for_source(source, &databases).await?;

            let objects = Inspector::connect(&source.config()).await?.objects().await?;
            if objects.iter().any(|(_, name)| databases.contains(&name.schema.as_str())) {
                printed_grants::for_objects(source).await?;
                printed_grants::for_objects(target).await?;
            }
        }

        Ok(())
    }

    /// Starts a task for the schema of the same name, and waits until the target has everything.
    pub(crate) async fn migrate(
        &self,
        name: &str,
        sources: &[&str],
        instance: &str,
        sections: &str,
    ) -> Result<()> {
        let instances: Vec<String> = sources
            .iter()
            .map(|id| format!("{{source-id: {id}, block-allow-list: b, {instance}}}"))
            .collect();
        let text = format!(
            "{}mysql-instances: [{}]\nblock-allow-list: {{b: {{do-dbs: [{name}]}}}}\n{sections}",
            config_text::task_head(name, "all", &config_text::database(self.target.port())),
            instances.join(", ")
        );
        self.with_file(&["start-task"], &text).await?;
        self.json(&format!("cutover {name} --dry-run --recompare --timeout 80s")).await.map(drop)
    }

    /// Starts a cutover or a dry run with fresh results of validation. Exactly the findings with
    /// `codes` must block it.
    pub(crate) async fn cutover(&self, arguments: &str, codes: &[u64]) -> Result<Value> {
        self.move_application(&format!("cutover {arguments}"), codes).await
    }

    /// As [`Self::cutover`], but `arguments` begin with `cutover` or `rollback`.
    pub(crate) async fn move_application(&self, arguments: &str, codes: &[u64]) -> Result<Value> {
        let timeout = if arguments.contains("--timeout") { "" } else { "--timeout 80s" };
        let quiet_time = if arguments.contains("--quiet-time") { "" } else { "--quiet-time 200ms" };
        let line = format!("{arguments} --recompare {quiet_time} {timeout}");
        let report = self.json(&line).await?;
        let found: Vec<u64> =
            blocking(&report).filter_map(|finding| finding["code"].as_u64()).collect();
        ensure!(found == codes && report["result"] == codes.is_empty(), "{line}: {report}");

        Ok(report)
    }

    /// The answer to a command of `cutover`, whose exit code must agree with it.
    pub(crate) async fn json(&self, line: &str) -> Result<Value> {
        let output = self.cluster.dmctl().run(&line.split_whitespace().collect::<Vec<_>>()).await?;
        let report: Value = serde_json::from_str(&output.stdout).context(output.stderr)?;
        ensure!(
            (output.code == Some(0)) == (report["result"] == true),
            "{line}: {:?}, {report}",
            output.code
        );

        Ok(report)
    }

    pub(crate) async fn shown(&self, line: &str) -> Result<String> {
        let words: Vec<&str> = line.split(' ').chain(["--output", "table"]).collect();
        Ok(self.cluster.dmctl().run(&words).await?.stdout)
    }

    pub(crate) fn file(&self, name: &str) -> Result<String> {
        Ok(std::fs::read_to_string(self.folder.path().join(name))?)
    }

    /// Runs a script with the command-line client, as an administrator would.
    pub(crate) async fn run_script(&self, name: &str, server: &Server) -> Result<()> {
        let mut client = Command::new("mariadb");
        client.args([
            "--no-defaults",
            "--binary-mode",
            "-uroot",
            "-h127.0.0.1",
            &format!("-P{}", server.port()),
        ]);
        let output = client.stdin(File::open(self.folder.path().join(name))?).output().await?;
        ensure!(output.status.success(), "{output:?}\n{}", self.file(name)?);

        Ok(())
    }

    pub(crate) async fn stop(&self, task: &str) -> Result<()> {
        self.cluster.dmctl().ok(&["stop-task", task]).await.map(drop)
    }
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The checklist of a dry run or of a cutover.
pub(crate) fn checklist(report: &Value) -> &Value {
    &report.get("cutover").unwrap_or(report)["checklist"]
}

/// What blocks the checklist, and then why the cutover has failed.
fn blocking(report: &Value) -> impl Iterator<Item = &Value> {
    let blocked = items(&checklist(report)["items"]).filter(|item| item["state"] == "blocks");
    let findings = blocked.chain([&report["cutover"]]).flat_map(|it| items(&it["findings"]));
    findings.filter(|finding| finding["severity"] == "blocks")
}

pub(crate) fn results(report: &Value) -> Vec<&str> {
    items(&report["tables"]).filter_map(|table| table["result"].as_str()).collect()
}

/// The kinds of objects that Sakila has, and an event. The first view by name depends on the
/// second.
const LIBRARY: [&str; 11] = [
    "CREATE DATABASE lib CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
    "USE lib",
    "CREATE TABLE book (id INT PRIMARY KEY)",
    "CREATE TABLE audit (n INT AUTO_INCREMENT PRIMARY KEY, book_id INT)",
    "CREATE TRIGGER log_book AFTER INSERT ON book FOR EACH ROW BEGIN INSERT INTO audit (book_id) \
     VALUES (NEW.id); END",
    "CREATE FUNCTION twice(n INT) RETURNS INT DETERMINISTIC RETURN 2 * n",
    "CREATE PROCEDURE add_book(n INT) BEGIN DO ';'; INSERT INTO lib.book VALUES (n); END",
    "CREATE VIEW z_ids AS SELECT id FROM book",
    "CREATE VIEW a_count AS SELECT COUNT(*) AS n FROM z_ids",
    "CREATE EVENT nightly ON SCHEDULE EVERY 1 DAY DO DO 1",
    "CALL add_book(1)",
];

pub(crate) async fn migrate_library(env: &Environment, id: &str, source: &Server) -> Result<()> {
    source.execute(&LIBRARY).await?;
    env.migrate(
        "lib",
        &[id],
        "route-rules: [r]",
        "routes: {r: {schema-pattern: lib, target-schema: moved}}",
    )
    .await
}

/// Migrates the library from MariaDB, with an account `app` that may write to it on both sides.
pub(crate) async fn migrate_application(env: &Environment) -> Result<()> {
    migrate_library(env, "maria", &env.maria).await?;
    for (server, database) in [(&env.maria, "lib"), (&env.target, "moved")] {
        let grant = format!("GRANT SELECT, INSERT ON {database}.* TO app");
        server.execute_as_root(&["CREATE USER app IDENTIFIED BY 'x'", &grant]).await?;
    }
    Ok(())
}

/// Whether the account of [`migrate_application`] can log in and add a book.
pub(crate) async fn application_writes(server: &Server, database: &str) -> Result<bool> {
    const READ_ONLY: u16 = 1290;
    const ACCOUNT_LOCKED: u16 = 4151;

    let insert =
        format!("INSERT INTO {database}.book VALUES ({})", rand::random_range(1000..i32::MAX));
    match async { Conn::new(server.opts_as("app", "x")).await?.query_drop(insert).await }.await {
        Ok(()) => Ok(true),
        Err(mysql_async::Error::Server(error))
            if matches!(error.code, READ_ONLY | ACCOUNT_LOCKED) =>
        {
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

pub(crate) fn source_text(id: &str, server: &Server) -> String {
    config_text::source(id, &config_text::database(server.port()), true)
}
