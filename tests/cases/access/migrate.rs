//! The cluster of `dmctl migrate`, seen by another user of the machine and by a viewer.

use std::{fs, os::unix::fs::PermissionsExt};

use anyhow::{Context, Result};
use dm_tests::{cluster::Dmctl, wait};
use nix::sys::signal::Signal;
use tonic::Code;

use crate::{
    access::fixture::{
        ATTACH, JOIN, LIMIT, audited, call, create_token, curl, has, output, with_token,
    },
    migrate::fixture::{Shop, proc_file},
};

#[tokio::test]
async fn neither_another_user_nor_a_viewer_gets_a_password_or_a_row() -> Result<()> {
    let shop = Shop::start().await?;
    for server in [&shop.source, &shop.target] {
        server.execute_as_root(&["GRANT ALL ON *.* TO app IDENTIFIED BY 's3cret'"]).await?;
    }

    let run = shop
        .migrate("mysql://app:s3cret@SRC/shop mysql://app:s3cret@DST")?
        .prints("In sync")
        .await?;
    let file = shop.folder().join(format!("dm/tokens/{}", shop.port));
    assert_eq!(fs::metadata(&file)?.permissions().mode() & 0o777, 0o600);

    let token = fs::read_to_string(&file)?;
    for pid in run.children()?.into_iter().chain([run.0.pid().try_into()?]) {
        let line = proc_file(pid, "cmdline");
        assert!(!line.contains("s3cret") && !line.contains(token.trim()), "{line}");
    }

    every_port_is_closed(&shop).await?;
    a_viewer_sees_no_secret(&shop).await?;
    run.stop(Signal::SIGINT).await?;
    assert!(!file.exists());

    Ok(())
}

/// The addresses of the master, of its peer port and of the worker.
pub(crate) fn addresses(shop: &Shop) -> Result<[String; 3]> {
    let [master, worker] = [shop.port, shop.port + 1].map(|port| format!("127.0.0.1:{port}"));
    let log = fs::read_to_string(shop.folder().join("dm/migrate/shop/dm-master.log"))?;
    let peer = log
        .lines()
        .filter(|line| line.contains("dm-master runs"))
        .find_map(|line| line.split_once("[peer=")?.1.split(']').next());

    Ok([master, peer.context("find the peer port")?.trim_matches('"').to_owned(), worker])
}

async fn every_port_is_closed(shop: &Shop) -> Result<()> {
    let [master, peer, worker] = addresses(shop)?;
    for (addr, method) in [
        (master.as_str(), ATTACH),
        (&master, "dm.session.Session/AskLock"),
        (&master, "pb.AuditLog/PutRecord"),
        (&master, "pb.RouteCheck/CheckRoute"),
        (&master, "pb.Links/ReportLinks"),
        (&master, "pb.RouteCheck/ShareCredentials"),
        (&worker, "pb.Worker/ShowRefusedRows"),
        (&worker, "pb.Worker/PurgeRelay"),
        (&worker, "pb.Worker/ListCopyProgress"),
        (&worker, "pb.Worker/GetCfg"),
        (&worker, "pb.Worker/RunJob"),
        (&peer, JOIN),
    ] {
        assert_eq!(call(addr, None, method, &[]).await?, Code::PermissionDenied, "{method}");
    }

    has(curl(&format!("http://{master}/api/v1/sources"), &[]).await?, "61030");
    let other_home = tempfile::tempdir()?;
    let stranger = Dmctl::new(vec![master], other_home.path().to_owned());
    for line in [
        "config export",
        "backup --output b",
        "query-status",
        "access create-token me --role admin",
    ] {
        has(output(&stranger, line).await?, "61030");
    }

    Ok(())
}

async fn a_viewer_sees_no_secret(shop: &Shop) -> Result<()> {
    let owner = shop.dmctl().at(format!("localhost:{}", shop.port));
    create_token(&owner, "ada", "admin").await?;

    let viewer = with_token(&owner, shop.folder(), &create_token(&owner, "vi", "viewer").await?)?;
    shop.target.execute(&["ALTER TABLE shop.users MODIFY name VARCHAR(5)"]).await?;
    shop.source.execute(&["INSERT INTO shop.users VALUES (3, 's3cret row')"]).await?;

    let shown = || async {
        Ok(output(&owner, "show-refused-row shop").await?.contains("s3cret row").then_some(()))
    };
    wait::until("the refused row", LIMIT, shown).await?;

    for line in [
        "query-status shop",
        "config task shop",
        "config source shop-1",
        "operate-source show",
        "validation status shop",
        "audit",
    ] {
        let text = output(&viewer, line).await?;
        assert!(text.contains("\"result\": true") && !text.contains("s3cret"), "{line}: {text}");
    }

    for line in [
        "show-refused-row shop",
        "validation show-error shop",
        "validation report shop",
        "config export",
        "stop-task shop",
        "cutover shop --dry-run",
    ] {
        has(output(&viewer, line).await?, "60315");
    }

    output(&owner, "cutover shop --dry-run --timeout 1s").await?;

    let records = [
        "admin token admin done operate-source create shop-1",
        "admin token admin done start-task shop",
        "admin token admin refused cutover --dry-run shop",
        "vi viewer denied stop-task shop",
    ];

    audited(&viewer, &records).await
}
