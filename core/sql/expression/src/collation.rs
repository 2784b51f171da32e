//! Compares strings in a row filter expression as MySQL does: by the collation of their column.
//!
//! To *fold* a string is to map it to a key that is the same for all strings that the collation treats as equal. The
//! caller supplies that function. Keys determine equality, but not order.

use std::cmp::Ordering;

use crate::error::Checked;

/// The collations that ignore case and whose equal characters are known exactly. `utf8mb3` uses those of `utf8mb4`.
pub const FOLDED_COLLATIONS: [&str; 7] = [
    "utf8mb4_general_ci",
    "utf8mb4_0900_ai_ci",
    "utf8mb4_unicode_ci",
    "utf8mb4_unicode_520_ci",
    "latin1_swedish_ci",
    "ascii_general_ci",
    "gbk_chinese_ci",
];

/// Gives the same bytes for texts that are equal except for trailing spaces. The number is an index of [`FOLDED_COLLATIONS`].
pub type Folding<'a> = &'a dyn Fn(usize, &str) -> Vec<u8>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Collation {
    pub(crate) rule: CollationRule,
    /// Trailing spaces do not count.
    pads: bool,
    /// Text is held in UTF-8 here. False when the source has other bytes for it.
    pub(crate) has_same_bytes: bool,
    /// Of a constant: it gives way to a column's collation.
    is_weak: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CollationRule {
    /// A binary string.
    Bytes,
    /// A `_bin` collation: characters are equal only if they are identical.
    Characters,
    /// A case-insensitive collation, by its index in `FOLDED_COLLATIONS`.
    Folded(usize),
    Unknown,
}

impl Collation {
    pub(crate) const CONSTANT: Self =
        Self { rule: CollationRule::Folded(0), pads: true, has_same_bytes: true, is_weak: true };
    pub(crate) const BINARY: Self =
        Self { rule: CollationRule::Bytes, pads: false, has_same_bytes: true, is_weak: false };

    /// `None` for a charset that is not supported.
    pub(crate) fn of(charset: &str, name: Option<&str>) -> Option<Self> {
        let (charset, default) = match charset {
            "binary" => return Some(Self::BINARY),
            "utf8" | "utf8mb3" | "utf8mb4" => ("utf8mb4", "general_ci"),
            "ascii" => (charset, "general_ci"),
            "latin1" => (charset, "swedish_ci"),
            "gbk" => (charset, "chinese_ci"),
            _ => return None,
        };
        let ending = match name {
            None => default,
            Some(name) => name.split_once('_')?.1,
        };
        let folded = FOLDED_COLLATIONS.iter().position(|known| *known == format!("{charset}_{ending}"));
        Some(Self {
            rule: if ending.ends_with("bin") {
                CollationRule::Characters
            } else {
                folded.map_or(CollationRule::Unknown, CollationRule::Folded)
            },
            pads: !ending.contains("0900") && !ending.contains("nopad"),
            has_same_bytes: matches!(charset, "utf8mb4" | "ascii"),
            is_weak: false,
        })
    }

    /// The collation of an operation on two strings.
    pub(crate) fn with(self, other: Self) -> Checked<Self> {
        match (self, other) {
            (own, _) if other.is_weak || own == other => Ok(own),
            (own, _) if own.is_weak => Ok(other),
            (Self::BINARY, text) | (text, Self::BINARY) if text.has_same_bytes => Ok(Self::BINARY),
            _ => Err("the strings have different collations"),
        }
    }

    pub(crate) fn known(self) -> Checked<Self> {
        match self.rule {
            CollationRule::Unknown => {
                Err("the column's collation is not supported; `BINARY column` compares its bytes")
            }
            CollationRule::Bytes | CollationRule::Characters | CollationRule::Folded(_) => Ok(self),
        }
    }

    pub(crate) fn has_order(self) -> bool {
        self.has_same_bytes && matches!(self.rule, CollationRule::Bytes | CollationRule::Characters)
    }

    /// Tells only equal from not equal, unless [`has_order`](Self::has_order).
    pub(crate) fn compare(self, a: &[u8], b: &[u8], fold: Folding<'_>) -> Ordering {
        match self.rule {
            CollationRule::Folded(idx) => {
                // Folding drops trailing spaces. For a NO PAD collation, an appended character preserves them.
                let end = if self.pads { "" } else { "0" };
                let key = |text| fold(idx, &(String::from_utf8_lossy(text) + end));
                key(a).cmp(&key(b))
            }
            CollationRule::Characters if self.pads => {
                let byte = |text: &[u8], idx: usize| text.get(idx).copied().unwrap_or(b' ');
                let all = 0..a.len().max(b.len());
                all.clone().map(|idx| byte(a, idx)).cmp(all.map(|idx| byte(b, idx)))
            }
            CollationRule::Bytes | CollationRule::Characters | CollationRule::Unknown => a.cmp(b),
        }
    }

    pub(crate) fn is_same_character(self, a: &[u8], b: &[u8], fold: Folding<'_>) -> bool {
        a == b || Self { pads: false, ..self }.compare(a, b, fold).is_eq()
    }

    /// The characters of a text, or the bytes of a binary string.
    pub(crate) fn characters(self, text: &[u8]) -> Vec<&[u8]> {
        text.chunk_by(|_, next| self.rule != CollationRule::Bytes && next & 0xc0 == 0x80).collect()
    }
}
