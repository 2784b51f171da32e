//! One migration from the copy to the cutover. Each step prints its cost when it ends.
//!
//! A cascade or a validation pass that exceeds its limit is reported as unfinished, and the run
//! continues, so that a slow version still yields the other measurements.

use std::{
    io::Write,
    pin::pin,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, ServerOptions, Version, wait};
use dm_validation::record::{Budget, Status, Verdict};
use mysql_async::{Conn, prelude::Queryable};
use tokio::time::{sleep, timeout};

use super::{
    programs::{LIMIT, POLL, Programs},
    shop::Shop,
};
use crate::ratios::{
    cutover::{outage_text, steps_text},
    data, process,
};

const DATA_PER_BUFFER_POOL: u64 = 4;
/// MariaDB does not start with much less. Only the sizes of `--quick` reach it.
const MIN_BUFFER_POOL_MIB: u64 = 8;
const CASCADE_LIMIT: Duration = Duration::from_secs(60);
const VALIDATION_LIMIT: Duration = Duration::from_secs(360);

/// The measurements that have gates.
#[derive(Debug)]
pub(super) struct Costs {
    pub shop: Shop,
    pub copy: CopyTime,
    /// NaN if the pass has not finished.
    pub validation_seconds: f64,
    pub peak_mb: f64,
    pub pause_ms: f64,
}

/// The time of the copy, with its index builds.
#[derive(Debug, Clone, Copy)]
pub(super) struct CopyTime {
    pub seconds: f64,
    /// Of the whole machine, so it includes both servers.
    pub cpu_seconds: f64,
}

struct Migration<'a> {
    shop: Shop,
    source: &'a Server,
    target: &'a Server,
    programs: Programs,
    peak_mb: f64,
    out: &'a mut dyn Write,
}

/// Migrates a new MariaDB with `shop` into a new server of the version `target`.
pub(super) async fn measure(shop: Shop, target: Version, out: &mut dyn Write) -> Result<Costs> {
    writeln!(out, "size: {} rows into {target}", shop.n_rows)?;
    let [source, target] = &Box::pin(start_servers(shop, target, out)).await?;

    let programs = Programs::start(source, target)?;
    let mut migration = Migration { shop, source, target, programs, peak_mb: 0.0, out };
    let costs = Box::pin(migration.run()).await.with_context(|| migration.programs.log_tails())?;
    drop(migration);

    let n_rows = timeout(LIMIT, shop.compare(source, target)).await.context("compare")??;
    writeln!(out, "  equal: both servers compute the same checksums of {n_rows} rows")?;

    Ok(costs)
}

async fn start_servers(shop: Shop, target: Version, out: &mut dyn Write) -> Result<[Server; 2]> {
    let began = Instant::now();
    let options = ServerOptions::default()
        .with("--max-allowed-packet=1G")
        .with("--innodb-log-file-size=256M")
        .with("--innodb-buffer-pool-size=256M")
        .with("--innodb-buffer-pool-load-at-startup=OFF");
    let mut source = Server::start(Version::MARIADB_10_11, options.clone()).await?;
    let data_mib = shop.create(&source).await?;

    let pool_mib = MIN_BUFFER_POOL_MIB.max(data_mib / DATA_PER_BUFFER_POOL);
    let pool = format!("--innodb-buffer-pool-size={pool_mib}M");
    source.restart_with(&[&pool]).await?;

    let options =
        if target == Version::TIDB { ServerOptions::default() } else { options.with(pool) };
    let target = Server::start(target, options.with_server_id(2)).await?;
    if target.version() == Version::TIDB {
        // It would take the cores from whichever step is running.
        target.execute(&["SET GLOBAL tidb_enable_auto_analyze = OFF"]).await?;
    }

    let account = [
        "CREATE USER IF NOT EXISTS app IDENTIFIED BY 'app'",
        "GRANT SELECT, INSERT, UPDATE ON app.* TO app",
    ];
    source.execute_as_root(&account).await?;
    target.execute_as_root(&account).await?;
    data::flush_disk();

    let took = began.elapsed();
    writeln!(out, "  data: {data_mib} MiB, buffer pool {pool_mib} MiB; prepared in {took:.0?}")?;

    Ok([source, target])
}

