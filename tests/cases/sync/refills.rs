//! Nightly jobs replace replicated tables with excluded ones. The nights are generated, and the
//! source is the oracle: whenever the status says that the target is in sync, the rows are equal.

use anyhow::{Context, Result, ensure};
use dm_model::TableName;
use dm_subtask::{assignment::TableAction, status::SyncView};
use dm_tests::{Version, contents};
use dm_validation::record::Verdict;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

use crate::{
    sync::{
        fixture::{Pair, Run},
        table_copy::{command, script, until_number, until_reason},
    },
    validator::fixture::{FULL, Records},
};

/// The target has an index `report` on each of these. `r` is routed, and `c` is a child of `p`.
const INDEXED: [&str; 5] = ["a", "b", "r", "p", "c"];
const ADD_KEY: &str = "ALTER TABLE c ADD CONSTRAINT to_p FOREIGN KEY (id) REFERENCES";

/// `$` is `a` or `r`, and `#` a new number. `LOAD x LIKE y` creates and fills a table.
const JOBS: [&str; 17] = [
    "LOAD tmp_t LIKE $; RENAME TABLE $ TO tmp_old, tmp_t TO $",
    "LOAD tmp_t LIKE $; RENAME TABLE $ TO tmp_old; RENAME TABLE tmp_t TO $",
    "LOAD tmp_t LIKE $; ALTER TABLE $ RENAME tmp_old; ALTER TABLE tmp_t RENAME TO $",
    "LOAD stage.t LIKE $; RENAME TABLE $ TO stage.old, stage.t TO $; DROP TABLE stage.old",
    "LOAD tmp_t LIKE $; LOAD tmp_u LIKE b; \
     RENAME TABLE $ TO tmp_old, tmp_t TO $, b TO tmp_t, tmp_u TO b",
    "RENAME TABLE $ TO tmp_t, b TO $, tmp_t TO b",
    "RENAME TABLE $ TO tmp_old; LOAD $ LIKE tmp_old",
    "LOAD next LIKE $; RENAME TABLE $ TO tmp_old; RENAME TABLE next TO $",
    "RENAME TABLE $ TO tmp_t; UPDATE tmp_t SET v = #; RENAME TABLE tmp_t TO $",
    "LOAD tmp_t LIKE d; DROP TABLE d; RENAME TABLE tmp_t TO d",
    "LOAD tmp_t LIKE d; ALTER TABLE tmp_t ADD n# INT DEFAULT #; \
     RENAME TABLE d TO tmp_old, tmp_t TO d",
    "LOAD tmp_t LIKE numbers; RENAME TABLE d TO tmp_old; \
     ALTER TABLE tmp_t DROP PRIMARY KEY, RENAME TO d",
    "LOAD tmp_t LIKE d; DROP TABLE IF EXISTS backup; RENAME TABLE d TO backup, tmp_t TO d",
    "LOAD tmp_t LIKE p; RENAME TABLE p TO tmp_old, tmp_t TO p; \
     ALTER TABLE c DROP FOREIGN KEY to_p; DELETE FROM c WHERE id NOT IN (SELECT id FROM p); \
     ADD_KEY p (id) ON DELETE CASCADE",
    "LOAD tmp_t LIKE p; ALTER TABLE c DROP FOREIGN KEY to_p; \
     DELETE FROM c WHERE id NOT IN (SELECT id FROM tmp_t); ADD_KEY tmp_t (id) ON DELETE CASCADE; \
     RENAME TABLE p TO tmp_old, tmp_t TO p",
    "RENAME TABLE p TO tmp_t; DELETE FROM tmp_t ORDER BY id LIMIT 3; RENAME TABLE tmp_t TO p",
    "RENAME TABLE c TO tmp_t; UPDATE tmp_t SET v = #; RENAME TABLE tmp_t TO c",
];

/// What the application does after each job.
const WRITES: &str = "DROP TABLE IF EXISTS tmp_old, tmp_t; UPDATE a SET v = v + 1 WHERE id < 9; \
                      INSERT INTO b (id) VALUES (-#); DELETE FROM r ORDER BY id LIMIT 1; \
                      INSERT INTO d (id) VALUES (-#); \
                      INSERT IGNORE INTO c (id, v) SELECT id, # FROM p; \
                      DELETE FROM p ORDER BY id LIMIT 1";

