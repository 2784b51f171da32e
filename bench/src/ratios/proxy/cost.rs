//! The throughput of dm-proxy beside HAProxy in TCP mode, and its memory. Both proxies have their
//! default settings.
//!
//! `BASELINE` adds a contender: the `dm-proxy` in the folder of the earlier version's `dm-bench`.

use std::{io::Write, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    process::{Process, free_port},
    proxy::Proxy,
    wait,
};
use mysql_async::prelude::Queryable;
use tokio::{net::TcpStream, process::Command, time::sleep};

use super::{Deployment, Pair, mirror};
use crate::ratios::{
    Options,
    measurements::{Goal, Series, Verdicts},
    process::{cpu_seconds_during, forget_peak, peak_mb},
    production::baseline,
};

/// Names and sysbench's arguments. Each event is one query; a large result has 5,000 rows (600 kB)
/// on average.
const WORKLOADS: [(&str, &str); 3] = [
    ("prepared point selects", "oltp_point_select --threads=16"),
    ("text point selects", "oltp_point_select --threads=16 --db-ps-mode=disable"),
    (
        "large results",
        "oltp_read_only --threads=4 --skip-trx --range-size=10000 --point-selects=0 --sum-ranges=0 \
         --order-ranges=0 --distinct-ranges=0",
    ),
];

const N_IDLE: u32 = 3_000;

/// # Errors
/// A program or a query fails.
pub async fn run(options: &Options, out: &mut dyn Write, verdicts: &mut Verdicts) -> Result<()> {
    let deployment = Box::pin(Deployment::start(Pair::Mariadb)).await?;
    let [source, target] = &deployment.servers;
    writeln!(out, "dm-proxy in front of {}", source.version())?;
    sysbench(source.port(), "oltp_point_select --create-secondary=off prepare").await?;

    let replicated = || async {
        Ok((target.number("SELECT COUNT(*) FROM app.sbtest1").await? == 10_000).then_some(()))
    };
    wait::until("replication", Duration::from_secs(120), replicated).await?;

    // First, while the allocator has no freed memory that would hide growth.
    let growth_mb = slow_reader_mb(&deployment).await?;
    verdicts.add(
        "dm-proxy: growth with a slow reader of 1 GB, MB",
        Goal::None,
        "",
        Series::from_iter([growth_mb]),
    );
    throughput(&deployment, options, out, verdicts).await?;

    let seconds = if options.quick { 1 } else { 3 };
    let arguments = format!("{} --time={seconds} run", WORKLOADS[1].1);
    let rate = async || {
        anyhow::Ok(
            n_events(&sysbench(deployment.proxy.port, &arguments).await?)? / f64::from(seconds),
        )
    };
    Box::pin(mirror::run(&deployment, rate, options, out, verdicts)).await?;

    let pid = deployment.proxy.process.pid();
    forget_peak(pid);

    let before_mb = peak_mb(pid);
    let mut sessions = deployment.connect(N_IDLE).await?;
    let idle = Box::pin(async {
        sleep(Duration::from_secs(2)).await;
        Ok(())
    });
    let ((), [cpu_seconds]) = cpu_seconds_during([pid], idle).await?;

    for conn in &mut sessions {
        conn.query_drop("SELECT c FROM sbtest1 LIMIT 1000")
            .await
            .context("use an idle connection")?;
    }

    let size_mb = peak_mb(pid);
    let percent = cpu_seconds / 2.0 * 100.0;
    writeln!(
        out,
        "  {N_IDLE} idle connections: from {before_mb:.0} to {size_mb:.0} MB, \
         {percent:.1} % of a core"
    )?;

    verdicts.add(
        format!("dm-proxy: size with {N_IDLE} connections, MB"),
        Goal::None,
        "",
        Series::from_iter([size_mb]),
    );

    Ok(())
}

/// By how much the proxy's peak size grows while a client reads 1 GB: for five seconds at 1 MB/s,
/// then at full speed.
async fn slow_reader_mb(deployment: &Deployment) -> Result<f64> {
    let pid = deployment.proxy.process.pid();
    let mut conn = deployment.connect(1).await?.remove(0);
    forget_peak(pid);

    let before_mb = peak_mb(pid);
    let mut n_rows = 0;
    let mut rows = conn.query_iter("SELECT SPACE(100000) FROM sbtest1").await?;
    while rows.next().await?.is_some() {
        n_rows += 1;
        if n_rows <= 50 {
            sleep(Duration::from_millis(100)).await;
        }
    }

    ensure!(n_rows == 10_000, "the slow reader has got {n_rows} rows");

    Ok(peak_mb(pid) - before_mb)
}

