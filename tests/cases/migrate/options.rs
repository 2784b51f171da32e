//! Whole migrations, with each option.

use anyhow::{Result, ensure};
use dm_tests::{
    MariaDb, Server, ServerKind, ServerOptions, Version,
    certificates::Authority,
    cluster::{Cluster, Options},
    contents, wait,
};
use nix::sys::signal::Signal;

use crate::migrate::fixture::{LIMIT, Shop};

async fn from_urls_to_cutover(target: impl Into<Version>, accept: &str) -> Result<()> {
    let shop = Shop::start_with(ServerKind::MySql, target, ServerOptions::default()).await?;
    let objects = [
        "USE shop",
        "CREATE TABLE orders (id INT PRIMARY KEY, u INT, FOREIGN KEY (u) \
         REFERENCES users (id) ON DELETE CASCADE)",
        "CREATE VIEW user_names AS SELECT name FROM users",
        "CREATE TRIGGER audit AFTER INSERT ON orders FOR EACH ROW INSERT INTO log VALUES (NEW.id)",
        "INSERT INTO orders VALUES (1, 1), (2, 2)",
    ];
    shop.source.execute(&objects).await?;
    shop.add_application().await?;

    let run = shop
        .migrate("SRC/shop DST")?
        .prints("In sync")
        .await?
        .prints("Replicating  lag 0 s")
        .await?;
    let run = run.prints("Validated    3 of 3 tables, no differences").await?;
    ensure!(
        [
            "3 tables",
            "user_names",
            "audit",
            "Copied",
            "prepare shop",
            "mirror shop",
            "check-statements shop",
            "rollback shop"
        ]
        .iter()
        .all(|it| run.output().contains(it)),
        "{}",
        run.output()
    );

    shop.source
        .execute(&["INSERT INTO shop.orders VALUES (3, 2)", "DELETE FROM shop.users WHERE id = 1"])
        .await?;

    for table in ["users", "orders", "log"] {
        shop.same(table).await?;
    }

    let cutover =
        shop.dmctl().run(&["cutover", "shop", "--no-reverse", accept, "--output=table"]).await?;
    ensure!(cutover.code == Some(0), "{}", cutover.stdout);
    ensure!(shop.target.number("SELECT COUNT(*) FROM shop.user_names").await? == 1);

    // A restart after the cutover must not replicate over what the application writes to the
    // target.
    run.prints("The cutover is complete")
        .await?
        .prints("Finished")
        .await?
        .stop(Signal::SIGTERM)
        .await?;

    let _run = shop
        .migrate("SRC/shop DST")?
        .prints("The cutover is complete")
        .await?
        .prints("Finished")
        .await?;
    ensure!(shop.dmctl().json(&["query-status", "shop"]).await?["result"] == false);

    Ok(())
}

