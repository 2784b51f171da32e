//! Parses the rows of the meta tables in the text of the log.
//!
//! The columns are those of control-plane.md, "Meta tables". Committed-above sets are decoded by
//! `dm-fence`; a row that cannot be parsed is reported.

use dm_fence::{CommittedAbove, DdlEffect, ProgressColumns, SequenceNumber, StreamId};
use dm_model::{TableName, UnixMillis};

use crate::{
    log::LogPosition,
    streams::Move,
    text::value::{unquote, unsigned},
};

/// A row of `dm_applier_progress`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProgressImage {
    pub(crate) task: String,
    pub(crate) source: String,
    pub(crate) stream: StreamId,
    pub(crate) applier: u64,
    pub(crate) epoch: u64,
    pub(crate) row_version: u64,
    pub(crate) low_watermark: u64,
    /// The position where transaction `low_watermark` ended; `None` if this is not known yet.
    pub(crate) position: Option<LogPosition>,
    pub(crate) done: CommittedAbove,
    pub(crate) source_uuid: String,
    pub(crate) slice_rows: u32,
    /// The checksum is correct, or there is none.
    pub(crate) is_as_written: bool,
}

/// A key at which a chunk begins or ends, as it is stored.
pub(crate) type Bound = Vec<u8>;

/// A row of `dm_snapshot_chunk`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ChunkImage {
    pub(crate) task: String,
    pub(crate) source: String,
    pub(crate) table: TableName,
    pub(crate) chunk: u64,
    pub(crate) epoch: u64,
    pub(crate) lower: Option<Bound>,
    pub(crate) upper: Option<Bound>,
    pub(crate) last: Option<Bound>,
    pub(crate) is_replicated: bool,
    pub(crate) state: ChunkState,
    pub(crate) n_rows: u64,
    pub(crate) position: Option<LogPosition>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChunkState {
    Planned,
    Copying,
    Done,
}

/// A row of `dm_ddl_intent`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct IntentImage {
    pub(crate) task: String,
    pub(crate) source: String,
    pub(crate) transaction: u64,
    pub(crate) piece: u64,
    pub(crate) stream: StreamId,
    pub(crate) state: IntentState,
    pub(crate) statement: String,
    pub(crate) target: TableName,
    pub(crate) effect: DdlEffect,
    /// The hash of the target's definition before the DDL; empty if the table did not exist.
    pub(crate) hash: String,
}

impl IntentImage {
    pub(crate) fn is_done_row_step(&self) -> bool {
        self.state == IntentState::Done && dm_fence::as_row_step(&self.statement).is_some()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IntentState {
    Open,
    Sent,
    Done,
    Skipped,
}

struct Fields<'a>(Vec<&'a [u8]>);

impl<'a> Fields<'a> {
    fn new(image: &'a [u8]) -> Self {
        Self(image.split(|byte| *byte == b'\n').collect())
    }

    fn raw(&self, at: usize) -> Option<&'a [u8]> {
        self.0.get(at - 1).copied()
    }

    fn text(&self, at: usize) -> Option<String> {
        String::from_utf8(self.bytes(at)?).ok()
    }

    /// The value as bytes, empty for NULL.
    fn bytes(&self, at: usize) -> Option<Vec<u8>> {
        let raw = self.raw(at)?;
        if raw == b"NULL" { Some(Vec::new()) } else { unquote(raw) }
    }

    /// The value as a number, 0 for NULL.
    fn number(&self, at: usize) -> Option<u64> {
        let raw = self.raw(at)?;
        if raw == b"NULL" { Some(0) } else { unsigned(raw) }
    }

    /// `Some(None)` if the value is NULL or the log does not have the column.
    fn optional<T>(&self, at: usize, read: impl Fn(&[u8]) -> Option<T>) -> Option<Option<T>> {
        match self.raw(at) {
            None | Some(b"NULL") => Some(None),
            Some(raw) => read(raw).map(Some),
        }
    }

    fn position(&self, file: usize, offset: usize) -> Option<Option<LogPosition>> {
        let file = self.text(file)?;
        let offset = self.number(offset)?;
        Some((!file.is_empty()).then(|| LogPosition::new(file, offset)))
    }
}

pub(crate) fn applier(image: &[u8]) -> Option<ProgressImage> {
    let fields = Fields::new(image);
    let low_watermark = fields.number(8)?;
    let is_as_written = match fields.optional(19, unsigned)? {
        Some(row_crc) => columns(&fields)?.is_as_written(Some(u32::try_from(row_crc).ok()?)),
        None => true,
    };

    Some(ProgressImage {
        task: fields.text(1)?,
        source: fields.text(2)?,
        stream: StreamId(u32::try_from(fields.number(3)?).ok()?),
        applier: fields.number(4)?,
        epoch: fields.number(6)?,
        row_version: fields.number(7)?,
        low_watermark,
        position: fields.position(9, 10)?,
        done: CommittedAbove::decode(&fields.bytes(12)?, SequenceNumber(low_watermark)).ok()?,
        source_uuid: fields.text(14)?,
        slice_rows: u32::try_from(fields.number(18)?).ok()?,
        is_as_written,
    })
}

