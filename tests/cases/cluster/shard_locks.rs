//! Shard-DDL locks that need an operator: conflicting and refused DDL, a shorter allow list,
//! unknown definitions. Also shards that are created late, which need none.
//!
//! Source `s1` has the shard `s1.t`, and source `s2` has `s2.t`. They are merged into `m.t`.

use anyhow::{Context, Result, ensure};
use dm_tests::{ServerKind, cluster::Options, http, wait};
use serde_json::Value;

use crate::cluster::{
    fixture::{Fixture, SOON, refused, rows, says},
    gauges::scrape,
};

const PESSIMISTIC: &str = "task-mode: all\nshard-mode: pessimistic";
const UNLOCK: &str = "shard-ddl-lock unlock merge-`m`.`t`";
const TABLE: &str = "(id INT PRIMARY KEY, a INT, b INT)";
const KEYS: &str = "SELECT CONCAT(index_name, ':', non_unique) FROM information_schema.statistics \
                    WHERE table_schema = 'm' AND index_name <> 'PRIMARY' ORDER BY 1";

struct Merge(Fixture);

#[tokio::test(flavor = "multi_thread")]
async fn an_unlock_drops_data_only_with_its_flag() -> Result<()> {
    let merge = Merge::start(PESSIMISTIC).await?;
    merge.at_source("ALTER TABLE s1.t ADD c INT DEFAULT 0; UPDATE s1.t SET c = 1").await?;
    merge.until("shard-ddl-lock", "has not").await?;
    merge.ok(UNLOCK).await?;
    merge.target_has("SELECT c FROM m.t ORDER BY id", &["1", "0"]).await?;

    merge
        .at_source("ALTER TABLE s2.t ADD c INT DEFAULT -1; INSERT INTO s2.t (id) VALUES (3)")
        .await?;
    let conflict = merge.until("shard-ddl-lock", "has filled it").await?;
    ensure!(!conflict["locks"][0]["missing"].to_string().contains("ALTER"), "{conflict:#}");

    merge.target_has("SELECT c FROM m.t ORDER BY id", &["1", "0"]).await?;
    refused(&merge.dmctl(&format!("{UNLOCK} -s s2 -d s2 -t t")).await?, 60830)?;

    says(&merge.ok(UNLOCK).await?, &["table copy"])?;
    merge.target_has("SELECT c FROM m.t ORDER BY id", &["1", "0", "-1"]).await?;
    merge.synced().await?;
    merge.ok("table copy merge s2.t").await?;
    merge.target_has("SELECT c FROM m.t ORDER BY id", &["1", "-1", "-1"]).await?;
    merge.synced().await?;

    merge.at_source("ALTER TABLE s1.t DROP a").await?;
    merge.until("shard-ddl-lock", "has not").await?;
    refused(&merge.dmctl(&format!("{UNLOCK} --gone -s s2 -d s2 -t t")).await?, 60830)?;

    merge.ok(&format!("{UNLOCK} --gone -s s2 -d s2 -t t --drop-data")).await?;
    merge.target_has("SELECT * FROM m.t WHERE id = 1", &["1", "7", "1"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_shard_ddl_is_an_error_that_binlog_commands_resolve() -> Result<()> {
    let merge = Merge::start(PESSIMISTIC).await?;
    let [_, other] = merge.pause_at("ADD UNIQUE skipped (b)").await?;
    let metrics = scrape(&merge.0.cluster.worker_addr("worker1")?).await?;
    ensure!(
        metrics
            .lines()
            .any(|it| it.starts_with("dm_syncer_exit_with_error_count") && it.ends_with(" 1"))
    );

    says(&merge.dmctl(&format!("binlog skip merge -s s2 -b {other}")).await?, &["code=60831"])?;
    merge.ok("binlog skip merge -s s1").await?;
    merge.synced().await?;
    merge.target_has(KEYS, &[]).await?;
    merge.until(&format!("binlog skip merge -s s2 -b {other}"), "code=60833").await?;

    let [own, _] = merge.pause_at("ADD UNIQUE replaced (b)").await?;
    merge
        .ok(&format!("binlog replace merge -s s1 -b {own} ALTER TABLE s1.t ADD KEY replaced (b)"))
        .await?;
    merge.synced().await?;
    merge.target_has(KEYS, &["replaced:1"]).await?;

    merge.pause_at("ADD UNIQUE unlocked (b)").await?;
    merge.ok(&format!("{UNLOCK} -a skip")).await?;
    merge.synced().await?;

    merge.0.at_target(&["ALTER TABLE m.t CHANGE a z INT"]).await?;
    merge.pause_at("ADD UNIQUE injected (a)").await?;
    merge.ok("binlog inject merge -s s1 ALTER TABLE m.t CHANGE z a INT").await?;
    merge.synced().await?;

    merge.pause_at("ADD UNIQUE resumed (b)").await?;
    merge.at_source("INSERT INTO s1.t VALUES (3, 3, 3); INSERT INTO s2.t VALUES (4, 4, 4)").await?;
    merge.0.at_target(&["UPDATE m.t SET b = id"]).await?;
    merge.ok("resume-task merge -s s1").await?;
    merge.synced().await?;
    merge.target_has(KEYS, &["injected:0", "replaced:1", "resumed:0"]).await?;

    merge.target_has("SELECT a FROM m.t ORDER BY id", &["1", "2", "3", "4"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_shard_ddl_suspends_only_its_table_if_the_task_says_so() -> Result<()> {
    let merge =
        Merge::start("task-mode: all\nshard-mode: optimistic\non-refused-ddl: suspend").await?;
    merge.alter("s1", "ADD UNIQUE (b)").await?;
    merge.until("shard-ddl-lock", "No shard waits").await?;

    let position = merge.alter("s2", "ADD UNIQUE (b)").await?;
    says(&merge.until("query-status merge -s s2", "code=60832").await?, &["Running", "Suspended"])?;
    merge.until("shard-ddl-lock", "1062").await?;

    merge
        .ok(&format!("binlog replace merge -s s2 -b {position} ALTER TABLE s2.t ADD KEY (b)"))
        .await?;
    merge.ok("table resume merge s2.t").await?;
    merge.synced().await?;

    merge.target_has(KEYS, &["b:1"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_is_that_of_a_waiting_shard() -> Result<()> {
    let merge = Merge::start(PESSIMISTIC).await?;
    merge.until("validation report merge", r#""verdict":"valid""#).await?;
    merge.at_source("SET timestamp = UNIX_TIMESTAMP() - 540; ALTER TABLE s1.t ADD c INT").await?;

    let status = merge.until("query-status merge -s s1", r#""condition":"shard-ddl""#).await?;
    says(&status, &[r#""caughtUp":false"#, r#""lagSeconds":"5"#, r#""secondsBehindMaster":"5"#])?;

    let http = merge.http_status().await?;
    ensure!(
        http["state"]["caught_up"] == false
            && http["sync_status"]["seconds_behind_master"].as_i64() >= Some(539),
        "{http:#}"
    );
    ensure!(merge.metric("dm_syncer_replication_lag_gauge").await? >= 539.0);
    ensure!(merge.dmctl("validation report merge").await?["verdict"] != "valid");
    merge.until("shard-ddl-lock", "has not").await?;

    let shown = merge.0.dmctl().run(&["shard-ddl-lock", "--output", "table"]).await?.stdout;
    let (advice, _) = shown.split_once("unlock").context("find the unlock command")?;
    ensure!(advice.contains(&format!(":{} (s2)", merge.0.source.port())), "{shown}");

    merge
        .at_source(
            advice.lines().find_map(|line| line.strip_suffix(';')).context("find the ALTER")?,
        )
        .await?;

    merge.until("query-status merge -s s1", r#""caughtUp":true"#).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_key_of_a_shard_is_an_error() -> Result<()> {
    let merge = Merge::start(PESSIMISTIC).await?;
    merge.at_source("ALTER TABLE s1.t ADD c INT; INSERT INTO s1.t VALUES (9, 1, 1, 1)").await?;
    merge.at_source("INSERT INTO s2.t VALUES (9, 2, 2); ALTER TABLE s2.t ADD c INT").await?;

    for stage in ["Running", "Paused"] {
        wait::until(stage, SOON, || async {
            let http = merge.http_status().await?;
            says(&http["error_msg"], &["1062"]).map(|()| (http["stage"] == stage).then_some(()))
        })
        .await?;
        ensure!(merge.metric("dm_syncer_exit_with_error_count").await? >= 1.0);
    }

    let status = merge.until("query-status merge -s s1", r#""phase":"error""#).await?;
    ensure!(status.to_string().matches("startLocation").count() == 1, "{status:#}");

    merge.0.at_target(&["DELETE FROM m.t WHERE id = 9"]).await?;
    merge.ok("resume-task merge -s s1").await?;
    merge.target_has("SELECT c FROM m.t WHERE id = 9", &["1"]).await?;

    merge.synced().await
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_that_leave_the_allow_list_stop_waiting() -> Result<()> {
    let merge = Merge::start(PESSIMISTIC).await?;
    merge
        .at_source(
            "CREATE TABLE s1.u (id INT PRIMARY KEY); ALTER TABLE s1.t CHANGE a z INT; \
             UPDATE s1.t SET z = 9",
        )
        .await?;
    merge.until("shard-ddl-lock", "1 of 2").await?;

    merge.ok("table suspend merge s1.u").await?;
    merge.ok("stop-task merge").await?;
    merge.start_task(PESSIMISTIC, "own", "").await?;
    merge.at_source("ALTER TABLE s2.t ADD c INT; UPDATE s2.t SET a = 5").await?;
    merge.target_has("SELECT a FROM m.t ORDER BY id", &["1", "5"]).await?;
    merge.synced().await?;

    merge.target_has("SELECT src_table FROM dm_meta.dm_table_stream", &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_shard_ddl_leaves_the_allow_list_with_its_shard() -> Result<()> {
    let merge = Merge::start(PESSIMISTIC).await?;
    merge.pause_at("ADD UNIQUE (b)").await?;
    merge.ok("stop-task merge").await?;
    merge.start_task(PESSIMISTIC, "own", "").await?;
    merge.until("query-status merge -s s2", r#""ErrCode":60832"#).await?;
    merge.ok("binlog skip merge -s s2").await?;
    merge.synced().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_shard_adds_a_partition_and_only_all_drop_one() -> Result<()> {
    const ADD: &str = "ADD PARTITION (PARTITION p1 VALUES LESS THAN (20))";

    let merge = Merge::servers().await?;
    for source in ["s1", "s2"] {
        merge.alter(source, "PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (10))").await?;
    }

    merge.start_task("task-mode: all\nshard-mode: optimistic", "s1", "").await?;
    merge.synced().await?;
    merge.at_source(&format!("ALTER TABLE s1.t {ADD}; INSERT INTO s1.t VALUES (11, 1, 1)")).await?;
    merge.target_has("SELECT id FROM m.t ORDER BY id", &["1", "2", "11"]).await?;
    merge.alter("s1", "DROP PARTITION p0").await?;
    merge.until("shard-ddl-lock", "1 of 2").await?;

    merge.at_source(&format!("ALTER TABLE s2.t {ADD}; INSERT INTO s2.t VALUES (12, 2, 2)")).await?;
    merge.target_has("SELECT id FROM m.t ORDER BY id", &["1", "2", "11", "12"]).await?;
    merge.alter("s2", "DROP PARTITION p0").await?;
    merge.target_has("SELECT id FROM m.t ORDER BY id", &["11", "12"]).await?;

    merge.synced().await
}

#[tokio::test(flavor = "multi_thread")]
async fn binlog_commands_release_a_shard_that_has_added_a_column_again() -> Result<()> {
    let settings = "task-mode: all\nshard-mode: optimistic\nauto-table-copy: false";
    let merge = Merge::start(settings).await?;
    merge
        .at_source("ALTER TABLE s1.t DROP b; ALTER TABLE s1.t ADD b INT; UPDATE s1.t SET b = 5")
        .await?;
    says(&merge.until("shard-ddl-lock", "would come back").await?, &["--action skip -s s1"])?;
    merge.until("query-status", "Some shards wait at a DDL").await?;
    says(
        &merge.dmctl("binlog skip merge").await?,
        &["`s1`.`t` goes on", "source 's2' has no error"],
    )?;
    merge.target_has("SELECT b FROM m.t ORDER BY id", &["5", "7"]).await?;
    merge.synced().await?;

    merge
        .at_source(
            "ALTER TABLE s2.t DROP a; ALTER TABLE s2.t ADD a BIGINT; UPDATE s2.t SET a = 1 << 40",
        )
        .await?;
    merge.until("shard-ddl-lock", "would come back").await?;
    says(
        &merge.dmctl("binlog replace merge -s s2 ALTER TABLE s2.t DROP a").await?,
        &["code=60835"],
    )?;
    merge.ok("binlog replace merge -s s2 ALTER TABLE s2.t MODIFY a BIGINT").await?;
    merge.target_has("SELECT a FROM m.t ORDER BY id", &["1", "1099511627776"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_is_added_between_the_first_views_of_two_sources_pessimistically() -> Result<()> {
    Box::pin(column_between_first_views(PESSIMISTIC)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_is_added_between_the_first_views_of_two_sources_optimistically() -> Result<()> {
    Box::pin(column_between_first_views("task-mode: all\nshard-mode: optimistic")).await
}

/// `s2` starts late. Its precheck is off, because a source that waits for its view has passed that
/// before the DDL.
async fn column_between_first_views(settings: &str) -> Result<()> {
    let merge = Merge::servers().await?;
    let file = merge.task_file(&format!("{settings}\nignore-checking-items: [all]"), "s1", "")?;
    merge.0.dmctl().ok(&["start-task", "-s", "s1", &file]).await?;
    merge.target_has("SELECT id FROM m.t", &["1"]).await?;

    for source in ["s1", "s2"] {
        merge.alter(source, "ADD note INT DEFAULT 4 AFTER a").await?;
    }

    merge.at_source("INSERT INTO s1.t VALUES (3, 3, 5, 7); UPDATE s2.t SET note = 6").await?;
    merge.until("shard-ddl-lock", "has reported its shards").await?;
    merge.0.dmctl().ok(&["start-task", "-s", "s2", &file]).await?;
    merge.target_has("SELECT note FROM m.t ORDER BY id", &["4", "6", "5"]).await?;
    merge.target_has("SELECT * FROM m.t WHERE id = 3", &["3", "3", "5", "7"]).await?;

    merge.synced().await
}

/// As above. `t` is renamed before the view of `s2`, whereas `s1` has renamed `ahead` before its
/// own view, and `s2` follows late. A cascade ties `child` to `t`.
#[tokio::test(flavor = "multi_thread")]
async fn a_column_is_renamed_between_the_first_views() -> Result<()> {
    let merge = Merge::servers().await?;
    for n in 1..=2 {
        let script = format!(
            "USE s{n}; CREATE TABLE ahead {TABLE} SELECT * FROM t; \
             CREATE TABLE child (id INT PRIMARY KEY, \
             FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE) SELECT id FROM t"
        );
        merge.at_source(&script).await?;
    }
    merge.at_source("ALTER TABLE s1.ahead RENAME COLUMN a TO c").await?;

    let settings = "task-mode: all\nshard-mode: optimistic\ndeparted-shards: keep\n\
                    ignore-checking-items: [all]";
    let file = merge.task_file(settings, "s1", "")?;
    merge.0.dmctl().ok(&["start-task", "-s", "s1", &file]).await?;
    merge.target_has("SELECT id FROM m.child", &["1"]).await?;

    for source in ["s1", "s2"] {
        merge.alter(source, "RENAME COLUMN a TO c").await?;
    }
    merge.at_source("INSERT INTO s1.t VALUES (3, 3, 7); UPDATE s2.t SET c = 6").await?;
    merge.0.dmctl().ok(&["start-task", "-s", "s2", &file]).await?;
    merge.until("query-status merge -s s2", "63240").await?;

    merge.at_source("ALTER TABLE s2.ahead RENAME COLUMN a TO c; UPDATE s2.ahead SET c = 5").await?;
    merge.synced().await?;
    merge.target_has("SELECT c FROM m.t ORDER BY id", &["1", "6", "3"]).await?;
    merge.target_has("SELECT c FROM m.ahead ORDER BY id", &["1", "5"]).await?;
    merge.target_has("SELECT id FROM m.child ORDER BY id", &["1", "2"]).await?;

    merge.at_source("DELETE FROM s2.t").await?;
    merge.target_has("SELECT id FROM m.child", &["1"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_shard_waits_for_the_order_of_columns() -> Result<()> {
    let merge = Merge::start("task-mode: all\nshard-mode: optimistic").await?;
    merge.alter("s1", "ADD c INT AFTER a").await?;
    merge.until("shard-ddl-lock", "No shard waits").await?;

    merge
        .at_source(
            "ALTER TABLE s2.t ADD c INT; ALTER TABLE s2.t MODIFY c INT AFTER a; \
             UPDATE s2.t SET c = 5",
        )
        .await?;
    merge.target_has("SELECT * FROM m.t WHERE id = 2", &["2", "2", "5", "7"]).await?;
    merge.at_source("ALTER TABLE s1.t MODIFY b INT FIRST; UPDATE s2.t SET c = 6").await?;
    merge.target_has("SELECT * FROM m.t WHERE id = 2", &["7", "2", "2", "6"]).await?;

    merge.synced().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_target_keeps_a_column_while_the_definition_of_a_shard_is_unknown() -> Result<()> {
    let merge = Merge::servers().await?;
    merge.0.at_target(&["CREATE DATABASE m", &format!("CREATE TABLE m.t {TABLE}")]).await?;

    // Neither the target nor the binlog shows where `old` was.
    merge.at_source("ALTER TABLE s2.t ADD old INT AFTER id").await?;
    let start = rows(&merge.0.source, "SHOW MASTER STATUS").await?;
    merge.at_source("INSERT INTO s2.t VALUES (3, 0, 3, 8); ALTER TABLE s2.t DROP old").await?;

    let meta = format!(", meta: {{binlog-name: {}, binlog-pos: {}}}", start[0], start[1]);
    merge
        .start_task(
            "task-mode: incremental\nshard-mode: optimistic\non-refused-row: suspend",
            "s1",
            &meta,
        )
        .await?;
    merge.until("query-status merge -s s2", "binlog-schema").await?;

    merge.at_source("INSERT INTO s1.t VALUES (4, 4, 4)").await?;
    merge.target_has("SELECT b FROM m.t", &["4"]).await?;
    merge.at_source("ALTER TABLE s1.t DROP b; UPDATE s1.t SET a = 5 WHERE id = 4").await?;
    merge.target_has("SELECT a, b FROM m.t", &["5", "4"]).await?;

    merge.until("shard-ddl-lock", "is unknown").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_returns_to_the_allow_list_adds_a_column_that_it_never_had() -> Result<()> {
    const OPTIMISTIC: &str = "task-mode: all\nshard-mode: optimistic";

    let merge = Merge::servers().await?;
    merge
        .at_source(&format!(
            "CREATE DATABASE s3; CREATE TABLE s3.t {TABLE}; INSERT INTO s3.t VALUES (3, 3, 7)"
        ))
        .await?;

    merge.start_task(OPTIMISTIC, "s1, s3", "").await?;
    merge.synced().await?;
    merge.ok("stop-task merge").await?;
    merge.start_task(OPTIMISTIC, "s1", "").await?;
    merge
        .at_source(
            "ALTER TABLE s1.t ADD c INT; ALTER TABLE s2.t ADD c INT; UPDATE s1.t SET c = 1; \
             UPDATE s2.t SET c = 2",
        )
        .await?;

    merge.target_has("SELECT SUM(c) FROM m.t", &["3"]).await?;
    merge.synced().await?;
    merge.ok("stop-task merge").await?;

    // A task with a full copy would demand a new copy, because the shard may have missed changes.
    merge.start_task("task-mode: incremental\nshard-mode: optimistic", "s1, s3", "").await?;
    merge.at_source("INSERT INTO s3.t VALUES (4, 4, 7)").await?;
    merge.target_has("SELECT COUNT(*) FROM m.t", &["4"]).await?;
    merge.at_source("ALTER TABLE s3.t ADD c INT; UPDATE s3.t SET c = id").await?;
    merge.target_has("SELECT c FROM m.t ORDER BY id", &["1", "2", "3", "4"]).await?;

    merge.synced().await
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_of_an_incremental_task_add_a_column_that_they_never_had() -> Result<()> {
    let merge = Merge::servers().await?;
    merge
        .0
        .at_target(&[
            "CREATE DATABASE m",
            &format!("CREATE TABLE m.t {TABLE}"),
            "ALTER TABLE m.t ADD c INT",
        ])
        .await?;

    merge
        .at_source(&format!(
            "CREATE DATABASE s3; CREATE TABLE s3.t {TABLE}; CREATE DATABASE s4; \
             CREATE TABLE s4.t {TABLE}"
        ))
        .await?;
    merge.alter("s2", "ADD c INT").await?;

    let start = rows(&merge.0.source, "SHOW MASTER STATUS").await?;
    let meta = format!(", meta: {{binlog-name: {}, binlog-pos: {}}}", start[0], start[1]);

    // `s4.t` is altered before the task starts, `s1.t` before its first row, and `s3.t` after it.
    merge.at_source("ALTER TABLE s4.t ADD c INT; INSERT INTO s4.t VALUES (3, 3, 3, 3)").await?;
    merge.start_task("task-mode: incremental\nshard-mode: optimistic", "s1, s3, s4", &meta).await?;
    merge.at_source("INSERT INTO s2.t VALUES (4, 4, 4, 4)").await?;
    merge.target_has("SELECT c FROM m.t ORDER BY id", &["3", "4"]).await?;
    merge.at_source("ALTER TABLE s1.t ADD c INT; INSERT INTO s1.t VALUES (5, 5, 5, 5)").await?;
    merge.target_has("SELECT c FROM m.t ORDER BY id", &["3", "4", "5"]).await?;

    merge
        .at_source(
            "INSERT INTO s3.t VALUES (6, 6, 6); ALTER TABLE s3.t ADD c INT; UPDATE s3.t SET c = 6",
        )
        .await?;
    merge.target_has("SELECT c FROM m.t ORDER BY id", &["3", "4", "5", "6"]).await?;

    merge.synced().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_creates_its_shards_after_another_has_altered_them_pessimistically() -> Result<()>
{
    Box::pin(late_shards_catch_up(PESSIMISTIC)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_creates_its_shards_after_another_has_altered_them_optimistically() -> Result<()> {
    Box::pin(late_shards_catch_up("task-mode: all\nshard-mode: optimistic")).await
}

/// The late shard `s2.notes` repeats its DDLs. The first row of `s2.tags` would not fit, so that
/// shard is copied.
async fn late_shards_catch_up(settings: &str) -> Result<()> {
    const CONSTRAINTS: &str = "SELECT constraint_type FROM information_schema.table_constraints \
                               WHERE table_schema = 'm' AND table_name = 'notes' ORDER BY 1";

    let merge = Merge::start(settings).await?;

    // This DDL shows that `s2` has reported its shards. Until then the lock would decide nothing.
    merge.at_source("ALTER TABLE s1.t CHANGE a z INT; ALTER TABLE s2.t CHANGE a z INT").await?;
    merge.target_has("SELECT z FROM m.t ORDER BY id", &["1", "2"]).await?;
    merge.synced().await?;
    merge.ok("pause-task merge -s s2").await?;
    merge.until("query-status merge -s s2", r#""Paused""#).await?;

    for n in ["1", "2"] {
        let script = "CREATE TABLE s#.notes (id INT PRIMARY KEY, t INT, old INT); \
                      INSERT INTO s#.notes VALUES (#1, #, 0); \
                      ALTER TABLE s#.notes ADD FOREIGN KEY (t) REFERENCES s#.t (id); \
                      INSERT INTO s#.notes VALUES (#2, #, 0); \
                      ALTER TABLE s#.notes DROP old; ALTER TABLE s#.notes ADD c INT DEFAULT 5; \
                      ALTER TABLE s#.notes ADD CHECK (id > 0); INSERT INTO s#.notes \
                      VALUES (#3, #, 6); \
                      CREATE TABLE s#.tags (id INT PRIMARY KEY, a INT); \
                      INSERT INTO s#.tags VALUES (#1, 7); \
                      ALTER TABLE s#.tags CHANGE a z INT; INSERT INTO s#.tags VALUES (#2, 8)";
        merge.at_source(&script.replace('#', n)).await?;
    }

    merge.target_has("SELECT c FROM m.notes ORDER BY id", &["5", "5", "6"]).await?;
    merge.target_has("SELECT z FROM m.tags ORDER BY id", &["7", "8"]).await?;

    merge.ok("resume-task merge -s s2").await?;
    merge.target_has("SELECT c FROM m.notes ORDER BY id", &["5", "5", "6", "5", "5", "6"]).await?;
    merge.target_has("SELECT z FROM m.tags ORDER BY id", &["7", "8", "7", "8"]).await?;
    merge.synced().await?;
    merge.target_has("SELECT * FROM m.notes WHERE id = 21", &["21", "2", "5"]).await?;
    merge.target_has(CONSTRAINTS, &["CHECK", "FOREIGN KEY", "PRIMARY KEY"]).await?;

    // The next switch waits for the shard that was late.
    merge.at_source("ALTER TABLE s1.notes CHANGE c d INT").await?;
    merge.until("shard-ddl-lock", "1 of 2").await?;
    merge.at_source("ALTER TABLE s2.notes CHANGE c d INT; UPDATE s2.notes SET d = 9").await?;
    merge.target_has("SELECT d FROM m.notes ORDER BY id", &["5", "5", "6", "9", "9", "9"]).await?;

    merge.synced().await
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_of_two_contradicting_ddls_runs_in_the_pessimistic_mode() -> Result<()> {
    let merge = Merge::start(PESSIMISTIC).await?;
    merge.alter("s1", "ADD price DOUBLE").await?;
    merge.alter("s2", "ADD price TEXT").await?;

    let lock = merge.until("shard-ddl-lock", "waits at another DDL").await?;
    says(&lock, &["price DOUBLE", "price TEXT"])?;
    ensure!(!lock["locks"][0]["missing"].to_string().contains("ALTER"), "{lock:#}");
    merge.target_has("SELECT * FROM m.t WHERE id = 1", &["1", "1", "7"]).await?;

    // The first shard is corrected in its source, and copied.
    merge.alter("s1", "MODIFY price TEXT").await?;
    merge.ok(&format!("{UNLOCK} --gone -s s1 -d s1 -t t")).await?;
    merge.at_source("UPDATE s1.t SET price = 'one'; UPDATE s2.t SET price = 'two'").await?;
    merge.target_has("SELECT price FROM m.t WHERE id = 2", &["two"]).await?;
    merge.ok("table copy merge s1.t").await?;
    merge.target_has("SELECT price FROM m.t ORDER BY id", &["one", "two"]).await
}

const ADD: &str = "ADD changed DATETIME DEFAULT CURRENT_TIMESTAMP";
const TIMES: &str = "SELECT CONCAT(YEAR(changed), ':', COUNT(*)) FROM m.t \
                     GROUP BY YEAR(changed) ORDER BY 1";

#[tokio::test(flavor = "multi_thread")]
async fn more_computed_values_are_repaired_than_one_repair_takes() -> Result<()> {
    let merge = Merge::servers().await?;
    merge.at_source("INSERT INTO s2.t SELECT seq, 1, 1 FROM s2.seq_100_to_10199").await?;
    merge.start_task("task-mode: all\nshard-mode: optimistic", "s1", "").await?;
    merge.synced().await?;
    let updated = merge.dmctl("validation update merge --budget=100%").await?;
    ensure!(updated["result"] == true, "{updated}");

    merge.at_source(&format!("SET timestamp = 1e9; ALTER TABLE s1.t {ADD}")).await?;
    merge.target_has(TIMES, &["2001:10102"]).await?;
    merge.at_source(&format!("SET timestamp = 1.1e9; ALTER TABLE s2.t {ADD}")).await?;

    // The repair takes some 200 batches, so the time limit applies to each 1,000 rows.
    for n_rows in (1_000..=10_000).step_by(1_000) {
        let is_reached =
            format!("SELECT COUNT(*) >= {n_rows} FROM m.t WHERE changed > '2004-01-01'");
        merge.target_has(&is_reached, &["1"]).await?;
    }
    merge.target_has(TIMES, &["2001:1", "2004:10101"]).await?;

    // The first comparison has stopped at its limit, so only another one can end the check.
    merge.synced().await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_shard_waits_at_a_computed_default_or_a_check() -> Result<()> {
    const CHECKS: &str = "SELECT constraint_name FROM information_schema.check_constraints \
                          WHERE constraint_schema = 'm'";

    let merge = Merge::servers().await?;
    merge.start_task("task-mode: all\nshard-mode: optimistic", "s1", "").await?;
    merge.synced().await?;

    merge
        .at_source(&format!(
            "SET timestamp = 1e9; ALTER TABLE s1.t {ADD}; \
             ALTER TABLE s1.t ADD CONSTRAINT positive CHECK (a > 0); \
             INSERT INTO s1.t (id, a) VALUES (3, 3)"
        ))
        .await?;
    merge.target_has(TIMES, &["2001:3"]).await?;
    merge.at_source("UPDATE s2.t SET a = -2 WHERE id = 2").await?;
    merge.target_has("SELECT a FROM m.t WHERE id = 2", &["-2"]).await?;

    merge.at_source(&format!("SET timestamp = 1.1e9; ALTER TABLE s2.t {ADD}")).await?;
    merge.target_has(TIMES, &["2001:2", "2004:1"]).await?;
    merge.until("shard-ddl-lock", "lacks the CHECK").await?;

    merge.at_source("UPDATE s2.t SET a = 2 WHERE id = 2").await?;
    merge.alter("s2", "ADD CONSTRAINT positive CHECK (a > 0)").await?;
    merge.target_has(CHECKS, &["positive"]).await?;

    merge.at_source("ALTER TABLE s1.t DROP CONSTRAINT positive; UPDATE s1.t SET a = -1").await?;
    merge.target_has("SELECT a FROM m.t WHERE id = 1", &["-1"]).await?;
    merge.alter("s2", "DROP CONSTRAINT positive").await?;
    merge.synced().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_file_of_the_original_dm_gets_every_row_and_loses_none() -> Result<()> {
    let merge = Merge::servers().await?;
    merge.at_source("INSERT INTO own.t VALUES (1)").await?;
    merge.start_task("task-mode: all\nshard-mode: optimistic", "s1, s3, own", "").await?;
    merge.synced().await?;

    // The new shard lacks a column, and is gone before a copy could begin.
    merge
        .at_source(
            "CREATE DATABASE s3; CREATE TABLE s3.t (id INT PRIMARY KEY, a INT); \
             INSERT INTO s3.t VALUES (3, 3)",
        )
        .await?;
    merge.target_has("SELECT id FROM m.t ORDER BY id", &["1", "2", "3"]).await?;
    merge
        .at_source(
            "DROP TABLE s3.t; TRUNCATE s1.t; TRUNCATE own.t; INSERT INTO own.t VALUES (2); \
             DROP TABLE own.t; CREATE TABLE own.t (id INT PRIMARY KEY); \
             INSERT INTO own.t VALUES (3); DROP DATABASE own; INSERT INTO s1.t VALUES (4, 4, 4)",
        )
        .await?;

    merge.target_has("SELECT id FROM m.t ORDER BY id", &["1", "2", "3", "4"]).await?;
    merge.synced().await?;
    merge.target_has("SELECT id FROM own.t ORDER BY id", &["1", "2", "3"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_is_rebuilt_in_safe_mode_as_in_the_original_dm() -> Result<()> {
    let merge = Merge::servers().await?;
    let settings = "task-mode: all\nshard-mode: optimistic\nsyncers: {safe: {safe-mode: true}}";
    merge.start_task(settings, "s1", ", syncer-config-name: safe").await?;
    merge.synced().await?;

    merge
        .at_source(&format!(
            "DROP TABLE s1.t; CREATE TABLE s1.t {TABLE}; INSERT INTO s1.t VALUES (1, 5, 5)"
        ))
        .await?;
    merge.target_has("SELECT a FROM m.t ORDER BY id", &["5", "2"]).await?;
    merge.synced().await
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_rows_of_a_candidate_block_the_cutover() -> Result<()> {
    const OPTIMISTIC: &str = "task-mode: all\nshard-mode: optimistic";
    const CHECKLIST: &str = "cutover merge --dry-run --quiet-time 200ms";

    let merge = Merge::servers().await?;
    let databases = "s1, s3, s4, s5";
    merge.start_task(&format!("{OPTIMISTIC}\ndeparted-shards: keep"), databases, "").await?;
    merge.synced().await?;

    // None of them fits, so all stay candidates. `s4.t` never has a row.
    for name in ["s3", "s4", "s5"] {
        let create = format!("CREATE DATABASE {name}; CREATE TABLE {name}.t (id INT PRIMARY KEY)");
        merge.at_source(&create).await?;
    }
    merge.at_source("INSERT INTO s3.t VALUES (3); INSERT INTO s5.t VALUES (5)").await?;
    merge.until("query-status merge -s s1", "the new shard `s5`.`t`").await?;
    merge.at_source("DROP TABLE s3.t; DROP DATABASE s4; INSERT INTO s1.t VALUES (6, 6, 6)").await?;
    merge.until("query-status merge -s s1", "`s3`.`t` may lack rows").await?;
    merge.target_has("SELECT id FROM m.t ORDER BY id", &["1", "2", "6"]).await?;

    merge
        .ok(&format!("config task update {}", merge.task_file(OPTIMISTIC, databases, "")?))
        .await?;
    merge.alter("s5", "ADD a INT, ADD b INT").await?;
    merge.target_has("SELECT id FROM m.t ORDER BY id", &["1", "2", "5", "6"]).await?;
    merge.synced().await?;

    let report = merge.until(CHECKLIST, "63289").await?;
    says(&report, &["before they were copied: `s3`.`t` in source s1"])?;
    ensure!(!report.to_string().contains("`s4`"), "{report:#}");
    Ok(())
}

impl Merge {
    async fn servers() -> Result<Self> {
        let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
        let merge = Self(Box::pin(Fixture::start(ServerKind::MariaDb, options)).await?);
        for n in 1..=2 {
            merge.0.create_source(&format!("s{n}")).await?;
            merge.at_source(&format!("CREATE DATABASE s{n}; CREATE TABLE s{n}.t {TABLE}")).await?;
            merge.at_source(&format!("INSERT INTO s{n}.t VALUES ({n}, {n}, 7)")).await?;
        }

        merge.at_source("CREATE DATABASE own; CREATE TABLE own.t (id INT PRIMARY KEY)").await?;
        Ok(merge)
    }

    async fn start(settings: &str) -> Result<Self> {
        let merge = Self::servers().await?;
        merge.start_task(settings, "s1, own", "").await?;
        merge.synced().await?;
        Ok(merge)
    }

    async fn start_task(&self, settings: &str, databases: &str, instance: &str) -> Result<()> {
        let answer = self
            .0
            .dmctl()
            .json(&["start-task", &self.task_file(settings, databases, instance)?])
            .await?;
        ensure!(answer["result"] == true, "{answer}");

        Ok(())
    }

    /// `databases` is the allow list of `s1`, and `instance` has more keys for both sources.
    fn task_file(&self, settings: &str, databases: &str, instance: &str) -> Result<String> {
        let [one, two] = ["s1", "s2"].map(|id| {
            format!(
                "{{source-id: {id}, block-allow-list: {id}, route-rules: [m], \
                 syncer-thread: 2{instance}}}"
            )
        });

        let text = format!(
            "name: merge\n{settings}\n\
             target-database: {{host: 127.0.0.1, port: {}, user: dm, password: dm}}\n\
             routes: {{m: {{schema-pattern: 's?', target-schema: m}}}}\n\
             mysql-instances: [{one}, {two}]\n\
             block-allow-list: {{s1: {{do-dbs: [{databases}]}}, s2: {{do-dbs: [s2]}}}}\n",
            self.0.target.port()
        );

        self.0.file("merge.yaml", &text)
    }

    async fn at_source(&self, script: &str) -> Result<()> {
        self.0.at_source(&script.split("; ").collect::<Vec<_>>()).await
    }

    /// Returns the binlog position of the statement.
    async fn alter(&self, source: &str, clauses: &str) -> Result<String> {
        let at = rows(&self.0.source, "SHOW MASTER STATUS").await?;
        self.at_source(&format!("ALTER TABLE {source}.t {clauses}")).await?;

        let events =
            rows(&self.0.source, &format!("SHOW BINLOG EVENTS IN '{}' FROM {}", at[0], at[1]))
                .await?;
        let event = events.chunks(6).find(|event| event[2] == "Query").context("find the event")?;

        Ok(format!("{}:{}", event[0], event[1]))
    }

    /// Alters both shards, and waits until the target's refusal has paused `s1`. Returns both
    /// binlog positions.
    async fn pause_at(&self, clauses: &str) -> Result<[String; 2]> {
        let positions = [self.alter("s1", clauses).await?, self.alter("s2", clauses).await?];
        let status = self.until("query-status merge -s s1", r#""ErrCode":60832"#).await?;
        ensure!(status.to_string().matches("startLocation").count() == 1, "{status:#}");
        says(&status, &["Paused"]).map(|()| positions)
    }

    async fn dmctl(&self, line: &str) -> Result<Value> {
        self.0.dmctl().json(&line.split(' ').collect::<Vec<_>>()).await
    }

    async fn ok(&self, line: &str) -> Result<Value> {
        self.0.dmctl().ok(&line.split(' ').collect::<Vec<_>>()).await
    }

    /// Repeats the command until its answer contains `part`.
    async fn until(&self, line: &str, part: &str) -> Result<Value> {
        wait::until(line, SOON, || async {
            let answer = self.dmctl(line).await?;
            says(&answer, &[part]).map(|()| Some(answer))
        })
        .await
    }

    /// The subtask of `s1` in the HTTP API.
    async fn http_status(&self) -> Result<Value> {
        let answer =
            http::get_within(SOON, &self.0.cluster.master_addrs()[0], "/api/v1/tasks/merge/status")
                .await?;
        Ok(serde_json::from_str::<Value>(&answer.body)?["data"][0].take())
    }

    /// The highest sample of one of the worker's metrics.
    async fn metric(&self, name: &str) -> Result<f64> {
        let text = scrape(&self.0.cluster.worker_addr("worker1")?).await?;
        let samples =
            text.lines().filter_map(|it| it.strip_prefix(name)?.rsplit(' ').next()?.parse().ok());
        Ok(samples.fold(0.0, f64::max))
    }

    async fn synced(&self) -> Result<()> {
        for source in ["s1", "s2"] {
            self.until(&format!("query-status merge -s {source}"), r#""synced":true"#).await?;
        }
        self.until("shard-ddl-lock", "no DDL lock exists").await.map(drop)
    }

    async fn target_has(&self, sql: &str, wanted: &[&str]) -> Result<()> {
        wait::until(sql, SOON, || async {
            let found = rows(&self.0.target, sql).await?;
            ensure!(
                found == wanted,
                "{found:?} instead of {wanted:?}: {}",
                self.dmctl("query-status merge").await?
            );
            Ok(Some(()))
        })
        .await
    }
}
