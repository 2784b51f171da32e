//! Somebody adds and drops indexes only in TiDB, and the source alters their tables. The oracle is
//! a table in MySQL that gets both the analyst's statements and the source's.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use dm_model::{TableName, UnixMillis};
use dm_subtask::assignment::TableAction;
use dm_tests::{
    Pair, Server, Version,
    server::{Loss, LossyProxy},
    subtask::{LIMIT, Run},
    wait,
};
use mysql_async::{Row, prelude::Queryable};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

const DEFINITION: &str = "(id INT PRIMARY KEY, v INT, w INT, a INT, b INT, s VARCHAR(20), \
                          KEY k (w), KEY kb (w, b)) COLLATE utf8mb4_bin";

/// No shard mode stands for tables that are not merged.
const MODES: [&str; 3] = ["", "pessimistic", "optimistic"];

/// The key parts that can be made of each column.
const PARTS: [&[&str]; 4] =
    [&["v"], &["a", "a", "(a + 1)"], &["b"], &["s", "s(8)", "s(3)", "(lower(s))"]];

/// The changes of each column.
const CHANGES: [&[&str]; 3] = [
    &["DROP a", "MODIFY a BIGINT", "CHANGE a a2 BIGINT", "RENAME COLUMN a TO a2"],
    &["DROP b", "DROP b", "MODIFY b VARCHAR(12)"],
    &[
        "DROP s",
        "MODIFY s VARCHAR(20) COLLATE utf8mb4_general_ci",
        "CHANGE s s2 VARCHAR(30) COLLATE utf8mb4_general_ci",
        "CONVERT TO CHARSET utf8mb4 COLLATE utf8mb4_general_ci",
        "MODIFY s VARCHAR(6)",
        "MODIFY s VARCHAR(768)",
        "MODIFY s TEXT",
    ],
];

/// The analyst's clause, the source's, and what the manual promises in place of the latter.
const NAME_CONFLICTS: [[&str; 3]; 8] = [
    ["DROP KEY k", "DROP KEY k", ""],
    ["DROP KEY k", "RENAME KEY k TO n", ""],
    ["DROP KEY k", "ALTER INDEX k INVISIBLE", ""],
    ["ADD KEY n (v)", "ADD KEY n (v)", ""],
    ["ADD KEY n (v) INVISIBLE", "ADD KEY n (v)", "ALTER INDEX n VISIBLE"],
    ["ADD KEY n (v, a)", "ADD KEY n (v)", "RENAME KEY n TO n_target, ADD KEY n (v)"],
    ["ADD KEY v (v)", "ADD UNIQUE (v)", "RENAME KEY v TO v_target, ADD UNIQUE v (v)"],
    ["ADD UNIQUE n (v)", "RENAME KEY k TO n", "RENAME KEY n TO n_target, RENAME KEY k TO n"],
];

/// A task into TiDB with the target tables `app.t0`, `app.t1` and so on.
struct Fixture {
    pair: Pair,
    /// What the names of each target's source tables end with.
    suffixes: &'static [&'static str],
}

impl Fixture {
    async fn start() -> Result<Self> {
        Ok(Self {
            pair: Pair::start(Version::MYSQL_8_4, Version::TIDB, true).await?,
            suffixes: &[],
        })
    }

    /// Begins a new task, and lets it copy the tables.
    async fn copy(&mut self, shard_mode: &str, n_tables: usize) -> Result<Run> {
        let drop = "DROP DATABASE IF EXISTS app";
        self.pair.on_target(&[drop, "DROP DATABASE IF EXISTS dm_meta"]).await?;
        self.pair.on_source(&[drop, "CREATE DATABASE app"]).await?;

        self.suffixes = if shard_mode.is_empty() { &[""] } else { &["_1", "_2"] };
        self.pair.mode = "all";
        self.pair.instance = "block-allow-list: b".to_owned();
        self.pair.sections = "block-allow-list: {b: {do-dbs: [app]}}\n".to_owned();
        if !shard_mode.is_empty() {
            let names: Vec<String> = (0..n_tables).map(|idx| format!("t{idx}")).collect();
            self.pair.instance += &format!(", route-rules: [{}]", names.join(", "));
            self.pair.sections += &format!("shard-mode: {shard_mode}\nroutes:\n");
            for name in names {
                self.pair.sections += &format!(
                    "  {name}: {{schema-pattern: app, table-pattern: '{name}_*', \
                     target-schema: app, target-table: {name}}}\n"
                );
            }
        }

        for idx in 0..n_tables {
            let insert = "INSERT INTO $t VALUES (1$n, 2$n, 3, 4, 5, 'Ab')";
            self.write(idx, &format!("CREATE TABLE $t {DEFINITION}; {insert}")).await?;
        }

        let run = self.pair.begin().await?;
        self.pair.settle(&run).await?;
        Ok(run)
    }

