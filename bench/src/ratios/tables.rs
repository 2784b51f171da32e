//! Many small tables, with real processes: how the cost per table grows with their number, and what
//! distance adds.

mod customers;
pub mod tenants;

use std::{
    io::Write,
    time::{Duration, Instant},
};

use anyhow::Result;
use dm_tests::{
    Pair, Server, ServerOptions, Version, server::delay_proxy::DelayProxy,
    validated_task::ValidatedTask,
};

use super::{
    Options,
    measurements::{Goal, Series, Verdicts},
};

const N_FAR_TABLES: u32 = 300;
const ROUND_TRIP: Duration = Duration::from_millis(30);

/// Compares each stage of a migration at two numbers of tables.
///
/// # Errors
/// A program fails, or the target ends with other rows than the source.
pub async fn growth(options: &Options, out: &mut dyn Write, verdicts: &mut Verdicts) -> Result<()> {
    let n_tables = if options.quick { 300 } else { 1_000 };
    let few = Box::pin(customers::measure(n_tables, out)).await?;
    let many = Box::pin(customers::measure(10 * n_tables, out)).await?;
    for (few, many) in few.iter().zip(many) {
        for (what, ratio) in
            [("time", many.wall_ms / few.wall_ms), ("CPU", many.cpu_ms / few.cpu_ms)]
        {
            let title = format!("ten times the tables, {}: {what} per table", few.stage);
            verdicts.add(title, Goal::AtMost(1.5), "×", Series::from_iter([ratio]));
        }
    }

    Ok(())
}

/// Measures from `start-task`, with its precheck, to the end of the copy. Each run has a new,
/// durable target.
///
/// # Errors
/// A program fails, or the target ends with other rows than the source.
pub async fn distance(
    options: &Options,
    out: &mut dyn Write,
    verdicts: &mut Verdicts,
) -> Result<()> {
    writeln!(out, "{N_FAR_TABLES} tables of one row, MySQL 8.4: precheck and copy")?;
    let mut source =
        Server::start(Version::MYSQL_8_4, ServerOptions::default().with_gtid(true)).await?;
    source.execute(&["CREATE DATABASE app"]).await?;

    for n in 0..N_FAR_TABLES {
        // The definitions differ, because the precheck tries equal ones only once.
        let create = format!("CREATE TABLE app.t{n} (id INT PRIMARY KEY, v{n} INT)");
        source.execute(&[&create, &format!("INSERT INTO app.t{n} VALUES (1, {n})")]).await?;
    }

    let mut ratios = Series::default();
    for _ in 0..options.n_repetitions.unwrap_or(if options.quick { 1 } else { 3 }) {
        let mut times = Vec::new();
        for is_far in [false, true] {
            let durable =
                ServerOptions::default().with_server_id(2).with_flush(1).with("--sync-binlog=1");
            let mut pair = Pair::between(source, Server::start(Version::MYSQL_8_4, durable).await?);
            let proxy = DelayProxy::start(pair.target.port(), ROUND_TRIP).await?;
            (pair.mode, pair.syncer, pair.target_port) =
                ("all", String::new(), is_far.then_some(proxy.port()));
            times.push(Box::pin(copy_time(&pair)).await?);
            source = pair.source;
        }

        writeln!(out, "  near {:.1?}, {ROUND_TRIP:?} away {:.1?}", times[0], times[1])?;
        ratios.push(times[1].div_duration_f64(times[0]));
    }

    verdicts.add(
        format!("{N_FAR_TABLES} tables: time to a far target over a near one"),
        Goal::AtMost(3.0),
        "×",
        ratios,
    );

    Ok(())
}

async fn copy_time(pair: &Pair) -> Result<Duration> {
    let task = ValidatedTask::prepare(pair, 1).await?;
    let began = Instant::now();
    task.start().await?;
    let elapsed = began.elapsed();
    pair.same(&["app"]).await?;
    Ok(elapsed)
}
