//! Snapshot files. A file is written completely or not at all, verified when it is read, and never
//! replaced by an older one.
//!
//! A file consists of a magic string, the length and bytes of the metadata, the encoded state
//! compressed with zstd, and the SHA-256 of all these.
//!
//! It is written under a temporary name, synced and renamed, and then its directory is synced. Only
//! then is the previous file deleted. All of that happens under one lock, so a snapshot that is
//! finished after a newer one was installed changes nothing.
//!
//! I/O errors and damaged files stop the node.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use dm_proto::raftlog as pb;
use dm_state::State;
use parking_lot::Mutex;
use prost::Message;
use sha2::{Digest, Sha256};

use crate::{
    codec,
    error::{Corrupt, Error},
    types::{LogId, SnapshotMeta},
    wire,
};

const MAGIC: &[u8; 8] = b"DMSNAP01";
const HASH_BYTES: usize = 32;
const ZSTD_LEVEL: i32 = 3;
/// The largest state after decompression; a file with more cannot be one of ours. Each subtask
/// repeats its task's file and each source its certificates, so a merge of 1,000 sources with
/// Amazon's bundle has about 500 MB.
const MAX_STATE_BYTES: u64 = 16 << 30;

/// The newest snapshot of a node.
pub(crate) struct SnapshotStore {
    directory: PathBuf,
    newest: Mutex<Option<(SnapshotMeta, PathBuf)>>,
}

impl SnapshotStore {
    /// Finds the newest snapshot in `directory`, and deletes what a crash has left.
    pub(crate) fn open(directory: &Path) -> Result<Self, Error> {
        let error = |source| Error::Directory { path: directory.to_owned(), source };
        fs::create_dir_all(directory).map_err(error)?;

        let mut found: Vec<(SnapshotMeta, PathBuf)> = Vec::new();
        for item in fs::read_dir(directory).map_err(error)? {
            let path = item.map_err(error)?.path();
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("tmp") => fs::remove_file(&path).map_err(error)?,
                Some("snapshot") => {
                    let bytes = fs::read(&path).map_err(error)?;
                    let (meta, _) = check(&bytes).map_err(|source| {
                        Error::Damaged { what: "snapshot", source }.or_incompatible()
                    })?;
                    found.push((meta, path));
                }
                _ => {}
            }
        }

        found.sort_by_key(|(meta, _)| meta.last_log_id);
        let newest = found.pop();
        for (_, path) in found {
            fs::remove_file(&path).map_err(error)?;
        }

        Ok(Self { directory: directory.to_owned(), newest: Mutex::new(newest) })
    }

    /// Refuses a store whose log begins after the end of the newest snapshot: entries between are
    /// missing.
    pub(crate) fn check_covers(&self, purged: Option<LogId>) -> Result<(), Error> {
        let newest = self.newest.lock();
        let snapshot = newest.as_ref().and_then(|(meta, _)| meta.last_log_id);

        match purged {
            Some(purged) if snapshot < Some(purged) => Err(Error::LostSnapshot {
                purged: purged.index,
                snapshot: snapshot.map(|last| last.index),
            }),
            Some(_) | None => Ok(()),
        }
    }

    /// The newest snapshot as its file's bytes, checked.
    pub(crate) fn read(&self) -> io::Result<Option<(SnapshotMeta, Bytes)>> {
        let newest = self.newest.lock();
        let Some((_, path)) = newest.as_ref() else { return Ok(None) };
        let bytes = fs::read(path)?;
        drop(newest);

        let (meta, _) = check(&bytes)?;
        Ok(Some((meta, bytes.into())))
    }

    /// Makes these bytes the newest snapshot, unless there is one that is as new. They are on disk
    /// on return.
    pub(crate) fn publish(&self, meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<()> {
        let mut newest = self.newest.lock();
        if newest.as_ref().is_some_and(|(present, _)| present.last_log_id >= meta.last_log_id) {
            return Ok(());
        }

        let name = match &meta.last_log_id {
            Some(id) => {
                format!("{:020}-{}-{}.snapshot", id.index, id.leader_id.term, id.leader_id.node_id)
            }
            None => "empty.snapshot".to_owned(),
        };
        let path = self.directory.join(name);

        let temporary = path.with_extension("tmp");
        let mut file = File::create(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;

        fs::rename(&temporary, &path)?;
        File::open(&self.directory)?.sync_all()?;

        if let Some((_, old)) = newest.replace((meta.clone(), path))
            && let Err(error) = fs::remove_file(&old)
        {
            tracing::warn!(path = %old.display(), %error, "cannot remove an old snapshot");
        }

        Ok(())
    }
}

/// A snapshot file's bytes.
pub fn encode(meta: &SnapshotMeta, state: &State) -> io::Result<Bytes> {
    let meta = wire::snapshot_meta_to(meta).encode_to_vec();
    let meta_len = u32::try_from(meta.len()).map_err(io::Error::other)?;
    let compressed = zstd::bulk::compress(&codec::encode_state(state), ZSTD_LEVEL)?;

    let mut bytes = Vec::new();
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&meta_len.to_le_bytes());
    bytes.extend_from_slice(&meta);
    bytes.extend_from_slice(&compressed);

    let hash = Sha256::digest(&bytes);
    bytes.extend_from_slice(&hash);

    Ok(bytes.into())
}

/// Reads what [`encode`] has written.
pub fn decode(bytes: &[u8]) -> Result<(SnapshotMeta, State), Corrupt> {
    let (meta, compressed) = check(bytes)?;
    let state = decompress(compressed)
        .map_err(|error| Corrupt::Invalid("compressed state", error.to_string()))?;

    Ok((meta, codec::decode_state(&state)?))
}

