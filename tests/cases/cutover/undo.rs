//! A cutover that fails, or loses dmctl, its master or the leader, after the source has become read-only.

use anyhow::{Context, Result, ensure};
use dm_tests::{ServerKind, process::Process, wait};
use mysql_async::{Conn, prelude::Queryable};
use nix::sys::signal::Signal;

use crate::fixture::{Environment, SOON, migrate_library};

/// Until the returned connection commits, a cutover cannot raise a counter, and waits with a read-only source.
async fn start(n_masters: usize) -> Result<(Environment, Conn)> {
    let env = Environment::start(ServerKind::MariaDb.into(), n_masters).await?;
    migrate_library(&env, "mysql", &env.mysql).await?;
    env.mysql.execute(&["BEGIN", "INSERT INTO lib.audit VALUES (900, 0)", "ROLLBACK"]).await?;
    let mut reader = env.target.session().await?;
    reader.query_drop("BEGIN").await?;
    reader.query_drop("SELECT * FROM moved.audit").await?;
    Ok((env, reader))
}

/// Returns dmctl when the cutover waits.
async fn begin(env: &Environment, master: &str) -> Result<Process> {
    let line = format!(
        "--master-addr={} cutover lib --set-read-only --create-objects --reverse",
        env.cluster.master_addr(master)?
    );
    let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let dmctl = Process::start(env.folder.path(), &format!("dmctl-{}", rand::random::<u32>()), "dmctl", &args, &[])?;
    wait::until("the counters", SOON, || async {
        ensure!(dmctl.log_tail(9).contains("raising counters"), "{}", dmctl.log_tail(99));
        Ok(Some(()))
    })
    .await?;
    ensure!(env.mysql.number("SELECT @@super_read_only").await? == 1);
    Ok(dmctl)
}

fn exits(mut dmctl: Process, code: i32, text: &str) -> Result<String> {
    let (found, output) = (dmctl.wait_exit(SOON)?, dmctl.log_tail(usize::MAX));
    ensure!(found == Some(code) && output.contains(text), "{output}");
    Ok(output)
}

async fn becomes_writable(env: &Environment) -> Result<()> {
    wait::until("read_only = OFF", SOON, || async {
        Ok((env.mysql.number("SELECT @@read_only").await? == 0).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_is_writable_again_after_a_killed_dmctl_and_after_a_late_failure() -> Result<()> {
    let (env, mut reader) = start(1).await?;
    let mut dmctl = begin(&env, "master1").await?;
    env.cutover("lib", &[60966]).await?;
    dmctl.kill()?;
    becomes_writable(&env).await?;
    reader.query_drop("COMMIT").await?;

    // Only the reverse task's precheck notices this, when all objects have moved.
    env.target.execute(&["SET GLOBAL binlog_row_image = MINIMAL"]).await?;
    let report = env.cutover("lib --set-read-only --create-objects --reverse", &[60963]).await?;
    ensure!(report.to_string().contains("binlog_row_image"), "{report}");
    ensure!(env.target.number("SELECT moved.twice(1)").await.is_err());
    becomes_writable(&env).await?;
    env.mysql.execute(&["CALL lib.add_book(2)"]).await?;
    env.cutover("lib --dry-run", &[]).await?;
    ensure!(env.target.number("SELECT COUNT(*) FROM moved.audit").await? == 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_is_writable_again_after_ctrl_c() -> Result<()> {
    let (env, _reader) = start(1).await?;
    let dmctl = begin(&env, "master1").await?;
    dmctl.signal(Signal::SIGINT)?;
    exits(dmctl, 1, "The dm-master undoes")?;
    becomes_writable(&env).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_shuts_down_makes_mysql_writable() -> Result<()> {
    let (mut env, _reader) = start(1).await?;
    let dmctl = begin(&env, "master1").await?;
    env.cluster.process("master1")?.terminate(SOON)?;
    exits(dmctl, 1, "60965")?;
    becomes_writable(&env).await
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_killed_master_dmctl_prints_what_to_run_in_mysql() -> Result<()> {
    let (mut env, _reader) = start(1).await?;
    let dmctl = begin(&env, "master1").await?;
    env.cluster.process("master1")?.kill()?;
    let (output, prefix) = (exits(dmctl, 1, "To undo")?, format!("on 127.0.0.1:{}: ", env.mysql.port()));
    let steps: Vec<&str> = output.lines().filter_map(|line| line.trim().strip_prefix(&prefix)).collect();
    env.mysql.execute(&steps).await?;
    becomes_writable(&env).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_from_mysql_outlasts_the_leader() -> Result<()> {
    let (mut env, mut reader) = start(3).await?;
    let leader = env.cluster.wait_leader(SOON).await?;
    let follower = env.cluster.master_names().into_iter().find(|it| *it != leader).context("a follower")?;
    let dmctl = begin(&env, &follower).await?;
    env.cluster.process(&leader)?.kill()?;
    reader.query_drop("COMMIT").await?;
    exits(dmctl, 0, "the reverse task is running").map(drop)
}
