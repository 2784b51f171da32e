//! Users with every authentication method, with and without TLS, for queries and for the binlog.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_config::db::{DbConfig, Password, TlsConfig};
use dm_model::error::{Report, Retry};
use dm_mysql::{Connector, Error, Purpose};
use dm_tests::{Pair, Server, ServerOptions, Version, certificates::Authority, wait};
use mysql_async::prelude::Queryable;

const SILENCE: Duration = Duration::from_secs(10);

async fn get_in(config: &DbConfig) -> Result<(), Error> {
    Connector::new(config, Purpose::Check).connect().await?;
    Connector::new(config, Purpose::Replication).replica(SILENCE).await?;
    Ok(())
}

async fn n_failed_logins(root: &mut mysql_async::Conn) -> Result<u64> {
    let row: Option<(String, u64)> =
        root.query_first("SHOW GLOBAL STATUS LIKE 'Aborted_connects'").await?;
    Ok(row.context("no such counter")?.1)
}

async fn every_method(kind: Version, setup: &[&str], methods: &[(&str, &str)]) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let authority = Authority::create(folder.path(), "ca")?;
    let signed = authority.sign("server", &["somebody.example"])?;
    let options = ServerOptions::default()
        .with(format!("--ssl-ca={}", authority.ca().display()))
        .with(format!("--ssl-cert={}", signed.cert.display()))
        .with(format!("--ssl-key={}", signed.key.display()));

    let server = Server::start(kind, options).await?;
    let mut root = server.root().await?;
    for sql in setup {
        root.query_drop(*sql).await?;
    }

    let tls =
        TlsConfig { ca_pem: Some(std::fs::read(authority.ca())?.into()), ..TlsConfig::default() };
    for (user, identified) in methods {
        root.query_drop(format!("CREATE USER '{user}'@'%' IDENTIFIED {identified}"))
            .await
            .with_context(|| (*user).to_owned())?;
        root.query_drop(format!("GRANT ALL PRIVILEGES ON *.* TO '{user}'@'%'")).await?;

        for tls in [None, Some(tls.clone())] {
            // MySQL remembers a successful login, and the second one needs fewer steps.
            for _ in 0..2 {
                let right = DbConfig { tls: tls.clone(), ..server.config_as(user, "s3cret") };
                get_in(&right).await.with_context(|| format!("{user}, TLS: {}", tls.is_some()))?;
            }

            let wrong = DbConfig {
                tls: tls.clone(),
                password: Password("wrong".to_owned()),
                ..server.config_as(user, "")
            };

            // Servers lock accounts after some failed logins. The second one no longer relies on
            // the first login.
            for _ in 0..2 {
                let n_before = n_failed_logins(&mut root).await?;
                let error = get_in(&wrong).await.err().context("a wrong password got in")?;
                ensure!(error.number() == Some(1045), "{user}: {error:?}");

                let n_failed = wait::until("the server to count the login", SILENCE, || async {
                    Ok(Some(n_failed_logins(&mut server.root().await?).await? - n_before)
                        .filter(|n| *n > 0))
                });
                ensure!(n_failed.await? == 1, "{user}: a wrong password was tried again");
            }
        }
    }

    names(&server, &tls).await
}

/// With an authority of one's own, any host name is accepted, unless the configuration asks for a
/// certain name.
async fn names(server: &Server, tls: &TlsConfig) -> Result<()> {
    for (names, verify_identity, is_right) in [
        (&[][..], false, true),
        (&["somebody.example"], false, true),
        (&["other.example", "somebody.example"], false, true),
        // the common name
        (&["server"], false, true),
        (&["other.example"], false, false),
        // the certificate is not for the host
        (&[], true, false),
        (&["somebody.example"], true, false),
    ] {
        let cert_allowed_cn = names.iter().map(|name| (*name).to_owned()).collect();
        let tls = Some(TlsConfig { cert_allowed_cn, verify_identity, ..tls.clone() });
        let connector = Connector::new(&DbConfig { tls, ..server.config() }, Purpose::Check);
        for error in [connector.connect().await.err(), connector.replica(SILENCE).await.err()] {
            ensure!(
                error.is_none() == is_right,
                "{names:?}, identity: {verify_identity}: {error:?}"
            );
        }
    }

    // the certificate must be signed by the authority, whatever its name is
    let folder = tempfile::tempdir()?;
    let stranger = Authority::create(folder.path(), "stranger")?;
    let of_stranger =
        TlsConfig { ca_pem: Some(std::fs::read(stranger.ca())?.into()), ..TlsConfig::default() };
    ensure!(
        get_in(&DbConfig { tls: Some(of_stranger), ..server.config() }).await.is_err(),
        "another authority's certificate got in"
    );

    Ok(())
}

