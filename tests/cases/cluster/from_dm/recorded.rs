//! Takes over from the four states that a real DM has left. The recordings are described in
//! tests/testdata/dm-checkpoint/README.md.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use dm_proto::pb::{StartTaskRequest, master_client::MasterClient};
use dm_store::fence::ensure_meta_tables;
use dm_tests::{Server, ServerKind, ServerOptions, Version, contents, wait};
use mysql_async::prelude::Queryable;
use serde_json::Value;

use crate::cluster::fixture::{Fixture, SOON, has_code, refused, rows, says};

const SIDES: [&str; 2] = ["north", "south"];
const CHECKPOINT: &str = "dm_meta.harbour_syncer_checkpoint";

struct Harbour<'a> {
    fixture: &'a mut Fixture,
    target: &'a Server,
    sources: [Server; 2],
    recordings: PathBuf,
}

async fn play(
    target: Version,
    case: impl AsyncFnOnce(&mut Harbour<'_>) -> Result<()>,
) -> Result<()> {
    let recordings = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/dm-checkpoint");
    let fixture = &mut super::start_without_source(ServerKind::MariaDb).await?;
    let target = &Server::start(target, ServerOptions::default().with_server_id(3)).await?;
    let start =
        |id| Server::start(ServerKind::MariaDb, ServerOptions::default().with_server_id(id));
    let sources = tokio::try_join!(start(101), start(102))?.into();

    Box::pin(case(&mut Harbour { fixture, target, sources, recordings })).await
}

/// Each case as one test into MariaDB and one into TiDB.
macro_rules! on_targets {
    ($($case:ident),+) => {$(
        mod $case {
            #[tokio::test(flavor = "multi_thread")]
            async fn into_mariadb() -> anyhow::Result<()> {
                super::play(super::Version::MARIADB_10_11, super::$case).await
            }

            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "needs TiDB"]
            async fn into_tidb() -> anyhow::Result<()> {
                super::play(super::Version::TIDB, super::$case).await
            }
        }
    )+};
}

on_targets!(sync, exit, load, shard);

/// DM was killed, and the target is ahead of its checkpoint.
async fn sync(harbour: &mut Harbour<'_>) -> Result<()> {
    let task = harbour.restore("sync").await?;
    let dmctl = harbour.fixture.dmctl();
    let table_defs =
        format!("SELECT table_info FROM {CHECKPOINT} WHERE NOT is_global ORDER BY id, cp_table");
    let meta = harbour.meta().await?;
    let of_dm = rows(harbour.target, &table_defs).await?;
    let checked = dmctl.ok(&["check-task", &task]).await?;
    ensure!(harbour.meta().await? == meta, "check-task has written");

    let mut master = MasterClient::connect(format!(
        "http://{}",
        harbour.fixture.cluster.master_addr("master1")?
    ))
    .await?;
    let mut request = StartTaskRequest {
        task: fs::read_to_string(&task)?,
        shown_plan: Some(String::new()),
        ..Default::default()
    };

    let plan = master.start_task(request.clone()).await?.into_inner().check_result;
    request.shown_plan = Some(plan.replace("3944", "3503"));
    has_code(&master.start_task(request).await?.into_inner().msg, 60665)?;
    ensure!(harbour.meta().await? == meta, "a plan that was not shown was carried out");

    let output = dmctl.run(&["start-task", &task]).await?;
    // A slow precheck prints its progress before and after the plan.
    ensure!(output.stderr.contains(&plan), "{output:?}");
    for answer in [checked, serde_json::json!({ "msg": plan }), output.answer()?] {
        says(
            &answer["msg"],
            &[
                "harbour-north",
                "harbour-south",
                "unit Sync",
                "000001, 3944",
                "of 4 tables",
                "`tides`",
            ],
        )?;
    }

    for side in SIDES {
        says(&harbour.error(side).await?, &["60561", "tides", "4973"])?;
        ensure!(
            harbour.target.number(&format!("SELECT COUNT(*) FROM port_{side}.tides")).await? == 3
        );
    }

    harbour.same().await?;

    // the workaround
    for side in SIDES {
        harbour
            .target
            .execute(&[&format!("DELETE FROM port_{side}.tides WHERE metres = 1.1")])
            .await?;
    }

    dmctl.ok(&["stop-task", "harbour"]).await?;
    says(
        &dmctl.ok(&["start-task", "--accept-replay", &task]).await?["msg"],
        &["DOUBLE", "`tides`"],
    )?;

    for (side, source) in SIDES.iter().zip(&harbour.sources) {
        source.execute(&[&format!("INSERT INTO port_{side}.tides VALUES (NULL, 9)")]).await?;
    }

    harbour.same().await?;
    dmctl.ok(&["stop-task", "harbour"]).await?;
    let ours = rows(harbour.target, &table_defs).await?;
    ensure!(ours.len() == 8, "{ours:?}");

    for (ours, of_dm) in ours.iter().zip(&of_dm) {
        let mut ours: Value = serde_json::from_str(ours)?;
        ours.as_object_mut()
            .and_then(|keys| keys.remove("trailing_copy_digest"))
            .context("written by us")?;
        is_part_of(&ours, &serde_json::from_str(of_dm)?)?;
    }

    Ok(())
}

