//! The statements of the fence, as one request each, and their execution.

use std::sync::Arc;

use dm_fence::{FenceUpdate, ProgressRow, Slicing, StreamId, session::RegisteredSession};
use dm_model::{ClusterId, Epoch, SubtaskId};

use super::{ApplierKey, Open, SqlError, Target, Transaction, server};
use crate::{
    mutants::{self, Mutant},
    runtime,
};

#[derive(Debug, Clone)]
pub enum Request {
    Connect,
    ReadSessions(SubtaskId),
    Kill(u64),
    IsGone(u64),
    /// BEGIN; all rows of the subtask FOR UPDATE.
    LockRows(SubtaskId),
    Claim {
        subtask: SubtaskId,
        cluster_id: ClusterId,
        epoch: Epoch,
        n_rows: usize,
        insert: Vec<u16>,
        slicing: Slicing,
        session: RegisteredSession,
    },
    RollBack,
    Forget(SubtaskId, u64),
    ReadRows(SubtaskId),
    /// Registers an applier's connection under the row's lock, if the row has this epoch. Gives the
    /// row.
    OpenApplier {
        key: ApplierKey,
        epoch: Epoch,
        session: RegisteredSession,
    },
    /// BEGIN; one row FOR UPDATE.
    LockRow(ApplierKey),
    /// BEGIN; the guarded UPDATE of the fence and the transactions' statements behind it. Gives the
    /// affected count, and the row when it is not 1.
    Update {
        key: ApplierKey,
        update: Box<FenceUpdate>,
        crc: u32,
        transactions: Vec<u64>,
    },
    /// In the transaction that holds the row: `seq + 1`, guarded by epoch and seq, no checksum if
    /// asked; COMMIT.
    FencingWrite {
        key: ApplierKey,
        epoch: Epoch,
        seq: u64,
        clear: bool,
    },
    Commit,
    Ping,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    Done,
    Connected(u64),
    Sessions(Vec<RegisteredSession>),
    Gone(bool),
    Rows(Vec<ProgressRow>),
    Row(Option<ProgressRow>),
    Affected(u64, Option<ProgressRow>),
}

impl Target {
    /// Executes one request of a connection.
    pub async fn execute(
        self: Arc<Self>,
        connection: u64,
        request: Request,
    ) -> Result<Reply, SqlError> {
        let result = self.carry_out(connection, request).await;
        if let Some(open) = self.state.lock().open.get_mut(&connection) {
            open.last = runtime::now();
        }
        result
    }

    async fn carry_out(&self, connection: u64, request: Request) -> Result<Reply, SqlError> {
        match request {
            Request::Connect => {
                let mut state = self.state.lock();
                state.next += 1;
                let id = state.next;
                state.open.insert(id, Open { last: runtime::now(), transaction: None });
                Ok(Reply::Connected(id))
            }
            Request::Ping => {
                self.state.lock().open.get(&connection).map(|_| Reply::Done).ok_or(SqlError::Lost)
            }
            Request::ReadSessions(subtask) => Ok(Reply::Sessions(
                self.state.lock().sessions.get(&subtask).cloned().unwrap_or_default(),
            )),
            Request::Kill(other) => {
                if other == connection || self.may_kill {
                    self.end(other);
                }
                Ok(Reply::Done)
            }
            Request::IsGone(other) => Ok(Reply::Gone(!self.state.lock().open.contains_key(&other))),
            Request::LockRows(subtask) => self.lock_rows(connection, &subtask).await,
            Request::Claim { subtask, cluster_id, epoch, n_rows, insert, slicing, session } => self
                .claim(connection, &subtask, &cluster_id, epoch, n_rows, &insert, slicing, session),
            Request::RollBack => {
                self.roll_back(connection);
                Ok(Reply::Done)
            }
            Request::Forget(subtask, other) => {
                if let Some(of) = self.state.lock().sessions.get_mut(&subtask) {
                    of.retain(|session| session.connection != other);
                }
                Ok(Reply::Done)
            }
            Request::ReadRows(subtask) => Ok(Reply::Rows(self.rows_of(connection, &subtask))),
            Request::OpenApplier { key, epoch, session } => {
                self.begin(connection)?;
                self.take(connection, &key).await.inspect_err(|_| self.roll_back(connection))?;

                let row = self.row(connection, &key);
                if row.as_ref().is_some_and(|row| row.epoch == epoch) {
                    self.change(connection, |transaction| {
                        transaction.session = Some((key.0.clone(), session))
                    })?;
                    self.commit(connection)?;
                } else {
                    self.roll_back(connection);
                }

                Ok(Reply::Row(row))
            }
            Request::LockRow(key) => {
                self.begin(connection)?;
                self.take(connection, &key).await.inspect_err(|_| self.roll_back(connection))?;
                Ok(Reply::Row(self.row(connection, &key)))
            }
            Request::Update { key, update, crc, transactions } => {
                self.update(connection, key, *update, crc, transactions).await
            }
            Request::FencingWrite { key, epoch, seq, clear } => {
                let Some(mut row) = self
                    .row(connection, &key)
                    .filter(|row| row.epoch == epoch && row.row_version == seq)
                else {
                    self.roll_back(connection);
                    return Err(SqlError::Conflict);
                };

                row.row_version += 1;
                if clear {
                    row.batch_crc = None;
                }

                self.change(connection, |transaction| transaction.rows.insert(key, row))?;
                self.commit(connection)?;

                Ok(Reply::Done)
            }
            Request::Commit => {
                self.commit(connection)?;
                Ok(Reply::Done)
            }
        }
    }

