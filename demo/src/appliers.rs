//! How far the demo's subtasks are, by their progress rows.

use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::wait;
use mysql_async::Conn;

use super::{
    environment::{Environment, TASK},
    markers::Ends,
    shop::{self, SHOPS},
};
use dm_tests::progress_rows::{self, Appliers};

/// `None`: the subtask has not come to the target yet.
///
/// # Errors
/// The target does not answer.
pub async fn read(conn: &mut Conn, source: &str) -> Result<Option<Appliers>> {
    progress_rows::read(conn, TASK, source).await
}

/// Until both sources have had changes applied for `calm`.
///
/// # Errors
/// One of them stands still for 30 s.
pub async fn wait_flow(env: &Environment, calm: Duration) -> Result<()> {
    let mut conn = shop::connect(env.target().root_opts()).await?;
    let mut before = Vec::new();
    for shop in &SHOPS {
        before.push(
            read(&mut conn, shop.source_id).await?.map_or(0, |appliers| appliers.low_watermark),
        );
    }

    let begun = std::time::Instant::now();
    let conn = tokio::sync::Mutex::new(conn);

    wait::until("changes of both sources in the target", Duration::from_secs(30), || async {
        let mut conn = conn.lock().await;
        let mut flows = begun.elapsed() >= calm;
        for (shop, before) in SHOPS.iter().zip(&before) {
            flows &= read(&mut conn, shop.source_id)
                .await?
                .is_some_and(|appliers| appliers.low_watermark > *before);
        }

        Ok(flows.then_some(()))
    })
    .await
}

/// Until everything up to the ends of the binlogs is committed, by whichever applier.
///
/// # Errors
/// It is not within `limit`.
pub async fn wait_low(env: &Environment, ends: &Ends, limit: Duration) -> Result<()> {
    let conn = tokio::sync::Mutex::new(shop::connect(env.target().root_opts()).await?);
    wait::until("progress rows at the end of both binlogs", limit, || async {
        let mut conn = conn.lock().await;
        for (source, (file, offset)) in ends {
            let appliers = read(&mut conn, source).await?.context("find progress rows")?;
            let low = (appliers.low_watermark_file.as_str(), appliers.low_watermark_offset);
            anyhow::ensure!(
                low >= (file.as_str(), *offset),
                "{source} is at {low:?} of {file} {offset}"
            );
        }

        Ok(Some(()))
    })
    .await
}
