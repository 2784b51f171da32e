//! `start-relay`, `stop-relay`, `pause-relay`, `resume-relay` and `purge-relay`.

use anyhow::{Result, bail, ensure};
use dm_proto::pb::{
    OperateRelayRequest, OperateWorkerRelayRequest, PurgeWorkerRelayRequest, RelayOp, RelayOpV2,
};

use crate::{
    app::Globals,
    commands::{CommandOutput, ask_idempotent},
    view::outcome,
};

pub(crate) async fn switch(
    globals: &Globals,
    op: RelayOpV2,
    worker: Vec<String>,
) -> Result<CommandOutput> {
    let request = OperateRelayRequest {
        op: op.into(),
        source: only_source(globals)?,
        worker,
        ..Default::default()
    };

    let response = ask_idempotent(globals, request, async |master, request| {
        master.operate_relay(request).await
    })
    .await?;

    let done = if op == RelayOpV2::StartRelayV2 {
        "Relay log enabled."
    } else {
        "Relay log disabled. Its files are kept."
    };
    let json = CommandOutput::json(&response, "pb.OperateRelayResponse", response.result)?;

    Ok(json.or_view(globals, || {
        outcome::per_source(response.result, &response.msg, &response.sources, done)
    }))
}

pub(crate) async fn operate(globals: &Globals, op: RelayOp) -> Result<CommandOutput> {
    ensure!(!globals.sources.is_empty(), "must specify at least one source (`-s` / `--source`)");
    let request = OperateWorkerRelayRequest { op: op.into(), sources: globals.sources.clone() };
    let response = ask_idempotent(globals, request, async |master, request| {
        master.operate_worker_relay_task(request).await
    })
    .await?;

    let done = if op == RelayOp::PauseRelay { "Relay log paused." } else { "Relay log resumed." };
    let json = CommandOutput::json(&response, "pb.OperateWorkerRelayResponse", response.result)?;
    Ok(json.or_view(globals, || {
        outcome::per_source(response.result, &response.msg, &response.sources, done)
    }))
}

pub(crate) async fn purge(
    globals: &Globals,
    filename: String,
    sub_dir: Option<String>,
) -> Result<CommandOutput> {
    let request = PurgeWorkerRelayRequest {
        sources: vec![only_source(globals)?],
        filename,
        sub_dir: sub_dir.unwrap_or_default(),
    };

    let response = ask_idempotent(globals, request, async |master, request| {
        master.purge_worker_relay(request).await
    })
    .await?;
    let json = CommandOutput::json(&response, "pb.PurgeWorkerRelayResponse", response.result)?;

    Ok(json.or_view(globals, || {
        outcome::per_source(response.result, &response.msg, &response.sources, "Relay log purged.")
    }))
}

fn only_source(globals: &Globals) -> Result<String> {
    let [source] = globals.sources.as_slice() else {
        bail!("must specify one source (`-s` / `--source`)")
    };
    Ok(source.clone())
}
