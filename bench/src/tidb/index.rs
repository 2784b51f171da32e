//! The lag of another table while TiDB adds an index to a large one, which is written to as well.
//!
//! Only the target has the many rows, so the source's ALTER ends at once. The lag of a row is the
//! time from its INSERT in the source until a reader sees it in the target.

use std::{
    io::Write,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use dm_tests::{Pair, subtask::LIMIT};
use mysql_async::{Conn, prelude::Queryable};

use super::workload::{PRIMARY_KEY, compare, create, insert, new_task};
use crate::ratios::measurements::{Goal, Series, Verdicts};

const PAUSE: Duration = Duration::from_millis(20);
const INDEX_LIMIT: Duration = Duration::from_secs(3_600);

pub(super) async fn run(
    pair: &mut Pair,
    n_rows: u64,
    out: &mut dyn Write,
    verdicts: &mut Verdicts,
) -> Result<()> {
    writeln!(out, "ADD INDEX on {n_rows} rows")?;
    tokio::try_join!(create(&pair.source, 2, PRIMARY_KEY), create(&pair.target, 2, PRIMARY_KEY))?;

    let mut source = pair.source.session().await?;
    let mut target = pair.target.session().await?;
    fill(&mut target, n_rows).await?;
    new_task(pair, "incremental").await?;

    let run = pair.begin().await?;
    source.query_drop("ALTER TABLE bench.t0 ADD INDEX (k)").await?;

    let begun = Instant::now();
    let mut lags = Series::default();
    let mut shown = None;
    let is_done = "SELECT 1 FROM dm_meta.dm_ddl_intent WHERE state = 'done'";

    for id in n_rows.. {
        source.query_drop(insert(0, id..id + 1, 'a')).await?;
        let written = Instant::now();
        source.query_drop(insert(1, id..id + 1, 'a')).await?;

        while target
            .query_first::<u8, _>(format!("SELECT 1 FROM bench.t1 WHERE id = {id}"))
            .await?
            .is_none()
        {
            ensure!(written.elapsed() < LIMIT, "a row does not arrive: {:?}", run.view());
            tokio::time::sleep(PAUSE).await;
        }

        lags.push(written.elapsed().as_secs_f64());
        shown = run.view().sync().and_then(|sync| sync.running_ddls.first().cloned()).or(shown);
        if target.query_first::<u8, _>(is_done).await?.is_some() {
            break;
        }

        ensure!(begun.elapsed() < INDEX_LIMIT, "the index is not added: {shown:?}");
        tokio::time::sleep(5 * PAUSE).await;
    }

    writeln!(
        out,
        "  took {:.1} s; lag of the other table {} s",
        begun.elapsed().as_secs_f64(),
        lags.text(3)
    )?;
    writeln!(out, "  last status: {}", shown.unwrap_or_default())?;
    run.drain().await?;
    compare(pair, 1..2).await?;

    verdicts.add(
        "ADD INDEX: largest lag of another table",
        Goal::AtMost(1.0),
        " s",
        Series::from_iter([lags.max()]),
    );

    Ok(())
}

/// The server copies the rows that it has, which takes a third of the time that it needs to parse
/// them.
async fn fill(target: &mut Conn, n_rows: u64) -> Result<()> {
    const TRANSACTION_ROWS: u64 = 20_000;

    target.query_drop(insert(0, 0..1, 'a')).await?;
    let mut n_filled = 1;
    while n_filled < n_rows {
        let n_new = n_filled.min(TRANSACTION_ROWS).min(n_rows - n_filled);
        let values = format!("id + {n_filled}, (id + {n_filled}) * 7919 % 1000003");
        target
            .query_drop(format!(
                "INSERT INTO bench.t0 (id, k) SELECT {values} FROM bench.t0 WHERE id < {n_new}"
            ))
            .await?;
        n_filled += n_new;
    }

    Ok(())
}
