//! From addresses to a running task.

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server, ServerOptions, Version, certificates::Authority, cluster::Options, process::binary,
};
use tokio::process::Command;

use crate::browser::{fixture::*, operations::confirm, page::Page};

const NEXT: &str = "[data-next]";
const PASSWORD: &str = "s3cret @/%41\"&";

#[tokio::test]
async fn shards_of_two_servers_are_merged() -> Result<()> {
    let it = Box::pin(Fixture::start(1)).await?;
    let page = &it.page;

    for (source, privileges) in it.sources.iter().zip(["ALL", "SELECT"]) {
        create_user(source, privileges).await?;
    }
    for (source, database) in it.sources.iter().zip(["shop_02", "shop_04"]) {
        let sql = format!("CREATE TABLE {database}.units (id INT PRIMARY KEY) SELECT 1 AS id");
        source.execute(&[sql.as_str()]).await?;
    }

    create_user(&it.target, "ALL").await?;
    it.sources[0].execute(&["CREATE TABLE shop_01.`<xss>, *` (v INT)"]).await?;
    page.open("").await?;
    page.audit("empty").await?;
    page.follow("[data-new]").await?;
    enter(page, "source1", &it.sources[0], PASSWORD).await?;
    page.follow("[value=add]").await?;

    enter(page, "source2", &it.sources[1], "wrong s3cret").await?;
    enter(page, "target", &it.target, PASSWORD).await?;
    page.follow(NEXT).await?;
    page.text("#source2 [data-error='60852']").await?;
    page.click("#target details:last-child summary").await?;
    page.audit("wizard-connect").await?;
    page.fill("source2-password", &[PASSWORD]).await?;
    page.follow("[name=source2-password]").await?;

    page.follow("[value=all]").await?;
    page.follow("[name=open][value=shop_01]").await?;
    assert_eq!(page.all("[data-pick]:has(.badge)", "dataset.pick").await?, ["<xss>, *"]);

    page.click("[data-pick]:has(.badge) label").await?;
    page.follow(NEXT).await?;
    page.audit("wizard-tables").await?;
    page.follow(NEXT).await?;
    ensure!(page.text(".choice").await?.starts_with("Merge shop_01.* … shop_04.* into shop.*"));

    page.click(".choice").await?;
    page.click("label:has([name=shard-keys])").await?;
    page.fill("reference-tables", &["shop_02.units"]).await?;
    page.audit("wizard-routes").await?;
    page.follow(NEXT).await?;

    let fix = page.text("[data-finding=Error] [data-code]").await?;
    assert_eq!(page.all("[data-route]", "dataset.route").await?, ["shop.orders", "shop.units"]);
    ensure!(page.all(NEXT, "id").await?.is_empty());
    ensure!(page.text("[data-total]").await?.starts_with("6 tables, about "));

    page.audit("wizard-missing-privilege").await?;
    it.sources[1].execute_as_root(&[fix.as_str()]).await?;
    page.follow("[value=check]").await?;
    page.text("[value=start]").await?;
    ensure!(page.text("[data-departed-shards]").await?.contains("are deleted in the target"));
    page.audit("wizard-review").await?;
    ensure!(strings(&it.dmctl("operate-source show").await?["sources"], "/source").is_empty());

    page.follow("[value=start]").await?;
    compare_with_dmctl(&it).await?;
    page.audit("wizard-started").await?;

    page.follow(NEXT).await?;
    it.until_state("shop", "Replicating").await?;
    assert_eq!(it.subtask("shop").await?["stage"], "Running");

    it.sources[1].execute(&["INSERT INTO shop_04.orders VALUES (1, 1, 'new')"]).await?;
    it.until_rows("shop.orders WHERE shard LIKE 'shop-_:shop_0_'", 1001).await?;
    it.until_rows("information_schema.tables WHERE table_schema LIKE 'shop%'", 2).await?;
    it.until_rows("shop.units", 1).await?;

    page.open("task?name=shop&tab=tables").await?;
    assert_eq!(
        page.all("[data-reference] > *", "textContent").await?,
        ["shop.units", "shop-1", "shop_02"]
    );
    page.audit("reference-tables").await?;

    let audit = it.dmctl("audit").await?;
    assert_eq!(strings(&audit["records"], "/interface"), ["console", "console"]);
    ensure!(
        !audit.to_string().contains("s3cret") && it.cluster.log_lines_with("s3cret").is_empty()
    );

    it.page.finish().await
}

