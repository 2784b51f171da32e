//! What a signal or a closed terminal does to a cutover, and how a cutover names the transaction
//! that holds it up.

use anyhow::{Context, Result, ensure};
use dm_tests::{process::Process, wait};
use mysql_async::{Conn, prelude::Queryable};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::migrate::{
    cutover::{LINE, is_blocked, stalls_in_the_outage},
    fixture::{LIMIT, Run, Shop, proc_file},
};

/// The tests themselves may run under `nohup`.
const PLAIN: &[&str] = &["env", "--default-signal=HUP"];

/// Runs a program in a terminal of its own. Killing the wrapper closes that terminal: the kernel
/// sends SIGHUP, and every later write fails with EIO.
const TERMINAL: &[&str] = &[
    "bash",
    "-c",
    r#"SHELL=/bin/sh exec script -qfc "exec env --default-signal=HUP ${*@Q}" /dev/null"#,
    "terminal",
];

async fn start() -> Result<Shop> {
    let shop = Shop::start().await?;
    shop.add_application().await?;
    Ok(shop)
}

async fn migrate(shop: &Shop, wrapper: &[&str]) -> Result<Run> {
    shop.dmctl_under(wrapper, &shop.arguments(LINE), &[]).map(Run)?.prints("In sync").await
}

/// Returns the cutover's status once it has `stage`.
async fn reaches(shop: &Shop, stage: &str) -> Result<Value> {
    wait::until(stage, LIMIT, || async {
        let status = shop.dmctl().json(&["cutover", "status", "shop"]).await?["cutover"].take();
        ensure!(status["stage"] == stage, "{status}");
        Ok(Some(status))
    })
    .await
}

/// Closes the terminal, and waits until the dmctl in it has exited.
async fn close(mut terminal: Run) -> Result<()> {
    let dmctl = *terminal.children()?.first().context("find dmctl")?;
    terminal.0.kill()?;
    wait::until("the exit of dmctl", LIMIT, || async {
        Ok(proc_file(dmctl, "cmdline").is_empty().then_some(()))
    })
    .await
}

async fn is_cancelled(shop: &Shop, mut cutover: Process, locker: Conn) -> Result<()> {
    let code = cutover.wait_exit(LIMIT)?;
    let output = cutover.log_tail(usize::MAX);
    ensure!(
        code == Some(1) && output.contains("was cancelled") && !is_blocked(shop).await?,
        "{code:?}: {output}"
    );

    Ok(locker.disconnect().await?)
}

#[tokio::test]
async fn migrate_undoes_the_cutover_at_a_sighup_and_when_its_terminal_is_closed() -> Result<()> {
    let shop = start().await?;
    let run = migrate(&shop, PLAIN).await?;
    let (cutover, locker) = stalls_in_the_outage(&shop, PLAIN).await?;
    // A shell repeats the terminal's signal, and systemd adds a SIGTERM. Neither may cut the undo
    // short.
    for signal in [Signal::SIGHUP, Signal::SIGHUP, Signal::SIGTERM] {
        run.0.signal(signal)?;
    }
    is_cancelled(&shop, cutover, locker).await?;
    run.exits(0, "The cutover was cancelled")?;

    let terminal = migrate(&shop, TERMINAL).await?;
    let (cutover, locker) = stalls_in_the_outage(&shop, PLAIN).await?;
    close(terminal).await?;
    is_cancelled(&shop, cutover, locker).await?;

    let run = migrate(&shop, &["nohup"]).await?;
    run.0.signal(Signal::SIGHUP)?;
    shop.replicates().await?;
    run.stop(Signal::SIGTERM).await
}

#[tokio::test]
async fn a_sighup_or_a_closed_terminal_undoes_the_cutover_and_sigkill_does_not() -> Result<()> {
    let shop = start().await?;
    let _run = migrate(&shop, PLAIN).await?;
    let (cutover, locker) = stalls_in_the_outage(&shop, PLAIN).await?;
    cutover.signal(Signal::SIGHUP)?;
    is_cancelled(&shop, cutover, locker).await?;

    // Only a dmctl that survives its failing writes asks for the abort, and runs the resume
    // command.
    let (terminal, locker) = stalls_in_the_outage(&shop, TERMINAL).await?;
    close(Run(terminal)).await?;
    let status = reaches(&shop, "Undone").await?;
    ensure!(status["cause"] == "cancelled" && !is_blocked(&shop).await?, "{status}");
    locker.disconnect().await?;

    // The leader commits before it misses dmctl. Nobody runs the resume command.
    let (mut cutover, locker) = stalls_in_the_outage(&shop, PLAIN).await?;
    cutover.kill()?;
    locker.disconnect().await?;
    let status = reaches(&shop, "Committed").await?;
    ensure!(status["outstandingCommands"][0] == "resume" && is_blocked(&shop).await?, "{status}");
    shop.dmctl().ok(&["cutover", "done", "shop", "resume"]).await?;
    reaches(&shop, "Done").await.map(drop)
}

#[tokio::test]
async fn an_idle_transaction_is_named_and_a_success_takes_twenty_lines_at_most() -> Result<()> {
    let shop = start().await?;
    for server in [&shop.source, &shop.target] {
        server.execute_as_root(&["GRANT UPDATE ON shop.* TO shop_app"]).await?;
    }

    let _run = migrate(&shop, PLAIN).await?.prints("Validated").await?;

    // The validator must meet the committed change only when the row is locked again.
    shop.dmctl().ok(&["pause-task", "shop"]).await?;
    let mut idle = Conn::new(shop.source.opts_as("shop_app", "")).await?;
    let id: u64 =
        idle.query_first("SELECT CONNECTION_ID()").await?.context("read the connection's ID")?;
    let update = "UPDATE shop.users SET name = CONCAT(name, '!') WHERE id = 1";
    idle.query_drop(format!("{update}; BEGIN; {update}")).await?;
    shop.dmctl().ok(&["resume-task", "shop"]).await?;
    shop.same("users").await?;

    let [source, target] =
        [&shop.source, &shop.target].map(|server| format!("127.0.0.1:{}/shop", server.port()));
    let line = |verb: &str| {
        let commands = "--pause-command=true --switch-command=true --resume-command=true";
        format!(
            "--master-addr=:{} {verb} shop --output=table --max-downtime=2m {commands}",
            shop.port
        )
    };

    let cutover = Run(shop.dmctl_under(PLAIN, &line("cutover"), &[])?);
    let cutover = cutover
        .prints(&format!("open transactions in {source}: connection {id} of shop_app"))
        .await?;

    idle.query_drop("ROLLBACK").await?;
    let output = cutover.exits(0, &format!("the primary is now {target}"))?;
    ensure!(
        output.contains(&format!("from {source} to {target}")) && is_short(&output),
        "{output}"
    );

    let status = shop.dmctl().run(&["query-status", "shop-back", "--output=table"]).await?;
    ensure!(status.stdout.contains("dm-target-of-shop"), "{status:?}");

    let output = Run(shop.dmctl_under(PLAIN, &line("rollback"), &[])?)
        .exits(0, &format!("the primary is now {source}"))?;
    ensure!(
        output.contains(&format!("from {target} to {source}")) && is_short(&output),
        "{output}"
    );

    Ok(())
}

/// A loaded machine has long waits, each of which adds a line.
fn is_short(output: &str) -> bool {
    output.lines().filter(|line| !line.contains(": waiting for ")).count() <= 20
}
