//! Classifies the end of a write-ahead log (WAL) of RocksDB. In its format (`db/log_format.h`), a
//! record is one write batch, and is split into *fragments* at the boundaries of blocks.
//!
//! Each batch is synced before the next one is written. So a power cut can tear only the last
//! record, which was not acknowledged, but in any way: each of its sectors may have the new bytes,
//! zeros, or the contents of a deleted file. Damage that another write has followed is in a record
//! that was synced, and so it is a fault of the disk.
//!
//! No recovery mode of RocksDB makes this distinction (`Reader::ReadRecord` in `db/log_reader.cc`).
//! `kTolerateCorruptedTailRecords` refuses a last record with a wrong checksum, but silently drops
//! intact records after a zeroed header. `kPointInTimeRecovery` drops all that follows any damage.

const BLOCK_BYTES: usize = 32 << 10;
/// The checksum, the length, and the type of a fragment.
const HEADER_BYTES: usize = 7;
/// The smallest unit that a disk writes completely or not at all.
const SECTOR_BYTES: usize = 512;

const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tail {
    Intact,
    /// The bytes from `offset` on are what is left of the last write.
    Torn {
        offset: usize,
    },
    /// The record at `offset` is damaged, and is not the last write.
    Damaged {
        offset: usize,
    },
    /// The file has a type of record that this version never writes.
    Foreign,
}

/// A fragment with a valid checksum.
struct Fragment<'a> {
    kind: u8,
    payload: &'a [u8],
    end: usize,
}

/// `wal` is the whole file.
pub(super) fn inspect(wal: &[u8]) -> Tail {
    let mut offset = 0;
    let mut next_sequence = None;

    loop {
        let start = skip_padding(offset);
        if start >= wal.len() {
            return Tail::Intact;
        }

        // The records of a deleted WAL have valid checksums, but lower sequence numbers.
        let record = read_record(wal, start)
            .and_then(|(batch, end)| Some((sequence_numbers(&batch)?, end)))
            .filter(|((first, _), _)| Some(*first) >= next_sequence);

        if let Some(((_, next), end)) = record {
            next_sequence = Some(next);
            offset = end;
        } else if read_fragment(wal, start).is_some_and(|fragment| fragment.kind > LAST) {
            return Tail::Foreign;
        } else if has_later_record(wal, start, next_sequence)
            || next_sequence.is_some_and(|sequence| ends_before_the_file(wal, start, sequence))
        {
            return Tail::Damaged { offset };
        } else {
            return Tail::Torn { offset };
        }
    }
}

/// The end of a block is padding if no header fits into it.
fn skip_padding(offset: usize) -> usize {
    let next_block = offset.next_multiple_of(BLOCK_BYTES);
    if next_block - offset < HEADER_BYTES { next_block } else { offset }
}

/// The write batch at `start`, and the offset after it.
fn read_record(wal: &[u8], start: usize) -> Option<(Vec<u8>, usize)> {
    let mut batch = Vec::new();
    let mut offset = start;

    loop {
        let Fragment { kind, payload, end } = read_fragment(wal, offset)?;
        batch.extend_from_slice(payload);

        match (offset == start, kind) {
            (true, FULL) => return Some((batch, end)),
            // A block of a deleted WAL usually begins with a valid last fragment, too.
            (false, LAST) => return has_whole_operations(&batch).then_some((batch, end)),
            (true, FIRST) | (false, MIDDLE) => offset = end,
            _ => return None,
        }
    }
}

fn read_fragment(wal: &[u8], start: usize) -> Option<Fragment<'_>> {
    let [a, b, c, d, low, high, kind] = *wal.get(start..)?.first_chunk()?;

    // The types for recycled files have the file's number in their header.
    let header_bytes = if (5..=8).contains(&kind) { HEADER_BYTES + 4 } else { HEADER_BYTES };
    let end = start + header_bytes + usize::from(u16::from_le_bytes([low, high]));
    let checked = wal.get(start + HEADER_BYTES - 1..end)?;

    (masked_crc32c(checked) == u32::from_le_bytes([a, b, c, d])).then(|| Fragment {
        kind,
        payload: &wal[start + header_bytes..end],
        end,
    })
}

