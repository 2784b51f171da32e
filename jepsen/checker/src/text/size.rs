//! Computes how many bytes a value needs in a row event, from its text and the comment with its
//! type. Large transactions are cut by this size.
//!
//! It is exact if the text shows the whole value. For JSON, which has another form in the event, it
//! uses the length of the text.

use super::value::unquote;

/// `comment`: the text between `/*` and `*/`. `value`: the value in the common format.
pub(super) fn of_value(comment: &[u8], value: &[u8]) -> u64 {
    let comment = String::from_utf8_lossy(comment);
    let comment = comment.trim();
    if comment.contains("is_null=1") || value == b"NULL" {
        return 0;
    }

    let meta = comment.split("meta=").nth(1).and_then(number).unwrap_or_default();
    let kind = comment.split(" meta=").next().unwrap_or_default();
    let (name, rest) = kind.split_at(kind.find('(').unwrap_or(kind.len()));
    let first = number(rest.trim_start_matches('(')).unwrap_or_default();
    let second =
        rest.split(',').nth(1).and_then(|rest| number(rest.trim_start())).unwrap_or_default();
    let length = || unquote(value).map_or(value.len(), |bytes| bytes.len()) as u64;

    match name {
        "TINYINT" | "YEAR" => 1,
        "SHORTINT" => 2,
        "MEDIUMINT" | "DATE" => 3,
        "INT" | "FLOAT" => 4,
        "LONGINT" | "DOUBLE" => 8,
        "DECIMAL" => decimal(first.saturating_sub(second)) + decimal(second),
        "TIME" if rest.is_empty() => 3,
        "TIME" => 3 + first.div_ceil(2),
        "TIMESTAMP" => 4 + first.div_ceil(2),
        "DATETIME" if rest.is_empty() => 8,
        "DATETIME" => 5 + first.div_ceil(2),
        "BIT" => first.div_ceil(8),
        "ENUM" | "SET" => first,
        "STRING" | "VARSTRING" => length() + if first > 255 { 2 } else { 1 },
        // For blobs, texts, geometry and JSON, `meta` is the size of the length field.
        _ => length() + meta,
    }
}

/// Nine digits need four bytes. The remaining digits need fewer.
fn decimal(n_digits: u64) -> u64 {
    n_digits / 9 * 4 + [0, 1, 1, 2, 2, 3, 3, 4, 4][usize::try_from(n_digits % 9).unwrap_or(0)]
}

fn number(text: &str) -> Option<u64> {
    let n_digits = text.bytes().take_while(u8::is_ascii_digit).count();
    text.get(..n_digits)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(comment: &str, value: &str, n_bytes: u64) {
        assert_eq!(of_value(comment.as_bytes(), value.as_bytes()), n_bytes, "{comment}");
    }

    #[test]
    fn a_value_takes_what_it_takes_in_the_event() {
        check(" INT meta=0 nullable=0 is_null=0 ", "-1 (4294967295)", 4);
        check(" LONGINT meta=0 nullable=1 is_null=1 ", "NULL", 0);
        check(" VARSTRING(160) meta=160 nullable=1 is_null=0 ", "'abc\\x0a'", 5);
        check(" VARSTRING(1020) meta=1020 nullable=1 is_null=0 ", "'abc'", 5);
        check(" STRING(144) meta=65168 nullable=0 is_null=0 ", "'c'", 2);

        check(" MEDIUMBLOB/MEDIUMTEXT meta=3 nullable=1 is_null=0 ", "'abc'", 6);
        check(" ENUM(1 byte) meta=63233 nullable=1 is_null=0 ", "2", 1);
        check(" DECIMAL(30,10) meta=7690 nullable=1 is_null=0 ", "1.5", 14);
        check(" TIMESTAMP(6) meta=6 nullable=1 is_null=0 ", "1795474722.858238", 7);
        check(" DATETIME(0) meta=0 nullable=1 is_null=0 ", "'2026-01-01 00:00:00'", 5);
        check(" BIT(13) meta=261 nullable=1 is_null=0 ", "b'1000000000001'", 2);
    }
}
