//! After `stop-task` or `pause-task` has returned, nothing is written for the task, whatever its
//! worker does: it may be frozen at any moment, dead, or isolated from the masters and still
//! working. The same holds if the target was hanging.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{
    ServerKind,
    cluster::Options,
    server::{Loss, LossyProxy},
    wait,
};
use nix::sys::signal::Signal;

use super::fixture::{Bench, SOON, rows};

/// How long a worker may run after it was frozen, before it can reach the masters again.
const HARM: Duration = Duration::from_secs(2);

/// When the worker is frozen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Moment {
    /// As soon as the worker has begun to work on the task.
    Begun,
    Copying,
    InSync,
}

/// The operator's command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ask {
    Stop,
    Pause,
    /// Stop, but only after the leader has given the worker up. Another worker may have the task
    /// already, without having written to the target.
    StopLate,
    PauseLate,
    /// Stop. Then all metadata of the task is removed from the target while the worker is still
    /// frozen.
    StopAndRemoveMeta,
}

async fn start() -> Result<Bench> {
    let bench =
        Bench::start(ServerKind::MariaDb, Options { n_masters: 1, ..Options::default() }).await?;
    bench.create_source("src").await?;
    Ok(bench)
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_with_a_worker_frozen_at_the_start() -> Result<()> {
    frozen(&mut start().await?, "stop_begun", Moment::Begun, Ask::Stop).await
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_with_a_worker_frozen_at_the_start() -> Result<()> {
    frozen(&mut start().await?, "pause_begun", Moment::Begun, Ask::Pause).await
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_with_a_worker_frozen_in_the_copy() -> Result<()> {
    frozen(&mut start().await?, "stop_copying", Moment::Copying, Ask::Stop).await
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_with_a_worker_frozen_in_the_copy() -> Result<()> {
    frozen(&mut start().await?, "pause_copying", Moment::Copying, Ask::Pause).await
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_with_a_worker_frozen_in_replication() -> Result<()> {
    frozen(&mut start().await?, "stop_insync", Moment::InSync, Ask::Stop).await
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_with_a_worker_frozen_in_replication() -> Result<()> {
    frozen(&mut start().await?, "pause_insync", Moment::InSync, Ask::Pause).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_stop_with_a_frozen_worker() -> Result<()> {
    frozen(&mut start().await?, "stop_late", Moment::InSync, Ask::StopLate).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_pause_with_a_frozen_worker() -> Result<()> {
    frozen(&mut start().await?, "pause_late", Moment::InSync, Ask::PauseLate).await
}

#[tokio::test(flavor = "multi_thread")]
async fn remove_meta_with_a_frozen_worker() -> Result<()> {
    frozen(&mut start().await?, "remove", Moment::Begun, Ask::StopAndRemoveMeta).await
}

async fn worker(bench: &Bench) -> Result<String> {
    wait::until("a worker", SOON, || async {
        Ok(Some(bench.worker_of("src").await?).filter(|worker| !worker.is_empty()))
    })
    .await
}

async fn wait_stage_of(bench: &Bench, worker: &str, offline: bool) -> Result<()> {
    wait::until(&format!("{worker} to be offline: {offline}"), SOON, || async {
        let answer = bench.dmctl().ok(&["list-member", "-w", "-n", worker]).await?;
        let stage = answer["members"][0]["worker"]["workers"][0]["stage"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        Ok(((stage == "offline") == offline).then_some(()))
    })
    .await
}

/// The worker wakes up while no master can reach it. So only the target can stop it.
async fn frozen(bench: &mut Bench, task: &str, moment: Moment, ask: Ask) -> Result<()> {
    bench.make_rows(task, 20).await?;
    if moment == Moment::Copying {
        for part in 0..20 {
            bench.add_rows(task, 1_000 + part * 10_000, 10_000).await?;
        }
    }

    let text = bench
        .task(task, "all", &["src"], task)
        .replace("{threads: 2}", "{threads: 2, chunk-filesize: \"1\"}");
    let file = bench.file(&format!("{task}.yaml"), &text)?;
    let worker = worker(bench).await?;
    reach(bench, task, &file, &worker, moment).await?;
    bench.cluster.process(&worker)?.signal(Signal::SIGSTOP)?;

    let held = epochs(bench, task).await?;
    let asked = ask_for(bench, task, &file, &worker, ask).await;
    let before = counted(bench, task).await;

    let fenced = epochs(bench, task).await;
    let added = bench.add_rows(task, 1_000_000, 5).await;
    let masters = bench.cluster.master_names();
    for name in &masters {
        bench.cluster.process(name)?.signal(Signal::SIGSTOP)?;
    }

    bench.cluster.process(&worker)?.signal(Signal::SIGCONT)?;
    let tried = if asked.is_ok() { try_harm(bench, task, &worker).await } else { Ok(()) };

    for name in &masters {
        bench.cluster.process(name)?.signal(Signal::SIGCONT)?;
    }

    asked?;
    added?;
    let fenced = fenced?;
    ensure!(
        fenced.len() == 1 && fenced != held,
        "answered without a fence: {held:?} before, {fenced:?} after"
    );

    tried?;
    wait_stage_of(bench, &worker, false).await?;
    ensure!(counted(bench, task).await? == before?, "a task that is not to run wrote");

    let owners = rows(
        &bench.target,
        &format!(
            "SELECT COUNT(DISTINCT epoch), COUNT(*) > 0 FROM dm_meta.dm_applier_progress \
             WHERE task = '{task}'"
        ),
    )
    .await?;
    ensure!(owners == ["1", "1"], "{owners:?}");

    match ask {
        Ask::Stop | Ask::StopLate => {}
        Ask::Pause | Ask::PauseLate => {
            bench.dmctl().ok(&["resume-task", task]).await?;
            bench.same_rows(task).await?;
            bench.dmctl().ok(&["stop-task", task]).await?;
        }
        Ask::StopAndRemoveMeta => return Ok(()),
    }

    // it continues where it was stopped
    if ask == Ask::Stop {
        bench.dmctl().ok(&["start-task", &file]).await?;
        bench.same_rows(task).await?;
        bench.dmctl().ok(&["stop-task", task]).await?;
    }

    Ok(())
}

async fn reach(
    bench: &mut Bench,
    task: &str,
    file: &str,
    worker: &str,
    moment: Moment,
) -> Result<()> {
    let dmctl = bench.dmctl();
    let words = ["start-task".to_owned(), file.to_owned()];
    let start = tokio::spawn(async move { dmctl.json(&[&words[0], &words[1]]).await });

    match moment {
        Moment::Begun => {
            let begun = format!("[subtask={task}/src]");
            let log = bench.cluster.process(worker)?.log.clone();
            wait::until("the worker to begin", SOON, || async {
                let text = std::fs::read_to_string(&log)?;
                Ok(text
                    .lines()
                    .any(|line| line.contains("starting subtask") && line.contains(&begun))
                    .then_some(()))
            })
            .await?;

            // the answer comes when the worker was given up, or says that the command waits
            drop(start);
            return Ok(());
        }
        Moment::Copying => {
            wait::until("some rows", SOON, || async {
                Ok((counted(bench, task).await? > 1_000).then_some(()))
            })
            .await?;
        }
        Moment::InSync => {
            bench.wait_stage(task, "Running", "Sync").await?;
        }
    }

    drop(start);

    Ok(())
}

/// The number of rows in the target; 0 if there is no table.
async fn counted(bench: &Bench, schema: &str) -> Result<u64> {
    let sql = format!(
        "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = '{schema}' \
         AND table_name = 't'"
    );
    if rows(&bench.target, &sql).await? == ["0"] {
        Ok(0)
    } else {
        bench.count_at_target(schema).await
    }
}

/// The epochs in the target; none if there is no table.
async fn epochs(bench: &Bench, task: &str) -> Result<Vec<String>> {
    let sql = "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = 'dm_meta' \
               AND table_name = 'dm_applier_progress'";
    if rows(&bench.target, sql).await? == ["0"] { Ok(Vec::new()) } else { bench.epochs(task).await }
}

async fn ask_for(bench: &Bench, task: &str, file: &str, worker: &str, ask: Ask) -> Result<()> {
    let dmctl = bench.dmctl();
    let when_free = async |command: &str| {
        wait::until(&format!("{command} to be taken"), SOON, || async {
            let answer = dmctl.json(&[command, task]).await?;

            // `start-task` may still be working on the task
            let busy = answer["msg"].as_str().is_some_and(|msg| msg.contains("code=46024"));
            ensure!(
                busy || answer["result"] == true && answer["sources"][0]["result"] == true,
                "{answer:#}"
            );

            Ok((!busy).then_some(()))
        })
        .await
    };

    match ask {
        Ask::Stop => when_free("stop-task").await,
        Ask::Pause => when_free("pause-task").await,
        Ask::StopLate | Ask::PauseLate => {
            wait_stage_of(bench, worker, true).await?;
            when_free(if ask == Ask::StopLate { "stop-task" } else { "pause-task" }).await
        }
        Ask::StopAndRemoveMeta => {
            when_free("stop-task").await?;
            // the task is started again without metadata, and stopped before the frozen worker
            // wakes up
            dmctl.ok(&["start-task", "--remove-meta", file]).await?;
            dmctl.ok(&["stop-task", task]).await.map(|_| ())
        }
    }
}

/// Waits until the worker that was frozen reports that it owns nothing any more, or for a fixed
/// time. If it could still write, it would do so now.
async fn try_harm(bench: &mut Bench, task: &str, worker: &str) -> Result<()> {
    let log = bench.cluster.process(worker)?.log.clone();
    let noticed = wait::until("the thawed worker to notice", HARM, || async {
        let text = std::fs::read_to_string(&log)?;
        let noticed = |line: &str| {
            line.contains(task) && (line.contains("another owner holds") || line.contains("fenced"))
        };
        Ok(text.lines().any(noticed).then_some(()))
    })
    .await;

    println!(
        "{task}: the thawed worker {}",
        if noticed.is_ok() { "was fenced" } else { "did not try" }
    );

    Ok(())
}

/// The worker gives up the target and pauses with an error. But the target may still execute a
/// COMMIT that it has received.
#[tokio::test(flavor = "multi_thread")]
async fn stop_with_a_target_that_hangs_in_a_commit() -> Result<()> {
    let bench = &start().await?;

    const LATE: u32 = 770_011_223;

    let proxy = LossyProxy::start(bench.target.port()).await?;
    bench.make_rows("hung", 20).await?;

    let [port, through] = [bench.target.port(), proxy.port()].map(|port| format!("port: {port}"));
    let file = bench
        .file("hung.yaml", &bench.task("hung", "all", &["src"], "hung").replace(&port, &through))?;
    bench.dmctl().ok(&["start-task", &file]).await?;
    bench.wait_stage("hung", "Running", "Sync").await?;

    bench.same_rows("hung").await?;
    proxy.play(&LATE.to_string(), [Loss::Hang]);
    bench.add_rows("hung", LATE, 1).await?;
    proxy.hung().await?;
    bench.target.freeze()?;
    proxy.deliver();

    let answer = async {
        // the worker tries for a quarter of a minute to find out whether the COMMIT took effect
        wait::until("the worker to give up", SOON * 2, || async {
            let status = bench.subtask("hung").await?;
            Ok((status["stage"] == "Paused" && status["result"]["errors"][0].is_object())
                .then_some(()))
        })
        .await?;
        bench.dmctl().json(&["stop-task", "hung"]).await
    };

    let answer = answer.await;
    bench.target.thaw()?;
    proxy.wake();

    let answer = answer?;
    ensure!(
        answer["sources"][0]["result"] == false,
        "not true before the target is fenced: {answer:#}"
    );

    wait::until("the late COMMIT", SOON, || async {
        Ok((counted(bench, "hung").await? == 21).then_some(()))
    })
    .await?;

    bench.dmctl().ok(&["stop-task", "hung"]).await.map(|_| ())
}

/// Nobody can find out whether the last COMMIT took effect, so only the operator can end this.
#[tokio::test(flavor = "multi_thread")]
async fn stop_with_a_target_that_is_gone_for_good() -> Result<()> {
    let bench = &start().await?;

    const LAST: u32 = 770_011_224;

    let proxy = LossyProxy::start(bench.target.port()).await?;
    bench.make_rows("lost", 20).await?;

    let [port, through] = [bench.target.port(), proxy.port()].map(|port| format!("port: {port}"));
    let file = bench
        .file("lost.yaml", &bench.task("lost", "all", &["src"], "lost").replace(&port, &through))?;
    bench.dmctl().ok(&["start-task", &file]).await?;
    bench.wait_stage("lost", "Running", "Sync").await?;

    bench.same_rows("lost").await?;
    proxy.play(&LAST.to_string(), [Loss::Hang]);
    bench.add_rows("lost", LAST, 1).await?;
    proxy.hung().await?;
    let answer = bench.dmctl().json(&["stop-task", "lost"]).await?;
    ensure!(answer["sources"][0]["result"] == false, "the target was not asked: {answer:#}");

    let answer = bench.dmctl().ok(&["stop-task", "lost", "--force"]).await?;
    let text = answer["sources"][0]["msg"].as_str().unwrap_or_default();
    ensure!(text.contains("could not be fenced off"), "says what it has not done: {answer:#}");

    let answer = bench.dmctl().json(&["query-status", "lost"]).await?;
    ensure!(answer["result"] == false, "it is gone: {answer:#}");

    // the target comes back after all: its progress rows decide where the next task of that name
    // continues
    proxy.wake();
    bench.dmctl().ok(&["start-task", &file]).await?;
    bench.same_rows("lost").await?;

    bench.dmctl().ok(&["stop-task", "lost"]).await.map(|_| ())
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_with_a_dead_worker() -> Result<()> {
    let bench = &mut start().await?;
    bench.make_rows("dead", 20).await?;
    bench.start_task("dead", "all", &["src"], "dead").await?;
    bench.wait_stage("dead", "Running", "Sync").await?;

    let worker = worker(bench).await?;
    bench.cluster.process(&worker)?.kill()?;

    let begun = std::time::Instant::now();
    bench.dmctl().ok(&["stop-task", "dead"]).await?;
    println!("stop with a dead worker: {:?}", begun.elapsed());
    bench.add_rows("dead", 1_000, 5).await?;
    ensure!(bench.count_at_target("dead").await? == 20);

    bench.cluster.start_worker(&worker)?;
    wait_stage_of(bench, &worker, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_with_no_worker_at_all() -> Result<()> {
    let bench = &mut start().await?;
    bench.make_rows("alone", 20).await?;
    bench.start_task("alone", "all", &["src"], "alone").await?;
    bench.wait_stage("alone", "Running", "Sync").await?;

    let workers = bench.cluster.worker_names();
    for name in &workers {
        bench.cluster.process(name)?.kill()?;
    }

    for name in &workers {
        wait_stage_of(bench, name, true).await?;
    }

    let begun = std::time::Instant::now();
    bench.dmctl().ok(&["pause-task", "alone"]).await?;
    bench.dmctl().ok(&["stop-task", "alone"]).await?;
    ensure!(begun.elapsed() < Duration::from_secs(20), "nobody had to be waited for");

    for name in &workers {
        bench.cluster.start_worker(name)?;
        wait_stage_of(bench, name, false).await?;
    }

    Ok(())
}
