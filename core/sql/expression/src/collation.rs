//! Compares strings in a row filter expression as MySQL does: by the collation of their column.
//!
//! The caller supplies that function. Keys determine equality. They determine the order only
//! relative to ASCII characters.
//!
//! See the MySQL manual, "Collation Coercibility in Expressions". `tests/cases/expression.rs`
//! compares the results with MySQL and TiDB.

use std::{cmp::Ordering, ops::RangeInclusive};

use crate::error::Checked;

/// The collations that ignore case and whose equal characters are known exactly. `utf8mb3` uses
/// those of `utf8mb4`.
pub const FOLDED_COLLATIONS: [&str; 7] = [
    "utf8mb4_general_ci",
    "utf8mb4_0900_ai_ci",
    "utf8mb4_unicode_ci",
    "utf8mb4_unicode_520_ci",
    "latin1_swedish_ci",
    "ascii_general_ci",
    "gbk_chinese_ci",
];

/// The order of the ASCII characters that are not ignored, in versions 4.0 and 5.2 of the Unicode
/// Collation Algorithm.
const ASCII_IN_UCA_4: &str =
    "\t\n\x0b\x0c\r `^_-,;:!?.'\"()[]{}@*/\\&#%+<=>|~$0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ";
/// The same in version 9.0.
const ASCII_IN_UCA_9: &str =
    "\t\n\x0b\x0c\r _-,;:!?.'\"()[]{}@*/\\&#%`^+<=>|~$0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ";

/// Letters that follow all of ASCII in those versions: Greek, Cyrillic, Armenian, Hebrew, Arabic,
/// Devanagari, Thai, Korean, Japanese and Chinese. Symbols and special Latin letters lie between
/// ASCII characters.
const AFTER_ASCII: [RangeInclusive<u32>; 20] = [
    0xB5..=0xB5,
    0x37A..=0x37A,
    0x386..=0x3F5,
    0x400..=0x481,
    0x531..=0x556,
    0x5D0..=0x5EA,
    0x621..=0x63F,
    0x641..=0x64A,
    0x904..=0x939,
    0xE01..=0xE2E,
    0x1100..=0x11FF,
    0x2E80..=0x2FD5,
    0x3041..=0x3096,
    0x30A1..=0x30FA,
    0x3192..=0x319F,
    0x3220..=0x3247,
    0x3280..=0x32B0,
    0x3400..=0x4DBF,
    0x4E00..=0x9FFF,
    0xAC00..=0xD7A3,
];

