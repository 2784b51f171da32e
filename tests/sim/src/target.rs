//! The simulated target server: progress rows, registered sessions, row locks, KILL, timeouts, lost
//! answers.
//!
//! It only supports the statements of the fence; `dm-fence` interprets the answers. Each connection
//! executes one request at a time, also if its client has given up in the meantime. Every commit is
//! passed to the checkers.

mod connection;
mod requests;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_fence::{
    ProgressRow,
    session::{RegisteredSession, ServerRun},
};
use dm_model::SubtaskId;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub use self::{
    connection::Connection,
    requests::{Reply, Request},
};
use crate::{
    history::{self, Event},
    network::{self, Addr},
    runtime::{self, SimInstant, sleep, timeout},
};

/// `innodb_lock_wait_timeout`.
const LOCK_WAIT: Duration = Duration::from_secs(1);
/// `idle_write_transaction_timeout`.
const IDLE_IN_TRANSACTION: Duration = Duration::from_secs(5);
/// `wait_timeout`.
pub const IDLE: Duration = Duration::from_secs(10);

pub type ApplierKey = (SubtaskId, u16);

/// What the server answers instead of rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SqlError {
    /// The connection is gone.
    Lost,
    /// 1205.
    LockTimeout,
    /// 1062, 1213.
    Conflict,
}

pub struct Target {
    state: Mutex<State>,
    freed: Notify,
    /// Whether DM's user may end other connections.
    may_kill: bool,
}

#[derive(Default)]
struct State {
    next: u64,
    open: BTreeMap<u64, Open>,
    rows: BTreeMap<ApplierKey, ProgressRow>,
    sessions: BTreeMap<SubtaskId, Vec<RegisteredSession>>,
    locks: BTreeMap<ApplierKey, u64>,
}

struct Open {
    last: SimInstant,
    transaction: Option<Transaction>,
}

#[derive(Default)]
struct Transaction {
    rows: BTreeMap<ApplierKey, ProgressRow>,
    transactions: Vec<(ApplierKey, u64)>,
    session: Option<(SubtaskId, RegisteredSession)>,
}

/// Serves until the world ends, in the present process.
pub async fn serve(may_kill: bool) {
    let target = Arc::new(Target { state: Mutex::default(), freed: Notify::new(), may_kill });
    network::listen(Addr::Target, Arc::clone(&target) as _);
    loop {
        sleep(Duration::from_millis(500)).await;
        target.end_idle();
    }
}

fn server() -> ServerRun {
    ServerRun { uuid: "target".to_owned(), start: 1 }
}

impl Target {
    fn end_idle(&self) {
        let now = runtime::now();
        let idle: Vec<u64> = self
            .state
            .lock()
            .open
            .iter()
            .filter(|(_, open)| {
                now - open.last
                    > if open.transaction.is_some() { IDLE_IN_TRANSACTION } else { IDLE }
            })
            .map(|(id, _)| *id)
            .collect();
        for connection in idle {
            self.end(connection);
        }
    }

    /// Ends a connection and rolls back what it began.
    fn end(&self, connection: u64) {
        let mut state = self.state.lock();
        state.open.remove(&connection);
        state.locks.retain(|_, holder| *holder != connection);
        drop(state);
        self.freed.notify_waiters();
    }

    fn roll_back(&self, connection: u64) {
        let mut state = self.state.lock();
        state.locks.retain(|_, holder| *holder != connection);
        if let Some(open) = state.open.get_mut(&connection) {
            open.transaction = None;
        }

        drop(state);
        self.freed.notify_waiters();
    }

    fn begin(&self, connection: u64) -> Result<(), SqlError> {
        let mut state = self.state.lock();
        let open = state.open.get_mut(&connection).ok_or(SqlError::Lost)?;
        open.last = runtime::now();
        open.transaction.get_or_insert_default();
        Ok(())
    }

    /// Takes a row lock, waiting for it as long as the server does.
    async fn take(&self, connection: u64, key: &ApplierKey) -> Result<(), SqlError> {
        let deadline = runtime::now() + LOCK_WAIT;
        loop {
            let freed = self.freed.notified();
            {
                let mut state = self.state.lock();
                state.open.get_mut(&connection).ok_or(SqlError::Lost)?.last = runtime::now();

                match state.locks.get(key) {
                    Some(holder) if *holder != connection => {}
                    Some(_) => return Ok(()),
                    None => {
                        state.locks.insert(key.clone(), connection);
                        return Ok(());
                    }
                }
            }

            if timeout(deadline - runtime::now(), freed).await.is_err() {
                return Err(SqlError::LockTimeout);
            }
        }
    }

    /// The row as this connection sees it under its locks.
    fn row(&self, connection: u64, key: &ApplierKey) -> Option<ProgressRow> {
        let state = self.state.lock();
        let own =
            state.open.get(&connection).and_then(|open| open.transaction.as_ref()?.rows.get(key));
        own.or_else(|| state.rows.get(key)).cloned()
    }

    fn change<R>(
        &self,
        connection: u64,
        act: impl FnOnce(&mut Transaction) -> R,
    ) -> Result<R, SqlError> {
        let mut state = self.state.lock();
        let open = state.open.get_mut(&connection).ok_or(SqlError::Lost)?;
        open.last = runtime::now();
        Ok(act(open.transaction.get_or_insert_default()))
    }

    fn commit(&self, connection: u64) -> Result<(), SqlError> {
        let mut state = self.state.lock();
        let open = state.open.get_mut(&connection).ok_or(SqlError::Lost)?;
        open.last = runtime::now();

        let transaction = open.transaction.take().unwrap_or_default();
        let mut events = Vec::new();
        for (key, row) in transaction.rows {
            let transactions = transaction
                .transactions
                .iter()
                .filter(|(of, _)| *of == key)
                .map(|(_, transaction)| *transaction)
                .collect();

            let before = state
                .rows
                .insert(key.clone(), row.clone())
                .map(|row| (row.epoch.0, row.row_version));
            let (subtask, applier) = key;
            events.push(Event::Committed {
                subtask,
                applier,
                before,
                after: (row.epoch.0, row.row_version),
                low_watermark: row.low_watermark.0,
                done: row.committed_above.iter().map(|transaction| transaction.0).collect(),
                transactions,
            });
        }

        if let Some((subtask, session)) = transaction.session {
            state.sessions.entry(subtask).or_default().push(session);
        }

        state.locks.retain(|_, holder| *holder != connection);
        drop(state);
        self.freed.notify_waiters();

        for event in events {
            history::record(event);
            history::count("target commits");
        }

        Ok(())
    }
}
