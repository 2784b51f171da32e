//! Limits how many requests a master works on at a time (ADR 91).
//!
//! A request needs a slot. Without a free one it waits in a bounded queue, in the order of arrival,
//! and is otherwise refused before it has any effect. This also bounds the proposals and
//! linearizable reads that clients can put ahead of the leader's own.
//!
//! A few ordinary commands always run. Further ones begin one by one, and only while the lane for
//! commands is mostly idle. Otherwise commands that compute would share the threads with 31 others,
//! and none would be answered until nearly all were done.
//!
//! A request takes its slot on the master that answers it, never on the one that forwards it, so
//! two masters cannot wait for each other's slots. Slots are taken after a request was decoded: an
//! unread body would hold the flow-control window of a connection that admitted requests share.

mod utilization;

use std::{cell::Cell, sync::Arc, time::Duration};

use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
    time::sleep,
};

use super::lanes::is_urgent;
use crate::error::Error;

/// The slots of each queue. They exceed the number of threads, because a command mostly waits for
/// databases.
const N_SLOTS: usize = 32;
/// How many of the slots do not depend on the lane's utilization. The others are *spare*.
const N_GUARANTEED_SLOTS: usize = 4;
/// A script may start some hundred tasks at once.
const MAX_WAITING_COMMANDS: usize = 224;
/// The ordinary requests that run or wait must be fewer than the 384 connections that the port
/// accepts from one address.
const MAX_WAITING_READS: usize = 64;
/// A command that begins much later than it was given would surprise the operator.
const WAIT_LIMIT: Duration = Duration::from_secs(30);

tokio::task_local! {
    static SLOT: Cell<Option<Slot>>;
}

/// The queues of a master. Reads have their own, so that they never wait for a command's databases.
pub(crate) struct Admission {
    ordinary: Queues,
    /// For the methods that relieve an overloaded cluster, or on which a cutover's outage depends.
    urgent: Queues,
    command_lane: Handle,
}

/// The permission to work on one request. Dropping it admits the next request.
#[derive(Debug)]
pub(crate) struct Slot {
    _permit: OwnedSemaphorePermit,
}

struct Queues {
    commands: Queue,
    reads: Queue,
}

struct Queue {
    guaranteed: Arc<Semaphore>,
    spare: Arc<Semaphore>,
    /// Its one permit belongs to the request that measures the lane's utilization, and is admitted
    /// next.
    measuring: Semaphore,
    /// One permit for each request that may wait in the queue.
    waiting: Semaphore,
}

/// When a request may use a spare slot that is free.
#[derive(Clone, Copy)]
enum Spare<'a> {
    AtOnce,
    WhenIdle(&'a Handle),
}

impl Admission {
    pub(super) fn new(command_lane: Handle) -> Self {
        let queues = || Queues {
            commands: Queue::new(MAX_WAITING_COMMANDS),
            reads: Queue::new(MAX_WAITING_READS),
        };
        Self { ordinary: queues(), urgent: queues(), command_lane }
    }

    /// Waits for a slot for the gRPC `method`, which may change something or wait for other
    /// servers.
    ///
    /// # Errors
    /// [`Error::Overloaded`]: the queue is full, or no slot became free in time.
    pub(crate) async fn command(&self, method: &str) -> Result<Slot, Error> {
        let spare =
            if is_urgent(method) { Spare::AtOnce } else { Spare::WhenIdle(&self.command_lane) };
        self.queues(method).commands.enter(spare).await
    }

    /// Admits a write to the key-value space. It only waits for Raft, which needs large batches, so
    /// it counts as a waiting command.
    ///
    /// # Errors
    /// [`Error::Overloaded`]: the queue of commands is full.
    pub(crate) fn write(&self) -> Result<SemaphorePermit<'_>, Error> {
        self.ordinary.commands.waiting.try_acquire().map_err(|_| Error::Overloaded)
    }

    /// As [`Self::command`], for a `method` that is answered from the masters' memory.
    pub(crate) async fn read(&self, method: &str) -> Result<Slot, Error> {
        self.queues(method).reads.enter(Spare::AtOnce).await
    }

    fn queues(&self, method: &str) -> &Queues {
        if is_urgent(method) { &self.urgent } else { &self.ordinary }
    }
}

impl Slot {
    /// Keeps the slot until `work` ends or calls [`release_slot`].
    pub(crate) fn hold<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        SLOT.scope(Cell::new(Some(self)), work)
    }
}

/// Frees the slot of the current request, if it has one. A request calls this when its work is
/// done, and it only waits for a worker or for a change of the state.
pub(crate) fn release_slot() {
    let _outside_a_request = SLOT.try_with(|slot| slot.set(None));
}