/// The columns that the checksum of a progress row includes.
fn columns(fields: &Fields<'_>) -> Option<ProgressColumns> {
    let text = |raw: &[u8]| String::from_utf8(unquote(raw)?).ok();
    Some(ProgressColumns {
        stream: StreamId(u32::try_from(fields.number(3)?).ok()?),
        applier: u16::try_from(fields.number(4)?).ok()?,
        low_watermark: SequenceNumber(fields.number(8)?),
        low_watermark_file: fields.text(9)?,
        low_watermark_offset: fields.number(10)?,
        low_watermark_gtid: fields.optional(11, text)?,
        committed_above: fields.bytes(12)?,
        committed_above_gtid: fields.optional(13, text)?,
        source_uuid: fields.text(14)?,
        src_ts: fields.optional(15, unsigned)?.map(|ts| UnixMillis(ts.cast_signed())),
        consistency: fields.text(17)?,
        slice_rows: u32::try_from(fields.number(18)?).ok()?,
    })
}

pub(crate) fn chunk(image: &[u8]) -> Option<ChunkImage> {
    let fields = Fields::new(image);
    let state = match fields.number(10)? {
        1 => ChunkState::Planned,
        2 => ChunkState::Copying,
        3 => ChunkState::Done,
        _ => return None,
    };

    Some(ChunkImage {
        task: fields.text(1)?,
        source: fields.text(2)?,
        table: TableName::new(fields.text(3)?, fields.text(4)?),
        chunk: fields.number(5)?,
        epoch: fields.number(6)?,
        lower: fields.optional(7, unquote)?,
        upper: fields.optional(8, unquote)?,
        last: fields.optional(9, unquote)?,
        is_replicated: fields.optional(19, unsigned)? == Some(1),
        state,
        n_rows: fields.number(11)?,
        position: fields.position(13, 14)?,
    })
}

/// A row of `dm_table_stream`: task and source, the table, and where it is.
pub(crate) fn table_stream(image: &[u8]) -> Option<((String, String), TableName, Move)> {
    let fields = Fields::new(image);
    let to = fields.optional(5, |raw| u32::try_from(unsigned(raw)?).ok().map(StreamId))?;

    // The stream that prepares a table copy is not stored as the table's stream.
    let is_replayed = String::from_utf8_lossy(image).contains(r#""rows":"Replaying""#);
    let to = to.or(is_replayed.then_some(StreamId::TABLE_COPY));
    let table = TableName::new(fields.text(3)?, fields.text(4)?);
    Some(((fields.text(1)?, fields.text(2)?), table, Move { to, since: fields.number(6)? }))
}

pub(crate) fn intent(image: &[u8]) -> Option<IntentImage> {
    let fields = Fields::new(image);
    let state = match fields.number(8)? {
        1 => IntentState::Open,
        2 => IntentState::Sent,
        3 => IntentState::Done,
        4 => IntentState::Skipped,
        _ => return None,
    };

    Some(IntentImage {
        task: fields.text(1)?,
        source: fields.text(2)?,
        transaction: fields.number(3)?,
        piece: fields.number(4)?,
        stream: StreamId(u32::try_from(fields.number(5)?).ok()?),
        state,
        statement: fields.text(9)?,
        target: TableName::new(fields.text(10)?, fields.text(11)?),
        effect: DdlEffect::parse(&fields.text(12)?)?,
        hash: fields.text(13)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A progress row as both tools print it, with the given watermark and checksum.
    fn image(low_watermark: u64, row_crc: &str) -> Vec<u8> {
        format!(
            "'t'\n'one'\n0\n0\n'c'\n7\n3\n{low_watermark}\n'mysql-bin.000001'\n900\n'0-1-5'\n\
             '\\x02\\x01\\x00'\nNULL\n'uuid'\n\
             1795474722942\n-1 (4294967295)\n'transaction'\n20000{row_crc}"
        )
        .into_bytes()
    }

    #[test]
    fn a_progress_row_is_held_against_its_checksum() {
        let columns = ProgressColumns {
            stream: StreamId::MAIN,
            applier: 0,
            low_watermark: SequenceNumber(5),
            low_watermark_file: "mysql-bin.000001".to_owned(),
            low_watermark_offset: 900,
            low_watermark_gtid: Some("0-1-5".to_owned()),
            committed_above: vec![2, 1, 0],
            committed_above_gtid: None,
            source_uuid: "uuid".to_owned(),
            src_ts: Some(UnixMillis(1_795_474_722_942)),
            consistency: "transaction".to_owned(),
            slice_rows: 20_000,
        };

        let row_crc = format!("\n{}", columns.checksum());
        assert!(applier(&image(5, &row_crc)).unwrap().is_as_written);
        assert!(!applier(&image(6, &row_crc)).unwrap().is_as_written);
        assert!(applier(&image(6, "\nNULL")).unwrap().is_as_written);
        assert!(
            applier(&image(6, "")).unwrap().is_as_written,
            "the recorded runs have no such column"
        );
    }
}
