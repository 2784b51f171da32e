//! Creates the table with which [`server_watch`] tests TiDB's owner of the ID counters.
//!
//! That owner is the tidb-server that allocates the AUTO_INCREMENT values of tables with
//! `AUTO_ID_CACHE=1`. The takeover creates the table in advance, because a DDL would wait for a
//! server that hangs. No row depends on it, so a failure is only logged.
//!
//! See the test `inserts_outlast_the_frozen_owner_of_the_counters_on_several_tidb_servers`.

use dm_mysql::{Reader, connector::server_watch, query::typed};

use crate::fence::FenceTarget;

pub(super) async fn provide(conn: &mut impl Reader, target: &FenceTarget) {
    let table = target.table(server_watch::ID_PROBE_TABLE);
    let sql = format!(
        "CREATE TABLE IF NOT EXISTS {table} (id INT PRIMARY KEY AUTO_INCREMENT) \
         /*T![auto_id_cache] AUTO_ID_CACHE=1 */"
    );
    if let Err(error) = typed::execute(conn, &sql).await {
        tracing::warn!(%error, table, "cannot create the table that tests TiDB's ID counters");
    }

    server_watch::test_counters_with(target.connector().config(), &table);
}
