//! Limits the number of subtasks that a worker starts at once (ADR 92).
//!
//! A start takes many round trips. Hundreds at once would share the processors until logins time out and running
//! subtasks stall. A turn protects no data, so it simply ends when its start waits for something else or takes too long.

use std::{
    future::poll_fn,
    num::NonZero,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

use dm_runtime::Tasks;
use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::{Notify, Semaphore},
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

/// A start mostly waits for round trips, and only starts that overlap share their listing of the source's tables.
const TURNS_PER_CORE: usize = 8;
/// A server that takes this long for one answer is unreachable, or waits for a lock.
const SILENCE_LIMIT: Duration = Duration::from_secs(1);
/// This must exceed a start on a busy machine. Otherwise turns would be handed out faster than starts end.
const TURN_LIMIT: Duration = Duration::from_secs(10);

/// Hands out turns in the order of arrival. Cheap to clone; all clones are the same queue.
#[derive(Debug, Clone)]
pub struct StartQueue {
    turns: Arc<Semaphore>,
    silence_limit: Duration,
    turn_limit: Duration,
}

/// The turn of one subtask, which it may hold or not. Cheap to clone; all clones are the same turn.
#[derive(Debug, Clone, Default)]
pub struct StartTurn {
    queue: StartQueue,
    /// The task that holds the permit until [`TURN_LIMIT`].
    held: Arc<Mutex<Option<AbortOnDropHandle<()>>>>,
}

impl Default for StartQueue {
    fn default() -> Self {
        let n_cores = thread::available_parallelism().map_or(1, NonZero::get);
        let turns = Arc::new(Semaphore::new(n_cores * TURNS_PER_CORE));
        Self { turns, silence_limit: SILENCE_LIMIT, turn_limit: TURN_LIMIT }
    }
}

impl StartTurn {
    /// A turn that is not held yet.
    pub fn new(queue: &StartQueue) -> Self {
        Self { queue: queue.clone(), held: Arc::default() }
    }

    /// Waits for the turn, and runs the first steps of a start. If nothing wakes `steps` for a second, another start
    /// gets the turn meanwhile. After a success the turn is held until [`end`](Self::end), for at most ten seconds.
    ///
    /// # Errors
    /// Those of `steps`.
    pub(crate) async fn begin<T, E>(&self, steps: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        self.take().await;
        let woken = Notify::new();
        let mut steps = pin!(steps);
        // The set polls `steps` only after their own wake-ups, and not after every one of the surrounding task.
        let mut watched = FuturesUnordered::new();
        watched.push(poll_fn(|cx| {
            woken.notify_one();
            steps.as_mut().poll(cx)
        }));
        let silence = async { while timeout(self.queue.silence_limit, woken.notified()).await.is_ok() {} };
        let result = tokio::select! {
            biased;
            result = watched.select_next_some() => result,
            () = silence => {
                self.end();
                watched.select_next_some().await
            }
        };
        let output = result?;
        self.take().await;
        Ok(output)
    }

    /// Lets the next start begin. It does nothing if the turn is not held.
    pub fn end(&self) {
        *self.held() = None;
    }

    async fn take(&self) {
        if self.held().is_some() {
            return;
        }
        // the semaphore is never closed
        let Ok(permit) = Arc::clone(&self.queue.turns).acquire_owned().await else { return };
        let limit = self.queue.turn_limit;
        let hold = Tasks::new().spawn("start-turn", async move {
            sleep(limit).await;
            drop(permit);
        });
        *self.held() = Some(AbortOnDropHandle::new(hold));
    }

    fn held(&self) -> MutexGuard<'_, Option<AbortOnDropHandle<()>>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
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

    /// Two starts in a queue with one turn.
    fn rivals(silence_limit: Duration, turn_limit: Duration) -> [StartTurn; 2] {
        let queue = StartQueue { turns: Arc::new(Semaphore::new(1)), silence_limit, turn_limit };
        [StartTurn::new(&queue), StartTurn::new(&queue)]
    }

    /// Whether `start` gets its turn.
    async fn passes(start: impl Future) -> bool {
        timeout(Duration::from_secs(60), start).await.is_ok()
    }

    #[tokio::test]
    async fn a_start_waits_until_an_earlier_one_ends_its_turn() {
        let [first, second] = rivals(NEVER, NEVER);
        first.begin(ready(DONE)).await.unwrap();
        yield_now().await;
        let mut waiting = pin!(second.begin(ready(DONE)));
        assert!(poll!(&mut waiting).is_pending());
        first.end();
        assert!(passes(waiting).await);
    }

    #[tokio::test]
    async fn a_blocked_start_lets_the_next_one_pass_and_queues_again() {
        let [first, second] = rivals(SOON, NEVER);
        let (unlock, lock) = oneshot::channel::<()>();
        let mut blocked = pin!(first.begin(lock));
        tokio::select! {
            biased;
            _ = &mut blocked => panic!("the lock is still held"),
            has_passed = passes(second.begin(ready(DONE))) => assert!(has_passed),
        }
        unlock.send(()).unwrap();
        assert!(poll!(&mut blocked).is_pending());
        second.end();
        assert!(passes(blocked).await);
    }

    #[tokio::test]
    async fn a_turn_that_nobody_ends_expires() {
        let [first, second] = rivals(NEVER, SOON);
        first.begin(ready(DONE)).await.unwrap();
        assert!(passes(second.begin(ready(DONE))).await);
    }
}