impl Migration<'_> {
    async fn run(&mut self) -> Result<Costs> {
        let conn = Conn::new(self.source.opts_as("app", "app")).await?;
        let mut application = pin!(self.shop.write(conn));

        let steps = Box::pin(async {
            let copy = self.copy().await?;
            self.cascade().await?;
            let validation_seconds = self.validate().await?;
            self.update_large_row().await?;

            anyhow::Ok((copy, validation_seconds))
        });
        let (copy, validation_seconds) = tokio::select! {
            Err(error) = &mut application => return Err(error),
            times = steps => times?,
        };

        let blocked = async { timeout(LIMIT, application).await.context("wait for the block") };
        let (pause_ms, _refusal) = tokio::try_join!(Box::pin(self.cut_over()), blocked)?;

        let shop = self.shop;
        Ok(Costs { shop, copy, validation_seconds, peak_mb: self.peak_mb, pause_ms })
    }

    async fn copy(&mut self) -> Result<CopyTime> {
        self.programs.until_printed("Started").await?;
        let began = Instant::now();
        let (busy_before, _) = process::machine_cpu_seconds();

        self.programs.until_printed("Copied").await?;
        let seconds = began.elapsed().as_secs_f64();
        let (busy_after, _) = process::machine_cpu_seconds();
        let cpu_seconds = busy_after - busy_before;
        self.report(&format!("copy: {seconds:.1} s, {cpu_seconds:.1} s of CPU time"))?;

        self.programs.until_printed("In sync").await?;
        Ok(CopyTime { seconds, cpu_seconds })
    }

    /// Stops validation, whose scans would count as rows examined.
    async fn cascade(&mut self) -> Result<()> {
        self.programs.dmctl().ok(&["validation", "stop", "app"]).await?;
        self.until_validator("validation to stop", |it| it.is_stopped).await?;

        // The server finishes a lookup in the log even after its connection is closed.
        let is_idle = "SELECT COUNT(*) = 0 FROM information_schema.processlist \
                       WHERE info LIKE 'SELECT %`app`.%' AND id <> CONNECTION_ID()";
        self.until_target(is_idle).await?;
        let n_before = self.n_rows_examined().await?;

        let began = Instant::now();
        self.source.execute(&["DELETE FROM app.customers WHERE id = 1"]).await?;
        let in_source = began.elapsed();

        let applied = "SELECT COUNT(*) = 0 FROM app.customers WHERE id = 1";
        let in_target =
            timeout(CASCADE_LIMIT, self.until_target(applied)).await.ok().transpose()?;
        let time = match in_target {
            Some(took) => format!("{took:.1?}"),
            None => format!("NOT FINISHED after {CASCADE_LIMIT:?}"),
        };

        let examined = match n_before.zip(self.n_rows_examined().await?) {
            Some((before, after)) => after.saturating_sub(before).to_string(),
            None => "not counted".to_owned(),
        };
        let n_rows = self.shop.n_cascaded_rows();
        self.report(&format!(
            "cascade to {n_rows} rows: {time} (source {in_source:.1?}), rows examined: {examined}"
        ))?;

        if in_target.is_none() {
            let finish = async {
                self.target.execute(&["ANALYZE LOCAL TABLE app.orders, app.items"]).await?;
                self.until_target(applied).await
            };
            let took = timeout(LIMIT, finish).await.context("wait for the cascade")??;
            self.report(&format!("its remainder, after ANALYZE TABLE: {took:.1?}"))?;
        }

        Ok(())
    }

    /// A pass after `--again` has the budget of a first pass.
    async fn validate(&mut self) -> Result<f64> {
        self.programs.dmctl().ok(&["validation", "start", "app", "--again"]).await?;
        self.until_validator("a new pass", |it| it.min_pass > 0 && !it.is_stopped).await?;

        let began = Instant::now();
        let mut conn = self.target.root().await?;
        let mut limited = Duration::ZERO;
        let mut status = validator_status(&mut conn).await?;

        while status.is_first_pass() && began.elapsed() < VALIDATION_LIMIT {
            let polled = Instant::now();
            let budget = status.budget;
            sleep(POLL).await;

            status = validator_status(&mut conn).await?;
            if budget != Budget::UNLIMITED {
                limited += polled.elapsed();
            }
        }

        let seconds = began.elapsed().as_secs_f64();
        let n_rows = status.n_pass_rows;
        let text = format!("{seconds:.1} s, {n_rows} rows, {limited:.1?} at a limited budget");
        if status.is_first_pass() {
            self.report(&format!("validation: NOT FINISHED after {text}"))?;
            return Ok(f64::NAN);
        }

        ensure!(status.verdict(None) == Verdict::Valid, "validation has ended with {status:?}");
        self.report(&format!("validation: {text}"))?;

        Ok(seconds)
    }

    async fn update_large_row(&mut self) -> Result<()> {
        let update = "UPDATE app.documents SET version = 2, body = REVERSE(body) WHERE id = 1";
        self.source.execute(&[update]).await?;

        let took = self.until_target("SELECT version = 2 FROM app.documents WHERE id = 1").await?;
        self.report(&format!("UPDATE of a row of {} MiB: {took:.1?}", self.shop.largest_mib))
    }

    /// Returns the pause in milliseconds.
    async fn cut_over(&mut self) -> Result<f64> {
        // With the default, a long pause would undo the cutover instead of being measured.
        let mut args = vec!["cutover", "app", "--max-downtime=5m"];
        if self.target.version() == Version::TIDB {
            args.push("--accept-items=accounts,settings,substitutes");
        }

        let began = Instant::now();
        let report = self.programs.dmctl().ok(&args).await?;
        let took = began.elapsed();

        let steps = steps_text(&report, |step| step["inOutage"] != true);
        writeln!(self.out, "  cutover: {took:.1?} (ms outside the pause: {steps})")?;
        self.report(&format!("pause: {}", outage_text(&report)))?;

        // JSON has a 64-bit integer as a string.
        Ok(report["cutover"]["downtimeMs"].as_str().context("read the pause")?.parse()?)
    }

    /// Prints the result of a step, with the peak memory since the previous one.
    fn report(&mut self, text: &str) -> Result<()> {
        let peak = self.programs.take_peak()?;
        self.peak_mb = self.peak_mb.max(peak.total_mb);

        Ok(writeln!(self.out, "  {text}; {:.0} MB (worker {:.0})", peak.total_mb, peak.worker_mb)?)
    }

    /// The target's total. TiDB has no such counter.
    async fn n_rows_examined(&self) -> Result<Option<u64>> {
        if self.target.version() == Version::TIDB {
            return Ok(None);
        }

        let counters: Vec<(String, u64)> =
            self.target.root().await?.query("SHOW GLOBAL STATUS LIKE 'Handler_read%'").await?;
        Ok(Some(counters.iter().map(|(_, count)| count).sum()))
    }

    /// Returns how long it has taken until the query `condition` gave true.
    async fn until_target(&self, condition: &str) -> Result<Duration> {
        let began = Instant::now();
        wait::until_every(POLL, condition, LIMIT, || async {
            Ok((self.target.number(condition).await? == 1).then(|| began.elapsed()))
        })
        .await
    }

    async fn until_validator(&self, what: &str, is_so: fn(&Status) -> bool) -> Result<()> {
        wait::until_every(POLL, what, VALIDATION_LIMIT, || async {
            let status = validator_status(&mut self.target.root().await?).await?;
            Ok(is_so(&status).then_some(()))
        })
        .await
    }
}

/// Reads the meta table, because starting dmctl for each poll would slow down the pass.
async fn validator_status(target: &mut Conn) -> Result<Status> {
    let text: Option<String> =
        target.query_first("SELECT status FROM dm_meta.dm_validation").await?;
    Ok(serde_json::from_str(&text.context("validation has not begun")?)?)
}
