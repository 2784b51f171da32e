//! One applier: the fence's UPDATE, what it answers, COMMIT, and what a lost answer means. Order as
//! in `dm_store::fence`, judgements `dm-fence`'s.

use std::{sync::Arc, time::Duration};

use dm_fence::{
    Progress, ProgressRow, SequenceNumber,
    verdict::{Attempt, CommitVerdict, FenceVerdict, classify_unknown_commit, classify_update},
};
use dm_model::{BinlogPosition, Epoch, Location};
use parking_lot::Mutex;

use super::{engine::Engine, subtask::SubtaskRun};
use crate::{
    history::{self, Event},
    mutants::{self, Mutant},
    nemesis,
    network::{self, Addr},
    operator,
    runtime::{self, sleep},
    target::{ApplierKey, Connection, Reply, Request, SqlError},
    world,
};

const IDLE: Duration = Duration::from_millis(40);
const PING: Duration = Duration::from_secs(3);

/// How an applier ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Stopped,
    Fenced,
    /// Take over again.
    Broken,
}

struct Applier {
    me: Addr,
    subtask_run: Arc<SubtaskRun>,
    key: ApplierKey,
    row: ProgressRow,
    connection: Option<Connection>,
    /// Connections that were given up and may live.
    old: Vec<u64>,
}

pub(super) async fn run(
    me: Addr,
    subtask_run: Arc<SubtaskRun>,
    engine: Arc<Mutex<Engine>>,
    row: ProgressRow,
) -> End {
    let source = Addr::Source(operator::number_in(subtask_run.subtask.source.as_str()));
    let key = (subtask_run.subtask.clone(), row.applier);
    let mut applier = Applier { me, subtask_run, key, row, connection: None, old: Vec::new() };
    let mut pinged = runtime::now();

    loop {
        if applier.subtask_run.is_stopped() {
            applier.close().await;
            return End::Stopped;
        }
        if applier.connection.is_none()
            && let Err(end) = applier.open().await
        {
            return applier.ended(end);
        }

        let newest = if network::has_route(me, source) { world::transactions_written() } else { 0 };
        let transaction = engine.lock().take(newest);
        let Some(transaction) = transaction else {
            if pinged.elapsed() > PING {
                pinged = runtime::now();
                if applier.execute(Request::Ping).await.is_err() {
                    continue;
                }
            }

            sleep(IDLE).await;
            continue;
        };

        let low_watermark = engine.lock().low_watermark();
        applier.subtask_run.believes(transaction);

        match applier.write(transaction, low_watermark).await {
            Ok(true) => engine.lock().acknowledged(transaction),
            Ok(false) => engine.lock().give_back(transaction),
            Err(end) => return applier.ended(end),
        }
    }
}

impl Applier {
    /// What an applier leaves open is closed by the system, whether or not the server hears of it.
    fn ended(self, end: End) -> End {
        if end == End::Fenced {
            history::record(Event::Fenced {
                subtask: self.subtask_run.subtask.clone(),
                epoch: self.subtask_run.epoch,
            });
        }

        if let Some(connection) = self.connection {
            runtime::spawn(async move { connection.execute(Request::Kill(connection.id)).await });
        }

        end
    }

    async fn execute(&mut self, request: Request) -> Result<Reply, SqlError> {
        let Some(connection) = &self.connection else { return Err(SqlError::Lost) };
        let result = connection.execute(request).await;
        if result.as_ref().err() == Some(&SqlError::Lost) {
            self.old.extend(self.connection.take().map(|connection| connection.id));
        }
        result
    }

    /// Connects, ends the connections that were given up, registers.
    async fn connect(&mut self) -> Result<Option<ProgressRow>, End> {
        loop {
            if self.subtask_run.is_stopped() {
                return Err(End::Stopped);
            }

            self.connection = Connection::open(self.me).await;
            let epoch = Epoch(self.subtask_run.epoch);
            let mut is_ready = self.connection.is_some();
            for old in self.old.clone() {
                is_ready &= self.execute(Request::Kill(old)).await.is_ok();
            }

            if is_ready
                && let Some(session) =
                    self.connection.as_ref().map(|it| it.session(epoch, Some(self.key.1)))
            {
                self.old.clear();
                let request = Request::OpenApplier { key: self.key.clone(), epoch, session };
                if let Ok(Reply::Row(row)) = self.execute(request).await {
                    return Ok(row);
                }
            }

            sleep(Duration::from_millis(100)).await;
        }
    }

    /// A connection on a row that is as we left it.
    async fn open(&mut self) -> Result<(), End> {
        let row = self.connect().await?;
        match row {
            Some(row) if row.epoch.0 > self.subtask_run.epoch => Err(End::Fenced),
            Some(row) if row.epoch == self.row.epoch && row.row_version == self.row.row_version => {
                Ok(())
            }
            Some(_) | None => Err(End::Broken),
        }
    }

