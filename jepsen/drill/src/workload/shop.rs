//! W7: the shop's clients know nothing of cutovers. Each tries the source and the target in turn, and so writes to
//! whichever accepts it, or to both.
//!
//! A write is recorded as [`Asked::Append`], with the index of its side as `source`.

use std::time::Duration;

use mysql_async::{Conn, Opts, OptsBuilder, prelude::Queryable};
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};

use super::Record;
use crate::{
    data::shop,
    environment::{self, Environment},
    history::{Asked, Completion, Operation},
};

const N_WRITERS: u64 = 2;
const PAUSE: Duration = Duration::from_millis(40);
/// After this time, a statement counts as unanswered.
const LIMIT: Duration = Duration::from_secs(4);
const READ_ONLY: u16 = 1290;

/// Writes until the record is stopped.
pub fn start(record: &Record, sides: &[Opts; 2]) -> Vec<JoinHandle<()>> {
    let run = |mut writer: Writer| async move {
        while !writer.record.is_stopped() {
            writer.try_both().await;
            sleep(PAUSE).await;
        }
    };
    (0..N_WRITERS).map(|id| tokio::spawn(run(Writer::new(record, sides, id)))).collect()
}

/// The writes of one more client, which changes sides more often than `n_commits` if both accept it.
pub async fn write_to_both(env: &Environment, sides: &[Opts; 2], n_commits: usize) -> Vec<Operation> {
    let record = Record::new(env.begun(), 1);
    let mut writer = Writer::new(&record, sides, N_WRITERS);
    for _ in 0..=n_commits {
        writer.try_both().await;
    }
    record.operations()
}

/// Whether `side` has acknowledged a write that began after `since`.
pub fn has_written(record: &Record, side: usize, since: u64) -> bool {
    record.operations().iter().any(|it| {
        it.invoked > since
            && it.is_certain()
            && matches!(it.asked, Asked::Append { source, .. } if source == side as u64)
    })
}

struct Writer {
    record: Record,
    sides: [(Opts, Option<Conn>); 2],
    id: u64,
    process: u64,
    n: u64,
}

impl Writer {
    fn new(record: &Record, sides: &[Opts; 2], id: u64) -> Self {
        let sides = sides.clone().map(|opts| (OptsBuilder::from_opts(opts).user(Some(shop::USER)).into(), None));
        Self { record: record.clone(), sides, id, process: record.process(), n: 0 }
    }

    async fn try_both(&mut self) {
        for (side, (opts, conn)) in (0..).zip(&mut self.sides) {
            self.n += 1;
            let (writer, n, invoked) = (self.id, self.n, self.record.now());
            let sql = format!("INSERT INTO shop.orders (side, writer, n) VALUES ({side}, {writer}, {n})");
            let completion = execute(opts, conn, &sql).await;
            self.process =
                self.record.done(self.process, Asked::Append { source: side, writer, n }, invoked, completion);
        }
    }
}

/// Keeps the connection for as long as the server answers on it, as a pool would.
async fn execute(opts: &Opts, kept: &mut Option<Conn>, sql: &str) -> Completion {
    let mut conn = match kept.take() {
        Some(conn) => conn,
        None => match environment::connect(opts.clone()).await {
            Ok(conn) => conn,
            Err(error) => return Completion::Fail { error: format!("{error:#}") },
        },
    };
    let completion = match timeout(LIMIT, conn.query_drop(sql)).await {
        Ok(Ok(())) => Completion::Ok { read: None, revision: None },
        Ok(Err(mysql_async::Error::Server(error))) if error.code == READ_ONLY => {
            Completion::Fail { error: error.message }
        }
        Ok(Err(error)) => return Completion::Info { error: error.to_string() },
        Err(elapsed) => return Completion::Info { error: elapsed.to_string() },
    };
    *kept = Some(conn);
    completion
}
