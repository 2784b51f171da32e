//! Lets the subtasks of a process share one background Tokio task, such as the poll for the end of
//! a source's binlog. There is one task for each key, and it runs while somebody subscribes to its
//! results. In this file, task means a Tokio task.
//!
//! A socket belongs to the runtime that has opened it, and the runtime of a subtask ends with that
//! subtask. So these tasks run on one thread of their own. They must only wait, and never compute
//! for long.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::{
    runtime::{Handle, Runtime},
    sync::{Notify, watch},
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, error_span};

use crate::threads;

/// The running tasks of one kind.
#[derive(Debug)]
pub struct Watches<K, V> {
    /// The `component` field in the log lines of these tasks.
    name: &'static str,
    running: Mutex<Vec<Entry<K, V>>>,
}

type Entry<K, V> = (K, Weak<Running<V>>);

/// The task's end of the subscriptions.
#[derive(Debug)]
pub struct Publisher<V> {
    pub values: watch::Sender<V>,
    /// Is notified of each subscriber but the first, so that the task can refresh its value for the
    /// new one.
    pub joined: Arc<Notify>,
}

/// Dropping the last subscription cancels the task.
#[derive(Debug)]
pub struct Subscription<V> {
    /// Has the default value until the task publishes one, and is closed when the task has
    /// returned.
    pub values: watch::Receiver<V>,
    _running: Arc<Running<V>>,
}

#[derive(Debug)]
struct Running<V> {
    values: watch::Receiver<V>,
    joined: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl<K: PartialEq, V: Default> Watches<K, V> {
    pub const fn new(name: &'static str) -> Self {
        Self { name, running: Mutex::new(Vec::new()) }
    }

    /// Subscribes to the task of `key`. If there is none, or it has returned, `task` becomes the
    /// new one.
    pub fn subscribe<F>(&self, key: K, task: impl FnOnce(Publisher<V>) -> F) -> Subscription<V>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut all = self.running.lock();
        // Forget the tasks that have lost their last subscriber or have returned. `has_changed`
        // fails once the task has dropped its sender.
        all.retain(|(_, running)| {
            running.upgrade().is_some_and(|running| running.values.has_changed().is_ok())
        });

        if let Some(running) =
            all.iter().find(|(known, _)| *known == key).and_then(|(_, running)| running.upgrade())
        {
            running.joined.notify_one();
            return Subscription { values: running.values.clone(), _running: running };
        }

        let (sender, values) = watch::channel(V::default());
        let joined = Arc::new(Notify::new());
        let task = task(Publisher { values: sender, joined: Arc::clone(&joined) });

        // The span of the first subscriber would name a task that may be gone.
        let task = runtime().spawn(
            Box::pin(task).instrument(error_span!(parent: None, "task", component = self.name)),
        );
        let running = Arc::new(Running {
            values: values.clone(),
            joined,
            _task: AbortOnDropHandle::new(task),
        });

        all.push((key, Arc::downgrade(&running)));
        Subscription { values, _running: running }
    }
}

/// Falls back to the caller's runtime while the operating system refuses another thread.
fn runtime() -> Handle {
    static RUNTIME: Mutex<Option<Runtime>> = Mutex::new(None);
    let mut runtime = RUNTIME.lock();
    if runtime.is_none() {
        *runtime = threads::build("shared", 1).ok();
    }
    runtime.as_ref().map_or_else(Handle::current, |runtime| runtime.handle().clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::isolated;

    async fn count_subscribers(publisher: Publisher<u8>) {
        loop {
            publisher.values.send_modify(|count| *count += 1);
            publisher.joined.notified().await;
        }
    }

    #[tokio::test]
    async fn a_task_outlives_the_runtime_of_its_first_subscriber_but_not_its_last_subscriber() {
        static WATCHES: Watches<u8, u8> = Watches::new("test");

        let first = isolated::run("first", async { WATCHES.subscribe(1, count_subscribers) })
            .await
            .unwrap();
        let mut second = WATCHES.subscribe(1, count_subscribers);
        drop(first);
        assert!(second.values.wait_for(|count| *count == 2).await.is_ok());

        let mut values = second.values.clone();
        drop(second);
        assert!(values.wait_for(|_| false).await.is_err());
    }

    #[tokio::test]
    async fn a_task_that_has_returned_is_replaced() {
        let watches = Watches::<u8, u8>::new("test");
        let mut ended = watches.subscribe(1, |_publisher| async {});
        assert!(ended.values.wait_for(|_| false).await.is_err());
        let mut next = watches.subscribe(1, count_subscribers);
        assert!(next.values.wait_for(|count| *count == 1).await.is_ok());
    }
}
