//! The columns of a progress row as texts, and the checksum that detects rows that were edited.
//!
//! The checksum covers the texts, so that it does not depend on how they are parsed. It does not
//! cover columns that are changed without writing the others: `row_version`, `batch_crc`, and those
//! that a takeover sets in all rows at once (`cluster_id`, `epoch`). The fence itself notices when
//! those were edited.

use dm_model::{GtidSet, UnixMillis};

use super::FenceUpdate;
use crate::{committed_above::SequenceNumber, stream::StreamId};

/// The columns of a progress row that one UPDATE writes together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProgressColumns {
    pub stream: StreamId,
    pub applier: u16,
    pub low_watermark: SequenceNumber,
    pub low_watermark_file: String,
    pub low_watermark_offset: u64,
    pub low_watermark_gtid: Option<String>,
    /// What [`CommittedAbove::encode`](crate::CommittedAbove::encode) gives for `low_watermark`.
    pub committed_above: Vec<u8>,
    pub committed_above_gtid: Option<String>,
    pub source_uuid: String,
    pub src_ts: Option<UnixMillis>,
    pub consistency: String,
    pub slice_rows: u32,
}

impl ProgressColumns {
    /// Characters that `source_uuid` takes. A server without a UUID is known by its host name,
    /// which can be longer; a server that is not strict would cut it, and the checksum would not
    /// fit any more.
    pub const SOURCE_UUID_CHARS: usize = 64;

    /// What stands in `row_crc`. Any other value of any field gives another one, but for one chance
    /// in 2³².
    pub fn checksum(&self) -> u32 {
        let Self {
            stream,
            applier,
            low_watermark,
            low_watermark_file,
            low_watermark_offset,
            low_watermark_gtid,
            committed_above,
            committed_above_gtid,
            source_uuid,
            src_ts,
            consistency,
            slice_rows,
        } = self;

        let mut hasher = crc32fast::Hasher::new();
        let mut add = |field: Option<&[u8]>| {
            // The length comes first, so that moving a character from one field to the next changes
            // the checksum.
            let n_bytes = field.map_or(u64::MAX, |bytes| bytes.len() as u64);
            hasher.update(&n_bytes.to_le_bytes());
            hasher.update(field.unwrap_or_default());
        };

        add(Some(&stream.0.to_le_bytes()));
        add(Some(&applier.to_le_bytes()));
        add(Some(&low_watermark.0.to_le_bytes()));
        add(Some(low_watermark_file.as_bytes()));
        add(Some(&low_watermark_offset.to_le_bytes()));
        add(low_watermark_gtid.as_ref().map(String::as_bytes));

        add(Some(committed_above));
        add(committed_above_gtid.as_ref().map(String::as_bytes));
        add(Some(source_uuid.as_bytes()));
        add(src_ts.map(|ts| ts.0.to_le_bytes()).as_ref().map(<[u8; 8]>::as_slice));
        add(Some(consistency.as_bytes()));
        add(Some(&slice_rows.to_le_bytes()));

        hasher.finalize()
    }

    /// Whether the row is as it was written, according to its `row_crc`. A row without a `row_crc`
    /// was edited on purpose and counts as valid.
    pub fn is_as_written(&self, row_crc: Option<u32>) -> bool {
        row_crc.is_none_or(|row_crc| row_crc == self.checksum())
    }
}

