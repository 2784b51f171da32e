//! The trailing copy in DM's format. No real DM runs here (see `real_dm.rs`): the tests write what
//! DM would write.

use anyhow::{Result, ensure};
use dm_tests::{contents, pair::end_of_log, wait};
use mysql_async::prelude::Queryable;

use crate::cluster::fixture::{Fixture, SOON, refused, rows, says};

/// Starts a task, and waits until it replicates. Returns its file.
async fn start(fixture: &Fixture, name: &str) -> Result<String> {
    fixture.make_rows(name, 3).await?;
    let text = fixture
        .task(name, "all", &["src"], name)
        .replace("batch: 100", "checkpoint-flush-interval: 1");
    let file = fixture.file(&format!("{name}.yaml"), &text)?;
    fixture.dmctl().ok(&["start-task", &file]).await?;
    until_copied(fixture, name).await?;

    Ok(file)
}

/// Waits until the copy is at the end of the source's binlog. It has no exit point, because the
/// task runs.
async fn until_copied(fixture: &Fixture, name: &str) -> Result<()> {
    let wanted = [end_of_log(&fixture.source).await?.position.offset.to_string(), String::new()];
    let sql = format!(
        "SELECT binlog_pos, exit_safe_binlog_name FROM dm_meta.{name}_syncer_checkpoint \
         WHERE is_global"
    );

    wait::until("the trailing copy", SOON, || async {
        Ok((rows(&fixture.target, &sql).await? == wanted).then_some(()))
    })
    .await
}

async fn write_as_dm(fixture: &Fixture, name: &str, more: &str) -> Result<()> {
    fixture
        .at_target(&[&format!(
            "UPDATE dm_meta.{name}_syncer_checkpoint SET table_info = 'null', \
             update_time = NOW() - INTERVAL 1 HOUR{more} WHERE is_global"
        )])
        .await
}

