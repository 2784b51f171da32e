//! Clients that write through proxies and never retry. Each checks its session state and its
//! earlier writes in every round, so that an error, or a lost or doubled write, ends it.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use dm_tests::{Server, proxy::Proxy, wait};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{MissedTickBehavior, interval, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::proxy::fixture::{PASSWORD, SOON};

/// Each client's time between two rounds, which leaves CPU time for replication.
const PACE: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Style {
    Text,
    Prepared,
    Autocommit,
    /// A connection for each round, as in PHP.
    Reconnecting,
}

pub(crate) struct Application {
    clients: JoinSet<Result<u64>>,
    /// The port of the server on which each client has finished its last round.
    ports: Vec<watch::Receiver<u16>>,
    stop: CancellationToken,
}

impl Application {
    /// One client of each style for each proxy. Only one application may run on a `Shop`.
    pub(crate) fn start(proxies: &[&Proxy]) -> Self {
        let mut clients = JoinSet::new();
        let mut ports = Vec::new();
        let stop = CancellationToken::new();

        for proxy in proxies {
            for style in [Style::Text, Style::Prepared, Style::Autocommit, Style::Reconnecting] {
                let opts = proxy.opts_as("app", PASSWORD).db_name(Some("shop"));
                let (port, seen) = watch::channel(0);
                let client = write(opts, ports.len(), style, port, stop.clone());
                clients.spawn(
                    async move { client.await.with_context(|| format!("client {style:?}")) },
                );
                ports.push(seen);
            }
        }

        Self { clients, ports, stop }
    }

    /// Waits until every client has made a whole new round on `server`.
    pub(crate) async fn writes_to(&mut self, server: &Server) -> Result<()> {
        for port in &mut self.ports {
            port.mark_unchanged();
            for _ in 0..2 {
                if timeout(SOON, port.changed()).await.context("a client hangs")?.is_err() {
                    bail!("{:?}", self.clients.join_next().await);
                }
            }
            ensure!(*port.borrow() == server.port(), "a client writes to the other server");
        }
        Ok(())
    }

    /// Stops the clients, and waits until each of `servers` has every acknowledged write once.
    pub(crate) async fn finish(self, servers: &[&Server]) -> Result<()> {
        const COUNTS: &str = "SELECT CONCAT_WS(' ', COUNT(*), COUNT(DISTINCT client, n), \
                              (SELECT SUM(n) FROM shop.totals)) FROM shop.orders";

        self.stop.cancel();
        let n_rounds: u64 =
            timeout(SOON, self.clients.join_all()).await?.into_iter().sum::<Result<_>>()?;
        for server in servers {
            let has_all = || async {
                let counts = server.text(COUNTS).await?;
                ensure!(counts == format!("{n_rounds} {n_rounds} {n_rounds}"), "{counts}");
                Ok(Some(()))
            };
            wait::until(&format!("{n_rounds} orders"), SOON, has_all).await?;
        }

        Ok(())
    }
}

/// Returns the number of acknowledged rounds.
async fn write(
    opts: OptsBuilder,
    client: usize,
    style: Style,
    port: watch::Sender<u16>,
    stop: CancellationToken,
) -> Result<u64> {
    const STATE: &str =
        "SELECT n, LAST_INSERT_ID(), @@time_zone, @@port FROM totals WHERE client = @client";

    let opts = opts.init(vec![format!("SET @client = {client}, time_zone = '+03:00'")]);
    let mut conn = Conn::new(opts.clone()).await?;
    let mut pace = interval(PACE);
    let mut n = 0;
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    conn.query_drop("INSERT INTO totals VALUES (@client, 0)").await?;

    while !stop.is_cancelled() {
        n += 1;
        if style == Style::Reconnecting {
            conn.disconnect().await?;
            conn = Conn::new(opts.clone()).await?;
        }

        if style != Style::Autocommit {
            conn.query_drop("BEGIN").await?;
        }
        conn.query_drop("UPDATE totals SET n = n + 1 WHERE client = @client").await?;

        if style == Style::Prepared {
            conn.exec_drop("INSERT INTO orders (client, n) VALUES (?, ?)", (client, n)).await?;
        } else {
            conn.query_drop(format!("INSERT INTO orders (client, n) VALUES (@client, {n})"))
                .await?;
        }

        let id = conn.last_insert_id();
        if style != Style::Autocommit {
            conn.query_drop("COMMIT").await?;
        }

        pace.tick().await;
        let state: (u64, Option<u64>, String, u16) =
            conn.query_first(STATE).await?.context("@client is lost")?;
        ensure!(
            (state.0, state.1, state.2.as_str()) == (n, id, "+03:00"),
            "round {n} with id {id:?}: {state:?}"
        );
        port.send_replace(state.3);
    }

    Ok(n)
}
