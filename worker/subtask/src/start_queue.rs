//! Limits the number of subtasks that a worker starts at once.
//!
//! A start takes many round trips. Hundreds at once would share the processors until logins time
//! out and running subtasks stall. A start needs a slot. It protects no data, so it simply expires
//! when it takes too long.
//!
//! A slot consists of two permits. A start whose target is silent gives the worker's permit up,
//! because the target may be unreachable. It keeps the target's permit, because the target may just
//! as well be overloaded.
//!
//! The worker sets this pace and not the leader, because the leader has no part in retries, or in
//! the takeovers after a restart of the target. Starts that an operator has ordered have their own
//! queue, so that they do not wait behind a failover.

mod backlog;

use std::{
    collections::BTreeMap, future::poll_fn, num::NonZero, pin::pin, sync::Arc, thread,
    time::Duration,
};

use dm_runtime::Tasks;
use futures::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore},
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use self::backlog::{Backlog, Entry};

/// A start mostly waits for round trips, and only starts that overlap share their listing of the
/// source's tables.
const SLOTS_PER_CORE: usize = 8;
/// A server that takes this long for one answer is unreachable or overloaded, or waits for a lock.
const SILENCE_LIMIT: Duration = Duration::from_secs(1);
/// This must exceed a start on a busy machine. Otherwise slots would be handed out faster than
/// starts end.
const SLOT_TIMEOUT: Duration = Duration::from_secs(30);

/// The task that holds a permit until [`SLOT_TIMEOUT`].
type Held = Mutex<Option<AbortOnDropHandle<()>>>;

/// Hands out slots in the order of arrival. Cheap to clone; all clones are the same queue.
#[derive(Debug, Clone)]
pub struct StartQueue {
    n_slots: usize,
    slots: Arc<Semaphore>,
    /// By address. Each target has as many permits as the worker.
    targets: Arc<Mutex<BTreeMap<String, Arc<Semaphore>>>>,
    silence_limit: Duration,
    slot_timeout: Duration,
    backlog: Backlog,
}

/// The slot of one subtask, which it may hold or not. Cheap to clone; all clones are the same slot.
#[derive(Debug, Clone, Default)]
pub struct StartSlot {
    queue: StartQueue,
    of_target: Arc<Held>,
    of_worker: Arc<Held>,
}

impl Default for StartQueue {
    fn default() -> Self {
        let n_cores = thread::available_parallelism().map_or(1, NonZero::get);
        Self::new(n_cores * SLOTS_PER_CORE, SILENCE_LIMIT, SLOT_TIMEOUT)
    }
}

impl StartQueue {
    fn new(n_slots: usize, silence_limit: Duration, slot_timeout: Duration) -> Self {
        Self {
            n_slots,
            slots: Arc::new(Semaphore::new(n_slots)),
            targets: Arc::default(),
            silence_limit,
            slot_timeout,
            backlog: Backlog::new(n_slots / 2),
        }
    }

    /// Another queue of the same worker. It has slots of its own, but its starts and those of this
    /// queue count together for [`yield_to_starts`](Self::yield_to_starts).
    #[must_use]
    pub fn sibling(&self) -> Self {
        let backlog = self.backlog.clone();
        Self { backlog, ..Self::new(self.n_slots, self.silence_limit, self.slot_timeout) }
    }

    /// For work on which no replication waits. Returns at once, unless many subtasks of the worker
    /// are starting. Then it returns soon after they have started, and after 25 seconds at most.
    pub async fn yield_to_starts(&self) {
        self.backlog.cleared().await;
    }

    fn turns_of(&self, target: &str) -> Arc<Semaphore> {
        let mut targets = self.targets.lock();

        // Every permit and every waiter has a reference.
        targets.retain(|_, slots| Arc::strong_count(slots) > 1);
        Arc::clone(
            targets
                .entry(target.to_owned())
                .or_insert_with(|| Arc::new(Semaphore::new(self.n_slots))),
        )
    }
}

impl StartSlot {
    /// A slot that is not held yet.
    pub fn new(queue: &StartQueue) -> Self {
        Self { queue: queue.clone(), of_target: Arc::default(), of_worker: Arc::default() }
    }

    /// The queue that hands this slot out.
    pub fn queue(&self) -> &StartQueue {
        &self.queue
    }

    /// Waits for a slot, and runs the first steps of a start. If nothing wakes `steps` for a
    /// second, a start for another `target` may pass. After a success the slot is held until
    /// [`end`](Self::end), for at most 30 seconds.
    ///
    /// # Errors
    /// Those of `steps`.
    pub(crate) async fn begin<T, E>(
        &self,
        target: &str,
        steps: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let entry = self.queue.backlog.enter();
        self.take(&self.of_target, self.queue.turns_of(target), Some(entry)).await;
        self.take(&self.of_worker, Arc::clone(&self.queue.slots), None).await;
        let woken = Notify::new();
        let mut steps = pin!(steps);

        // The set polls `steps` only after their own wake-ups, and not after every one of the
        // surrounding task.
        let mut watched = FuturesUnordered::new();
        watched.push(poll_fn(|cx| {
            woken.notify_one();
            steps.as_mut().poll(cx)
        }));

        let silence =
            async { while timeout(self.queue.silence_limit, woken.notified()).await.is_ok() {} };
        let result = tokio::select! {
            biased;
            result = watched.select_next_some() => result,
            () = silence => {
                self.let_other_targets_pass();
                watched.select_next_some().await
            }
        };

        let output = result?;
        self.take(&self.of_worker, Arc::clone(&self.queue.slots), None).await;

        Ok(output)
    }

