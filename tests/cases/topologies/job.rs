//! A migration with real processes, whose accounts have only the grants that dmctl prints. In the
//! target, all its databases and accounts begin with its name. The task is `app`.

use std::{collections::BTreeSet, fs, time::Duration};

use anyhow::{Result, bail, ensure};
use dm_tests::{
    Server, Version,
    cluster::{Cluster, Options},
    config_text, contents,
    process::Process,
    wait,
    writer::Writer,
};
use mysql_async::{Conn, prelude::Queryable};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(240);
const POLL: Duration = Duration::from_millis(300);
/// DM's account in the sources.
pub(super) const READER: &str = "reader";

/// `log` has no key, so a transaction that is applied twice leaves an extra row.
const TABLES: [&str; 2] = [
    "CREATE TABLE orders (id BIGINT AUTO_INCREMENT PRIMARY KEY, n INT)",
    "CREATE TABLE log (order_id BIGINT)",
];
const ORDER: [&str; 6] = [
    "BEGIN",
    "INSERT INTO orders (n) VALUES (0)",
    "INSERT INTO log VALUES (LAST_INSERT_ID())",
    "UPDATE orders SET n = n + 1 ORDER BY id DESC LIMIT 3",
    "DELETE FROM orders WHERE id = CAST(LAST_INSERT_ID() AS SIGNED) - 50 AND id % 3 = 0",
    "COMMIT",
];

pub(super) struct Job<'a> {
    /// Also the name of the migrated database.
    pub(super) name: &'a str,
    pub(super) target: &'a Server,
    pub(super) cluster: Cluster,
    pub(super) primaries: Vec<Server>,
    /// Of the accounts in the target, which other people may be able to reach.
    password: String,
    _folder: TempDir,
}

impl<'a> Job<'a> {
    /// Creates the accounts and the application's tables, and starts a cluster without sources.
    pub(super) async fn new(
        primaries: Vec<Server>,
        target: &'a Server,
        name: &'a str,
    ) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let options = Options { n_masters: 1, n_workers: primaries.len(), ..Options::default() };
        let cluster = Cluster::start(folder.path(), options).await?;
        let password = format!("Pw-1{:016x}", rand::random::<u64>());

        for server in primaries.iter().chain([target]) {
            // The checklist can compare only hashes without a salt.
            let plugin = if server.version() == Version::MYSQL_8_0 {
                "WITH mysql_native_password"
            } else {
                ""
            };
            server
                .execute_as_root(&[
                    &format!("CREATE USER {name}_app IDENTIFIED {plugin} BY '{password}'"),
                    &format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {name}.* TO {name}_app"),
                ])
                .await?;
        }
        target
            .execute_as_root(&[&format!("CREATE USER {name}_dm IDENTIFIED BY '{password}'")])
            .await?;

        let job = Self { name, target, cluster, primaries, password, _folder: folder };
        for primary in &job.primaries {
            primary
                .execute_as_root(&[
                    // The kit's account becomes an administrator, which a cutover ignores.
                    "GRANT USAGE ON *.* TO dm WITH GRANT OPTION",
                    &format!("CREATE USER {READER} IDENTIFIED BY 'dm'"),
                    &format!("CREATE DATABASE {name} COLLATE utf8mb4_general_ci"),
                ])
                .await?;
            job.execute(primary, &TABLES).await?;
        }