fn decompress(compressed: &[u8]) -> io::Result<Vec<u8>> {
    let decoder = zstd::stream::Decoder::new(compressed)?;
    let mut state = Vec::new();
    decoder.take(MAX_STATE_BYTES).read_to_end(&mut state)?;
    Ok(state)
}

/// Verifies the hash, and returns the metadata and the compressed state.
pub(crate) fn check(bytes: &[u8]) -> Result<(SnapshotMeta, &[u8]), Corrupt> {
    let content_len = bytes.len().checked_sub(HASH_BYTES).ok_or(Corrupt::NotASnapshot)?;
    let (content, hash) = bytes.split_at(content_len);
    let rest = content.strip_prefix(MAGIC).ok_or(Corrupt::NotASnapshot)?;
    if Sha256::digest(content).as_slice() != hash {
        return Err(Corrupt::SnapshotHash);
    }

    let (length, rest) = rest.split_first_chunk::<4>().ok_or(Corrupt::NotASnapshot)?;
    let length = u32::from_le_bytes(*length) as usize;
    let (meta, state) = rest.split_at_checked(length).ok_or(Corrupt::NotASnapshot)?;

    let meta = pb::SnapshotMeta::decode(meta)?;
    Ok((wire::snapshot_meta_of(&meta)?, state))
}

#[cfg(test)]
mod tests {
    use dm_model::{ClusterId, Revision, SourceId, TaskName, UnixMillis};
    use dm_state::{
        Command, EntryMetadata, apply,
        command::{Bootstrap, CreateTask, Expect, NewSubtask, PutSource},
        record::{ConfigText, DesiredStage},
    };
    use openraft::vote::RaftLeaderId as _;

    use super::*;
    use crate::types::LeaderId;

    fn snapshot(index: u64) -> (SnapshotMeta, Bytes) {
        let last = LogId::new(LeaderId::new(2, 1), index);
        let meta = SnapshotMeta { last_log_id: Some(last), last_membership: Default::default() };
        let mut state = State::default();
        state.advance(Revision(index));
        let bytes = encode(&meta, &state).unwrap();
        (meta, bytes)
    }

    #[test]
    fn an_older_snapshot_never_replaces_a_newer_one() {
        let dir = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(dir.path()).unwrap();
        for index in [5, 9, 7] {
            let (meta, bytes) = snapshot(index);
            store.publish(&meta, &bytes).unwrap();
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);

        fs::write(dir.path().join("half.tmp"), b"half").unwrap();
        let store = SnapshotStore::open(dir.path()).unwrap();
        let (meta, bytes) = store.read().unwrap().unwrap();
        assert_eq!(meta.last_log_id.unwrap().index, 9);
        assert_eq!(decode(&bytes).unwrap().1.applied().0, 9);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn the_subtasks_of_a_merge_share_their_file_after_a_snapshot() {
        let (meta, _) = snapshot(5);
        let sources = ["a", "b"].map(|id| SourceId::parse(id).unwrap());
        let put = |source: &SourceId| {
            let source = source.clone();
            let config = ConfigText::default();
            Command::PutSource(PutSource {
                source,
                config,
                expect: Expect::Absent,
                keeps_rules: false,
            })
        };
        let bootstrap =
            Bootstrap { cluster_id: ClusterId("c".into()), initial_members: Vec::new() };
        let create = CreateTask {
            task: TaskName::parse("t").unwrap(),
            config: ConfigText::new("name: t"),
            subtasks: sources.iter().cloned().map(NewSubtask::new).collect(),
            desired_stage: DesiredStage::Running,
            sharding: None,
        };

        let mut state = State::default();
        let commands = [
            Command::Bootstrap(bootstrap),
            put(&sources[0]),
            put(&sources[1]),
            Command::CreateTask(create),
        ];
        for (index, command) in (1..).zip(commands) {
            apply(&mut state, EntryMetadata::new(Revision(index), UnixMillis(0)), command);
        }

        let (_, read) = decode(&encode(&meta, &state).unwrap()).unwrap();
        let files: Vec<_> = read.subtasks().map(|it| it.config.as_str().as_ptr()).collect();
        assert_eq!(files, [files[0]; 2]);
        assert_eq!(read, state);
    }

    #[test]
    fn every_flipped_byte_is_noticed() {
        let (_, good) = snapshot(5);
        for at in 0..good.len() {
            let mut bad = good.to_vec();
            bad[at] ^= 0x10;
            assert!(decode(&bad).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_damaged_file_stops_the_start() {
        let dir = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(dir.path()).unwrap();
        let (meta, bytes) = snapshot(5);
        store.publish(&meta, &bytes).unwrap();

        let path = fs::read_dir(dir.path()).unwrap().next().unwrap().unwrap().path();
        for length in 0..bytes.len() {
            fs::write(&path, &bytes[..length]).unwrap();
            assert!(
                matches!(SnapshotStore::open(dir.path()), Err(Error::Damaged { .. })),
                "length {length}"
            );
        }
    }

    #[test]
    fn a_snapshot_that_ends_before_the_log_starts_stops_the_start() {
        let dir = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(dir.path()).unwrap();
        let purged = |index| Some(LogId::new(LeaderId::new(2, 1), index));
        assert!(store.check_covers(None).is_ok());
        assert!(matches!(
            store.check_covers(purged(1)),
            Err(Error::LostSnapshot { purged: 1, snapshot: None })
        ));

        let (meta, bytes) = snapshot(5);
        store.publish(&meta, &bytes).unwrap();
        assert!(store.check_covers(purged(5)).is_ok());

        let error = store.check_covers(purged(6)).unwrap_err();
        assert!(matches!(error, Error::LostSnapshot { purged: 6, snapshot: Some(5) }));
        assert!(error.to_string().contains("the newest snapshot ends at 5"));
    }
}
