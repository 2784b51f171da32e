//! The cutover of a merge: the copies of a reference table, a rollout, orphans, and removed shards.

use std::fs;

use anyhow::{Context, Result, ensure};
use dm_tests::{ServerKind, Version};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::fixture::{App, TABLES};

const CUTOVER: [&str; 3] = ["cutover", "app", "--max-downtime=60s"];
const EXTERNAL: [&str; 2] = ["--block=external", "--quiet-time=200ms"];
const ACCEPT: &str = "--accept-items=settings,accounts,rollback";

/// The items Data and Schema of a dry run.
struct Report {
    data: Value,
    schema: Value,
}

impl Report {
    /// Repeats the dry run until exactly the findings with these codes block.
    async fn blocked_by(app: &App, flags: &[&str], codes: &[u64]) -> Result<Self> {
        app.until(&format!("the findings {codes:?}"), || async {
            let words = [&CUTOVER[..], &["--dry-run", "--recompare"], flags].concat();
            let answer = app.dmctl().json(&words).await?;
            let items = &answer["checklist"]["items"];
            let report = Self { data: items[0].clone(), schema: items[1].clone() };

            let open = report.findings().filter(|finding| finding["severity"] == "blocks");
            let mut found: Vec<_> = open.filter_map(|finding| finding["code"].as_u64()).collect();
            // A substitute collation depends on the pair of servers, and not on the merge.
            found.retain(|code| *code != 61567);
            ensure!(found == codes && report.schema["name"] == "schema", "{answer:#}");
            Ok(Some(report))
        })
        .await
    }

    fn findings(&self) -> impl Iterator<Item = &Value> {
        let items = [&self.data, &self.schema].into_iter();
        items.filter_map(|item| item["findings"].as_array()).flatten()
    }

    fn text(&self, code: u64, field: &str) -> Result<&str> {
        let finding = self.findings().find(|finding| finding["code"] == code);
        finding.and_then(|finding| finding[field].as_str()).with_context(|| self.data.to_string())
    }

    /// Runs the statement that the lock's finding has for the second shard.
    async fn complete_rollout(&self, app: &App) -> Result<()> {
        let heading = format!("-- on 127.0.0.1:{}\n", app.shard(1).port());
        let sql = self.text(61529, "command")?.strip_prefix(&heading);
        app.on(1, sql.with_context(|| self.data.to_string())?).await
    }
}

/// Runs `write` between the checklist and the write block. Returns whether the cutover has
/// succeeded, and its output.
async fn cut_over_after(
    app: &App,
    write: impl Future<Output = Result<()>>,
) -> Result<(bool, String)> {
    let paused = app.shop.folder().join("paused");
    let commands = [
        "--pause-command=touch paused; while test -e paused; do sleep 0.02; done",
        "--resume-command=true",
        "--block=accounts",
        ACCEPT,
    ];
    let words = [&CUTOVER[..], &commands].concat();
    let dmctl = app.dmctl();

    let intrusion = async {
        app.until("the pause", || async { Ok(paused.exists().then_some(())) }).await?;
        write.await?;
        anyhow::Ok(fs::remove_file(&paused)?)
    };
    let (output, intruded) = tokio::join!(Box::pin(dmctl.run(&words)), Box::pin(intrusion));

    let output = output?;
    intruded.with_context(|| format!("{}{}", output.stdout, output.stderr))?;
    Ok((output.code == Some(0), output.stdout))
}

async fn copies_are_blocked_and_compared(target: impl Into<Version>) -> Result<()> {
    let tables = TABLES.replace("countries (code))", "countries (code) ON UPDATE CASCADE)");
    let app = App::start(target, &tables).await?;
    app.shard(1).execute_as_root(&["SET GLOBAL time_zone = '+03:00'"]).await?;
    app.on_all(
        "ALTER TABLE countries ADD at TIMESTAMP NULL;\
        UPDATE countries SET at = FROM_UNIXTIME(1000000)",
    )
    .await?;

    // This account can write to nothing but the reference table.
    let clerk = ["CREATE USER clerk", "GRANT INSERT ON app.countries TO clerk"];
    app.shard(0).execute_as_root(&clerk).await?;
    app.shard(1).execute_as_root(&clerk).await?;
    let run = app.migrate("--reference-tables countries")?.prints("In sync").await?;
    Report::blocked_by(&app, &[], &[]).await?;

    app.on(1, "UPDATE countries SET name = 'Deutschland' WHERE code = 'de'").await?;
    app.on(1, "INSERT INTO countries (code) VALUES ('it')").await?;
    let report = Report::blocked_by(&app, &[], &[61528, 61527]).await?;
    let all = report.data["acceptCommand"].as_str().and_then(|line| line.rsplit(' ').next());
    let report = Report::blocked_by(&app, &["--accept", all.unwrap_or_default()], &[61528]).await?;
    Report::blocked_by(&app, &["--accept", report.text(61528, "id")?], &[]).await?;

    // The acceptance covers no further key.
    let late = "INSERT INTO countries (code) VALUES ('es')";
    let (is_done, output) = cut_over_after(&app, app.on(1, late)).await?;
    ensure!(!is_done && output.contains("lacks 2 rows"), "{output}");
    app.on(0, late).await?;

    let cascade = app.on_all("UPDATE countries SET code = 'fx' WHERE code = 'fr'");
    let (is_done, output) = cut_over_after(&app, cascade).await?;
    ensure!(is_done, "{output}");

    let joined = "SELECT COUNT(*) FROM app.orders JOIN app.countries ON code = country";
    ensure!(app.target().number(joined).await? == 400);
    ensure!(app.shard(1).text("SHOW CREATE USER clerk").await?.contains("ACCOUNT LOCK"));

    run.stop(Signal::SIGTERM).await
}