impl Queue {
    fn new(max_waiting: usize) -> Self {
        Self {
            guaranteed: Arc::new(Semaphore::new(N_GUARANTEED_SLOTS)),
            spare: Arc::new(Semaphore::new(N_SLOTS - N_GUARANTEED_SLOTS)),
            measuring: Semaphore::new(1),
            waiting: Semaphore::new(max_waiting),
        }
    }

    async fn enter(&self, spare: Spare<'_>) -> Result<Slot, Error> {
        // The semaphore hands a released permit to its first waiter, so this overtakes nobody.
        if let Ok(permit) = Arc::clone(&self.guaranteed).try_acquire_owned() {
            return Ok(Slot { _permit: permit });
        }

        let _waiting = self.waiting.try_acquire().map_err(|_| Error::Overloaded)?;
        let spare_permit = async {
            let permit = Arc::clone(&self.spare).acquire_owned().await;
            if let Spare::WhenIdle(lane) = spare {
                let _measuring = self.measuring.acquire().await;
                while !utilization::is_low(lane).await {}
            }
            permit
        };

        let permit = tokio::select! {
            biased;
            permit = Arc::clone(&self.guaranteed).acquire_owned() => permit,
            permit = spare_permit => permit,
            () = sleep(WAIT_LIMIT) => return Err(Error::Overloaded),
        };

        permit.map(|permit| Slot { _permit: permit }).map_err(|_closed| Error::Overloaded)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use dm_model::error::Coded;
    use dm_runtime::threads::Threads;
    use futures::FutureExt;
    use tokio::task::coop::unconstrained;

    use super::*;

    async fn take_all_slots(admission: &Admission) -> Vec<Slot> {
        let mut slots = Vec::new();
        for _ in 0..N_SLOTS {
            slots.push(admission.ordinary.commands.enter(Spare::AtOnce).await.unwrap());
        }
        slots
    }

    #[tokio::test]
    async fn only_a_few_commands_begin_while_the_lane_is_busy() {
        let lane = Threads::start("lane", 1).unwrap();
        let (started_tx, started_rx) = mpsc::channel();
        let (stop_tx, stop_rx) = mpsc::channel::<()>();
        lane.handle().spawn(async move {
            started_tx.send(()).unwrap();
            stop_rx.recv().unwrap_err();
        });
        started_rx.recv().unwrap();

        let admission = Admission::new(lane.handle().clone());
        let ask = || Box::pin(admission.command("CheckTask"));
        let mut slots: Vec<_> =
            (0..N_GUARANTEED_SLOTS).map(|_| ask().now_or_never().unwrap().unwrap()).collect();
        let mut waiting = [ask(), ask(), ask()];
        assert!(waiting.iter_mut().all(|request| request.now_or_never().is_none()));
        assert!(!utilization::is_low(lane.handle()).await);
        assert!(waiting.iter_mut().all(|request| request.now_or_never().is_none()));
        assert!(admission.write().is_ok());
        slots.pop();
        let _on_guaranteed_slot = waiting[0].as_mut().await.unwrap();

        drop(stop_tx);
        let _on_spare_slot = waiting[1].as_mut().await.unwrap();
        // Each further command waits for a measurement that includes the previous one.
        assert!(waiting[2].as_mut().now_or_never().is_none());
        assert!(waiting[2].as_mut().await.is_ok());
    }

    #[tokio::test]
    async fn excess_commands_wait_in_order_or_are_refused_and_hinder_no_other_queue() {
        let admission = Admission::new(Handle::current());
        let mut slots = take_all_slots(&admission).await;
        // Otherwise Tokio's budget for one poll would keep most of them out of the semaphore's
        // queue.
        let ask = || Box::pin(unconstrained(admission.command("StartTask")));
        let mut waiting: Vec<_> = (0..MAX_WAITING_COMMANDS).map(|_| ask()).collect();
        assert!(waiting.iter_mut().all(|request| request.now_or_never().is_none()));
        assert_eq!(ask().await.unwrap_err().code().number, 60327);
        assert!(admission.write().is_err());
        assert!(admission.read("QueryStatus").await.is_ok());
        assert!(admission.command("TransferLeader").await.is_ok());

        slots.remove(0);
        assert!(waiting[1].as_mut().now_or_never().is_none());
        assert!(waiting[0].as_mut().await.is_ok());
    }

    #[tokio::test]
    async fn a_request_that_only_waits_has_no_slot() {
        let admission = Admission::new(Handle::current());
        let mut slots = take_all_slots(&admission).await;
        let n_free = || admission.ordinary.commands.guaranteed.available_permits();
        let work = async {
            assert_eq!(n_free(), 0);
            release_slot();
            assert_eq!(n_free(), 1);
        };
        slots.remove(0).hold(work).await;
    }
}
