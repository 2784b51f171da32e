//! The only part of the mirror that runs in a client's session. It never waits.
//!
//! Without a mirror, a statement costs one atomic load; only SET and the first statements of a
//! session are looked at. With a mirror that is busy or whose target hangs, it costs two counters
//! more, and its text is not copied.
//!
//! It copies each statement that has succeeded into the queue of the running mirror (`Intake`). A
//! statement needs one of the queue's slots until it has been tried, and is dropped if none is
//! free. The session's `Journal` keeps its SET statements, so that the mirror can repeat them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc,
    },
    time::Duration,
};

use dm_proxy_protocol::SessionTracker;
use dm_proxy_sessions::{Recorder, login::Identity};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::Instant,
};

use crate::{
    catalog::Rules,
    sequence::{Reservation, Sequence},
    state::{Journal, State},
};

/// Statements of up to 64 KiB that have been taken and are not yet tried.
const CAPACITY: u32 = 1024;
/// With more of them, the mirror has a backlog.
const BACKLOG: u32 = CAPACITY / 4;
/// An application that derives its `sql_mode` from the server's reads it within the first
/// statements of a session.
const N_OPENING_STATEMENTS: u32 = 8;

/// Connects the sessions of a proxy to its mirror, while one runs. Clones share that connection.
#[derive(Clone, Default)]
pub struct Tap(watch::Sender<Option<Arc<Intake>>>);

/// The bounded queue of one mirror, with the counts of the statements that were offered to it.
pub(crate) struct Intake {
    percent: u32,
    slots: Arc<Semaphore>,
    pub(crate) queue: mpsc::Sender<Input>,
    pub(crate) n_statements: AtomicU64,
    pub(crate) n_unsampled: AtomicU64,
    pub(crate) n_dropped: AtomicU64,
}

/// What the analysis receives. The slots limit its queue.
pub(crate) enum Input {
    Call(Call),
    Rules(Box<Rules>),
    /// The queue is never closed, because an idle session keeps the intake.
    End,
}

/// A statement that has succeeded in the source.
pub(crate) struct Call {
    /// `None` if it is too long.
    pub(crate) sql: Option<Vec<u8>>,
    pub(crate) is_set: bool,
    pub(crate) database: Vec<u8>,
    /// The session's account and SET statements, after this statement.
    pub(crate) state: Arc<State>,
    pub(crate) latency: Duration,
    pub(crate) reservation: Reservation,
    pub(crate) slot: OwnedSemaphorePermit,
}

struct SessionTap {
    intakes: watch::Receiver<Option<Arc<Intake>>>,
    intake: Option<Arc<Intake>>,
    journal: Journal,
    /// Of the current journal, once a statement has needed it.
    state: Option<Arc<State>>,
    n_statements: u32,
    sequence: Sequence,
}

impl Tap {
    /// The recorder for a new session.
    pub fn recorder(&self) -> Box<dyn Recorder> {
        let mut intakes = self.0.subscribe();
        intakes.mark_changed();

        Box::new(SessionTap {
            intakes,
            intake: None,
            journal: Journal::default(),
            state: None,
            n_statements: 0,
            sequence: Sequence::default(),
        })
    }

    pub(crate) fn open(&self, intake: &Arc<Intake>) {
        self.0.send_replace(Some(Arc::clone(intake)));
    }

    /// Does nothing if another mirror has replaced `intake`.
    pub(crate) fn close(&self, intake: &Arc<Intake>) {
        self.0.send_if_modified(|open| open.take_if(|open| Arc::ptr_eq(open, intake)).is_some());
    }
}

impl Intake {
    pub(crate) fn new(percent: u32, queue: mpsc::Sender<Input>) -> Self {
        let (n_statements, n_unsampled, n_dropped) = Default::default();
        let slots = Arc::new(Semaphore::new(CAPACITY as usize));
        Self { percent, slots, queue, n_statements, n_unsampled, n_dropped }
    }

