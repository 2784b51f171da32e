//! Every screen of a busy cluster with an error, a waiting shard DDL, differences and a copy.
//! `make screenshots` saves them.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::writer::Writer;
use mysql_async::prelude::Queryable;

use crate::browser::{
    fixture::*,
    page::{OTHER_LOOKS, screenshot_folder},
};

/// Name, address, and an element that shows that the data has arrived.
const SCREENS: [(&str, &str, &str); 15] = [
    ("overview", "", "[data-problem]"),
    ("task", "task?name=inventory", "[data-chart]"),
    ("error", "task?name=billing", "[data-workaround]"),
    ("rounds", "task?name=analytics", "#stages:has(progress) [data-stat=Lag]"),
    ("copy", "task?name=analytics&tab=tables", "[data-table] progress"),
    ("shards", "task?name=shop&tab=shards", "[data-cell=waiting]"),
    ("differences", "task?name=crm&tab=differences", "[data-difference]"),
    ("statements", "task?name=crm&tab=statements", "[data-statements=Findings]"),
    ("timeline", "task?name=billing&tab=timeline", "[data-event]"),
    ("merge", "task?name=shop", "[data-step=Rollback] code"),
    ("mirror-without-proxy", "task?name=inventory&tab=mirror", "#proxy [data-command]"),
    ("cutover", "task?name=crm&tab=cutover", "[data-readiness='Not checked']"),
    ("config", "task?name=shop&tab=config", "[data-code]"),
    ("cluster", "cluster", "[data-worker]"),
    ("manual", concat!("manual/", "move/grants.md"), ".manual pre"),
];

/// The target lacks the FULLTEXT index, and compares `note` as binary.
const GENERAL_LOG: &str = "\t\t     7 Init DB\tcrm\n\
                           \t\t     7 Query\tSELECT id, amount FROM contacts \
                           WHERE note = 'OPEN' AND id < 10\n\
                           \t\t     7 Query\tSELECT COUNT(*) FROM contacts \
                           WHERE note LIKE 'Op%' AND id < 10\n\
                           \t\t     7 Query\tSELECT id FROM contacts \
                           WHERE MATCH (note) AGAINST ('renewal')\n\
                           \t\t     7 Query\tCALL merge_contacts(17, 52)\n";

#[tokio::test]
async fn every_screen_of_a_busy_cluster_is_accessible() -> Result<()> {
    Box::pin(visit_every_screen(Box::pin(Fixture::start(3)).await?)).await
}

pub(crate) async fn visit_every_screen(it: Fixture) -> Result<()> {
    let page = &it.page;
    it.create_sources().await?;
    page.open("").await?;
    let writer = Box::pin(replicate(&it)).await?;

    // The following updates must keep the focus.
    page.evaluate("document.getElementById('search').focus()").await?;
    Box::pin(cause_problems(&it)).await?;
    assert_eq!(page.evaluate("document.activeElement.id").await?, "search");

    let mut tasks = page.all("[data-task]", "dataset.task").await?;
    ensure!(tasks[..3] == ["billing", "crm", "shop"], "{tasks:?}");

    tasks.sort();
    assert_eq!(tasks, strings(&it.dmctl("query-status").await?["tasks"], "/taskName"));

    if screenshot_folder().is_some() {
        // Fills the charts.
        writer.go_on(60).await?;
    }

    for (name, path, element) in SCREENS {
        page.open(path).await?;
        page.text(element).await?;
        let text = page.text("main").await?;
        ensure!(name != "rounds" || text.matches(" left").count() == 1, "{text}");
        page.audit_in(name, &OTHER_LOOKS).await?;
        page.audit(name).await?;
    }

    writer.stop().await?;
    it.page.finish().await
}

async fn replicate(it: &Fixture) -> Result<Writer> {
    for (idx, database, table) in
        [(0, "inventory", "stock"), (0, "billing", "invoices"), (1, "crm", "contacts")]
    {
        create_table(&it.sources[idx], database, table, 1, 300).await?;
        it.start_task(database, &[SOURCES[idx]], "Replicating").await?;
    }

    it.start_task("shop", &SOURCES, "Replicating").await?;
    let mut conn = it.sources[0].connect().await?;

    Ok(Writer::spawn(move |control| async move {
        let mut pace = tokio::time::interval(Duration::from_millis(500));
        while !control.is_stopped() {
            pace.tick().await;
            for table in ["inventory.stock", "billing.invoices"] {
                let n_rows: u32 = rand::random_range(1..120);
                conn.query_drop(format!(
                    "UPDATE {table} SET amount = amount + 1 WHERE id <= {n_rows}"
                ))
                .await?;
            }

            control.count_change();
        }

        anyhow::Ok(())
    }))
}

/// The copy would take longer than the test may.
async fn cause_problems(it: &Fixture) -> Result<()> {
    for (table, n_rows) in [("campaigns", 4000), ("events", 9000), ("sessions", 90_000)] {
        create_table(&it.sources[1], "analytics", table, 1, n_rows).await?;
    }

    it.start_task("analytics", &SOURCES[1..], "Copying").await?;
    for shard in 0..3_usize {
        let ddl = format!("ALTER TABLE shop_0{}.orders CHANGE note remark VARCHAR(200)", shard + 1);
        it.sources[shard / 2].execute(&[ddl.as_str()]).await?;
    }

    it.target
        .execute(&[
            "UPDATE crm.contacts SET amount = 0 WHERE id = 17",
            "DELETE FROM crm.contacts WHERE id = 52",
        ])
        .await?;
    it.dmctl("validation start crm --again").await?;
    it.until_state("crm", "Differences").await?;

    it.sources[1]
        .execute_as_root(&["SET sql_log_bin = 0", "ALTER TABLE crm.contacts ADD FULLTEXT (note)"])
        .await?;
    it.target.execute(&["ALTER TABLE crm.contacts MODIFY note VARCHAR(200) BINARY"]).await?;
    std::fs::write(it.cluster.folder().join("general.log"), GENERAL_LOG)?;
    it.cluster.dmctl().json(&["check-statements", "crm", "--log", "general.log"]).await?;
    it.until_state("shop", "Shard DDL").await?;

    it.target.execute(&["ALTER TABLE billing.invoices ADD remark TEXT"]).await?;
    it.sources[0]
        .execute(&["ALTER TABLE billing.invoices CHANGE note remark VARCHAR(200)"])
        .await?;

    it.until_state("billing", "Error").await
}