    /// Runs a script for each source table `$t` of a target. `$n` is its number.
    async fn write(&self, idx: usize, script: &str) -> Result<()> {
        for (number, suffix) in self.suffixes.iter().enumerate() {
            let script = script.replace("$t", &format!("app.t{idx}{suffix}"));
            let script = script.replace("$n", &number.to_string());
            self.pair.on_source(&script.split("; ").collect::<Vec<_>>()).await?;
        }

        Ok(())
    }

    async fn alter_source(&self, idx: usize, clauses: &str) -> Result<()> {
        self.write(idx, &format!("ALTER TABLE $t {clauses}; UPDATE $t SET w = w + 1")).await
    }

    async fn alter_target(&self, idx: usize, clauses: &str) -> Result<()> {
        self.pair.on_target(&[&format!("ALTER TABLE app.t{idx} {clauses}")]).await
    }

    /// Waits for the task, and compares the columns and rows. Returns the target's definition.
    async fn settle(&self, run: &Run, idx: usize) -> Result<String> {
        self.pair.settle(run).await?;

        let mut expected = BTreeSet::new();
        for suffix in self.suffixes {
            let sql = format!("SELECT * FROM app.t{idx}{suffix}");
            expected.extend(rows(&self.pair.source, &sql).await?);
        }

        let found = rows(&self.pair.target, &format!("SELECT * FROM app.t{idx}")).await?;
        ensure!(found == expected, "{found:?} instead of {expected:?}");
        self.pair.target.execute_as_root(&[&format!("ADMIN CHECK TABLE app.t{idx}")]).await?;

        self.definition(idx).await
    }

    async fn refuses_index_of_oracle(&self, idx: usize, name: &str) -> Result<()> {
        let text = show_create(&self.pair.source, "oracle", idx).await?;
        let head = format!("KEY `{name}`");
        let line = text.lines().find(|line| line.contains(&head)).context("find the index")?;

        let result = self.alter_target(idx, &format!("ADD {}", line.trim_end_matches(','))).await;
        ensure!(format!("{result:?}").contains("ERROR 1071"), "{result:?}");
        Ok(())
    }

    /// Without backticks. Fails if a temporary index is left.
    async fn definition(&self, idx: usize) -> Result<String> {
        let text = show_create(&self.pair.target, "app", idx).await?;
        ensure!(!text.contains("_dm_"), "{text}");
        Ok(text.replace('`', ""))
    }
}

async fn show_create(server: &Server, schema: &str, idx: usize) -> Result<String> {
    let sql = format!("SHOW CREATE TABLE {schema}.t{idx}");
    let shown: Option<(String, String)> = server.root().await?.query_first(sql).await?;
    Ok(shown.context("show the table")?.1)
}

/// Each row with the names of its columns.
async fn rows(server: &Server, sql: &str) -> Result<BTreeSet<String>> {
    let rows: Vec<Row> = server.root().await?.query(sql).await?;
    Ok(rows.iter().map(|row| format!("{row:?}")).collect())
}

async fn indexes(server: &Server, schema: &str, idx: usize) -> Result<BTreeSet<String>> {
    let sql = format!(
        "SELECT CONCAT_WS(' ', index_name, non_unique, seq_in_index, sub_part, is_visible, \
         IF(expression IS NULL, column_name, 'expression'), index_comment) \
         FROM information_schema.statistics WHERE table_schema = '{schema}' \
         AND table_name = 't{idx}'"
    );
    let parts: Vec<String> = server.root().await?.query(sql).await?;
    Ok(parts.into_iter().collect())
}

/// How many events of the timeline contain the text.
fn n_events(run: &Run, text: &str) -> usize {
    let events = run.cell.recent_ddls().list(UnixMillis(0));
    events.iter().filter(|event| event.text.contains(text)).count()
}

