//! Plants values wherever a cluster can hold them, confirms that an operator sees them, and
//! searches the bundle.
//!
//! Every planted string contains `PLANTED`, and every planted number is `NUMBER`.

use std::{fs, time::Duration};

use anyhow::{Result, ensure};
use dm_tests::{
    MariaDb, MySql, Server,
    cluster::{Cluster, Options},
    config_text, wait,
};

use super::unpacked::Unpacked;

const LIMIT: Duration = Duration::from_secs(120);
const NUMBER: &str = "4111222233334444";
/// Each task migrates the database of its name.
const TASKS: [&str; 6] = ["compared", "refused", "signalled", "altered", "duplicated", "merged"];

#[tokio::test]
async fn nothing_planted_in_mariadb_is_in_the_bundle() -> Result<()> {
    plant_and_search(MariaDb::start().await?, MariaDb::start().await?).await
}

#[tokio::test]
async fn nothing_planted_in_mysql_is_in_the_bundle() -> Result<()> {
    plant_and_search(MySql::start().await?, MySql::start().await?).await
}

async fn plant_and_search(source: Server, target: Server) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::start(folder.path(), options()).await?;
    start_tasks(&cluster, &source, &target).await?;
    cause_errors(&source, &target).await?;
    submit(&cluster, &["validation", "start", "compared", "--mode", "full"]).await?;

    for (command, value) in [
        ("config task compared", "PLANTED_filter"),
        ("validation show-error compared", "PLANTED_difference"),
        ("show-refused-row refused", "PLANTED_refused"),
        ("query-status signalled", "PLANTED_signal"),
        ("query-status altered", "PLANTED_default"),
        ("query-status altered", NUMBER),
        ("query-status duplicated", "ErrCode"),
        ("shard-ddl-lock merged", "PLANTED_shard"),
    ] {
        until_shown(&cluster, command, value).await?;
    }

    ensure!(!cluster.log_lines_with("PLANTED").is_empty(), "the logs have nothing to redact");

    let master = cluster.process("master1")?.log.clone();
    let worker = cluster.process("worker1")?.log.clone();
    let flags = ["--log-file", &master.to_string_lossy(), &worker.to_string_lossy()];

    let bundle = Unpacked::create(&cluster.dmctl(), &flags).await?;
    let all = bundle.read("*")?;
    let leaks: Vec<_> = all
        .lines()
        .filter(|it| it.to_uppercase().contains("PLANTED") || it.contains(NUMBER))
        .collect();
    ensure!(leaks.is_empty() && bundle.missing.is_empty(), "{leaks:#?}");

    for (file, kept) in [
        ("sources/one/config.json", "migrator"),
        ("tasks/compared/config.json", "id = ? OR v = <redacted>"),
        ("tasks/compared/validation.json", "openDifferences"),
        ("shard-ddl-locks.json", "<redacted>"),
        ("status.json", "Error 1048"),
        ("workers/worker1/log.txt", "BIGINT DEFAULT ?"),
        ("log-files/2-*", "BIGINT DEFAULT ?"),
    ] {
        bundle.expect(file, kept)?;
    }

    Ok(())
}

fn options() -> Options {
    let env = vec![("DM_CLUSTER_TOKEN".to_owned(), "PLANTED".repeat(5))];
    Options {
        n_masters: 1,
        n_workers: 1,
        master_sections: "[webhook]\nurl = 'http://127.0.0.1:1/PLANTED'\n\
                          authorization = 'Bearer PLANTED'"
            .into(),
        worker_args: vec!["--log-format=json".into(), "-L=debug".into()],
        master_env: env.clone(),
        worker_env: env,
        ..Options::default()
    }
}

async fn create_account(server: &Server) -> Result<String> {
    server
        .execute_as_root(&[
            "CREATE USER migrator IDENTIFIED BY 'PLANTED'",
            "GRANT ALL ON *.* TO migrator",
        ])
        .await?;
    Ok(format!(
        "{{host: 127.0.0.1, port: {}, user: migrator, password: PLANTED}} # was PLANTED",
        server.port()
    ))
}

