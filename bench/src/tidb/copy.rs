//! The full copy beside plain clients with as many connections, whose statements are ready in
//! memory.
//!
//! Our time is that of the whole task, with its takeover, its plan and the reading of the source.

use std::{io::Write, time::Instant};

use anyhow::{Result, ensure};
use dm_subtask::end::UnitEnd;
use dm_tests::Pair;

use super::workload::{PRIMARY_KEY, bulk, clients, compare, create, new_task};
use crate::ratios::measurements::{Goal, Series, Verdicts};

/// The copy's default. Each connection has a table.
const N_CONNECTIONS: u64 = 4;

pub(super) async fn run(
    pair: &mut Pair,
    (n_repetitions, n_rows): (u64, u64),
    out: &mut dyn Write,
    verdicts: &mut Verdicts,
) -> Result<()> {
    writeln!(out, "copy: {n_rows} rows, {N_CONNECTIONS} connections")?;
    let mut lists: Vec<Vec<String>> =
        (0..N_CONNECTIONS).map(|table| bulk(table, n_rows / N_CONNECTIONS).collect()).collect();

    // The copy names the columns.
    for sql in lists.iter_mut().flatten() {
        *sql = sql.replacen("VALUES", "(`id`,`k`,`name`,`pad`) VALUES", 1);
    }

    create(&pair.source, N_CONNECTIONS, PRIMARY_KEY).await?;
    clients(&pair.source, &lists).await?;

    let mut ratios = Series::default();
    for repetition in 1..=n_repetitions {
        let mut ours = 0.0;
        let mut plain = 0.0;
        for is_ours in [repetition % 2 == 0, repetition % 2 == 1] {
            create(&pair.target, N_CONNECTIONS, PRIMARY_KEY).await?;
            if is_ours {
                new_task(pair, "full").await?;
                let begun = Instant::now();
                let mut run = pair.spawn().await?;
                let end = (&mut run.ended).await?;
                ensure!(matches!(end, UnitEnd::Finished), "the copy ended as {end:?}");
                ours = n_rows as f64 / begun.elapsed().as_secs_f64();
            } else {
                plain = n_rows as f64 / clients(&pair.target, &lists).await?;
            }

            compare(pair, 0..N_CONNECTIONS).await?;
        }

        writeln!(
            out,
            "  repetition {repetition}: worker {ours:.0} rows/s, plain clients {plain:.0} rows/s"
        )?;
        ratios.push(ours / plain);
    }

    verdicts.add("copy: speed over plain clients", Goal::AtLeast(0.9), "×", ratios);

    Ok(())
}