impl From<&FenceUpdate> for ProgressColumns {
    fn from(update: &FenceUpdate) -> Self {
        let location = &update.low_watermark_location;
        Self {
            stream: update.stream,
            applier: update.applier,
            low_watermark: update.low_watermark,
            low_watermark_file: location.position.file.clone(),
            low_watermark_offset: location.position.offset,
            low_watermark_gtid: location.gtid.as_ref().map(GtidSet::to_stored),
            committed_above: update.committed_above.encode(update.low_watermark),
            committed_above_gtid: update.committed_above_gtid.as_ref().map(GtidSet::to_stored),
            source_uuid: update.source_uuid.chars().take(Self::SOURCE_UUID_CHARS).collect(),
            src_ts: update.src_ts,
            consistency: update.slicing.consistency.as_str().to_owned(),
            slice_rows: update.slicing.slice_rows,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{option, prelude::*};

    use super::*;

    fn text() -> impl Strategy<Value = String> {
        prop_oneof![Just(String::new()), "[a-c0-9:,-]{1,12}"]
    }

    prop_compose! {
        fn columns()(
            (stream, applier, low_watermark, low_watermark_offset, slice_rows) in
                (0..3_u32, 0..4_u16, 0..100_u64, any::<u64>(), 0..3_u32),
            (low_watermark_file, low_watermark_gtid, committed_above_gtid, source_uuid) in
                (text(), option::of(text()), option::of(text()), text()),
            (committed_above, src_ts, consistency) in (
                proptest::collection::vec(0..4_u8, 0..6),
                option::of(-5..5_i64),
                "row|transaction",
            ),
        ) -> ProgressColumns {
            ProgressColumns {
                stream: StreamId(stream),
                applier,
                low_watermark: SequenceNumber(low_watermark),
                low_watermark_file,
                low_watermark_offset,
                low_watermark_gtid,
                committed_above,
                committed_above_gtid,
                source_uuid,
                src_ts: src_ts.map(UnixMillis),
                consistency,
                slice_rows,
            }
        }
    }

    proptest! {
        #[test]
        fn every_single_field_that_changes_is_noticed(row in columns(), other in columns()) {
            let edits: [(&str, ProgressColumns); 12] = [
                ("stream", ProgressColumns { stream: other.stream, ..row.clone() }),
                ("applier", ProgressColumns { applier: other.applier, ..row.clone() }),
                (
                    "low_watermark",
                    ProgressColumns { low_watermark: other.low_watermark, ..row.clone() },
                ),
                (
                    "low_watermark_file",
                    ProgressColumns {
                        low_watermark_file: other.low_watermark_file.clone(),
                        ..row.clone()
                    },
                ),
                (
                    "low_watermark_offset",
                    ProgressColumns {
                        low_watermark_offset: other.low_watermark_offset,
                        ..row.clone()
                    },
                ),
                (
                    "low_watermark_gtid",
                    ProgressColumns {
                        low_watermark_gtid: other.low_watermark_gtid.clone(),
                        ..row.clone()
                    },
                ),
                (
                    "committed_above",
                    ProgressColumns {
                        committed_above: other.committed_above.clone(),
                        ..row.clone()
                    },
                ),
                (
                    "committed_above_gtid",
                    ProgressColumns {
                        committed_above_gtid: other.committed_above_gtid.clone(),
                        ..row.clone()
                    },
                ),
                (
                    "source_uuid",
                    ProgressColumns { source_uuid: other.source_uuid.clone(), ..row.clone() },
                ),
                ("src_ts", ProgressColumns { src_ts: other.src_ts, ..row.clone() }),
                (
                    "consistency",
                    ProgressColumns { consistency: other.consistency.clone(), ..row.clone() },
                ),
                ("slice_rows", ProgressColumns { slice_rows: other.slice_rows, ..row.clone() }),
            ];

            let row_crc = Some(row.checksum());
            for (field, edited) in edits {
                prop_assert_eq!(edited.is_as_written(row_crc), edited == row, "{}", field);
                prop_assert!(edited.is_as_written(None));
            }
        }
    }

    #[test]
    fn a_text_that_moves_to_the_next_field_is_noticed() {
        let row = |committed_above_gtid: &str, source_uuid: &str| ProgressColumns {
            stream: StreamId::MAIN,
            applier: 0,
            low_watermark: SequenceNumber(0),
            low_watermark_file: String::new(),
            low_watermark_offset: 0,
            low_watermark_gtid: None,
            committed_above: Vec::new(),
            committed_above_gtid: Some(committed_above_gtid.to_owned()),
            source_uuid: source_uuid.to_owned(),
            src_ts: None,
            consistency: String::new(),
            slice_rows: 0,
        };
        assert_ne!(row("0-1-5", "0").checksum(), row("0-1-", "50").checksum());
    }
}