    fn rows_of(&self, connection: u64, subtask: &SubtaskId) -> Vec<ProgressRow> {
        let keys: Vec<ApplierKey> =
            self.state.lock().rows.keys().filter(|(of, _)| of == subtask).cloned().collect();
        keys.iter().filter_map(|key| self.row(connection, key)).collect()
    }

    async fn lock_rows(&self, connection: u64, subtask: &SubtaskId) -> Result<Reply, SqlError> {
        self.begin(connection)?;
        let keys: Vec<ApplierKey> =
            self.state.lock().rows.keys().filter(|(of, _)| of == subtask).cloned().collect();
        if !mutants::is(Mutant::ReadsWithoutLocks) {
            for key in &keys {
                self.take(connection, key).await?;
            }
        }

        Ok(Reply::Rows(self.rows_of(connection, subtask)))
    }

    #[allow(clippy::too_many_arguments, reason = "the parts of one statement")]
    fn claim(
        &self,
        connection: u64,
        subtask: &SubtaskId,
        cluster_id: &ClusterId,
        epoch: Epoch,
        n_rows: usize,
        insert: &[u16],
        slicing: Slicing,
        session: RegisteredSession,
    ) -> Result<Reply, SqlError> {
        let mut rows = self.rows_of(connection, subtask);
        let is_taken = insert.iter().any(|applier| rows.iter().any(|row| row.applier == *applier));
        if rows.len() != n_rows || is_taken {
            self.roll_back(connection);
            return Err(SqlError::Conflict);
        }

        for row in &mut rows {
            row.cluster_id = cluster_id.clone();
            row.epoch = epoch;
            row.row_version += 1;
            row.batch_crc = None;
        }

        rows.extend(insert.iter().map(|applier| {
            ProgressRow::first(StreamId::MAIN, *applier, cluster_id.clone(), epoch, slicing)
        }));

        self.change(connection, |transaction: &mut Transaction| {
            transaction.rows =
                rows.into_iter().map(|row| ((subtask.clone(), row.applier), row)).collect();
            transaction.session = Some((subtask.clone(), session));
        })?;
        self.commit(connection)?;

        Ok(Reply::Done)
    }

    async fn update(
        &self,
        connection: u64,
        key: ApplierKey,
        update: FenceUpdate,
        crc: u32,
        transactions: Vec<u64>,
    ) -> Result<Reply, SqlError> {
        self.begin(connection)?;
        self.take(connection, &key).await.inspect_err(|_| self.roll_back(connection))?;

        let row = self.row(connection, &key);
        let mut matched = row
            .clone()
            .filter(|row| row.epoch == update.epoch && row.row_version == update.row_version);
        let is_held = matched.is_some();

        if mutants::is(Mutant::NoFence) {
            matched = row.clone();
        }

        let Some(mut new) = matched else {
            return Ok(Reply::Affected(0, row));
        };

        // a fence that matched nothing changes nothing, and here the statements go on without it
        if is_held {
            new.apply(&update, Some(crc));
        }

        self.change(connection, |transaction| {
            transaction
                .transactions
                .extend(transactions.into_iter().map(|transaction| (key.clone(), transaction)));
            transaction.rows.insert(key, new);
        })?;

        Ok(Reply::Affected(1, None))
    }
}

/// How a connection shows itself when it registers.
pub(super) fn session_of(connection: u64, epoch: Epoch, applier: Option<u16>) -> RegisteredSession {
    RegisteredSession {
        server: server(),
        connection,
        alias: None,
        epoch,
        applier: applier.map(|number| (StreamId::MAIN, number)),
    }
}
