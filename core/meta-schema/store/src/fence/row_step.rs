//! A piece of a DDL that copies or deletes rows (`internals/exactly-once.md`, "A step that writes
//! rows").
//!
//! Such a step may take hours, so it must not keep a progress row locked. It begins behind the
//! fence like a DDL, and then runs in a transaction of its own. That commits only if it can change
//! its intent from `sent` to `done`. So the intent says whether the step has run, and whoever
//! changes or removes the intent stops the step from committing.
//!
//! An example is the DELETE that replaces a shard's TRUNCATE.
//!
//! The connection that executes a step holds a user lock (`GET_LOCK`), whose name is also in a
//! comment of the statement.

use dm_fence::Intent;
use dm_model::quoting::literal;
use dm_mysql::{Error, Result};
use mysql_async::{Conn, prelude::Queryable};

use super::{FenceTarget, session::responsive_prefix, tables};

/// A step waits for row locks as long as a DDL waits for its table. Each timeout would undo all its
/// work.
pub(super) const WAIT_FOR_LOCKS: &str = "SET SESSION innodb_lock_wait_timeout = 100000000";

/// [`dm_fence::as_row_step`] as a condition on intents.
pub(super) const IS_STEP: &str = "(stmt LIKE '%; COMMIT' AND stmt NOT LIKE 'SELECT%')";

/// The last change of the step's transaction. It must change one row.
pub(super) fn done_sql(target: &FenceTarget, step: &Intent) -> String {
    format!(
        "UPDATE {} SET state = 'done' WHERE {} AND state = 'sent'",
        target.table(tables::INTENT),
        row(target, step)
    )
}

/// Makes sure that the step does not commit later, and returns whether it has committed.
///
/// A free user lock does not prove that the step has ended: a tidb-server that freezes loses the
/// lock, and continues when it wakes up.
pub(super) async fn settle(conn: &mut Conn, target: &FenceTarget, step: &Intent) -> Result<bool> {
    let table = target.table(tables::INTENT);
    let row = row(target, step);
    let sql = format!("UPDATE {table} SET state = 'open' WHERE {row} AND state = 'sent'");

    // On TiDB, only a statement inside a transaction is sure to wait for the lock of a step that
    // commits. See `tidb_autocommit_does_not_wait_for_lock` in `tests/cases/servers/behaviour.txt`.
    for sql in [dm_mysql::BEGIN, &sql, "COMMIT"] {
        conn.query_drop(sql).await.map_err(Error::query("revoke a step of a DDL"))?;
    }

    let sql = format!("SELECT 1 FROM {table} WHERE {row} AND state = 'done'");
    Ok(conn.query_first::<u8, _>(sql).await.map_err(Error::query("read a DDL intent"))?.is_some())
}

/// TiDB: the connection that executes the step with this user lock. `None` also if the target does
/// not report it.
pub(super) async fn connection_on_tidb(conn: &mut Conn, lock_name: &str) -> Option<u64> {
    let prefix = responsive_prefix(conn).await;

    // With CONCAT, the query does not find its own text.
    let sql = format!(
        "SELECT /*+ MAX_EXECUTION_TIME(500) */ id FROM information_schema.{prefix}processlist \
         WHERE info LIKE CONCAT('%/* ', {}, '%')",
        literal(lock_name)
    );

    conn.query_first(sql).await.ok()?
}

fn row(target: &FenceTarget, step: &Intent) -> String {
    let Intent { transaction, piece, uuid, .. } = step;
    format!(
        "{} AND sequence_number = {transaction} AND piece = {piece} AND uuid = {}",
        target.condition(),
        literal(uuid)
    )
}