/// DM stands at an error, and has written later rows of another table.
async fn exit(harbour: &mut Harbour<'_>) -> Result<()> {
    let task = harbour.restore("exit").await?;
    let dmctl = harbour.fixture.dmctl();

    // what an aborted gh-ost has left
    let ghost = "INSERT INTO dm_meta.harbour_onlineddl (id, ghost_schema, ghost_table, ddls) \
                 VALUES ('harbour-north', 'port_north', '_ships_gho', '[]')";
    harbour.target.execute(&[ghost]).await?;
    says(
        &harbour.refusal(&task, 60563).await?,
        &["port_north._ships_gho", "delete the rows", "_onlineddl"],
    )?;

    harbour
        .target
        .execute(&["DELETE FROM dm_meta.harbour_onlineddl WHERE ghost_table = '_ships_gho'"])
        .await?;
    says(&dmctl.ok(&["check-task", &task]).await?["msg"], &["000001, 3503", "000001, 9177"])?;
    end_half_way(harbour, &["start-task", &task]).await?;
    dmctl.json(&["start-task", &task]).await?;

    // DM's place, from its `query-status.json`
    says(
        &harbour.error("north").await?,
        &["1054", "`free`", "berths", "000001, 6393", "000001, 6436"],
    )?;
    harbour.target.execute(&["ALTER TABLE port_north.berths ADD free BOOL DEFAULT TRUE"]).await?;
    dmctl.ok(&["resume-task", "harbour"]).await?;
    harbour.sources[0].execute(&["INSERT INTO port_north.tides VALUES (NULL, 9)"]).await?;
    harbour.same().await?;

    // safe mode has ended at the exit point
    let twice = ["INSERT INTO port_north.ships (id, name) VALUES (9999, 'twice')"];
    harbour.target.execute(&twice).await?;
    harbour.sources[0].execute(&twice).await?;

    says(&harbour.error("north").await?, &["1062"])
}