#[tokio::test]
async fn without_javascript_mistakes_are_explained_and_a_copy_finishes() -> Result<()> {
    let it = Box::pin(Fixture::start(2)).await?;
    let page = &it.page;
    let empty: Vec<String> =
        (100..160).map(|n| format!("CREATE TABLE shop_01.a{n} (id INT PRIMARY KEY)")).collect();
    it.sources[0].execute(&empty.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    page.disable_scripts().await?;
    connect(&it).await?;

    page.follow(NEXT).await?;
    page.text("[data-error='60860']").await?;
    page.click("[data-pick=shop_02] label").await?;
    page.follow("[name=open][value=shop_01]").await?;
    page.follow("[name=page][value='2']").await?;
    page.click("[data-pick=orders] label").await?;
    page.fill("q", &["a159"]).await?;
    page.follow("[name=q]").await?;
    assert_eq!(page.all("[data-pick]", "dataset.pick").await?, ["a159"]);

    page.follow(NEXT).await?;
    page.follow(NEXT).await?;

    page.fill("task", &[format!("<xss>🦀{}", "n".repeat(255)).as_str(), "archive"]).await?;
    page.click("[name=copy-only]").await?;
    page.follow(NEXT).await?;
    page.text("[data-error='60851']").await?;

    page.audit("wizard-bad-name").await?;
    page.fill("task", &["old"]).await?;
    page.follow(NEXT).await?;
    page.text("[data-error='60861']").await?;
    page.click(".choice").await?;
    page.follow(NEXT).await?;

    page.text("[value=start]").await?;
    create_table(&it.target, "archive", "orders", 1, 1).await?;
    page.follow("[value=start]").await?;
    page.text("[data-error='60856']").await?;
    it.target.execute(&["DROP DATABASE archive"]).await?;

    for button in ["[value=check]", "[value=start]", NEXT] {
        page.follow(button).await?;
    }

    it.until_state("old", "Finished").await?;
    it.until_rows("archive.orders", 500).await?;
    it.until_rows("information_schema.tables WHERE table_schema = 'archive'", 1).await?;

    page.open("action?do=stop-task&task=old").await?;
    page.follow("[data-confirm]").await?;
    ensure!(it.subtask("old").await.is_err());

    it.page.finish().await
}

#[tokio::test]
async fn the_first_grants_suffice_to_replicate_and_the_review_has_those_of_the_cutover()
-> Result<()> {
    Box::pin(start_with_first_grants(Box::pin(Fixture::start(1)).await?)).await
}

pub(crate) async fn start_with_first_grants(it: Fixture) -> Result<()> {
    let page = &it.page;
    connect(&it).await?;
    page.click("[data-pick=shop_01] label").await?;
    page.follow(NEXT).await?;
    page.follow(NEXT).await?;
    page.text("[value=start]").await?;

    ensure!(
        page.all("[data-finding] [data-code]", "textContent")
            .await?
            .concat()
            .contains("CREATE USER")
    );

    let warnings = page.all("[data-finding=Warning]", "textContent").await?;
    ensure!(warnings.is_empty(), "{warnings:?}");
    ensure!(page.all("[data-route]", "id").await?.is_empty());

    page.audit("wizard-grants").await?;
    page.follow("[data-unchanged='1'] a").await?;
    assert_eq!(page.all("[data-route]", "dataset.route").await?, ["shop_01.orders"]);

    page.follow("[value=start]").await?;
    it.until_rows("shop_01.orders", 250).await?;
    it.sources[0].execute(&["INSERT INTO shop_01.orders VALUES (1, 1, 'new')"]).await?;
    it.until_rows("shop_01.orders", 251).await?;

    it.page.finish().await
}

#[tokio::test]
async fn the_review_needs_a_worker_and_a_stop_offers_to_remove_the_source() -> Result<()> {
    let options = Options { n_masters: 1, n_workers: 0, ..Options::default() };
    let mut it = Box::pin(Fixture::start_with(options)).await?;
    connect(&it).await?;
    it.page.click("[data-pick=shop_01] label").await?;
    it.page.follow(NEXT).await?;
    it.page.follow(NEXT).await?;
    ensure!(it.page.text("[data-finding=Error]").await?.contains("no worker is online"));
    ensure!(it.page.all("[value=start]", "id").await?.is_empty());
    it.page.audit("wizard-no-worker").await?;

    it.cluster.add_worker().await?;
    let page = &it.page;
    for button in ["[value=check]", "[value=start]", NEXT] {
        page.follow(button).await?;
    }
    it.until_rows("shop_01.orders", 250).await?;

    let sources = async || anyhow::Ok(it.dmctl("operate-source show").await?["sources"].take());
    page.follow("[data-action=stop-task]").await?;
    confirm(page, "stop").await?;
    page.audit("stopped").await?;
    assert_eq!(strings(&sources().await?, "/source").len(), 1);

    page.follow("[data-action='operate-source stop']").await?;
    confirm(page, "remove-source").await?;
    ensure!(strings(&sources().await?, "/source").is_empty());

    it.page.finish().await
}

#[tokio::test]
async fn a_draft_needs_the_admin_role_and_belongs_to_its_author() -> Result<()> {
    let it = Box::pin(Fixture::start(1)).await?;
    let page = &it.page;
    connect(&it).await?;

    let draft: String = serde_json::from_value(page.evaluate("'new' + location.search").await?)?;
    let admin = it.dmctl("access create-token root --role admin").await?;
    std::fs::write(
        it.cluster.folder().join("token"),
        admin["token"].as_str().context("find the token")?,
    )?;

    let operator = it.dmctl("--token-file token access create-token ops --role operator").await?;
    for (user, status) in [(admin, 404), (operator, 403)] {
        page.open("").await?;
        page.audit("login").await?;
        page.fill("token", &[user["token"].as_str().context("find the token")?]).await?;
        page.follow("[data-login]").await?;
        assert_eq!(page.all("[data-new]", "id").await?.is_empty(), status == 403);

        for method in ["GET", "POST"] {
            assert_eq!(
                page.evaluate(&format!(
                    "fetch('{draft}', {{method: '{method}'}}).then(it => it.status)"
                ))
                .await?,
                status
            );
        }

        page.follow("[data-logout]").await?;
    }

    it.page.finish().await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn numbered_tables_go_from_mysql_with_tls_into_tidb() -> Result<()> {
    let mut it = Box::pin(Fixture::start(1)).await?;
    let authority = Authority::create(it.cluster.folder(), "ca")?;
    let signed = authority.sign("server", &["127.0.0.1"])?;
    let options = ServerOptions::default()
        .with(format!("--ssl-cert={}", signed.cert.display()))
        .with(format!("--ssl-key={}", signed.key.display()));
    it.sources[0] = Server::start(Version::MYSQL_8_4, options).await?;
    it.target = Server::start(Version::TIDB, ServerOptions::default()).await?;

    let statements = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.orders_9 (id INT PRIMARY KEY)",
        "CREATE TABLE shop.orders_10 LIKE shop.orders_9",
        "CREATE TABLE shop.log (id INT UNIQUE)",
        "INSERT INTO shop.orders_9 VALUES (1)",
        "CREATE USER migrator IDENTIFIED BY 's3cret' REQUIRE SSL",
        "GRANT ALL ON *.* TO migrator",
    ];
    it.sources[0].execute_as_root(&statements).await?;

    let page = &it.page;
    page.open("new").await?;
    enter(page, "source1", &it.sources[0], "s3cret").await?;

    page.click("#source1 details:last-child summary").await?;
    page.fill("source1-ca", &[std::fs::read_to_string(authority.ca())?.as_str()]).await?;
    page.fill(
        "target-address",
        &[format!("127.0.0.1:{}", it.target.port()).as_str(), "dm", Server::DM_PASSWORD],
    )
    .await?;
    page.follow(NEXT).await?;
    assert_eq!(page.text("[data-pick=shop] .badge").await?, "1 without a key");

    page.click("[data-pick=shop] label").await?;
    page.follow(NEXT).await?;
    page.click(".choice").await?;
    page.follow(NEXT).await?;
    page.text("[data-finding=Warning]").await?;
    page.audit("wizard-warnings").await?;
    page.follow("[value=start]").await?;

    compare_with_dmctl(&it).await?;
    it.until_rows("shop.orders", 1).await?;
    it.sources[0].execute(&["INSERT INTO shop.orders_10 VALUES (2)"]).await?;
    it.until_rows("shop.orders", 2).await?;

    it.page.finish().await
}

async fn create_user(server: &Server, privileges: &str) -> Result<()> {
    server
        .execute_as_root(&[format!(
            "GRANT {privileges} ON *.* TO migrator@'%' IDENTIFIED BY '{PASSWORD}'"
        )
        .as_str()])
        .await
}

async fn enter(page: &Page, role: &str, server: &Server, password: &str) -> Result<()> {
    page.fill(
        &format!("{role}-address"),
        &[format!("127.0.0.1:{}", server.port()).as_str(), "migrator", password],
    )
    .await
}

/// Completes the first step with the first source, and only the privileges that the page names.
async fn connect(it: &Fixture) -> Result<()> {
    it.page.open("new").await?;
    for (role, server) in [("source1", &it.sources[0]), ("target", &it.target)] {
        create_user(server, "USAGE").await?;
        let blocks = format!(
            "#{role} [data-grants] :is(.stack, [data-product=MariaDB]) > .code [data-code]"
        );
        let grant =
            it.page.all(&blocks, "textContent").await?.join("\n").replace("'dm'", "migrator");

        for database in ["shop_01", "archive"] {
            server
                .execute_as_root(&grant.replace("mydb", database).lines().collect::<Vec<_>>())
                .await?;
        }

        enter(&it.page, role, server, PASSWORD).await?;
    }

    it.page.follow(NEXT).await?;
    it.page.text("[data-wizard=tables]").await.map(drop)
}

/// The task file on the last page is the one that the cluster runs, and the one that the page's
/// command writes.
async fn compare_with_dmctl(it: &Fixture) -> Result<()> {
    let shown = it.page.text("#file [data-code]").await?;
    let public = |text: &str| -> Vec<String> {
        let settings =
            text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        settings.filter(|line| !line.starts_with("password")).map(str::to_owned).collect()
    };
    assert_eq!(
        public(&shown),
        public(it.dmctl("config task shop").await?["cfg"].as_str().context("find the file")?)
    );

    let command =
        it.page.text("[data-command]").await?.replacen("dmctl", "\"$0\"", 1) + " --print-config";
    let output = Command::new("sh").arg("-c").arg(command).arg(binary("dmctl")?).output().await?;
    ensure!(String::from_utf8_lossy(&output.stdout).contains(&shown), "{output:?}");

    Ok(())
}
