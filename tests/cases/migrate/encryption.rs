//! Rows are encrypted on the network and on the target's disks. The oracles are the bytes that pass
//! a wiretap, and those of the target's data files.

use std::{fs, path::Path, sync::Arc};

use anyhow::{Context, Result, ensure};
use dm_mysql::workaround;
use dm_tests::{
    Server, ServerOptions, Version,
    certificates::Authority,
    cluster::{Cluster, Options},
    pair::Pair,
    process::namespaces::{OTHER_HOST, isolated},
};
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, tcp},
};

use crate::migrate::fixture::Shop;

const SECRET: &str = "4111-1111-1111-1111";

fn has_secret(bytes: &[u8]) -> bool {
    String::from_utf8_lossy(bytes).contains(SECRET)
}

/// Makes a server reachable as another host, and records its traffic.
struct Wiretap {
    address: String,
    seen: Arc<Mutex<Vec<u8>>>,
}

impl Wiretap {
    async fn start(server: &Server) -> Result<Self> {
        let listener = TcpListener::bind((OTHER_HOST, 0)).await?;
        let tap = Self { address: listener.local_addr()?.to_string(), seen: Arc::default() };
        let (port, seen) = (server.port(), Arc::clone(&tap.seen));

        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(("127.0.0.1", port)).await else { continue };
                let (from_client, to_client) = client.into_split();
                let (from_server, to_server) = server.into_split();
                tokio::spawn(forward(from_client, to_server, Arc::clone(&seen)));
                tokio::spawn(forward(from_server, to_client, Arc::clone(&seen)));
            }
        });

        Ok(tap)
    }

    fn url(&self, rest: &str) -> String {
        format!("mysql://dm:dm@{}{rest}", self.address)
    }
}

async fn forward(
    mut from: tcp::OwnedReadHalf,
    mut to: tcp::OwnedWriteHalf,
    seen: Arc<Mutex<Vec<u8>>>,
) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(n_bytes @ 1..) = from.read(&mut buffer).await {
        seen.lock().extend(&buffer[..n_bytes]);
        if to.write_all(&buffer[..n_bytes]).await.is_err() {
            return;
        }
    }
}

