//! Computes the shape of a statement: its keywords and names, with `?` in place of each value.
//! Error messages show the shape, so that row data does not reach logs or the task's status.
//!
//! This module only parses text that we wrote ourselves, for sessions that we prepared: backslash
//! escapes are on, and double quotes are strings. It never fails: a value without an end extends to
//! the end of the text.

/// Longer shapes are cut.
const MAX_CHARS: usize = 512;

/// The shape of a statement, short enough for a message. Of an INSERT, only the first row is shown.
pub fn shape(sql: &[u8]) -> String {
    let mut shape = String::new();
    let mut rest = sql;
    let mut n_chars = 0;

    while let Some((first, after)) = rest.split_first() {
        let (n_bytes, shown) = match first {
            b'\'' | b'"' => (quoted(rest, *first, true), false),
            b'`' => (quoted(rest, b'`', false), true),
            // x'…', b'…', n'…': the string behind the letter follows by itself
            b'0'..=b'9' => (number(rest), false),
            _ if is_word(*first) => (rest.iter().take_while(|byte| is_word(**byte)).count(), true),
            // The second row of an INSERT begins.
            b',' if after.starts_with(b"(") && shape.ends_with(')') => {
                shape.push_str(",…");
                return shape;
            }
            _ => (1, true),
        };

        let (token, after) = rest.split_at(n_bytes.min(rest.len()));
        if shown {
            shape.push_str(&String::from_utf8_lossy(token));
            n_chars += token.len();
        } else {
            // a minus before a number is part of the value
            if shape.ends_with('-') {
                shape.pop();
            }
            shape.push('?');
            n_chars += 1;
        }

        rest = after;
        if n_chars > MAX_CHARS {
            break;
        }
    }

    match shape.char_indices().nth(MAX_CHARS) {
        Some((at, _)) => format!("{}… ({} bytes)", &shape[..at], sql.len()),
        None => shape,
    }
}

/// Length of a quoted token, quotes included; doubled quotes are inside.
fn quoted(text: &[u8], quote: u8, escapes: bool) -> usize {
    let mut at = 1;
    while let Some(byte) = text.get(at) {
        at += match byte {
            b'\\' if escapes => 2,
            byte if *byte == quote && text.get(at + 1) == Some(&quote) => 2,
            byte if *byte == quote => return at + 1,
            _ => 1,
        };
    }

    text.len()
}

/// Digits, a fraction, an exponent, `0x…`.
fn number(text: &[u8]) -> usize {
    let mut at = 0;
    while let Some(byte) = text.get(at) {
        let is_sign =
            matches!(byte, b'+' | b'-') && at > 0 && matches!(text.get(at - 1), Some(b'e' | b'E'));
        if !(byte.is_ascii_alphanumeric() || *byte == b'.' || is_sign) {
            break;
        }
        at += 1;
    }

    at
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$') || byte >= 0x80
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_become_marks_and_names_stay() {
        for (sql, expected) in [
            (
                "INSERT INTO `a`.`t1` (`id`,`it's`) VALUES (1,'sec''ret'),(2,'secret')",
                "INSERT INTO `a`.`t1` (`id`,`it's`) VALUES (?,?),…",
            ),
            (
                "UPDATE `t` SET `a`=-1.5e-3,`b`=x'00ff' WHERE `k`='a\\'b' LIMIT 1",
                "UPDATE `t` SET `a`=?,`b`=x? WHERE `k`=? LIMIT ?",
            ),
            ("DELETE FROM `t` WHERE `k` IN (1,2,0x41)", "DELETE FROM `t` WHERE `k` IN (?,?,?)"),
            ("SELECT \"secret\", _latin1'secret', NULL", "SELECT ?, _latin1?, NULL"),
            ("INSERT INTO `t` VALUES ('not closed, secret", "INSERT INTO `t` VALUES (?"),
            ("REPLACE INTO `größe` VALUES ('\\\\','secret')", "REPLACE INTO `größe` VALUES (?,?)"),
        ] {
            assert_eq!(shape(sql.as_bytes()), expected);
        }
    }

    #[test]
    fn bytes_that_are_no_text_and_long_statements_do_no_harm() {
        assert_eq!(
            shape(b"INSERT INTO `t` VALUES (_binary'\xff\xfe')"),
            "INSERT INTO `t` VALUES (_binary?)"
        );

        let long = format!("DELETE FROM `t` WHERE {}", "`k`='secret' OR ".repeat(1000));
        let shown = shape(long.as_bytes());
        assert!(shown.contains("… (") && !shown.contains("secret") && shown.chars().count() < 600);
    }
}
