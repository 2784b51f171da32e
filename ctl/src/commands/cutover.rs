//! `cutover`: progress goes to standard error and the report to standard output. The exit code is 0 only if the
//! application can move, so a script can continue with `&&`.

use std::{
    collections::BTreeSet,
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use dm_proto::pb::CutoverRequest;

use super::{CommandOutput, connect, rpc};
use crate::{app::Globals, args::Cutover, files, out, view};

const BROKE_OFF: &str =
    "the master did not finish the cutover; the source may still be read-only, so check it and `query-status`";

pub(super) async fn run(globals: &Globals, args: Cutover) -> Result<CommandOutput> {
    ensure!(globals.sources.is_empty(), "cutover takes no -s: all sources of a task move together");
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let task = files::task_name(&args.task)?;
    let is_quick = args.dry_run && !args.recompare;
    let request = CutoverRequest {
        task: task.clone(),
        dry_run: args.dry_run,
        accept_incomplete: args.accept_incomplete,
        skip: args.skip,
        quiet_ms: millis(args.quiet_time),
        timeout_ms: millis(args.timeout.unwrap_or(Duration::from_secs(if is_quick { 2 } else { 600 }))),
        set_read_only: args.set_read_only,
        recompare: args.recompare,
        create_objects: args.create_objects,
        reverse: args.reverse,
    };
    let mut events = rpc(connect(globals).await?.cutover(request).await)?;
    let mut scripts = BTreeSet::new();
    let mut report = loop {
        let event = events.message().await.context(BROKE_OFF)?.context(BROKE_OFF)?;
        match (event.report, event.script) {
            (Some(report), _) => break report,
            (None, Some(script)) => {
                let path = args.script_dir.join(format!("{task}-{}.sql", script.name).replace('/', "%2F"));
                write_private(&path, &script.text)
                    .with_context(|| format!("write {} (see --script-dir)", path.display()))?;
                scripts.insert(path.display().to_string());
            }
            (None, None) => out::complain(&format!("{}\n", event.progress.replace(char::is_control, " "))),
        }
    };
    report.scripts = scripts.into_iter().collect();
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

/// Scripts contain password hashes. An existing file is replaced, so neither its mode nor a symbolic link applies.
fn write_private(path: &Path, text: &str) -> io::Result<()> {
    path.parent().map(fs::create_dir_all).transpose()?;
    let _absent = fs::remove_file(path);
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?.write_all(text.as_bytes())
}
