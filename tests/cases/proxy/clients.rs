//! Seven real clients write at once through repeated cutovers, each with text and prepared
//! statements, with and without TLS. `tests/clients/run.sh` says what they do. They are downloaded,
//! so only `make test-all` runs these tests.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server, ServerOptions, Version,
    certificates::{Authority, CertificatePaths},
    process::Process,
    proxy::Proxy,
    wait,
};
use tokio::process::Command;

use crate::proxy::fixture::{PASSWORD, SOON, Shop};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/clients");
const NAMES: [&str; 7] = ["jdbc", "mysql2", "pymysql", "pdo", "go", "mysql", "sysbench"];
/// Four variants of each client; HikariCP has two connections. Any further login is a reconnect.
const N_LOGINS: usize = 4 * (NAMES.len() + 1);
const MARIADB: Version = Version::MARIADB_10_11;
const MYSQL: Version = Version::MYSQL_8_4;

#[tokio::test(flavor = "multi_thread")]
async fn between_mysql_servers() -> Result<()> {
    Box::pin(notice_nothing(MYSQL, MYSQL, 4, "--reverse")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn between_mariadb_servers() -> Result<()> {
    Box::pin(notice_nothing(MARIADB, MARIADB, 4, "--reverse")).await
}

/// The checklist reports the queries with which Connector/J reads its first server's own variables.
#[tokio::test(flavor = "multi_thread")]
async fn between_mariadb_and_mysql() -> Result<()> {
    Box::pin(notice_nothing(
        MARIADB,
        MYSQL,
        4,
        "--reverse --accept-items=substitutes,settings,statements",
    ))
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn between_mysql_and_mariadb() -> Result<()> {
    Box::pin(notice_nothing(
        MYSQL,
        MARIADB,
        4,
        "--reverse --accept-items=substitutes,settings,statements",
    ))
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn from_mysql_on_its_own_tidb() -> Result<()> {
    Box::pin(notice_nothing(
        MYSQL,
        Version::TIDB,
        1,
        "--no-reverse --accept-items=substitutes,settings,statements",
    ))
    .await
}

async fn notice_nothing(
    source: Version,
    target: Version,
    n_cutovers: usize,
    flags: &str,
) -> Result<()> {
    let got = Command::new("sh").arg(format!("{SCRIPTS}/get.sh")).output().await?;
    ensure!(
        got.status.success(),
        "cannot install the clients: {}",
        String::from_utf8_lossy(&got.stderr)
    );

    let installed = String::from_utf8(got.stdout)?;
    let folder = tempfile::tempdir()?;
    let has_local_state = (source, target) == (MYSQL, MARIADB);
    let launcher = Launcher { has_local_state, installed: installed.trim(), folder: folder.path() };

    let signed = create_certificates(folder.path())?;
    let servers =
        tokio::try_join!(start_server(source, 1, &signed), start_server(target, 2, &signed))?;
    let shop = Shop::on(servers.0, servers.1, 1).await?;

    // Only a change of the authentication plugin needs the file.
    let passwords = format!("app:{PASSWORD}\nsecure:{PASSWORD}");
    fs::write(
        shop.folder.path().join("passwords"),
        if source.kind == target.kind { "" } else { &passwords },
    )?;

    let cert = signed.cert.to_string_lossy();
    let key = signed.key.to_string_lossy();
    let own =
        ["--password-file", "passwords", "--listen-ssl-cert", &cert, "--listen-ssl-key", &key];
    let proxy = Proxy::start(&shop.cluster, "shop", "a", &own).await?;
    let mut clients = launcher.start_all(&shop.source, proxy.port).await?;

    for (verb, server) in
        [("cutover", &shop.target), ("rollback", &shop.source)].into_iter().cycle().take(n_cutovers)
    {
        shop.move_application(&format!("{verb} shop {flags}")).await?;
        write_to(&mut clients, server).await.with_context(|| proxy.process.log_tail(20))?;
    }

    fs::write(folder.path().join("stop"), "")?;
    let current: &[_] =
        if target == Version::TIDB { &[&shop.target] } else { &[&shop.source, &shop.target] };
    for (id, client) in clients.iter_mut().enumerate() {
        ensure!(client.wait_exit(SOON)? == Some(0), "{}", client.log_tail(20));
        for server in current {
            has_each_write_once(server, id, rounds(client)?.len())
                .await
                .with_context(|| client.name.clone())?;
        }
    }

    proxy.wait_for("/metrics", &format!("dm_proxy_logins_total {N_LOGINS}\n")).await?;
    proxy.wait_for("/metrics", "dm_proxy_closed_sessions_total 0\n").await
}

/// One certificate serves everybody. sysbench dictates the names of the copies.
fn create_certificates(folder: &Path) -> Result<CertificatePaths> {
    let authority = Authority::create(folder, "authority")?;
    let signed = authority.sign("127.0.0.1", &["127.0.0.1", "localhost"])?;
    for (file, name) in
        [(&authority.ca(), "cacert"), (&signed.cert, "client-cert"), (&signed.key, "client-key")]
    {
        fs::copy(file, folder.join(format!("{name}.pem")))?;
    }

    Ok(signed)
}

/// The account `secure` proves TLS on both sides, because the proxy encrypts only for clients that
/// do.
async fn start_server(version: Version, id: u32, signed: &CertificatePaths) -> Result<Server> {
    let options = ServerOptions::default().with_server_id(id);
    let cert = signed.cert.display();
    let key = signed.key.display();
    let options = if version == Version::TIDB {
        let file = signed.cert.with_file_name("tidb.toml");
        fs::write(&file, format!("[security]\nssl-cert = '{cert}'\nssl-key = '{key}'\n"))?;
        options.with(format!("--config={}", file.display()))
    } else {
        options.with(format!("--ssl-cert={cert}")).with(format!("--ssl-key={key}"))
    };

    let server = Server::start(version, options).await?;
    let create = format!("CREATE USER secure IDENTIFIED BY '{PASSWORD}' REQUIRE SSL");
    server
        .execute_as_root(&[&create, "GRANT SELECT, INSERT, UPDATE, DELETE ON shop.* TO secure"])
        .await?;

    Ok(server)
}

struct Launcher<'a> {
    /// JDBC's `useLocalSessionState`. Without it, the driver reads `@@transaction_read_only`, which
    /// MariaDB 10 lacks.
    has_local_state: bool,
    installed: &'a str,
    folder: &'a Path,
}

impl Launcher<'_> {
    /// A client's index is its id in the tables.
    async fn start_all(&self, source: &Server, port: u16) -> Result<Vec<Process>> {
        let env = format!("PORT={} ACCOUNT=dm MYSQL_PWD={}", source.port(), Server::DM_PASSWORD);
        let mut prepare = self.start("prepare", &["sysbench", "prepare"], &env)?;
        ensure!(prepare.wait_exit(SOON)? == Some(0), "{}", prepare.log_tail(20));

        source.execute(&["INSERT INTO shop.sbtest1 (id) VALUES (0)"]).await?;
        let mut clients = Vec::new();
        for name in NAMES {
            for (prepared, tls) in
                [("", ""), ("", "-tls"), ("-prepared", ""), ("-prepared", "-tls")]
            {
                let id = clients.len();
                let account = if tls.is_empty() { "app" } else { "secure" };
                source.execute(&[&format!("INSERT INTO shop.totals VALUES ({id}, 0)")]).await?;

                let env = format!(
                    "PORT={port} ACCOUNT={account} MYSQL_PWD={PASSWORD} CLIENT={id} \
                     PREPARED={prepared} TLS={tls}"
                );
                clients.push(self.start(&format!("{name}{prepared}{tls}"), &[name], &env)?);
            }

            // If all start at once, a JVM on a loaded machine exceeds the time limit of its TLS
            // handshake.
            write_to(&mut clients, source).await?;
        }

        Ok(clients)
    }

    fn start(&self, name: &str, args: &[&str], env: &str) -> Result<Process> {
        let installed = format!("INSTALLED={}", self.installed);
        let script = format!("{SCRIPTS}/run.sh");
        let env = format!("{env} LOCAL_STATE={}", self.has_local_state);
        let words =
            env.split(' ').chain([installed.as_str(), "bash", &script]).chain(args.iter().copied());

        Process::start(
            self.folder,
            name,
            "/usr/bin/env",
            &words.map(str::to_owned).collect::<Vec<_>>(),
            &[],
        )
    }
}

/// The port of the server that has answered in each round. Fails unless the client has read back 1,
/// 2, 3 and so on.
fn rounds(client: &Process) -> Result<Vec<u16>> {
    let log = fs::read_to_string(&client.log)?;
    let lines =
        log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.strip_prefix("round"));
    let port = |(line, n): (&str, u32)| {
        let fields =
            line.trim().split_once([' ', '\t']).filter(|(round, _)| round.parse() == Ok(n));
        Ok(fields
            .with_context(|| format!("{} has read `{line}` in round {n}", client.name))?
            .1
            .parse()?)
    };

    lines.zip(1..).map(port).collect()
}

/// Waits until every client has made a whole round on `server`.
async fn write_to(clients: &mut [Process], server: &Server) -> Result<()> {
    for client in clients {
        let mut has_written = || {
            wait::always(client.is_running(), || "it has ended".to_owned())?;
            Ok(rounds(client)?.ends_with(&[server.port(); 2]).then_some(()))
        };
        let waited = wait::until("a round", SOON, || std::future::ready(has_written())).await;
        waited.with_context(|| {
            format!("{} on {}: {}", client.name, server.version(), client.log_tail(20))
        })?;
    }
    Ok(())
}

async fn has_each_write_once(server: &Server, id: usize, n_rounds: usize) -> Result<()> {
    let sql = format!(
        "SELECT CONCAT_WS(' ', COUNT(*), COUNT(DISTINCT n), (SELECT n FROM shop.totals \
         WHERE client = {id})) FROM shop.orders WHERE client = {id}"
    );
    wait::until(&format!("{n_rounds} orders"), SOON, || async {
        let counts = server.text(&sql).await?;
        ensure!(counts == format!("{n_rounds} {n_rounds} {n_rounds}"), "{counts}");
        Ok(Some(()))
    })
    .await
}
