//! Reads MySQL's binary JSON format, in which row events carry JSON columns, without copying it.
//!
//! A document is a type byte followed by a value. A *container* (an object or an array) consists
//! of:
//!
//! 1. its number of elements, and its size in bytes;
//! 2. in an object, one entry for each key, with the key's offset and length;
//! 3. one entry for each value, with its type byte and its offset, or a small scalar itself;
//! 4. the keys and values to which the offsets point.
//!
//! Offsets count from the container's start. Numbers of elements, sizes and offsets have 2 bytes in
//! the small format, and 4 in the *large* one.
//!
//! `worker/source/binlog/tests/recorded.rs` decodes documents of both formats from a real server.

use crate::{
    Error,
    cursor::{Cursor, text},
};

#[derive(Debug, Clone, Copy)]
pub(super) enum JsonNode<'a> {
    Scalar(Scalar<'a>),
    Container(Container<'a>),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Scalar<'a> {
    Null,
    Bool(bool),
    Int(i64),
    UInt(u64),
    Double(f64),
    String(&'a str),
    /// A value of a column type that JSON does not have.
    Opaque {
        column_type: u8,
        data: &'a [u8],
    },
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Container<'a> {
    bytes: &'a [u8],
    large: bool,
    pub(super) is_object: bool,
    pub(super) len: usize,
}

/// Limits the work for a document. In a valid document each element has its own entry, and each
/// text its own bytes. One whose entries point to the same bytes repeatedly exceeds the budget.
pub(super) struct Budget {
    nodes: usize,
    bytes: usize,
}

const CORRUPT: Error = Error::Corrupt { what: "a JSON document" };

impl Budget {
    pub(super) fn of(document: &[u8]) -> Self {
        Self { nodes: document.len() + 1, bytes: document.len() }
    }

    pub(super) fn node(&mut self) -> Result<(), Error> {
        self.nodes = self.nodes.checked_sub(1).ok_or(CORRUPT)?;
        Ok(())
    }

    pub(super) fn bytes(&mut self, n: usize) -> Result<(), Error> {
        self.bytes = self.bytes.checked_sub(n).ok_or(CORRUPT)?;
        Ok(())
    }
}

pub(super) fn read(document: &[u8]) -> Result<JsonNode<'_>, Error> {
    match document.split_first() {
        None => Ok(JsonNode::Scalar(Scalar::Null)),
        Some((kind, bytes)) => read_kind(*kind, bytes),
    }
}

fn read_kind(kind: u8, bytes: &[u8]) -> Result<JsonNode<'_>, Error> {
    let what = "a JSON value";
    let mut cursor = Cursor::new(bytes);

    Ok(JsonNode::Scalar(match kind {
        // A small object, a large object, a small array or a large array.
        0..=3 => {
            let is_large = kind & 1 != 0;
            let is_object = kind < 2;
            return Container::read(bytes, is_large, is_object).map(JsonNode::Container);
        }
        4 => literal(cursor.u8(what)?)?,
        5 => Scalar::Int(i64::from(cursor.u16(what)? as i16)),
        6 => Scalar::UInt(u64::from(cursor.u16(what)?)),
        7 => Scalar::Int(i64::from(cursor.u32(what)? as i32)),
        8 => Scalar::UInt(u64::from(cursor.u32(what)?)),
        9 => Scalar::Int(cursor.u64(what)? as i64),
        10 => Scalar::UInt(cursor.u64(what)?),
        11 => {
            let value = f64::from_bits(cursor.u64(what)?);
            if !value.is_finite() {
                return Err(CORRUPT);
            }
            Scalar::Double(value)
        }
        12 => {
            let len = data_len(&mut cursor)?;
            Scalar::String(text(cursor.take(len, what)?, "a JSON string is not UTF-8")?)
        }
        15 => {
            let column_type = cursor.u8(what)?;
            let len = data_len(&mut cursor)?;
            Scalar::Opaque { column_type, data: cursor.take(len, what)? }
        }
        _ => return Err(Error::Corrupt { what: "the type of a JSON value" }),
    }))
}

fn literal(byte: u8) -> Result<Scalar<'static>, Error> {
    match byte {
        0 => Ok(Scalar::Null),
        1 => Ok(Scalar::Bool(true)),
        2 => Ok(Scalar::Bool(false)),
        _ => Err(Error::Corrupt { what: "a JSON literal" }),
    }
}

/// Reads the length of a string or an opaque value. Each of its up to five bytes has seven bits of
/// the length, the lowest first, and its top bit is set if another byte follows.
fn data_len(cursor: &mut Cursor<'_>) -> Result<usize, Error> {
    let mut len = 0_u64;
    for shift in [0, 7, 14, 21, 28] {
        let byte = cursor.u8("a length in a JSON document")?;
        len |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return usize::try_from(len).map_err(|_| CORRUPT);
        }
    }

    Err(CORRUPT)
}

impl<'a> Container<'a> {
    fn read(bytes: &'a [u8], large: bool, is_object: bool) -> Result<Self, Error> {
        let what = "a JSON object or array";
        let width = if large { 4 } else { 2 };
        let mut cursor = Cursor::new(bytes);
        let len = cursor.uint_le(width, what)? as usize;
        let size = cursor.uint_le(width, what)? as usize;
        let bytes = bytes.get(..size).ok_or(Error::Truncated { what })?;
        let container = Self { bytes, large, is_object, len };

        let entries = len.checked_mul(container.value_entry_bytes() + container.key_entry_bytes());
        match entries.and_then(|entries| entries.checked_add(2 * width)) {
            Some(needed) if needed <= size => Ok(container),
            Some(_) | None => Err(CORRUPT),
        }
    }

    fn width(&self) -> usize {
        if self.large { 4 } else { 2 }
    }

    fn key_entry_bytes(&self) -> usize {
        if self.is_object { self.width() + 2 } else { 0 }
    }

    fn value_entry_bytes(&self) -> usize {
        1 + self.width()
    }

    fn at(&self, offset: usize) -> Result<Cursor<'a>, Error> {
        self.bytes.get(offset..).map(Cursor::new).ok_or(CORRUPT)
    }

    /// The key of member `index < len` of an object.
    pub(super) fn key(&self, index: usize) -> Result<&'a str, Error> {
        let what = "a key of a JSON object";
        let mut entry = self.at(2 * self.width() + index * self.key_entry_bytes())?;
        let offset = entry.uint_le(self.width(), what)? as usize;
        let len = entry.u16(what)?;
        text(self.at(offset)?.take(usize::from(len), what)?, "a key of a JSON object is not UTF-8")
    }

    /// The value of element `index < len`.
    pub(super) fn value(&self, index: usize) -> Result<JsonNode<'a>, Error> {
        let what = "an entry of a JSON object or array";
        let entries = 2 * self.width() + self.len * self.key_entry_bytes();
        let mut entry = self.at(entries + index * self.value_entry_bytes())?;
        let kind = entry.u8(what)?;

        // Literals and short integers stand in the entry, four-byte integers only in the large
        // form.
        let inline = matches!(kind, 4..=6) || (self.large && matches!(kind, 7 | 8));
        if inline {
            return read_kind(kind, entry.take(self.width(), what)?);
        }

        let offset = entry.uint_le(self.width(), what)? as usize;
        read_kind(kind, self.at(offset)?.rest())
    }
}