        Ok(job)
    }

    /// Executes statements in the migrated database, as an administrator.
    pub(super) async fn execute(&self, server: &Server, statements: &[&str]) -> Result<()> {
        let select = format!("USE {}", self.name);
        server.execute_as_root(&[&[select.as_str()], statements].concat()).await
    }

    /// Runs `operate-source create` or `update` for the source `s0`, `s1` and so on.
    pub(super) async fn operate_source(
        &self,
        verb: &str,
        source_idx: usize,
        server: &Server,
    ) -> Result<()> {
        let from = config_text::database_at("127.0.0.1", server.port(), READER);
        let text = config_text::source(&format!("s{source_idx}"), &from, true);
        fs::write(self.cluster.folder().join("source.yaml"), text)?;

        self.dmctl(&format!("operate-source {verb} source.yaml")).await
    }

    /// Starts the task. `settings` has its mode and its instances, which use the list `app`.
    pub(super) async fn start_task(&self, target_port: u16, settings: &str) -> Result<()> {
        let Self { name, password, .. } = self;
        let task = format!(
            "name: app\nmeta-schema: {name}_meta\nblock-allow-list: {{app: {{do-dbs: [{name}]}}}}\n\
             target-database: {{host: 127.0.0.1, port: {target_port}, user: {name}_dm, \
             password: {password}}}\n{settings}\n"
        );
        fs::write(self.cluster.folder().join("task.yaml"), task)?;

        self.grant_printed("check-task task.yaml --warn 100 --error 100").await?;
        self.dmctl("start-task task.yaml").await
    }

    /// Repeats a command until it prints no GRANT for DM's accounts, and executes each one once.
    /// Those for a source run on the primaries, from where they reach the replicas.
    async fn grant_printed(&self, line: &str) -> Result<()> {
        let words: Vec<&str> = line.split(' ').chain(["--output=table"]).collect();
        let accounts: [(String, Vec<&Server>); 2] = [
            (READER.to_owned(), self.primaries.iter().collect()),
            (format!("{}_dm", self.name), vec![self.target]),
        ];
        let executed = parking_lot::Mutex::new(BTreeSet::new());

        self.until("enough privileges", || async {
            let output = self.cluster.dmctl().run(&words).await?.stdout;
            let mut is_complete = true;

            for (user, servers) in &accounts {
                for sql in grants_to(user, &output) {
                    is_complete = false;
                    if !executed.lock().insert(sql.to_owned()) {
                        continue;
                    }

                    println!("{sql}");
                    for server in servers {
                        let granted = server.execute_as_root(&[sql]).await;
                        granted.map_err(|error| wait::violation(format!("{error:#}")))?;
                    }
                }
            }

            ensure!(is_complete, "{output}");
            Ok(Some(()))
        })
        .await
    }

    /// Runs a command that must succeed.
    pub(super) async fn dmctl(&self, line: &str) -> Result<()> {
        println!("dmctl {line}");
        let words: Vec<&str> =
            line.split_whitespace().chain(["--output=table", "--strict-exit"]).collect();
        let mut arguments = self.cluster.dmctl().with_finding_ids(&words).await?;
        arguments.insert(0, format!("--master-addr={}", self.cluster.master_addr("master1")?));

        // With a distant TiDB, a cutover can take longer than `Dmctl` allows.
        let mut process = Process::start(self.cluster.folder(), "dmctl", "dmctl", &arguments, &[])?;
        let log = process.log.clone();
        let code = tokio::task::spawn_blocking(move || process.wait_exit(LIMIT)).await??;
        let output = fs::read_to_string(&log)?;
        println!("{output}");
        fs::remove_file(log)?;

        ensure!(code == Some(0), "dmctl {line} has failed\n{}", self.cluster.log_tails());
        Ok(())
    }

    /// Runs `cutover` or `rollback`, with a write block for only the application's account.
    pub(super) async fn switch(&self, verb: &str, flags: &str) -> Result<()> {
        let line = format!("{verb} app --block=accounts --accounts={}_app", self.name);
        self.grant_printed(&format!("{line} --dry-run")).await?;

        // TiDB's default `sql_mode` and collation are not those of the source.
        let settings = if self.target.version() == Version::TIDB {
            "--accept-items=substitutes,settings"
        } else {
            ""
        };
        self.dmctl(&format!("{line} --max-downtime=1m {settings} {flags}")).await
    }

    /// A session of the application.
    pub(super) async fn log_in(&self, server: &Server) -> Result<Conn> {
        let user = format!("{}_app", self.name);
        let mut conn = Conn::new(server.opts_as(&user, &self.password)).await?;
        conn.query_drop(format!("USE {}", self.name)).await?;
        Ok(conn)
    }

    /// Writes orders to each primary, with interleaved ids. A client ends at its first error.
    pub(super) async fn application(&self) -> Result<Writer> {
        let mut writer = Writer::default();
        for (primary, offset) in self.primaries.iter().zip(1..) {
            let mut conn = self.log_in(primary).await?;
            let ids =
                format!("SET auto_increment_increment = 10, auto_increment_offset = {offset}");
            conn.query_drop(ids).await?;

            writer.add(|control| async move {
                while !control.is_stopped() {
                    order(&mut conn)
                        .await
                        .inspect_err(|error| println!("the application: {error}"))?;
                    control.count_change();
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                Ok(())
            });
        }

        writer.go_on(10).await?;
        Ok(writer)
    }

    /// Waits until an order that the application has yet to write has arrived from each primary.
    pub(super) async fn replicates(&self) -> Result<()> {
        let name = self.name;
        for primary in &self.primaries {
            let last = primary.number(&format!("SELECT MAX(id) FROM {name}.orders")).await?;
            let later = format!(
                "SELECT COUNT(*) FROM {name}.orders WHERE id > {last} AND id % 10 = {last} % 10"
            );
            self.target_has(&later).await?;
        }
        Ok(())
    }

    /// Waits until a query gives a number other than 0 in the target.
    pub(super) async fn target_has(&self, sql: &str) -> Result<()> {
        self.until(sql, || async { Ok((self.target.number(sql).await? > 0).then_some(())) }).await
    }

    /// The target has exactly the tables, columns and rows of the primaries.
    pub(super) async fn same(&self) -> Result<()> {
        contents::same_merged(&self.primaries, self.target, self.name).await
    }

    /// Waits for a verdict of validation that is based on at least one table.
    pub(super) async fn verdict(&self, expected: &str) -> Result<()> {
        self.until(expected, || async {
            let report = self.cluster.dmctl().json(&["validation", "report", "app"]).await?;
            ensure!(report["verdict"] == expected && report["tables"][0].is_object(), "{report}");
            Ok(Some(()))
        })
        .await
    }

    /// As [`wait::until`], with the task's status in the error.
    pub(super) async fn until<F>(&self, what: &str, ask: impl FnMut() -> F) -> Result<()>
    where
        F: Future<Output = Result<Option<()>>>,
    {
        let Err(error) = wait::until_every(POLL, what, LIMIT, ask).await else { return Ok(()) };

        let status = self.cluster.dmctl().run(&["query-status", "app", "--output=table"]).await?;
        bail!("{error:#}\n{}\n{}", status.stdout, self.cluster.log_tails())
    }
}

/// One transaction of the application.
pub(super) async fn order(conn: &mut Conn) -> Result<()> {
    for sql in ORDER {
        conn.query_drop(sql).await?;
    }
    Ok(())
}

fn grants_to<'a>(user: &str, output: &'a str) -> Vec<&'a str> {
    let grantee = format!(" TO '{user}'@'%'");
    let parts = output.split([';', '\n']).filter(|part| part.contains(&grantee));
    parts.filter_map(|part| Some(&part[part.find("GRANT ")?..])).collect()
}
