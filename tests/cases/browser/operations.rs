//! An operator's work, from a shard DDL to a new leader. Each screen is compared with dmctl, each
//! effect with the servers.

use anyhow::{Result, ensure};
use dm_tests::cluster::{Options, faults::Route};

use crate::browser::{chromium::LIMIT, fixture::*, page::Page};

const ADD_KEY: &str = "ALTER TABLE billing.invoices ADD UNIQUE one_each (amount)";

#[tokio::test]
async fn a_shard_ddl_waits_until_all_shards_have_run_it() -> Result<()> {
    Box::pin(shard_ddl(Box::pin(Fixture::start(1)).await?, ["MariaDB", "MariaDB"])).await
}

/// `source` and `target` are the products of the fixture's servers.
pub(crate) async fn shard_ddl(it: Fixture, [source, target]: [&str; 2]) -> Result<()> {
    let page = &it.page;
    it.create_sources().await?;

    page.open("").await?;
    it.start_task("shop", &SOURCES, "Replicating").await?;
    page.follow("[data-task=shop] a").await?;
    page.text(&format!("[data-node=source] [title^='shop_03 and 1 more on {source}']")).await?;
    page.text(&format!("[data-node=target] [title^='shop on {target}']")).await?;
    page.follow("[data-tab=shards]").await?;

    let ddls = [1, 2]
        .map(|shard| format!("ALTER TABLE shop_0{shard}.orders CHANGE note `<xss>` VARCHAR(200)"));
    let ddls = ddls.each_ref().map(String::as_str);
    it.sources[0].execute(&ddls).await?;
    page.text("[data-shard*=shop_02] [data-cell=waiting]").await?;
    page.text("[data-shard*=shop_04] [data-cell=awaited]").await?;

    let locks = it.dmctl("shard-ddl-lock").await?["locks"].take();
    assert_eq!(page.all("[data-lock]", "dataset.lock").await?, strings(&locks, "/ID"));
    assert_eq!(
        page.all("tr:has([data-cell=waiting])", "dataset.shard").await?,
        strings(&locks[0]["arrived"], "")
    );

    page.audit("shard-ddl").await?;

    let offered = page.text("[data-missing] [data-code]").await?;
    it.sources[1].execute(&offered.lines().collect::<Vec<_>>()).await?;
    page.text("[data-empty]").await?;
    it.until_rows("shop.orders WHERE `<xss>` = 'open'", 1000).await?;

    it.page.finish().await
}

#[tokio::test]
async fn an_error_is_fixed_a_row_is_repaired_and_the_leader_changes() -> Result<()> {
    Box::pin(fix_errors(Box::pin(Fixture::start(2)).await?)).await
}

pub(crate) async fn fix_errors(mut it: Fixture) -> Result<()> {
    create_table(&it.sources[0], "billing", "invoices", 1, 100).await?;
    it.create_sources().await?;
    it.page.open("").await?;
    it.start_task("billing", &SOURCES[..1], "Replicating").await?;
    Box::pin(skip_ddl(&it)).await?;
    Box::pin(repair(&it)).await?;
    Box::pin(show_refused_row(&it)).await?;
    Box::pin(transfer_leader(&mut it)).await?;

    it.page.follow("nav [href$=history]").await?;
    assert_eq!(
        it.page.all("[data-audit] th", "textContent").await?,
        strings(&it.dmctl("audit").await?["records"], "/command")
    );
    it.page.audit("history").await?;
    it.page.finish().await
}

#[tokio::test]
async fn the_cluster_page_shows_why_a_member_is_unhealthy() -> Result<()> {
    let options = Options { n_masters: 3, n_workers: 2, has_faults: true, ..Options::default() };
    let fixture = Box::pin(Fixture::start_with(options)).await?;
    let page = &fixture.page;
    fixture.create_sources().await?;
    page.open("").await?;
    fixture.start_task("shop", &SOURCES, "Replicating").await?;

    let port = fixture.target.port();
    fixture.cluster.faults()?.set_route("worker2", port, Route::Refused)?;
    page.open("cluster").await?;
    let reason = page.text("[data-worker=worker2] [data-label=Health]:has(.bad) small").await?;
    page.audit("cluster-unhealthy").await?;
    ensure!(reason.contains(&port.to_string()), "{reason}");
    ensure!(page.text("#totals").await?.contains("online, but 1 unhealthy"));

    fixture.page.finish().await
}

