//! Triggers that would fail or fire twice in the target, because the task leaves tables out or
//! merges them.

use anyhow::{Context, Result, ensure};
use dm_config::{SourceConfig, SubtaskConfig, TaskConfig};
use dm_cutover::{
    Inventory, Migration,
    checklist::{Adoption, ObjectPlan},
};
use dm_cutover_machine::{Options, checklist::Topic};
use dm_tests::config_text;
use tokio::sync::watch;

use crate::cutover_checklist::fixture::{Shop, expect, item, ok, review};

const RULES: &str = "mysql-instances: [{source-id: s1, block-allow-list: b, \
    route-rules: [r, parts]}]
block-allow-list: {b: {do-dbs: [shop], ignore-tables: [{db-name: shop, tbl-name: excluded}]}}
routes:
  r: {schema-pattern: shop, target-schema: moved}
  parts: {schema-pattern: shop, table-pattern: 'part_*', target-schema: moved, target-table: parts}
";

/// Leaves `shop.excluded` out, and merges `shop.part_*`.
fn migration(shop: &Shop<'_>) -> Result<Migration> {
    let task =
        config_text::task_head("shop", "all", &config_text::database(shop.target.port())) + RULES;
    let source = config_text::source("s1", &config_text::database(shop.source.port()), false);
    let subtask = SubtaskConfig::resolve(
        &TaskConfig::parse(&task)?.0,
        &SourceConfig::parse(&source)?.0,
        None,
    )?;

    Migration::new(vec![subtask], Options::default(), watch::channel(String::new()).0)?
        .context("a subtask")
}

pub(crate) async fn what_a_program_names_must_exist(shop: &Shop<'_>) -> Result<()> {
    let in_source = [
        "USE shop",
        "CREATE TABLE excluded (id INT)",
        "CREATE TRIGGER audited AFTER INSERT ON orders FOR EACH ROW INSERT INTO excluded \
         VALUES (NEW.id)",
        "CREATE PROCEDURE scratch() BEGIN CREATE TEMPORARY TABLE rest (n INT); \
         INSERT INTO rest VALUES (1); END",
    ];
    shop.source.execute(&in_source).await?;
    let found = review(&migration(shop)?).await?;
    expect(&found, Topic::Objects, &[62101])?;

    let text = &item(&found, Topic::Objects).findings[0].text;
    ensure!(
        text == "the target lacks `moved`.`excluded`, which TRIGGER `moved`.`audited` uses",
        "{text}"
    );

    // If that is accepted, the application can still insert.
    shop.create_programs("dm", &found).await?;
    shop.target
        .execute(&["INSERT INTO moved.orders () VALUES ()", "CREATE TABLE moved.excluded (id INT)"])
        .await?;

    let found = review(&migration(shop)?).await?;
    expect(&found, Topic::Objects, &[])?;

    shop.create_programs("dm", &found).await?;
    shop.target.execute(&["INSERT INTO moved.orders () VALUES ()"]).await?;
    ensure!(shop.target.number("SELECT COUNT(*) FROM moved.excluded").await? == 1);

    // A routine that DM has created earlier is checked again.
    shop.source
        .execute(&[
            "DROP TRIGGER shop.audited",
            "CREATE PROCEDURE shop.wipe() DELETE FROM excluded",
        ])
        .await?;

    let task = migration(shop)?;
    let inventory = ok(Box::pin(Inventory::read(&task)).await)?;
    ok(Box::pin(ObjectPlan::apply(&task, &inventory, Adoption::Refuse)).await)?;
    shop.target.execute(&["DROP TRIGGER moved.audited", "DROP TABLE moved.excluded"]).await?;
    expect(&review(&task).await?, Topic::Objects, &[62101])?;

    Ok(())
}

pub(crate) async fn a_merged_table_gets_equal_triggers_once(shop: &Shop<'_>) -> Result<()> {
    let trigger = |shard: u8, value: &str| {
        format!(
            "CREATE TRIGGER shop.log_{shard} AFTER INSERT ON shop.part_{shard} \
             FOR EACH ROW INSERT INTO audit VALUES ({value})"
        )
    };

    let table = |name: &str| format!("CREATE TABLE {name} (id INT PRIMARY KEY)");
    shop.source
        .execute(&[
            &table("shop.part_1"),
            &table("shop.part_2"),
            "CREATE TABLE shop.audit (id INT)",
        ])
        .await?;
    shop.target.execute(&[&table("moved.parts"), "CREATE TABLE moved.audit (id INT)"]).await?;

    for change in [trigger(1, "NEW.id"), trigger(2, "-NEW.id")] {
        shop.source.execute(&[&change]).await?;
        let found = review(&migration(shop)?).await?;
        expect(&found, Topic::Objects, &[61543])?;
        ensure!(item(&found, Topic::Objects).findings[0].text.contains("different triggers"));
    }

    shop.source.execute(&["DROP TRIGGER shop.log_2", &trigger(2, "NEW.id")]).await?;
    let found = review(&migration(shop)?).await?;
    expect(&found, Topic::Objects, &[])?;

    shop.create_programs("dm", &found).await?;
    shop.target.execute(&["INSERT INTO moved.parts VALUES (1)"]).await?;
    ensure!(shop.target.number("SELECT COUNT(*) FROM moved.audit").await? == 1);

    Ok(())
}