#[tokio::test]
async fn mysql_lets_every_kind_of_user_in() -> Result<()> {
    let methods = [
        ("caching", "WITH caching_sha2_password BY 's3cret'"),
        ("sha", "WITH sha256_password BY 's3cret'"),
    ];
    every_method(Version::MYSQL_8_0, &[], &methods).await?;
    every_method(Version::MYSQL_9_7, &[], &methods).await
}

#[tokio::test]
async fn mariadb_lets_every_kind_of_user_in() -> Result<()> {
    let methods = [("native", "BY 's3cret'"), ("ed25519", "VIA ed25519 USING PASSWORD('s3cret')")];
    every_method(Version::MARIADB_10_11, &["INSTALL SONAME 'auth_ed25519'"], &methods).await?;
    let methods = [("parsec", "VIA parsec USING PASSWORD('s3cret')")];
    every_method(Version::MARIADB_11_8, &["INSTALL SONAME 'auth_parsec'"], &methods).await
}

/// Copy, rows and a DDL, all through connections on which the client library has not logged in
/// itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_runs_with_ed25519_and_sha256_password() -> Result<()> {
    let mut pair = Pair::start(Version::MARIADB_10_11, Version::MYSQL_9_7, true).await?;
    pair.mode = "all";
    pair.on_target(&["ALTER USER CURRENT_USER() IDENTIFIED WITH sha256_password BY 'dm'"]).await?;

    let ed25519 = "ALTER USER 'dm'@'%' IDENTIFIED VIA ed25519 USING PASSWORD('dm')";
    pair.source.execute_as_root(&["INSTALL SONAME 'auth_ed25519'", ed25519]).await?;
    pair.on_source(&[
        "CREATE DATABASE app",
        "CREATE TABLE app.t (id INT PRIMARY KEY) SELECT 1 AS id",
    ])
    .await?;

    let run = pair.begin().await?;
    pair.on_source(&[
        "ALTER TABLE app.t ADD v LONGTEXT",
        "INSERT INTO app.t VALUES (2, REPEAT('x', 3000000))",
    ])
    .await?;
    pair.settle(&run).await?;

    let found =
        pair.target.root().await?.query_first("SELECT COUNT(*), MAX(LENGTH(v)) FROM app.t").await?;
    ensure!(found == Some((2, 3_000_000)), "{found:?}");

    run.drain().await
}

#[tokio::test]
async fn a_server_with_only_old_tls_is_named_as_such() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let authority = Authority::create(folder.path(), "ca")?;
    let signed = authority.sign("server", &["somebody.example"])?;
    let options = ServerOptions::default()
        .with("--tls-version=TLSv1.1")
        .with("--ssl-cipher=DEFAULT:@SECLEVEL=0")
        .with(format!("--ssl-cert={}", signed.cert.display()))
        .with(format!("--ssl-key={}", signed.key.display()));

    let server = Server::start(Version::MARIADB_10_11, options).await?;
    let tls = Some(TlsConfig {
        ca_pem: Some(std::fs::read(authority.ca())?.into()),
        ..TlsConfig::default()
    });
    let connector = Connector::new(&DbConfig { tls, ..server.config() }, Purpose::Check);
    for error in [connector.connect().await.err(), connector.replica(SILENCE).await.err()] {
        let report = Report::of(&error.context("TLS 1.1 was accepted")?, Retry::Never);
        ensure!(report.workaround.contains("TLS 1.0 or 1.1"), "{report:?}");
    }

    Ok(())
}
