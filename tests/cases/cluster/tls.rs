//! TLS to databases that require a certificate, and between our own programs. Data arrives, and
//! clients without a valid certificate are refused.

mod expiry;

use std::path::Path;

use anyhow::{Result, ensure};
use dm_tests::{
    Server, ServerKind, ServerOptions,
    certificates::{Authority, Signed},
    cluster::Options,
    wait,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::fixture::{Bench, SOON};

#[tokio::test(flavor = "multi_thread")]
async fn servers_demand_tls_from_mariadb_to_mysql() -> Result<()> {
    let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
    demands_tls(
        &mut Bench::start(ServerKind::MariaDb, options).await?,
        ServerKind::MariaDb,
        ServerKind::MySql,
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_demand_tls_from_mysql_to_mariadb() -> Result<()> {
    let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
    demands_tls(
        &mut Bench::start(ServerKind::MariaDb, options).await?,
        ServerKind::MySql,
        ServerKind::MariaDb,
    )
    .await
}

async fn start_cluster() -> Result<(Bench, Authority, tempfile::TempDir)> {
    let keys = tempfile::tempdir()?;
    let authority = Authority::create(keys.path(), "right")?;
    let ours = authority.sign("dm", &["127.0.0.1"])?;
    let mut args = flags(&authority, &ours);
    args.push("--cert-allowed-cn=dm,operator".to_owned());

    let key = keys.path().join("secret.key");
    std::fs::write(&key, "5a".repeat(32))?;

    let master_args = vec![format!("--secret-key-path={}", key.display())];
    let options = Options { n_workers: 1, tls_args: args, master_args, ..Options::default() };
    let mut bench = Bench::start(ServerKind::MariaDb, options).await?;
    let operator = authority.sign("operator", &["127.0.0.1"])?;
    bench.cluster.dmctl_flags(flags(&authority, &operator));

    Ok((bench, authority, keys))
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_are_not_let_in() -> Result<()> {
    let (bench, authority, keys) = start_cluster().await?;
    strangers(&bench, &authority, keys.path()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_migrates_and_renews_its_certificates() -> Result<()> {
    let (mut bench, authority, keys) = start_cluster().await?;
    migrates(&mut bench).await?;
    renewed(&mut bench, &authority, keys.path()).await
}

/// The TLS options of masters, workers and dmctl.
fn flags(authority: &Authority, signed: &Signed) -> Vec<String> {
    vec![
        format!("--ssl-ca={}", authority.ca().display()),
        format!("--ssl-cert={}", signed.cert.display()),
        format!("--ssl-key={}", signed.key.display()),
    ]
}

async fn migrates(bench: &mut Bench) -> Result<()> {
    // the masters send their key to the worker only over such a connection
    let encrypted = bench.dmctl().run(&["encrypt", "dm"]).await?.stdout;
    let with = |text: String| {
        text.replace("password: \"dm\"", &format!("password: \"{}\"", encrypted.trim()))
    };
    let source = bench.file("sealed.yaml", &with(bench.source_text("sealed")))?;
    bench.dmctl().ok(&["operate-source", "create", &source]).await?;
    bench.make_rows("sealed", 50).await?;

    let task = bench
        .file("task-sealed.yaml", &with(bench.task("sealed", "all", &["sealed"], "sealed")))?;
    bench.dmctl().ok(&["start-task", &task]).await?;
    bench.wait_stage("sealed", "Running", "Sync").await?;

    let leader = bench.cluster.wait_leader(SOON).await?;
    bench.cluster.process(&leader)?.kill()?;
    bench.add_rows("sealed", 1000, 20).await?;
    bench.same_rows("sealed").await?;
    another_leader(bench, &leader).await?;
    bench.cluster.start_master(&leader)?;
    bench.dmctl().ok(&["pause-task", "sealed"]).await?;
    bench.dmctl().ok(&["resume-task", "sealed"]).await?;

    Ok(())
}

/// Until a new leader is elected, the others may still name the dead one.
async fn another_leader(bench: &Bench, dead: &str) -> Result<()> {
    wait::until("another leader", SOON, || async {
        let answer = bench.dmctl().json(&["list-member", "-l"]).await?;
        let name = answer["members"][0]["leader"]["name"].as_str().unwrap_or_default().to_owned();
        Ok((name != dead && !name.is_empty()).then_some(()))
    })
    .await
}

async fn strangers(bench: &Bench, authority: &Authority, folder: &Path) -> Result<()> {
    let other = Authority::create(folder, "other")?;
    let foreign = other.sign("operator", &["127.0.0.1"])?;
    let guest = authority.sign("guest", &["127.0.0.1"])?;
    for (who, flags) in [
        ("plain text", Vec::new()),
        ("another authority", flags(&other, &foreign)),
        ("a certificate of another authority", flags(authority, &foreign)),
        ("a name that is not allowed", flags(authority, &guest)),
    ] {
        let output = bench.dmctl().with_flags(flags).run(&["list-member"]).await?;
        ensure!(output.code != Some(0) && !output.stdout.contains("master1"), "{who}: {output:?}");
    }

    // the port for Raft also refuses unencrypted connections and unknown certificates
    let name = bench.cluster.master_names().remove(0);
    for addr in [bench.cluster.master_addr(&name)?, bench.cluster.peer_addr(&name)?] {
        let mut stream = tokio::net::TcpStream::connect(&addr).await?;
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await?;
        let mut answer = Vec::new();
        // the server sends an alert or closes the connection
        let _ = tokio::time::timeout(SOON, stream.read_to_end(&mut answer)).await?;
        ensure!(!String::from_utf8_lossy(&answer).contains("200 OK"), "{addr} speaks plain text");
    }

    bench.dmctl().ok(&["list-member"]).await?;

    Ok(())
}

/// The new certificate authority is added to the old one. Then all processes get certificates from
/// it.
async fn renewed(bench: &mut Bench, authority: &Authority, folder: &Path) -> Result<()> {
    let renewed = Authority::create(folder, "renewed")?;
    let both = std::fs::read_to_string(authority.ca())? + &std::fs::read_to_string(renewed.ca())?;
    std::fs::write(authority.ca(), both)?;

    let mut operator = flags(authority, &renewed.sign("operator", &["127.0.0.1"])?);
    let dmctl = bench.dmctl().with_flags(operator.clone());
    wait::until("a certificate of the new authority to be taken", SOON, || async {
        Ok((dmctl.run(&["list-member"]).await?.code == Some(0)).then_some(()))
    })
    .await?;

    // the certificates are replaced while the programs run
    let ours = renewed.sign("dm", &["127.0.0.1"])?;
    let old = authority.path_of("dm");
    std::fs::copy(&ours.cert, &old.cert)?;
    std::fs::copy(&ours.key, &old.key)?;
    operator[0] = format!("--ssl-ca={}", renewed.ca().display());

    let dmctl = bench.dmctl().with_flags(operator);
    wait::until("renewed certificates to be shown", SOON, || async {
        Ok((dmctl.run(&["list-member"]).await?.code == Some(0)).then_some(()))
    })
    .await?;

    // the programs accept each other's new certificates on new connections
    let leader = bench.cluster.wait_leader(SOON).await?;
    bench.cluster.process(&leader)?.kill()?;
    another_leader(bench, &leader).await?;
    bench.cluster.start_master(&leader)?;
    bench.add_rows("sealed", 2000, 20).await?;
    bench.same_rows("sealed").await?;
    bench.dmctl().ok(&["pause-task", "sealed"]).await?;
    bench.dmctl().ok(&["resume-task", "sealed"]).await?;

    Ok(())
}

/// A server with a certificate, and a user `dm` who must have one.
pub(crate) async fn start(
    kind: ServerKind,
    authority: &Authority,
    server_id: u32,
) -> Result<Server> {
    let signed = authority.sign(kind.as_str(), &["127.0.0.1", "db.example"])?;
    let options = ServerOptions::default()
        .with_server_id(server_id)
        .with(format!("--ssl-ca={}", authority.ca().display()))
        .with(format!("--ssl-cert={}", signed.cert.display()))
        .with(format!("--ssl-key={}", signed.key.display()));

    Server::start(kind, options).await
}

/// The `security` part of a connection. dmctl reads the files.
pub(crate) fn security(authority: &Authority, client: &Signed, name: &str) -> String {
    let allowed =
        if name.is_empty() { String::new() } else { format!(", cert-allowed-cn: [\"{name}\"]") };
    format!(
        "  security: {{ssl-ca: \"{}\", ssl-cert: \"{}\", ssl-key: \"{}\"{allowed}}}\n",
        authority.ca().display(),
        client.cert.display(),
        client.key.display()
    )
}

async fn demands_tls(bench: &mut Bench, source: ServerKind, target: ServerKind) -> Result<()> {
    let id = format!("tls_{}", source.as_str());
    let folder = bench.folder().join(&id);
    std::fs::create_dir(&folder)?;

    let authority = Authority::create(&folder, "right")?;
    let stranger = Authority::create(&folder, "wrong")?;
    let client = authority.sign("dm", &["dm"])?;
    bench.source = start(source, &authority, 11).await?;
    bench.target = start(target, &authority, 12).await?;
    bench.make_rows(&id, 50).await?;

    for server in [&bench.source, &bench.target] {
        server
            .execute_as_root(&[
                "CREATE USER 'tls'@'%' IDENTIFIED BY 'dm' REQUIRE X509",
                "GRANT ALL PRIVILEGES ON *.* TO 'tls'@'%'",
            ])
            .await?;
    }

    // the server refuses connections without TLS, and certificates of another authority are refused
    let plain = bench.source_text(&id).replace("user: \"dm\"", "user: \"tls\"");
    for (why, text, says) in [
        ("plain", plain.clone(), "1045"),
        ("authority", format!("{plain}{}", security(&stranger, &client, "")), "UnknownIssuer"),
        (
            "name",
            format!("{plain}{}", security(&authority, &client, "other.example")),
            "other.example",
        ),
    ] {
        let file = bench.file(&format!("{id}-{why}.yaml"), &text)?;
        let answer = bench.dmctl().json(&["operate-source", "create", &file]).await?;
        let message = answer.to_string();
        ensure!(
            !message.contains("\"result\":true,\"msg\":\"\",\"source") && message.contains(says),
            "{why}: {message}"
        );
    }

    let file = bench
        .file(&format!("{id}.yaml"), &format!("{plain}{}", security(&authority, &client, "")))?;
    bench.dmctl().ok(&["operate-source", "create", &file]).await?;

    let task = bench.task(&id, "all", &[&id], &id);
    let to_target = format!(
        "  user: \"tls\"\n  password: \"dm\"\n{}",
        security(&authority, &client, "db.example")
    );
    let plain_target = "  user: \"dm\"\n  password: \"dm\"\n";
    ensure!(task.contains(plain_target), "{task}");

    let file =
        bench.file(&format!("task-{id}.yaml"), &task.replacen(plain_target, &to_target, 1))?;
    bench.dmctl().ok(&["start-task", &file]).await?;
    bench.wait_stage(&id, "Running", "Sync").await?;

    bench.add_rows(&id, 1000, 20).await?;
    bench.same_rows(&id).await?;
    bench.dmctl().ok(&["stop-task", &id]).await?;

    Ok(())
}
