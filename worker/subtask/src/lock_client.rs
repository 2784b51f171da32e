//! The handle with which a subtask's replication unit queries the leader's shard-DDL lock.
//!
//! The unit sends its epoch and a report with the definition and pending DDL of each of its shards.
//! The answer says which shards may continue and which statements to execute.
//!
//! A background task makes the calls, at most one per subtask at a time. A call continues when the
//! unit stops waiting, so even a large report arrives eventually. The report itself is sent only if
//! the leader does not have it.

mod calls;

use std::{sync::Arc, time::Duration};

use dm_model::{Epoch, SubtaskId};
use dm_shard::{LockAnswer, ShardReport};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

pub use self::calls::{LockQuestion, ask_leader, serve};

/// How long a unit waits. Tables that do not need the lock continue meanwhile.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
/// Requests are taken at once, so the queue only has to hold a burst.
const QUEUE: usize = 64;

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct LockClient {
    requests: mpsc::Sender<QueuedRequest>,
}

/// The other end of a [`LockClient`], for [`serve`].
#[derive(Debug)]
pub struct Requests(mpsc::Receiver<QueuedRequest>);

#[derive(Debug)]
struct QueuedRequest {
    id: SubtaskId,
    epoch: Epoch,
    report: Arc<ShardReport>,
    reply: oneshot::Sender<LockAnswer>,
}

impl LockClient {
    pub fn channel() -> (Self, Requests) {
        let (requests, queue) = mpsc::channel(QUEUE);
        (Self { requests }, Requests(queue))
    }

    /// The leader's answer to exactly this report. `None` if there is none within a second. Cancel
    /// safe.
    pub async fn exchange(
        &self,
        id: &SubtaskId,
        epoch: Epoch,
        report: &Arc<ShardReport>,
    ) -> Option<LockAnswer> {
        let (reply, answer) = oneshot::channel();
        let asked = async {
            self.requests
                .send(QueuedRequest { id: id.clone(), epoch, report: Arc::clone(report), reply })
                .await
                .ok()?;
            answer.await.ok()
        };

        timeout(ANSWER_LIMIT, asked).await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use dm_model::{SourceId, TableName, TaskName};
    use futures::FutureExt;
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn a_late_answer_is_never_given_for_another_report() {
        let id = SubtaskId::new(TaskName::parse("t").unwrap(), SourceId::parse("s").unwrap());
        let (client, requests) = LockClient::channel();
        let gate = Semaphore::new(0);

        // This leader answers with the version that it was asked about.
        let leader = |question: LockQuestion| {
            gate.acquire().map(move |_| {
                Some(LockAnswer {
                    versions: vec![(TableName::new("a", "b"), question.version)],
                    ..LockAnswer::default()
                })
            })
        };

        let unit = async {
            // A unit that is resumed under the same epoch counts from the start again.
            let [old, new] =
                [7, 1].map(|version| Arc::new(ShardReport { version, ..ShardReport::default() }));
            assert_eq!(client.exchange(&id, Epoch(1), &old).await, None);

            let (answer, ()) =
                tokio::join!(client.exchange(&id, Epoch(1), &new), async { gate.add_permits(1) });
            assert_eq!(answer.unwrap().versions[0].1, 2);
            assert_eq!(
                client.exchange(&id, Epoch(1), &new).await.unwrap().versions[0].1,
                2,
                "it is unchanged"
            );
            assert_eq!(client.exchange(&id, Epoch(2), &new).await.unwrap().versions[0].1, 3);
            drop(client);
        };
        tokio::join!(serve(requests, leader), unit);
    }
}
