//! Encodes commands and states for the disk and for other masters. The types of `dm-state` are
//! written as MessagePack, with the names of their fields and enum variants.
//!
//! Nothing is skipped. If this program does not know a command, a field or a value, it gets an
//! error ([`Corrupt::UnknownCommand`], [`Corrupt::Unknown`]) and the master stops: if it continued,
//! its state would differ from that of the others for ever. The caller has verified the checksum of
//! these bytes.
//!
//! So a field or kind of `dm-state` must keep its name once a release has written it. A new field
//! needs `#[serde(default)]`, and may be written only when every master knows it.
//!
//! `Command::since` is the version that introduced a command, and `COMMAND_VERSION` the newest that
//! this program knows.

mod meta_write;

use std::{borrow::Cow, io::Read};

use bytes::Bytes;
use dm_state::{Command, Entry, State, command::COMMAND_VERSION, state::Parts};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::error::Corrupt;

const SNAPSHOT_FORMAT: u32 = 2;

/// The largest command that is proposed.
pub const MAX_COMMAND_BYTES: usize = 1024 * 1024;

/// From this cluster version on, a large command is compressed. A report of thousands of shards is
/// very repetitive.
const COMPRESSED_SINCE: u32 = 3;
const COMPRESS_ABOVE_BYTES: usize = 16 * 1024;
/// A larger command is not compressed, so it is refused as too large.
const MAX_UNCOMPRESSED_BYTES: usize = 64 * 1024 * 1024;
/// How zstd's output begins. An entry in MessagePack begins differently.
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Comes before a command, so that a program that does not know the command can name it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Label<'a> {
    /// The cluster version that introduced the command.
    pub(crate) since: u32,
    pub(crate) name: Cow<'a, str>,
}

/// Encodes a log entry's command with its metadata.
pub fn encode_command(entry: &Entry) -> Bytes {
    let mut bytes = Vec::new();
    write(&mut bytes, &Label { since: entry.command.since(), name: entry.command.name().into() });
    let label_end = bytes.len();
    write(&mut bytes, entry);

    // A command is accepted only at a cluster version of at least `since`, so every master that
    // must read this one can decompress it. The label stays uncompressed for `kind_of`.
    if entry.command.since() >= COMPRESSED_SINCE
        && (COMPRESS_ABOVE_BYTES..MAX_UNCOMPRESSED_BYTES).contains(&bytes.len())
        && let Ok(compressed) =
            zstd::bulk::compress(&bytes[label_end..], zstd::DEFAULT_COMPRESSION_LEVEL)
    {
        return [&bytes[..label_end], &compressed[..]].concat().into();
    }

    bytes.into()
}

/// Reads what [`encode_command`] has written.
pub fn decode_command(bytes: &Bytes) -> Result<Entry, Corrupt> {
    let mut rest = &bytes[..];
    let label: Label<'_> = read("label of a command", &mut rest)?;
    if label.since > COMMAND_VERSION || !Command::KINDS.contains(&&*label.name) {
        let name = label.name.into_owned();
        let since = label.since;
        return Err(Corrupt::UnknownCommand { name, since, known: COMMAND_VERSION });
    }

    // Writes to the key-value space have a faster decoder. Everything else uses the general one.
    if let Some(entry) = meta_write::decode(&label.name, rest) {
        return Ok(entry);
    }
    if !rest.starts_with(&ZSTD_MAGIC) {
        return read_last("command", rest);
    }

    let mut plain = Vec::new();
    zstd::Decoder::new(rest)
        .and_then(|decoder| decoder.take(MAX_UNCOMPRESSED_BYTES as u64).read_to_end(&mut plain))
        .map_err(|error| Corrupt::Unreadable { what: "command", reason: error.to_string() })?;

    read_last("command", &plain)
}

/// The name of an encoded command's kind, without decoding the command.
pub(crate) fn kind_of(mut bytes: &[u8]) -> Option<String> {
    read::<Label<'_>>("label of a command", &mut bytes).ok().map(|label| label.name.into_owned())
}

/// Encodes a whole state. Equal states give equal bytes.
pub fn encode_state(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut bytes, &SNAPSHOT_FORMAT);
    write(&mut bytes, &state.to_parts());
    bytes
}

/// Reads what [`encode_state`] has written.
pub fn decode_state(bytes: &[u8]) -> Result<State, Corrupt> {
    let mut rest = bytes;
    let format: u32 = read("format of a snapshot", &mut rest)?;
    if format != SNAPSHOT_FORMAT {
        return Err(Corrupt::Version(u8::try_from(format).unwrap_or(u8::MAX)));
    }

    let parts: Parts = read_last("snapshot", rest)?;
    State::from_parts(parts).map_err(|error| Corrupt::Invalid("state", error.to_string()))
}

fn write(bytes: &mut Vec<u8>, value: &impl Serialize) {
    rmp_serde::encode::write_named(bytes, value)
        .expect("invariant: records have no type that MessagePack lacks");
}

/// Reads the next value. A part that its type does not know is an error.
fn read<T: DeserializeOwned>(what: &'static str, bytes: &mut &[u8]) -> Result<T, Corrupt> {
    let mut unknown = None;
    let mut note_unknown = |path: serde_ignored::Path<'_>| {
        unknown.get_or_insert_with(|| path.to_string());
    };
    let mut decoder = rmp_serde::Deserializer::new(&mut *bytes);
    let decoder = serde_ignored::Deserializer::new(&mut decoder, &mut note_unknown);

    // Without the type erasure, both deserializers are compiled again for each of the state's
    // hundreds of visitors.
    let value = erased_serde::deserialize(&mut <dyn erased_serde::Deserializer>::erase(decoder))
        .map_err(|error| Corrupt::Unreadable { what, reason: error.to_string() })?;
    match unknown {
        None => Ok(value),
        Some(field) => Err(Corrupt::Unknown { what, field }),
    }
}

/// As [`read`], for the last value: nothing may follow.
fn read_last<T: DeserializeOwned>(what: &'static str, mut bytes: &[u8]) -> Result<T, Corrupt> {
    let value = read(what, &mut bytes)?;
    if bytes.is_empty() {
        Ok(value)
    } else {
        Err(Corrupt::Unknown { what, field: "more after its end".to_owned() })
    }
}

#[cfg(test)]
mod tests;