fn expand(step: &str, number: usize) -> String {
    let sql = match step.strip_prefix("LOAD ").and_then(|rest| rest.split_once(" LIKE ")) {
        Some((table, like)) => format!(
            "CREATE TABLE {table} LIKE {like}; \
             INSERT INTO {table} (id, v) SELECT id, # FROM numbers WHERE (id + #) % 7 > 0"
        ),
        None => step.replace("ADD_KEY", ADD_KEY),
    };

    sql.replace('#', &number.to_string())
}

async fn execute(pair: &Pair, steps: &str, number: usize) -> Result<()> {
    let steps: Vec<String> = steps.split("; ").map(|step| expand(step, number)).collect();
    script(&pair.source, &steps.join("; ")).await
}

fn target_of(table: &str) -> TableName {
    if table == "r" { TableName::new("other", "routed") } else { TableName::new("app", table) }
}

/// Each copy takes several rounds.
async fn prepare(source: Version, target: Version) -> Result<Pair> {
    let mut pair = Pair::start(source, target, true).await?;
    pair.mode = "all";
    pair.set_validator(FULL);
    pair.instance += ", block-allow-list: b, route-rules: [r], mydumper-config-name: d";
    pair.sections += "mydumpers: {d: {rows: 100, threads: 2, max-view-age: 1ms}}\n\
        routes: {r: {schema-pattern: app, table-pattern: r, target-schema: other, \
        target-table: routed}}\n\
        block-allow-list: {b: {do-dbs: [app], ignore-tables: [{db-name: app, tbl-name: 'tmp_*'}]}}";

    let rows: Vec<String> = (1..400).map(|id| format!("({id})")).collect();
    let numbers = format!(
        "CREATE TABLE numbers (id INT PRIMARY KEY, v INT, name VARCHAR(9) DEFAULT 'ä', doc JSON, \
         price DECIMAL(9,2) DEFAULT 1.5, at DATETIME(3)); INSERT INTO numbers (id) VALUES {}",
        rows.join(",")
    );
    pair.on_source(&["CREATE DATABASE app COLLATE utf8mb4_general_ci", "CREATE DATABASE stage"])
        .await?;
    script(&pair.source, &numbers).await?;

    for table in INDEXED.iter().chain(&["d"]) {
        execute(&pair, &format!("LOAD {table} LIKE numbers"), 0).await?;
    }
    execute(&pair, "ADD_KEY p (id) ON DELETE CASCADE", 0).await?;

    Ok(pair)
}

async fn add_indexes(pair: &Pair) -> Result<()> {
    for table in INDEXED.map(target_of) {
        pair.on_target(&[&format!("CREATE INDEX report ON {table} (v)")]).await?;
    }
    Ok(())
}

async fn has_indexes(pair: &Pair) -> Result<()> {
    let sql = "SELECT GROUP_CONCAT(table_name ORDER BY table_name) \
               FROM information_schema.statistics WHERE index_name = 'report'";
    let tables = pair.target.text(sql).await?;
    ensure!(tables == "a,b,c,p,routed", "only {tables} have the target's index");
    Ok(())
}

async fn is_equal(pair: &Pair, run: &Run) -> Result<()> {
    pair.settle(run).await?;

    let mut source = pair.source.session().await?;
    let mut target = pair.target.session().await?;
    let mut tables = contents::tables(&pair.source, "app").await?;
    for table in &tables {
        let name = [TableName::new("app", table.as_str())];
        contents::same_table((&mut source, &name), (&mut target, &target_of(table))).await?;
    }

    tables.retain(|table| table != "r");
    let found = contents::tables(&pair.target, "app").await?;
    ensure!(found == tables, "the target has {found:?} instead of {tables:?}");

    let keys = "SELECT IFNULL(GROUP_CONCAT(table_name, '>', referenced_table_name), '') \
                FROM information_schema.referential_constraints WHERE constraint_schema = 'app'";
    let found = pair.target.text(keys).await?;
    ensure!(found == pair.source.text(keys).await?, "the target has the foreign keys {found}");
    Ok(())
}

