//! The write block of a cutover (`dm_cutover::write_block`) on real servers, without a master.

mod closed;
mod events;
mod fixture;
mod stories;
mod unseen;
mod watching;

use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::{Server, ServerKind, ServerOptions, Version};

use crate::cutover_block::fixture::Shop;

/// A story takes seconds, but its statements would wait for a metadata lock for a year.
const STORY_LIMIT: Duration = Duration::from_secs(300);

async fn tell_all(version: impl Into<Version>) -> Result<()> {
    let (source, target) = &tokio::try_join!(
        Server::start(version, ServerOptions::default()),
        Server::start(ServerKind::MariaDb, ServerOptions::default().with_server_id(2))
    )?;

    macro_rules! tell {
        ($($story:path),*) => {
            $(
                let story = async { Box::pin($story(&Shop::reset(source, target).await?)).await };
                tokio::time::timeout(STORY_LIMIT, story)
                    .await
                    .context(stringify!($story))?
                    .context(stringify!($story))?;
            )*
        };
    }

    tell!(
        stories::every_kind_stops_sessions_that_queue_for_a_row,
        stories::what_passes_read_only_is_locked,
        stories::a_shared_server_keeps_its_other_applications,
        stories::neither_dm_nor_an_administrator_is_locked_unasked,
        stories::the_printed_grants_are_enough,
        unseen::the_operator_decides_whether_an_administrator_is_the_application,
        unseen::root_is_suspected_of_writes_that_no_session_explains,
        unseen::the_session_of_a_dropped_account_is_an_intruder,
        events::events_are_stopped_and_run_again,
        events::an_event_that_is_due_during_the_block_runs_again,
        events::an_event_that_dm_cannot_read_is_not_ready,
        watching::verification_needs_evidence,
        watching::only_foreign_writes_are_late,
        watching::a_replica_is_no_place_for_a_block
    );

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_to_mariadb_are_blocked() -> Result<()> {
    tell_all(ServerKind::MariaDb).await
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_to_mysql_are_blocked() -> Result<()> {
    tell_all(ServerKind::MySql).await
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_to_mysql_5_7_are_blocked() -> Result<()> {
    tell_all(Version::MYSQL_5_7).await
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_to_mariadb_11_8_are_blocked() -> Result<()> {
    tell_all(Version::MARIADB_11_8).await
}
