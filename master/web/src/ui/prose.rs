//! Messages of the API, which quote names and commands with backticks.

use maud::{Html, html};

use crate::format;

/// Bounds the search for the end of a shell word.
const MAX_QUOTES: usize = 64;

/// A message with its backticked parts as code. Backticks remain only where the text must stay
/// exact: in a quoted shell word, and in a final `: ALTER TABLE …;`.
pub fn prose(text: &str) -> Html {
    if text.ends_with(';')
        && let Some((lead, rest)) = text.split_once(": ALTER TABLE ")
    {
        return html! { (prose(lead)) ": " code { "ALTER TABLE " (rest) } };
    }

    let text = format::sentence(text);

    // Plain and backticked parts alternate. A backticked statement can contain backticked names.
    let mut parts = Vec::new();
    let mut part = String::new();
    // 0 in plain text, 1 in a backticked part, and 2 in a backticked name inside such a part.
    let mut depth = 0;
    let mut rest = text.as_str();
    while let Some(character) = rest.chars().next() {
        let mut n_bytes = character.len_utf8();
        if let Some(word) = part.ends_with(' ').then_some(rest).and_then(quoted_sql) {
            n_bytes = word.len();
            if depth == 0 {
                parts.extend([std::mem::take(&mut part), word.to_owned()]);
            } else {
                part.push_str(word);
            }
        } else if character != '`' {
            part.push(character);
        } else if rest.starts_with("`.`")
            || rest.starts_with("`@`")
            || (depth == 1 && rest.starts_with("``"))
        {
            // The backticks inside a qualified name or an account are dropped, so that it stays one
            // part. A doubled backtick stands for one.
            part.push_str(&rest[1..2]);
            n_bytes = if rest.starts_with("``") { 2 } else { 3 };
        } else {
            // Inside a part, a backtick where a word can begin opens a name. Any other closes one
            // level.
            let opens = depth == 0 || (depth == 1 && part.ends_with([' ', '(', ',', '-']));
            if depth == 0 || (depth == 1 && !opens) {
                parts.push(std::mem::take(&mut part));
            }
            depth += if opens { 1 } else { -1 };
        }

        rest = &rest[n_bytes..];
    }

    parts.push(part);
    html! {
        @for (idx, part) in parts.iter().enumerate() {
            @if idx % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

/// The quoted shell word at the start of `text`, if it contains a backtick.
fn quoted_sql(text: &str) -> Option<&str> {
    let quotes = text.strip_prefix(['\'', '"'])?.match_indices(['\'', '"']).take(MAX_QUOTES);
    let mut splits = quotes.map(|(at, _)| text.split_at(at + 2));
    let (word, _) = splits.find(|(word, rest)| {
        !rest.starts_with(['\\', '\'', '"']) && shlex::split(word).is_some()
    })?;

    // A shell word may have parts in double quotes, but its backticks are always in single quotes.
    let (before, _) = word.split_once('`')?;
    before.contains('\'').then_some(word)
}
