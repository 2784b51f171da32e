//! `/healthz`, `/readyz` and the status port of masters and workers.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{
    certificates::Authority,
    cluster::{Cluster, Options},
    http,
    process::free_port,
    wait,
};

const LIMIT: Duration = Duration::from_secs(60);

async fn wait_for(addr: &str, path: &str, code: &str, text: &str) -> Result<()> {
    wait::until(&format!("{code} from {path}"), LIMIT, || async {
        let answer = http::get_within(LIMIT, addr, path).await?;
        ensure!(
            answer.head.split(' ').nth(1) == Some(code) && answer.body.contains(text),
            "{answer:?}"
        );
        Ok(Some(()))
    })
    .await
}

#[tokio::test]
async fn members_without_a_majority_are_alive_but_not_ready() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster =
        Cluster::start(folder.path(), Options { n_masters: 2, n_workers: 1, ..Options::default() })
            .await?;
    let leader = cluster.wait_leader(LIMIT).await?;
    let follower = if leader == "master1" { "master2" } else { "master1" };
    let members = [
        (cluster.master_addr(&leader)?, "no leader"),
        (cluster.worker_addr("worker1")?, "no session"),
    ];

    cluster.process(follower)?.kill()?;
    for (addr, reason) in &members {
        wait_for(addr, "/readyz", "503", reason).await?;
        wait_for(addr, "/healthz", "200", "ok").await?;
    }
    cluster.start_master(follower)?;
    for (addr, _) in &members {
        wait_for(addr, "/readyz", "200", "ok").await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_status_port_needs_no_certificate_and_has_no_api() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let authority = Authority::create(folder.path(), "ca")?;
    let signed = authority.sign("dm", &["127.0.0.1"])?;
    let files = [("ca", authority.ca()), ("cert", signed.cert), ("key", signed.key)];

    let [master, worker] = [free_port()?, free_port()?].map(|port| format!("127.0.0.1:{port}"));
    let options = Options {
        n_masters: 1,
        n_workers: 1,
        tls_args: files.map(|(kind, path)| format!("--ssl-{kind}={}", path.display())).to_vec(),
        master_args: vec![format!("--status-addr={master}")],
        worker_args: vec![format!("--status-addr={worker}")],
        ..Options::default()
    };
    let mut cluster = Cluster::start(folder.path(), options).await?;

    for (name, addr) in [("worker1", worker), ("master1", master)] {
        wait_for(&addr, "/readyz", "200", "ok").await?;
        wait_for(&addr, "/metrics", "200", "process_open_fds").await?;

        for path in
            ["/api/v1/sources", "/dashboard/", "/pb.Master/ListConfigs", "/pb.Worker/GetCfg"]
        {
            wait_for(&addr, path, "404", path).await?;
        }

        assert_eq!(cluster.process(name)?.terminate(LIMIT)?, Some(0));
    }

    Ok(())
}