/// The copy alone is enough to go on. Neither server has the table definition of the next rows any
/// more.
#[tokio::test(flavor = "multi_thread")]
async fn to_the_original_dm_and_here_again() -> Result<()> {
    let fixture = &super::start(dm_tests::ServerKind::MySql).await?;
    let task = start(fixture, "back").await?;
    let dmctl = fixture.dmctl();

    fixture
        .at_source(&[
            "ALTER TABLE back.t ADD w VARCHAR(64) AFTER id",
            "CREATE TABLE back.gone (id INT)",
        ])
        .await?;
    until_copied(fixture, "back").await?;

    fixture.at_source(&["DROP TABLE back.gone", "INSERT INTO back.t VALUES (4, 'w', 'v')"]).await?;
    fixture.same_rows("back").await?;
    dmctl.ok(&["stop-task", "back"]).await?;

    let end = end_of_log(&fixture.source).await?;
    let end = format!(
        "{} {} {}",
        end.position.file,
        end.position.offset,
        end.gtid.map(|set| set.to_string()).unwrap_or_default()
    );

    let global = "SELECT CONCAT_WS(' ', binlog_name, binlog_pos, binlog_gtid), CONCAT_WS(' ', \
                  exit_safe_binlog_name, exit_safe_binlog_pos, exit_safe_binlog_gtid) \
                  FROM dm_meta.back_syncer_checkpoint WHERE is_global";
    let global = rows(&fixture.target, global).await?;
    ensure!(global == [end.as_str(); 2], "{global:?}, and the source is at {end}");

    let tables = "SELECT JSON_EXTRACT(table_info, '$.cols[*].name.O') \
                  FROM dm_meta.back_syncer_checkpoint WHERE NOT is_global";
    let tables = rows(&fixture.target, tables).await?;
    ensure!(tables == [r#"["id", "w", "v"]"#], "{tables:?}");

    let moved = "ALTER TABLE back.t MODIFY w VARCHAR(64) AFTER v";
    fixture
        .at_source(&[
            "INSERT INTO back.t VALUES (5, 'w', 'v')",
            moved,
            "INSERT INTO back.t VALUES (6, 'v', 'w')",
        ])
        .await?;
    fixture.at_target(&[moved]).await?;

    write_as_dm(fixture, "back", "").await?;
    says(
        &dmctl.ok(&["start-task", &task]).await?["msg"],
        &["of 1 tables", "No change is repeated"],
    )?;
    until_copied(fixture, "back").await?;
    contents::same((&fixture.source, "back"), (&fixture.target, "back")).await?;

    dmctl.ok(&["stop-task", "back"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn dm_runs_at_the_same_time() -> Result<()> {
    let fixture = &super::start(dm_tests::ServerKind::MySql).await?;
    let task = start(fixture, "twice").await?;
    let dmctl = fixture.dmctl();
    write_as_dm(fixture, "twice", ", binlog_pos = 4, binlog_gtid = ''").await?;
    says(&fixture.wait_error("twice").await?, &["60560"])?;
    dmctl.ok(&["stop-task", "twice"]).await?;
    refused(&dmctl.json(&["start-task", &task]).await?, 60565)?;

    let slow = fixture.file(
        "slow.yaml",
        &std::fs::read_to_string(&task)?.replace("interval: 1", "interval: 3600"),
    )?;
    says(&dmctl.json(&["start-task", &slow]).await?["msg"], &["60560", "seems to run"])?;
    dmctl.ok(&["start-task", "--remove-meta", &task]).await?;
    until_copied(fixture, "twice").await?;

    dmctl.ok(&["stop-task", "twice"]).await.map(drop)
}

/// With such an interval, only the start itself can remove the exit point.
#[tokio::test(flavor = "multi_thread")]
async fn no_row_follows_an_exit_point() -> Result<()> {
    let fixture = &super::start(dm_tests::ServerKind::MySql).await?;
    let task = start(fixture, "ended").await?;
    let dmctl = fixture.dmctl();
    let n_exit_points = "SELECT COUNT(*) FROM dm_meta.ended_syncer_checkpoint \
                         WHERE is_global AND exit_safe_binlog_name <> ''";
    dmctl.ok(&["stop-task", "ended"]).await?;
    ensure!(fixture.target.number(n_exit_points).await? == 1);

    let slow = std::fs::read_to_string(&task)?.replace("interval: 1", "interval: 3600");
    dmctl.ok(&["start-task", &fixture.file("slow.yaml", &slow)?]).await?;
    fixture.add_rows("ended", 10, 1).await?;
    fixture.same_rows("ended").await?;
    ensure!(fixture.target.number(n_exit_points).await? == 0);

    dmctl.ok(&["stop-task", "ended"]).await.map(drop)
}

/// DM changes its checkpoint after the start has read it, and before the worker does.
#[tokio::test(flavor = "multi_thread")]
async fn dm_goes_on_before_the_worker_does() -> Result<()> {
    let fixture = &super::start(dm_tests::ServerKind::MySql).await?;
    let task = start(fixture, "first").await?;
    let dmctl = fixture.dmctl();
    dmctl.ok(&["stop-task", "first"]).await?;
    write_as_dm(fixture, "first", "").await?;
    fixture.add_rows("first", 10, 1).await?;

    let resumed = "CREATE TRIGGER dm_meta.resumed AFTER INSERT ON dm_meta.dm_task_fact \
                   FOR EACH ROW UPDATE dm_meta.first_syncer_checkpoint \
                   SET exit_safe_binlog_name = '', exit_safe_binlog_gtid = ''";
    fixture.target.execute_as_root(&[resumed]).await?;
    dmctl.json(&["start-task", &task]).await?;

    let error = fixture.wait_error("first").await;
    fixture.target.execute_as_root(&["DROP TRIGGER dm_meta.resumed"]).await?;
    says(&error?, &["60560"])?;
    ensure!(fixture.count_at_target("first").await? == 3);
    ensure!(
        fixture
            .target
            .text("SELECT table_info FROM dm_meta.first_syncer_checkpoint WHERE is_global")
            .await?
            == "null"
    );

    dmctl.ok(&["stop-task", "first"]).await?;
    fixture.at_target(&["DROP TABLE dm_meta.first_syncer_checkpoint"]).await?;
    refused(&dmctl.json(&["start-task", &task]).await?, 60565)?;

    dmctl.ok(&["start-task", "--remove-meta", &task]).await?;
    fixture.same_rows("first").await?;
    dmctl.ok(&["stop-task", "first"]).await.map(drop)
}

/// DM has written rows and swapped two tables after its checkpoint.
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_dm_by_gtid() -> Result<()> {
    let fixture = &super::start(dm_tests::ServerKind::MySql).await?;
    let task = start(fixture, "killed").await?;
    let dmctl = fixture.dmctl();
    dmctl.ok(&["stop-task", "killed"]).await?;

    let changes = [
        "CREATE TABLE killed.u LIKE killed.t",
        "RENAME TABLE killed.t TO killed.x, killed.u TO killed.t, killed.x TO killed.u",
        "INSERT INTO killed.t VALUES (7, 'a'), (8, 'b')",
        "UPDATE killed.t SET id = 9 WHERE id = 7",
    ];
    fixture.at_source(&changes).await?;
    fixture.at_target(&changes).await?;

    write_as_dm(fixture, "killed", ", exit_safe_binlog_name = '', exit_safe_binlog_gtid = ''")
        .await?;
    says(&dmctl.json(&["start-task", &task]).await?["msg"], &["STILL RUNS", "safe mode"])?;
    says(&fixture.wait_error("killed").await?, &["60561", "RENAME"])?;
    dmctl.ok(&["binlog", "skip", "killed"]).await?;
    until_copied(fixture, "killed").await?;

    contents::same((&fixture.source, "killed"), (&fixture.target, "killed")).await?;
    ensure!(fixture.target.number("SELECT COUNT(replay) FROM dm_meta.dm_task_fact").await? == 0);
    dmctl.ok(&["stop-task", "killed"]).await.map(drop)
}

/// Waits until the task has caught up, pauses it, and makes the check of the page "Coming from DM".
/// Then it resumes the task.
async fn may_go_back(fixture: &Fixture, name: &str, row: u32) -> Result<bool> {
    fixture.add_rows(name, row, 1).await?;
    let arrived = format!("SELECT COUNT(*) FROM {name}.t WHERE id = {row}");
    wait::until("the last row", SOON, || async {
        Ok((fixture.target.number(&arrived).await? == 1).then_some(()))
    })
    .await?;

    fixture.dmctl().ok(&["pause-task", name]).await?;
    let sql = format!(
        "SELECT exit_safe_binlog_pos = binlog_pos FROM dm_meta.{name}_syncer_checkpoint \
         WHERE is_global"
    );
    let is_exact = fixture.target.number(&sql).await? == 1;
    fixture.dmctl().ok(&["resume-task", name]).await?;

    Ok(is_exact)
}

/// DM would not read the rows of a prepared XA transaction again, nor the ALTER of a ghost table.
#[tokio::test(flavor = "multi_thread")]
async fn to_the_original_dm_with_changes_that_wait() -> Result<()> {
    let fixture = &super::start(dm_tests::ServerKind::MySql).await?;
    start(fixture, "waits").await?;

    let position = "SELECT binlog_pos FROM dm_meta.waits_syncer_checkpoint WHERE is_global";
    let before = fixture.target.number(position).await?;
    let mut xa = fixture.source.connect().await?;
    for sql in
        ["XA START 'w'", "INSERT INTO waits.t VALUES (10, 'xa')", "XA END 'w'", "XA PREPARE 'w'"]
    {
        xa.query_drop(sql).await?;
    }

    ensure!(!may_go_back(fixture, "waits", 11).await?, "an XA transaction is undecided");
    ensure!(
        fixture.target.number(position).await? == before,
        "the copy has passed the prepared rows"
    );

    xa.query_drop("XA COMMIT 'w'").await?;
    ensure!(may_go_back(fixture, "waits", 12).await?, "the XA transaction is committed");

    let ghost =
        ["CREATE TABLE waits._t_gho LIKE waits.t", "ALTER TABLE waits._t_gho ADD INDEX (v)"];
    fixture.at_source(&ghost).await?;
    ensure!(!may_go_back(fixture, "waits", 13).await?, "the ALTER is only saved");

    fixture.at_source(&["DROP TABLE waits._t_gho"]).await?;
    ensure!(may_go_back(fixture, "waits", 14).await?, "the tool has given up");

    fixture.at_source(&ghost).await?;
    fixture.at_source(&["RENAME TABLE waits.t TO waits._t_del, waits._t_gho TO waits.t"]).await?;
    ensure!(may_go_back(fixture, "waits", 15).await?, "only the trash table is left");

    fixture.dmctl().ok(&["stop-task", "waits"]).await.map(drop)
}

/// DM went by position and has collected only the last GTID. The source file has `enable-gtid` now.
#[tokio::test(flavor = "multi_thread")]
async fn incomplete_gtids_of_dm() -> Result<()> {
    let fixture = &super::start(dm_tests::ServerKind::MySql).await?;
    let task = start(fixture, "partial").await?;
    let dmctl = fixture.dmctl();
    dmctl.ok(&["stop-task", "partial"]).await?;

    let last =
        "CONCAT(SUBSTRING_INDEX(binlog_gtid, ':', 1), ':', SUBSTRING_INDEX(binlog_gtid, '-', -1))";
    write_as_dm(fixture, "partial", &format!(", binlog_gtid = {last}")).await?;
    let answer = dmctl.json(&["start-task", &task]).await?;
    refused(&answer, 60566)?;
    says(&answer, &["lacks transactions", "operate-source update"])?;

    let by_position = fixture.file(
        "partial-source.yaml",
        &fixture.source_text("src").replace("gtid: true", "gtid: false"),
    )?;
    dmctl.ok(&["operate-source", "update", &by_position]).await?;
    dmctl.ok(&["start-task", &task]).await?;
    let server = "SELECT MAX(source_uuid) FROM dm_meta.dm_applier_progress WHERE task = 'partial'";
    ensure!(
        fixture.target.text(server).await? == fixture.source.text("SELECT @@server_uuid").await?
    );

    dmctl
        .ok(&[
            "operate-source",
            "update",
            &fixture.file("partial-source.yaml", &fixture.source_text("src"))?,
        ])
        .await?;
    fixture.add_rows("partial", 10, 1).await?;
    fixture.same_rows("partial").await?;
    super::updates::until_all_gtids(&fixture.source, &fixture.target, "partial", "src").await?;

    dmctl.ok(&["stop-task", "partial"]).await.map(drop)
}

/// Somebody writes to a replica that is the source, before DM's checkpoint and after it.
#[tokio::test(flavor = "multi_thread")]
async fn sequence_numbers_that_go_back() -> Result<()> {
    let fixture = &super::start_without_source(dm_tests::ServerKind::MariaDb).await?;
    let write = async |server: u32, number: u32, sql: &str| {
        fixture
            .source
            .execute_as_root(&[
                &format!("SET SESSION server_id = {server}, gtid_seq_no = {number}"),
                sql,
            ])
            .await
    };

    fixture.source.execute_as_root(&["SET GLOBAL gtid_strict_mode = OFF"]).await?;
    fixture.create_source("src").await?;

    let task = start(fixture, "low").await?;
    let dmctl = fixture.dmctl();
    write(77, 900_000, "CREATE TABLE low.keyless (v INT)").await?;
    until_copied(fixture, "low").await?;
    dmctl.ok(&["stop-task", "low"]).await?;

    // DM has written this row, and was killed.
    let insert = "INSERT INTO low.t VALUES (7, 'twice')";
    write(78, 500, insert).await?;
    fixture.at_target(&[insert]).await?;
    write_as_dm(fixture, "low", ", exit_safe_binlog_name = '', exit_safe_binlog_gtid = ''").await?;
    says(&dmctl.ok(&["start-task", &task]).await?["msg"], &["safe mode"])?;

    // DM cannot have written this one.
    write(79, 100, "INSERT INTO low.keyless VALUES (1)").await?;
    until_copied(fixture, "low").await?;
    contents::same((&fixture.source, "low"), (&fixture.target, "low")).await?;

    // DM has read a server with other positions.
    dmctl.ok(&["stop-task", "low"]).await?;
    write(79, 101, "INSERT INTO low.t VALUES (8, 'elsewhere')").await?;

    let elsewhere =
        ", binlog_name = 'other.000900', exit_safe_binlog_name = '', exit_safe_binlog_gtid = ''";
    write_as_dm(fixture, "low", elsewhere).await?;

    says(
        &dmctl.json(&["start-task", &task]).await?["msg"],
        &["60566", "another server", "--accept-replay"],
    )?;
    says(
        &dmctl.ok(&["start-task", "--accept-replay", &task]).await?["msg"],
        &["sequence numbers determine the order"],
    )?;
    until_copied(fixture, "low").await?;
    contents::same((&fixture.source, "low"), (&fixture.target, "low")).await?;

    // This task has read another server. DM has gone on here, to a lower number of a new server id.
    dmctl.ok(&["stop-task", "low"]).await?;

    let progress = async |set: &str| {
        fixture
            .at_target(&[&format!(
                "UPDATE dm_meta.dm_applier_progress SET {set}, row_crc = NULL WHERE task = 'low'"
            )])
            .await
    };

    let insert = "INSERT INTO low.keyless VALUES (2)";
    write(80, 5, insert).await?;
    fixture.at_target(&[insert]).await?;

    let end = end_of_log(&fixture.source).await?.position;
    let at_end = ["", "exit_safe_"].map(|prefix| {
        format!(
            ", {prefix}binlog_name = '{}', {prefix}binlog_pos = {}, {prefix}binlog_gtid = '0-80-5'",
            end.file, end.offset
        )
    });

    write_as_dm(fixture, "low", &at_end.concat()).await?;
    progress("source_uuid = 'former', low_watermark_gtid = '0-81-1;0-80-5'").await?;
    says(&dmctl.json(&["start-task", &task]).await?["msg"], &["60565", "is before the progress"])?;
    progress("low_watermark_gtid = '0-81-1'").await?;

    says(
        &dmctl.json(&["start-task", &task]).await?["msg"],
        &["60565", "cannot be determined", "--accept-replay"],
    )?;
    says(
        &dmctl.ok(&["start-task", "--accept-replay", &task]).await?["msg"],
        &["No change is repeated"],
    )?;
    until_copied(fixture, "low").await?;

    dmctl.ok(&["stop-task", "low"]).await?;
    write_as_dm(fixture, "low", &at_end.concat()).await?;
    progress("source_uuid = 'former', low_watermark_gtid = '0-79-101'").await?;
    says(&dmctl.ok(&["start-task", &task]).await?["msg"], &["No change is repeated"])?;
    until_copied(fixture, "low").await?;
    contents::same((&fixture.source, "low"), (&fixture.target, "low")).await?;

    // The server at a new address has later transactions of the server id, but not the one at which
    // the task stands.
    dmctl.ok(&["pause-task", "low"]).await?;
    write(80, 7, "INSERT INTO low.keyless VALUES (3)").await?;

    let moved = fixture
        .file("low-source.yaml", &fixture.source_text("src").replace("127.0.0.1", "localhost"))?;
    progress("low_watermark_gtid = '0-80-6'").await?;
    says(
        &dmctl.json(&["operate-source", "update", &moved]).await?["msg"],
        &["60663", "missing the GTID 0-80-6"],
    )?;
    progress("low_watermark_gtid = '0-80-5'").await?;
    dmctl.ok(&["operate-source", "update", &moved]).await?;

    dmctl.ok(&["stop-task", "low"]).await.map(drop)
}
