//! A cutover or rollback that reaches its limit, or loses dmctl or its master, before and after the
//! commit point.

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, ServerKind, process::Process, wait};
use mysql_async::{Conn, prelude::Queryable};
use nix::sys::signal::Signal;

use crate::cutover::fixture::{Environment, SOON, application_writes, migrate_application};

/// While the returned transaction is open, no trigger of `table` can be created or dropped.
pub(super) async fn reader(server: &Server, table: &str) -> Result<Conn> {
    let mut reader = server.root().await?;
    reader.query_drop("BEGIN").await?;
    reader.query_drop(format!("SELECT * FROM {table}")).await?;
    Ok(reader)
}

/// Starts a cutover, and returns dmctl when the cutover waits for the [`reader`] in `server`.
pub(super) async fn begin(env: &Environment, server: &Server) -> Result<Process> {
    stall(env, "cutover", server).await
}

pub(super) async fn stall(env: &Environment, verb: &str, server: &Server) -> Result<Process> {
    let line = format!(
        "--master-addr={} {verb} lib --max-downtime 80s",
        env.cluster.master_addrs().join(",")
    );
    let args: Vec<String> = line.split(' ').map(str::to_owned).collect();

    // The tests themselves may run under `nohup`.
    let name = format!("dmctl-{}", rand::random::<u32>());
    let wrapper = ["env", "--default-signal=HUP"].map(str::to_owned);
    let dmctl = Process::start_under(env.folder.path(), &name, &wrapper, "dmctl", &args, &[])?;

    let waiting =
        "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE '%metadata lock'";
    wait::until("the wait for the reader", SOON, || async {
        ensure!(server.number(waiting).await? > 0, "{}", dmctl.log_tail(99));
        Ok(Some(()))
    })
    .await?;
    ensure!(!application_writes(&env.maria, "lib").await?, "the source is not blocked");

    Ok(dmctl)
}

pub(super) fn exits(mut dmctl: Process, code: i32, text: &str) -> Result<()> {
    let found = dmctl.wait_exit(SOON)?;
    let output = dmctl.log_tail(usize::MAX);
    ensure!(found == Some(code) && output.contains(text), "{output}");
    Ok(())
}

/// The application writes to the source even while `reader` lasts. Afterwards the task replicates
/// again.
pub(super) async fn is_undone(env: &Environment, mut reader: Conn, cause: &str) -> Result<()> {
    wait::until("a writable source", SOON, || async {
        Ok(application_writes(&env.maria, "lib").await?.then_some(()))
    })
    .await?;

    reader.query_drop("COMMIT").await?;
    wait::until("the end of the undo", SOON, || async {
        let status = &env.json("cutover status lib").await?["cutover"];
        ensure!(status["stage"] == "Undone" && status["cause"] == cause, "{status}");
        Ok(Some(()))
    })
    .await?;

    let triggers =
        "SELECT COUNT(*) FROM information_schema.triggers WHERE trigger_schema = 'moved'";
    ensure!(env.target.number(triggers).await? == 0);

    converges(env).await
}

/// A trigger on both sides would double the rows of `audit`.
pub(super) async fn converges(env: &Environment) -> Result<()> {
    let rows = |db: &str| {
        format!("SELECT CONCAT(COUNT(*), ' ', (SELECT COUNT(*) FROM {db}.book)) FROM {db}.audit")
    };

    wait::until("equal tables", SOON, || async {
        let source = env.maria.text(&rows("lib")).await?;
        let target = env.target.text(&rows("moved")).await?;
        ensure!(
            source == target && source.split_once(' ').is_some_and(|(a, b)| a == b),
            "{source}, {target}"
        );
        Ok(Some(()))
    })
    .await
}

