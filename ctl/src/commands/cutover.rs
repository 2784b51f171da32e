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
use dm_proto::pb::{CutoverEvent, CutoverReport, CutoverRequest};
use tokio::signal::unix::{SignalKind, signal};

use super::{CommandOutput, connect, rpc};
use crate::{app::Globals, args::Cutover, files, out, view};

const INTERRUPTED: &str = "the cutover was interrupted";
const MASTER_LOST: &str = "lost the dm-master during the cutover";

/// What the master has sent so far.
#[derive(Default)]
struct Received {
    files: BTreeSet<String>,
    undo_steps: Vec<String>,
    is_committed: bool,
}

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
    let (mut received, mut interrupt) = (Received::default(), signal(SignalKind::interrupt())?);
    let mut report = loop {
        let event = tokio::select! {
            biased;
            event = events.message() => event,
            _ = interrupt.recv() => bail!("{INTERRUPTED}\n{}", received.advice("The dm-master undoes the cutover with these steps")),
        };
        let Ok(Some(event)) = event else {
            bail!("{MASTER_LOST}\n{}", received.advice("To undo the cutover, run these steps in this order"));
        };
        if let Some(report) = received.add(event, &args.script_dir, &task)? {
            break report;
        }
    };
    report.scripts = received.files.into_iter().collect();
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

impl Received {
    /// Returns the report if this is the last event.
    fn add(&mut self, event: CutoverEvent, directory: &Path, task: &str) -> Result<Option<CutoverReport>> {
        let path_of = |name: &str| directory.join(printable(&format!("{task}-{name}")).replace('/', "%2F"));
        let script = event.script.map(|it| (path_of(&format!("{}.sql", it.name)), it.text));
        let validation = event.validation.map(|it| {
            // The report of an earlier cutover is evidence for an audit.
            let (mut path, mut number) = (path_of("validation.html"), 1_u64);
            while path.symlink_metadata().is_ok() {
                number += 1;
                path = path_of(&format!("validation-{number}.html"));
            }
            (path, view::report::html(&it))
        });
        for (path, text) in script.into_iter().chain(validation) {
            write_private(&path, &text).with_context(|| format!("write {} (see --script-dir)", path.display()))?;
            self.files.insert(path.display().to_string());
        }
        if !event.progress.is_empty() {
            out::complain(&format!("{}\n", printable(&event.progress)));
        }
        if !event.undo_step.is_empty() {
            self.undo_steps.insert(0, printable(&event.undo_step));
        }
        self.is_committed |= event.committed;
        Ok(event.report)
    }

    /// The state of a cutover that has ended without a report.
    fn advice(&self, introduction: &str) -> String {
        if self.is_committed {
            "The task is stopped, and the target is ready. Check that it has the events of the source.".to_owned()
        } else if self.undo_steps.is_empty() {
            "Do not move the application. There is nothing to undo.".to_owned()
        } else {
            format!("Do not move the application. {introduction}:\n  {}", self.undo_steps.join("\n  "))
        }
    }
}

fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Scripts contain password hashes. An existing file is replaced, so neither its mode nor a symbolic link applies.
fn write_private(path: &Path, text: &str) -> io::Result<()> {
    path.parent().map(fs::create_dir_all).transpose()?;
    let _absent = fs::remove_file(path);
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?.write_all(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use dm_proto::pb::CutoverScript;

    use super::*;

    #[test]
    fn a_script_leaves_its_directory_neither_by_its_name_nor_by_a_link() {
        let root = tempfile::tempdir().unwrap();
        let (directory, victim) = (root.path().join("scripts"), root.path().join("victim"));
        let path = directory.join("..%2Ft-%2F..%2Fx.sql");
        fs::create_dir(&directory).unwrap();
        std::os::unix::fs::symlink(&victim, &path).unwrap();
        let script = Some(CutoverScript { name: "/../x".into(), text: "DO 1".into() });
        Received::default().add(CutoverEvent { script, ..Default::default() }, &directory, "../t").unwrap();
        assert_eq!(fs::read_to_string(path).unwrap(), "DO 1");
        assert!(!victim.exists());
    }
}
