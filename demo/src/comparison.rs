//! The row comparison that decides the demo's verdict. It reads the servers directly.

use anyhow::{Context, Result};
use dm_tests::rows::{
    Differences,
    read::{self, TableAt},
};

use super::{environment::Environment, shop::SHOPS};

/// Compares every row of every shard and of the keyless table with the target.
///
/// # Errors
/// A server cannot be read.
pub async fn run(env: &Environment) -> Result<Differences> {
    let target = |table| TableAt::new(env.target().root_opts(), "shop", table);
    let (mut orders, mut events) = (Vec::new(), Vec::new());
    for shop in &SHOPS {
        let opts = env.source(shop)?.root_opts();
        orders.extend(shop.shards.map(|shard| TableAt::new(opts.clone(), shop.schema, format!("orders_{shard}"))));
        if shop.has_events {
            events.push(TableAt::new(opts, shop.schema, "events"));
        }
    }
    let mut found = read::keyed(&orders, &target("orders"), "id").await.context("compare orders")?;
    found.add(read::keyless(&events, &target("events")).await.context("compare events")?);
    Ok(found)
}
