//! The checklist blocks for the client charsets whose text would change, and for no other. The
//! manual's procedures remove the cause.

use anyhow::{Context, Result, ensure};
use dm_cutover_machine::checklist::Topic;
use dm_tests::{Server, ServerOptions, Version, proxy::Proxy, wait};
use mysql_async::{Conn, prelude::Queryable};
use serde_json::Value;
use tokio::process::Command;

use crate::{
    cutover::fixture::{checklist, items},
    cutover_checklist::fixture as library,
    proxy::fixture::{PASSWORD, SOON, Shop},
};

const MANUAL: &str = include_str!("../../../docs/reference/cutover.md");
const FAULT: u32 = 63680;
const UNKNOWN: u32 = 63681;
const NOTES: &str = "CREATE TABLE shop.notes (id INT PRIMARY KEY, body VARCHAR(40)) CHARSET latin1";

async fn servers(source: Version, target: Version) -> Result<(Server, Server)> {
    tokio::try_join!(
        Server::start(source, ServerOptions::default().with("--performance-schema=ON")),
        Server::start(target, ServerOptions::default().with_server_id(2)),
    )
}

async fn start(source: Version, target: Version) -> Result<Shop> {
    let (source, target) = servers(source, target).await?;
    let shop = Shop::on(source, target, 1).await?;
    shop.source.execute(&[NOTES, "INSERT INTO shop.notes VALUES (1, 'Zoë')"]).await?;
    until_synced(&shop).await?;
    Ok(shop)
}

async fn until_synced(shop: &Shop) -> Result<()> {
    wait::until("`synced`", SOON, || async {
        let status = &shop.ok("query-status shop").await?["sources"][0]["subTaskStatus"][0];
        ensure!(status["sync"]["synced"] == true, "{status:#}");
        Ok(Some(()))
    })
    .await
}

async fn session(server: &Server, charset: &str) -> Result<Conn> {
    let mut conn = Conn::new(server.opts_as("app", PASSWORD)).await?;
    conn.query_drop(format!("SET NAMES {charset}")).await?;
    Ok(conn)
}

/// The bytes that a client gets for a note.
async fn note(server: &Server, charset: &str, id: u32) -> Result<Vec<u8>> {
    let sql = format!("SELECT body FROM shop.notes WHERE id = {id}");
    session(server, charset).await?.query_first(sql).await?.context("no such note")
}