/// One element each of one to three lists.
fn choose(rng: &mut StdRng, lists: &[&[&'static str]]) -> Vec<&'static str> {
    let mut chosen: Vec<_> = lists.iter().map(|it| it[rng.random_range(0..it.len())]).collect();
    chosen.shuffle(rng);
    chosen.truncate(rng.random_range(1..=3));
    chosen
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn generated_indexes_end_as_in_mysql() -> Result<()> {
    const N_TABLES: usize = 16;

    let seed = std::env::var("DM_SEED").map_or(Ok(1), |text| text.parse())?;
    let rng = &mut StdRng::seed_from_u64(seed);
    let mut fixture = Fixture::start().await?;
    let mut oracle = fixture.pair.source.root().await?;
    oracle.query_drop("SET sql_log_bin = 0").await?;

    let mut n_compared = 0;
    for mode in MODES {
        oracle.query_drop("DROP DATABASE IF EXISTS oracle").await?;
        oracle.query_drop("CREATE DATABASE oracle").await?;
        let run = fixture.copy(mode, N_TABLES).await?;

        for idx in 0..N_TABLES {
            let mut own = Vec::new();
            for name in ["r1", "r2"] {
                let option = ["", "INVISIBLE", r"COMMENT 'it''s \\'"][rng.random_range(0..3)];
                own.push(format!("ADD KEY {name} ({}) {option}", choose(rng, &PARTS).join(", ")));
            }

            let mut clauses = choose(rng, &CHANGES);
            let mut promised = clauses.clone();
            if let Some([of_analyst, of_source, of_oracle]) = NAME_CONFLICTS.get(idx) {
                own.push((*of_analyst).to_owned());
                clauses.push(of_source);
                promised.push(of_oracle);
                promised.retain(|clause| !clause.is_empty());
            }

            oracle.query_drop(format!("CREATE TABLE oracle.t{idx} {DEFINITION}")).await?;
            for clause in &own {
                oracle.query_drop(format!("ALTER TABLE oracle.t{idx} {clause}")).await?;
                fixture.alter_target(idx, clause).await?;
            }

            let story = format!("seed {seed}, {mode} t{idx}: {own:?}, then {clauses:?}");
            fixture.alter_source(idx, &clauses.join(", ")).await?;
            fixture.settle(&run, idx).await.context(story.clone())?;

            let sql = format!("ALTER TABLE oracle.t{idx} {}", promised.join(", "));
            match oracle.query_drop(sql).await {
                // MySQL refuses a key that is too long, or whose expression loses its column.
                Err(mysql_async::Error::Server(error))
                    if [1071, 1170, 3757, 3837].contains(&error.code) => {}
                result => {
                    result.context(story.clone())?;
                    let mut expected = indexes(&fixture.pair.source, "oracle", idx).await?;

                    // An index may be lost only if DM reports it, and it is too long for TiDB.
                    for name in ["r1", "r2"] {
                        let note = format!("ALTER TABLE `app`.`t{idx}` ADD INDEX `{name}`");
                        if n_events(&run, &note) == 1 {
                            fixture
                                .refuses_index_of_oracle(idx, name)
                                .await
                                .context(story.clone())?;
                            expected.retain(|part| !part.starts_with(name));
                        }
                    }

                    assert_eq!(
                        indexes(&fixture.pair.target, "app", idx).await?,
                        expected,
                        "{story}"
                    );
                    n_compared += 1;
                }
            }
        }

        run.drain().await?;
    }

    println!("MySQL was the oracle for {n_compared} tables");
    ensure!(n_compared >= N_TABLES, "MySQL has refused nearly all ALTERs");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn indexes_for_which_mysql_has_no_result_are_adapted_and_reported() -> Result<()> {
    let stories = [
        ("((a + 1), v)", "DROP a", "KEY r (v)"),
        ("((a + v))", "CHANGE a `x``y` BIGINT", "KEY r ((xy + v))"),
        ("(v) WHERE a > 1 COMMENT 'c'", "RENAME COLUMN a TO z", "z int"),
        ("(v) WHERE a > 1", "DROP a", "KEY r (v)\n"),
        ("(s)", "MODIFY s TEXT", "KEY r (s(768))"),
        ("(s, v)", "MODIFY s VARCHAR(768)", "KEY r (s(760),v)"),
        ("(v)", "ADD CONSTRAINT r FOREIGN KEY (a) REFERENCES app.t0 (id)", "KEY r_target (v)"),
    ];

    let mut fixture = Fixture::start().await?;
    let run = fixture.copy("", stories.len()).await?;
    fixture.write(0, "INSERT INTO $t (id) VALUES (4)").await?;
    fixture.pair.settle(&run).await?;

    for (idx, (parts, clauses, expected)) in stories.into_iter().enumerate() {
        // With embedded storage, only CREATE TABLE can define a partial index.
        let own = DEFINITION.replace("KEY k ", &format!("KEY r {parts}, KEY k "));
        let script = format!(
            "USE app; CREATE TABLE own {own}; INSERT INTO own SELECT * FROM t{idx}; \
             DROP TABLE t{idx}; RENAME TABLE own TO t{idx}"
        );
        fixture.pair.on_target(&script.split("; ").collect::<Vec<_>>()).await?;

        fixture.alter_source(idx, clauses).await?;
        let definition = fixture.settle(&run, idx).await.context(clauses)?;
        ensure!(definition.contains(expected), "{definition}");

        let note = format!("`app`.`t{idx}`: the target's index `r`");
        assert_eq!(n_events(&run, &note), 1, "{clauses}");
    }

    fixture.write(1, "CREATE UNIQUE INDEX r ON $t (v)").await?;
    ensure!(fixture.settle(&run, 1).await?.contains("UNIQUE KEY r (v)"));

    // TiDB refuses this ALTER without the index too, so DM restores the index.
    fixture.alter_target(2, "ADD KEY own (s)").await?;
    let before = fixture.definition(2).await?;
    fixture.alter_source(2, "MODIFY s BLOB").await?;
    run.until("the table waits", |view| format!("{:?}", view.detached).contains("60716")).await?;
    assert_eq!(fixture.definition(2).await?, before);

    fixture.alter_target(2, "DROP KEY IF EXISTS r, DROP KEY own").await?;
    run.command(TableName::new("app", "t2"), TableAction::Resume).await?;
    fixture.settle(&run, 2).await?;

    run.drain().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn a_unique_index_waits_for_the_printed_fix() -> Result<()> {
    let mut fixture = Fixture::start().await?;
    for (mode, knows_table) in [("", false), ("", true), (MODES[1], true), (MODES[2], true)] {
        let mut run = fixture.copy(mode, 1).await?;
        fixture.alter_target(0, "ADD UNIQUE u (v, a), ADD KEY report (v, a)").await?;
        if !knows_table {
            run.drain().await?;
            fixture.pair.on_target(&["DROP DATABASE dm_meta"]).await?;
            fixture.pair.mode = "incremental";
            run = fixture.pair.begin().await?;
        }

        let before = fixture.definition(0).await?;
        fixture.alter_source(0, "DROP a").await?;
        let report = run.failure().await.context(mode)?.report;
        assert_eq!(fixture.definition(0).await?, before);

        let text = format!("{} {} {}", report.code, report.raw_cause, report.workaround);
        ensure!(text.contains("63500"), "{report:?}");
        let (_, rest) = text.split_once("Execute in the target: ").context("find the fix")?;
        let (fix, _) = rest.split_once(';').context("find the end of the fix")?;
        fixture.pair.on_target(&[fix]).await?;

        let run = fixture.pair.begin().await?;
        ensure!(fixture.settle(&run, 0).await?.contains("KEY report (v)"));
        run.drain().await?;
    }

    Ok(())
}

/// Each owner dies after one more statement: before it has recorded that, or while it does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn each_statement_runs_once_although_its_owner_dies() -> Result<()> {
    const N_JOBS: &str = "SELECT COUNT(*) FROM mysql.tidb_ddl_history WHERE job_meta LIKE '%dm:%'";
    const CLAUSES: &str =
        "DROP a, CHANGE s s2 VARCHAR(20) COLLATE utf8mb4_general_ci, ADD KEY (s2)";

    let mut fixture = Fixture::start().await?;
    let proxy = LossyProxy::start(fixture.pair.target.port()).await?;
    fixture.pair.target_port = Some(proxy.port());

    for mode in &MODES[..2] {
        fixture.copy(mode, 3).await?.drain().await?;

        // The first table shows the undisturbed result. A refusal is not recorded, so an owner that
        // dies at each statement must at times live longer.
        let mut results = BTreeSet::new();
        for (idx, text) in ["never sent", "SET state = 'sent'", "undoing"].into_iter().enumerate() {
            fixture.alter_target(idx, "ADD KEY r (v, a), ADD KEY q (s(5)) INVISIBLE").await?;
            let n_earlier = fixture.pair.target.number(N_JOBS).await?;
            fixture.alter_source(idx, CLAUSES).await?;

            let has_update = format!("SELECT MIN(w) = 4 FROM app.t{idx}");
            let mut n_deaths = 0;
            let run = loop {
                let passes = std::iter::repeat_n(Loss::Pass, [0, 0, 1, 0, 2][n_deaths % 5]);
                proxy.play(text, passes.chain([Loss::Hang]));
                let run = fixture.pair.spawn().await?;
                wait::until("the next statement", LIMIT, || async {
                    let is_done = fixture.pair.target.number(&has_update).await? == 1;
                    Ok((is_done || proxy.is_hung()).then_some(()))
                })
                .await?;
                if !proxy.is_hung() {
                    break run;
                }

                run.abort().await;
                proxy.wake();
                n_deaths += 1;
                ensure!(n_deaths < 60, "the owners make no progress");
            };

            let definition = fixture.settle(&run, idx).await?;
            ensure!(definition.contains("KEY r (v)") && definition.contains("KEY q (s2(5))"));
            ensure!(idx == 0 || n_deaths >= 4, "only {n_deaths} owners have died at {text}");
            run.drain().await?;

            let n_jobs = fixture.pair.target.number(N_JOBS).await? - n_earlier;
            println!("{mode} {text}: {n_jobs} jobs, {n_deaths} deaths");
            ensure!(n_jobs > 0);
            results.insert((n_jobs, indexes(&fixture.pair.target, "app", idx).await?));
        }

        assert_eq!(results.len(), 1, "{results:?}");
    }

    Ok(())
}
