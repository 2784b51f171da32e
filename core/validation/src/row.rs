//! Rows in normal form, packed into one buffer each. The key's values come first, so a key is a
//! prefix of its row.

use std::hash::{DefaultHasher, Hasher};

const NULL: u32 = u32::MAX;

/// The packed values that identify a row.
pub type Key = Vec<u8>;

/// A packed row.
#[derive(Clone, Default)]
pub struct Row {
    pub(crate) bytes: Vec<u8>,
    pub(crate) key_len: usize,
    /// The size of its values as the server has sent them.
    pub n_sent_bytes: usize,
}

/// The rows that one side has under a key. There are several only if the key is not unique.
#[derive(Clone, Default)]
pub struct Found {
    pub(crate) n_rows: u64,
    /// The sum of the rows' hashes, which does not depend on their order.
    sum: u64,
    /// One of the rows; empty if there is none.
    pub(crate) sample: Vec<u8>,
}

/// A value of a row image in the binlog.
#[derive(Clone, PartialEq, Eq)]
pub enum Logged {
    Null,
    Value(Vec<u8>),
    /// The binlog does not determine what a SELECT returns for it.
    Unknown,
}

impl Row {
    pub fn key(&self) -> &[u8] {
        &self.bytes[..self.key_len]
    }
}

impl Found {
    pub fn add(&mut self, row: &Row) {
        self.n_rows += 1;
        self.sum = self.sum.wrapping_add(hash(&row.bytes));
        self.sample.clone_from(&row.bytes);
    }

    pub fn n_rows(&self) -> u64 {
        self.n_rows
    }

    pub fn is_absent(&self) -> bool {
        self.n_rows == 0
    }
}

impl PartialEq for Found {
    fn eq(&self, other: &Self) -> bool {
        (self.n_rows, self.sum) == (other.n_rows, other.sum)
    }
}

impl Logged {
    /// Whether a SELECT could return `value` for this logged value; `None` is NULL.
    pub(crate) fn may_be(&self, value: Option<&[u8]>) -> bool {
        match self {
            Self::Null => value.is_none(),
            Self::Value(logged) => value == Some(logged),
            Self::Unknown => true,
        }
    }
}

/// Appends a value. Its length separates it from the next, and NULL from the empty string.
pub(crate) fn pack(value: Option<&[u8]>, packed: &mut Vec<u8>) {
    packed.extend_from_slice(&value.map_or(NULL, |bytes| bytes.len() as u32).to_le_bytes());
    packed.extend_from_slice(value.unwrap_or_default());
}

pub(crate) fn unpack(mut packed: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    std::iter::from_fn(move || {
        let (len, rest) = packed.split_first_chunk()?;
        let len = Some(u32::from_le_bytes(*len)).filter(|len| *len != NULL);
        let (value, rest) = rest.split_at_checked(len.unwrap_or(0) as usize)?;
        packed = rest;
        Some(len.map(|_| value))
    })
}

pub(crate) fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}