/// A short session, as that of a PHP page. `charset` is in its handshake.
async fn page(proxy: &Proxy, charset: &str, sql: &str) -> Result<()> {
    let port = mysql_async::Opts::from(proxy.opts_as("app", PASSWORD)).tcp_port();
    let mut client = Command::new("mariadb");
    client.args(["--no-defaults", "-uapp", "-h127.0.0.1", "-e", sql]);
    client.args([format!("-P{port}"), format!("-p{PASSWORD}")]);

    let output = client.arg(format!("--default-character-set={charset}")).output().await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// The findings of a dry run about charsets must be these, as `ITEM SEVERITY CODE`.
async fn expect(shop: &Shop, command: &str, expected: &[&str]) -> Result<Vec<Value>> {
    let report = shop.json(&format!("{command} shop --dry-run --timeout 80s")).await?;
    let mut lines = Vec::new();
    let mut found = Vec::new();
    ensure!(items(&checklist(&report)["items"]).count() > 0, "{report}");

    for item in items(&checklist(&report)["items"]) {
        for finding in items(&item["findings"]) {
            if finding["code"] == FAULT || finding["code"] == UNKNOWN {
                let line = format!("{} {} {}", item["name"], finding["severity"], finding["code"]);
                lines.push(line.replace('"', ""));
                found.push(finding.clone());
            }
        }
    }

    ensure!(lines == expected, "{lines:?} in {report}");
    Ok(found)
}

/// The statements of the SQL block that follows a heading of the manual.
fn procedure(heading: &str) -> Result<Vec<&'static str>> {
    let (_, section) = MANUAL.split_once(heading).context("find the heading")?;
    let (_, block) = section.split_once("```sql\n").context("find the statements")?;
    Ok(block.lines().take_while(|line| *line != "```").collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn between_equal_servers_no_charset_is_a_finding() -> Result<()> {
    let shop = start(Version::MARIADB_10_11, Version::MARIADB_10_11).await?;
    let proxy = shop.proxy("a").await?;
    for charset in ["latin1", "cp1251", "binary", "ascii", "sjis"] {
        page(&proxy, charset, "SELECT body FROM shop.notes").await?;
    }

    expect(&shop, "cutover", &[]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_proxy_sees_short_latin1_sessions_in_both_directions() -> Result<()> {
    let shop = start(Version::MARIADB_10_11, Version::TIDB).await?;
    expect(&shop, "cutover", &["settings blocks 63681"]).await?;

    // A driver that leaves the charset of its login before it uses a table.
    let proxy = shop.proxy("a").await?;
    page(&proxy, "latin1", "SELECT @@version; SET NAMES utf8; SELECT * FROM shop.notes").await?;
    expect(&shop, "cutover", &[]).await?;

    page(&proxy, "latin1", "SELECT * FROM shop.notes").await?;
    let found = expect(&shop, "cutover", &["proxies blocks 63680"]).await?;
    ensure!(found[0].to_string().contains("`SET NAMES latin1`"), "{found:?}");
    ensure!(note(&shop.source, "latin1", 1).await? != note(&shop.target, "latin1", 1).await?);

    let accepted = "--accept-items=proxies,schema,settings,statements,accounts,rollback";
    shop.cutover(&format!("shop --no-reverse {accepted}")).await?;
    expect(&shop, "rollback", &["proxies warning 63680"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn the_procedures_of_the_manual_keep_the_text() -> Result<()> {
    let shop = start(Version::MYSQL_8_4, Version::TIDB).await?;
    let Shop { source, target, .. } = &shop;

    // True latin1. A session that both the server and the proxy see has one finding.
    let proxy = shop.proxy("a").await?;
    let mut old = Conn::new(proxy.opts_as("app", PASSWORD)).await?;
    old.query_drop("SET NAMES latin1").await?;
    expect(&shop, "cutover", &["settings blocks 63680"]).await?;
    old.query_drop(&b"INSERT INTO shop.notes VALUES (2, 'No\xebl')"[..]).await?;
    expect(&shop, "cutover", &["proxies blocks 63680"]).await?;
    drop((old, proxy));

    let mut new = session(source, "latin1").await?;
    for sql in procedure("### True latin1")? {
        new.query_drop(sql).await?;
    }
    new.query_drop("INSERT INTO shop.notes VALUES (3, 'Anaïs')").await?;
    until_synced(&shop).await?;
    expect(&shop, "cutover", &[]).await?;
    for (id, text) in [(1, "Zoë"), (2, "Noël"), (3, "Anaïs")] {
        ensure!(note(target, "utf8mb4", id).await? == text.as_bytes(), "{text}");
    }

    // UTF-8 bytes in latin1 columns. The manual's query counts the values of the other kind.
    let mut old = session(source, "latin1").await?;
    old.query_drop("INSERT INTO shop.notes VALUES (4, 'Zoë 中 😀'), (5, NULL), (6, 'a')").await?;
    let census = procedure("## Client charsets")?.join(" ");
    ensure!(source.root().await?.query_first(&census).await? == Some((3, 1)));

    source.execute(&["DELETE FROM shop.notes WHERE id <= 3"]).await?;
    source.execute(&procedure("### UTF-8 bytes in latin1 columns")?).await?;
    until_synced(&shop).await?;
    for server in [source, target] {
        ensure!(note(server, "utf8mb4", 4).await? == "Zoë 中 😀".as_bytes());
    }

    Ok(())
}

/// DM has only the printed privileges. The oracle is what a client reads from the two tables.
async fn blocks_exactly_where_the_text_changes(source: Version) -> Result<()> {
    let (source, target) = servers(source, Version::TIDB).await?;
    let shop = library::Shop { source: &source, target: &target };
    shop.run_printed_grants().await?;
    for (server, database, charset) in [(&source, "shop", "latin1"), (&target, "moved", "utf8mb4")]
    {
        let statements = [
            &format!("CREATE DATABASE {database}"),
            &format!("CREATE TABLE {database}.notes (body VARCHAR(9) CHARSET {charset})"),
            &format!("INSERT INTO {database}.notes VALUES ('Zoé')"),
            &format!("CREATE USER app IDENTIFIED BY '{PASSWORD}'"),
            &format!("GRANT SELECT ON {database}.* TO app"),
        ];
        server.execute_as_root(&statements.map(String::as_str)).await?;
    }

    let findings = async || {
        let review = shop.review().await?;
        let mut found = library::item(&review, Topic::Settings).findings.clone();
        found.retain(|finding| [FAULT, UNKNOWN].contains(&finding.code));
        anyhow::Ok(found)
    };
    let read = async |server: &Server, database: &str, charset: &str| {
        let sql = format!("SELECT body FROM {database}.notes");
        let mut conn = session(server, charset).await.ok()?;
        let body: Option<Vec<u8>> = conn.query_first(sql).await.ok()?;
        Some((body, conn))
    };

    // Another account's session says nothing about the application.
    let mut root = source.root().await?;
    root.query_drop("SET NAMES latin1").await?;
    ensure!(matches!(&findings().await?[..], [only] if only.code == UNKNOWN));

    for charset in ["utf8mb4", "utf8", "gbk", "latin1", "latin2", "binary"] {
        let (before, conn) = read(&source, "shop", charset).await.context(charset)?;
        let after = read(&target, "moved", charset).await.map(|(body, _)| body);
        let found = findings().await?;
        let names_it =
            found.iter().map(|finding| finding.text.contains(&format!("`SET NAMES {charset}`")));
        let changes = after != Some(before);

        ensure!(names_it.eq(changes.then_some(true)), "{charset}: {found:#?}");
        ensure!(found.iter().all(|finding| finding.code == FAULT), "{charset}: {found:#?}");
        conn.disconnect().await?;
    }

    root.query_drop("REVOKE SELECT ON performance_schema.threads FROM dm").await?;
    let found = findings().await?;
    ensure!(found.len() == 1 && found[0].command.contains("threads"), "{found:#?}");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn from_mysql_8_4_to_tidb() -> Result<()> {
    Box::pin(blocks_exactly_where_the_text_changes(Version::MYSQL_8_4)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn from_mysql_5_7_to_tidb() -> Result<()> {
    Box::pin(blocks_exactly_where_the_text_changes(Version::MYSQL_5_7)).await
}
