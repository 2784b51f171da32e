//! Writes string literals: `'abc'`, `_binary'abc'` and `x'616263'`.
//!
//! The literals are for a UTF-8 session without `NO_BACKSLASH_ESCAPES`.

/// Text in single quotes; quote, backslash and NUL are escaped.
pub fn push_quoted(out: &mut Vec<u8>, text: &str) {
    out.push(b'\'');
    push_escaped(out, text.as_bytes());
    out.push(b'\'');
}

/// Bytes, escaped, without the quotes.
pub(super) fn push_escaped(out: &mut Vec<u8>, text: &[u8]) {
    let is_special = |byte: &u8| (*byte == b'\'') | (*byte == b'\\') | (*byte == 0);
    // Most strings need no escape. A scan without an early exit is vectorized.
    if text.iter().fold(0, |found, byte| found | u8::from(is_special(byte))) == 0 {
        out.extend_from_slice(text);
        return;
    }
    out.reserve(text.len());
    let mut rest = text;
    while let Some(at) = rest.iter().position(is_special) {
        let (plain, special) = rest.split_at(at);
        out.extend_from_slice(plain);
        out.push(b'\\');
        out.push(match special.first() {
            Some(0) | None => b'0',
            Some(byte) => *byte,
        });
        rest = special.get(1..).unwrap_or_default();
    }
    out.extend_from_slice(rest);
}

/// `_binary'…'`: it needs half the space of [`push_hex`]. The server reads the bytes unchanged, whatever the session's
/// charset is. Padded with zero bytes to `pad_to`.
pub fn push_binary(out: &mut Vec<u8>, bytes: &[u8], pad_to: usize) {
    /// Up to this length the introducer needs more space than it saves, and hexadecimal is easier to read.
    const SHORT: usize = 16;
    if bytes.len().max(pad_to) <= SHORT {
        push_hex(out, bytes, pad_to);
        return;
    }
    out.extend_from_slice(b"_binary'");
    push_escaped(out, bytes);
    for _ in bytes.len()..pad_to {
        out.extend_from_slice(b"\\0");
    }
    out.push(b'\'');
}

/// Appends `x'…'`, padded with zero bytes to `pad_to`. An empty value becomes `''`, because some servers reject `x''`.
pub fn push_hex(out: &mut Vec<u8>, bytes: &[u8], pad_to: usize) {
    if bytes.is_empty() && pad_to == 0 {
        out.extend_from_slice(b"''");
        return;
    }
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    out.reserve(bytes.len().max(pad_to) * 2 + 3);
    out.extend_from_slice(b"x'");
    for byte in bytes {
        out.push(DIGITS[usize::from(byte >> 4)]);
        out.push(DIGITS[usize::from(byte & 15)]);
    }
    out.resize(out.len() + pad_to.saturating_sub(bytes.len()) * 2, b'0');
    out.push(b'\'');
}
