//! A mirror reports what the target makes worse, also for writes, and nothing else.

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, ServerOptions, Version, wait};
use mysql_async::{Conn, prelude::Queryable};

use crate::proxy::{
    fixture::{SOON, Shop, connect, is_on},
    mirror_report::{items, mirrored},
};

const TABLES: [&str; 5] = [
    "CREATE TABLE shop.user (id INT PRIMARY KEY)",
    "CREATE TABLE shop.history (id INT PRIMARY KEY)",
    "CREATE TABLE shop.rank (id INT PRIMARY KEY)",
    "CREATE TABLE shop.jobs (id INT PRIMARY KEY, owner INT, pad TEXT, KEY by_owner (owner))",
    "INSERT INTO shop.jobs SELECT seq, seq, REPEAT('x', 200) FROM shop.seq_1_to_10000",
];

/// The hashes make the scan of a small table slow.
const SEARCH: &str = "WHERE MD5(MD5(MD5(pad))) <> '' AND owner BETWEEN 7 AND 8";

async fn send(session: &mut Conn, statements: &[&str]) -> Result<()> {
    for sql in statements {
        session.query_drop(*sql).await?;
    }
    Ok(session.ping().await?)
}

async fn mirror_into(target: Version) -> Result<()> {
    let (source, target) = tokio::try_join!(
        Server::start(Version::MARIADB_10_11, ServerOptions::default()),
        Server::start(target, ServerOptions::default().with_server_id(2)),
    )?;
    let shop = Shop::on(source, target, 1).await?;
    shop.source.execute(&TABLES).await?;
    wait::until("the rows in the target", SOON, || async {
        Ok((shop.target.number("SELECT COUNT(*) FROM shop.jobs").await? == 10_000).then_some(()))
    })
    .await?;

    let proxy = shop.proxy("a").await?;
    let mut session = connect(&proxy).await?;
    let statements = [
        "SELECT id FROM user LIMIT 1",
        "INSERT INTO history VALUES (1)",
        "SELECT @@sql_mode INTO @m",
        "SET sql_mode = @m",
        "SELECT id FROM rank",
    ];

    // Only TiDB reserves RANK.
    let expected = (shop.target.version() == Version::TIDB).then_some(statements[4]);
    let answer = mirrored(&shop, send(&mut session, &statements)).await?;
    let refused =
        items(&answer["mirror"]["findings"]).flat_map(|group| items(&group["statements"]));
    ensure!(refused.filter_map(|digest| digest["text"].as_str()).eq(expected), "{answer:#}");

    let checked = shop.json("check-statements shop").await?.to_string();
    ensure!(checked.matches("\"error 1").count() == expected.iter().len(), "{checked}");

    // A search that locked its rows would wait for this transaction until the time limit.
    let update = format!("UPDATE jobs SET pad = pad {SEARCH}");
    let select = format!("SELECT id FROM jobs {SEARCH} FOR UPDATE");
    let searches = [update.as_str(), &select].repeat(8);
    if expected.is_none() {
        let mut locker = shop.target.root().await?;
        send(&mut locker, &["USE shop", "BEGIN", &select]).await?;
        let answer = mirrored(&shop, send(&mut session, &searches)).await?;
        ensure!(answer["mirror"]["state"] == "ok", "{answer:#}");
        locker.query_drop("ROLLBACK").await?;
    }

    shop.target.execute(&["ALTER TABLE shop.jobs DROP KEY by_owner"]).await?;
    let answer = mirrored(&shop, send(&mut session, &searches)).await?;
    let scans = items(&answer["mirror"]["digests"]).filter(|digest| {
        let plan = digest["target"]["plan"].to_string();
        digest["slower"] == true && (plan.contains("ALL") || plan.contains("FullScan"))
    });
    ensure!(scans.count() == 2, "{answer:#}");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn between_equal_servers() -> Result<()> {
    Box::pin(mirror_into(Version::MARIADB_10_11)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn into_tidb() -> Result<()> {
    Box::pin(mirror_into(Version::TIDB)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_rollback_the_fix_lets_a_mirror_in() -> Result<()> {
    let shop = Shop::start().await?;
    let proxy = shop.proxy("a").await?;
    let mut session = connect(&proxy).await?;
    shop.cutover("shop").await?;
    shop.move_application("rollback shop").await?;

    let statements = ["SELECT n FROM totals", "UPDATE totals SET n = 1 WHERE client = 1"].repeat(8);
    let locked = mirrored(&shop, send(&mut session, &statements)).await?;
    let fix = locked["mirror"]["gaps"][0]["fix"].as_str().unwrap_or_default();
    let unlock = &fix[fix.find("ALTER USER").with_context(|| format!("{locked:#}"))?..];
    shop.target.execute_as_root(&[unlock]).await?;

    let answer = mirrored(&shop, send(&mut session, &statements)).await?;
    ensure!(answer["mirror"]["triedPercent"] == 100, "{answer:#}");

    shop.cutover("shop").await?;
    ensure!(is_on(&mut session, &shop.target).await?);

    Ok(())
}
