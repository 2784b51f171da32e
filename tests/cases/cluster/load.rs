//! A client that changes rows of `schema.t` until it is stopped.

use anyhow::Result;
use dm_tests::{
    Server,
    writer::{Writer, WriterControl},
};
use mysql_async::{Conn, Opts, prelude::Queryable};

/// This client uses the ids from `first` upwards.
pub(crate) fn start(server: &Server, schema: &str, first: u64) -> Writer {
    Writer::spawn(|control| write(server.root_opts(), schema.to_owned(), first, control))
}

async fn write(opts: Opts, schema: String, first: u64, control: WriterControl) -> Result<()> {
    let mut conn = Conn::new(opts).await?;
    let mut id = first;
    while !control.is_stopped() {
        conn.query_drop(format!(
            "INSERT INTO {schema}.t VALUES ({id}, 'new'), ({}, 'new')",
            id + 1
        ))
        .await?;
        conn.query_drop(format!(
            "UPDATE {schema}.t SET v = CONCAT(v, '+') WHERE id BETWEEN {} AND {id}",
            id.saturating_sub(6).max(first)
        ))
        .await?;

        if id.is_multiple_of(10) {
            conn.query_drop(format!("DELETE FROM {schema}.t WHERE id = {id}")).await?;
        }

        id += 2;
        control.count_change();
    }

    conn.disconnect().await?;

    Ok(())
}