/// The sequence number of a write batch, and that of the next one.
fn sequence_numbers(batch: &[u8]) -> Option<(u64, u64)> {
    let (first, rest) = batch.split_first_chunk()?;
    let first = u64::from_le_bytes(*first);
    let n_operations = u32::from_le_bytes(*rest.first_chunk()?);

    Some((first, first.checked_add(n_operations.into())?))
}

/// False if the operations of a write batch (`db/write_batch.cc`) do not fill it exactly.
fn has_whole_operations(batch: &[u8]) -> bool {
    const PUT: u8 = 0x05;
    const DELETE_RANGE: u8 = 0x0e;

    let Some((first, next)) = sequence_numbers(batch) else { return false };
    let mut rest = &batch[size_of::<u64>() + size_of::<u32>()..];
    for _ in first..next {
        let after = match rest.split_first() {
            Some((&(PUT | DELETE_RANGE), operands)) => skip_operands(operands),
            // Only a later version writes other operations, so RocksDB has to judge them.
            Some(_) => return true,
            None => None,
        };

        let Some(after) = after else { return false };
        rest = after;
    }

    rest.is_empty()
}

/// Skips the ID of a column family, and two strings with their lengths.
fn skip_operands(mut bytes: &[u8]) -> Option<&[u8]> {
    prost::decode_length_delimiter(&mut bytes).ok()?;
    for _ in 0..2 {
        let size_bytes = prost::decode_length_delimiter(&mut bytes).ok()?;
        bytes = bytes.get(size_bytes..)?;
    }

    Some(bytes)
}

/// Whether another record of this WAL begins after the damaged one at `start`. Every offset is
/// tried, because the damaged record's length is unknown.
fn has_later_record(wal: &[u8], start: usize, next_sequence: Option<u64>) -> bool {
    /// RocksDB's sequence numbers have 56 bits, and a master uses far fewer. The limit spares most
    /// offsets the checksum.
    const MAX_SEQUENCE: u64 = 1 << 48;

    let sequences = next_sequence.unwrap_or(0)..MAX_SEQUENCE;
    (start + 1..wal.len()).any(|offset| {
        let [_, _, _, _, _, _, FULL | FIRST, batch @ ..] = &wal[offset..] else { return false };

        sequence_numbers(batch).is_some_and(|(first, _)| sequences.contains(&first))
            && read_fragment(wal, offset).is_some()
    })
}

/// Whether the damaged record at `start` has kept its header, and is shorter than the rest of the
/// file. Then a later write has extended the file, even if none of its bytes are left.
fn ends_before_the_file(wal: &[u8], start: usize, sequence: u64) -> bool {
    // Only fields within one sector cannot be half old and half new.
    let after_checksum = start + size_of::<u32>();
    let sector_end = (after_checksum + 1).next_multiple_of(SECTOR_BYTES).min(wal.len());
    let Some([low, high, FULL, batch @ ..]) = wal.get(after_checksum..sector_end) else {
        return false;
    };

    let is_own = batch.iter().zip(sequence.to_le_bytes()).all(|(found, own)| *found == own);
    is_own && start + HEADER_BYTES + usize::from(u16::from_le_bytes([*low, *high])) < wal.len()
}

/// CRC-32C as RocksDB stores it (`util/crc32c.h`).
fn masked_crc32c(bytes: &[u8]) -> u32 {
    static TABLE: [u32; 256] = {
        let mut table = [0; 256];
        let mut byte = 0;
        while byte < 256 {
            let mut crc = byte;
            let mut n_bits = 0;
            while n_bits < 8 {
                crc = (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
                n_bits += 1;
            }
            table[byte as usize] = crc;
            byte += 1;
        }

        table
    };

    let mut crc = u32::MAX;
    for byte in bytes {
        crc = TABLE[usize::from(crc as u8 ^ byte)] ^ (crc >> 8);
    }

    (!crc).rotate_right(15).wrapping_add(0xa282_ead8)
}
