//! The harness of the differential tests: the same logins and statements before and after a
//! cutover. Whatever changes must have been a finding.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use dm_tests::Server;
use mysql_async::{Conn, DriverError, OptsBuilder, Row, prelude::Queryable};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpSocket},
    task::JoinSet,
};

use crate::cutover::fixture::{Environment, checklist, items};

const ACCESS_DENIED: u16 = 1045;

/// One session.
#[derive(Debug, Clone)]
pub(super) struct Experiment {
    /// A finding that excuses a change contains this text.
    pub(super) subject: String,
    pub(super) user: String,
    pub(super) password: String,
    /// A loopback address.
    pub(super) from: Ipv4Addr,
    pub(super) statements: Vec<String>,
}

/// The rows of the last statement, or the number of the first error.
pub(super) type Outcome = Result<String, u16>;

/// `n_seeds` seeds, which begin at `DM_SEED` or else at 0.
pub(super) fn seeds(n_seeds: u64) -> Vec<u64> {
    let first = std::env::var("DM_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(0);
    (first..first + n_seeds).collect()
}

pub(super) async fn observe(server: &Server, experiments: &[Experiment]) -> Result<Vec<Outcome>> {
    let mut outcomes = Vec::new();
    for experiment in experiments {
        // The client library cannot bind its socket, so a relay does that.
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let opts = OptsBuilder::from_opts(server.opts_as(&experiment.user, &experiment.password))
            .tcp_port(listener.local_addr()?.port());
        let socket = TcpSocket::new_v4()?;
        socket.bind((experiment.from, 0).into())?;
        let mut upstream = socket.connect((Ipv4Addr::LOCALHOST, server.port()).into()).await?;

        let mut relay = JoinSet::new();
        relay.spawn(async move {
            let (mut client, _) = listener.accept().await?;
            client.set_nodelay(true)?;
            copy_bidirectional(&mut client, &mut upstream).await
        });

        outcomes.push(match run(opts, &experiment.statements).await {
            Err(mysql_async::Error::Server(error)) => Err(error.code),
            // MySQL asks for a random plugin if it has no account for the client.
            Err(mysql_async::Error::Driver(DriverError::UnknownAuthPlugin { .. })) => {
                Err(ACCESS_DENIED)
            }
            rows => Ok(rows?),
        });
    }

    Ok(outcomes)
}

/// Cuts over in spite of everything that blocks, and returns the texts of those findings.
pub(super) async fn cut_over(env: &Environment, task: &str, flags: &str) -> Result<Vec<String>> {
    let report = env.json(&format!("cutover {task} {flags} --dry-run --timeout 80s")).await?;
    let findings = items(&checklist(&report)["items"]).flat_map(|item| items(&item["findings"]));
    let mut texts = Vec::new();
    let mut words = vec![task, flags, "--watch 0s --max-downtime 60s"];

    for finding in findings.filter(|finding| finding["severity"] == "blocks") {
        if let Some(id) = finding["id"].as_str().filter(|id| !id.is_empty()) {
            words.extend(["--accept", id]);
            texts.extend(finding["msg"].as_str().map(str::to_owned));
        }
    }

    env.cutover(&words.join(" "), &[]).await?;
    Ok(texts)
}

/// Returns how many experiments have changed. Another error number is no change.
pub(super) fn expect_reported(
    experiments: &[Experiment],
    before: &[Outcome],
    after: &[Outcome],
    findings: &[String],
) -> Result<usize> {
    let mut n_changed = 0;
    let mut missed = Vec::new();
    for ((experiment, before), after) in experiments.iter().zip(before).zip(after) {
        if before.as_ref().ok() != after.as_ref().ok() {
            n_changed += 1;
            if !findings.iter().any(|text| text.contains(&experiment.subject)) {
                missed.push(format!("{experiment:?}: {before:?}, then {after:?}"));
            }
        }
    }

    ensure!(missed.is_empty(), "no finding for:\n{}", missed.join("\n"));
    Ok(n_changed)
}

async fn run(opts: OptsBuilder, statements: &[String]) -> mysql_async::Result<String> {
    let mut conn = Conn::new(opts).await?;
    let mut rows = Vec::<Row>::new();
    for sql in statements {
        rows = conn.query(sql).await?;
    }
    conn.disconnect().await?;

    let values = rows.into_iter().flat_map(Row::unwrap).map(|value| value.as_sql(true));
    Ok(values.into_iter().collect::<Vec<_>>().join(","))
}
