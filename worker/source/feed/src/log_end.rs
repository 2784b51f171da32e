//! Asks the source regularly where its binlog ends and what time it has, for status and lag only.
//!
//! Polling never blocks anything. If the source does not answer in time, the last answer stays, together with the
//! error.

use std::{sync::Arc, time::Duration};

use dm_model::{Location, UnixMillis, error::Report};
use dm_mysql::{
    Connector, Purpose, ServerFacts,
    schema::{self, BinlogFile},
};
use dm_runtime::clock;
use mysql_async::{Conn, prelude::Queryable};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval, timeout},
};
use tracing::{debug, info};

use crate::relayed::RelayLog;

const PERIOD: Duration = Duration::from_secs(1);
/// DM uses the same limit of five seconds.
const LIMIT: Duration = Duration::from_secs(5);
/// The sizes of older files do not change. They are asked for when there is a new file, or after this time.
const FILES_PERIOD: Duration = Duration::from_secs(60);

/// What the source last answered.
#[derive(Debug, Clone, Default)]
pub struct SourceEnd {
    /// Empty before the first answer.
    pub location: Location,
    /// How far the source's clock is ahead of ours, in milliseconds.
    pub clock_ahead_ms: i64,
    /// By our clock.
    pub answered_at: Option<UnixMillis>,
    /// On the server or in the relay log, oldest first. The newest one may have grown since.
    pub files: Arc<Vec<BinlogFile>>,
    /// Why the last question was not answered.
    pub error: Option<Report>,
}

/// Asks until the receiver is dropped.
pub async fn follow(
    source: Connector,
    facts: ServerFacts,
    relay: Option<Arc<dyn RelayLog>>,
    end: watch::Sender<SourceEnd>,
) {
    let source = source.for_purpose(Purpose::Check);
    let mut conn: Option<Conn> = None;
    let mut files = BinlogFiles { relay, ..BinlogFiles::default() };
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = end.closed() => return,
            _ = ticks.tick() => {}
        }
        let answer = tokio::select! {
            () = end.closed() => return,
            answer = timeout(LIMIT, ask(&source, &facts, &mut conn, &mut files)) => answer,
        };
        let error = match answer {
            Ok(Ok(answer)) => {
                end.send_replace(answer);
                continue;
            }
            Ok(Err(error)) => error,
            Err(_) => dm_mysql::Error::Timeout { seconds: LIMIT.as_secs() },
        };
        // it may be in the middle of an answer
        drop(conn.take());
        debug!(%error, "the source does not report the end of its binlog");
        let report = Report::of(&error, error.retry());
        end.send_modify(|end| {
            if end.error.is_none() {
                info!(%report, "the source does not report the end of its binlog");
            }
            end.error = Some(report);
        });
    }
}

#[derive(Debug, Default)]
struct BinlogFiles {
    relay: Option<Arc<dyn RelayLog>>,
    known: Arc<Vec<BinlogFile>>,
    asked_at: Option<Instant>,
}

impl BinlogFiles {
    fn is_good_for(&self, file: &str) -> bool {
        self.asked_at.is_some_and(|at| at.elapsed() < FILES_PERIOD)
            && self.known.last().is_some_and(|newest| newest.name == file)
    }
}

async fn ask(
    source: &Connector,
    facts: &ServerFacts,
    conn: &mut Option<Conn>,
    files: &mut BinlogFiles,
) -> dm_mysql::Result<SourceEnd> {
    let conn = match conn {
        Some(conn) => conn,
        None => conn.insert(source.connect().await?),
    };
    let before = clock::wall();
    let time: Option<f64> = conn
        .query_first("SELECT UNIX_TIMESTAMP(NOW(6)) + 0e0")
        .await
        .map_err(|source| dm_mysql::Error::Query { doing: "read the source's clock", source })?;
    let answered_at = clock::wall();
    let theirs = time.map(|seconds| (seconds * 1_000.0) as i64);
    let clock_ahead_ms = theirs.map_or(0, |theirs| theirs - (before.0 + answered_at.0) / 2);
    let location = schema::binlog_status(conn, facts).await?.unwrap_or_default();
    if !location.is_empty() && !files.is_good_for(&location.position.file) {
        let mut known = schema::binary_logs(conn).await?;
        if let Some(relay) = &files.relay {
            relay.add_files(&facts.server_uuid, &mut known);
        }
        files.known = Arc::new(known);
        files.asked_at = Some(Instant::now());
    }
    Ok(SourceEnd {
        location,
        clock_ahead_ms,
        answered_at: Some(answered_at),
        files: Arc::clone(&files.known),
        error: None,
    })
}
