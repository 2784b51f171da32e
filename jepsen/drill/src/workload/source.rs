//! W4, W5 and W6 at a source: small numbered transactions, transfers between accounts, and rows for
//! a table without a key.
//!
//! Each writer has a connection and opens a new one after every error. If a transaction gets no
//! answer, its result is unknown. The small transactions also write the tick with which the lag is
//! measured. All writers know the last tick that was committed.

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use fastrand::Rng;
use mysql_async::{Conn, Opts, OptsBuilder, prelude::Queryable};
use parking_lot::Mutex;
use tokio::{task::JoinHandle, time::MissedTickBehavior};

use super::Record;
use crate::{
    data::{self, N_ACCOUNTS, N_TOKENS},
    environment,
    history::{Asked, Completion},
    plan::Plan,
    random,
};

/// After this time, a statement counts as unanswered.
const LIMIT: Duration = Duration::from_secs(4);
const TICK: Duration = Duration::from_millis(50);
/// Bounds the only table that grows, so that the data cannot explain a growth of memory.
const N_SOAK_ENTRIES: u64 = 5000;

/// The ticks of a source: each with its number and the time when it was committed, in milliseconds
/// since the run began.
#[derive(Debug, Clone, Default)]
pub struct Ticks(Arc<Mutex<Vec<(u64, u64)>>>);

impl Ticks {
    pub fn all(&self) -> Vec<(u64, u64)> {
        self.0.lock().clone()
    }

    /// The last number.
    pub fn last(&self) -> u64 {
        self.0.lock().last().map_or(0, |(n, _)| *n)
    }
}

/// Starts the clients that write to source `k`.
pub fn start(record: &Record, opts: &Opts, k: u64, plan: &Plan) -> (Ticks, Vec<JoinHandle<()>>) {
    let ticks = Ticks::default();
    let writer = |purpose: &str| Writer {
        record: record.clone(),
        opts: OptsBuilder::from_opts(opts.clone()).user(Some(data::APP_USER)).into(),
        conn: None,
        k,
        random: random::stream(plan.seed, &format!("{purpose} {k}")),
    };

    let pace = Duration::from_secs(1) / plan.tx_per_second.max(1);
    let append_pace =
        (pace * 2).max(Duration::from_millis(plan.soak_ms.unwrap_or_default() / N_SOAK_ENTRIES));
    let tasks = vec![
        tokio::spawn(writer("tick").tick(ticks.clone())),
        tokio::spawn(writer("bank").transfer(pace)),
        tokio::spawn(writer("entries").append(append_pace)),
    ];

    (ticks, tasks)
}

struct Writer {
    record: Record,
    opts: Opts,
    conn: Option<Conn>,
    k: u64,
    random: Rng,
}

impl Writer {
    /// Executes a transaction that is sent in one packet. After an error, the connection is not
    /// used again.
    async fn execute(&mut self, sql: &str) -> Result<()> {
        let mut conn = match self.conn.take() {
            Some(conn) => conn,
            None => environment::connect(self.opts.clone()).await?,
        };
        tokio::time::timeout(LIMIT, conn.query_drop(sql)).await??;
        self.conn = Some(conn);

        Ok(())
    }

    async fn completion(&mut self, sql: &str) -> Completion {
        match self.execute(sql).await {
            Ok(()) => Completion::Ok { read: None, revision: None },
            Err(error) => {
                // There is no need to hurry while a server does not answer.
                tokio::time::sleep(TICK).await;
                Completion::Info { error: format!("{error:#}") }
            }
        }
    }

    async fn tick(mut self, ticks: Ticks) {
        let mut pace = paced(self.record.pace(TICK));
        let mut n = 0;
        while !self.record.is_stopped() {
            pace.tick().await;
            n += 1;

            let k = self.k;
            let token = self.random.u64(..N_TOKENS);
            let sql = format!(
                "BEGIN; UPDATE bank_{k}.tokens SET v = v + 1 WHERE id = {token}; \
                 UPDATE bank_{k}.ticks SET n = {n}; COMMIT"
            );
            if let Completion::Ok { .. } = self.completion(&sql).await {
                let at_ms = self.record.now() / 1_000_000;
                ticks.0.lock().push((n, at_ms));
            }
        }
    }

    async fn transfer(mut self, every: Duration) {
        let mut pace = paced(every);
        let mut process = self.record.process();
        while !self.record.is_stopped() {
            pace.tick().await;
            let k = self.k;
            let from = data::account(k, self.random.u64(..N_ACCOUNTS));
            let to = data::account(k, self.random.u64(..N_ACCOUNTS));
            let amount = self.random.u64(1..=50);
            let sql = format!(
                "BEGIN; UPDATE bank_{k}.accounts SET balance = balance - {amount}, \
                 n_changes = n_changes + 1 WHERE id = {from}; UPDATE bank_{k}.accounts SET balance \
                 = balance + {amount}, n_changes = n_changes + 1 WHERE id = {to}; COMMIT"
            );

            let invoked = self.record.now();
            let completion = self.completion(&sql).await;
            process = self.record.done(
                process,
                Asked::Transfer { source: k, from, to, amount },
                invoked,
                completion,
            );
        }
    }

    async fn append(mut self, every: Duration) {
        let mut pace = paced(every);
        let mut process = self.record.process();
        let mut n = 0;

        while !self.record.is_stopped() {
            pace.tick().await;
            n += 1;

            let k = self.k;
            let sql =
                format!("INSERT INTO bank_{k}.entries VALUES ({k}, 0, {n}, 'entry {n} of {k}')");
            let invoked = self.record.now();
            let completion = self.completion(&sql).await;
            process = self.record.done(
                process,
                Asked::Append { source: k, writer: 0, n },
                invoked,
                completion,
            );
        }
    }
}

fn paced(every: Duration) -> tokio::time::Interval {
    let mut pace = tokio::time::interval(every);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    pace
}
