//! The real migrations of Django's own applications and of Wagtail, with a shard column: a tenant
//! signs up, all are upgraded one after another, another signs up, and one leaves.

use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::Version;

use super::{fixture::Tenants, outcome, shards::Binlog, union::Union};
use crate::applications::application::output;

/// Wagtail's history has hundreds of DDLs.
const LIMIT: Duration = Duration::from_secs(300);

async fn tenants_need_no_command(site: &str, target: Version) -> Result<()> {
    let folder = output(["sh", "get.sh"], &["django"]).await?;
    let app = Tenants::start(target, "").await?;
    let shards = app.shards();
    let dmctl = app.dmctl();

    let deploy = async |tenant: u32, release: &str| {
        let port = shards.servers[shards.home(tenant).await?].port().to_string();
        let arguments = [folder.as_str(), &port, &shards.database(tenant), site, release];
        output(["python3", "django_tenant.py"], &arguments).await
    };
    let merged = async |after: &'static str| {
        let union = Union { shards, target: app.target(), name: "app", reference_tables: &[] };
        let outcome = outcome::merged(&dmctl, &union, LIMIT).await.context(after);
        app.explain(outcome).await.inspect(|()| println!("equal {after}"))
    };

    deploy(1, "old").await?;
    let dump = shards.dump(1, &[]).await?;
    shards.load(0, 2, &dump, Binlog::On).await?;
    shards.load(1, 3, &dump, Binlog::On).await?;
    let _run = app.in_sync("--shard-column shard").await?;
    merged("after the copy").await?;

    shards.create(1, 4, "").await?;
    deploy(4, "old").await?;
    merged("after a sign-up").await?;

    for tenant in [1, 3, 2, 4] {
        deploy(tenant, "new").await?;
    }
    merged("after the upgrade").await?;

    shards.create(0, 5, "").await?;
    deploy(5, "new").await?;
    app.on(1, "DROP DATABASE t_1").await?;
    merged("after another sign-up and a departure").await?;

    app.explain(outcome::accepted(&dmctl, "app", LIMIT).await).await
}

#[tokio::test]
async fn contrib_is_merged_in_mariadb() -> Result<()> {
    Box::pin(tenants_need_no_command("contrib", Version::MARIADB_10_11)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn contrib_is_merged_in_tidb() -> Result<()> {
    Box::pin(tenants_need_no_command("contrib", Version::TIDB)).await
}

#[tokio::test]
async fn wagtail_is_merged_in_mariadb() -> Result<()> {
    Box::pin(tenants_need_no_command("wagtail", Version::MARIADB_10_11)).await
}
