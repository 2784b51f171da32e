//! A cluster with default settings admits only its owner, whom the token file identifies.

use std::{fs, os::unix::fs::PermissionsExt, time::Duration};

use anyhow::{Context, Result};
use dm_tests::{
    cluster::{Cluster, Dmctl, Options},
    process::{Process, free_port},
    wait,
};
use tonic::Code;

use crate::access::fixture::{
    ATTACH, JOIN, LIMIT, call, create_token, curl, has, output, with_token, words,
};

fn variable(name: &str, value: &str) -> (String, String) {
    (name.to_owned(), value.to_owned())
}

#[tokio::test]
async fn a_cluster_on_loopback_admits_only_the_user_who_has_its_token_file() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let options = Options { n_masters: 2, n_workers: 1, ..Options::default() };
    let mut cluster = Cluster::start(folder.path(), options.closed()).await?;
    let owner = cluster.dmctl();
    assert_eq!(fs::metadata(cluster.token_file())?.permissions().mode() & 0o777, 0o600);

    // Another user has another state directory.
    let other_home = tempfile::tempdir()?;
    let other = Dmctl::new(cluster.master_addrs(), other_home.path().to_owned());
    for name in cluster.master_names() {
        let addr = cluster.master_addr(&name)?;
        owner.at(&addr).ok(&words("rebalance off")).await?;
        has(output(&other.at(&addr), "config export").await?, "61030");
        has(output(&other.at(&addr), "access create-token me --role admin").await?, "61030");
        has(curl(&format!("http://{addr}/api/v1/sources"), &[]).await?, "401");
        has(curl(&format!("http://{addr}/metrics"), &[]).await?, "200 OK");

        assert_eq!(call(&addr, None, ATTACH, &[]).await?, Code::PermissionDenied);
        let peer = cluster.peer_addr(&name)?;
        assert_eq!(call(&peer, None, JOIN, &[]).await?, Code::PermissionDenied);
    }

    let members = output(&owner, "list-member --output table").await?;
    let (_, link) = members.split_once("Console: ").context("find the link")?;
    has(curl(link.trim(), &[]).await?.to_lowercase(), "set-cookie: dm_session_");

    // The first rule replaces the owner as the admin, and the members stay.
    let admin = with_token(&owner, folder.path(), &create_token(&owner, "ada", "admin").await?)?;
    has(output(&owner, "config export").await?, "61030");
    cluster.process("worker1")?.kill()?;
    cluster.start_worker("worker1")?;
    cluster.wait_ready("worker1").await?;
    admin.ok(&["transfer-leader"]).await.map(drop)
}

#[tokio::test]
async fn a_member_on_a_network_address_starts_only_with_a_credential() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let port = free_port()?;
    let closed = variable("DM_TRUSTED_NETWORK", "false");
    let start = |program: &str, flags: String, env: &[(String, String)]| {
        let args: Vec<String> = flags.split(' ').map(str::to_owned).collect();
        Process::start(folder.path(), program, program, &args, env)
    };

    // Neither opens a port.
    for (program, flags) in [
        ("dm-master", format!("--master-addr=:{port} --advertise-addr=127.0.0.1:{port}")),
        ("dm-master", format!("--peer-urls=192.0.2.1:{port}")),
        ("dm-worker", format!("--worker-addr=192.0.2.1:{port} --join=127.0.0.1:{port}")),
    ] {
        let mut process = start(program, flags, std::slice::from_ref(&closed))?;
        assert_eq!(process.wait_exit(LIMIT)?, Some(1));
        has(process.log_tail(3), "61047");
        has(process.log_tail(3), "export DM_TOKEN_FILE=");
    }

    Ok(())
}

/// The steps of the changelog, after the upgrade with `DM_TRUSTED_NETWORK`.
#[tokio::test]
async fn a_trusted_cluster_is_closed_by_one_restart_after_another() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("shared-token").display().to_string();
    let named = vec![variable("DM_TOKEN_FILE", &file)];
    let options = Options {
        n_workers: 1,
        master_env: named.clone(),
        worker_env: named.clone(),
        ..Options::default()
    };
    let mut cluster = Cluster::start(folder.path(), options).await?;
    let stranger = cluster.dmctl();
    stranger.ok(&words("rebalance off")).await?;

    cluster.master_env([named, vec![variable("DM_TRUSTED_NETWORK", "false")]].concat());
    for name in cluster.master_names() {
        cluster.process(&name)?.terminate(Duration::from_secs(30))?;
        cluster.start_master(&name)?;
        cluster.wait_ready(&name).await?;
    }

    has(output(&stranger, "config export").await?, "61030");
    let owner = stranger.with_flags(vec![format!("--token-file={file}")]);
    let succeeds = || async { owner.ok(&words("rebalance on")).await.map(Some) };
    wait::until("a command", LIMIT, succeeds).await?;
    cluster.wait_ready("worker1").await
}
