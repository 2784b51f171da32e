//! A cutover there and back through a follower's pages. Each effect is compared with the servers.

use std::fs;

use anyhow::{Result, ensure};
use dm_tests::{
    Server, config_text,
    proxy::{Proxy, start_mirror},
};
use mysql_async::{Conn, prelude::Queryable};

use crate::browser::{fixture::*, operations::confirm, page::Page};

const SUMMARY: &str = "task?name=billing";
const TAB: &str = "task?name=billing&tab=cutover";

const ACCEPT_ALL: &str = "document.getElementsByName('accept').forEach(box => box.checked = true)";

const APPLICATION: [&str; 2] = [
    "CREATE USER app@'%' IDENTIFIED BY 's3cret'",
    "GRANT SELECT, INSERT, UPDATE, DELETE ON billing.* TO app@'%'",
];

#[tokio::test]
async fn an_application_moves_to_the_target_and_back() -> Result<()> {
    Box::pin(there_and_back(Box::pin(Fixture::start(2)).await?)).await
}

pub(crate) async fn there_and_back(it: Fixture) -> Result<()> {
    Box::pin(replicate(&it)).await?;
    Box::pin(work_through_the_checklist(&it)).await?;
    Box::pin(abort_a_stuck_cutover(&it)).await?;
    Box::pin(cut_over(&it)).await?;
    Box::pin(go_back(&it)).await?;

    it.page.finish().await
}

/// Accepts every finding of the checklist, and cuts over.
pub(crate) async fn into_another_product(it: &Fixture) -> Result<()> {
    let page = &it.page;
    Box::pin(replicate(it)).await?;
    it.target.execute_as_root(&APPLICATION).await?;

    page.open(TAB).await?;
    check(page).await?;
    page.audit("cutover-checklist").await?;
    page.evaluate(ACCEPT_ALL).await?;
    check(page).await?;
    page.follow("[data-action=cutover]").await?;
    confirm(page, "cutover").await?;
    page.text("[data-cutover='Cut over']").await?;
    page.audit("cutover-done").await
}

/// The rollback is by comparison.
pub(crate) async fn into_another_product_and_back(it: Fixture) -> Result<()> {
    let page = &it.page;
    Box::pin(into_another_product(&it)).await?;

    it.target.execute_as_root(&["INSERT INTO billing.invoices VALUES (101, 1, 'new')"]).await?;
    page.follow("[data-action=rollback]").await?;
    page.evaluate(ACCEPT_ALL).await?;
    confirm(page, "rollback").await?;
    page.text("[data-cutover='Rolled back']").await?;
    page.audit("rollback-report").await?;
    assert_eq!(it.sources[0].number("SELECT COUNT(*) FROM billing.invoices").await?, 101);

    it.page.finish().await
}

#[tokio::test]
async fn the_stage_bar_leads_to_the_proxy_and_the_mirror() -> Result<()> {
    let it = Box::pin(Fixture::start(1)).await?;
    let page = &it.page;
    Box::pin(replicate(&it)).await?;
    it.target.execute_as_root(&APPLICATION).await?;
    page.open(SUMMARY).await?;
    assert_eq!(
        page.all("#stages li", "dataset.step").await?,
        ["Migrate", "Prepare", "Mirror", "Cutover", "Rollback"]
    );

    let tops = page.all("#stages .button", "getBoundingClientRect().top.toFixed()").await?;
    ensure!(
        tops.len() == 4 && tops.iter().all(|top| *top == tops[0]),
        "the buttons are not in one row: {tops:?}"
    );

    page.follow("[data-step=Mirror] a").await?;
    ensure!(page.text("#proxy [data-command]").await?.contains("--task billing"));

    let proxy = Proxy::start(&it.cluster, "billing", "proxy1", &[]).await?;
    let mut conn = Conn::new(proxy.opts_as("app", "s3cret")).await?;
    page.open(SUMMARY).await?;
    page.follow("[data-step=Mirror] [data-action=mirror]").await?;
    page.audit("confirm-mirror").await?;

    // Unlike the confirmation, this waits until the proxy mirrors.
    start_mirror(&it.cluster, "billing").await?;
    for id in 1..=12 {
        conn.query_drop(format!("SELECT amount FROM billing.invoices WHERE id = {id}")).await?;
        conn.query_drop(format!("SELECT COUNT(*) FROM billing.payments WHERE amount > {id}"))
            .await?;
    }

    conn.ping().await?;
    page.open("task?name=billing&tab=mirror").await?;
    page.follow("[data-action='mirror --stop']").await?;
    page.follow("[data-confirm]").await?;
    page.text("[data-action=mirror]").await?;
    page.text("[data-chart='Added time']").await?;
    page.audit("mirror").await?;
    page.open(SUMMARY).await?;
    page.audit("task-mirrored").await?;

    it.page.finish().await
}