    /// Lets the next start begin. It does nothing if the slot is not held.
    pub fn end(&self) {
        *self.of_worker.lock() = None;
        *self.of_target.lock() = None;
    }

    /// Gives the worker's permit up, and keeps the target's.
    pub(crate) fn let_other_targets_pass(&self) {
        *self.of_worker.lock() = None;
    }

    /// Takes a permit of `slots`, unless `held` has had one since it was last given up. The
    /// `entry` ends together with the permit.
    async fn take(&self, held: &Held, slots: Arc<Semaphore>, entry: Option<Entry>) {
        if held.lock().is_some() {
            return;
        }

        // the semaphore is never closed
        let Ok(permit) = slots.acquire_owned().await else { return };
        let limit = self.queue.slot_timeout;
        let hold = Tasks::new().spawn("start-turn", async move {
            sleep(limit).await;
            drop((permit, entry));
        });
        *held.lock() = Some(AbortOnDropHandle::new(hold));
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::poll;
    use tokio::{sync::oneshot, task::yield_now};

    use super::*;

    const DONE: Result<(), ()> = Ok(());
    const SOON: Duration = Duration::from_millis(1);
    const NEVER: Duration = Duration::from_secs(3600);

    /// Two starts in a queue with one slot.
    fn two_starts(silence_limit: Duration, slot_timeout: Duration) -> [StartSlot; 2] {
        let queue = StartQueue::new(1, silence_limit, slot_timeout);
        [StartSlot::new(&queue), StartSlot::new(&queue)]
    }

    /// Whether `start` gets a slot.
    async fn passes(start: impl Future) -> bool {
        timeout(Duration::from_secs(60), start).await.is_ok()
    }

    #[tokio::test]
    async fn a_start_waits_until_an_earlier_one_releases_its_slot() {
        let [first, second] = two_starts(NEVER, NEVER);
        first.begin("a", ready(DONE)).await.unwrap();
        yield_now().await;
        let mut waiting = pin!(second.begin("b", ready(DONE)));
        assert!(poll!(&mut waiting).is_pending());

        first.end();
        assert!(passes(waiting).await);
    }

    #[tokio::test]
    async fn a_blocked_start_lets_one_for_another_target_pass_and_queues_again() {
        let [first, second] = two_starts(SOON, NEVER);
        let (unlock, lock) = oneshot::channel::<()>();
        let mut blocked = pin!(first.begin("a", lock));
        tokio::select! {
            biased;
            _ = &mut blocked => panic!("the lock is still held"),
            has_passed = passes(second.begin("b", ready(DONE))) => assert!(has_passed),
        }

        unlock.send(()).unwrap();
        assert!(poll!(&mut blocked).is_pending());

        second.end();
        assert!(passes(blocked).await);
    }

    #[tokio::test]
    async fn a_start_whose_target_is_silent_still_holds_up_the_next_one_for_that_target() {
        let [first, second] = two_starts(NEVER, NEVER);
        first.begin("a", ready(DONE)).await.unwrap();
        first.let_other_targets_pass();
        let other = StartSlot::new(&first.queue);
        assert!(passes(other.begin("b", ready(DONE))).await);

        other.end();
        while first.queue.slots.available_permits() == 0 {
            yield_now().await;
        }

        let mut waiting = pin!(second.begin("a", ready(DONE)));
        assert!(poll!(&mut waiting).is_pending());

        first.end();
        assert!(passes(waiting).await);
    }

    #[tokio::test]
    async fn the_starts_of_both_queues_delay_background_work_until_they_end() {
        let queue = StartQueue::new(2, NEVER, NEVER);
        let starts = [StartSlot::new(&queue), StartSlot::new(&queue.sibling())];
        for start in &starts {
            assert!(poll!(pin!(queue.yield_to_starts())).is_ready());
            start.begin("a", ready(DONE)).await.unwrap();
        }
        assert!(poll!(pin!(queue.yield_to_starts())).is_pending());

        starts.iter().for_each(StartSlot::end);
        while poll!(pin!(queue.yield_to_starts())).is_pending() {
            yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_slot_that_nobody_releases_expires() {
        let [first, second] = two_starts(NEVER, SOON);
        first.begin("a", ready(DONE)).await.unwrap();
        assert!(passes(second.begin("b", ready(DONE))).await);
    }
}