/// The start has prepared the north, and ends in each possible way. DM's tables and the rows stay
/// as they were.
async fn end_half_way(harbour: &mut Harbour<'_>, start: &[&str]) -> Result<()> {
    let dmctl = harbour.fixture.dmctl();
    let target = harbour.target;
    let before = harbour.of_dm().await?;
    let south = |cluster: &str| {
        format!(
            "INSERT INTO dm_meta.dm_applier_progress (task, source, stream, applier, \
             cluster_id, epoch, row_version, low_watermark, committed_above) \
             VALUES ('harbour', 'harbour-south', 0, 0, '{cluster}', 1, 1, 0, '')"
        )
    };

    let until_prepared = async || {
        let sql = "SELECT COUNT(handover) FROM dm_meta.dm_task_fact WHERE source = 'harbour-north'";
        wait::until("the north", SOON, || async {
            Ok((target.number(sql).await? == 1).then_some(()))
        })
        .await
    };

    ensure_meta_tables(&mut target.connect().await?, "dm_meta").await?;
    target.execute(&[&south("another")]).await?;
    refused(&dmctl.json(start).await?, 60001)?;
    until_prepared().await?;
    ensure!(harbour.of_dm().await? == before, "an error at the south has changed what DM has left");

    target
        .execute(&["DELETE FROM dm_meta.dm_applier_progress WHERE cluster_id = 'another'"])
        .await?;

    // The start waits for this row of the south.
    let hold = async || {
        target.execute(&["DELETE FROM dm_meta.dm_task_fact"]).await?;
        let mut holder = target.root().await?;
        holder.query_drop("BEGIN").await?;
        holder
            .query_drop(format!("SELECT 1 FROM {CHECKPOINT} WHERE id = 'harbour-south' FOR UPDATE"))
            .await?;
        anyhow::Ok(holder)
    };

    let holder = hold().await?;
    let remove_source = async {
        until_prepared().await?;
        dmctl.ok(&["operate-source", "stop", "harbour-north"]).await?;
        anyhow::Ok(holder.disconnect().await?)
    };

    let (answer, ()) = tokio::try_join!(dmctl.json(start), remove_source)?;
    says(&answer, &[r#""result":false"#, "class=scheduler", "harbour-north"])?;
    ensure!(harbour.of_dm().await? == before, "a refused proposal has changed what DM has left");
    dmctl.ok(&["operate-source", "create", &harbour.source_file("north")]).await?;

    let holder = hold().await?;
    let cluster = &mut harbour.fixture.cluster;
    let kill = async {
        until_prepared().await?;
        cluster.process("master1")?.kill()
    };
    let (output, ()) = tokio::try_join!(dmctl.run(start), kill)?;
    ensure!(output.code == Some(1) && output.stderr.contains("harbour-north: DM"), "{output:?}");

    holder.disconnect().await?;
    cluster.start_master("master1")?;
    cluster.wait_leader(SOON).await?;
    ensure!(harbour.of_dm().await? == before, "a killed master has changed what DM has left");

    Ok(())
}

/// One source is half loaded, the other replicates.
async fn load(harbour: &mut Harbour<'_>) -> Result<()> {
    let task = harbour.restore("load").await?;
    let dmctl = harbour.fixture.dmctl();
    says(
        &harbour.refusal(&task, 60564).await?,
        &["harbour-north", "half done", "`visits`", "--discard-load"],
    )?;

    // a row that the source has deleted since DM's dump
    harbour
        .target
        .execute(&["INSERT INTO port_north.ships (id, name) VALUES (9999, 'gone')"])
        .await?;
    end_half_way(harbour, &["start-task", "--discard-load", &task]).await?;

    // What these starts were allowed to do does not count for another.
    harbour.refusal(&task, 60564).await?;
    for command in ["check-task", "start-task"] {
        ensure!(harbour.target.number("SELECT COUNT(*) FROM port_north.visits").await? == 602);
        let answer = dmctl.ok(&[command, "--discard-load", &task]).await?;
        says(
            &answer["msg"],
            &["unit Load", "copied again", "EMPTIED", "`port_north`.`visits`", "000001, 3503"],
        )?;
    }

    harbour.same().await?;
    ensure!(harbour.target.number("SELECT COUNT(*) FROM port_north.visits").await? == 1002);
    ensure!(harbour.target.number("SELECT COUNT(*) FROM port_north.tides").await? == 2);
    ensure!(
        harbour.target.number("SELECT COUNT(*) FROM port_north.ships WHERE id = 4").await? == 1
    );

    ensure!(
        harbour
            .target
            .number("SELECT COUNT(*) FROM dm_meta.dm_snapshot_chunk WHERE source LIKE '%south'")
            .await?
            == 0
    );

    // DM went by position, and the task goes on by GTIDs.
    let south = fs::read_to_string(harbour.source_file("south"))?;
    let south = harbour
        .fixture
        .file("harbour-source.yaml", &south.replace("enable-gtid: false", "enable-gtid: true"))?;
    dmctl.ok(&["operate-source", "update", &south]).await?;

    super::updates::until_all_gtids(&harbour.sources[1], harbour.target, "harbour", "harbour-south")
        .await
}

/// Two of three shards have a DDL for which DM holds a lock.
async fn shard(harbour: &mut Harbour<'_>) -> Result<()> {
    let task = harbour.restore("shard").await?;
    let dmctl = harbour.fixture.dmctl();
    says(&harbour.refusal(&task, 60562).await?, &["`ports`.`ships`", "--accept-replay"])?;

    // as if DM had been paused
    let set_exit = |to: &str| {
        format!(
            "UPDATE {CHECKPOINT} SET exit_safe_binlog_name = {to}, \
             exit_safe_binlog_pos = binlog_pos, update_time = update_time"
        )
    };
    harbour.target.execute(&[&set_exit("binlog_name")]).await?;
    says(&dmctl.ok(&["check-task", &task]).await?["msg"], &["No change is repeated"])?;

    // as if one shard had passed a DDL under an optimistic lock
    let rename = |to: &str| {
        format!(
            "UPDATE {CHECKPOINT} SET table_info = JSON_SET(table_info, '$.cols[2].name.O', '{to}') \
             WHERE cp_table = 'ships_old'"
        )
    };

    let name = format!(
        "SELECT JSON_UNQUOTE(JSON_EXTRACT(table_info, '$.cols[2].name.O')) FROM {CHECKPOINT} \
         WHERE cp_table = 'ships_old'"
    );
    let name = harbour.target.text(&name).await?;

    harbour.target.execute(&[&rename("other")]).await?;
    says(&harbour.refusal(&task, 60660).await?, &["`ports`.`ships`", "shard-ddl-lock"])?;
    harbour.target.execute(&[&rename(&name), &set_exit("''")]).await?;
    says(
        &dmctl.json(&["start-task", "--accept-replay", &task]).await?["msg"],
        &["other shards in `ports`.`ships`"],
    )?;

    let recorded: Value =
        serde_json::from_slice(&fs::read(harbour.recordings.join("shard/shard-ddl-lock.json"))?)?;
    wait::until("DM's lock", SOON, || async {
        let answer = dmctl.ok(&["shard-ddl-lock", "harbour"]).await?;
        for key in ["ID", "task", "mode", "synced", "unsynced"] {
            ensure!(answer["locks"][0][key] == recorded["locks"][0][key], "{key} of {answer}");
        }
        says(&answer["locks"][0]["DDLs"], &["`ports`.`ships`", "flag"]).map(Some)
    })
    .await?;
    ensure!(harbour.target.number("SELECT COUNT(*) FROM ports.ships").await? == 10);

    // DM must not go on behind rows that wait for the lock.
    dmctl.ok(&["pause-task", "harbour"]).await?;
    let kept = format!(
        "SELECT binlog_pos, exit_safe_binlog_name FROM {CHECKPOINT} WHERE is_global ORDER BY id"
    );
    let kept = rows(harbour.target, &kept).await?;
    ensure!(kept == ["4018", "", "3876", ""], "{kept:?}");

    dmctl.ok(&["resume-task", "harbour"]).await?;
    harbour.sources[0].execute(&["ALTER TABLE port_north.ships_old ADD flag CHAR(2)"]).await?;

    wait::until("all rows", SOON, || async {
        Ok((rows(harbour.target, "SELECT COUNT(*), COUNT(flag) FROM ports.ships").await?
            == ["12", "2"])
        .then_some(()))
    })
    .await
    .with_context(|| harbour.fixture.cluster.log_tails())
}

impl Harbour<'_> {
    /// Brings the servers into a recorded state and creates the sources. Returns the task file.
    async fn restore(&mut self, state: &str) -> Result<String> {
        let folder = self.recordings.join(state);
        let dmctl = self.fixture.dmctl();
        let read = |name: &str| fs::read_to_string(folder.join(name));
        dmctl.run(&["stop-task", "harbour"]).await?;

        for (side, source) in SIDES.iter().zip(&mut self.sources) {
            let id = format!("harbour-{side}");
            dmctl.run(&["operate-source", "stop", &id]).await?;
            source
                .execute(&[
                    &format!("DROP DATABASE IF EXISTS port_{side}"),
                    &read(&format!("{id}.sql"))?,
                ])
                .await?;
            source.execute_as_root(&["RESET MASTER"]).await?;
            source.stop().await?;

            let binlog = fs::read(folder.join(format!("{id}.binlog/mysql-bin.000001")))?;
            fs::write(source.dir().join("data/mysql-bin.000001"), binlog)?;
            source.start_again().await?;

            let text =
                read(&format!("{id}.yaml"))?.replace(&format!("host: {id}"), "host: 127.0.0.1");
            let file = self
                .fixture
                .file(&format!("{id}.yaml"), &text.replace("3306", &source.port().to_string()))?;
            dmctl.ok(&["operate-source", "create", &file]).await?;
        }

        for schema in ["dm_meta", "port_north", "port_south"] {
            self.target.execute(&[&format!("DROP DATABASE IF EXISTS {schema}")]).await?;
        }

        self.target.execute(&[&read("target.sql")?, &read("meta.sql")?]).await?;
        let text = read("task.yaml")?.replace("host: target", "host: 127.0.0.1");
        self.fixture.file("harbour.yaml", &text.replace("4000", &self.target.port().to_string()))
    }

    fn source_file(&self, side: &str) -> String {
        self.fixture.folder().join(format!("harbour-{side}.yaml")).display().to_string()
    }

    /// All rows of DM's meta tables and of the migrated tables.
    async fn of_dm(&self) -> Result<Vec<String>> {
        let tables = "SELECT CONCAT(table_schema, '.', table_name) \
                      FROM information_schema.tables WHERE table_schema LIKE 'port%' \
                      OR (table_schema = 'dm_meta' AND table_name LIKE 'harbour%') ORDER BY 1";
        let mut all = rows(self.target, tables).await?;
        for table in all.clone() {
            all.extend(rows(self.target, &format!("SELECT * FROM {table} ORDER BY 1, 2")).await?);
        }

        Ok(all)
    }

    async fn meta(&self) -> Result<Vec<String>> {
        let mut all = rows(self.target, "SHOW TABLES FROM dm_meta").await?;
        for table in all.clone() {
            let mut of_table = rows(self.target, &format!("SELECT * FROM dm_meta.{table}")).await?;
            of_table.sort();
            all.extend(of_table);
        }

        Ok(all)
    }

    /// `check-task` and `start-task` refuse, and change nothing.
    async fn refusal(&self, task: &str, code: u32) -> Result<Value> {
        let meta = self.meta().await?;
        refused(&self.fixture.dmctl().json(&["check-task", task]).await?, code)?;
        let answer = self.fixture.dmctl().json(&["start-task", task]).await?;
        refused(&answer, code)?;
        ensure!(self.meta().await? == meta, "a refused start has written");
        Ok(answer)
    }

    async fn error(&self, side: &str) -> Result<Value> {
        wait::until("an error", SOON, || async {
            let status = self
                .fixture
                .dmctl()
                .json(&["query-status", "harbour", "-s", &format!("harbour-{side}")])
                .await?;
            let error = &status["sources"][0]["subTaskStatus"][0]["result"]["errors"][0];
            ensure!(error.is_object(), "{status}");
            Ok(Some(error.clone()))
        })
        .await
    }

    async fn same(&self) -> Result<()> {
        for (side, source) in SIDES.iter().zip(&self.sources) {
            let schema = format!("port_{side}");
            let compare = || async {
                contents::same((source, &schema), (self.target, &schema)).await.map(Some)
            };
            wait::until("equal tables", SOON, compare)
                .await
                .with_context(|| self.fixture.cluster.log_tails())?;
        }
        Ok(())
    }
}

/// Everything that we write is what DM has written for the same table. We do not keep display
/// widths of integers.
fn is_part_of(ours: &Value, of_dm: &Value) -> Result<()> {
    match (ours, of_dm) {
        (Value::Object(keys), _) => {
            keys.iter().filter(|(key, _)| *key != "Flen" || ours["Tp"] != 1).try_for_each(
                |(key, value)| is_part_of(value, &of_dm[key]).with_context(|| key.clone()),
            )
        }
        (Value::Array(ours), Value::Array(of_dm)) if ours.len() == of_dm.len() => {
            ours.iter().zip(of_dm).try_for_each(|(ours, of_dm)| is_part_of(ours, of_dm))
        }
        _ => {
            ensure!(ours == of_dm, "{ours}, but DM has {of_dm}");
            Ok(())
        }
    }
}
