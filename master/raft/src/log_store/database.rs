//! Opens and reads the RocksDB database of a Raft node. One column family holds the log entries by
//! index, the other the vote and further metadata.
//!
//! A crash may leave a torn record at the very end of the write-ahead log, which `torn_write`
//! removes; any other damage is refused. Both column families are flushed together, so that neither
//! keeps old write-ahead logs.

use std::{collections::BTreeMap, io, path::Path};

use bytes::Bytes;
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DB, DBCompressionType,
    DBRecoveryMode, Direction, ErrorKind, IteratorMode, Options,
};

use super::torn_write;
use crate::{
    entry_codec,
    error::{Corrupt, Error},
    keys,
    types::LogEntry,
};

const MIB: usize = 1024 * 1024;

pub(crate) fn open(path: &Path) -> Result<DB, Error> {
    torn_write::remove(path)?;

    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);

    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_atomic_flush(true);
    options.set_paranoid_checks(true);
    options.set_track_and_verify_wals_in_manifest(true);

    options.set_max_background_jobs(2);
    options.set_max_total_wal_size(64 * MIB as u64);
    options.set_recycle_log_file_num(0);
    options.set_max_open_files(256);
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(4 * MIB);

    let block_cache = Cache::new_lru_cache(16 * MIB);
    let families = [keys::CF_LOG, keys::CF_META].map(|name| {
        let mut family = Options::default();
        family.set_write_buffer_size(8 * MIB);
        family.set_compression_type(DBCompressionType::Lz4);

        let mut blocks = BlockBasedOptions::default();
        blocks.set_block_cache(&block_cache);
        family.set_block_based_table_factory(&blocks);

        ColumnFamilyDescriptor::new(name, family)
    });

    DB::open_cf_descriptors(&options, path, families).map_err(|error| match error.kind() {
        ErrorKind::Corruption => Error::DamagedLog(error),
        _ => match unknown_family(&options, path) {
            Some(name) => {
                Error::IncompatibleStore(Corrupt::Unknown { what: "the log database", field: name })
            }
            None => Error::OpenLog(error),
        },
    })
}

/// A column family that a newer version has added. RocksDB does not open a database without all of
/// them.
fn unknown_family(options: &Options, path: &Path) -> Option<String> {
    let known = [rocksdb::DEFAULT_COLUMN_FAMILY_NAME, keys::CF_LOG, keys::CF_META];
    let present = DB::list_cf(options, path).ok()?;
    present.into_iter().find(|name| !known.contains(&name.as_str()))
}

pub(crate) fn family<'a>(database: &'a DB, name: &str) -> &'a ColumnFamily {
    database
        .cf_handle(name)
        .expect("invariant: both column families are created when the database is opened")
}

pub(crate) fn get_meta(database: &DB, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let meta = family(database, keys::CF_META);
    let value = database.get_cf(meta, key).map_err(unreadable)?;
    Ok(value.filter(|bytes| !bytes.is_empty()))
}

fn unreadable(error: rocksdb::Error) -> Error {
    match error.kind() {
        ErrorKind::Corruption => Error::DamagedLog(error),
        _ => Error::ReadLog(io::Error::other(error)),
    }
}

/// The UUID of the data store with which each peer was first seen, by node id.
pub(crate) fn read_peers(database: &DB) -> Result<BTreeMap<u64, String>, Error> {
    let mut peers = BTreeMap::new();
    for item in database.iterator_cf(family(database, keys::CF_META), IteratorMode::Start) {
        let (key, value) = item.map_err(unreadable)?;
        if let Some(node) = keys::peer_node(&key) {
            let store = String::from_utf8(value.into_vec()).map_err(|_| Error::Damaged {
                what: "store of a peer",
                source: Corrupt::Missing("text"),
            })?;
            peers.insert(node, store);
        }
    }

    Ok(peers)
}

/// Calls `visit` with every entry from `start` on, in order.
pub(crate) fn for_each_entry(
    database: &DB,
    start: u64,
    mut visit: impl FnMut(u64, Bytes) -> Result<(), Error>,
) -> Result<(), Error> {
    let log = family(database, keys::CF_LOG);
    let from = keys::entry(start);

    for item in database.iterator_cf(log, IteratorMode::From(&from, Direction::Forward)) {
        let (key, value) = item.map_err(unreadable)?;
        let Some(index) = keys::index(&key) else {
            return Err(Error::Damaged { what: "key of a log entry", source: Corrupt::Short });
        };
        visit(index, value.into_vec().into())?;
    }

    Ok(())
}

/// The entries of `[start, end)` that are on disk, up to the first missing one.
pub(crate) fn read_entries(
    database: &DB,
    start: u64,
    end: u64,
    max_bytes: usize,
) -> io::Result<Vec<LogEntry>> {
    let log = family(database, keys::CF_LOG);
    let from = keys::entry(start);

    let mut entries = Vec::new();
    let mut n_bytes = 0usize;
    for item in database.iterator_cf(log, IteratorMode::From(&from, Direction::Forward)) {
        let (key, value) = item.map_err(io::Error::other)?;
        let index = keys::index(&key).ok_or(Corrupt::Short)?;
        if index >= end {
            break;
        }

        n_bytes = n_bytes.saturating_add(value.len());
        if n_bytes > max_bytes && !entries.is_empty() {
            break;
        }

        entries.push(entry_codec::decode(&value.into_vec().into())?);
    }

    Ok(entries)
}
