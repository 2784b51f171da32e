//! Two sources with four shards of `orders`, a target, a cluster without tasks, and a browser.

use std::{fs, os::unix::fs::PermissionsExt};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    MariaDb, Server, ServerOptions, Version,
    certificates::Authority,
    cluster::{Cluster, Options},
    config_text,
    process::free_port,
    wait,
};
use serde_json::Value;
use tempfile::TempDir;

use crate::{
    access::certificates::sign,
    browser::{chromium::LIMIT, page::Page},
};

pub(crate) const SOURCES: [&str; 2] = ["db-eu", "db-us"];

pub(crate) struct Fixture {
    /// Asks a follower, if there is one.
    pub(crate) page: Page,
    pub(crate) cluster: Cluster,
    pub(crate) sources: [Server; 2],
    pub(crate) target: Server,
    _folder: TempDir,
}

impl Fixture {
    pub(crate) async fn start(n_masters: usize) -> Result<Self> {
        Box::pin(Self::start_with(members(n_masters))).await
    }

    pub(crate) async fn start_with(options: Options) -> Result<Self> {
        let (eu, us, target) =
            tokio::try_join!(MariaDb::start(), MariaDb::start(), MariaDb::start())?;
        Box::pin(Self::assemble(tempfile::tempdir()?, options, [eu, us], target)).await
    }

    /// The sources are MySQL, and the target is TiDB.
    pub(crate) async fn start_with_tidb(n_masters: usize) -> Result<Self> {
        let start = |version| Server::start(version, ServerOptions::default());
        let (eu, us, target) = tokio::try_join!(
            start(Version::MYSQL_8_4),
            start(Version::MYSQL_8_4),
            start(Version::TIDB)
        )?;
        Box::pin(Self::assemble(tempfile::tempdir()?, members(n_masters), [eu, us], target)).await
    }

    /// The members use mutual TLS. The browser uses HTTPS, and has logged in with an admin's token.
    pub(crate) async fn start_with_tls(n_masters: usize) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let authority = Authority::create(folder.path(), "ca")?;
        let options = Options {
            master_args: sign(&authority, "dm-master")?.0,
            worker_args: sign(&authority, "dm-worker")?.0,
            web_ports: (0..n_masters).map(|_| free_port()).collect::<Result<_>>()?,
            ..members(n_masters)
        };
        let (eu, us, target) =
            tokio::try_join!(MariaDb::start(), MariaDb::start(), MariaDb::start())?;
        let fixture = Box::pin(Self::assemble(folder, options, [eu, us], target)).await?;

        let created = wait::until("the first rule", LIMIT, || async {
            fixture.dmctl("access create-token ada --role admin").await.map(Some)
        })
        .await?;
        let token = created["token"].as_str().context("find the token")?;

