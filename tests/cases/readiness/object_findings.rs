//! What blocks in the item Objects and what does not, and that each fix works.

use anyhow::{Context, Result, ensure};
use dm_config::TaskConfig;
use dm_tests::{Server, Version, config_text};
use serde_json::Value;

use crate::cutover::fixture::{Environment, checklist, items};

const OLD_VIEWS: &str = "\
    CREATE DATABASE old COLLATE utf8mb4_general_ci; USE old; \
    CREATE TABLE t (id INT PRIMARY KEY, gone INT); INSERT INTO t VALUES (1, 1); \
    CREATE VIEW broken AS SELECT gone FROM t; CREATE VIEW above AS SELECT * FROM broken; \
    CREATE DEFINER = nobody@nowhere VIEW orphan AS SELECT id FROM t; \
    CREATE DEFINER = nobody@nowhere SQL SECURITY INVOKER VIEW working AS SELECT id FROM t; \
    CREATE USER app IDENTIFIED BY 'x'; GRANT INSERT ON t TO app; GRANT SELECT ON broken TO app; \
    ALTER TABLE t DROP gone";

const SHOP: &str = "\
    CREATE DATABASE shop COLLATE utf8mb4_unicode_ci; USE shop; \
    SET NAMES utf8mb4 COLLATE utf8mb4_unicode_ci, sql_mode = ''; \
    CREATE TABLE product (id INT, version INT, PRIMARY KEY (id, version)); \
    CREATE TABLE price (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES product (id)); \
    CREATE TRIGGER compact AFTER INSERT ON product FOR EACH ROW SET @j = JSON_COMPACT('[]'); \
    CREATE FUNCTION is_uuid(n INT) RETURNS INT DETERMINISTIC RETURN 1; \
    CREATE PROCEDURE shadowed() DO is_uuid(1); \
    CREATE PROCEDURE scratch() CREATE TEMPORARY TABLE words (word TEXT); \
    CREATE PROCEDURE by_hand() DO 'a'";

#[tokio::test(flavor = "multi_thread")]
async fn only_what_gets_worse_in_mysql_blocks() -> Result<()> {
    let env = &Environment::start(Version::MYSQL_8_4, 1).await?;
    run(&env.maria, SHOP).await?;
    run(&env.target, "CREATE DATABASE shop").await?;

    let warning = precheck(env, "{}").await?;
    let alter = "ALTER DATABASE `shop` CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci";
    ensure!(warning.contains(alter) && !warning.contains("partial key"), "{warning}");
    let failure = precheck(env, "{restrict_fk_on_non_standard_key: 'ON'}").await?;
    ensure!(failure.contains("foreign keys of `shop`.`price`, which"), "{failure}");

    env.migrate("shop", &["maria"], "", "").await?;
    run(&env.maria, "ALTER TABLE shop.price ADD FOREIGN KEY (id) REFERENCES shop.product (id)")
        .await?;
    run(&env.target, "USE shop; SET sql_mode = ''; CREATE PROCEDURE by_hand() DO 'a'").await?;
    let findings = expect(env, "shop", &[62101, 62103, 62750, 62752]).await?.to_string();
    ensure!(findings.contains("JSON_COMPACT()") && findings.contains(alter), "{findings}");

    let substitute = "CREATE FUNCTION shop.json_compact(j TEXT) RETURNS TEXT NO SQL RETURN j";
    env.target.execute(&[alter, substitute]).await?;
    run(&env.maria, "CREATE OR REPLACE PROCEDURE shop.shadowed() DO shop.is_uuid(1)").await?;
    env.json("prepare shop --yes --adopt").await?;
    expect(env, "shop", &[]).await?;

    env.cutover(
        "shop --block external --accept-items=substitutes,settings --watch 0s --max-downtime 60s",
        &[],
    )
    .await?;
    run(&env.target, "INSERT INTO shop.product VALUES (1, 1); CALL shop.shadowed").await?;
    let keys = "SELECT COUNT(*) FROM information_schema.referential_constraints \
                WHERE constraint_schema = 'shop'";
    ensure!(env.target.number(keys).await? == 2);

    old_views_do_not_block(env, "mysql", env.mysql().await?).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn old_views_do_not_block_in_tidb() -> Result<()> {
    let env = &Environment::start(Version::TIDB, 1).await?;
    old_views_do_not_block(env, "maria", &env.maria).await
}

async fn old_views_do_not_block(env: &Environment, id: &str, source: &Server) -> Result<()> {
    source.execute_as_root(&OLD_VIEWS.split("; ").collect::<Vec<_>>()).await?;
    env.migrate("old", &[id], "", "").await?;
    env.json("prepare old --yes --admin root --change-settings").await?;

    let findings = expect(env, "old", &[62751]).await?.to_string();
    ensure!(
        ["`broken`", "`above`", "`orphan`"].iter().all(|view| findings.contains(view)),
        "{findings}"
    );

    env.cutover("old --accept-items=substitutes,settings --watch 0s --max-downtime 60s", &[])
        .await?;
    ensure!(env.target.number("SELECT id FROM old.working").await? == 1);

    Ok(())
}

async fn run(server: &Server, statements: &str) -> Result<()> {
    server.execute(&statements.split("; ").collect::<Vec<_>>()).await
}

/// The report for the shop, with these session variables in the target.
async fn precheck(env: &Environment, session: &str) -> Result<String> {
    let target = config_text::database(env.target.port());
    let target = target.replacen('{', &format!("{{session: {session}, "), 1);
    let text = config_text::task_head("shop", "all", &target)
        + "mysql-instances: [{source-id: maria, block-allow-list: b}]\n\
           block-allow-list: {b: {do-dbs: [shop]}}";
    Box::pin(env.grant_for(&TaskConfig::parse(&text)?.0)).await?;
    std::fs::write(env.folder.path().join("task.yaml"), text)?;

    Ok(env.cluster.dmctl().run(&["check-task", "task.yaml"]).await?.stdout)
}

/// The item Objects must have exactly the findings with these sorted codes.
async fn expect(env: &Environment, task: &str, codes: &[u64]) -> Result<Value> {
    let report = env.json(&format!("cutover {task} --dry-run --timeout 80s")).await?;
    let item = items(&checklist(&report)["items"]).find(|item| item["title"] == "Objects");
    let findings = &item.with_context(|| report.to_string())?["findings"];

    let mut found: Vec<_> =
        items(findings).filter_map(|finding| finding["code"].as_u64()).collect();
    found.sort_unstable();
    ensure!(found == codes, "{findings:#}");

    Ok(findings.clone())
}
