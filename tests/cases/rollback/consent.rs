//! How dmctl, the HTTP API and the console show the plan of a comparison and take the consent.

use std::{fs::File, time::Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::{Version, contents, process::binary, wait};
use mysql_async::prelude::Queryable;
use tokio::process::Command;

use crate::{
    console::client::Client,
    cutover::fixture::{Environment, SOON, UTF8},
};

const ORDERS: &str = "SELECT COUNT(*) FROM app.orders";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_damaged_tidb_destroys_nothing_without_consent() -> Result<()> {
    let env = &Box::pin(cut_over(Version::TIDB, 5_000)).await?;
    let before = position(env).await?;

    env.target.execute(&["UPDATE app.orders SET k = 0 WHERE id <= 7"]).await?;
    prints(env, "rollback app", 1, &["`app`.`orders` 5,000 0 7 0", "add --yes"]).await?;
    ensure!(post(env, "Rollback").await?.contains("62427"));
    ensure!(post(env, "CheckRollback").await?.contains("repairPlan"));
    ensure!(answer(env, "rollback app", "no").await?.contains("nothing was changed"));

    env.target.execute(&["INSERT INTO app.customer VALUES (77, 'Łódź')"]).await?;
    for line in ["rollback app --dry-run", "rollback app --yes"] {
        prints(env, line, 1, &["62656", "`app`.`customer` id=77 city"]).await?;
    }
    ensure!(!env.json("cutover status app").await?.to_string().contains("id=77"));
    ensure!(position(env).await? == before);

    // A row that does not fit the former source is written after the plan, while DROP TRIGGER waits
    // for this reader.
    env.target.execute(&["DELETE FROM app.customer WHERE id = 77"]).await?;
    let mut reader = env.maria.root().await?;
    reader.query_drop("BEGIN; SELECT * FROM app.customer").await?;
    let late = async {
        let waiting =
            "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE '%metadata lock'";
        let waits = || async { Ok((env.maria.number(waiting).await? > 0).then_some(())) };
        wait::until("the wait for the reader", SOON, waits).await?;
        env.target.execute(&["INSERT INTO app.customer VALUES (78, 'Łódź')"]).await?;
        Ok(reader.query_drop("COMMIT").await?)
    };
    tokio::try_join!(prints(env, "rollback app --yes", 1, &["62661", "id=78 city"]), late)?;

    env.target.execute(&["TRUNCATE app.orders", "TRUNCATE app.customer"]).await?;
    let expected = ["5,000 0 0 5,000 large loss", "rollback app --method discard"];
    let refusal = prints(env, "rollback app --yes", 1, &expected).await?;
    ensure!(env.maria.number(ORDERS).await? == 5_000);

    let command = refusal.lines().find(|line| line.contains("--method compare --lose"));
    let (_, arguments) =
        command.and_then(|line| line.split_once(" rollback ")).context("--lose")?;
    let report = answer(env, &format!("rollback {arguments}"), "yes").await?;
    ensure!(report.contains("The rollback is complete") && report.contains(&before), "{report}");

    contents::same((&env.maria, "app"), (&env.target, "app")).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn an_empty_tidb_at_the_targets_address_is_discarded() -> Result<()> {
    let env = &Box::pin(cut_over(Version::TIDB, 5_000)).await?;
    env.target.execute(&["DROP DATABASE app", "DROP DATABASE dm_meta"]).await?;

    prints(env, "rollback app --yes", 1, &["62658", "rollback app --method discard"]).await?;
    prints(env, "rollback app --method discard --yes", 0, &[]).await?;
    ensure!(env.maria.number(ORDERS).await? == 5_000);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_shows_the_plan_and_takes_the_consent() -> Result<()> {
    const TAB: &str = "/dashboard/task?name=app&tab=cutover";

    let env = &Box::pin(cut_over(Version::MARIADB_10_11, 5_000)).await?;
    let client = Client::new(env.cluster.master_addr("master1")?);
    env.target.execute(&["TRUNCATE app.orders"]).await?;

    let page = client.click(&client.get(TAB).await?, "rollback").await?;
    page.expect(&["data-repair-plan", "5,000", "Large loss", "discard"])?;
    client.confirm(&page).await?;
    let refused = client.until(TAB, "The checklist blocks the rollback").await?;
    ensure!(env.maria.number(ORDERS).await? == 5_000);

    let page = client.click(&refused, "rollback").await?;
    let (_, rest) = page.html.split_once("name=\"lose\" value=\"").context("the checkbox")?;
    let ids = rest.split('"').next().unwrap_or_default();
    client.submit(&page, "data-confirm", &[("lose", ids)]).await?;

    let report = client.until(TAB, "The rollback is complete").await?;
    report.expect(&["data-repair-plan", "Before the repair"])?;
    ensure!(env.maria.number(ORDERS).await? == 0);

    Ok(())
}

/// One percent of the rows is updated in TiDB.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: run it by name"]
async fn measure_the_pause_of_a_comparison() -> Result<()> {
    for n_rows in [100_000, 500_000] {
        let env = &Box::pin(cut_over(Version::TIDB, n_rows)).await?;
        env.target.execute(&["UPDATE app.orders SET k = 0 WHERE id % 100 = 0"]).await?;

        let began = Instant::now();
        let report = env.move_application("rollback app --yes --max-downtime 5m", &[]).await?;
        let pause = &report["cutover"]["downtimeMs"];
        println!("{n_rows} rows: pause {pause} ms, command {:.1?}", began.elapsed());

        let sum = "SELECT SUM(k) FROM app.orders";
        ensure!(env.maria.number(sum).await? == env.target.number(sum).await?);
    }

    Ok(())
}

/// Moves an application from MariaDB, without a reverse task. An order has about 200 bytes.
async fn cut_over(target: Version, n_orders: u64) -> Result<Environment> {
    let env = Environment::start(target, 1).await?;
    let schema = [
        &format!("CREATE DATABASE app {UTF8}"),
        "USE app",
        "CREATE TABLE customer (id INT PRIMARY KEY, city VARCHAR(20)) CHARSET latin1",
        "INSERT INTO customer VALUES (1, 'Köln')",
        "CREATE TRIGGER tidy BEFORE INSERT ON customer FOR EACH ROW SET NEW.city = TRIM(NEW.city)",
        "CREATE TABLE orders (id INT PRIMARY KEY, k INT, c CHAR(128), pad CHAR(64))",
        &format!(
            "INSERT INTO orders SELECT seq, seq, SHA2(seq, 512), SHA2(seq, 256) \
             FROM seq_1_to_{n_orders}"
        ),
    ];
    env.maria.execute(&schema).await?;

    let account = ["CREATE USER app IDENTIFIED BY 'x'", "GRANT SELECT, INSERT ON app.* TO app"];
    tokio::try_join!(env.maria.execute_as_root(&account), env.target.execute_as_root(&account))?;

    env.migrate("app", &["maria"], "", "").await?;
    env.cutover("app --no-reverse --accept-items=objects,settings,statements,substitutes", &[])
        .await?;
    Ok(env)
}

/// The end of the former source's binlog, as a report prints it.
async fn position(env: &Environment) -> Result<String> {
    let end: Option<(String, u64, String, String)> =
        env.maria.root().await?.query_first("SHOW MASTER STATUS").await?;
    let (file, offset, ..) = end.context("a binlog")?;
    Ok(dm_model::BinlogPosition::new(file, offset).to_string())
}

/// The output of a command, which must exit with `code` and have `texts`, whatever their spacing.
async fn prints(env: &Environment, line: &str, code: i32, texts: &[&str]) -> Result<String> {
    let words: Vec<_> = line.split(' ').chain(["--output=table"]).collect();
    let output = env.cluster.dmctl().run(&words).await?;
    let printed = output.stderr + &output.stdout;

    let spaced = printed.split_whitespace().collect::<Vec<_>>().join(" ");
    let has_texts = texts.iter().all(|text| spaced.contains(text));
    ensure!(output.code == Some(code) && has_texts, "{line}: {:?}\n{printed}", output.code);

    Ok(printed)
}

/// The screen of a terminal in which the operator runs a command, and types `typed`.
async fn answer(env: &Environment, line: &str, typed: &str) -> Result<String> {
    let keyboard = env.folder.path().join("keyboard");
    std::fs::write(&keyboard, format!("{typed}\n"))?;

    let output = Command::new("script")
        .args(["-qefc", &format!("'{}' {line}", binary("dmctl")?.display()), "/dev/null"])
        .env("DM_MASTER_ADDR", env.cluster.master_addr("master1")?)
        .current_dir(env.folder.path())
        .stdin(File::open(keyboard)?)
        .output()
        .await?;

    let screen = String::from_utf8(output.stdout)?;
    ensure!(screen.contains("Type yes"), "{screen}");
    Ok(screen)
}

/// The HTTP API's answer to a command without options.
async fn post(env: &Environment, command: &str) -> Result<String> {
    let master = env.cluster.master_addr("master1")?;
    let url = format!("http://{master}/apis/v1alpha1/commands/{command}");
    let arguments = ["-s", "--noproxy", "*", "-d", r#"{"task": "app"}"#, &url];
    Ok(String::from_utf8(Command::new("curl").args(arguments).output().await?.stdout)?)
}
