//! Executes SHOW CREATE TABLE without breaking a restore that runs in the same server.
//!
//! The statement opens a table in spite of `LOCK TABLES … WRITE`. If it does so in MariaDB while
//! the lock's owner executes `ALTER TABLE … ENABLE KEYS`, as every dump does, that ALTER fails with
//! error 1213. So DM first takes an ordinary metadata lock, which waits for the owner. The test is
//! `a_restore_survives_the_reading_of_its_definitions`.

use dm_model::TableName;
use mysql_async::{Conn, prelude::Queryable};

use crate::{
    error_number::is_no_such_table,
    pipeline::{self, Reply},
};

/// The lowest major version of MariaDB. MySQL and TiDB report lower ones.
pub(super) const MARIADB_MAJOR_VERSION: u16 = 10;

pub(super) fn sql(table: &TableName) -> String {
    format!("SHOW CREATE TABLE {table}")
}

/// One reply for each table. Waits at most a second for each table that is locked. The session must
/// not hold `LOCK TABLES` itself.
///
/// # Errors
/// The connection is lost.
pub(super) async fn run(conn: &mut Conn, tables: &[&TableName]) -> mysql_async::Result<Vec<Reply>> {
    if tables.is_empty() || !takes_locks(conn).await? {
        let requests: Vec<_> = tables.iter().map(|table| vec![sql(table)]).collect();
        return pipeline::run(conn, &requests).await;
    }

    let requests: Vec<_> = tables.iter().map(|table| with_lock(table)).collect();
    let mut replies = pipeline::run(conn, &requests).await?;

    // A failed request does not reach its ROLLBACK. The next request ends its transaction, but the
    // last one has no successor.
    if replies.last().is_some_and(Result::is_err) {
        conn.query_drop("ROLLBACK").await?;
    }

    for (reply, table) in replies.iter_mut().zip(tables) {
        // The lock was not granted in time, or this user may not read the rows. Ask without the
        // lock.
        if reply.as_ref().is_err_and(|failure| !is_no_such_table(failure.error.code)) {
            *reply = pipeline::run(conn, &[vec![sql(table)]]).await?.remove(0);
        }
    }

    Ok(replies)
}

/// Whether to take the metadata locks: only in MariaDB, and outside a transaction. Within the
/// caller's transaction, such as a read view, each lock would last until its end, and would hold up
/// the application's DDL.
async fn takes_locks(conn: &mut Conn) -> mysql_async::Result<bool> {
    if conn.server_version().0 < MARIADB_MAJOR_VERSION {
        return Ok(false);
    }

    // Another product that reports such a version lacks the variable.
    let check_sql = vec!["SELECT 1 FROM DUAL WHERE @@in_transaction = 0".to_owned()];
    let reply = pipeline::run(conn, &[check_sql]).await?.remove(0);

    Ok(reply.is_ok_and(|rows| !rows.is_empty()))
}

fn with_lock(table: &TableName) -> Vec<String> {
    vec![
        "START TRANSACTION READ ONLY".to_owned(),
        format!("SET STATEMENT lock_wait_timeout = 1 FOR SELECT 1 FROM {table} LIMIT 0"),
        sql(table),
        "ROLLBACK".to_owned(),
    ]
}
