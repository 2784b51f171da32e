//! Queries whose rows are converted without trusting the server.
//!
//! `Queryable::query` panics if a row does not convert, for example at an unexpected NULL. Here an
//! answer that is missing or does not convert is an error, and never a default.

use std::{fmt::Display, iter::repeat};

use mysql_async::{
    Row,
    prelude::{ColumnIndex, FromRow, FromValue},
};

use super::reader::Reader;

/// All rows of a query that contains no row values.
pub async fn rows<T: FromRow>(conn: &mut impl Reader, sql: &str) -> mysql_async::Result<Vec<T>> {
    rows_of_all(conn, &[sql.to_owned()]).await
}

/// The [`rows`] of several queries, in their order. None is executed after one that fails.
///
/// # Errors
/// A query fails, or a row does not fit `T`.
pub async fn rows_of_all<T: FromRow>(
    conn: &mut impl Reader,
    mut queries: &[String],
) -> mysql_async::Result<Vec<T>> {
    let mut found = Vec::new();
    while !queries.is_empty() {
        let answers = conn.send(queries).await;
        let n_answered = answers.len();
        for (answer, sql) in answers.into_iter().zip(queries) {
            found.push((answer?, sql));
        }
        queries = &queries[n_answered..];
    }

    let unexpected = |sql| {
        mysql_async::Error::Other(
            format!("unexpected NULL or column in the result of `{sql}`").into(),
        )
    };
    let rows = found.into_iter().flat_map(|(rows, sql)| rows.into_iter().zip(repeat(sql)));

    rows.map(|(row, sql)| T::from_row_opt(row).map_err(|_| unexpected(sql))).collect()
}

/// Executes one statement, and ignores its rows.
///
/// # Errors
/// The statement fails.
pub async fn execute(conn: &mut impl Reader, sql: &str) -> mysql_async::Result<()> {
    rows::<Row>(conn, sql).await.map(drop)
}

/// The first of [`rows`].
pub async fn first<T: FromRow>(
    conn: &mut impl Reader,
    sql: &str,
) -> mysql_async::Result<Option<T>> {
    Ok(rows(conn, sql).await?.into_iter().next())
}

/// The row of a query that always returns one.
///
/// # Errors
/// The query fails, or its row is missing or does not fit `T`.
pub async fn one<T: FromRow>(conn: &mut impl Reader, sql: &str) -> mysql_async::Result<T> {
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
