//! A rollback by comparison to two servers whose tenants have moved into one target.

mod deaths;
mod tenants;

use anyhow::{Context, Result, ensure};
use dm_tests::{ServerKind, Version};
use serde_json::Value;

use self::tenants::{Tenants, is_open};
use super::schema::{LIMITS, succeeds};
use crate::cutover::fixture::{Environment, UTF8, checklist, items};

const OMITTED_CHANGE: u64 = 62645;
const LARGE_LOSS: u64 = 62655;
const NEW_DATABASE: u64 = 62678;
const SHARED_DATABASE: u64 = 62679;

/// What the application does in the target that has a single home.
const RELEASE: [&str; 8] = [
    "INSERT INTO app_a.sale VALUES (2)",
    "INSERT INTO app_b.sale VALUES (3), (4)",
    "DELETE FROM tenant_shared.of_b WHERE id = 1",
    "ALTER TABLE tenant_a.item ADD price INT NOT NULL DEFAULT 7",
    "CREATE TABLE app_b.fresh (id INT PRIMARY KEY)",
    "INSERT INTO app_b.fresh VALUES (1)",
    "CREATE DEFINER = app VIEW tenant_b.ids AS SELECT id FROM tenant_b.item",
    "DROP VIEW app_b.sales",
];

#[tokio::test(flavor = "multi_thread")]
async fn everything_returns_to_its_own_server_from_mariadb() -> Result<()> {
    Box::pin(everything_returns(ServerKind::MariaDb.into())).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn everything_returns_to_its_own_server_from_tidb() -> Result<()> {
    Box::pin(everything_returns(Version::TIDB)).await
}

async fn everything_returns(target: Version) -> Result<()> {
    let tenants = Box::pin(Tenants::cut_over(target, 1)).await?;
    let env = &tenants.env;
    env.target.execute(&RELEASE).await?;

    env.target.execute(&["CREATE DATABASE app_c"]).await?;
    let sign_ups = ["tenant_chosen", "tenant_lost"].map(|name| {
        [
            format!("CREATE DATABASE {name} {UTF8}"),
            format!("CREATE TABLE {name}.item (id INT PRIMARY KEY)"),
            format!("INSERT INTO {name}.item VALUES (1)"),
        ]
    });
    let sign_ups: Vec<&str> = sign_ups.iter().flatten().map(String::as_str).collect();
    env.target.execute(&sign_ups).await?;

    let shared = "CREATE TABLE tenant_shared.chosen (id INT PRIMARY KEY)";
    let link = "ALTER TABLE tenant_b.item ADD CONSTRAINT link FOREIGN KEY (id) \
                REFERENCES tenant_a.item (id)";
    env.target.execute(&[shared, "INSERT INTO tenant_shared.chosen VALUES (1)", link]).await?;

    let report = env.json("rollback app --dry-run").await?;
    let expected = [OMITTED_CHANGE, NEW_DATABASE, NEW_DATABASE, SHARED_DATABASE];
    ensure!(codes(&report) == expected, "{report}");
    ensure!(report.to_string().contains("so they stay there: `app_c`\""), "{report}");
    ensure!(fix(&report, "tenant_chosen")?.ends_with("CHARACTER SET utf8mb4;"), "{report}");

    let [off, on] = ["OFF", "ON"].map(|value| format!("SET GLOBAL super_read_only = {value}"));
    env.mysql().await?.execute(&[&off, fix(&report, "tenant_chosen")?, &on]).await?;
    env.maria.execute(&[shared]).await?;
    env.target.execute(&["ALTER TABLE tenant_b.item DROP FOREIGN KEY link"]).await?;

    // Consent for one server's table does not cover the table of that name on the other server, and
    // the first server is not repaired while the second one blocks.
    env.target.execute(&["DELETE FROM app_a.note", "DELETE FROM app_b.note"]).await?;
    let report = env.json("rollback app --dry-run").await?;
    ensure!(codes(&report) == [LARGE_LOSS, LARGE_LOSS, NEW_DATABASE], "{report}");

    let losses: Vec<&str> =
        items(&report["repairPlan"]["losses"]).filter_map(Value::as_str).collect();
    let line =
        format!("rollback app --yes --accounts app --stop-others --lose {}", losses[..2].join(","));
    let refused = env.json(&format!("{line} {LIMITS}")).await?;
    ensure!(codes(&refused) == [LARGE_LOSS], "{refused}");
    assert_eq!(env.maria.number("SELECT COUNT(*) FROM app.sale").await?, 1);

    succeeds(env, &format!("{line},{}", losses[2])).await?;
    tenants.have_the_targets_rows().await?;
    ensure!(tenants.open_servers().await == [true, true] && !is_open(&env.target).await);
    tenants.have_their_triggers().await?;
    Box::pin(has_each_object_once(env)).await
}

async fn has_each_object_once(env: &Environment) -> Result<()> {
    let listing = "SELECT GROUP_CONCAT(name ORDER BY name SEPARATOR ' ') FROM (\
                   SELECT CONCAT(table_schema, '.', table_name) AS name \
                   FROM information_schema.tables \
                   UNION ALL SELECT CONCAT(routine_schema, '.', routine_name) \
                   FROM information_schema.routines \
                   UNION ALL SELECT CONCAT(event_schema, '.', event_name) \
                   FROM information_schema.events WHERE status = 'ENABLED') AS found \
                   WHERE name LIKE 'app%' OR name LIKE 'tenant%'";
    assert_eq!(
        env.maria.text(listing).await?,
        "app.audit app.note app.sale app.sales tenant_a.item tenant_shared.chosen \
         tenant_shared.of_a tenant_shared.view_of_a"
    );
    assert_eq!(
        env.mysql().await?.text(listing).await?,
        "app.audit app.fresh app.note app.sale tenant_b.ids tenant_b.item tenant_chosen.item \
         tenant_shared.event_of_b tenant_shared.of_b tenant_shared.routine_of_b"
    );

    assert_eq!(env.maria.number("SELECT SUM(price) FROM tenant_a.item").await?, 14);
    assert_eq!(env.maria.number("SELECT COUNT(*) FROM tenant_shared.chosen").await?, 1);
    assert_eq!(env.mysql().await?.number("SELECT COUNT(*) FROM tenant_chosen.item").await?, 1);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn prepare_brings_a_new_account_to_each_server_that_needs_it() -> Result<()> {
    let tenants = Box::pin(Tenants::cut_over(ServerKind::MariaDb.into(), 1)).await?;
    let env = &tenants.env;
    let grants = ["GRANT SELECT ON app_a.* TO report", "GRANT SELECT ON tenant_b.* TO report"];
    env.target.execute_as_root(&[&["CREATE USER report"], &grants[..]].concat()).await?;

    let report = env.json("rollback app --dry-run --accounts app").await?;
    ensure!(codes(&report).len() == 2, "{report}");

    for is_last in [false, true] {
        let report = env.json("prepare app --yes --admin root").await?;
        ensure!(report["result"] == is_last, "{report}");
    }

    assert_eq!(env.mysql().await?.number("SELECT @@super_read_only").await?, 1);

    let granted =
        "SELECT GROUP_CONCAT(db) FROM mysql.db WHERE user = 'report' AND db NOT LIKE 'dm:%'";
    assert_eq!(env.maria.text(granted).await?, "app");
    assert_eq!(env.mysql().await?.text(granted).await?.replace('\\', ""), "tenant_b");
    succeeds(env, "rollback app --yes --accounts app").await.map(drop)
}

fn blocking(report: &Value) -> impl Iterator<Item = &Value> {
    let all = items(&checklist(report)["items"]).flat_map(|item| items(&item["findings"]));
    all.filter(|finding| finding["severity"] == "blocks")
}

/// Those of the findings that block, in ascending order.
fn codes(report: &Value) -> Vec<u64> {
    let mut codes: Vec<u64> = blocking(report).filter_map(|it| it["code"].as_u64()).collect();
    codes.sort_unstable();
    codes
}

/// The printed statement that contains `text`.
fn fix<'a>(report: &'a Value, text: &str) -> Result<&'a str> {
    let commands = blocking(report).filter_map(|finding| finding["command"].as_str());
    commands.flat_map(str::lines).find(|sql| sql.contains(text)).context("a printed fix")
}
