//! MySQL's binary JSON: converts it to text, and applies differences to it.
//!
//! The text is what the server itself prints: `", "` and `": "` between members, doubles that stay
//! doubles (`1.0`), decimals as digits, dates as strings, other values as `"base64:typeN:…"`,
//! members in the stored order. Documents with invalid offsets are refused: the number of visited
//! elements and printed bytes is limited by the size of the document.
//!
//! `worker/source/binlog/tests/recorded.rs` compares the text with the results of SELECT.

mod difference;
mod node;
mod sql_types;
mod text;
mod tree;

pub use difference::apply_differences;
pub(crate) use sql_types::differences_have_sql_types;
pub use sql_types::has_sql_types;
pub use text::write_double;

use crate::Error;

/// Deeper nesting than servers allow (100) is refused.
pub const MAX_DEPTH: usize = 128;

/// The text of a binary document, as in [`crate::Value::Json`]. An empty slice is `null`.
pub fn to_text(document: &[u8]) -> Result<String, Error> {
    let mut out = String::with_capacity(document.len() * 2);
    write_text(document, &mut out)?;
    Ok(out)
}

/// The same, appended to `out`. After an error `out` holds a part of the text.
pub fn write_text(document: &[u8], out: &mut String) -> Result<(), Error> {
    let mut budget = node::Budget::of(document);
    text::write_node(node::read(document)?, &mut budget, 0, out)
}

#[cfg(test)]
mod tests;