async fn insert_secret(shop: &Shop, table: &str, id: u32) -> Result<()> {
    shop.source.execute(&[&format!("INSERT INTO shop.{table} VALUES ({id}, '{SECRET}')")]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_cross_the_network_in_plain_text_only_with_consent() -> Result<()> {
    isolated(async || {
        let folder = tempfile::tempdir()?;
        let signed = Authority::create(folder.path(), "ca")?.sign("server", &["db.example"])?;
        let cert = format!("--ssl-cert={}", signed.cert.display());
        let key = format!("--ssl-key={}", signed.key.display());
        let old_tls = [&cert, &key, "--tls-version=TLSv1.1", "--ssl-cipher=DEFAULT:@SECLEVEL=0"];

        // The source offers TLS that DM cannot negotiate, and the target offers none.
        let mut shop = Shop::start().await?;
        shop.source.restart_with(&old_tls).await?;
        insert_secret(&shop, "users", 3).await?;
        let (source, target) =
            (Wiretap::start(&shop.source).await?, Wiretap::start(&shop.target).await?);
        let line = |more: &str| format!("{} {}", source.url("/shop"), target.url(more));

        let refusal = shop.refuses(&line(""), "61366")?;
        ensure!(refusal.matches("append ?ssl-mode=DISABLED").count() == 2, "{refusal}");

        shop.source.restart_with(&[&cert, &key, "--tls-version=TLSv1.2"]).await?;
        let run = shop.migrate(&line("?ssl-mode=DISABLED"))?.prints("In sync").await?;
        insert_secret(&shop, "users", 4).await?;
        shop.same("users").await?;
        ensure!(!has_secret(&source.seen.lock()) && has_secret(&target.seen.lock()));

        // With a checkpoint, no consent is needed.
        run.stop(Signal::SIGINT).await?;
        let _run = shop.migrate(&line(""))?.prints("In sync").await?;
        shop.replicates().await
    })
    .await
}

#[tokio::test]
async fn a_task_file_and_a_relay_log_need_the_same_consent() -> Result<()> {
    isolated(async || {
        let shop = Shop::start().await?;
        let tap = Wiretap::start(&shop.source).await?;
        let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
        let cluster = Cluster::start(shop.folder(), options.closed()).await?;
        let run = async |command: &str, file: String| {
            fs::write(shop.folder().join("file.yaml"), file)?;
            let words: Vec<&str> = command.split(' ').chain(["file.yaml"]).collect();
            anyhow::Ok(cluster.dmctl().run(&words).await?.stdout)
        };

        let source = |more: &str| {
            format!(
                "{{source-id: one, from: {{host: '{}', user: dm, password: dm{more}}}}}",
                tap.address
            )
        };
        let task = format!(
            "{{name: t, task-mode: all, ignore-checking-items: [all], \
             mysql-instances: [{{source-id: one}}], target-database: {}}}",
            dm_tests::config_text::database(shop.target.port())
        );

        run("operate-source create", source("")).await?;
        let refusal = run("start-task", task.clone()).await?;
        ensure!(refusal.contains("26005") && refusal.contains("ssl-mode: DISABLED"), "{refusal}");
        let relay = cluster.dmctl().run(&["start-relay", "-s", "one"]).await?.stdout;
        ensure!(relay.contains("61366"), "{relay}");

        run("operate-source update", source(", ssl-mode: DISABLED")).await?;
        run("start-task", task).await?;
        shop.same("users").await
    })
    .await
}

/// The arguments that give a server a key.
fn with_key(server: &Server, folder: &Path) -> Result<Vec<String>> {
    let file = folder.join(format!("keys-{}", server.port()));
    if server.version() == Version::MYSQL_8_0 {
        return Ok(vec![
            "--early-plugin-load=keyring_file.so".to_owned(),
            format!("--keyring-file-data={}", file.display()),
        ]);
    }

    fs::write(&file, format!("1;{}\n", "ab".repeat(32)))?;
    Ok(vec![
        "--plugin-load-add=file_key_management".to_owned(),
        format!("--file-key-management-filename={}", file.display()),
    ])
}

async fn restart_with_key(server: &mut Server, folder: &Path, more: &[&str]) -> Result<()> {
    let arguments = with_key(server, folder)?;
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    server.restart_with(&[&arguments, more].concat()).await
}

/// Copies one encrypted table, and replicates the creation of another and the encryption of a
/// third. `option` is that of the source.
async fn stay_encrypted(source: Version, target: Version, option: &str) -> Result<()> {
    let keys = tempfile::tempdir()?;
    let mut shop = Shop::start_with(source, target, ServerOptions::default()).await?;
    restart_with_key(&mut shop.source, keys.path(), &[]).await?;
    let create = |table: &str, option: &str| {
        format!("CREATE TABLE shop.{table} (id INT PRIMARY KEY, card VARCHAR(20)) {option}")
    };
    shop.source.execute(&[&create("copied", option), &create("altered", "")]).await?;
    insert_secret(&shop, "copied", 1).await?;

    shop.refuses("SRC/shop DST", "accept-unencrypted-tables=true")?;
    restart_with_key(&mut shop.target, keys.path(), &[]).await?;
    shop.target.execute(&["CREATE DATABASE shop", &create("copied", "")]).await?;
    shop.refuses("SRC/shop DST", "but are not encrypted: `shop`.`copied`")?;
    shop.target.execute(&["DROP DATABASE shop"]).await?;

    let _run = shop.migrate("SRC/shop DST")?.prints("In sync").await?;
    let alter = format!("ALTER TABLE shop.altered {option}");
    shop.source.execute(&[&create("created", option), &alter]).await?;
    for table in ["created", "altered", "users"] {
        insert_secret(&shop, table, 9).await?;
        shop.same(table).await?;
    }

    // `users` is not encrypted, which shows that the search can find the value.
    shop.target.stop().await?;
    for table in ["copied", "created", "altered", "users"] {
        let file = fs::read(shop.target.dir().join(format!("data/shop/{table}.ibd")))?;
        ensure!(has_secret(&file) == (table == "users"), "{table}");
    }

    Ok(())
}

#[tokio::test]
async fn tables_stay_encrypted_between_mariadbs() -> Result<()> {
    stay_encrypted(Version::MARIADB_10_11, Version::MARIADB_10_11, "ENCRYPTED=YES").await
}

#[tokio::test]
async fn tables_stay_encrypted_into_and_out_of_mysql() -> Result<()> {
    stay_encrypted(Version::MARIADB_10_11, Version::MYSQL_8_0, "ENCRYPTED=YES").await?;
    stay_encrypted(Version::MYSQL_8_0, Version::MARIADB_10_11, "ENCRYPTION='Y'").await
}

#[tokio::test]
async fn a_new_encrypted_database_of_mysql_is_encrypted_after_a_resume() -> Result<()> {
    let keys = tempfile::tempdir()?;
    let options = ServerOptions::default();
    let mut shop = Shop::start_with(Version::MYSQL_8_0, Version::MARIADB_10_11, options).await?;
    restart_with_key(&mut shop.source, keys.path(), &[]).await?;
    restart_with_key(&mut shop.target, keys.path(), &[]).await?;

    let run = shop.migrate("SRC/shop DST")?.prints("In sync").await?;
    let create = "CREATE TABLE shop.cards (id INT PRIMARY KEY, card VARCHAR(20))";
    shop.source.execute(&["ALTER DATABASE shop DEFAULT ENCRYPTION 'Y'", create]).await?;
    insert_secret(&shop, "cards", 1).await?;
    let _run = run.prints("60505").await?;
    shop.dmctl().ok(&["resume-task", "shop"]).await?;
    shop.same("cards").await?;

    shop.target.stop().await?;
    ensure!(!has_secret(&fs::read(shop.target.dir().join("data/shop/cards.ibd"))?));

    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mysql_without_a_key_takes_an_encrypted_table_once_it_has_a_keyring() -> Result<()> {
    const NO_KEY: u16 = 3185;

    let keys = tempfile::tempdir()?;
    let mut pair = Pair::start(Version::MYSQL_8_0, Version::MYSQL_8_0, true).await?;
    restart_with_key(&mut pair.source, keys.path(), &[]).await?;

    let run = pair.begin().await?;
    pair.on_source(&[
        "CREATE DATABASE app",
        "CREATE TABLE app.cards (id INT PRIMARY KEY) ENCRYPTION='Y'",
        "INSERT INTO app.cards VALUES (1)",
    ])
    .await?;
    let report = run.failure().await?.report;
    let advice = workaround::of(NO_KEY).context("no workaround")?;
    ensure!(report.workaround.starts_with(advice), "{report}");

    restart_with_key(&mut pair.target, keys.path(), &[]).await?;
    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;
    run.drain().await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn tidb_gets_the_rows_of_an_encrypting_server_only_with_consent() -> Result<()> {
    let keys = tempfile::tempdir()?;
    let options = ServerOptions::default();
    let mut shop = Shop::start_with(Version::MARIADB_10_11, Version::TIDB, options).await?;
    restart_with_key(&mut shop.source, keys.path(), &["--innodb-encrypt-tables=ON"]).await?;

    shop.refuses("SRC/shop DST", "accept-unencrypted-tables=true")?;
    let _run =
        shop.migrate("SRC/shop DST?accept-unencrypted-tables=true")?.prints("In sync").await?;
    shop.replicates().await
}