async fn start_tasks(cluster: &Cluster, source: &Server, target: &Server) -> Result<()> {
    let from = create_account(source).await?;
    let to = create_account(target).await?;
    fs::write(cluster.folder().join("source.yaml"), config_text::source("one", &from, true))?;
    submit(cluster, &["operate-source", "create", "source.yaml"]).await?;

    for name in TASKS {
        source
            .execute(&[
                &format!("CREATE DATABASE {name}"),
                &format!("CREATE TABLE {name}.t (id BIGINT PRIMARY KEY, v VARCHAR(50))"),
                &format!("CREATE TABLE {name}.u LIKE {name}.t"),
                &format!("INSERT INTO {name}.t VALUES ({NUMBER}, 'PLANTED_row')"),
            ])
            .await?;
    }

    for name in TASKS {
        fs::write(cluster.folder().join("task.yaml"), task_file(name, &to))?;
        submit(cluster, &["start-task", "task.yaml"]).await?;
        until_shown(cluster, &format!("query-status {name}"), "syncerBinlog").await?;
    }

    Ok(())
}

fn task_file(name: &str, target: &str) -> String {
    let head = config_text::task_head(name, "all", target);
    let shard_mode = if name == "merged" { "pessimistic" } else { "" };

    format!(
        r#"{head}shard-mode: "{shard_mode}"
mysql-instances:
- {{source-id: one, block-allow-list: b, route-rules: [r], filter-rules: [f], expression-filters: [e], loader-config-name: l, syncer-thread: 1}}
block-allow-list: {{b: {{do-dbs: [{name}]}}}}
routes: {{r: {{schema-pattern: merged, table-pattern: "*", target-schema: merged, target-table: t}}}}
filters: {{f: {{schema-pattern: {name}, sql-pattern: [PLANTED_pattern], action: Ignore}}}}
expression-filter: {{e: {{schema: {name}, table: u, insert-value-expr: "id = {NUMBER} OR v = 'PLANTED_filter'"}}}}
loaders: {{l: {{pool-size: 1, dir: "s3://bucket/dump?access-key=PLANTED&secret-access-key=PLANTED"}}}}
"#
    )
}

async fn cause_errors(source: &Server, target: &Server) -> Result<()> {
    target
        .execute_as_root(&[
            "UPDATE compared.t SET v = 'PLANTED_difference'",
            "ALTER TABLE refused.t MODIFY v VARCHAR(11)",
            // DM shows the message of error 1048, which normally names only a column.
            "CREATE TRIGGER signalled.s BEFORE INSERT ON signalled.t FOR EACH ROW BEGIN SET @v = \
             NEW.v; SIGNAL SQLSTATE '23000' SET MYSQL_ERRNO = 1048, MESSAGE_TEXT = @v; END",
            "DROP TABLE altered.t",
            "INSERT INTO duplicated.t VALUES (1, 'PLANTED_row')",
        ])
        .await?;

    source
        .execute_as_root(&[
            "CREATE USER other IDENTIFIED BY 'PLANTED'",
            "CREATE VIEW compared.w AS SELECT 'PLANTED_view' AS c",
            "ALTER TABLE compared.u /* PLANTED */ COMMENT 'PLANTED_comment'",
            "INSERT INTO refused.t VALUES (1, 'PLANTED_refused')",
            "INSERT INTO signalled.t VALUES (1, 'PLANTED_signal')",
            &format!(
                r"ALTER TABLE altered.t ADD n BIGINT DEFAULT {NUMBER}, ADD s CHAR(30) DEFAULT 'O\'PLANTED_default'"
            ),
            "ALTER TABLE duplicated.t ADD UNIQUE (v)",
            "ALTER TABLE merged.t ADD e ENUM('PLANTED_shard')",
        ])
        .await
}

/// On an overloaded machine, a precheck or the worker's confirmation can time out. The caller waits
/// for the effect.
async fn submit(cluster: &Cluster, args: &[&str]) -> Result<()> {
    wait::until(args[0], LIMIT, || async {
        let answer = cluster.dmctl().json(args).await?;
        ensure!(
            answer["result"] == true || answer["msg"].to_string().contains("already exist"),
            "{answer:#}"
        );
        Ok(Some(()))
    })
    .await
}

async fn until_shown(cluster: &Cluster, command: &str, expected: &str) -> Result<()> {
    wait::until_every(Duration::from_millis(300), expected, LIMIT, || async {
        let output = cluster.dmctl().run(&command.split(' ').collect::<Vec<_>>()).await?;
        ensure!(output.stdout.contains(expected), "{output:?}");
        Ok(Some(()))
    })
    .await
}
