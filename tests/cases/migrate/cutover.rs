//! The cutover of a migration whose only master belongs to `dmctl migrate`.

use std::fs;

use anyhow::{Context, Result, ensure};
use dm_tests::{process::Process, wait};
use mysql_async::{Conn, prelude::Queryable};
use nix::sys::signal::Signal;

use crate::migrate::fixture::{LIMIT, Run, Shop};

pub(crate) const LINE: &str = "SRC/shop DST";

/// Starts `dmctl cutover` through `wrapper`, and returns when it waits in `step`. `obstruct` runs
/// just before the write block.
async fn stalls_at(
    shop: &Shop,
    wrapper: &[&str],
    step: &str,
    obstruct: impl AsyncFnOnce() -> Result<()>,
) -> Result<Process> {
    let held = shop.folder().join("held");
    let line = format!(
        "--master-addr=:{} cutover shop --block=server --max-downtime=2m --command-timeout=1m",
        shop.port
    );
    let commands = [
        "--pause-command=touch held; while [ -e held ]; do sleep 0.05; done",
        "--resume-command=true",
    ];
    let arguments: Vec<String> = line.split(' ').chain(commands).map(str::to_owned).collect();

    let env = [("XDG_STATE_HOME".to_owned(), shop.folder().display().to_string())];
    let wrapper: Vec<String> = wrapper.iter().map(|word| (*word).to_owned()).collect();
    let name = format!("cutover-{}", rand::random::<u32>());
    let dmctl = Process::start_under(shop.folder(), &name, &wrapper, "dmctl", &arguments, &env)?;
    let until = async |holds: &dyn Fn(&str) -> bool| {
        let look = || async {
            let output = dmctl.log_tail(usize::MAX);
            wait::always(!output.contains("\"result\""), || {
                format!("the cutover has ended:\n{output}")
            })?;
            ensure!(holds(&output), "{output}");
            Ok(Some(()))
        };
        wait::until(step, LIMIT, look).await
    };

    until(&|_| held.exists()).await?;
    obstruct().await?;
    fs::remove_file(&held)?;
    until(&|output| output.contains(step)).await?;

    Ok(dmctl)
}

/// The last change waits for a lock of the returned connection to the target.
pub(crate) async fn stalls_in_the_outage(shop: &Shop, wrapper: &[&str]) -> Result<(Process, Conn)> {
    let mut locker = shop.target.root().await?;
    let lock = async || {
        locker.query_drop("BEGIN; SELECT * FROM shop.users FOR UPDATE").await?;
        shop.source.execute(&["UPDATE shop.users SET name = CONCAT(name, '!') WHERE id = 1"]).await
    };
    Ok((stalls_at(shop, wrapper, "Apply and validate", lock).await?, locker))
}

pub(crate) async fn is_blocked(shop: &Shop) -> Result<bool> {
    Ok(shop.source.number("SELECT @@read_only").await? == 1)
}

#[tokio::test]
async fn a_restart_undoes_or_finishes_the_cutover() -> Result<()> {
    let shop = Shop::start().await?;
    let trigger = "CREATE TRIGGER shop.noted AFTER INSERT ON shop.users \
                   FOR EACH ROW INSERT INTO shop.log VALUES (NEW.id)";
    shop.source.execute(&[trigger]).await?;
    shop.add_application().await?;
    let run = shop.migrate(LINE)?.prints("In sync").await?;

    // Ctrl-C aborts the cutover before the master stops.
    let (mut cutover, locker) = stalls_in_the_outage(&shop, &[]).await?;
    run.0.signal(Signal::SIGINT)?;
    ensure!(
        cutover.wait_exit(LIMIT)? == Some(1) && !is_blocked(&shop).await?,
        "{}",
        cutover.log_tail(usize::MAX)
    );

    locker.disconnect().await?;
    run.exits(0, "The cutover was cancelled")?;
    let run = shop.migrate(LINE)?.prints("In sync").await?;

    // A kill before the commit point.
    let (mut cutover, locker) = stalls_in_the_outage(&shop, &[]).await?;
    run.stop(Signal::SIGKILL).await?;
    ensure!(is_blocked(&shop).await?);

    locker.disconnect().await?;
    let run = shop
        .migrate(LINE)?
        .prints("was lost before the commit point. The source is writable")
        .await?;

    ensure!(
        cutover.wait_exit(LIMIT)? == Some(1) && !is_blocked(&shop).await?,
        "{}",
        cutover.log_tail(usize::MAX)
    );

    shop.replicates().await?;

    // After it: dropping the former source's trigger waits for a reader.
    let mut reader = shop.source.root().await?;
    let read = async || Ok(reader.query_drop("BEGIN; SELECT * FROM shop.users").await?);
    let mut cutover = stalls_at(&shop, &[], "Start the reverse task", read).await?;
    run.stop(Signal::SIGKILL).await?;
    reader.query_drop("ROLLBACK").await?;

    let run = shop
        .migrate(LINE)?
        .prints("The cutover is complete")
        .await?
        .prints("rollback shop")
        .await?;

    ensure!(
        cutover.wait_exit(LIMIT)? == Some(0) && is_blocked(&shop).await?,
        "{}",
        cutover.log_tail(usize::MAX)
    );

    shop.target.execute(&["INSERT INTO shop.users VALUES (3, 'Edsger')"]).await?;
    shop.same("log").await?;
    let run = run.prints("the former source has the target's changes").await?;

    // The migration stays visible without any task.
    shop.dmctl().ok(&["stop-task", "shop-back"]).await?;
    let run = run.prints("Finished").await?;
    let status = shop.dmctl().run(&["query-status", "shop", "--output=table"]).await?;
    ensure!(status.stdout.contains("cutover status shop"), "{status:?}");

    let report = shop
        .dmctl()
        .run(&["cutover", "status", "shop", "--script-dir=later", "--output=table"])
        .await?;
    ensure!(
        ["Checklist of task shop", "Writes were paused for"]
            .iter()
            .all(|it| report.stdout.contains(it)),
        "{report:?}"
    );
    ensure!(fs::read_to_string(shop.folder().join("later/shop-objects.sql"))?.contains("noted"));
    ensure!(shop.folder().join("later/shop-validation.html").exists());

    run.stop(Signal::SIGINT).await?;
    shop.refuses(&format!("{LINE} --take-over"), "has been cut over").map(drop)
}

