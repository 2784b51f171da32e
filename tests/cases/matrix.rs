//! The crash matrix: an owner ends (SIGKILL) or freezes (SIGSTOP, for longer than its lease) at
//! every named point, with GTIDs and with positions, on both kinds of server, while an application
//! writes. In every cell the data must be equal at the end. A cell also fails if its point was
//! never reached.
//!
//! Two cells of each row are chosen by `DM_SEED` (default 1), which is printed. `DM_MATRIX=all`
//! runs every cell, and `ci` two of a few rows. Any other text runs those whose name contains it,
//! as a failure prints it.

mod cell;
mod config;
mod environment;
mod fence_rules;
mod load;
mod run;
mod worker_process;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Instant,
};

use cell::{Action, Cell};
use dm_tests::ServerKind;
use environment::{Servers, Stream};
use parking_lot::Mutex;

const SEED: u64 = 1;

fn number(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}

#[test]
fn a_drawn_cell_is_found_among_all() {
    for seed in 1..20 {
        let text = |cells: Vec<Cell>| {
            cells.iter().map(ToString::to_string).collect::<std::collections::BTreeSet<_>>()
        };
        let drawn = text(cell::cells(seed, false));
        let all = text(cell::cells(seed, true));
        assert_eq!((drawn.len(), all.len()), (2 * cell::ROWS.len(), 16 * cell::ROWS.len()));
        assert!(drawn.is_subset(&all));
    }
}

#[test]
fn every_point_is_in_the_matrix() {
    let points = dm_store::fail_point::POINTS.into_iter().chain(dm_subtask::fail_point::POINTS);
    for point in points {
        assert!(cell::ROWS.iter().any(|row| row.point == point), "no row passes {point}");
    }

    for wanted in cell::CI_ROWS {
        assert!(
            cell::ROWS.iter().any(|row| (row.point, row.scenario) == wanted),
            "no row for {wanted:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn nothing_is_lost_or_doubled_wherever_an_owner_ends() {
    let begun = Instant::now();
    let wanted = std::env::var("DM_MATRIX").unwrap_or_default();
    let seed = number("DM_SEED", SEED);
    let all = !matches!(wanted.as_str(), "" | "ci");
    let cells: Vec<Cell> = cell::cells(seed, all)
        .into_iter()
        .filter(|cell| match wanted.as_str() {
            "all" => true,
            "ci" => cell::CI_ROWS.contains(&(cell.row.point, cell.row.scenario)),
            text => cell.to_string().contains(text),
        })
        .step_by(number("DM_MATRIX_STEP", 1).max(1) as usize)
        .collect();

    let n_cells = cells.len();
    assert!(n_cells > 0, "no cell has `{wanted}`");
    println!("matrix: {n_cells} cells, DM_SEED={seed}");

    let servers = Servers::start().await.expect("start the servers");
    let done = Arc::new(Mutex::new(Vec::new()));
    let mut streams = Vec::new();

    // the proof reads everything that happens in a target, so each target is used by one cell at a
    // time
    for target in ServerKind::ALL {
        let mut queue: VecDeque<Cell> =
            cells.iter().filter(|cell| cell.target == target).cloned().collect();
        let servers = Arc::clone(&servers);
        let done = Arc::clone(&done);
        streams.push(tokio::spawn(async move {
            let stream = Stream::start(servers).await.expect("start a master");
            while let Some(cell) = queue.pop_front() {
                let ran = run::run(&stream, &cell).await;
                match &ran.result {
                    Ok(()) => println!("matrix: {cell}: ok ({:.1?})", ran.took),
                    Err(error) => println!("matrix: {cell}: FAILED ({:.1?}): {error:#}", ran.took),
                }
                done.lock().push((cell, ran));
            }
        }));
    }

    for stream in streams {
        stream.await.expect("a stream of cells");
    }

    let done = done.lock();
    println!("{}", table(&done));
    println!("matrix: {} of {n_cells} cells in {:.0?}", done.len(), begun.elapsed());

    let failed: Vec<String> = done
        .iter()
        .filter_map(|(cell, ran)| {
            ran.result.as_ref().err().map(|error| format!("{cell}: {}", error.root_cause()))
        })
        .collect();
    assert!(
        failed.is_empty() && done.len() == n_cells,
        "{} cells failed, repeat one with `make matrix SEED={seed} CELLS='its text up to \
         the colon'`:\n{}",
        failed.len(),
        failed.join("\n")
    );
}

/// A line for each fail point in each situation: number of cells, number of times it was reached,
/// failures, seconds.
fn table(done: &[(Cell, run::Done)]) -> String {
    let mut lines: BTreeMap<(String, &str), (u32, u32, u32, f64)> = BTreeMap::new();
    for (cell, ran) in done {
        let action = match cell.action {
            Action::Kill => "kill",
            Action::Stop => "stop",
        };
        let line = lines
            .entry((format!("{} ({:?})", cell.row.point, cell.row.scenario), action))
            .or_default();

        line.0 += 1;
        line.1 += u32::from(
            ran.hits.iter().any(|hit| hit.point == cell.row.point && hit.action == cell.action),
        );
        line.2 += u32::from(ran.result.is_err());
        line.3 += ran.took.as_secs_f64();
    }

    let mut text = format!(
        "{:<34} {:<5} {:>5} {:>5} {:>6} {:>8}\n",
        "point", "act", "cells", "hits", "failed", "s/cell"
    );
    for ((point, action), (n, hits, failed, seconds)) in lines {
        text.push_str(&format!(
            "{point:<34} {action:<5} {n:>5} {hits:>5} {failed:>6} {:>8.1}\n",
            seconds / f64::from(n.max(1))
        ));
    }

    text
}