#[tokio::test]
async fn a_rollback_by_comparison_shows_its_plan() -> Result<()> {
    let fixture = Box::pin(Fixture::start(1)).await?;
    let Fixture { page, target, .. } = &fixture;
    Box::pin(replicate(&fixture)).await?;
    target.execute_as_root(&APPLICATION).await?;
    fixture.dmctl("cutover billing --no-reverse").await?;

    let changes = [
        "TRUNCATE billing.payments",
        "ALTER TABLE billing.invoices ADD due DATE",
        "UPDATE billing.invoices SET note = 'paid' WHERE id <= 7",
    ];
    target.execute(&changes).await?;
    page.open(TAB).await?;
    page.follow("[data-action=rollback]").await?;
    page.audit("rollback-plan").await?;
    ensure!(page.text("[data-repair-plan] tr:has(.badge)").await?.contains("payments"));

    page.click("[name=lose]").await?;
    page.follow("[data-confirm]").await?;
    page.text("[data-cutover='Rolled back']").await?;
    page.text("#stages [data-step=Rollback][data-state=done]").await?;
    page.audit("rollback-report").await?;
    assert_eq!(fixture.sources[0].number("SELECT COUNT(*) FROM billing.payments").await?, 0);

    fixture.page.finish().await
}

async fn replicate(it: &Fixture) -> Result<()> {
    let source = &it.sources[0];
    for (table, n_rows) in [("invoices", 100), ("payments", 40)] {
        create_table(source, "billing", table, 1, n_rows).await?;
    }

    source.execute_as_root(&APPLICATION).await?;
    source.execute(&["CREATE INDEX by_amount ON billing.invoices (amount)"]).await?;
    it.create_sources().await?;

    let file = config_text::task_head("billing", "all", &config_text::database(it.target.port()))
        + "mysql-instances: [{source-id: db-eu, block-allow-list: b, validator-config-name: v}]\n\
           block-allow-list: {b: {do-dbs: [billing]}}\n\
           validators: {v: {mode: full, budget: 100%}}\n";
    fs::write(it.cluster.folder().join("task.yaml"), file)?;
    it.dmctl("start-task task.yaml").await?;
    it.page.open("").await?;

    it.until_state("billing", "Replicating").await
}

/// The target lacks the application's account, which is fixed, and an index, which is accepted.
async fn work_through_the_checklist(it: &Fixture) -> Result<()> {
    let page = &it.page;
    it.target.execute(&["DROP INDEX by_amount ON billing.invoices"]).await?;
    page.open(TAB).await?;
    assert_eq!(page.text("#readiness [data-command]").await?, "dmctl cutover billing");

    check(page).await?;
    let blocking = page.all("[data-item][data-state=blocks]", "dataset.item").await?;
    ensure!(
        ["schema", "accounts"].iter().all(|item| blocking.iter().any(|name| name == item)),
        "{blocking:?}"
    );
    ensure!(page.text("[data-item=schema] .found").await?.contains("by_amount"));
    ensure!(page.all("[data-action=cutover]", "value").await?.is_empty());
    page.audit("cutover-checklist").await?;

    let script = page
        .evaluate("fetch(document.querySelector('[data-script=accounts]')).then(it => it.text())")
        .await?;
    ensure!(script.as_str().is_some_and(|it| it.contains("CREATE USER")), "{script}");

    page.follow("[data-action=prepare]").await?;
    ensure!(page.all("[data-details] li", "textContent").await?.concat().contains("CREATE USER"));
    page.audit("prepare").await?;

    let entries = "for (const [name, value] of [['administrator', 'root'], ['password-of-app@%', \
                   's3cret']]) document.getElementsByName(name).forEach(field => \
                   field.value = value)";
    page.evaluate(entries).await?;

    confirm(page, "prepare").await?;
    check(page).await?;
    page.text("[data-item=accounts][data-state=ok]").await?;
    page.click("[data-item=schema] [name=accept]").await?;
    check(page).await?;

    page.text("[data-item=schema][data-state=accepted]").await.map(drop)
}