        // dmctl reads this file by default.
        let file = fixture.cluster.token_file();
        fs::create_dir_all(file.parent().context("find the token's folder")?)?;
        fs::write(&file, token)?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600))?;

        let page = &fixture.page;
        page.accept_test_certificate().await?;
        page.open("").await?;
        page.fill("token", &[token]).await?;
        page.follow("[data-login]").await?;
        assert_eq!(page.text("[data-user]").await?, "ada");

        Ok(fixture)
    }

    async fn assemble(
        folder: TempDir,
        options: Options,
        sources: [Server; 2],
        target: Server,
    ) -> Result<Self> {
        for (idx, shard) in [(0, 1), (0, 2), (1, 3), (1, 4)] {
            let database = format!("shop_0{shard}");
            create_table(&sources[idx], &database, "orders", shard * 1000, 250).await?;
        }

        let mut cluster = Cluster::start(folder.path(), options).await?;
        let leader = cluster.wait_leader(LIMIT).await?;
        let master =
            cluster.master_names().into_iter().find(|name| *name != leader).unwrap_or(leader);
        let origin = match cluster.web_addr(&master) {
            Some(addr) => format!("https://{addr}"),
            None => format!("http://{}", cluster.master_addr(&master)?),
        };
        let page = Page::start(&origin).await?;

        Ok(Self { page, cluster, sources, target, _folder: folder })
    }

    /// Runs a command that must succeed. Its words have no quotes.
    pub(crate) async fn dmctl(&self, line: &str) -> Result<Value> {
        self.cluster.dmctl().ok(&line.split(' ').collect::<Vec<_>>()).await
    }

    /// The status of a task's first subtask according to dmctl.
    pub(crate) async fn subtask(&self, task: &str) -> Result<Value> {
        Ok(self.dmctl(&format!("query-status {task}")).await?["sources"][0]["subTaskStatus"][0]
            .take())
    }

    pub(crate) async fn create_sources(&self) -> Result<()> {
        for (id, server) in SOURCES.into_iter().zip(&self.sources) {
            let file = config_text::source(id, &config_text::database(server.port()), true);
            fs::write(self.cluster.folder().join("source.yaml"), file)?;
            self.dmctl("operate-source create source.yaml").await?;
        }
        Ok(())
    }

    /// Migrates the databases that begin with `name` into the database `name`, and waits until the
    /// page shows `state`. The task `analytics` copies slowly, in short rounds.
    pub(crate) async fn start_task(&self, name: &str, sources: &[&str], state: &str) -> Result<()> {
        let mut file =
            config_text::task_head(name, "all", &config_text::database(self.target.port()));
        let (throttle, dump) = if name == "analytics" {
            ("throttle: {copy-rows-per-second: 100}\n", "max-view-age: 8s")
        } else {
            ("", "")
        };

        file += throttle;
        file += if sources.len() > 1 {
            "shard-mode: pessimistic\nmysql-instances:\n"
        } else {
            "mysql-instances:\n"
        };

        for id in sources {
            file += &format!(
                "  - {{source-id: {id}, block-allow-list: b, route-rules: [r], \
                 validator-config-name: v, mydumper: {{{dump}}}}}\n"
            );
        }

        file += &format!(
            "block-allow-list: {{b: {{do-dbs: ['{name}*']}}}}\n\
             validators: {{v: {{mode: full, budget: 100%}}}}\n\
             routes: {{r: {{schema-pattern: '{name}*', target-schema: {name}}}}}\n"
        );
        fs::write(self.cluster.folder().join("task.yaml"), file)?;

        // On a busy machine, the answer may come before the workers have started.
        let answer = self.cluster.dmctl().json(&["start-task", "task.yaml"]).await?;
        ensure!(answer["result"] == true, "{answer:#}");
        self.until_state(name, state).await
    }

    pub(crate) async fn until_state(&self, task: &str, state: &str) -> Result<()> {
        self.page.text(&format!("[data-task={task}][data-state='{state}']")).await.map(drop)
    }

    /// Waits until the target has that many rows in `table WHERE …`.
    pub(crate) async fn until_rows(&self, rows: &str, n_rows: u64) -> Result<()> {
        wait::until(rows, LIMIT, || async {
            let n_found = self.target.number(&format!("SELECT COUNT(*) FROM {rows}")).await?;
            ensure!(n_found == n_rows, "{n_found} rows instead of {n_rows}");
            Ok(Some(()))
        })
        .await
    }
}

fn members(n_masters: usize) -> Options {
    Options { n_masters, n_workers: n_masters.min(2), ..Options::default() }
}

pub(crate) async fn create_table(
    server: &Server,
    database: &str,
    name: &str,
    first_id: u32,
    n_rows: u32,
) -> Result<()> {
    let row = |number: u32| format!("({}, {}, 'open')", first_id + number - 1, number * 7 % 900);
    let rows: Vec<String> = (1..=n_rows).map(row).collect();
    let statements = [
        format!("CREATE DATABASE IF NOT EXISTS {database}"),
        format!(
            "CREATE TABLE {database}.{name} (id INT PRIMARY KEY, amount INT, note VARCHAR(200))"
        ),
        format!("INSERT INTO {database}.{name} VALUES {}", rows.join(", ")),
    ];
    server.execute(&statements.each_ref().map(String::as_str)).await
}

/// The strings at a JSON pointer in each item of a list.
pub(crate) fn strings(list: &Value, pointer: &str) -> Vec<String> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(|item| Some(item.pointer(pointer)?.as_str()?.to_owned()))
        .collect()
}
