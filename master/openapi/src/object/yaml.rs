//! Writes JSON as block-style YAML. Strings are always quoted and on one line, which
//! `dm_config::redact` relies on.

use serde_json::Value;

use crate::schema::entries;

/// The text of a configuration file. Keys that are null or have an empty list or mapping are left
/// out.
pub(super) fn render(mapping: &Value) -> String {
    lines(mapping).into_iter().map(|line| line + "\n").collect()
}

fn lines(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::Bool(_) | Value::Number(_) => vec![value.to_string()],
        Value::String(text) => vec![quoted(text)],
        Value::Array(elements) => {
            let indent = |(index, line)| format!("{} {line}", if index == 0 { '-' } else { ' ' });
            elements
                .iter()
                .flat_map(|element| lines(element).into_iter().enumerate().map(indent))
                .collect()
        }
        Value::Object(_) => entries(value).flat_map(|(key, value)| entry(key, value)).collect(),
    }
}

fn entry(key: &str, value: &Value) -> Vec<String> {
    let is_plain =
        !key.is_empty() && key.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
    let key = if is_plain { key.to_owned() } else { quoted(key) };

    match lines(value).as_slice() {
        [] => Vec::new(),
        [scalar] if !value.is_object() && !value.is_array() => vec![format!("{key}: {scalar}")],
        block => [format!("{key}:")]
            .into_iter()
            .chain(block.iter().map(|line| format!("  {line}")))
            .collect(),
    }
}

fn quoted(text: &str) -> String {
    let escape = |character: char| match character {
        '"' | '\\' => format!("\\{character}"),
        '\0'..='\x1f'
        | '\x7f'..='\u{9f}'
        | '\u{2028}'
        | '\u{2029}'
        | '\u{feff}'
        | '\u{fffe}'
        | '\u{ffff}' => {
            format!("\\u{:04x}", u32::from(character))
        }
        _ => character.to_string(),
    };

    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}
