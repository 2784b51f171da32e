//! Random copies. A seed draws the tables, the writes, DDL and its moments, and the deaths of the
//! worker. The task must never stop, the copy must end, and the target must then have the source's
//! rows.
//!
//! - `DM_COPIES=N`: how many seeds each test runs.
//! - `DM_SEED=N`: the first seed (0).
//! - `DM_WITHOUT=Swap,Unsigned`: leaves these [`Event`]s out.
//!
//! A seed always draws the same. Only how far the copy is at each statement depends on the machine.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};
use dm_subtask::status::UnitView;
use dm_tests::{
    Pair, ServerKind, Version,
    subtask::{LIMIT, Run},
};
use mysql_async::{Conn, prelude::Queryable};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use super::{
    execute_ddl, execute_write, next_round_query, number_from_env,
    schema::{Change, Event, Schema},
    servers,
    shape::{self, Shape},
    until,
};

const N_COPIES: u64 = 9;

/// Each group of [`N_HANDS`] seeds shares out all of these.
const DECK: [&[&Shape]; 12] = [
    &[&shape::INTEGER],
    &[&shape::TEXT],
    &[&shape::BINARY],
    &[&shape::ENUM_FIRST],
    &[&shape::PREFIX],
    &[&shape::DATE],
    &[&shape::KEYLESS],
    &[&shape::TREE],
    &[&shape::INTEGER, &shape::JOIN],
    &[&shape::INTEGER, &shape::CHILD, &shape::CHILD],
    &[&shape::PARTITIONED, &shape::SPARE],
    &[&shape::PARTITIONED, &shape::SPARE],
];

