//! The write block of a cutover (`dm-write-block`) on real servers, without a master.

#[path = "cutover_block/fixture.rs"]
mod fixture;
#[path = "cutover_block/stories.rs"]
mod stories;
#[path = "cutover_block/watching.rs"]
mod watching;

use anyhow::{Context, Result};
use dm_tests::{MariaDb, MySql, Server};

use crate::fixture::Shop;

async fn tell_all(source: &Server, target: &Server) -> Result<()> {
    macro_rules! tell {
        ($($story:path),*) => {$(
            let shop = Shop::reset(source, target).await?;
            Box::pin($story(&shop)).await.context(stringify!($story))?;
        )*};
    }
    tell!(
        stories::every_kind_stops_sessions_that_queue_for_a_row,
        stories::what_passes_read_only_is_locked,
        stories::a_shared_server_keeps_its_other_applications,
        stories::neither_dm_nor_an_administrator_is_locked_unasked,
        stories::the_printed_grants_are_enough,
        stories::events_are_stopped_and_run_again,
        watching::verification_needs_evidence,
        watching::only_foreign_writes_are_late,
        watching::a_replica_is_no_place_for_a_block
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_to_mariadb_are_blocked() -> Result<()> {
    let (source, target) = tokio::try_join!(MariaDb::start(), MariaDb::start())?;
    tell_all(&source, &target).await
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_to_mysql_are_blocked() -> Result<()> {
    let (source, target) = tokio::try_join!(MySql::start(), MariaDb::start())?;
    tell_all(&source, &target).await
}
