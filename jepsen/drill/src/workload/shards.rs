//! The client of one merged table: it writes to the shards of both sources, and alters them one
//! after the other.
//!
//! A transaction changes two shards, so streams have to split it. Every statement is repeated until
//! its source answers. When the client is stopped, it brings all shards to the same definition.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result};
use dm_tests::wait;
use fastrand::Rng;
use mysql_async::prelude::Queryable;
use tokio::task::JoinHandle;

use super::{Record, alters::Alters};
use crate::{
    data::Shard,
    environment::{self, Environment},
    random,
};

const PACE: Duration = Duration::from_millis(70);
/// Transactions between two ALTERs.
const N_WRITES: usize = 8;
/// By how many ALTERs a shard may be ahead of another.
const MAX_LEAD: usize = 2;
/// Few enough that rows are changed again, and so many that some are not between two ALTERs.
const N_IDS: u64 = 40;
/// A source that was killed is back by then.
const LIMIT: Duration = Duration::from_secs(60);

/// Runs until the record is stopped. Returns how many ALTERs each shard has got.
pub fn start(
    env: &Arc<Environment>,
    record: &Record,
    mode: &str,
    seed: u64,
) -> JoinHandle<Result<usize>> {
    let shards = Shard::all(mode);
    let client = Client {
        env: Arc::clone(env),
        n_done: vec![0; shards.len()],
        shards,
        alters: Alters::new(random::stream(seed, &format!("alters {mode}"))),
        random: random::stream(seed, &format!("shards {mode}")),
    };

    tokio::spawn(client.run(record.clone()))
}

struct Client {
    env: Arc<Environment>,
    shards: Vec<Shard>,
    /// The number of ALTERs of each shard.
    n_done: Vec<usize>,
    alters: Alters,
    random: Rng,
}

impl Client {
    async fn run(mut self, record: Record) -> Result<usize> {
        while !record.is_stopped() {
            for _ in 0..N_WRITES {
                tokio::time::sleep(record.pace(PACE)).await;
                let at = self.pick(|_, _| true).unwrap_or_default();
                self.write(at).await?;
            }

            let limit = self.n_done.iter().copied().min().unwrap_or_default() + MAX_LEAD;
            let at = self.pick(|_, n_done| n_done < limit).unwrap_or_default();
            self.alter(at).await?;
        }

        let last = self.n_done.iter().copied().fold(Alters::N_KINDS, usize::max);
        while let Some(at) = self.pick(|_, n_done| n_done < last) {
            self.alter(at).await?;
        }

        Ok(last)
    }

    /// The index of a random shard that fits.
    fn pick(&mut self, fits: impl Fn(&Shard, usize) -> bool) -> Option<usize> {
        let fitting: Vec<usize> =
            (0..self.shards.len()).filter(|at| fits(&self.shards[*at], self.n_done[*at])).collect();
        self.random.choice(&fitting).copied()
    }

    /// The row that follows shows in the target that the shard has passed its ALTER.
    async fn alter(&mut self, at: usize) -> Result<()> {
        let opts = self.env.source_opts(self.shards[at].k)?;
        let name = self.shards[at].name();
        let sql = format!("ALTER TABLE {name} {}", self.alters.clause(self.n_done[at]));
        let table_def = || async {
            let mut conn = environment::connect(opts.clone()).await?;
            conn.query_first::<(String, String), _>(format!("SHOW CREATE TABLE {name}"))
                .await
                .context("read a definition")
        };

        let before = wait::until("a source", LIMIT, table_def).await?;
        wait::until(&sql, LIMIT, || async {
            // The source may have died after it had executed the statement.
            if table_def().await?.as_ref() == Some(&before) {
                environment::connect(opts.clone()).await?.query_drop(sql.as_str()).await?;
            }
            Ok(Some(()))
        })
        .await?;

        self.n_done[at] += 1;
        self.write(at).await
    }

    async fn write(&mut self, at: usize) -> Result<()> {
        let k = self.shards[at].k;
        let other = self.pick(|shard, _| shard.k == k).unwrap_or(at);

        let count = format!(
            "UPDATE {} SET n = n + 1 WHERE id = {}",
            self.shards[at].name(),
            self.shards[at].first_id
        );
        let total = format!("UPDATE {}.totals SET n = n + 1", self.shards[at].schema);
        let statements = [
            "BEGIN".to_owned(),
            count,
            total,
            self.change(at),
            self.change(other),
            "COMMIT".to_owned(),
        ];
        let opts = self.env.source_opts(k)?;

        wait::until("a transaction on shards", LIMIT, || async {
            let mut conn = environment::connect(opts.clone()).await?;
            for sql in &statements {
                conn.query_drop(sql.as_str()).await?;
            }
            conn.disconnect().await?;
            Ok(Some(()))
        })
        .await
    }

    fn change(&mut self, at: usize) -> String {
        let name = self.shards[at].name();
        let id = self.shards[at].first_id + self.random.u64(1..=N_IDS);
        let values: String = self
            .alters
            .columns(self.n_done[at])
            .map(|it| format!(", {it} = {}", self.random.u64(..1_000_000)))
            .collect();

        match self.random.u64(..4) {
            0 => format!("DELETE FROM {name} WHERE id = {id}"),
            1 => format!("UPDATE {name} SET n = n + 1{values} WHERE id = {id}"),
            _ => format!(
                "INSERT INTO {name} SET id = {id}, n = 0{values} ON DUPLICATE KEY UPDATE n = n + 1"
            ),
        }
    }
}
