//! Shortens statements for messages.

/// A statement short enough for a message.
pub fn shorten(sql: &str) -> String {
    const MAX_CHARS: usize = 512;
    match sql.char_indices().nth(MAX_CHARS) {
        Some((at, _)) => format!("{}… ({} bytes)", &sql[..at], sql.len()),
        None => sql.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_statements_are_cut_at_a_character() {
        let shown = shorten(&"ü".repeat(600));
        assert!(shown.ends_with("… (1200 bytes)"));
    }
}
