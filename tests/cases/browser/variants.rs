//! The stories of the other modules once over TLS, and once from MySQL into TiDB.

use anyhow::Result;

use crate::browser::{cutover, fixture::Fixture, operations, tour, wizard};

#[tokio::test]
async fn the_wizard_over_tls() -> Result<()> {
    Box::pin(wizard::start_with_first_grants(Box::pin(Fixture::start_with_tls(2)).await?)).await
}

#[tokio::test]
async fn errors_over_tls() -> Result<()> {
    Box::pin(operations::fix_errors(Box::pin(Fixture::start_with_tls(2)).await?)).await
}

#[tokio::test]
async fn a_cutover_over_tls() -> Result<()> {
    Box::pin(cutover::there_and_back(Box::pin(Fixture::start_with_tls(2)).await?)).await
}

#[tokio::test]
async fn every_screen_over_tls() -> Result<()> {
    Box::pin(tour::visit_every_screen(Box::pin(Fixture::start_with_tls(3)).await?)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn a_shard_ddl_into_tidb() -> Result<()> {
    let fixture = Box::pin(Fixture::start_with_tidb(1)).await?;
    Box::pin(operations::shard_ddl(fixture, ["MySQL", "TiDB"])).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn errors_into_tidb() -> Result<()> {
    Box::pin(operations::fix_errors(Box::pin(Fixture::start_with_tidb(2)).await?)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn a_cutover_into_tidb() -> Result<()> {
    let fixture = Box::pin(Fixture::start_with_tidb(1)).await?;
    Box::pin(cutover::into_another_product_and_back(fixture)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn a_late_write_is_found_after_a_cutover_into_tidb() -> Result<()> {
    let it = Box::pin(Fixture::start_with_tidb(1)).await?;
    Box::pin(cutover::into_another_product(&it)).await?;

    let late_write = ["SET GLOBAL super_read_only = OFF", "DELETE FROM billing.payments LIMIT 1"];
    it.sources[0].execute_as_root(&late_write).await?;
    it.page.text("[data-cutover='Late writes']").await?;

    it.page.finish().await
}
