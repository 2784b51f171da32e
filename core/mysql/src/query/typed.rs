//! Queries whose rows are converted without trusting the server.
//!
//! `Queryable::query` panics if a row does not convert, for example at an unexpected NULL.

use mysql_async::{
    Conn, Row,
    prelude::{FromRow, Queryable},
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
