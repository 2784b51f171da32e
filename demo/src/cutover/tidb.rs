//! The last step with TiDB as the target: the five commands of the guide, from `dmctl migrate` to
//! `dmctl rollback`.
//!
//! The application writes from before the mirror until after the rollback, so the source must end
//! up with the tickets that were sold in TiDB.

use anyhow::{Context, Result};
use dm_tests::{Server, process::Process, wait};

use super::{LIMIT, LIMITS, TASK, dmctl, wait_until_synced};
use crate::{
    console::Console,
    environment::Environment,
    shop::SHOPS,
    tickets::{self, Application, ClientObservations, N_CLIENTS},
};

/// TiDB's default `sql_mode` and collation are not MariaDB's. The demo leaves the server's settings
/// as they are.
const ACCEPT_SETTINGS: &str = "--accept-items=settings";

pub(super) async fn run(env: &mut Environment, console: &Console) -> Result<ClientObservations> {
    console.step("Move a running application to TiDB and back, with five commands");
    tickets::install(env.source(&SHOPS[0])?).await?;
    // An earlier run in the same TiDB may have left it.
    env.target().execute_as_root(&["DROP USER IF EXISTS app"]).await?;

    console.status("`dmctl migrate` copies a second database");
    migrate(env).await?;
    console.line(
        "1. `dmctl migrate` has copied the database of an application that sells tickets, \
         and replicates it.",
    );

    console.status("`dmctl prepare` creates the application's account");
    dmctl(env, &["prepare", TASK, "--yes", "--admin=root"]).await?;
    console.line(
        "2. `dmctl prepare tickets` has created its account in TiDB, with the same password \
         and privileges.",
    );

    console.status("starting dm-proxy");
    let application = Application::start(env.start_proxy(TASK).await?).await?;
    console.line(format!(
        "   It writes through dm-proxy on {N_CLIENTS} connections, and never retries or reconnects."
    ));
    console.status("`dmctl mirror` tries its statements in TiDB");
    dmctl(env, &["mirror", TASK, "--for=5s"]).await?;
    console.line("3. `dmctl mirror tickets` has tried its statements in TiDB, which accepts them.");

    console.status("`dmctl cutover` checks both servers, and moves the connections");
    dmctl(env, &[&["cutover", TASK, ACCEPT_SETTINGS][..], &LIMITS].concat()).await?;
    console.line(
        "4. `dmctl cutover tickets` has locked it out of the source, and moved its \
         connections to TiDB.",
    );
    wait_for_sale(env.target()).await?;

    console.status("`dmctl rollback` compares all rows, and moves the connections back");
    dmctl(env, &[&["rollback", TASK, "--yes", ACCEPT_SETTINGS][..], &LIMITS].concat()).await?;
    console.line(
        "5. `dmctl rollback tickets` has written TiDB's new rows to the source, \
         and moved the connections back.",
    );

    console.status("looking for every sold ticket in the source");
    let seen = application.finish(env.source(&SHOPS[0])?).await?;
    Ok(ClientObservations { is_rolled_back: true, ..seen })
}

/// In a cluster, the command only shows the task once it has started it, so it is stopped when the
/// task replicates.
async fn migrate(env: &mut Environment) -> Result<()> {
    let masters = format!("--master-addr={}", env.cluster()?.master_addrs().join(","));
    let token = format!("--token-file={}", env.cluster()?.token_file().display());
    let url =
        |server: &Server| format!("mysql://{}@127.0.0.1:{}", server.config().user, server.port());
    let args = [
        masters,
        token,
        "migrate".to_owned(),
        format!("{}/{TASK}", url(env.source(&SHOPS[0])?)),
        url(env.target()),
    ];

    let passwords = ["DM_SOURCE_PASSWORD", "DM_TARGET_PASSWORD"]
        .map(|name| (name.to_owned(), Server::DM_PASSWORD.to_owned()));
    let process = Process::start(env.folder(), "migrate", "dmctl", &args, &passwords)?;

    wait_until_synced(env)
        .await
        .with_context(|| format!("dmctl migrate has printed:\n{}", process.log_tail(20)))
}

/// Gives the rollback a row to bring back.
async fn wait_for_sale(server: &Server) -> Result<()> {
    let count = "SELECT COUNT(*) FROM tickets.sold";
    let n_before = server.number(count).await?;
    wait::until("a sale in TiDB", LIMIT, || async {
        Ok((server.number(count).await? > n_before).then_some(()))
    })
    .await
}