async fn a_rollout_and_a_removed_server_are_named(target: impl Into<Version>) -> Result<()> {
    let app = App::start(target, TABLES).await?;
    let run = app.migrate("--reference-tables countries")?.prints("In sync").await?;
    let words = [&CUTOVER[..], &EXTERNAL, &[ACCEPT]].concat();

    app.on(0, "ALTER TABLE orders RENAME COLUMN total TO amount").await?;
    let report = Report::blocked_by(&app, &[], &[61529]).await?;
    ensure!(report.text(61529, "id")?.is_empty());

    let refusal = app.dmctl().run(&words).await?.stdout;
    ensure!(refusal.contains("not-ready") && refusal.contains("61529"), "{refusal}");
    ensure!(!refusal.contains("ADD ") && !refusal.contains("60542"), "{refusal}");
    report.complete_rollout(&app).await?;
    app.merged("orders", "id, amount").await?;

    // No shard waits for this statement.
    app.on(0, "ALTER TABLE orders ADD note INT").await?;
    app.target_has("SELECT CONCAT(COUNT(note)) FROM app.orders", "0").await?;
    Report::blocked_by(&app, &[], &[61529]).await?.complete_rollout(&app).await?;
    Report::blocked_by(&app, &[], &[]).await?;

    run.stop(Signal::SIGTERM).await?;
    let flags = "--yes --remove-source app-2";
    let run = app.migrate_shards(&[0], flags)?.prints("In sync").await?;
    let report = Report::blocked_by(&app, &[], &[61530]).await?;
    ensure!(report.text(61530, "msg")?.contains(&format!("127.0.0.1:{}", app.shard(1).port())));

    app.dmctl().ok(&[&words[..], &["--accept-items=data"]].concat()).await?;
    app.merged("orders", "id, amount, note").await?;
    run.stop(Signal::SIGTERM).await
}

async fn orphans_are_spared_or_reported(target: impl Into<Version>) -> Result<()> {
    let app = App::start_with(ServerKind::MySql.into(), target, TABLES).await?;
    app.on(1, "SET foreign_key_checks = 0; INSERT INTO items VALUES (7, 10, 0)").await?;
    let run = app.migrate("--reference-tables countries")?.prints("no differences").await?;

    // The copy has brought an item whose order only the other shard has.
    app.on(0, "DELETE FROM orders WHERE id = 10").await?;
    app.merged("items", "id, order_id").await?;
    app.target_has("SELECT COUNT(*) FROM dm_meta.dm_validation_difference", "0").await?;

    // Otherwise the shard without the key would wait until it fits.
    let stored = app.dmctl().ok(&["config", "task", "app"]).await?;
    let text = stored["cfg"].as_str().context("a task file")?.replace("******", "dm");
    let file = app.shop.folder().join("task.yaml").display().to_string();
    std::fs::write(&file, text + "\nauto-table-copy: false\n")?;
    app.dmctl().ok(&["config", "task", "update", &file]).await?;

    let key = "CONSTRAINT about FOREIGN KEY (id) REFERENCES orders (id) ON DELETE CASCADE";
    app.on(0, &format!("CREATE TABLE notes (id INT PRIMARY KEY, {key})")).await?;
    app.target_has("SELECT COUNT(*) FROM app.notes", "0").await?;
    app.on(1, "CREATE TABLE notes (id INT PRIMARY KEY); INSERT INTO notes VALUES (20), (30)")
        .await?;
    let report = Report::blocked_by(&app, &[], &[60545]).await?;
    ensure!(report.text(60545, "msg")?.contains("only some shards"));
    app.on(0, "DELETE FROM orders WHERE id = 20").await?;
    app.merged("orders", "id").await?;

    // The scan after this statement finds one note missing and protects the other.
    app.on(1, &format!("SET foreign_key_checks = 0; ALTER TABLE notes ADD {key}")).await?;
    let unlock = "shard-ddl-lock unlock app-`app`.`notes` --action skip -s app-2 -d app -t notes";
    app.until("the lock, which waits for the shard that has always had the key", || async {
        app.dmctl().ok(&unlock.split(' ').collect::<Vec<_>>()).await.map(Some)
    })
    .await?;

    app.target_has("SELECT COUNT(*) FROM dm_meta.dm_validation_difference", "1").await?;
    app.dmctl().ok(&["validation", "repair", "app", "--all"]).await?;
    app.on(0, "DELETE FROM orders WHERE id = 30").await?;
    app.merged("orders", "id").await?;
    app.merged("notes", "id").await?;

    // Replication has not reached this DDL, so it has no lock.
    app.dmctl().ok(&["pause-task", "app", "-s", "app-1"]).await?;
    app.on(0, "ALTER TABLE orders RENAME COLUMN total TO amount").await?;
    let checklist = app.dmctl().run(&["cutover", "app", "--dry-run"]).await?.stdout;
    ensure!(checklist.contains("60543") && !checklist.contains("ADD "), "{checklist}");

    run.stop(Signal::SIGTERM).await
}

