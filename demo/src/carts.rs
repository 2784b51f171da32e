//! The shop's tables with foreign keys: each source has the same `countries`, and its own `carts`
//! with their `cart_items`.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{Server, wait};

use super::{
    console::Console,
    environment::Environment,
    shop::{SHARD_STRIDE, SHOPS, Shop},
};

const TABLES: [&str; 3] = [
    "CREATE TABLE countries (code CHAR(2) PRIMARY KEY, name VARCHAR(20) NOT NULL)",
    "CREATE TABLE carts (id BIGINT PRIMARY KEY, country CHAR(2) NOT NULL, \
     FOREIGN KEY (country) REFERENCES countries (code))",
    "CREATE TABLE cart_items (cart BIGINT, line INT, PRIMARY KEY (cart, line), \
     FOREIGN KEY (cart) REFERENCES carts (id) ON DELETE CASCADE)",
];
/// In each source. A cart has two items.
const N_CARTS: u64 = 100;
const N_ABANDONED: u64 = 20;
const LIMIT: Duration = Duration::from_secs(120);

/// Creates the tables in the shop's database. Their first rows are not in the binlog.
pub(crate) async fn install(shop: &Shop, source: &Server) -> Result<()> {
    let database = format!("USE {}", shop.schema);
    let carts = format!(
        "INSERT INTO carts SELECT {} + seq, IF(seq % 2, 'de', 'jp') FROM seq_1_to_{N_CARTS}",
        shop.shards[0] * SHARD_STRIDE
    );
    let rows = [
        "SET sql_log_bin = 0",
        "INSERT INTO countries VALUES ('de', 'Germany'), ('jp', 'Japan')",
        &carts,
        "INSERT INTO cart_items SELECT id, seq FROM carts, seq_1_to_2",
    ];

    source.execute_as_root(&[&[database.as_str()][..], &TABLES, &rows].concat()).await
}

/// Deletes carts in one source, and waits until the target has exactly the other carts' items.
pub(crate) async fn delete_abandoned(env: &Environment, console: &Console) -> Result<()> {
    let shop = &SHOPS[1];
    let delete = format!("DELETE FROM {}.carts ORDER BY id LIMIT {N_ABANDONED}", shop.schema);
    env.source(shop)?.execute(&[&delete]).await?;

    wait::until("the cascade in the target", LIMIT, || async {
        let n_items = env.target().number("SELECT COUNT(*) FROM shop.cart_items").await?;
        ensure!(n_items == 2 * (N_CARTS * SHOPS.len() as u64 - N_ABANDONED), "{n_items} items");
        Ok(Some(()))
    })
    .await?;

    console.line(format!(
        "A last job deletes {N_ABANDONED} carts. No binlog shows the cascade to their items, \
         so DM replays it."
    ));
    Ok(())
}