async fn start(n_masters: usize) -> Result<Environment> {
    let env = Environment::start(ServerKind::MariaDb.into(), n_masters).await?;
    migrate_application(&env).await?;
    Ok(env)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_outage_ends_at_its_limit_and_when_dmctl_or_the_only_master_is_lost() -> Result<()> {
    let mut env = start(1).await?;
    let held = reader(&env.target, "moved.book").await?;
    let limited = async {
        let report = env.json("cutover lib --max-downtime 5s").await?;
        let summary = report["msg"].as_str().unwrap_or_default();
        ensure!(
            summary.contains("limit of 5 s")
                && summary.contains("metadata lock")
                && summary.contains("log_book"),
            "{report}"
        );
        ensure!(
            summary.contains("open transactions in") && summary.contains("of root from"),
            "{report}"
        );

        Ok(())
    };

    let undone = async {
        wait::until("the undo", SOON, || async {
            Ok((env.json("cutover status lib").await?["cutover"]["cause"] == "timed-out")
                .then_some(()))
        })
        .await?;
        is_undone(&env, held, "timed-out").await
    };
    tokio::try_join!(limited, undone)?;

    let rehearsal = env.cutover("rehearse lib", &[]).await?;
    ensure!(
        rehearsal["msg"].as_str().is_some_and(|it| it.contains("Writes were paused for")),
        "{rehearsal}"
    );

    is_undone(&env, reader(&env.target, "moved.book").await?, "rehearsed").await?;

    let held = reader(&env.target, "moved.book").await?;
    let dmctl = begin(&env, &env.target).await?;
    ensure!(env.json("cutover lib").await?.to_string().contains("60966"));

    dmctl.signal(Signal::SIGHUP)?;
    is_undone(&env, held, "cancelled").await?;
    exits(dmctl, 1, "cancelled")?;

    let held = reader(&env.target, "moved.book").await?;
    begin(&env, &env.target).await?.kill()?;
    is_undone(&env, held, "client-gone").await?;

    for is_killed in [false, true] {
        let held = reader(&env.target, "moved.book").await?;
        let _dmctl = begin(&env, &env.target).await?;
        let master = env.cluster.process("master1")?;
        if is_killed {
            master.kill()?;
        } else {
            master.terminate(SOON)?;
        }

        // A master that shuts down leaves no source blocked.
        ensure!(application_writes(&env.maria, "lib").await? != is_killed);
        env.cluster.start_master("master1")?;
        is_undone(&env, held, "leader-changed").await?;
    }

    // A script that switches the application after dmctl must not wait for a reader of the former
    // source.
    let _held = reader(&env.maria, "lib.book").await?;
    let report = env.cutover("lib --max-downtime 10s", &[]).await?;
    ensure!(
        report["cutover"]["stage"] == "Committed"
            && application_writes(&env.target, "moved").await?,
        "{report}"
    );

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_undoes_a_cutover_before_its_commit_point_and_finishes_it_afterwards()
-> Result<()> {
    let mut env = start(3).await?;
    let held = reader(&env.target, "moved.book").await?;
    let dmctl = begin(&env, &env.target).await?;
    let drill = env.cluster.dmctl().run(&["transfer-leader"]).await?;
    ensure!(drill.code == Some(1) && drill.stdout.contains("code=60372"), "{drill:?}");

    let leader = env.cluster.wait_leader(SOON).await?;
    env.cluster.process(&leader)?.kill()?;
    is_undone(&env, held, "leader-changed").await?;
    exits(dmctl, 1, "leader-changed")?;
    env.cluster.start_master(&leader)?;

    // The reverse task starts only when the source's trigger has been dropped.
    let mut held = reader(&env.maria, "lib.book").await?;
    let dmctl = begin(&env, &env.maria).await?;
    ensure!(application_writes(&env.target, "moved").await?);

    let leader = env.cluster.wait_leader(SOON).await?;
    env.cluster.process(&leader)?.kill()?;
    held.query_drop("COMMIT").await.context("end the reader")?;
    exits(dmctl, 0, "dmctl rollback lib")?;
    ensure!(
        !application_writes(&env.maria, "lib").await?
            && application_writes(&env.target, "moved").await?
    );

    converges(&env).await?;
    ensure!(
        env.json("cutover forget lib").await?["msg"]
            .as_str()
            .is_some_and(|it| it.contains("stop that task first"))
    );

    // The trigger of the cutover's time no longer fits the source, which must become writable
    // nevertheless.
    env.target
        .execute(&["DROP TRIGGER moved.log_book", "RENAME TABLE moved.book TO moved.volume"])
        .await?;
    wait::until("the RENAME", SOON, || async {
        env.maria.number("SELECT COUNT(*) FROM lib.volume").await.map(Some)
    })
    .await?;

    env.target.kill();
    let report = env.json("rollback lib --method discard --yes").await?;
    ensure!(
        report["result"] == true && report["cutover"]["findings"][0]["code"] == 61605,
        "{report}"
    );

    env.maria.execute(&["RENAME TABLE lib.volume TO lib.book"]).await?;
    ensure!(application_writes(&env.maria, "lib").await?);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_that_loses_its_leader_keeps_the_former_source_closed_until_it_is_repeated()
-> Result<()> {
    let mut env = start(1).await?;
    env.cutover("lib", &[]).await?;
    env.cluster.dmctl().ok(&["pause-task", "lib-back"]).await?;
    ensure!(application_writes(&env.target, "moved").await?);

    env.move_application("rollback lib --max-downtime 1ms", &[62426]).await?;
    ensure!(
        env.cluster.dmctl().json(&["query-status", "lib-back"]).await?["result"] == true,
        "something was changed"
    );

    // The rows are repaired and the target is blocked when the former source's trigger waits for
    // this reader.
    let mut held = reader(&env.maria, "lib.book").await?;
    let dmctl = stall(&env, "rollback --yes", &env.maria).await?;
    ensure!(!application_writes(&env.target, "moved").await?);

    env.cluster.process("master1")?.kill()?;
    env.cluster.start_master("master1")?;
    held.query_drop("COMMIT").await?;
    exits(dmctl, 1, "leader-changed")?;
    ensure!(
        application_writes(&env.target, "moved").await?
            && !application_writes(&env.maria, "lib").await?
    );

    let refusal = env.json("rollback lib --method discard --yes").await?;
    ensure!(refusal["msg"].to_string().contains("62425"), "{refusal}");

    let report = env.move_application("rollback lib --yes", &[]).await?;
    ensure!(report["cutover"]["rollback"] == "compare", "{report}");
    ensure!(report["cutover"]["nextSteps"].to_string().contains("--start-over"), "{report}");

    converges(&env).await?;
    ensure!(
        application_writes(&env.maria, "lib").await?
            && !application_writes(&env.target, "moved").await?
    );
    ensure!(
        env.maria.number("SELECT COUNT(*) FROM lib.audit").await? == 4,
        "the trigger has not returned"
    );

    Ok(())
}
