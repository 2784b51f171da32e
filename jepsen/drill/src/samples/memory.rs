//! Samples the memory of masters and workers from `/proc`.
//!
//! Each sample is appended to `memory.csv` at once, so the curve can be read during a run and
//! survives its failure.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::Write as _,
    path::Path,
};

use anyhow::{Context, Result};
use dm_tests::{http, process::memory_kib};

use super::Samples;
use crate::{check::memory::Sample, environment::Environment, nodes::Nodes};

pub(super) fn create_csv(out: &Path) -> Result<File> {
    let mut csv = File::create(out.join("memory.csv")).context("create memory.csv")?;
    writeln!(csv, "second,node,pid,size_kib,n_threads,n_files,sources")
        .context("write memory.csv")?;
    Ok(csv)
}

pub(super) async fn sample(env: &Environment, samples: &Samples, csv: &mut File) {
    let names = |nodes: &Nodes| [nodes.master_names(), nodes.worker_names()].concat();
    let names = names(&env.nodes());
    for name in names {
        let Ok(pid) = env.nodes().process(&name).map(|process| process.pid()) else { continue };
        let sources = sources(env, &name).await.unwrap_or_else(|_| "unknown".to_owned());
        let Some(size_kib) = memory_kib(pid) else { continue };

        let at_ms = env.now_ms();
        let count =
            |dir: &str| fs::read_dir(format!("/proc/{pid}/{dir}")).map_or(0, Iterator::count);
        let line = format!(
            "{},{name},{pid},{size_kib},{},{},{sources}\n",
            at_ms / 1000,
            count("task"),
            count("fd")
        );
        let _not_needed_by_the_checker = csv.write_all(line.as_bytes());

        samples.with(|seen| {
            seen.memory.entry(name).or_default().push(Sample { at_ms, pid, size_kib })
        });
    }
}

/// The sources of a node's subtasks, joined by `+`. The worker itself is asked, because it may have
/// lost the masters.
async fn sources(env: &Environment, node: &str) -> Result<String> {
    if !node.starts_with("worker") {
        return Ok(String::new());
    }

    let address = env.nodes().api(node)?;
    let metrics = http::get(address, "/metrics").await?.body;
    let states = metrics.lines().filter(|line| line.starts_with("dm_worker_task_state{"));
    let ids: BTreeSet<&str> =
        states.filter_map(|line| line.split_once("source_id=\"")?.1.split('"').next()).collect();

    Ok(if ids.is_empty() {
        "none".to_owned()
    } else {
        ids.into_iter().collect::<Vec<_>>().join("+")
    })
}