/// Replaces each character of a text with the smallest code points that equal it, and drops
/// trailing spaces. The number is an index of [`FOLDED_COLLATIONS`].
pub type Folding<'a> = &'a dyn Fn(usize, &str) -> Vec<u32>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Collation {
    pub(crate) rule: CollationRule,
    /// Trailing spaces do not count.
    pads: bool,
    /// Whether the source stores the same bytes as this crate, which holds all text in UTF-8. False
    /// for latin1 and gbk.
    pub(crate) has_same_bytes: bool,
    /// True for a constant or the result of a JSON function. In an operation with a column, the
    /// column's collation is used instead.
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

    /// Of the text that JSON functions return: `utf8mb4_bin`.
    pub(crate) const JSON: Self =
        Self { rule: CollationRule::Characters, pads: true, has_same_bytes: true, is_weak: true };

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
            Some(name) if name.starts_with("uca1400") => name,
            Some(name) => name.split_once('_')?.1,
        };

        // MariaDB's default is a later version of the same algorithm. Its own lookup table cannot
        // be used, because it omits the letters that take part in contractions.
        let rules = if matches!(ending, "uca1400_ai_ci" | "uca1400_nopad_ai_ci") {
            "0900_ai_ci"
        } else {
            ending
        };
        let folded =
            FOLDED_COLLATIONS.iter().position(|known| *known == format!("{charset}_{rules}"));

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
            (Self::CONSTANT, _) => Ok(other),
            (own, _) if other.is_weak || own == other => Ok(own),
            (own, _) if own.is_weak => Ok(other),
            (Self::BINARY, text) | (text, Self::BINARY) if text.has_same_bytes => Ok(Self::BINARY),
            _ => Err("the strings have different collations"),
        }
    }

    /// Refuses a collation whose rules of comparison are unknown.
    pub(crate) fn known(self) -> Checked<Self> {
        match self.rule {
            CollationRule::Unknown => {
                Err("the column's collation is not supported; `BINARY column` compares its bytes")
            }
            CollationRule::Bytes | CollationRule::Characters | CollationRule::Folded(_) => Ok(self),
        }
    }

    /// Whether a hexadecimal literal with these bytes can be compared with a string of this
    /// collation. The string must be a column, and the bytes must mean the same in its charset as
    /// in UTF-8.
    pub(crate) fn can_hold(self, bytes: &[u8]) -> bool {
        let is_text = bytes.is_ascii() || (self.has_same_bytes && str::from_utf8(bytes).is_ok());
        !self.is_weak && (self.rule == CollationRule::Bytes || is_text)
    }

    /// Whether `compare` gives the order of the server for any two strings.
    pub(crate) fn has_order(self) -> bool {
        self.has_same_bytes && matches!(self.rule, CollationRule::Bytes | CollationRule::Characters)
    }

    /// Unless [`has_order`](Self::has_order), the result only says whether the strings are equal.
    pub(crate) fn compare(self, a: &[u8], b: &[u8], fold: Folding<'_>) -> Ordering {
        match self.rule {
            CollationRule::Folded(idx) => self.key(idx, a, fold).cmp(&self.key(idx, b, fold)),
            CollationRule::Characters if self.pads => {
                let byte = |text: &[u8], idx: usize| text.get(idx).copied().unwrap_or(b' ');
                let all = 0..a.len().max(b.len());
                all.clone().map(|idx| byte(a, idx)).cmp(all.map(|idx| byte(b, idx)))
            }
            CollationRule::Bytes | CollationRule::Characters | CollationRule::Unknown => a.cmp(b),
        }
    }

    /// The order of two strings, one of which has only ASCII characters. `None` if it depends on a
    /// character whose rank in the collation is not known.
    pub(crate) fn order_beside_ascii(
        self,
        a: &[u8],
        b: &[u8],
        fold: Folding<'_>,
    ) -> Option<Ordering> {
        let CollationRule::Folded(idx) = self.rule else { return Some(self.compare(a, b, fold)) };
        let a = self.key(idx, a, fold);
        let b = self.key(idx, b, fold);

        let padding = self.pads.then_some(u32::from(b' '));
        let at = |key: &[u32], position: usize| key.get(position).copied().or(padding);
        let mut pairs =
            (0..a.len().max(b.len())).map(|position| (at(&a, position), at(&b, position)));
        match pairs.find(|(own, other)| own != other) {
            None => Some(Ordering::Equal),
            Some((Some(own), Some(other))) => Some(rank(idx, own)?.cmp(&rank(idx, other)?)),
            Some((own, other)) => Some(own.is_some().cmp(&other.is_some())),
        }
    }

    fn key(self, idx: usize, text: &[u8], fold: Folding<'_>) -> Vec<u32> {
        // Folding drops trailing spaces. For a NO PAD collation, an appended character preserves
        // them.
        let end = if self.pads { "" } else { "0" };
        let mut key = fold(idx, &(String::from_utf8_lossy(text) + end));
        key.truncate(key.len().saturating_sub(end.len()));
        key
    }

    pub(crate) fn is_same_character(self, a: &[u8], b: &[u8], fold: Folding<'_>) -> bool {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b' ';
        match (self.rule, a, b) {
            // LIKE asks this for every character of a text, and folding allocates.
            (CollationRule::Folded(_), &[a], &[b]) if is_plain(a) && is_plain(b) => {
                a.eq_ignore_ascii_case(&b)
            }
            _ => a == b || Self { pads: false, ..self }.compare(a, b, fold).is_eq(),
        }
    }

    /// The characters of a text, or the bytes of a binary string.
    pub(crate) fn characters(self, text: &[u8]) -> Vec<&[u8]> {
        // In UTF-8, a byte of the form 10xxxxxx continues the previous character.
        text.chunk_by(|_, next| self.rule != CollationRule::Bytes && next & 0xc0 == 0x80).collect()
    }
}

/// Orders a folded character relative to the ASCII characters, in the collation with this index.
fn rank(idx: usize, code_point: u32) -> Option<u32> {
    let order = match FOLDED_COLLATIONS[idx] {
        "utf8mb4_0900_ai_ci" => ASCII_IN_UCA_9,
        "utf8mb4_unicode_ci" | "utf8mb4_unicode_520_ci" => ASCII_IN_UCA_4,
        // In this collation, `]` (0x5D) comes before `[` (0x5B) and `\` (0x5C).
        "gbk_chinese_ci" if (0x5B..=0x5D).contains(&code_point) => {
            return Some(0x5B + (code_point - 0x5A) % 3);
        }
        _ => return Some(code_point),
    };
    let in_ascii =
        (0..).zip(order.chars()).find(|(_, c)| u32::from(*c) == code_point).map(|(rank, _)| rank);

    in_ascii.or_else(|| {
        AFTER_ASCII.iter().any(|letters| letters.contains(&code_point)).then_some(code_point)
    })
}