async fn an_excluded_shard_keeps_its_rows(target: impl Into<Version>) -> Result<()> {
    const IDS: &str = "SELECT IFNULL(GROUP_CONCAT(id ORDER BY id), '') FROM app.t";

    let app = App::start(target, "").await?;
    for (shard_idx, table) in [(0, "t_1"), (0, "t_2"), (1, "t_3"), (1, "u_4")] {
        let sql = format!("CREATE TABLE {table} (id INT PRIMARY KEY) SELECT {} AS id", &table[2..]);
        app.on(shard_idx, &sql).await?;
    }
    let line =
        format!("SRC {} DST --merge app.t_*=app.t --merge app.u_*=app.u", app.shard(1).root_dsn());
    app.shop.migrate(&line)?.prints("In sync").await?.stop(Signal::SIGTERM).await?;

    let run = app.shop.migrate(&format!("{line} --exclude t_2,t_3 --yes"))?;
    let run = run.prints("In sync").await?;
    let report = Report::blocked_by(&app, &[], &[61530, 61530]).await?;
    ensure!(report.text(61530, "msg")?.contains("`t_2`"));

    app.target().execute(&["DELETE FROM app.t WHERE id = 1"]).await?;
    app.dmctl().ok(&["table", "copy", "app", "app.t_1", "-s", "app-1"]).await?;
    app.target_has(IDS, "1,2,3").await?;

    // The protection outlasts a restart, and ends with the printed statements.
    let restart = async || {
        app.dmctl().ok(&["pause-task", "app"]).await?;
        app.dmctl().ok(&["resume-task", "app"]).await
    };
    restart().await?;
    let report = Report::blocked_by(&app, &[], &[61530, 61530]).await?;
    for finding in report.findings().filter(|finding| finding["code"] == 61530) {
        app.target().execute(&[finding["command"].as_str().unwrap_or_default()]).await?;
    }

    restart().await?;
    Report::blocked_by(&app, &[], &[60544]).await?;
    app.dmctl().ok(&["validation", "repair", "app", "--all"]).await?;
    app.target_has(IDS, "1").await?;

    run.stop(Signal::SIGTERM).await
}

#[tokio::test]
async fn copies_are_blocked_and_compared_for_mariadb() -> Result<()> {
    Box::pin(copies_are_blocked_and_compared(ServerKind::MariaDb)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn copies_are_blocked_and_compared_for_tidb() -> Result<()> {
    Box::pin(copies_are_blocked_and_compared(Version::TIDB)).await
}

#[tokio::test]
async fn a_rollout_and_a_removed_server_are_named_for_mariadb() -> Result<()> {
    Box::pin(a_rollout_and_a_removed_server_are_named(ServerKind::MariaDb)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn a_rollout_and_a_removed_server_are_named_for_tidb() -> Result<()> {
    Box::pin(a_rollout_and_a_removed_server_are_named(Version::TIDB)).await
}

#[tokio::test]
async fn orphans_are_spared_or_reported_for_mariadb() -> Result<()> {
    Box::pin(orphans_are_spared_or_reported(ServerKind::MariaDb)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn orphans_are_spared_or_reported_for_tidb() -> Result<()> {
    Box::pin(orphans_are_spared_or_reported(Version::TIDB)).await
}

#[tokio::test]
async fn an_excluded_shard_keeps_its_rows_for_mariadb() -> Result<()> {
    Box::pin(an_excluded_shard_keeps_its_rows(ServerKind::MariaDb)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn an_excluded_shard_keeps_its_rows_for_tidb() -> Result<()> {
    Box::pin(an_excluded_shard_keeps_its_rows(Version::TIDB)).await
}
