//! `dmctl rollback` from TiDB, which has no reverse task. `cutover_repair.rs` tests the repair
//! itself.

use anyhow::{Result, ensure};
use dm_tests::{Version, contents};

use crate::cutover::fixture::{Environment, application_writes, migrate_application};

/// The defaults of MariaDB and TiDB differ, and TiDB has neither triggers nor routines.
const ACCEPTED: &str = "--accept-items=objects,settings,accounts,statements,substitutes";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn the_application_returns_from_tidb_with_its_rows_and_triggers() -> Result<()> {
    let env = &Environment::start(Version::TIDB, 1).await?;
    migrate_application(env).await?;
    let tables = [
        "CREATE TABLE lib.visit (n INT)",
        "INSERT INTO lib.visit VALUES (1), (1), (2)",
        "CREATE TABLE lib.shelf (id TINYINT AUTO_INCREMENT PRIMARY KEY)",
        "INSERT INTO lib.shelf VALUES (1), (2)",
    ];
    env.maria.execute(&tables).await?;
    // Waits until the target has these tables.
    env.json("cutover lib --dry-run --recompare --timeout 80s").await?;
    env.cutover(&format!("lib {ACCEPTED} --watch 1ms"), &[]).await?;

    let writes = [
        "DELETE FROM moved.visit WHERE n = 1 LIMIT 1",
        "UPDATE moved.visit SET n = 3 WHERE n = 2",
        "UPDATE moved.audit SET book_id = 7",
        "INSERT INTO moved.shelf VALUES (NULL), (NULL)",
        "DELETE FROM moved.shelf WHERE id = 4",
    ];
    env.target.execute(&writes).await?;
    ensure!(application_writes(&env.target, "moved").await?);
    let report = env.json("rollback lib --dry-run").await?.to_string();
    ensure!(report.contains("3 inserts, 1 update and 2 deletes"), "{report}");
    ensure!(env.maria.number("SELECT COUNT(*) FROM lib.visit").await? == 3);

    let report = env.json(&format!("rollback lib --yes {ACCEPTED} --watch 1ms")).await?;
    ensure!(report["result"] == true, "{report}");
    contents::same((&env.maria, "lib"), (&env.target, "moved")).await?;
    ensure!(!matches!(application_writes(&env.target, "moved").await, Ok(true)));
    ensure!(application_writes(&env.maria, "lib").await?);
    ensure!(
        env.maria.number("SELECT COUNT(*) FROM lib.audit").await? == 2,
        "the trigger is missing"
    );
    env.maria.execute(&["INSERT INTO lib.shelf VALUES (NULL)"]).await?;
    ensure!(env.maria.number("SELECT MAX(id) FROM lib.shelf").await? == 5);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn ids_in_tidb_follow_the_sources_and_return_with_a_rollback() -> Result<()> {
    let env = &Environment::start(Version::TIDB, 1).await?;
    let table =
        |name: &str, of: &str| format!("CREATE TABLE {name} (id {of} AUTO_INCREMENT PRIMARY KEY)");
    let database = "CREATE DATABASE app CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci";
    env.maria.execute(&[database]).await?;
    env.target.execute(&[database, &table("app.existing", "INT")]).await?;

    let tables = [("tiny", "TINYINT"), ("plain", "INT"), ("spread", "INT"), ("existing", "INT")];
    for (name, of) in tables {
        let name = format!("app.{name}");
        env.maria
            .execute(&[&table(&name, of), &format!("INSERT INTO {name} VALUES (1), (2), (3)")])
            .await?;
    }

    create_account(env).await?;
    env.migrate("app", &["maria"], "", "table-ids: ['spread=scattered']").await?;
    let report = env.json("cutover app --dry-run --recompare --timeout 80s").await?.to_string();
    ensure!(report.contains("range of IDs for `app`.`existing`, so"), "{report}");
    ensure!(
        report.contains("can overflow the AUTO_INCREMENT column of `app`.`tiny`, so"),
        "{report}"
    );

    // Both findings belong to the item Schema.
    env.cutover(&format!("app {ACCEPTED},schema --watch 1ms"), &[]).await?;

    for (name, _) in tables {
        env.target.execute(&[&format!("INSERT INTO app.{name} VALUES (NULL), (NULL)")]).await?;
        ensure!(
            env.target.number(&format!("SELECT MAX(id) FROM app.{name}")).await? == 5,
            "{name}"
        );
        env.target.execute(&[&format!("DELETE FROM app.{name} WHERE id = 5")]).await?;
    }

    let report = env.json(&format!("rollback app --yes {ACCEPTED} --watch 1ms")).await?;
    ensure!(report["result"] == true, "{report}");
    contents::same((&env.maria, "app"), (&env.target, "app")).await?;

    for (name, _) in tables {
        env.maria.execute(&[&format!("INSERT INTO app.{name} VALUES (NULL)")]).await?;
        ensure!(env.maria.number(&format!("SELECT MAX(id) FROM app.{name}")).await? == 6, "{name}");
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn cached_ids_that_overflow_their_column_block_a_cutover_to_tidb() -> Result<()> {
    let env = &Environment::start(Version::TIDB, 1).await?;
    let database = "CREATE DATABASE app CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci";
    let table = "CREATE TABLE app.t (id TINYINT AUTO_INCREMENT, \
                 PRIMARY KEY (id) /*T![clustered_index] NONCLUSTERED */)";
    env.target.execute(&[database, table]).await?;
    env.maria.execute(&[database, table, "INSERT INTO app.t VALUES (1), (2), (3)"]).await?;

    create_account(env).await?;
    env.migrate("app", &["maria"], "", "").await?;
    let report = env.json("cutover app --dry-run --recompare --timeout 80s").await?.to_string();
    ensure!(report.contains("column of `app`.`t`, so the first INSERT would fail"), "{report}");

    env.target.execute(&["ALTER TABLE app.t MODIFY id INT NOT NULL AUTO_INCREMENT"]).await?;
    env.cutover(&format!("app {ACCEPTED} --watch 1ms"), &[]).await?;
    env.target.execute(&["INSERT INTO app.t VALUES (NULL)"]).await?;
    ensure!(env.target.number("SELECT COUNT(*) FROM app.t WHERE id > 3").await? == 1);

    Ok(())
}

/// A cutover needs an account that its block can stop.
async fn create_account(env: &Environment) -> Result<()> {
    for server in [&env.maria, &env.target] {
        server
            .execute_as_root(&[
                "CREATE USER app IDENTIFIED BY 'x'",
                "GRANT SELECT, INSERT ON app.* TO app",
            ])
            .await?;
    }
    Ok(())
}
