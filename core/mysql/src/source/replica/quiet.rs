//! Distinguishes a MariaDB source that has nothing to send from a lost connection, when heartbeats are missing.
//!
//! All dump threads of MariaDB wait on one condition variable, and each wake-up restarts the heartbeat period
//! (`wait_new_events` in `sql/sql_repl.cc`). Killing one dump thread wakes all of them, and the server kills one whenever
//! a replica connects with the ID of an earlier stream, as every starting subtask does. While subtasks start and
//! nobody writes, the other streams therefore get no heartbeat, however short their period is.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::{
    Connector, Purpose, Result, facts, schema,
    wire::packets::{PacketStream, silent},
};

const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// An event that was written just before the source answered may still be on its way.
const DELIVERY: Duration = Duration::from_secs(1);
/// Where an event's header has the offset of the event's end.
const END_FIELD: usize = 13;

/// How far a stream has come, and the server that knows whether there is more.
#[derive(Debug)]
pub(super) struct QuietSource {
    source: Connector,
    /// The low 32 bits of the offset, as in an event's header.
    received: u32,
}

impl QuietSource {
    /// For a stream that begins at `offset`.
    pub(super) fn new(source: &Connector, offset: u64) -> Self {
        Self { source: source.for_purpose(Purpose::Check), received: offset as u32 }
    }

    /// Takes every event of the stream. Artificial events have no offset.
    pub(super) fn observe(&mut self, event: &[u8]) {
        let end = event.get(END_FIELD..).and_then(<[u8]>::first_chunk).map(|end| u32::from_le_bytes(*end));
        self.received = end.filter(|end| *end != 0).unwrap_or(self.received);
    }

    /// Waits until the next packet begins to arrive.
    ///
    /// # Errors
    /// The stream is silent, and the source has more events or does not answer.
    pub(super) async fn wait(&self, packets: &mut PacketStream) -> mysql_async::Result<()> {
        let silence = packets.silence();
        loop {
            if let Ok(arrived) = timeout(silence, packets.readable()).await {
                return arrived;
            }
            tokio::select! {
                biased;
                arrived = packets.readable() => return arrived,
                is_lost = Box::pin(self.is_lost()) => {
                    if is_lost {
                        return Err(silent(silence));
                    }
                }
            }
        }
    }

    async fn is_lost(&self) -> bool {
        let is_at_end = matches!(timeout(ANSWER_LIMIT, self.is_at_end()).await, Ok(Ok(true)));
        if !is_at_end {
            sleep(DELIVERY).await;
        }
        !is_at_end
    }

    async fn is_at_end(&self) -> Result<bool> {
        let mut conn = self.source.connect().await?;
        let facts = facts(&mut conn).await?;
        let end = schema::binlog_status(&mut conn, &facts).await?;
        let _closed = conn.disconnect().await;
        Ok(end.is_some_and(|end| end.position.offset as u32 == self.received))
    }
}
