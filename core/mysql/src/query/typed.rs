//! Queries whose rows are converted without trusting the server.
//!
//! `Queryable::query` panics if a row does not convert, for example at an unexpected NULL. Here an
//! answer that is missing or does not convert is an error, and never a default.

use std::fmt::Display;

use mysql_async::{
    Conn, Row,
    prelude::{ColumnIndex, FromRow, FromValue, Queryable},
};

/// All rows of a query that contains no row values.
pub async fn rows<T: FromRow>(conn: &mut Conn, sql: &str) -> mysql_async::Result<Vec<T>> {
    let rows: Vec<Row> = conn.query(sql).await?;
    let unexpected = |_| {
        mysql_async::Error::Other(
            format!("unexpected NULL or column in the result of `{sql}`").into(),
        )
    };

    rows.into_iter().map(|row| T::from_row_opt(row).map_err(unexpected)).collect()
}

/// The first of [`rows`].
pub async fn first<T: FromRow>(conn: &mut Conn, sql: &str) -> mysql_async::Result<Option<T>> {
    Ok(rows(conn, sql).await?.into_iter().next())
}

/// The row of a query that always returns one.
///
/// # Errors
/// The query fails, or its row is missing or does not fit `T`.
pub async fn one<T: FromRow>(conn: &mut Conn, sql: &str) -> mysql_async::Result<T> {
    let missing = || mysql_async::Error::Other(format!("`{sql}` has returned no row").into());
    first(conn, sql).await?.ok_or_else(missing)
}

/// One column by position or name, for answers whose other columns differ between servers.
///
/// # Errors
/// The column is missing or does not fit `T`. The message does not contain its value.
pub fn column<T: FromValue>(
    row: &Row,
    column: impl ColumnIndex + Display + Copy,
) -> crate::Result<T> {
    let problem = match row.get_opt(column) {
        Some(Ok(value)) => return Ok(value),
        Some(Err(_)) => "has an unexpected value",
        None => "is missing",
    };

    let source = mysql_async::Error::Other(format!("column {column} {problem}").into());
    Err(crate::Error::Query { doing: "read the server's answer", source })
}
