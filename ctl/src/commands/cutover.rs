//! `cutover`: progress goes to standard error and the report to standard output. The exit code is 0 only if the
//! application can move, so a script can continue with `&&`.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use dm_proto::pb::CutoverRequest;

use super::{CommandOutput, connect, rpc};
use crate::{app::Globals, args::Cutover, files, out, view};

const BROKE_OFF: &str = "the master did not finish the cutover; it is safe to repeat the command";

pub(super) async fn run(globals: &Globals, args: Cutover) -> Result<CommandOutput> {
    ensure!(globals.sources.is_empty(), "cutover takes no -s: all sources of a task move together");
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let request = CutoverRequest {
        task: files::task_name(&args.task)?,
        dry_run: args.dry_run,
        accept_incomplete: args.accept_incomplete,
        skip: args.skip,
        quiet_ms: millis(args.quiet_time),
        timeout_ms: millis(args.timeout.unwrap_or(Duration::from_secs(if args.dry_run { 10 } else { 600 }))),
        threads: args.threads,
    };
    let mut events = rpc(connect(globals).await?.cutover(request).await)?;
    let report = loop {
        let event = events.message().await.context(BROKE_OFF)?.context(BROKE_OFF)?;
        match event.report {
            Some(report) => break report,
            None => out::complain(&format!("{}\n", event.progress)),
        }
    };
    let answer = if args.output.is_table() {
        CommandOutput::text(view::cutover::render(&report))
    } else {
        CommandOutput::json(&report, "pb.CutoverReport", report.result)?
    };
    if !report.result {
        out::line(&answer.text);
        bail!(report.msg);
    }
    Ok(answer)
}
