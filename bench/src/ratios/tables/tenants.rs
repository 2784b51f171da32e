//! One of 100 tenants leaves a large merged table, and another joins it, while the others write.
//!
//! A client changes 100 rows of one tenant after another, and waits each time until the target has
//! the change. So a stall of either source shows in its rate and in its longest wait.

use std::{
    cell::Cell,
    io::Write,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use dm_tests::{
    Server, ServerKind,
    cluster::{self, Cluster},
    process::Process,
    wait,
};
use mysql_async::prelude::Queryable;

use crate::ratios::{
    Options, data,
    measurements::{Goal, Series, Verdicts},
};

/// Tenant 0 leaves, and the tenant with this number joins.
const N_TENANTS: u64 = 100;
/// The ids are interleaved, so each tenant has rows all over the merged table.
const ID_STEP: u64 = 128;
const LIMIT: Duration = Duration::from_secs(3_600);
const BASELINE: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(500);

struct Merge {
    sources: [Server; 2],
    target: Server,
    n_rows_each: u64,
}

/// What the client has seen during a phase.
struct Phase {
    seconds: f64,
    waits_ms: Series,
    changes_per_second: f64,
}

/// Measures with global ids, and with a shard column.
///
/// # Errors
/// A program fails, or the target ends with other rows than the shards.
pub async fn run(options: &Options, out: &mut dyn Write, verdicts: &mut Verdicts) -> Result<()> {
    let n_rows = options.n_merged_rows.unwrap_or(if options.quick { 200_000 } else { 5_000_000 });
    for (keys, flags) in [("global ids", ""), ("shard column", "--shard-column shard")] {
        writeln!(out, "{N_TENANTS} tenants with {n_rows} rows in all, MariaDB, {keys}")?;
        let [before, leave, join] = Box::pin(measure(n_rows, flags)).await?;

        for (name, phase) in [("before", &before), ("leave", &leave), ("join", &join)] {
            let Phase { seconds, waits_ms, changes_per_second } = phase;
            writeln!(
                out,
                "  {name:<6} {seconds:>6.1} s; the others: {changes_per_second:.1} transactions/s, \
                 each waits {} ms",
                waits_ms.text(0)
            )?;
        }

        for (name, phase) in [("leave", leave), ("join", join)] {
            let ratio = phase.changes_per_second / before.changes_per_second;
            let title = format!("{keys}: the other tenants' rate during a {name}");
            verdicts.add(title, Goal::AtLeast(0.5), "×", Series::from_iter([ratio]));
        }
    }

    Ok(())
}

async fn measure(n_rows: u64, flags: &str) -> Result<[Phase; 3]> {
    let server = |id| Box::pin(Server::start(ServerKind::MariaDb, data::options(id, 2)));
    let (first, second, target) = tokio::try_join!(server(1), server(2), server(3))?;
    let merge = Merge { sources: [first, second], target, n_rows_each: n_rows / N_TENANTS };
    for tenant in 0..N_TENANTS {
        merge.sign_up(tenant).await?;
    }

    let folder = tempfile::tempdir()?;
    let options = cluster::Options { n_masters: 1, ..cluster::Options::default() };
    let cluster = Cluster::start(folder.path(), options).await?;
    merge.migrate(&cluster, flags).await?;

    let idle = async {
        tokio::time::sleep(BASELINE).await;
        Ok(())
    };
    let leave = async {
        merge.source(0).execute(&["DROP DATABASE t_0"]).await?;
        merge.target_has(0, 0).await
    };
    let join = async {
        merge.sign_up(N_TENANTS).await?;
        merge.target_has(N_TENANTS, merge.n_rows_each).await
    };
    let phases = [
        merge.write_during(idle).await?,
        merge.write_during(Box::pin(leave)).await?,
        merge.write_during(Box::pin(join)).await?,
    ];

    merge.compare().await?;
    Ok(phases)
}

impl Merge {
    fn source(&self, tenant: u64) -> &Server {
        &self.sources[usize::from(tenant % 2 == 1)]
    }

    /// The table gets its last column after its rows, so DM has to copy a new tenant.
    async fn sign_up(&self, tenant: u64) -> Result<()> {
        let history = format!(
            "CREATE DATABASE t_{tenant}; USE t_{tenant}; \
             CREATE TABLE orders (id BIGINT PRIMARY KEY, tenant INT, memo CHAR(32), KEY (tenant)); \
             INSERT INTO orders SELECT seq * {ID_STEP} + {tenant}, {tenant}, MD5(seq) \
             FROM seq_1_to_{}; ALTER TABLE orders ADD n INT NOT NULL DEFAULT 0",
            self.n_rows_each
        );
        self.source(tenant).execute(&history.split(';').collect::<Vec<_>>()).await
    }

    /// Returns after the copy. Validation is stopped, because its first pass would slow down the
    /// baseline.
    async fn migrate(&self, cluster: &Cluster, flags: &str) -> Result<()> {
        let urls = [&self.sources[0], &self.sources[1], &self.target].map(Server::root_dsn);
        let line = format!(
            "migrate {} --merge t_*.*=app.* --master-addr {} {flags}",
            urls.join(" "),
            cluster.master_addrs().join(",")
        );
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let mut dmctl = Process::start(cluster.folder(), "migrate", "dmctl", &args, &[])?;

        wait::until_every(POLL, "the copy", LIMIT, || {
            let output = dmctl.log_tail(usize::MAX);
            let outcome = wait::always(dmctl.is_running(), || output.clone());
            std::future::ready(outcome.map(|()| output.contains("In sync").then_some(())))
        })
        .await?;
        cluster.dmctl().ok(&["validation", "stop", "app"]).await.map(drop)
    }

    async fn target_has(&self, tenant: u64, n_rows: u64) -> Result<()> {
        let sql = format!("SELECT COUNT(*) FROM app.orders WHERE tenant = {tenant}");
        wait::until_every(POLL, &sql, LIMIT, || async {
            Ok((self.target.number(&sql).await? == n_rows).then_some(()))
        })
        .await
    }

    async fn write_during(&self, event: impl Future<Output = Result<()>>) -> Result<Phase> {
        let has_ended = Cell::new(false);
        let event = async { event.await.map(|()| has_ended.set(true)) };
        let ((), phase) = tokio::try_join!(event, Box::pin(self.write_until(&has_ended)))?;
        Ok(phase)
    }

    async fn write_until(&self, has_ended: &Cell<bool>) -> Result<Phase> {
        let mut sources = [self.sources[0].session().await?, self.sources[1].session().await?];
        let mut target = self.target.session().await?;
        let mut waits_ms = Vec::new();
        let began = Instant::now();

        for tenant in (1..N_TENANTS).cycle().take_while(|_| !has_ended.get()) {
            let n: i32 = rand::random();
            let update = format!("UPDATE t_{tenant}.orders SET n = {n} ORDER BY id LIMIT 100");
            sources[usize::from(tenant % 2 == 1)].query_drop(update).await?;

            let committed = Instant::now();
            let read = format!("SELECT n FROM app.orders WHERE id = {}", ID_STEP + tenant);
            while target.query_first(&read).await? != Some(n) {
                ensure!(committed.elapsed() < LIMIT, "a change of t_{tenant} does not arrive");
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            waits_ms.push(1_000.0 * committed.elapsed().as_secs_f64());
        }

        let seconds = began.elapsed().as_secs_f64();
        let changes_per_second = waits_ms.len() as f64 / seconds;
        Ok(Phase { seconds, waits_ms: waits_ms.into_iter().collect(), changes_per_second })
    }

    async fn compare(&self) -> Result<()> {
        let checksum = "SELECT SUM(CRC32(CONCAT_WS(' ', id, tenant, memo, n))) FROM";
        let mut expected = 0;
        for tenant in 1..=N_TENANTS {
            expected +=
                self.source(tenant).number(&format!("{checksum} t_{tenant}.orders")).await?;
        }

        let found = self.target.number(&format!("{checksum} app.orders")).await?;
        ensure!(found == expected, "the target has other rows than the shards");
        Ok(())
    }
}
