//! myloader loads the dump of a busy source, and an incremental task continues at the position in
//! `metadata`.

use std::fs;

use anyhow::{Context, Result, ensure};
use dm_tests::{
    config_text, contents,
    server::{Server, ServerOptions, Version},
    wait,
    writer::Writer,
};
use mysql_async::prelude::Queryable;

use crate::dump::fixture::{Fixture, LIMIT};

const TABLES: [&str; 5] = [
    "CREATE TABLE shop.`a.b/c` (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, f FLOAT, \
     d DOUBLE, n DECIMAL(30,10), g INT AS (LENGTH(s)) STORED, s TEXT, b BLOB, bits BIT(9), \
     e ENUM('2','1','é'), blank ENUM('','x'), m SET('a','b'), ts TIMESTAMP(6) NULL, dt DATETIME, \
     y YEAR, j JSON)",
    r#"INSERT INTO shop.`a.b/c` (id, f, d, n, s, b, bits, e, blank, m, ts, dt, y, j) VALUES
       (0, 1.2345678, 1e308, -0.0000000001, 'it\'s;\n\\ "😀"\0\r\Z', x'00ff275c3b0a', 257, '1', 1, 'a,b',
        '2024-10-27 00:30:00.5', '0000-00-00', 0, '{"k": "ä\\n"}'),
       (5, NULL, NULL, NULL, '', '', 0, 'é', 'x', '', NULL, NULL, 2155, NULL)"#,
    "CREATE TABLE shop.keyless (v INT)",
    "CREATE TABLE shop.no_rows (id INT PRIMARY KEY)",
    "CREATE VIEW shop.left_out AS SELECT 1",
];

const NOT_IN_TIDB: [&str; 2] = [
    "CREATE TABLE shop.charsets (l VARCHAR(9) CHARSET latin1, u CHAR(9) CHARSET utf16, \
     c CHAR(9) CHARSET cp932, p POINT)",
    "INSERT INTO shop.charsets VALUES ('äß€', '😀', x'8790', POINT(1, 2)), ('', 'a', '表', NULL)",
];

#[tokio::test(flavor = "multi_thread")]
async fn of_mariadb_with_gzip() -> Result<()> {
    round_trip(Version::MARIADB_10_11, Version::MARIADB_10_11, "gzip", ".sql.gz").await
}

#[tokio::test(flavor = "multi_thread")]
async fn of_mysql() -> Result<()> {
    round_trip(Version::MYSQL_8_4, Version::MYSQL_8_4, "no-compression", ".sql").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn of_mysql_on_its_own_tidb() -> Result<()> {
    round_trip(Version::MYSQL_8_4, Version::TIDB, "no-compression", ".sql").await
}

async fn round_trip(from: Version, to: Version, compression: &str, extension: &str) -> Result<()> {
    let fixture = Fixture::start(from, 1).await?;
    fixture.source.execute(&TABLES).await?;
    if to != Version::TIDB {
        fixture.source.execute(&NOT_IN_TIDB).await?;
    }

    let mut conn = fixture.source.session().await?;

    // In a table without a key, a position that is off by one transaction loses or doubles a row.
    let writer = Writer::spawn(|control| async move {
        while !control.is_stopped() {
            conn.query_drop("INSERT INTO shop.keyless SELECT SLEEP(0.005)").await?;
            control.count_change();
        }
        Ok(())
    });

    writer.go_on(5).await?;
    fixture
        .start_dump("out", &format!("extra-args: '-F 2KiB -s 1024 --compress {compression}'"))
        .await?;
    let status = fixture.wait_stage("Finished").await?["subTaskStatus"][0].take();
    ensure!(status["unit"] == "Dump" && status["load"]["progress"] == "100.00 %", "{status}");

    writer.go_on(5).await?;
    writer.stop().await?;
    let names = fs::read_dir(fixture.out())?
        .flatten()
        .map(|entry| entry.file_name().to_string_lossy().into_owned());
    ensure!(
        names.filter(|name| name.starts_with("shop.t.0") && name.ends_with(extension)).count() > 2
    );

    let target = fixture.myloader(to).await?;
    let metadata = fs::read_to_string(fixture.out().join("metadata"))?;
    let field = |key: &'static str| {
        metadata.lines().find_map(|line| line.trim().strip_prefix(key)).context(key)
    };

    let file = field("Log: ")?;
    let offset = field("Pos: ")?;
    let gtid = field("GTID:")?;
    ensure!(status["load"]["metaBinlog"] == format!("({file}, {offset})"), "{status}");

    let head = config_text::task_head("sync", "incremental", &config_text::database(target.port()));
    let meta =
        format!("meta: {{binlog-name: {file}, binlog-pos: {offset}, binlog-gtid: '{gtid}'}}");
    fixture.start_task(&head, &meta).await?;
    fixture.source.execute(&["INSERT INTO shop.keyless VALUES (1)"]).await?;

    let same =
        || async { contents::same((&fixture.source, "shop"), (&target, "shop")).await.map(Some) };
    wait::until("equal rows", LIMIT, same).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_dump_reads_every_row_once() -> Result<()> {
    let fixture = Fixture::start(Version::MARIADB_10_11, 1).await?;
    fixture
        .source
        .execute_as_root(&["SET GLOBAL log_output = 'TABLE', GLOBAL general_log = 1"])
        .await?;

    fixture
        .start_task(
            "name: dump\ntask-mode: dump\nthrottle: {copy-rows-per-second: 400}\n",
            "loader: {dir: out}",
        )
        .await?;
    fixture.wait_stage("Finished").await?;

    let pages =
        "SELECT COUNT(*) FROM mysql.general_log WHERE argument LIKE 'SELECT `id`,`v`% LIMIT %'";
    ensure!(fixture.source.root().await?.query_first::<u64, _>(pages).await? > Some(2));

    contents::same(
        (&fixture.source, "shop"),
        (&fixture.myloader(Version::MARIADB_10_11).await?, "shop"),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_table_is_left_out_for_its_name_unless_that_is_accepted() -> Result<()> {
    let fixture = Fixture::start(Version::MARIADB_10_11, 1).await?;
    let tables = ["CREATE TABLE shop._t_old LIKE shop.t", "CREATE TABLE shop._u_old LIKE shop.t"];
    fixture.source.execute(&tables).await?;
    let dmctl = fixture.cluster.dmctl();
    let dir = "loader: {dir: out}";

    fixture.start_task("name: dump\ntask-mode: dump\n", dir).await?;
    let status = fixture.wait_stage("Paused").await?.to_string();
    ensure!(status.contains("left out: `shop`.`_t_old`\""), "{status}");
    dmctl.ok(&["stop-task", "dump"]).await?;

    fixture.start_task("name: dump\ntask-mode: dump\nonline-ddl: false\n", dir).await?;
    fixture.wait_stage("Finished").await?;
    dmctl.ok(&["stop-task", "dump"]).await?;

    // A load has only the dump to decide by.
    let target = Server::start(Version::MARIADB_10_11, ServerOptions::default()).await?;
    let head = config_text::task_head("dump", "load", &config_text::database(target.port()));
    let refusal = fixture.start_task(&head, dir).await.err().context("the load has started")?;
    ensure!(refusal.to_string().contains("left out: `shop`.`_t_old`"), "{refusal}");

    fixture.start_task(&format!("{head}ignore-checking-items: [online_ddl]\n"), dir).await?;
    fixture.wait_stage("Finished").await?;
    ensure!(contents::tables(&target, "shop").await? == ["_u_old", "t"]);
    Ok(())
}
