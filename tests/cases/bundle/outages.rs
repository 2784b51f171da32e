//! A bundle has whatever can still be reached, and what the caller's role permits.

use std::{fs, time::Duration};

use anyhow::{Result, ensure};
use dm_tests::{
    certificates::Authority,
    cluster::{Cluster, Options},
    wait,
};
use nix::sys::signal::Signal;

use super::unpacked::Unpacked;

const LIMIT: Duration = Duration::from_secs(120);

#[tokio::test]
async fn a_cluster_is_collected_while_its_members_fail() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster =
        Cluster::start(folder.path(), Options { n_workers: 3, ..Options::default() }).await?;
    let dmctl = cluster.dmctl();
    let survivor = dmctl.at(cluster.master_addr("master3")?);
    wait::until("all members through one master", LIMIT, || async {
        let bundle = Unpacked::create(&survivor, &[]).await?;
        for n in 1..=3 {
            bundle.expect_member(&format!("masters/master{n}"))?;
            bundle.expect_member(&format!("workers/worker{n}"))?;
        }
        Ok(bundle.missing.is_empty().then_some(()))
    })
    .await?;

    for kind in ["master", "worker"] {
        cluster.process(&format!("{kind}1"))?.signal(Signal::SIGSTOP)?;
        cluster.process(&format!("{kind}2"))?.kill()?;
    }

    let bundle = wait::until("the survivors", LIMIT, || async {
        Ok(Some(Unpacked::create(&dmctl, &[]).await?).filter(|bundle| bundle.missing.len() == 6))
    })
    .await?;
    assert_eq!(
        bundle.missing[2..],
        ["masters/master1", "masters/master2", "workers/worker1", "workers/worker2"]
    );

    bundle.expect("summary.txt", "workers/worker1: ")?;
    bundle.expect("status.json", "no leader")?;
    bundle.expect_member("masters/master3")?;
    bundle.expect_member("workers/worker3")?;

    cluster.process("master3")?.kill()?;
    let refused = survivor.run(&["support-bundle"]).await?;
    ensure!(refused.code == Some(1) && refused.stderr.contains("code=61450"), "{refused:?}");

    let log = format!("--log-file={}", cluster.process("master3")?.log.display());
    Unpacked::create(&survivor, &[&log]).await?.expect("log-files/*", "[name=master3]")?;
    let refused = survivor.run(&["support-bundle", &log, "--output=masters.toml"]).await?;
    ensure!(refused.code == Some(1) && refused.stderr.contains("code=61451"), "{refused:?}");

    cluster.start_master("master3")?;
    cluster.start_worker("worker2")?;

    wait::until("members that have restarted without a majority", LIMIT, || async {
        let bundle = Unpacked::create(&survivor, &[]).await?;
        bundle.expect_member("masters/master3")?;
        bundle.expect("workers/worker2/metrics.txt", "process_cpu_seconds_total")?;
        bundle.expect("summary.txt", "workers/worker2/log.txt: the worker has no session").map(Some)
    })
    .await
}

#[tokio::test]
async fn logs_need_the_operator_role_over_tls() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let authority = Authority::create(folder.path(), "ca")?;
    let member = authority.sign("member", &["127.0.0.1"])?;
    let files = [("ca", authority.ca()), ("cert", member.cert), ("key", member.key)];
    let tls_args: Vec<_> =
        files.iter().map(|(flag, path)| format!("--ssl-{flag}={}", path.display())).collect();

    let options = Options { n_masters: 1, n_workers: 1, tls_args, ..Options::default() };
    let cluster = Cluster::start(folder.path(), options).await?;
    let dmctl = cluster.dmctl();
    let mut flags = Vec::new();
    for role in ["admin", "operator", "viewer"] {
        let answer = dmctl
            .ok(&[vec!["access", "create-token", role, "--role", role], flags].concat())
            .await?;
        fs::write(folder.path().join(role), answer["token"].as_str().unwrap_or_default())?;
        flags = vec!["--token-file=admin"];
    }

    assert_eq!(
        Unpacked::create(&dmctl, &["--token-file=viewer"]).await?.missing,
        ["masters/master1", "workers/worker1"]
    );

    let bundle = Unpacked::create(&dmctl, &["--token-file=operator"]).await?;
    ensure!(!bundle.read("*")?.contains(&fs::read_to_string(folder.path().join("operator"))?));
    bundle.expect_member("masters/master1")?;

    bundle.expect_member("workers/worker1")
}
