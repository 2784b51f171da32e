//! Passwords and private keys stay where they were configured: no log, answer or error contains
//! them, even at the most detailed log level.

use anyhow::{Context, Result, ensure};
use dm_tests::{ServerKind, certificates::Authority, cluster::Options, wait};

use super::{
    fixture::{Bench, SOON, refused, says},
    tls,
};

const SECRET: &str = "open-sesame-4711";
const WRONG: &str = "wrong-sesame-0815";
/// The key for encrypted passwords.
const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
/// The beginning of a private key in three forms: PEM, base64, and a list of bytes.
const KEYS: [&str; 3] =
    ["BEGIN PRIVATE KEY", "LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0t", "45, 66, 69, 71, 73, 78, 32, 80, 82"];

async fn start() -> Result<Bench> {
    Bench::start_with(ServerKind::MariaDb, |folder| {
        let key = folder.join("secret.key");
        std::fs::write(&key, KEY)?;
        let talkative = vec!["--log-level=debug".to_owned()];
        let master_args =
            [talkative.clone(), vec![format!("--secret-key-path={}", key.display())]].concat();
        Ok(Options { n_workers: 1, worker_args: talkative, master_args, ..Options::default() })
    })
    .await
}

/// Without TLS, anybody could request the key. So encrypted passwords are refused while a worker
/// has no key file. A worker that comes later without it reports an error.
#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_passwords_stays_with_the_masters() -> Result<()> {
    let bench = &mut start().await?;
    let dmctl = bench.dmctl();
    let encrypted = dmctl.run(&["encrypt", "dm"]).await?.stdout;
    let with = |text: String| {
        text.replace("password: \"dm\"", &format!("password: \"{}\"", encrypted.trim()))
    };

    let source = bench.file("locked.yaml", &with(bench.source_text("locked")))?;
    let task = bench
        .file("task-locked.yaml", &with(bench.task("locked", "all", &["locked"], "locked")))?;
    let answer = dmctl.json(&["operate-source", "create", &source]).await?;
    refused(&answer, 60661)?;

    says(&answer, &["worker1", "secret-key-path"])?;
    bench.create_source("locked").await?;
    refused(&dmctl.json(&["start-task", &task]).await?, 60661)?;

    let restart = |bench: &mut Bench, flag: String| {
        bench.cluster.process("worker1")?.kill()?;
        bench.cluster.worker_args(vec![flag]);
        bench.cluster.start_worker("worker1")
    };

    restart(bench, format!("--secret-key-path={}", bench.folder().join("secret.key").display()))?;
    bench.make_rows("locked", 5).await?;
    wait::until("a start", SOON, || async { dmctl.ok(&["start-task", &task]).await.map(Some) })
        .await?;

    dmctl.ok(&["operate-source", "update", &source]).await?;
    bench.same_rows("locked").await?;
    restart(bench, "--log-level=debug".to_owned())?;
    let error = bench.wait_error("locked").await?.to_string();
    ensure!(error.contains("60015") && error.contains("secret-key-path"), "{error}");

    bench.dmctl().ok(&["stop-task", "locked"]).await?;
    bench.dmctl().ok(&["operate-source", "stop", "locked"]).await?;

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_in_logs_answers_and_errors() -> Result<()> {
    let bench = &mut start().await?;
    let authority = Authority::create(bench.folder(), "own")?;
    let client = authority.sign("dm", &["dm"])?;
    bench.source = tls::start(ServerKind::MariaDb, &authority, 11).await?;
    bench.target = tls::start(ServerKind::MariaDb, &authority, 12).await?;

    let security = tls::security(&authority, &client, "");
    for server in [&bench.source, &bench.target] {
        let user = format!("CREATE USER keeper@'%' IDENTIFIED BY '{SECRET}'");
        server.execute_as_root(&[&user, "GRANT ALL ON *.* TO keeper@'%'"]).await?;
    }

    let with = |text: String, password: &str| {
        text.replace("user: \"dm\"", "user: \"keeper\"")
            .replace("  password: \"dm\"\n", &format!("  password: \"{password}\"\n{security}"))
    };

    let mut shown = String::new();
    let bad = bench.file("bad.yaml", &with(bench.source_text("kept"), WRONG))?;
    let refused = bench.dmctl().run(&["operate-source", "create", &bad]).await?;
    ensure!(refused.stdout.contains("\"result\": false"), "{}", refused.stdout);

    shown.push_str(&refused.stdout);
    let good = bench.file("kept.yaml", &with(bench.source_text("kept"), SECRET))?;
    bench.dmctl().ok(&["operate-source", "create", &good]).await?;
    bench.make_rows("kept", 20).await?;

    let broken =
        format!("{}\n  nonsense", with(bench.task("kept", "all", &["kept"], "kept"), SECRET));
    let broken = bench.file("broken.yaml", &broken)?;
    shown.push_str(&bench.dmctl().run(&["start-task", &broken]).await?.stdout);

    let bad =
        bench.file("bad-task.yaml", &with(bench.task("kept", "all", &["kept"], "kept"), WRONG))?;
    let refused = bench.dmctl().run(&["start-task", &bad]).await?;
    ensure!(refused.stdout.contains("\"result\": false"), "{}", refused.stdout);
    shown.push_str(&refused.stdout);

    let task =
        bench.file("task.yaml", &with(bench.task("kept", "all", &["kept"], "kept"), SECRET))?;
    bench.dmctl().ok(&["start-task", &task]).await?;
    bench.wait_stage("kept", "Running", "Sync").await?;
    bench.same_rows("kept").await?;

    let commands: [&[&str]; 6] = [
        &["config", "task", "kept"],
        &["config", "source", "kept"],
        &["operate-source", "show"],
        &["query-status", "kept"],
        &["list-member", "--why"],
        &["check-task", &task],
    ];
    for command in commands {
        let output = bench.dmctl().run(command).await?;
        shown.push_str(&output.stdout);
        shown.push_str(&output.stderr);
    }

    // the password becomes wrong while the task runs, and the errors are shown
    bench
        .target
        .execute_as_root(&[&format!("SET PASSWORD FOR keeper@'%' = PASSWORD('{WRONG}')")])
        .await?;

    for command in ["pause-task", "resume-task"] {
        shown.push_str(&bench.dmctl().run(&[command, "kept"]).await?.stdout);
    }

    shown.push_str(&serde_json::to_string(&bench.wait_error("kept").await?)?);
    for entry in std::fs::read_dir(bench.folder())? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            shown.push_str(
                &std::fs::read_to_string(&path).with_context(|| path.display().to_string())?,
            );
        }
    }

    ensure!(shown.contains("DEBUG"), "the logs are as talkative as they can be");
    ensure!(
        shown.contains("ssl-key-base64: '******'"),
        "the configurations with their keys were shown"
    );

    for secret in [SECRET, WRONG].into_iter().chain(KEYS) {
        let found: Vec<&str> = shown.lines().filter(|line| line.contains(secret)).collect();
        ensure!(found.is_empty(), "a secret is shown: {found:#?}");
    }

    Ok(())
}