/// The pause command of a dmctl does not end.
async fn abort_a_stuck_cutover(it: &Fixture) -> Result<()> {
    let page = &it.page;
    let dmctl = it.cluster.dmctl();
    let flags = "cutover billing --max-downtime 2m --command-timeout 2m --resume-command true";
    let words: Vec<&str> = flags.split(' ').chain(["--pause-command", "sleep 120"]).collect();
    let abort = async {
        assert_eq!(page.text("[data-outstanding=pause] [data-code]").await?, "sleep 120");
        let before = page.text("[data-clock]").await?;
        page.audit("cutover-running").await?;
        assert_ne!(page.text("[data-clock]").await?, before);
        page.follow("[data-action='cutover abort']").await?;
        page.text("[data-cutover=Aborted]").await
    };

    tokio::try_join!(dmctl.run(&words), abort).map(drop)
}

async fn cut_over(it: &Fixture) -> Result<()> {
    let page = &it.page;
    page.follow("[data-action='cutover rehearse']").await?;
    page.follow("[data-confirm]").await?;
    page.text("[data-cutover=Rehearsed]").await?;
    ensure!(!is_blocked(&it.sources[0]).await?);
    page.click("#last summary").await?;
    page.audit("cutover-rehearsed").await?;

    page.follow("[data-action=cutover]").await?;
    assert_eq!(page.text("[data-command]").await?, "dmctl cutover billing");
    confirm(page, "cutover").await?;
    page.text("[data-cutover='Cut over']").await?;
    ensure!(is_blocked(&it.sources[0]).await? && !is_blocked(&it.target).await?);
    page.text("#stages [data-step=Cutover][data-state=done]").await?;
    page.audit("cutover-done").await?;
    page.follow("[data-report]").await?;
    assert_eq!(page.all("[data-table] .badge", "textContent").await?, ["Equal", "Equal"]);
    page.audit("cutover-report").await?;

    page.open(TAB).await?;
    page.follow("[data-action='rollback --method=discard']").await?;
    page.text("[data-details] li").await?;
    ensure!(is_blocked(&it.sources[0]).await?);
    page.open("").await?;
    it.until_state("billing-back", "Replicating").await?;
    page.audit("overview-cut-over").await?;
    page.follow("[data-task=billing-back] a").await?;
    page.text("[data-application=Target]").await?;
    page.text("[data-step=Rollback] [data-action=rollback]").await?;
    page.audit("task-reverse").await?;
    page.open("").await
}

async fn go_back(it: &Fixture) -> Result<()> {
    let page = &it.page;
    let source = &it.sources[0];
    it.target.execute_as_root(&["INSERT INTO billing.invoices VALUES (101, 1, 'new')"]).await?;
    page.follow("[data-migration=billing] a").await?;
    page.follow("[data-action=rollback]").await?;
    confirm(page, "rollback").await?;
    page.text("[data-cutover='Rolled back']").await?;
    ensure!(!is_blocked(source).await? && is_blocked(&it.target).await?);
    assert_eq!(source.number("SELECT COUNT(*) FROM billing.invoices").await?, 101);

    it.target.execute_as_root(&["DELETE FROM billing.payments WHERE id = 1"]).await?;
    page.text("[data-cutover='Late writes']").await?;
    ensure!(page.text("[data-finding]").await?.contains("payments"));
    page.audit("cutover-late-writes").await?;

    page.open("").await?;
    page.follow("[data-task=billing] a").await?;
    page.text("[data-application=Source]").await?;
    page.text("[data-step=Cutover]:not([data-state=done]) [data-action]").await?;
    ensure!(
        page.text("[data-step=Rollback]")
            .await?
            .contains("Somebody has written to the former primary.")
    );
    page.audit("task-rolled-back").await?;

    // Dry runs come from the checklist and from the links that the audits have followed.
    page.open("history").await?;
    let records = it.dmctl("audit billing --limit 500").await?["records"].take();
    let results = strings(&records, "/outcome").into_iter().zip(strings(&records, "/command"));
    let moves = results.filter(|(_, command)| {
        ["cutover billing", "cutover rehearse", "rollback billing"]
            .iter()
            .any(|verb| command.starts_with(verb))
    });
    let outcomes: Vec<String> = moves.map(|(outcome, _)| outcome).collect();
    assert_eq!(outcomes, ["done", "done", "done", "undone"], "{records:#}");

    page.audit("history-of-cutovers").await
}

async fn check(page: &Page) -> Result<()> {
    page.follow("[data-action='cutover --dry-run']").await?;
    page.text("[data-item=data]").await.map(drop)
}

/// Whether either kind of write block is in force.
async fn is_blocked(server: &Server) -> Result<bool> {
    let sql = "SELECT @@read_only + COUNT(*) FROM mysql.global_priv \
               WHERE User = 'app' AND JSON_EXTRACT(Priv, '$.account_locked') = true";
    Ok(server.number(sql).await? > 0)
}
