//! `operate-source`, `check-task` and `migrate` give their fixes in each provider's terms.

use anyhow::Result;
use dm_model::Provider;
use dm_tests::{Server, ServerKind, ServerOptions};

use crate::managed::{
    fixture::{CREATE_SOURCE, Shop, prepare_source, prepare_target},
    imitation::imitate,
};

async fn check(provider: Provider, [binlog, row_image, retention]: [&str; 3]) -> Result<()> {
    let mut options = ServerOptions::default().with("--binlog-row-image=MINIMAL");
    if provider == Provider::CloudSql {
        options = options
            .with("--version=10.11.9-MariaDB-google")
            .with("--binlog-expire-logs-seconds=3600");
    }

    let start = |options| Server::start(ServerKind::MariaDb, options);
    let (source, target) =
        tokio::try_join!(start(options.clone()), start(options.with("--skip-log-bin")))?;
    tokio::try_join!(prepare_source(&source), prepare_target(&target))?;
    target
        .execute_as_root(&["GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO mover"])
        .await?;

    let from = imitate(provider, source.port()).await?;
    let to = imitate(provider, target.port()).await?;
    let name = provider.to_string();

    let without_binlog = Shop::start(to, from, true).await?;
    without_binlog.advises(CREATE_SOURCE, &[&name, binlog]).await?;
    drop(without_binlog);

    let shop = Shop::start(from, to, true).await?;
    shop.ok(CREATE_SOURCE).await?;
    shop.advises("check-task task.yaml", &[&name, row_image, retention]).await?;

    let migrate =
        format!("migrate mysql://mover:dm@127.0.0.1:{from}/shop mysql://mover:dm@127.0.0.1:{to}");
    shop.advises(&migrate, &[&name, row_image]).await
}

#[tokio::test]
async fn amazon_rds_is_recognized() -> Result<()> {
    check(
        Provider::AmazonRds,
        [
            "--backup-retention-period",
            "binlog_row_image to FULL in a custom DB parameter group",
            "CALL mysql.rds_set_configuration",
        ],
    )
    .await
}

#[tokio::test]
async fn aurora_is_recognized() -> Result<()> {
    check(
        Provider::Aurora,
        [
            "cluster endpoint",
            "binlog_row_image to FULL in a custom DB cluster parameter group",
            "CALL mysql.rds_set_configuration",
        ],
    )
    .await
}

#[tokio::test]
async fn cloud_sql_is_recognized() -> Result<()> {
    check(
        Provider::CloudSql,
        [
            "--enable-bin-log",
            "flag binlog_row_image to full",
            "flag binlog_expire_logs_seconds to 259200",
        ],
    )
    .await
}

#[tokio::test]
async fn azure_is_recognized() -> Result<()> {
    check(
        Provider::Azure,
        [
            "primary server",
            "--name binlog_row_image --value FULL",
            "--name binlog_expire_logs_seconds --value 259200",
        ],
    )
    .await
}

#[tokio::test]
async fn aliyun_is_recognized() -> Result<()> {
    check(
        Provider::Aliyun,
        [
            "primary server",
            "binlog_row_image to FULL on the instance",
            "Local Log Retention Policy",
        ],
    )
    .await
}
