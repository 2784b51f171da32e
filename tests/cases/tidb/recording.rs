//! Provokes the answers that the stand-in replays, and compares them with the recording.
//! `DM_RECORD=1` records them again.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use dm_mysql::{error_number, facts};
use dm_store::{ddl_jobs, fence::activity::blockers_sql};
use dm_tests::{
    Server, ServerOptions, Version,
    server::stand_in::{Answer, RECORDING},
};
use mysql_async::{Conn, prelude::Queryable};

use super::setup::{TABLES, blocker, job, nonzero};

struct Recorder {
    server: Server,
    conn: Conn,
    answers: BTreeMap<&'static str, Answer>,
}

impl Recorder {
    async fn record(&mut self, name: &'static str, sql: &str) -> Result<()> {
        self.answers.insert(name, Answer::of(&mut self.conn, sql).await?);
        Ok(())
    }

    async fn jobs(&mut self) -> Result<()> {
        let mut blocker = blocker(&self.server).await?;
        let mut sent = Vec::new();
        for mark in ["dm:first", "dm:second"] {
            let mut conn = self.server.root().await?;
            let sql = format!("/* {mark} */ ALTER TABLE app.t ADD INDEX `{mark}` (v)");
            let id = conn.id();
            let answer = tokio::spawn(async move { Answer::of(&mut conn, &sql).await });
            sent.push((job(&self.server, mark).await?, id, answer));
        }

        let (second, _, cancelled) = sent.remove(1);
        let (first, connection, killed) = sent.remove(0);
        nonzero(&self.server, &format!("SELECT COUNT(*) FROM ({}) b", blockers_sql(first, "")))
            .await?;

        self.record("blockers", &blockers_sql(first, "")).await?;
        self.record("job running", &ddl_jobs::find_sql("dm:first", 0)).await?;
        self.record("job queued", &ddl_jobs::find_sql("dm:second", 0)).await?;
        self.conn.query_drop(format!("ADMIN PAUSE DDL JOBS {second}")).await?;
        self.record("job paused", &ddl_jobs::find_sql("dm:second", 0)).await?;
        self.conn
            .query_drop(format!("ADMIN CANCEL DDL JOBS {second}; KILL QUERY {connection}"))
            .await?;

        blocker.query_drop("COMMIT").await?;
        self.answers.extend([("killed DDL", killed.await??), ("cancelled DDL", cancelled.await??)]);
        self.record("job synced", &ddl_jobs::find_sql("dm:first", 0)).await?;
        self.record("job cancelled", &ddl_jobs::find_sql("dm:second", 0)).await?;

        self.record("newest job", "SELECT MAX(job_id) FROM mysql.tidb_ddl_history").await
    }

    async fn errors(&mut self) -> Result<()> {
        self.conn.query_drop("BEGIN OPTIMISTIC; UPDATE app.t SET v = 5 WHERE id = 1").await?;
        self.server.execute(&["UPDATE app.t SET v = 6 WHERE id = 1"]).await?;
        self.record("write conflict", "COMMIT").await?;
        self.conn.query_drop("BEGIN OPTIMISTIC; INSERT INTO app.t VALUES (1, 1)").await?;
        self.record("duplicate at commit", "COMMIT").await?;

        self.conn.query_drop("BEGIN; SELECT * FROM app.other").await?;
        self.server.execute(&["ALTER TABLE app.t MODIFY v VARCHAR(20)"]).await?;
        self.record("schema changed", "INSERT INTO app.t VALUES (7, 7)").await?;
        self.conn.query_drop("ROLLBACK; CREATE USER nobody").await?;
        self.conn = Conn::new(self.server.opts_as("nobody", "")).await?;
        self.record("jobs denied", "SELECT MAX(job_id) FROM mysql.tidb_ddl_job").await
    }
}

/// What stays the same from run to run: no ids, no texts of errors.
fn stable(name: &str, answer: &Answer) -> String {
    match answer {
        // TiDB names the column from 8.5.6 on, and before that the table.
        Answer::Error(number, _) if error_number::is_table_denied(*number) => "denied".to_owned(),
        Answer::Error(number, _) => format!("error {number}"),
        Answer::Rows(rows) if name.starts_with("job ") => {
            rows.iter().map(|row| format!("{:?}", &row[1..4])).collect::<Vec<_>>().join(" ")
        }
        Answer::Rows(rows) => {
            format!("{:?} columns", rows.iter().map(Vec::len).collect::<Vec<_>>())
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn a_real_server_answers_as_recorded_on_its_own_tidb() -> Result<()> {
    let config = tempfile::NamedTempFile::new()?;
    std::fs::write(&config, "server-version = '5.7.44'")?;

    let options = ServerOptions::default().with(format!("--config={}", config.path().display()));
    let server = Server::start(Version::TIDB, options).await?;
    server.execute(&TABLES).await?;

    let mut recorder = Recorder { conn: server.root().await?, server, answers: BTreeMap::new() };
    let found = facts(&mut recorder.conn).await?;
    ensure!(found.is_tidb && found.version == "5.7.44", "{found:?}");
    recorder.record("version", "SELECT VERSION(), @@version_comment").await?;

    let names = "'version', 'version_comment', 'max_allowed_packet', 'lower_case_table_names', \
                 'server_uuid', 'sql_mode'";
    recorder
        .record("variables", &format!("SHOW GLOBAL VARIABLES WHERE Variable_name IN ({names})"))
        .await?;
    recorder.record("kill without effect", "KILL 1").await?;
    recorder.jobs().await?;
    recorder.errors().await?;

    if std::env::var_os("DM_RECORD").is_some() {
        std::fs::write(RECORDING, serde_json::to_string_pretty(&recorder.answers)? + "\n")?;
    }

    for (name, answer) in &recorder.answers {
        assert_eq!(stable(name, answer), stable(name, &Answer::recorded(name)?), "{name}");
    }

    Ok(())
}
