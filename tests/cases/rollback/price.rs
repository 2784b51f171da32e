//! The operator accepts a slow or lossy rollback before the cutover.

use std::{fs, process::Stdio};

use anyhow::{Context, Result, ensure};
use dm_tests::{ONLY_DISCARD, ServerKind, process::binary, wait};
use tokio::{io::AsyncWriteExt, process::Command, time::timeout};

use super::inheritance::{LIMITS, findings, succeeds};
use crate::cutover::fixture::{Environment, SOON, UTF8};

/// Whether the command succeeds if its question is answered with `keys`.
async fn on_terminal(env: &Environment, line: &str, keys: &str) -> Result<bool> {
    let master = env.cluster.master_addrs().concat();
    let command =
        format!("exec '{}' --master-addr={master} {line} {LIMITS}", binary("dmctl")?.display());
    let mut terminal = Command::new("script")
        .args(["-qefc", &command, "/dev/null"])
        .current_dir(env.folder.path())
        .stdin(Stdio::piped())
        .stdout(fs::File::create(env.folder.path().join("screen"))?)
        .kill_on_drop(true)
        .spawn()?;
    let mut keyboard = terminal.stdin.take().context("standard input")?;

    wait::until("the question", SOON, || async {
        let screen = env.file("screen")?;
        ensure!(screen.contains("lose every write") && screen.contains("Type yes"), "{screen}");
        Ok(Some(()))
    })
    .await?;

    keyboard.write_all(keys.as_bytes()).await?;
    Ok(timeout(SOON, terminal.wait()).await??.success())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_pause_and_a_merge_block_until_they_are_accepted() -> Result<()> {
    let env = &Environment::start(ServerKind::MySql.into(), 1).await?;
    let account = ["CREATE USER app", "GRANT INSERT ON app.* TO app"];
    let table = ["CREATE DATABASE app", "CREATE TABLE app.t (id INT PRIMARY KEY)"];
    for server in [env.mysql().await?, &env.target] {
        server.execute_as_root(&account).await?;
        server.execute_as_root(&["SET GLOBAL information_schema_stats_expiry = 0"]).await?;
    }

    env.mysql().await?.execute(&table).await?;
    env.migrate("app", &["mysql"], "", "").await?;
    let report = succeeds(env, "cutover app --dry-run --no-reverse --recompare").await?;
    ensure!(report.to_string().contains("that takes about 1"), "{report}");

    let mut texts = Vec::new();
    for n_rows in [10_000_000, 1_000_000_000] {
        let growth = format!("UPDATE mysql.innodb_table_stats SET n_rows = {n_rows}");
        env.mysql()
            .await?
            .execute_as_root(&["SET sql_log_bin = 0", &growth, "FLUSH TABLES app.t"])
            .await?;

        let report = env.cutover("app --no-reverse --dry-run", &[62616]).await?;
        let finding = findings(&report, "rollback")[0];
        ensure!(finding["id"] == "62616-e3b0c44298" && !finding.to_string().contains("downtime"));
        texts.push(finding["msg"].clone());
    }

    ensure!(texts[0] != texts[1]);
    env.cutover("app --dry-run", &[]).await?;
    succeeds(env, "cutover app --no-reverse --block accounts --accept 62616-e3b0c44298").await?;

    let database = format!("CREATE DATABASE m {UTF8}");
    let shards = [&database, "CREATE TABLE m.t1 LIKE app.t", "CREATE TABLE m.t2 LIKE app.t"];
    env.mysql().await?.execute(&shards).await?;
    let routes = "routes: {r: {schema-pattern: m, table-pattern: 't*', target-schema: m, \
                  target-table: t}}";
    env.migrate("m", &["mysql"], "route-rules: [r]", routes).await?;
    succeeds(env, "cutover rehearse m --block external").await?;

    let line = "cutover m --block external";
    let report = env.json(line).await?;
    ensure!(report["cutover"]["cause"] == "not-ready", "{report}");
    ensure!(findings(&report, "rollback")[0]["id"] == ONLY_DISCARD, "{report}");

    for (keys, is_done) in [("no\n", false), ("\x03", false), ("yes\n", true)] {
        ensure!(on_terminal(env, line, keys).await? == is_done, "{}", env.file("screen")?);
    }
    Ok(())
}
