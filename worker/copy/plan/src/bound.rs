//! A bound is the key value at which a chunk begins or ends: the 100 in `id <= 100`. It holds one
//! SQL literal per key column and is stored in `dm_snapshot_chunk`.
//!
//! DM compares bounds itself only for types whose sort order it knows: integers, dates and binary
//! strings.

use std::cmp::Ordering;

use dm_row::{change::LiteralRow, literal::write_to};

use super::Error;

/// The bit of a stored length that marks a descending column.
const DESCENDING: u32 = 1 << 31;

/// The literals of a key's columns, valid in a source session with `time_zone = '+00:00'`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bound {
    pub literals: LiteralRow,
    /// The positions of the columns in which a smaller value comes later. The bound records them,
    /// so that a stored range keeps its meaning even if the index or its tracked definition has
    /// other directions.
    pub descending: Vec<usize>,
}

impl Bound {
    pub fn of_integer(value: i128) -> Self {
        let mut literals = LiteralRow::with_capacity(1, 20);
        let mut text = Vec::new();
        write_to(&mut text, format_args!("{value}"));
        literals.push_literal(&text);
        Self { literals, descending: Vec::new() }
    }

    /// The value of the key's column with this index, if it is an integer.
    pub(crate) fn integer_at(&self, column_idx: usize) -> Option<i128> {
        integer(self.literals.iter().nth(column_idx)?)
    }

    pub(crate) fn is_integer(&self) -> bool {
        self.literals.len() == 1 && self.integer_at(0).is_some()
    }

    /// The stored form: for each column the length of its literal (4 bytes, little endian) and the
    /// literal. The highest bit of the length marks a descending column.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.literals.n_bytes() + self.literals.len() * 4);
        for (at, literal) in self.literals.iter().enumerate() {
            let direction = if self.descending.contains(&at) { DESCENDING } else { 0 };
            bytes.extend_from_slice(
                &(u32::try_from(literal.len()).unwrap_or(u32::MAX) | direction).to_le_bytes(),
            );
            bytes.extend_from_slice(literal);
        }

        bytes
    }

    pub fn decode(mut bytes: &[u8]) -> Result<Self, Error> {
        let mut literals = LiteralRow::default();
        let mut descending = Vec::new();
        while !bytes.is_empty() {
            let (length, rest) = bytes.split_first_chunk::<4>().ok_or(Error::Bound)?;
            let length = u32::from_le_bytes(*length);
            let (literal, rest) =
                rest.split_at_checked((length & !DESCENDING) as usize).ok_or(Error::Bound)?;

            if length & DESCENDING != 0 {
                descending.push(literals.len());
            }

            literals.push_literal(literal);
            bytes = rest;
        }

        if literals.is_empty() { Err(Error::Bound) } else { Ok(Self { literals, descending }) }
    }
}

/// The order of two literals of a column whose order DM knows.
pub(crate) fn compare_literals(one: &[u8], other: &[u8]) -> Ordering {
    match (integer(one), integer(other)) {
        (Some(one), Some(other)) => one.cmp(&other),
        // Byte order is correct here: dates have a fixed width, and hex digits sort like the bytes
        // they encode.
        _ => content(one).cmp(content(other)),
    }
}

fn integer(literal: &[u8]) -> Option<i128> {
    std::str::from_utf8(literal).ok()?.parse().ok()
}

fn content(literal: &[u8]) -> &[u8] {
    let literal = literal.strip_prefix(b"x").unwrap_or(literal);
    let literal = literal.strip_prefix(b"'").unwrap_or(literal);
    literal.strip_suffix(b"'").unwrap_or(literal)
}