/// A damaged row makes the target refuse a new unique key.
async fn skip_ddl(it: &Fixture) -> Result<()> {
    let page = &it.page;
    page.follow("[data-task=billing] a").await?;
    it.target
        .execute(&["UPDATE billing.invoices SET amount = 14, note = '<xss>' WHERE id = 7"])
        .await?;
    it.sources[0].execute(&[ADD_KEY, "DELETE FROM billing.invoices WHERE id = 1"]).await?;

    let shown = page.text("[data-problem=Error] [data-error]").await?;
    assert_eq!(
        shown,
        format!("Error {}", it.subtask("billing").await?["result"]["errors"][0]["ErrCode"])
    );

    page.audit("refused-ddl").await?;
    page.follow("[data-action='binlog replace']").await?;
    ensure!(page.text("textarea").await?.contains("one_each"));

    page.audit("replace").await?;
    page.open("task?name=billing").await?;
    page.follow("[data-action='binlog skip']").await?;
    ensure!(page.text("[data-statement]").await?.contains("one_each"));
    assert_eq!(it.subtask("billing").await?["stage"], "Paused");

    confirm(page, "skip").await?;
    it.until_rows("billing.invoices", 99).await
}

async fn repair(it: &Fixture) -> Result<()> {
    let page = &it.page;
    page.open("task?name=billing&tab=differences").await?;
    it.dmctl("validation start billing --again").await?;

    let shown = page.text("[data-difference][data-state=open]").await?;
    let listed = it.dmctl("validation show-error billing").await?["error"].take();
    assert_eq!(page.all("[data-difference]", "dataset.difference").await?, strings(&listed, "/id"));
    ensure!(shown.contains("<xss>") && shown.contains(&strings(&listed, "/key")[0]), "{shown}");
    assert_eq!(
        page.all("[data-column] > *", "textContent").await?,
        ["amount", "49", "14", "note", "open", "<xss>"]
    );

    page.follow("[data-action='validation repair']").await?;
    confirm(page, "repair").await?;
    it.until_rows("billing.invoices WHERE note = 'open'", 99).await?;

    it.target.execute(&[ADD_KEY]).await
}

/// The main button shows the row at once.
async fn show_refused_row(it: &Fixture) -> Result<()> {
    let page = &it.page;
    page.open("task?name=billing").await?;
    it.target.execute(&["ALTER TABLE billing.invoices MODIFY note VARCHAR(4)"]).await?;
    it.sources[0].execute(&["INSERT INTO billing.invoices VALUES (500, 5000, 'overdue')"]).await?;
    assert_eq!(page.text("[data-problem=Error] .primary").await?, "Show refused row");

    page.audit("refused-row").await?;
    page.follow("[data-problem=Error] .primary").await?;
    ensure!(page.text("[data-details]").await?.contains("overdue"));

    page.audit("row").await?;
    it.target.execute(&["ALTER TABLE billing.invoices MODIFY note VARCHAR(200)"]).await?;

    // On a busy machine, the answer may come before the worker has resumed.
    it.cluster.dmctl().json(&["resume-task", "billing"]).await?;
    it.until_rows("billing.invoices", 100).await
}

async fn transfer_leader(it: &mut Fixture) -> Result<()> {
    let page = &it.page;
    page.follow("nav [href$=cluster]").await?;

    let old = it.cluster.wait_leader(LIMIT).await?;
    page.text(&format!("[data-master={old}][data-state=Leader]")).await?;
    page.follow("[data-action=transfer-leader]").await?;
    confirm(page, "transfer").await?;
    let new = it.cluster.wait_leader(LIMIT).await?;
    assert_ne!(new, old);

    page.open("cluster").await?;
    page.text(&format!("[data-master={new}][data-state=Leader]")).await.map(drop)
}

pub(crate) async fn confirm(page: &Page, name: &str) -> Result<()> {
    page.text("[data-effect]").await?;
    page.audit(&format!("confirm-{name}")).await?;
    page.follow("[data-confirm]").await
}
