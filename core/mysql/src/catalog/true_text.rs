//! Reads the characters that SHOW CREATE TABLE prints as `?` ([`dm_ddl::masked_text`]).
//!
//! The queries need only SELECT, and read at most one row. They cannot determine the members of an
//! ENUM or SET in MySQL, nor in MySQL 5.7 the default of a NOT NULL column of an empty table. Those
//! strings stay as they were printed. `tests/cases/validation/binary_defaults.rs` has the tests.

use dm_ddl::masked_text::{self, Masked, Part};
use dm_model::{TableName, quoting::quote_identifier};
use mysql_async::Conn;

use super::show_create::MARIADB_MAJOR_VERSION;
use crate::{Error, Result, pipeline};

/// `create_sql` of `table`, with the true text of its defaults and members.
///
/// # Errors
/// The connection is lost.
pub(super) async fn restore(
    conn: &mut Conn,
    table: &TableName,
    create_sql: &str,
) -> Result<String> {
    let is_mariadb = conn.server_version().0 >= MARIADB_MAJOR_VERSION;
    let mut masked = masked_text::find(create_sql);
    masked.retain(|masked| is_mariadb || masked.part == Part::Default);
    if masked.is_empty() {
        return Ok(create_sql.to_owned());
    }

    // MySQL has no DEFAULT() for a NOT NULL column without a row.
    let n_rows = u8::from(!is_mariadb);
    let requests: Vec<_> = masked.iter().map(|it| vec![query(table, it, n_rows)]).collect();
    let replies = pipeline::run(conn, &requests).await.map_err(Error::query("inspect tables"))?;

    let text = |reply: pipeline::Reply| reply.ok()?.first()?.get_opt::<String, _>(0)?.ok();
    let answered = masked.into_iter().zip(replies);
    let texts: Vec<_> = answered.filter_map(|(it, reply)| Some((it, text(reply)?))).collect();

    Ok(masked_text::restore(create_sql, &texts))
}

fn query(table: &TableName, masked: &Masked, n_rows: u8) -> String {
    let column = quote_identifier(&masked.column);
    // A column of a derived table keeps its type and default. The outer join supplies a row.
    let from = format!(
        "FROM (SELECT 1) d LEFT JOIN (SELECT {column} FROM {table} LIMIT {n_rows}) t ON TRUE"
    );

    match masked.part {
        Part::Default => format!("SELECT CONVERT(DEFAULT(t.{column}) USING utf8mb4) {from}"),
        // MariaDB stores the number in a column of the first SELECT's type, as in an INSERT.
        Part::Member(number) => format!(
            "WITH RECURSIVE c (n, m) AS \
             (SELECT 0, t.{column} {from} UNION ALL SELECT 1, {number} FROM c WHERE n = 0) \
             SELECT CONVERT(m USING utf8mb4) FROM c WHERE n = 1"
        ),
    }
}