#[tokio::test]
async fn mysql_with_foreign_keys_views_and_triggers_moves_to_mariadb() -> Result<()> {
    from_urls_to_cutover(ServerKind::MariaDb, "--accept-items=substitutes,settings").await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn mysql_moves_to_tidb() -> Result<()> {
    // TiDB has no triggers.
    from_urls_to_cutover(Version::TIDB, "--accept-items=substitutes,settings,objects").await
}

#[tokio::test]
async fn four_shards_become_one_table() -> Result<()> {
    let (shop, second) = tokio::try_join!(Shop::start(), MariaDb::start())?;
    let on_shards = async |sql: &str| {
        for (n, server) in [&shop.source, &shop.source, &second, &second].into_iter().enumerate() {
            server
                .execute(&sql.replace('#', &n.to_string()).split(';').collect::<Vec<_>>())
                .await?;
        }
        anyhow::Ok(())
    };

    on_shards(
        "CREATE DATABASE s_#; CREATE TABLE s_#.t_# (id INT PRIMARY KEY); \
         INSERT INTO s_#.t_# VALUES (#)",
    )
    .await?;

    let url = second.root_dsn();
    let rest = "DST --merge s_*.t_*=merged.t";
    let run = shop.migrate(&format!("SRC {url} {rest}"))?.prints("In sync").await?;
    on_shards("ALTER TABLE s_#.t_# ADD n INT; INSERT INTO s_#.t_# VALUES (1#, #)").await?;

    let merged = || async {
        let rows = shop
            .target
            .text("SELECT GROUP_CONCAT(CONCAT_WS(':', id, n) ORDER BY id) FROM merged.t")
            .await?;
        Ok((rows == "0,1,2,3,10:0,11:1,12:2,13:3").then_some(()))
    };
    wait::until("the rows of all shards", LIMIT, merged).await?;

    let others =
        "SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name RLIKE '^s_|shop'";
    ensure!(shop.target.number(others).await? == 0);

    drop(run);
    shop.refuses(&format!("{url} {rest} --take-over --yes"), "still has rows").map(drop)
}

#[tokio::test]
async fn copy_only_copies_the_selected_tables_and_exits() -> Result<()> {
    let shop = Shop::start().await?;
    shop.source.execute(&["CREATE TABLE shop.users_old LIKE shop.users"]).await?;
    shop.target
        .execute(&[
            "CREATE DATABASE old",
            "CREATE TABLE old.users (id INT PRIMARY KEY, name CHAR(1))",
        ])
        .await?;

    let line = "SRC/shop DST/old --tables user* --exclude users_old --copy-only";
    shop.refuses(line, "the copy has failed")?;

    shop.target.execute(&["ALTER TABLE old.users MODIFY name VARCHAR(20)"]).await?;
    for _ in 0..2 {
        ensure!(shop.migrate(line)?.exits(0, "Copied")?.contains("1 of 3 tables"));
    }

    ensure!(contents::tables(&shop.target, "old").await? == ["users"]);
    contents::same_rows((&shop.source, "shop"), (&shop.target, "old"), "users").await
}

#[tokio::test]
async fn printed_files_run_in_a_cluster() -> Result<()> {
    let shop = Shop::start().await?;
    let urls = "mysql://root@SRC/shop mysql://root@DST";
    shop.migrate(&format!("{urls} --print-config=files"))?.exits(0, "config import -p files")?;

    let cluster =
        Cluster::start(shop.folder(), Options { n_masters: 1, n_workers: 1, ..Options::default() })
            .await?;
    let import = cluster.dmctl().run(&["config", "import", "-p", "files"]).await?;
    ensure!(import.code == Some(0), "{import:?}");

    shop.replicates().await?;
    let run = shop
        .migrate(&format!("{urls} --master-addr {}", cluster.master_addrs()[0]))?
        .prints("In sync")
        .await?;
    cluster.dmctl().ok(&["stop-task", "shop"]).await?;

    run.exits(0, "Stopped").map(drop)
}

#[tokio::test]
async fn each_ssl_mode_verifies_what_it_promises() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let authority = Authority::create(folder.path(), "ca")?;
    let stranger = Authority::create(folder.path(), "other")?;
    let signed = authority.sign("server", &["somebody.example"])?;
    let options = ServerOptions::default()
        .with(format!("--ssl-cert={}", signed.cert.display()))
        .with(format!("--ssl-key={}", signed.key.display()));

    let shop = Shop::start_with(ServerKind::MariaDb, ServerKind::MariaDb, options).await?;
    for server in [&shop.source, &shop.target] {
        server.execute_as_root(&["CREATE USER tls REQUIRE SSL", "GRANT ALL ON *.* TO tls"]).await?;
    }

    let ca = authority.ca().display().to_string();
    let line =
        |mode: &str| format!("mysql://tls@SRC/shop?ssl-mode={mode} mysql://tls@DST?ssl-ca={ca}");
    shop.refuses(&line("DISABLED"), "60852")?;
    shop.refuses(&line("VERIFY_IDENTITY"), "certificate")?;
    shop.refuses(&line(&format!("VERIFY_IDENTITY&ssl-ca={ca}")), "certificate")?;
    shop.refuses(&line(&format!("VERIFY_CA&ssl-ca={}", stranger.ca().display())), "certificate")?;

    let _run = shop.migrate(&line("REQUIRED"))?.prints("In sync").await?;
    shop.replicates().await
}

#[tokio::test]
async fn the_cutover_needs_no_replication_privilege_in_the_target() -> Result<()> {
    let shop = Shop::start().await?;
    let grant = "GRANT CREATE, SELECT, INSERT, UPDATE, DELETE, ALTER, DROP, INDEX, \
                 REFERENCES, TRIGGER, PROCESS ON *.* TO writer";
    shop.target.execute_as_root(&["CREATE USER writer", grant]).await?;

    let _run = shop.migrate("SRC/shop mysql://writer@DST")?.prints("In sync").await?;
    let cutover = shop
        .dmctl()
        .run(&[
            "cutover",
            "shop",
            "--block=external",
            "--no-reverse",
            "--quiet-time=200ms",
            "--output=table",
        ])
        .await?;

    ensure!(cutover.code == Some(0), "{}", cutover.stdout);

    // With the privilege, the target's binlog position would follow.
    let report = shop.dmctl().run(&["cutover", "status", "shop", "--output=table"]).await?;
    let target = format!("- to 127.0.0.1:{}/shop\n", shop.target.port());
    ensure!(report.stdout.contains(&target), "{}", report.stdout);

    Ok(())
}

#[tokio::test]
async fn a_copy_succeeds_only_with_its_findings_accepted() -> Result<()> {
    let mut shop = Shop::start().await?;
    let options = ServerOptions::default().with_server_id(2);
    shop.target = Server::start(Version::MYSQL_8_4, options).await?;
    let prices = |value| {
        format!("CREATE TABLE shop.prices (id INT PRIMARY KEY, shown INT AS ({value}) VIRTUAL)")
    };
    let (own, other) = (prices("id + 1"), prices("id + 2"));
    let rest = ["INSERT INTO shop.prices (id) VALUES (1)", "CREATE TABLE shop._users_old (n INT)"];
    shop.source.execute(&[&own, rest[0], rest[1]]).await?;
    shop.target.execute(&["CREATE DATABASE shop", &other]).await?;

    let line = "SRC/shop DST --copy-only";
    shop.refuses(line, "--accept 63602")?;
    shop.refuses(&format!("{line} --accept 63602"), "--accept incomplete")?;
    shop.migrate(&format!("{line} --accept 63602,incomplete"))?.exits(0, "Incomplete")?;

    shop.same("users").await
}
