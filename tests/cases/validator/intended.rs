//! Differences that the task or an operator intends.

use anyhow::{Result, ensure};
use dm_store::validation::Selection;
use dm_tests::{Version, subtask::LIMIT, wait};
use dm_validation::record::DifferenceState;

use crate::validator::fixture::{FULL, Records, pair, script};

const RULES: &str = "
routes:
  a: {schema-pattern: app, table-pattern: 'a_*', target-schema: app, target-table: a}
  b: {schema-pattern: app, table-pattern: 'b_*', target-schema: app, target-table: b}
filters:
  f: {schema-pattern: app, table-pattern: 'f_*', events: [truncate table, drop table, \
      drop table partition], action: Ignore}";

async fn kept_rows(target: Version, validator: &str) -> Result<()> {
    let mut pair = pair(Version::MARIADB_10_11, target, validator).await?;
    pair.instance += ", route-rules: [a, b], filter-rules: [f]";
    pair.sections += RULES;

    for (id, table) in
        ["a_1", "a_2", "b_1", "b_2", "f_dropped", "f_renamed", "f_idle", "plain", "f_gone"]
            .iter()
            .enumerate()
    {
        script(&pair.source, &format!("CREATE TABLE {table} (id INT PRIMARY KEY) SELECT {id} id"))
            .await?;
    }

    let tables = "CREATE TABLE f_keyless SELECT 1 id; CREATE TABLE f_parts (id INT PRIMARY KEY) \
            PARTITION BY RANGE (id)
        (PARTITION p VALUES LESS THAN (5), PARTITION q VALUES LESS THAN (9)) SELECT 1 id";
    script(&pair.source, tables).await?;

    let run = pair.begin().await?;
    let records = Records::of(&pair)?;
    records.run_pass().await?;

    let ddls = "TRUNCATE a_2; DROP TABLE b_2; DROP TABLE f_dropped, f_gone; \
            CREATE TABLE f_dropped (id INT PRIMARY KEY);
        TRUNCATE f_renamed; RENAME TABLE f_renamed TO moved; TRUNCATE f_keyless; \
            INSERT INTO f_keyless VALUES (1);
        ALTER TABLE f_parts DROP PARTITION p; TRUNCATE plain; RENAME TABLE plain TO emptied";
    script(&pair.source, ddls).await?;
    pair.settle(&run).await?;

    script(
        &pair.target,
        "INSERT INTO f_idle VALUES (99); INSERT INTO emptied VALUES (99); \
         DELETE FROM a WHERE id = 0",
    )
    .await?;
    records.run_pass().await?;
    records.expect(&["a_1 Missing id=0", "emptied Extra id=99", "f_idle Extra id=99"]).await?;

    // Each of these tables has lost its one row. `f_keyless` has got an equal one since.
    let mut store = records.store().await?;
    let ids = [records.0.id.clone()];
    let leftovers = store.membership().leftovers(&ids).await?;
    let counts: Vec<_> =
        leftovers.iter().map(|it| (it.omissions.target.table.as_str(), it.n_rows)).collect();
    let tables = ["a", "b", "f_dropped", "f_gone", "f_keyless", "f_parts", "moved"];
    ensure!(counts == tables.map(|table| (table, Some(1))), "{counts:?}");

    for table in &leftovers {
        store.membership().request_sweep(&records.0, &table.omissions.target).await?;
    }
    let sizes = tables.map(|table| format!("(SELECT COUNT(*) FROM app.{table})")).join(", ");
    wait::until("the deletion", LIMIT, || async {
        let sizes = pair.target.text(&format!("SELECT CONCAT({sizes})")).await?;
        ensure!(
            sizes == "0100100",
            "{sizes}: {:?}",
            records.store().await?.membership().departures(&records.0).await?
        );
        Ok(Some(()))
    })
    .await?;

    // A TRUNCATE that leaves no row excuses no later one, and neither does a finished sweep.
    script(&pair.source, "TRUNCATE f_dropped").await?;
    pair.settle(&run).await?;
    records.run_pass().await?;
    script(&pair.target, "INSERT INTO b VALUES (98); INSERT INTO f_dropped VALUES (98)").await?;
    records.run_pass().await?;
    records
        .expect(&[
            "a_1 Missing id=0",
            "b_1 Extra id=98",
            "emptied Extra id=99",
            "f_dropped Extra id=98",
            "f_idle Extra id=99",
        ])
        .await?;

    run.drain().await
}

#[tokio::test]
async fn rows_kept_after_a_ddl_are_not_extra_in_mariadb() -> Result<()> {
    kept_rows(Version::MARIADB_10_11, FULL).await
}

/// In this mode the validator does not see the DDL.
#[tokio::test]
async fn rows_kept_after_a_ddl_are_not_extra_in_mysql_in_mode_once() -> Result<()> {
    kept_rows(Version::MYSQL_8_4, "mode: once, budget: 100%").await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn rows_kept_after_a_ddl_are_not_extra_in_tidb() -> Result<()> {
    kept_rows(Version::TIDB, FULL).await
}

async fn new_damage_to_an_ignored_row(target: Version) -> Result<()> {
    let pair = pair(Version::MARIADB_10_11, target, FULL).await?;
    script(
        &pair.source,
        "CREATE TABLE t (id INT PRIMARY KEY) SELECT seq id, 0 a, 0 b FROM seq_1_to_3",
    )
    .await?;

    let run = pair.begin().await?;
    let records = Records::of(&pair)?;
    script(&pair.target, "UPDATE t SET a = 1").await?;
    records.run_pass().await?;
    records.store().await?.mark(Selection::default(), DifferenceState::Ignored, "").await?;
    script(&pair.target, "UPDATE t SET a = 2 WHERE id = 2; UPDATE t SET b = 1 WHERE id = 3")
        .await?;
    records.run_pass().await?;

    let expected = [
        "t Changed id=1 a ignored",
        "t Changed id=2 a",
        "t Changed id=2 a ignored",
        "t Changed id=3 a b",
        "t Changed id=3 a ignored",
    ];
    records.expect(&expected).await?;

    run.drain().await
}

#[tokio::test]
async fn new_damage_to_an_ignored_row_is_reported() -> Result<()> {
    new_damage_to_an_ignored_row(Version::MARIADB_10_11).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn new_damage_to_an_ignored_row_is_reported_in_tidb() -> Result<()> {
    new_damage_to_an_ignored_row(Version::TIDB).await
}