/// Runs every job once, in an order and with interruptions that `DM_SEED` determines.
async fn nights(source: Version, target: Version) -> Result<()> {
    let seed = std::env::var("DM_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let mut rng = StdRng::seed_from_u64(seed);
    let pair = prepare(source, target).await?;

    // The first job races with the full copy.
    let mut run = pair.spawn().await?;
    let begun = "SELECT COUNT(*) > 0 FROM dm_meta.dm_snapshot_chunk";
    until_number(&pair.target, begun, 1).await?;
    execute(&pair, &format!("{}; {WRITES}", JOBS[4].replace('$', "a")), 1).await?;
    is_equal(&pair, &run).await?;
    add_indexes(&pair).await?;

    let mut jobs = JOBS;
    jobs.shuffle(&mut rng);
    let mut numbers = 2..;
    for night in jobs.chunks(3) {
        let mut steps = Vec::new();
        for (job, number) in night.iter().zip(&mut numbers) {
            let job = job.replace('$', if rng.random() { "a" } else { "r" });
            steps.extend(job.split("; ").chain([WRITES]).map(|step| expand(step, number)));
        }

        run = Box::pin(play(&pair, run, &steps, &mut rng)).await?;
        is_equal(&pair, &run).await.with_context(|| format!("seed {seed}"))?;
        has_indexes(&pair).await?;
    }

    let records = Records::of(&pair)?;
    records.validated(&pair.source).await?;
    records.expect(&[]).await?;
    run.drain().await
}

/// Lets each step meet a worker that is idle, copying, killed or far behind.
async fn play(pair: &Pair, mut run: Run, steps: &[String], rng: &mut StdRng) -> Result<Run> {
    let mut steps = steps.iter().inspect(|step| println!("{step}"));
    while let Some(step) = steps.next() {
        script(&pair.source, step).await?;

        let end = pair.source_end().await?.position;
        let is_copying = |view: &SyncView| {
            let mut reasons = view.detached.iter().map(|table| &table.reason);
            reasons.any(|reason| reason.contains("rows of"))
                || (view.is_synced && view.source.position >= end)
        };

        let choice = rng.random_range(0..8);
        println!("-- choice {choice}");
        match choice {
            0 => pair.settle(&run).await?,
            1..=3 => run.until("a copy runs", is_copying).await?,
            _ => {}
        }

        if matches!(choice, 3 | 4) {
            run.abort().await;
            for step in steps.by_ref().take(rng.random_range(0..6)) {
                script(&pair.source, step).await?;
            }
            run = pair.begin().await?;
        }
    }

    Ok(run)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nights_from_mariadb_need_no_operator() -> Result<()> {
    Box::pin(nights(Version::MARIADB_10_11, Version::MARIADB_10_11)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nights_from_mysql_need_no_operator() -> Result<()> {
    Box::pin(nights(Version::MYSQL_8_4, Version::MYSQL_8_4)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn nights_into_tidb_need_no_operator() -> Result<()> {
    Box::pin(nights(Version::MYSQL_8_4, Version::TIDB)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rename_loses_nothing_of_the_target() -> Result<()> {
    let mut pair = prepare(Version::MARIADB_10_11, Version::MARIADB_10_11).await?;
    let run = pair.begin().await?;
    pair.settle(&run).await?;
    add_indexes(&pair).await?;
    run.drain().await?;

    // The stream reads that `a` is renamed away. `b` and `d` skip their last DDL for a copy.
    let backlog = "RENAME TABLE a TO tmp_a; LOAD tmp_t LIKE b; \
                   RENAME TABLE b TO tmp_old, tmp_t TO b, d TO tmp_t, tmp_old TO d; \
                   RENAME TABLE b TO tmp_b; DROP TABLE d, tmp_t";
    let rows = "SELECT COUNT(*) FROM app.a JOIN app.b USING (id)";
    let n_rows = pair.source.number(rows).await?;
    execute(&pair, backlog, 1).await?;

    let run = pair.begin().await?;
    pair.settle(&run).await?;
    ensure!(pair.number_on_target(rows).await? == n_rows);
    ensure!(contents::tables(&pair.target, "app").await? == ["a", "b", "c", "numbers", "p"]);

    // A new table would lack the index, and an emptied one the values of `note`.
    pair.on_target(&["ALTER TABLE other.routed ADD note INT"]).await?;
    let swaps = "ALTER TABLE tmp_a DROP price, RENAME TO a; RENAME TABLE r TO tmp_t, tmp_t TO r";
    execute(&pair, swaps, 2).await?;
    until_reason(&run, "a", "index `report`").await?;
    until_reason(&run, "a", "63521").await?;
    until_reason(&run, "r", "column `note`").await?;

    // A new name meets a table of the user.
    script(&pair.target, "CREATE TABLE mine LIKE numbers; INSERT INTO mine (id) VALUES (0)")
        .await?;
    execute(&pair, "LOAD tmp_t LIKE numbers; RENAME TABLE tmp_t TO mine", 2).await?;
    until_reason(&run, "mine", "63600").await?;
    run.until("the task is not in sync", |view| !view.is_synced).await?;

    let records = Records::of(&pair)?;
    records.until("no valid verdict", |status| status.verdict(None) != Verdict::Valid).await?;
    pair.on_target(&["ALTER TABLE other.routed DROP note"]).await?;
    for table in ["a", "r", "mine"] {
        command(&run, table, TableAction::Copy).await?;
    }
    pair.settle(&run).await?;
    run.drain().await?;

    // The old rows of `b` must not pass for those of a new table.
    pair.sections += "\nauto-table-copy: false\non-refused-ddl: suspend";
    let run = pair.begin().await?;
    execute(&pair, "LOAD b LIKE tmp_b; DROP TABLE tmp_b", 3).await?;
    until_reason(&run, "b", "63520").await?;
    command(&run, "b", TableAction::Copy).await?;

    is_equal(&pair, &run).await?;
    has_indexes(&pair).await?;
    records.validated(&pair.source).await?;
    records.expect(&[]).await?;
    run.drain().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rename_loses_no_exclusion() -> Result<()> {
    let mut pair = prepare(Version::MARIADB_10_11, Version::MARIADB_10_11).await?;
    let loads = "LOAD tmp_cards LIKE numbers; LOAD tmp_keys LIKE numbers; LOAD tmp_t LIKE a";
    execute(&pair, loads, 1).await?;
    let run = pair.begin().await?;
    pair.settle(&run).await?;

    // Neither the refill in the same statement nor a second RENAME brings the rows.
    let renames = "RENAME TABLE a TO tmp_old, tmp_t TO a, tmp_cards TO cards; \
                   RENAME TABLE tmp_keys TO secret; RENAME TABLE secret TO secret_2; \
                   INSERT INTO b (id) VALUES (-1)";
    script(&pair.source, renames).await?;
    until_number(&pair.target, "SELECT COUNT(*) FROM app.b WHERE id = -1", 1).await?;
    until_reason(&run, "cards", "`app`.`tmp_cards`, which the task excludes").await?;
    until_reason(&run, "secret", "63600").await?;
    let before = ["a", "b", "c", "d", "numbers", "p"];
    ensure!(contents::tables(&pair.target, "app").await? == before);

    run.abort().await;
    let exclude = |pair: &mut Pair, name: &str| {
        let entry = format!("ignore-tables: [{{db-name: app, tbl-name: {name}}}, ");
        pair.sections = pair.sections.replace("ignore-tables: [", &entry);
    };
    exclude(&mut pair, "secret");
    let run = pair.begin().await?;
    until_reason(&run, "secret_2", "63600").await?;
    ensure!(contents::tables(&pair.target, "app").await? == before);

    run.drain().await?;
    exclude(&mut pair, "secret_2");
    let run = pair.begin().await?;
    command(&run, "cards", TableAction::Copy).await?;
    pair.settle(&run).await?;

    let tables = contents::tables(&pair.target, "app").await?;
    ensure!(tables == ["a", "b", "c", "cards", "d", "numbers", "p"], "{tables:?}");
    for table in ["a", "cards"] {
        contents::same_rows((&pair.source, "app"), (&pair.target, "app"), table).await?;
    }
    run.drain().await
}
