//! What a user of DM brings along: tasks that DM has run, and exported files. And the way back.

#[path = "from_dm/answers.rs"]
mod answers;
#[path = "from_dm/binlog_schema.rs"]
mod binlog_schema;
#[path = "from_dm/files.rs"]
mod files;
#[path = "from_dm/precheck.rs"]
mod precheck;
#[path = "from_dm/real_dm.rs"]
mod real_dm;
#[path = "from_dm/recorded.rs"]
mod recorded;
#[path = "from_dm/updates.rs"]
mod updates;
#[path = "from_dm/way_back.rs"]
mod way_back;

use dm_tests::{Server, ServerKind, ServerOptions, Version, cluster::Options};

use super::{fixture::Bench, runner::Cases};

#[tokio::test(flavor = "multi_thread")]
async fn from_dm() {
    let mut cases = Cases::begin("from DM");
    let started = Bench::start_with(ServerKind::MySql, |folder| {
        let key = folder.join("secret.key");
        std::fs::write(&key, "07".repeat(32))?;
        let args = vec![format!("--secret-key-path={}", key.display())];
        Ok(Options { n_masters: 1, n_workers: 1, master_args: args.clone(), worker_args: args, ..Options::default() })
    });
    let bench = started.await.expect("start a cluster");
    cases.run("export and import", Box::pin(files::export_and_import(&bench))).await;
    bench.create_source("src").await.expect("create a source");
    cases.run("the way back, and here again", Box::pin(way_back::between_two_alters(&bench))).await;
    cases.run("DM runs at the same time", Box::pin(way_back::dm_runs_too(&bench))).await;
    cases.run("DM goes on before the worker does", Box::pin(way_back::dm_goes_on_first(&bench))).await;
    cases.run("a killed DM, by GTID", Box::pin(way_back::killed_dm(&bench))).await;
    cases.run("the way back with changes that wait", Box::pin(way_back::waiting_changes(&bench))).await;
    cases.run("incomplete GTIDs of DM", Box::pin(way_back::incomplete_gtids(&bench))).await;
    cases.run("updates of a task", Box::pin(updates::of_task(&bench))).await;
    cases.run("other rules during a copy", Box::pin(updates::during_copy(&bench))).await;
    cases.run("updates of the address", Box::pin(updates::of_address(&bench))).await;
    cases.run("a password that looks encrypted", Box::pin(files::password_that_looks_encrypted(&bench))).await;
    cases.run("keys without effect", Box::pin(files::keys_without_effect(&bench))).await;
    cases.run("safe-mode-duration", Box::pin(files::safe_mode_duration(&bench))).await;
    cases.run("answers about members", Box::pin(answers::of_members(&bench))).await;
    cases.run("answers at the start", Box::pin(answers::of_starts(&bench))).await;
    cases.run("answers at errors", Box::pin(answers::of_errors(&bench))).await;
    cases.run("answers while the target is locked", Box::pin(answers::while_waiting(&bench))).await;
    cases.run("binlog-schema", Box::pin(binlog_schema::tells_what_rows_mean(&bench))).await;
    cases.run("precheck items", Box::pin(precheck::items(&bench))).await;
    cases.run("precheck of binlog_db", Box::pin(precheck::binlog_db(&bench))).await;
    cases.end();
}

#[tokio::test(flavor = "multi_thread")]
async fn with_mariadb() -> anyhow::Result<()> {
    let mut cases = Cases::begin("from DM");
    let mut bench =
        Bench::start(ServerKind::MariaDb, Options { n_masters: 1, n_workers: 1, ..Options::default() }).await?;
    let target = Server::start(ServerKind::MariaDb, ServerOptions::default().with_server_id(3)).await?;
    cases.run("sequence numbers that go back", Box::pin(way_back::numbers_go_back(&bench))).await;
    Box::pin(recorded::all(&mut cases, &mut bench, &target)).await;
    cases.end();
    Ok(())
}

/// With MariaDB, because newer MySQL writes its cascades into the binlog.
#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_parent() -> anyhow::Result<()> {
    let mut cases = Cases::begin("from DM");
    let bench = Bench::start(ServerKind::MariaDb, Options { n_masters: 1, n_workers: 1, ..Options::default() }).await?;
    bench.create_source("src").await?;
    cases.run("binlog-schema names a parent", Box::pin(binlog_schema::names_a_parent(&bench))).await;
    cases.end();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn recorded_states_on_tidb() -> anyhow::Result<()> {
    dm_tests::require_tidb!();
    let mut cases = Cases::begin("from DM, into TiDB");
    let mut bench =
        Bench::start(ServerKind::MariaDb, Options { n_masters: 1, n_workers: 1, ..Options::default() }).await?;
    let target = Server::start(Version::TIDB, ServerOptions::default()).await?;
    Box::pin(recorded::all(&mut cases, &mut bench, &target)).await;
    cases.end();
    Ok(())
}