const N_HANDS: u64 = 3;
/// Rows per second, until the last worker starts and after that.
const RATES: (u32, u32) = (200, 600);
/// Several times what a short round copies.
const N_APPENDED: u32 = 1000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_end_equal_in_mariadb() -> Result<()> {
    Box::pin(campaign(ServerKind::MariaDb, Version::MARIADB_10_11)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_end_equal_in_mysql() -> Result<()> {
    Box::pin(campaign(ServerKind::MySql, Version::MYSQL_8_4)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn copies_end_equal_from_mariadb_into_tidb() -> Result<()> {
    Box::pin(campaign(ServerKind::MariaDb, Version::TIDB)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn copies_end_equal_from_mysql_into_tidb() -> Result<()> {
    Box::pin(campaign(ServerKind::MySql, Version::TIDB)).await
}

async fn campaign(source: ServerKind, target: Version) -> Result<()> {
    let first = number_from_env("DM_SEED")?.unwrap_or(0);
    let n_copies = number_from_env("DM_COPIES")?.unwrap_or(N_COPIES);
    let without = std::env::var("DM_WITHOUT").unwrap_or_default();
    let mut events = Event::ALL.to_vec();
    events.retain(|event| !without.split(',').any(|name| name == format!("{event:?}")));

    let mut tally = Tally::default();
    let mut failures = Vec::new();
    for seed in first..first + n_copies {
        println!("seed {seed}, {} to {target}", Version::from(source));
        let pair = Box::pin(servers(source, target, seed % 4 < 2, &[])).await?;
        if let Err(error) = Box::pin(play(pair, seed, &events, &mut tally)).await {
            println!("seed {seed} has failed: {error:#}");
            failures.push(format!("DM_SEED={seed} DM_COPIES=1"));
        }
    }

    println!("{tally:#?}");
    ensure!(failures.is_empty(), "to repeat the copies that have failed: {failures:#?}");
    tally.ensure_exercised(n_copies)
}

/// How far the copy of a table is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    NotBegun,
    PartlyCopied,
    Finished,
}

/// What the copies of a test have met.
#[derive(Debug, Default)]
struct Tally {
    shapes: BTreeMap<&'static str, u64>,
    events: BTreeMap<Event, BTreeMap<Progress, u64>>,
    /// DDL between the opening of a view and the last SELECT of its table in that view.
    n_ddls_within_view: u64,
    /// Only those whose chunks the test has seen.
    n_rounds: u64,
    n_kills: u64,
    n_appends_while_unfinished: u64,
}

impl Tally {
    fn ensure_exercised(&self, n_copies: u64) -> Result<()> {
        let n_ddls_at = |progress: Progress| -> u64 {
            let ddls = self.events.iter().filter(|(event, _)| **event != Event::Cascade);
            ddls.filter_map(|(_, counts)| counts.get(&progress)).sum()
        };

        ensure!(self.n_rounds > 2 * n_copies, "the copies had hardly any rounds");
        ensure!(
            n_ddls_at(Progress::NotBegun) + n_ddls_at(Progress::PartlyCopied) > 0,
            "no DDL ran during a copy"
        );

        // A single seed may lack these.
        if n_copies >= N_HANDS {
            ensure!(n_ddls_at(Progress::PartlyCopied) > 0, "no DDL has met a partly copied table");
            ensure!(
                self.n_ddls_within_view > 0,
                "no DDL ran between the opening of a view and a table's SELECT"
            );
            ensure!(self.n_kills > 0, "no worker was killed");
        }

        Ok(())
    }
}

/// How long a worker keeps its read view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Views {
    Short,
    /// One view for all that the worker copies. It goes on to read tables that DDL has changed
    /// since.
    Long,
}

async fn play(pair: Pair, seed: u64, events: &[Event], tally: &mut Tally) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let shapes = deal(seed, &mut random);
    for shape in &shapes {
        *tally.shapes.entry(shape.name).or_default() += 1;
    }

    let (schema, statements) =
        Schema::new(random.random(), pair.target.version(), &shapes, 150..700);
    for create in statements.iter().filter(|sql| sql.starts_with("CREATE TABLE")) {
        println!("  {create}");
    }

    let mut session = pair.source.session().await?;
    execute_ddl(&mut session, &statements).await?;

    let mut copy = RandomCopy {
        pair,
        session,
        schema,
        random,
        events,
        tally,
        view_positions: BTreeSet::new(),
    };

    for _ in 0..copy.random.random_range(2..4_u32) {
        let views = if copy.random.random_bool(0.25) { Views::Long } else { Views::Short };
        let run = Box::pin(copy.work(views, RATES.0)).await?;
        Box::pin(copy.interrupt(run)).await?;
    }

    let views = if seed.is_multiple_of(2) { Views::Long } else { Views::Short };
    let run = Box::pin(copy.work(views, RATES.1)).await?;
    Box::pin(copy.outgrow(&run)).await?;
    Box::pin(copy.compare(&run)).await?;

    run.drain().await
}

/// The shapes of a seed's tables. The last one has ascending keys, so that it can grow at its tail.
fn deal(seed: u64, random: &mut StdRng) -> Vec<&'static Shape> {
    let mut deck = DECK;
    deck.shuffle(&mut StdRng::seed_from_u64(seed / N_HANDS));
    let hand = deck.iter().skip((seed % N_HANDS) as usize).step_by(N_HANDS as usize);
    let mut shapes: Vec<&'static Shape> = hand.flat_map(|shapes| shapes.iter().copied()).collect();

    // If two tables have the same definition, only their rows show that they were swapped.
    let growing: &'static Shape =
        if random.random_bool(0.5) { &shape::INTEGER } else { &shape::ASCENDING_TEXT };
    shapes.extend([growing, growing]);
    shapes
}

struct RandomCopy<'a> {
    pair: Pair,
    /// Runs all statements of the schema.
    session: Conn,
    schema: Schema,
    random: StdRng,
    events: &'a [Event],
    tally: &'a mut Tally,
    view_positions: BTreeSet<String>,
}

impl RandomCopy<'_> {
    /// Starts a worker, and changes the source while it copies.
    async fn work(&mut self, views: Views, rate: u32) -> Result<Run> {
        let age = if views == Views::Short { "300ms" } else { "10m" };
        let n_threads = self.random.random_range(1..5_u32);
        let n_rows = self.random.random_range(50..700_u32);
        self.pair.instance = format!(
            "mydumper: {{threads: {n_threads}, rows: {n_rows}, max-view-age: {age}}}, loader: \
             {{defer-indexes: always}}"
        );
        self.pair.sections = format!("throttle: {{copy-rows-per-second: {rate}}}");
        println!("  -- a worker starts with {}", self.pair.instance);

        // No earlier worker has a view in the new file.
        self.pair.source.execute_as_root(&["FLUSH BINARY LOGS"]).await?;
        let run = self.pair.spawn().await?;
        self.next_round(&run).await?;

        for _ in 0..self.random.random_range(2..6_u32) {
            self.write().await?;
            if views == Views::Short && self.random.random_bool(0.5) {
                self.next_round(&run).await?;
            }
            if let Some(change) = self.schema.change(self.events) {
                self.apply(change, views).await?;
            }
        }

        self.write().await?;
        if views == Views::Short && self.random.random_bool(0.5) {
            self.next_round(&run).await?;
        }

        Ok(run)
    }

    async fn write(&mut self) -> Result<()> {
        for _ in 0..self.random.random_range(0..40_u32) {
            execute_write(&mut self.session, &self.schema.write()).await?;
        }
        Ok(())
    }

    async fn apply(&mut self, change: Change, views: Views) -> Result<()> {
        let Change { event, table, statements } = change;
        let progress = self.progress_of(&table).await?;
        println!("  {} -- {progress:?}", statements.join("; "));
        execute_ddl(&mut self.session, &statements).await?;
        *self.tally.events.entry(event).or_default().entry(progress).or_default() += 1;

        let is_within_view =
            views == Views::Long && progress != Progress::Finished && event != Event::Cascade;
        self.tally.n_ddls_within_view += u64::from(is_within_view);

        Ok(())
    }

    /// Kills or pauses the worker, and purges the binlogs that its successor must not need.
    async fn interrupt(&mut self, run: Run) -> Result<()> {
        ensure_healthy(&run)?;
        let needed =
            run.view().oldest_needed_binlog().map(|location| location.position.file.to_string());

        if self.random.random_bool(0.8) {
            println!("  -- the worker is killed");
            self.tally.n_kills += 1;
            run.abort().await;
        } else {
            println!("  -- the task is paused");
            run.drain().await?;
        }

        // The status may be ahead of the stored position, which is at least that of the last view.
        let viewed = self
            .pair
            .target
            .text("SELECT IFNULL(MAX(snap_file), '') FROM dm_meta.dm_snapshot_chunk")
            .await?;
        if let Some(file) = needed.min(Some(viewed)).filter(|file| !file.is_empty()) {
            self.pair.source.execute_as_root(&[&format!("PURGE BINARY LOGS TO '{file}'")]).await?;
        }

        Ok(())
    }

    /// Waits for the end of the copy. Once it has begun the growing table, that gains more rows
    /// than each round copies.
    async fn outgrow(&mut self, run: &Run) -> Result<()> {
        let table = self.schema.growing_table().to_owned();
        let since = Instant::now();
        let has_begun = format!(
            "SELECT MAX(row_count) FROM dm_meta.dm_snapshot_chunk WHERE src_table = '{table}'"
        );
        self.until_or_complete(run, &has_begun).await?;

        while !is_complete(run) {
            ensure!(
                since.elapsed() < 2 * LIMIT,
                "the copy does not end while {table} grows: {:#?}",
                run.view()
            );

            let progress = self.progress_of(&table).await?;
            self.tally.n_appends_while_unfinished += u64::from(progress != Progress::Finished);

            // A finished table gets one row, so that the next view has another position.
            let n_rows = if progress == Progress::PartlyCopied { N_APPENDED } else { 1 };
            execute_write(&mut self.session, &self.schema.append(n_rows)).await?;
            self.next_round(run).await?;
        }

        Ok(())
    }

    async fn compare(&self, run: &Run) -> Result<()> {
        const INDEXES: &str = "SELECT COUNT(*) FROM information_schema.statistics \
                               WHERE table_schema = 'app' AND index_name = 'v'";

        self.pair.settle_same(run, &["app"]).await?;
        let wanted = self.pair.source.number(INDEXES).await?;
        let found = self.pair.target.number(INDEXES).await?;
        ensure!(found == wanted, "only {found} of {wanted} tables have their secondary index");

        ensure_healthy(run)
    }

    /// Waits for a round whose view has all writes so far, unless the copy ends before.
    async fn next_round(&mut self, run: &Run) -> Result<()> {
        const POSITIONS: &str = "SELECT DISTINCT CONCAT(snap_file, ':', snap_off) \
                                 FROM dm_meta.dm_snapshot_chunk WHERE snap_off > 0";

        self.until_or_complete(run, &next_round_query(&self.pair).await?).await?;
        let mut conn = self.pair.target.session().await?;
        for position in conn.query::<String, _>(POSITIONS).await? {
            self.tally.n_rounds += u64::from(self.view_positions.insert(position));
        }

        Ok(conn.disconnect().await?)
    }

    async fn until_or_complete(&self, run: &Run, sql: &str) -> Result<()> {
        let waited = tokio::select! {
            found = Box::pin(until(&self.pair, run, sql)) => found,
            complete = run.until("the copy is complete", |_| true) => complete,
        };
        waited.with_context(|| format!("wait for {sql}"))
    }

    /// A table without chunks was created after the start, and needs no copy.
    async fn progress_of(&self, table: &str) -> Result<Progress> {
        let sql = format!(
            "SELECT CASE WHEN COUNT(*) = 0 OR MIN(state = 'done') = 1 THEN 2 WHEN MAX(row_count) > \
             0 THEN 1 ELSE 0 END FROM dm_meta.dm_snapshot_chunk WHERE src_table = '{table}'"
        );
        Ok(match self.pair.target.number(&sql).await? {
            0 => Progress::NotBegun,
            1 => Progress::PartlyCopied,
            _ => Progress::Finished,
        })
    }
}

fn is_complete(run: &Run) -> bool {
    matches!(run.view().unit_view, UnitView::Sync(_))
}

/// The task has not stopped, and has found no row other than it expected.
fn ensure_healthy(run: &Run) -> Result<()> {
    let view = run.view();
    ensure!(!run.ended.is_finished(), "the task has stopped: {view:#?}");
    ensure!(view.duplicate_rows.is_empty() && view.counts.n_rows_diverged == 0, "{view:#?}");
    Ok(())
}
