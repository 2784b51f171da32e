//! Tenants move between the shards with their child rows. The oracle is the union of the shards.

use anyhow::{Context, Result, ensure};
use dm_proto::pb::{DetachedState, DetachedTable};
use dm_tests::{
    ServerKind, Version,
    cluster::{Cluster, Options},
    http,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::fixture::{App, TABLES};
use crate::migrate::fixture::{LIMIT, Run};

/// A second level of children, and a table that no cascade reaches.
const MORE_TABLES: &str = "\
    CREATE TABLE parcels (id INT PRIMARY KEY, item INT, \
    FOREIGN KEY (item) REFERENCES items (id) ON DELETE CASCADE);\
    CREATE TABLE visits (id INT PRIMARY KEY)";
const WAITS: &str = "`app`.`orders` waits for a key that another shard holds";

struct Merge {
    app: App,
    cluster: Cluster,
}

impl Merge {
    /// The tenants 1001 to 1004 are on the first shard.
    async fn start(target: impl Into<Version>, options: Options) -> Result<Self> {
        let mut app = App::start(target, &format!("{TABLES};{MORE_TABLES}")).await?;
        let cluster = Cluster::start(app.shop.folder(), options).await?;
        app.shop.port = cluster.master_addrs()[0].rsplit(':').next().context("a port")?.parse()?;

        let merge = Self { app, cluster };
        for tenant in 1001..=1004 {
            merge.arrive(tenant, 0).await?;
        }

        Ok(merge)
    }

    async fn with_one_worker(target: impl Into<Version>) -> Result<Self> {
        Self::start(target, Options { n_masters: 1, n_workers: 1, ..Options::default() }).await
    }

    fn migrate(&self) -> Result<Run> {
        let masters = self.cluster.master_addrs().join(",");
        self.app.migrate(&format!("--reference-tables countries --master-addr {masters}"))
    }

    async fn arrive(&self, tenant: usize, shard_idx: usize) -> Result<()> {
        let sql = format!(
            "INSERT INTO orders SELECT {tenant} * 10 + seq, {tenant}, 'de', 0 FROM seq_1_to_2;\
             INSERT INTO items SELECT id * 10 + seq, id, 0 FROM orders, seq_1_to_2 \
             WHERE tenant = {tenant};\
             INSERT INTO parcels SELECT id, id FROM items WHERE order_id DIV 10 = {tenant}"
        );
        self.app.on(shard_idx, &sql).await
    }

    /// Gives the tenant's rows values that no other shard has.
    async fn work(&self, tenant: usize, shard_idx: usize) -> Result<()> {
        let sql = format!(
            "UPDATE orders SET total = total + @@port WHERE tenant = {tenant};\
             UPDATE items SET n = n + @@port WHERE order_id DIV 10 = {tenant}"
        );
        self.app.on(shard_idx, &sql).await
    }

    async fn leave(&self, tenant: usize, shard_idx: usize) -> Result<()> {
        self.app.on(shard_idx, &format!("DELETE FROM orders WHERE tenant = {tenant}")).await
    }

    async fn move_to(&self, tenant: usize, shard_idx: usize) -> Result<()> {
        self.arrive(tenant, shard_idx).await?;
        self.work(tenant, shard_idx).await?;
        self.leave(tenant, 1 - shard_idx).await
    }

    /// Waits until the lagging tables of all sources meet the condition.
    async fn lagging(
        &self,
        what: &str,
        holds: impl Fn(&[DetachedTable]) -> bool,
    ) -> Result<Vec<DetachedTable>> {
        let ask = || async {
            let status = self.cluster.dmctl().status("app").await?;
            let mut tables = Vec::new();
            for subtask in status.sources.iter().flat_map(|source| &source.sub_task_status) {
                let replication = subtask.replication().context("no replication")?;
                tables.extend_from_slice(&replication.detached_tables);
            }

            Ok(holds(&tables).then_some(tables))
        };
        self.app.until(what, ask).await.with_context(|| self.cluster.log_tails())
    }

    /// Returns `orders` once it waits for a key in `n_shards` shards.
    async fn waits(&self, n_shards: usize, state: DetachedState) -> Result<DetachedTable> {
        let is_waiting = |table: &DetachedTable| {
            table.table == "`app`.`orders`"
                && table.state() == state
                && table.reason.contains(WAITS)
        };
        let holds = |tables: &[DetachedTable]| {
            tables.iter().filter(|table| is_waiting(table)).count() == n_shards
        };

        self.lagging(WAITS, holds).await?.into_iter().find(is_waiting).context(WAITS)
    }

    async fn other_tables_replicate(&self, id: u32) -> Result<()> {
        self.app.on_all(&format!("INSERT INTO visits VALUES ({id} * 10 + @shard)")).await?;
        self.app.merged("visits", "id").await
    }

    async fn converges(&self) -> Result<()> {
        // An aborted move leaves the union as it was. This change is queued behind it.
        self.app.on_all("UPDATE orders SET total = total + 1").await?;
        for (table, columns) in
            [("orders", "id, total"), ("items", "id, order_id, n"), ("parcels", "id, item")]
        {
            self.app.merged(table, columns).await.with_context(|| self.cluster.log_tails())?;
        }
        self.lagging("no lagging table", <[_]>::is_empty).await?;

        // A repair would hide that one shard has changed the rows of the other.
        let repairs = self.cluster.log_lines_with("rows repaired");
        ensure!(repairs.is_empty(), "{repairs:#?}");

        Ok(())
    }

    async fn update_task(&self, settings: &str) -> Result<()> {
        let dmctl = self.cluster.dmctl();
        let stored = dmctl.ok(&["config", "task", "app"]).await?;
        let text = stored["cfg"].as_str().context("a task file")?;
        let file = self.app.shop.folder().join("task.yaml").display().to_string();
        std::fs::write(&file, text.replace("max-move-time: 5m", settings).replace("******", "dm"))?;

        dmctl.ok(&["config", "task", "update", &file]).await.map(drop)
    }
}

async fn moves_need_no_operator(target: impl Into<Version>) -> Result<()> {
    let merge = Merge::with_one_worker(target).await?;

    // Whichever shard is copied first, it gives up one tenant and keeps the other.
    merge.arrive(1001, 1).await?;
    merge.arrive(1002, 1).await?;
    let run = merge.migrate()?;
    merge.waits(1, DetachedState::CatchingUp).await.with_context(|| run.output())?;
    merge.other_tables_replicate(1).await?;

    merge.work(1001, 1).await?;
    merge.leave(1001, 0).await?;
    merge.leave(1002, 1).await?;
    let _run = run.prints("In sync").await?;
    merge.converges().await.context("moves during the copy")?;

    // The first move is completed, and the second is aborted.
    for (tenant, left) in [(1002, 0), (1003, 1)] {
        merge.arrive(tenant, 1).await?;
        merge.work(tenant, 1).await?;
        merge.waits(1, DetachedState::CatchingUp).await?;
        merge.other_tables_replicate(tenant.try_into()?).await?;

        let total = format!("SELECT MAX(total) FROM app.orders WHERE tenant = {tenant}");
        ensure!(merge.app.target().text(&total).await? == merge.app.shard(0).text(&total).await?);

        merge.leave(tenant, left).await?;
        merge.converges().await.with_context(|| format!("tenant {tenant}"))?;
    }

    // Each backlog has a move back, and a DELETE for which the other shard waits.
    merge.app.dmctl().ok(&["pause-task", "app"]).await?;
    for (tenant, shard_idx) in [(1003, 1), (1003, 0), (1001, 0), (1004, 1), (1002, 0)] {
        merge.move_to(tenant, shard_idx).await?;
    }
    merge.app.dmctl().ok(&["resume-task", "app"]).await?;

    merge.converges().await.context("a backlog of moves")
}

async fn the_fix_ends_a_mutual_wait(target: impl Into<Version>) -> Result<()> {
    let merge = Merge::with_one_worker(target).await?;
    merge.move_to(1002, 1).await?;
    let run = merge.migrate()?.prints("In sync").await?;
    merge.update_task("max-move-time: 1s").await?;

    merge.arrive(1001, 1).await?;
    merge.arrive(1002, 0).await?;
    merge.waits(2, DetachedState::Suspended).await?;
    for (tenant, shard_idx) in [(1001, 1), (1002, 0)] {
        merge.work(tenant, shard_idx).await?;
        merge.leave(tenant, 1 - shard_idx).await?;
    }

    // The condition of the alert `DM_table_suspended`.
    let worker = merge.cluster.worker_addr(&merge.cluster.worker_names()[0])?;
    let metrics = http::get_within(LIMIT, &worker, "/metrics").await?.body;
    let mut gauges = metrics.lines().filter(|line| line.starts_with("dm_syncer_detached_tables"));
    ensure!(gauges.any(|line| line.contains("Suspended") && !line.ends_with(" 0")), "{metrics}");

    let _run = run.prints("show-refused-row app").await?;
    let row = merge.app.dmctl().run(&["show-refused-row", "app"]).await?.stdout;
    ensure!(row.contains("10011"), "{row}");

    let are_suspended = |tables: &[DetachedTable]| {
        tables.iter().filter(|table| table.reason.starts_with("an operator")).count() == 6
    };
    let fix = merge.waits(2, DetachedState::Suspended).await?.command;
    for line in fix.lines().filter(|line| !line.starts_with('#')) {
        if let Some(words) = line.strip_prefix("dmctl ") {
            merge.app.dmctl().ok(&words.split(' ').collect::<Vec<_>>()).await?;
        } else {
            merge.lagging("suspended shards", are_suspended).await?;
            merge.app.target().execute(&line.split_terminator(';').collect::<Vec<_>>()).await?;
        }
    }

    merge.converges().await.context(fix)
}

/// Kills a node in the middle of each move. `DM_SEED` chooses other moves and nodes.
async fn moves_survive_failovers(target: impl Into<Version>) -> Result<()> {
    let seed = std::env::var("DM_SEED").map_or(Ok(1), |text| text.parse())?;
    let mut rng = StdRng::seed_from_u64(seed);
    let mut merge = Merge::start(target, Options::default()).await?;
    let mut homes = [0; 4];

    // The first move and its fault happen during the copy.
    let mut tenant_idx = 0;
    merge.arrive(1001, 1).await?;
    let run = merge.migrate()?;
    merge.waits(1, DetachedState::CatchingUp).await.with_context(|| run.output())?;

    for move_idx in 0..12 {
        let tenant = 1001 + tenant_idx;
        let home = &mut homes[tenant_idx];
        if move_idx > 0 {
            merge.arrive(tenant, 1 - *home).await?;
        }
        merge.work(tenant, 0).await?;
        merge.work(tenant, 1).await?;
        merge.other_tables_replicate(move_idx).await.with_context(|| format!("seed {seed}"))?;

        let kills_leader = move_idx % 4 == 3;
        let victim = if kills_leader {
            merge.cluster.wait_leader(LIMIT).await?
        } else {
            let status = merge.cluster.dmctl().status("app").await?;
            let source = &status.sources[rng.random_range(0..2)];
            source.source_status.as_ref().context("an owner")?.worker.clone()
        };
        merge.cluster.process(&victim)?.kill()?;

        // One move in three is aborted.
        if rng.random_ratio(2, 3) {
            *home = 1 - *home;
        }
        merge.leave(tenant, 1 - *home).await?;
        merge.other_tables_replicate(100 + move_idx).await?;

        if kills_leader {
            merge.cluster.start_master(&victim)?;
            merge.converges().await.with_context(|| format!("seed {seed}, move {move_idx}"))?;
        } else {
            merge.cluster.start_worker(&victim)?;
        }
        tenant_idx = rng.random_range(0..homes.len());
    }

    Ok(())
}

#[tokio::test]
async fn moves_need_no_operator_in_mariadb() -> Result<()> {
    Box::pin(moves_need_no_operator(ServerKind::MariaDb)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn moves_need_no_operator_in_tidb() -> Result<()> {
    Box::pin(moves_need_no_operator(Version::TIDB)).await
}

#[tokio::test]
async fn the_fix_ends_a_mutual_wait_in_mariadb() -> Result<()> {
    Box::pin(the_fix_ends_a_mutual_wait(ServerKind::MariaDb)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn the_fix_ends_a_mutual_wait_in_tidb() -> Result<()> {
    Box::pin(the_fix_ends_a_mutual_wait(Version::TIDB)).await
}

#[tokio::test]
async fn moves_survive_failovers_in_mariadb() -> Result<()> {
    Box::pin(moves_survive_failovers(ServerKind::MariaDb)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn moves_survive_failovers_in_tidb() -> Result<()> {
    Box::pin(moves_survive_failovers(Version::TIDB)).await
}