#[tokio::test]
async fn the_printed_command_migrates_again_after_a_rollback_by_comparison() -> Result<()> {
    let shop = Shop::start().await?;
    let trigger = "CREATE TRIGGER shop.noted AFTER INSERT ON shop.users \
                   FOR EACH ROW INSERT INTO shop.log VALUES (NEW.id)";
    shop.source.execute(&[trigger]).await?;
    shop.add_application().await?;

    let cutover = ["cutover", "shop", "--block=accounts", "--no-reverse", "--yes"];
    let locked = "SELECT COUNT(*) FROM mysql.global_priv WHERE user = 'shop_app' \
                  AND priv LIKE '%account_locked\":true%'";
    let run = shop.migrate(LINE)?.prints("In sync").await?;

    shop.dmctl().ok(&cutover).await?;
    shop.target.execute(&["INSERT INTO shop.users VALUES (3, 'Edsger')"]).await?;
    shop.dmctl().ok(&["rollback", "shop", "--method=compare", "--yes", "--block=accounts"]).await?;
    ensure!(shop.target.number(locked).await? == 1);

    let triggers = "SELECT COUNT(*) FROM information_schema.triggers WHERE trigger_schema = 'shop'";
    ensure!(shop.source.number(triggers).await? == 1, "the trigger has not returned");

    let run = run.prints("To migrate again afterwards").await?;
    let output = run.output();
    let printed = output
        .lines()
        .find_map(|line| line.trim().strip_prefix("dmctl migrate "))
        .context("no command")?;
    ensure!(!printed.contains("dm:dm"), "{printed}");

    run.stop(Signal::SIGINT).await?;
    shop.target.execute(&["DROP TABLE shop.users, shop.log"]).await?;
    let passwords = [("DM_SOURCE_PASSWORD", "dm"), ("DM_TARGET_PASSWORD", "dm")];

    // No word has a space, so the shell would only remove the quotes.
    let line = format!("migrate {}", printed.replace('\'', ""));
    Run(shop.dmctl_under(&[], &line, &passwords)?)
        .prints("In sync")
        .await?
        .stop(Signal::SIGINT)
        .await?;

    // The rollback is history for the new migration, and neither the drop nor the copy was a stray
    // write.
    let run = shop.migrate(LINE)?.prints("In sync").await?;
    ensure!(!run.output().contains("Rollback"), "{}", run.output());

    let status = shop.dmctl().run(&["cutover", "status", "shop", "--output=table"]).await?;
    ensure!(
        status.stdout.contains("started again") && !status.stdout.contains("60970"),
        "{status:?}"
    );

    shop.replicates().await?;

    // The second cutover lifts the rollback's block.
    shop.dmctl().ok(&cutover).await?;
    shop.same("users").await?;
    shop.same("log").await?;
    ensure!(shop.target.number(locked).await? == 0);

    shop.target.execute(&["INSERT INTO shop.users VALUES (4, 'Barbara')"]).await?;
    ensure!(shop.target.number("SELECT COUNT(*) FROM shop.log WHERE n IN (3, 4)").await? == 2);
    run.stop(Signal::SIGINT).await?;

    shop.refuses(&format!("{LINE} --start-over"), "stays blocked until a rollback").map(drop)
}
