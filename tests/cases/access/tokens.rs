//! Tokens in a cluster of several masters without TLS.

use anyhow::{Context, Result};
use dm_access::{Identity, Policy, Rules, Settings, forwarded::Client};
use dm_tests::cluster::{Cluster, Options};
use tonic::Code;

use crate::access::fixture::{
    ATTACH, JOIN, LIMIT, audited, call, create_token, has, output, with_token, words,
};

#[tokio::test]
async fn callers_and_records_survive_forwarding_and_the_loss_of_the_leader() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let env = vec![("DM_CLUSTER_TOKEN".to_owned(), "c".repeat(32))];
    let options = Options {
        n_masters: 2,
        n_workers: 1,
        master_env: env.clone(),
        worker_env: env,
        ..Options::default()
    };

    let mut cluster = Cluster::start(folder.path(), options).await?;
    let leader = cluster.wait_leader(LIMIT).await?;
    let follower = cluster
        .master_names()
        .into_iter()
        .find(|name| *name != leader)
        .context("find the follower")?;

    let addr = cluster.master_addr(&leader)?;
    let anonymous = cluster.dmctl().at(cluster.master_addr(&follower)?);
    let admin =
        with_token(&anonymous, folder.path(), &create_token(&anonymous, "ada", "admin").await?)?;
    let viewer =
        with_token(&anonymous, folder.path(), &create_token(&admin, "vi", "viewer").await?)?;
    let operator =
        with_token(&anonymous, folder.path(), &create_token(&admin, "op", "operator").await?)?;

    has(output(&anonymous, "list-member").await?, "61030");
    has(output(&viewer, "rebalance off").await?, "60315");
    has(output(&operator, "backup --output b").await?, "60315");
    has(output(&admin, "access revoke ada").await?, "61040");

    operator.ok(&words("rebalance off")).await?;
    viewer.ok(&words("config worker worker1")).await?;
    viewer.ok(&["config", "master", &leader]).await?;
    admin.ok(&words("backup --output b")).await?;
    admin.ok(&words("access revoke op")).await?;
    has(output(&operator.at(&addr), "rebalance on").await?, "61030");

    assert_eq!(call(&addr, None, ATTACH, &[]).await?, Code::PermissionDenied);
    assert_eq!(call(&cluster.peer_addr(&leader)?, None, JOIN, &[]).await?, Code::PermissionDenied);

    let guess = Policy { rules: &Rules::default(), settings: Settings::default() };
    let forged = Client { identity: Identity::AdminToken, ..Client::default() }.sign(&guess);
    let as_member = format!("Bearer {}", "c".repeat(32));
    let headers =
        [("authorization", as_member.as_str()), ("dm-forwarded", "1"), ("dm-caller", &forged)];

    assert_eq!(
        call(&addr, None, "pb.Master/ListConfigs", &headers).await?,
        Code::FailedPrecondition
    );
    assert_eq!(
        call(&addr, None, "pb.Master/ListConfigs", &headers[..2]).await?,
        Code::PermissionDenied
    );

    admin.ok(&["transfer-leader", &follower]).await?;

    let records = [
        "anonymous admin done access create-token ada --role admin",
        "vi viewer denied rebalance off",
        "op operator denied backup",
        "op operator done rebalance off",
        "ada admin failed access revoke ada",
        "ada admin done backup",
        "ada admin done transfer-leader",
    ];

    audited(&viewer, &records).await?;
    cluster.process(&leader)?.kill()?;
    audited(&viewer, &records).await?;
    has(output(&anonymous, "audit").await?, "61030");

    Ok(())
}

#[tokio::test]
async fn a_lost_admin_token_is_replaced_after_a_restart() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster =
        Cluster::start(folder.path(), Options { n_masters: 1, n_workers: 0, ..Options::default() })
            .await?;
    let anonymous = cluster.dmctl();
    let recovery_token = "r".repeat(32);

    create_token(&anonymous, "lost", "admin").await?;
    cluster.process("master1")?.kill()?;
    cluster.master_env(vec![("DM_ADMIN_TOKEN".to_owned(), recovery_token.clone())]);
    cluster.start_master("master1")?;

    let token =
        create_token(&with_token(&anonymous, folder.path(), &recovery_token)?, "new", "admin")
            .await?;
    let admin = with_token(&anonymous, folder.path(), &token)?;
    admin.ok(&words("access revoke lost")).await?;
    has(output(&admin, "access list").await?, "accepts its DM_ADMIN_TOKEN");
    assert!(cluster.log_lines_with(&token).is_empty());

    audited(
        &admin,
        &[
            "anonymous admin done access create-token lost",
            "admin token admin done access create-token new",
        ],
    )
    .await
}