async fn throughput(
    deployment: &Deployment,
    options: &Options,
    out: &mut dyn Write,
    verdicts: &mut Verdicts,
) -> Result<()> {
    let folder = deployment.cluster.folder();
    let port = free_port()?;
    let server_port = deployment.servers[0].port();
    let config = format!(
        "global\n maxconn 100\nlisten mysql\n mode tcp\n timeout connect 10s\n timeout client 1h\n \
         timeout server 1h\n bind 127.0.0.1:{port}\n server source 127.0.0.1:{server_port}\n"
    );
    std::fs::write(folder.join("haproxy.cfg"), config)?;

    let program = dm_tests::tool::find("haproxy")?;
    let haproxy = Process::start(
        folder,
        "haproxy",
        &program,
        &["-f", "haproxy.cfg"].map(str::to_owned),
        &[],
    )?;

    let listens = || async { Ok(Some(TcpStream::connect(("127.0.0.1", port)).await?)) };
    wait::until("HAProxy", Duration::from_secs(60), listens)
        .await
        .with_context(|| haproxy.log_tail(20))?;

    let earlier = start_baseline(deployment).await?;
    let ours = &deployment.proxy;
    let mut contenders = vec![
        ("dm-proxy", &ours.process, ours.port, Goal::None),
        ("HAProxy", &haproxy, port, Goal::AtLeast(0.85)),
    ];
    contenders
        .extend(earlier.iter().map(|it| ("earlier version", &it.process, it.port, Goal::None)));

    let seconds = if options.quick { 1 } else { 3 };
    for (what, arguments) in WORKLOADS {
        let arguments = format!("{arguments} --time={seconds} run");

        // The rates, the CPU time of a query, and our rate over each rate
        let mut results = vec![<[Series; 3]>::default(); contenders.len()];
        for repetition in 0..options.n_repetitions() {
            let mut n_queries = vec![0.0_f64; contenders.len()];
            for idx in (0..contenders.len()).map(|turn| (turn + repetition) % contenders.len()) {
                let (_, process, port, _) = contenders[idx];
                let [rates, cpu_us, _] = &mut results[idx];
                let (report, [cpu]) =
                    cpu_seconds_during([process.pid()], Box::pin(sysbench(port, &arguments)))
                        .await?;
                n_queries[idx] = n_events(&report)?;
                rates.push(n_queries[idx] / f64::from(seconds));
                cpu_us.push(cpu * 1e6 / n_queries[idx]);
            }

            for ([_, _, ratios], theirs) in results.iter_mut().zip(&n_queries) {
                ratios.push(n_queries[0] / theirs);
            }
        }

        for ((name, ..), [rates, cpu_us, _]) in contenders.iter().zip(&results) {
            writeln!(
                out,
                "  {what}, {name}: {} queries/s, {} µs of CPU each",
                rates.text(0),
                cpu_us.text(1)
            )?;
        }

        for ((name, _, _, goal), [_, _, ratios]) in contenders.iter().zip(results).skip(1) {
            verdicts.add(format!("dm-proxy ÷ {name}: {what}"), *goal, "×", ratios);
        }
    }

    Ok(())
}

/// A second proxy for the task, of the earlier version.
async fn start_baseline(deployment: &Deployment) -> Result<Option<Proxy>> {
    let Some(bench) = baseline() else { return Ok(None) };
    let program = std::path::absolute(bench.with_file_name("dm-proxy"))?.display().to_string();
    Proxy::start_program(&program, &deployment.cluster, "app", "earlier", &[]).await.map(Some)
}

fn n_events(report: &str) -> Result<f64> {
    let events =
        report.lines().find_map(|line| line.trim().strip_prefix("total number of events:"));
    Ok(events.context("sysbench has reported no events")?.trim().parse()?)
}

/// Returns its report.
async fn sysbench(port: u16, arguments: &str) -> Result<String> {
    let line = format!(
        "--mysql-host=127.0.0.1 --mysql-port={port} --mysql-user=app --mysql-password=app \
         --mysql-db=app --table-size=10000 --rand-type=uniform {arguments}"
    );
    let output = Command::new("sysbench").args(line.split(' ')).kill_on_drop(true).output().await?;
    let report = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success(),
        "sysbench has failed: {report}{}",
        String::from_utf8_lossy(&output.stderr)
    );

    Ok(report.into_owned())
}
