//! The state machine as Raft uses it: production's, with snapshots on the simulated disk.
//!
//! It replaces `dm_raft::state_machine::Machine`; decoding, applying and the format of snapshots
//! are production code. Every applied entry is passed to the checkers.

use std::{io, sync::Arc};

use bytes::Bytes;
use dm_raft::{
    parts::{self, AppliedState},
    types::{LogId, SnapshotMeta, StoredMembership},
};
use futures::{Stream, StreamExt};
use openraft::{
    OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};

use crate::{
    disk::Disk,
    history::{self, Event},
    mutants::{self, Mutant},
    runtime::{self, WatchReceiver, WatchSender},
    types::{SimConfig, Snapshot},
};

pub struct Machine {
    node: u64,
    applied: Arc<AppliedState>,
    /// The applied index, for those who wait in the simulation.
    revision: WatchSender<u64>,
    disk: Disk,
}

impl Machine {
    pub fn new(node: u64, disk: Disk) -> (Self, Arc<AppliedState>, WatchReceiver<u64>) {
        let applied = Arc::new(AppliedState::new());
        let (revision, seen) = runtime::watch_channel(0);
        (Self { node, applied: Arc::clone(&applied), revision, disk }, applied, seen)
    }
}

impl RaftStateMachine<SimConfig> for Machine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let (meta, _) = self.applied.snapshot_source();
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<SimConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let answer = history::applying(self.node, &self.applied, entry)?;
            self.revision.set(self.applied.state().applied().0);
            if let Some(responder) = responder {
                responder.send(answer);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { applied: Arc::clone(&self.applied), disk: self.disk.clone() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Bytes,
    ) -> Result<(), io::Error> {
        let (_, state) = parts::decode_snapshot(&snapshot)?;
        publish(&self.disk, meta, snapshot).await?;
        self.applied.replace(meta, state.clone());

        // the index the snapshot claims: what its state says of itself would excuse a state of
        // another moment
        let index = meta.last_log_id.map_or(0, |last| last.index);
        history::record(Event::Installed { node: self.node, index, digest: state.digest() });
        self.revision.set(state.applied().0);

        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let Some(bytes) = self.disk.snapshot() else { return Ok(None) };
        let (meta, _) = parts::decode_snapshot(&bytes)?;
        Ok(Some(Snapshot { meta, snapshot: bytes }))
    }
}

pub struct Builder {
    applied: Arc<AppliedState>,
    disk: Disk,
}

impl RaftSnapshotBuilder<SimConfig> for Builder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let (meta, mut state) = self.applied.snapshot_source();
        if mutants::is(Mutant::SnapshotOfLater) {
            runtime::sleep(self.disk.latency() * 20).await;
            state = self.applied.state();
        }

        let snapshot = parts::encode_snapshot(&meta, &state)?;
        publish(&self.disk, &meta, snapshot.clone()).await?;
        Ok(Snapshot { meta, snapshot })
    }
}

/// Makes it the newest, unless there is one that is as new.
async fn publish(disk: &Disk, meta: &SnapshotMeta, bytes: Bytes) -> io::Result<()> {
    disk.wait(2).await;
    if let Some(present) = disk.snapshot()
        && parts::decode_snapshot(&present)?.0.last_log_id >= meta.last_log_id
    {
        return Ok(());
    }

    if disk.put_snapshot(bytes) {
        Ok(())
    } else {
        Err(io::Error::other("cannot write the snapshot"))
    }
}