    async fn close(&mut self) {
        if let Some(connection) = self.connection.take() {
            let _ = connection.execute(Request::RollBack).await;
            let _ = connection.execute(Request::Kill(connection.id)).await;
            let _ = connection
                .execute(Request::Forget(self.subtask_run.subtask.clone(), connection.id))
                .await;
        }
    }

    /// Writes one transaction. False: it is certainly not committed.
    async fn write(&mut self, transaction: u64, low_watermark: u64) -> Result<bool, End> {
        let location = Location::new(BinlogPosition::new("bin.000001", 4 + low_watermark), None);
        let progress = Progress {
            transactions: vec![SequenceNumber(transaction)],
            low_watermark: SequenceNumber(low_watermark).max(self.row.low_watermark),
            low_watermark_location: location,
            committed_above: dm_fence::CommittedAbove::new(),
            committed_above_gtid: None,
            source_uuid: String::new(),
            src_ts: None,
        };

        let update = self.row.advance(progress).map_err(|_| End::Broken)?;
        let crc = u32::try_from(transaction).unwrap_or(u32::MAX);
        let attempt = Attempt {
            applier: self.key.1,
            cluster_id: self.row.cluster_id.clone(),
            epoch: update.epoch,
            row_version: update.row_version,
            batch_crc: crc,
        };

        let request = Request::Update {
            key: self.key.clone(),
            update: Box::new(update.clone()),
            crc,
            transactions: vec![transaction],
        };

        match self.execute(request).await {
            Ok(Reply::Affected(affected, row)) => {
                match classify_update(&attempt, affected, row.as_ref()) {
                    FenceVerdict::Held => {}
                    FenceVerdict::Fenced { .. } => return Err(End::Fenced),
                    FenceVerdict::RowVersionMismatch { .. }
                    | FenceVerdict::RowMissing
                    | FenceVerdict::Broken(_) => {
                        return Err(End::Broken);
                    }
                }
            }
            Err(SqlError::LockTimeout | SqlError::Lost | SqlError::Conflict) => return Ok(false),
            Ok(_) => return Err(End::Broken),
        }

        nemesis::before_commit(self.me).await;
        match self.execute(Request::Commit).await {
            Ok(_) => {
                self.row.apply(&update, Some(crc));
                self.subtask_run.row_acknowledged(self.row.low_watermark.0);
                Ok(true)
            }
            Err(_) => {
                history::count("unknown commits");
                let is_committed = self.resolve(&attempt).await?;
                if is_committed {
                    let seq = self.row.row_version;
                    self.row.apply(&update, Some(crc));
                    self.row.row_version = seq;
                    self.subtask_run.row_acknowledged(self.row.low_watermark.0);
                }

                Ok(is_committed)
            }
        }
    }

    /// What became of a COMMIT without an answer. Leaves the row's seq as it is then.
    async fn resolve(&mut self, attempt: &Attempt) -> Result<bool, End> {
        let guess = if mutants::is(Mutant::UnknownIsSuccess) {
            Some(true)
        } else if mutants::is(Mutant::UnknownIsFailure) {
            Some(false)
        } else {
            None
        };

        let mut n_lost_writes = 0;
        loop {
            if self.connection.is_none() {
                let row = self.connect().await?;
                if row.is_some_and(|row| row.epoch.0 > self.subtask_run.epoch) {
                    return Err(End::Fenced);
                }
            }

            let row = match self.execute(Request::LockRow(self.key.clone())).await {
                Ok(Reply::Row(row)) => row,
                Ok(_) | Err(_) => continue,
            };
            let verdict = classify_unknown_commit(attempt, n_lost_writes, row.as_ref());
            if let (Some(guess), Some(row)) = (guess, row) {
                let _ = self.execute(Request::RollBack).await;
                self.row.row_version = row.row_version;
                return Ok(guess);
            }

            let (is_committed, seq) = match verdict {
                CommitVerdict::Committed { row_version: seq } => (true, seq),
                CommitVerdict::NotCommitted { row_version: seq } => (false, seq),
                CommitVerdict::Fenced { .. } => return Err(End::Fenced),
                CommitVerdict::Broken(_) => return Err(End::Broken),
            };

            let fencing_write = Request::FencingWrite {
                key: self.key.clone(),
                epoch: attempt.epoch,
                seq,
                clear: !is_committed,
            };

            match self.execute(fencing_write).await {
                Ok(_) => {
                    self.row.row_version = seq + 1;
                    if !is_committed {
                        self.row.batch_crc = None;
                    }
                    return Ok(is_committed);
                }
                Err(_) => n_lost_writes += 1,
            }
        }
    }
}