    /// Whether every statement that was taken has been tried.
    pub(crate) fn is_drained(&self) -> bool {
        self.n_untried() == 0
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.n_untried() > BACKLOG as usize
    }

    fn n_untried(&self) -> usize {
        CAPACITY as usize - self.slots.available_permits()
    }

    /// Counts a statement, and returns its slot if the mirror takes it.
    fn admit(&self) -> Option<OwnedSemaphorePermit> {
        if !is_sampled(self.n_statements.fetch_add(1, Relaxed), self.percent) {
            self.n_unsampled.fetch_add(1, Relaxed);
            return None;
        }

        let slot = (self.slots.available_permits() > 0)
            .then(|| Arc::clone(&self.slots).try_acquire_owned().ok())
            .flatten();
        if slot.is_none() {
            self.n_dropped.fetch_add(1, Relaxed);
        }

        slot
    }
}

/// Scatters the numbers as SplitMix64 does. Taking every tenth statement would miss nine statements
/// of a loop of ten.
fn is_sampled(number: u64, percent: u32) -> bool {
    let spread = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (spread ^ (spread >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    (mixed >> 32) % 100 < u64::from(percent)
}

impl Recorder for SessionTap {
    fn record(&mut self, session: &SessionTracker, identity: &Identity, sent_at: Instant) {
        let Some(statement) = session.last_statement() else { return };
        if statement.is_reset {
            self.journal.reset();
            (self.state, self.n_statements) = (None, 0);
            return;
        }

        if self.intakes.has_changed().unwrap_or(false) {
            self.intake.clone_from(&self.intakes.borrow_and_update());
        }

        let admitted = self
            .intake
            .as_ref()
            .and_then(|intake| Some((intake, intake.admit()?, sent_at.elapsed())));
        self.n_statements = self.n_statements.saturating_add(1);

        if statement.is_set {
            self.journal.add(&statement.sql().unwrap_or_default());
            self.state = None;
        } else if self.n_statements <= N_OPENING_STATEMENTS
            && statement.sql().is_some_and(|sql| reads_sql_mode(&sql))
        {
            (self.journal.has_read_sql_mode, self.state) = (true, None);
        }

        let Some((intake, slot, latency)) = admitted else { return };
        let state = Arc::clone(
            self.state.get_or_insert_with(|| Arc::new(State::new(identity, &self.journal))),
        );

        let database = session.database().unwrap_or_default().to_vec();
        let reservation = self.sequence.reserve();
        let call = Call {
            sql: statement.sql(),
            is_set: statement.is_set,
            database,
            state,
            latency,
            reservation,
            slot,
        };
        let _may_have_ended = intake.queue.send(Input::Call(call));
    }
}

/// Whether it reads nothing but `sql_mode`. Drivers that read many variables at once do not assign
/// what they have read.
fn reads_sql_mode(sql: &[u8]) -> bool {
    let sql = sql.trim_ascii();
    [&b"SELECT @@SESSION.sql_mode"[..], b"SELECT @@sql_mode"]
        .iter()
        .any(|query| sql.eq_ignore_ascii_case(query))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampling_takes_its_share_of_each_statement_of_a_loop() {
        for position in 0..10 {
            let n_sampled =
                (0..10_000).filter(|round| is_sampled(round * 10 + position, 10)).count();
            assert!((800..1_200).contains(&n_sampled), "{n_sampled}");
        }
        assert!((0..10_000).all(|number| is_sampled(number, 100)));
    }

    #[test]
    fn a_full_mirror_drops_statements_until_a_slot_is_free() {
        let intake = Intake::new(100, mpsc::channel().0);
        let mut slots: Vec<_> = (0..CAPACITY + 5).filter_map(|_| intake.admit()).collect();
        assert_eq!((slots.len(), intake.n_dropped.load(Relaxed)), (CAPACITY as usize, 5));
        slots.pop();
        assert!(intake.admit().is_some());
    }
}
