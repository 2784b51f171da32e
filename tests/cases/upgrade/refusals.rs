//! What users see when data or a worker comes from a newer release, and when a dump has lost rows.
//! The unit tests of dm-raft cover the store and the Raft messages.

use std::fs;

use anyhow::{Context, Result, bail, ensure};
use dm_proto::session::{
    Hello, WorkerMessage, leader_message, session_client::SessionClient, worker_message,
};
use dm_tests::{
    cluster::{Cluster, Options},
    config_text,
};

use crate::upgrade::{
    archive::unpack,
    releases::{self, ARCHIVE, release},
    site::isolated,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_newer_worker_gets_no_session() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let cluster =
        Cluster::start(folder.path(), Options { n_masters: 1, n_workers: 1, ..Options::default() })
            .await?;
    let hello = Hello { worker: "future".into(), version: "v99.0.0".into(), ..Hello::default() };
    let messages =
        futures::stream::iter([WorkerMessage { body: Some(worker_message::Body::Hello(hello)) }]);

    let address = tonic::transport::Endpoint::from_shared(format!(
        "http://{}",
        cluster.master_addr("master1")?
    ))?;
    let mut replies =
        SessionClient::new(address.connect().await?).attach(messages).await?.into_inner();
    let reply = replies.message().await?.context("read the reply")?;
    let Some(leader_message::Body::Rejected(refusal)) = &reply.body else { bail!("{reply:?}") };

    ensure!(refusal.message.starts_with("dm-worker v99.0 is newer than the leader"), "{refusal:?}");
    ensure!(!cluster.dmctl().ok(&["list-member"]).await?.to_string().contains("future"));

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_data_is_refused_and_stays_usable_in_a_namespace() -> Result<()> {
    isolated(async |site| {
        unpack(site, &release("0.1.0").join(ARCHIVE)).await?;
        site.target
            .execute(&[
                "UPDATE dm_meta.dm_applier_progress SET meta_version = 99 WHERE task = 'shop'",
            ])
            .await?;
        site.shell("sed -i 's/^format = 1/format = 99/' relay/*/*/*/relay.meta").await?;

        let writes = "SELECT CONCAT(SUM(row_version), MAX(epoch)) FROM dm_meta.dm_applier_progress \
                      WHERE task = 'shop'";
        let before = site.target.text(writes).await?;

        site.start_cluster().await?;
        site.wait_for("query-status shop", "its meta tables have version 99").await?;
        site.wait_for("query-status -s s", "relay.meta: it has format 99").await?;
        ensure!(site.target.text(writes).await? == before);
        site.kill_cluster()?;

        site.target.execute(&["UPDATE dm_meta.dm_applier_progress SET meta_version = 1"]).await?;
        site.shell("sed -i 's/^format = 99/format = 1/' relay/*/*/*/relay.meta").await?;
        releases::continue_tasks(site).await?;

        site.target.execute(&["UPDATE dm_meta.dm_applier_progress SET meta_version = 99"]).await?;
        site.start_cluster().await?;
        site.wait_for("query-status shop", "61421").await?;

        site.ok("stop-task shop --force").await?;
        site.wait_for("query-status shop", "not exist").await?;
        site.kill_cluster()?;

        site.shell("printf c | dd of=backup.dmb bs=1 seek=8 conv=notrunc").await?;
        let refusal = site.restore().await?;
        ensure!(
            refusal.stderr.contains("60131") && refusal.stderr.contains("backup has format 99"),
            "{refusal:?}"
        );

        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_or_newer_dump_is_refused_in_a_namespace() -> Result<()> {
    isolated(async |site| {
        unpack(site, &release("0.1.0").join(ARCHIVE)).await?;
        site.start_cluster().await?;

        let task = config_text::task_head("again", "load", &config_text::database(4000))
            + "mysql-instances: [{source-id: s, route-rules: [r], loader: {dir: changed}}]\n\
               routes: {r: {schema-pattern: stock, target-schema: again}}";
        fs::write(site.path("task.yaml"), task)?;

        for (change, expected) in [
            ("rm $1", "but is missing"),
            ("rm stock.items*", "but is missing"),
            ("sed -i '/^INSERT/,$d' $1", "has a row count of 0"),
            ("sed -i '/);$/q' $1", "has a row count of"),
            ("cp $1 stock.items.9.sql", "does not belong to this dump"),
            ("sed -i 's/format: 1/format: 99/' metadata", "it has format 99"),
            ("gzip *.sql", "\"result\": true"),
        ] {
            site.shell(&format!(
                "rm -rf changed; cp -r dump changed; cd changed; set stock.items.0*; {change}"
            ))
            .await?;
            site.wait_for("start-task task.yaml", expected).await?;
        }

        site.wait_for("query-status again", "Finished").await?;
        ensure!(site.target.number("SELECT COUNT(*) FROM again.items").await? == 600);

        Ok(())
    })
    .await
}
