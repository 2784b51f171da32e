//! The checklist of a cutover on real servers, without a master. Each story runs the commands of
//! its findings, and ends with an item that is `ok`.

mod accounts;
pub(crate) mod fixture;
mod hostile;
mod objects;
mod tables;
mod triggers;
mod updates;

use anyhow::{Context, Result};
use dm_tests::{MariaDb, MySql, Server, ServerOptions, Version};

use crate::cutover_checklist::fixture::Shop;

/// Tells each story on a new copy of the shop.
macro_rules! tell {
    ($source:expr, $target:expr, $($story:path),*) => {$(
        let shop = Shop::copy(&$source, &$target).await?;
        Box::pin($story(&shop)).await.context(stringify!($story))?;
    )*};
}

async fn tell_all(source: Server, target: Server) -> Result<()> {
    tell!(
        source,
        target,
        tables::what_a_table_has_lost_is_repaired,
        tables::settings_are_aligned,
        tables::loaded_tables_are_analysed,
        objects::a_printed_grant_does_not_hide_the_grant_on_a_pattern,
        objects::the_printed_grants_are_enough_to_create_everything,
        objects::what_the_target_has_already_is_examined,
        objects::ddl_after_the_review_is_noticed
    );

    Ok(())
}

async fn tell_accounts(source: &Server, target: &Server) -> Result<()> {
    tell!(
        source,
        target,
        accounts::definers_come_before_objects_and_their_grants_after,
        accounts::a_global_privilege_becomes_one_on_the_migrated_database,
        accounts::a_password_that_is_rotated_after_the_script_is_noticed,
        accounts::roles_are_active_as_in_the_source,
        accounts::access_that_the_source_takes_away_ends,
        accounts::somebody_elses_account_needs_consent,
        accounts::the_plan_back_has_only_what_has_changed
    );

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_from_mysql_8_0_to_8_4() -> Result<()> {
    let (source, target) = tokio::try_join!(
        Server::start(Version::MYSQL_8_0, ServerOptions::default()),
        MySql::start()
    )?;
    tell_accounts(&source, &target).await
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_from_mariadb_to_mysql_8_4() -> Result<()> {
    let (source, target) = tokio::try_join!(MariaDb::start(), MySql::start())?;
    tell_accounts(&source, &target).await
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_from_mysql_to_mariadb() -> Result<()> {
    let (source, target) = tokio::try_join!(MySql::start(), MariaDb::start())?;
    tell_accounts(&source, &target).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn accounts_from_mysql_to_tidb() -> Result<()> {
    let (source, target) =
        tokio::try_join!(MySql::start(), Server::start(Version::TIDB, ServerOptions::default()))?;
    tell!(source, target, accounts::tidb_without_tls_needs_another_plugin);
    tell_accounts(&source, &target).await
}

#[tokio::test(flavor = "multi_thread")]
async fn from_mariadb_to_mysql_8_4() -> Result<()> {
    let (source, target) = tokio::try_join!(MariaDb::start(), MySql::start())?;
    tell!(source, target, tables::a_rollback_expects_the_original_tables);
    tell_all(source, target).await
}

#[tokio::test(flavor = "multi_thread")]
async fn from_mysql_to_mariadb() -> Result<()> {
    let (source, target) = tokio::try_join!(MySql::start(), MariaDb::start())?;
    tell_all(source, target).await
}

#[tokio::test(flavor = "multi_thread")]
async fn from_mariadb_to_mysql_8_0() -> Result<()> {
    let (source, target) = tokio::try_join!(
        MariaDb::start(),
        Server::start(Version::MYSQL_8_0, ServerOptions::default())
    )?;
    tell!(source, target, accounts::a_native_hash_is_carried_over);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn from_mysql_to_tidb() -> Result<()> {
    let (source, target) =
        tokio::try_join!(MySql::start(), Server::start(Version::TIDB, ServerOptions::default()))?;
    tell!(source, target, tables::settings_are_aligned, objects::tidb_takes_only_views);
    Ok(())
}

async fn tell_of_views(source: &Server, target: &Server) -> Result<()> {
    tell!(
        *source,
        *target,
        updates::a_cutover_brings_prepared_views_up_to_date,
        updates::what_others_have_created_changes_only_after_adoption,
        updates::a_rollback_repeats_what_has_changed_in_the_target
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_between_mysql_and_mariadb() -> Result<()> {
    let (mysql, mariadb) = tokio::try_join!(MySql::start(), MariaDb::start())?;
    for (source, target) in [(&mysql, &mariadb), (&mariadb, &mysql)] {
        tell_of_views(source, target).await?;
        tell!(
            *source,
            *target,
            updates::a_cutover_takes_no_privilege_on_a_routine,
            triggers::what_a_program_names_must_exist,
            triggers::a_merged_table_gets_equal_triggers_once
        );
    }

    tell!(mariadb, mariadb, updates::a_view_may_call_a_function_that_the_target_has);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn views_from_mysql_to_tidb_and_back() -> Result<()> {
    let (source, target) =
        tokio::try_join!(MySql::start(), Server::start(Version::TIDB, ServerOptions::default()))?;
    tell_of_views(&source, &target).await
}
