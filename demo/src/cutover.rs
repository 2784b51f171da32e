//! The last step: a cutover through dm-proxy under writes. It moves [`tickets`], because the proxy
//! does not rewrite statements, which the merged shards would need.

mod tidb;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_tests::{Version, process, wait};
use tokio::{process::Command, time::timeout};

use super::{
    console::Console,
    environment::Environment,
    shop::SHOPS,
    tickets::{self, Application, ClientObservations, N_CLIENTS},
};

const TASK_YAML: &str = include_str!("../../deploy/demo/tickets.yaml");
/// The `name` in tickets.yaml.
const TASK: &str = "tickets";
const LIMIT: Duration = Duration::from_secs(300);
/// These are for unoptimised programs on a busy machine. They do not lengthen the pause.
const LIMITS: [&str; 3] = ["--max-hold=10s", "--max-downtime=2m", "--timeout=4m"];

pub(crate) async fn run(env: &mut Environment, console: &Console) -> Result<ClientObservations> {
    if env.target().version() == Version::TIDB {
        return Box::pin(tidb::run(env, console)).await;
    }

    console.step("Move a running application to the target, through dm-proxy");
    console.status("migrating a second database");
    replicate(env).await?;
    console.status("starting dm-proxy");

    let application = Application::start(env.start_proxy(TASK).await?).await?;
    console.line(format!(
        "DM also replicates the database of a second application, which sells tickets.\n\
         It writes through dm-proxy on {N_CLIENTS} connections, and never retries or reconnects."
    ));

    console.status("dmctl cutover checks both servers, and moves the connections");
    dmctl(env, &[&["cutover", TASK][..], &LIMITS].concat()).await?;
    console.line(
        "`dmctl cutover tickets` has locked the application out of the source, \
         and moved its connections.",
    );
    console.status("looking for every sold ticket in the target");

    application.finish(env.target()).await
}

async fn replicate(env: &Environment) -> Result<()> {
    tickets::install(env.source(&SHOPS[0])?).await?;
    env.target().execute_as_root(&tickets::ACCOUNT).await?;
    let file = env.write_config("tickets.yaml", TASK_YAML, env.target())?;
    env.dmctl()?.ok(&["start-task", &file]).await.context("start the second task")?;
    wait_until_synced(env).await
}

async fn wait_until_synced(env: &Environment) -> Result<()> {
    let dmctl = env.dmctl()?;
    wait::until("the second task to replicate", LIMIT, || async {
        let status = dmctl.status(TASK).await?;
        ensure!(
            status.subtasks().any(|subtask| subtask.sync().is_some_and(|sync| sync.synced)),
            "{status:?}"
        );
        Ok(Some(()))
    })
    .await
}

/// Runs a command that may take longer than the test kit allows.
async fn dmctl(env: &mut Environment, words: &[&str]) -> Result<()> {
    let mut dmctl = Command::new(process::binary("dmctl")?);
    dmctl.arg(format!("--master-addr={}", env.cluster()?.master_addrs().join(",")));
    dmctl.arg("--token-file").arg(env.cluster()?.token_file());
    dmctl.args(env.dmctl()?.with_finding_ids(words).await?);

    let ended = dmctl.current_dir(env.folder()).kill_on_drop(true).output();
    let command = words.join(" ");
    let output = timeout(LIMIT, ended).await.with_context(|| format!("wait for `{command}`"))??;
    let printed = [output.stdout, output.stderr].concat();
    ensure!(
        output.status.success(),
        "`{command}` has failed:\n{}",
        String::from_utf8_lossy(&printed)
    );

    Ok(())
}
