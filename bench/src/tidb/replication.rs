//! Catching up on transactions of one row, beside plain clients that commit each row.
//!
//! Our time runs from the start of the subtask, with its takeover, until its status counts the last
//! row.

use std::{io::Write, time::Instant};

use anyhow::Result;
use dm_tests::Pair;

use super::workload::{PRIMARY_KEY, clients, compare, create, insert, new_task};
use crate::ratios::measurements::{Goal, Series, Verdicts};

const UNIQUE_TEXT: &str = ", PRIMARY KEY (id), UNIQUE (name)";

#[derive(Debug, Clone, Copy)]
pub(super) struct Size {
    pub(super) n_repetitions: u64,
    pub(super) n_transactions: u64,
    pub(super) n_connections: u64,
}

pub(super) async fn run(
    pair: &mut Pair,
    size: Size,
    out: &mut dyn Write,
    verdicts: &mut Verdicts,
) -> Result<()> {
    let Size { n_repetitions, n_transactions, n_connections } = size;
    writeln!(
        out,
        "replication: {n_transactions} transactions of one INSERT, {n_connections} connections; \
         rows/s"
    )?;

    let inserts = |first_letter| -> Vec<Vec<String>> {
        let ids = |first| (first..n_transactions).step_by(n_connections as usize);
        (0..n_connections)
            .map(|first| ids(first).map(|id| insert(0, id..id + 1, first_letter)).collect())
            .collect()
    };

    let latin = inserts('a');
    let chinese = inserts('一');
    let [mut over_plain, mut over_keyed, mut over_latin] = <[Series; 3]>::default();

    for repetition in 1..=n_repetitions {
        create(&pair.target, 1, PRIMARY_KEY).await?;
        let plain = n_transactions as f64 / clients(&pair.target, &latin).await?;
        let keyed = catch_up(pair, PRIMARY_KEY, &latin).await?;
        let keyless = catch_up(pair, "", &latin).await?;
        let unique_latin = catch_up(pair, UNIQUE_TEXT, &latin).await?;
        let unique_chinese = catch_up(pair, UNIQUE_TEXT, &chinese).await?;

        writeln!(
            out,
            "  repetition {repetition}: plain clients {plain:.0}, worker {keyed:.0}; \
             no key {keyless:.0}; unique text: Latin {unique_latin:.0}, Chinese {unique_chinese:.0}"
        )?;
        over_plain.push(keyed / plain);
        over_keyed.push(keyless / keyed);
        over_latin.push(unique_chinese / unique_latin);
    }

    verdicts.add(
        "replication: speed over plain clients that commit each row",
        Goal::AtLeast(4.0),
        "×",
        over_plain,
    );
    verdicts.add("replication: no key over primary key", Goal::AtLeast(0.8), "×", over_keyed);
    verdicts.add(
        "replication: unique Chinese text over unique Latin text",
        Goal::AtLeast(0.8),
        "×",
        over_latin,
    );

    Ok(())
}

/// Writes to the source while the task is paused. Returns the rows per second with which it catches
/// up.
async fn catch_up(pair: &mut Pair, keys: &str, lists: &[Vec<String>]) -> Result<f64> {
    tokio::try_join!(create(&pair.source, 1, keys), create(&pair.target, 1, keys))?;
    new_task(pair, "incremental").await?;

    // After its first row, the task knows the table's definition.
    let run = pair.begin().await?;
    pair.on_source(&["INSERT INTO bench.t0 (id) VALUES (-1)"]).await?;
    pair.settle(&run).await?;
    run.drain().await?;
    clients(&pair.source, lists).await?;

    let n_rows = lists.iter().map(Vec::len).sum::<usize>() as u64;
    let begun = Instant::now();
    let run = pair.spawn().await?;
    run.until("the last row", |view| view.total_rows >= n_rows).await?;

    let seconds = begun.elapsed().as_secs_f64();
    run.drain().await?;
    compare(pair, 0..1).await?;

    Ok(n_rows as f64 / seconds)
}
