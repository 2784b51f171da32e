//! TLS files that a source or task file names. They are on the user's machine, where no master can
//! read them, so dmctl sends their contents instead of their paths.
//!
//! This module finds the paths and writes the new text; dmctl reads the files. Paths in comments
//! are ignored. A path that is written in an unusual way is left as it is, and the masters report
//! what is wrong with it.

use std::{collections::BTreeMap, ops::Range};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::Deserialize;
use serde_json::Value;
use serde_saphyr::Spanned;

use crate::redact::{position_of_word, splice};

const KEYS: [&str; 3] = ["ssl-ca", "ssl-cert", "ssl-key"];

/// A file whose content the text needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFile {
    /// `ssl-ca`, `ssl-cert` or `ssl-key`.
    pub key: &'static str,
    pub path: String,
    /// The part of the text that the content replaces.
    byte_range: Range<usize>,
    /// Text that is written before the content.
    lead: String,
}

#[derive(Deserialize)]
#[serde(rename = "Holder", rename_all = "kebab-case")]
struct DbSections {
    from: Option<Db>,
    target_database: Option<Db>,
}

#[derive(Deserialize)]
struct Db {
    security: Option<Security>,
}

type Security = BTreeMap<String, Spanned<Value>>;

/// The files under `security` of `from` and `target-database`. One whose content is given beside
/// its path is not needed.
pub fn find(text: &str) -> Vec<TlsFile> {
    let Ok(sections) = crate::yaml::parse::<DbSections>(text) else {
        return Vec::new();
    };

    let dbs = [sections.from, sections.target_database].into_iter().flatten();
    let all = dbs
        .filter_map(|db| db.security)
        .flat_map(|security| KEYS.map(|key| needed(text, &security, key)));

    all.flatten().collect()
}

/// Plans the edit that turns `key: path` into `key-base64: contents`, or that fills an existing
/// empty `key-base64`. `None` if there is no path, the contents are already given, or the text to
/// replace cannot be located.
fn needed(text: &str, security: &Security, key: &'static str) -> Option<TlsFile> {
    let path = word(security.get(key)?).filter(|path| !path.value.is_empty())?;
    if security.get(&format!("{key}-bytes")).is_some_and(|bytes| !is_empty(&bytes.value)) {
        return None;
    }

    let content = format!("{key}-base64");
    let (byte_range, lead) = match security.get(&content) {
        // Files that the original DM exports have this key without a value
        Some(given) => (
            position_of_word(text, &word(given).filter(|given| given.value.is_empty())?)?,
            String::new(),
        ),
        None => {
            let value = position_of_word(text, &path)?;
            (start_of_key(text, value.start, key)?..value.end, format!("{content}: "))
        }
    };

    Some(TlsFile { key, path: path.value, byte_range, lead })
}

fn is_empty(bytes: &Value) -> bool {
    bytes.is_null()
        || bytes.as_str().is_some_and(str::is_empty)
        || bytes.as_array().is_some_and(Vec::is_empty)
}

/// The node with its position in the text, if it is a string.
fn word(node: &Spanned<Value>) -> Option<Spanned<String>> {
    let value = node.value.as_str()?.to_owned();
    Some(Spanned { value, referenced: node.referenced, defined: node.defined })
}

/// The byte offset of `key`, or of its opening quote, given the offset of its `value`. `None` if
/// there is more than a colon between the two.
fn start_of_key(text: &str, value: usize, key: &str) -> Option<usize> {
    let before = text[..value].trim_end().strip_suffix(':')?.trim_end();
    let quoted = before.strip_suffix(['"', '\'']);
    let start = quoted.unwrap_or(before).strip_suffix(key)?.len();
    Some(start - usize::from(quoted.is_some()))
}

/// The text with the files' contents in it, as base64.
pub fn inline(text: &str, contents: Vec<(TlsFile, Vec<u8>)>) -> String {
    let parts: BTreeMap<usize, (Range<usize>, String)> = contents
        .into_iter()
        .map(|(file, bytes)| {
            (
                file.byte_range.start,
                (file.byte_range, format!("{}\"{}\"", file.lead, STANDARD.encode(bytes))),
            )
        })
        .collect();
    splice(text, parts.into_values())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every file has its path as its content.
    fn inlined(text: &str) -> String {
        let contents =
            find(text).into_iter().map(|file| (file.clone(), file.path.into_bytes())).collect();
        inline(text, contents)
    }

    #[test]
    fn contents_take_the_place_of_paths_in_every_style() {
        for (text, expected) in [
            (
                "from:\n  security:\n    ssl-ca: \"/ca\" # mine\n    ssl-cert: \"\"\n    \
                 ssl-key: /key\n",
                "from:\n  security:\n    ssl-ca-base64: \"L2Nh\" # mine\n    ssl-cert: \"\"\n    \
                 ssl-key-base64: \"L2tleQ==\"\n",
            ),
            (
                "target-database: {security: {\"ssl-key\": '/key', 'ssl-ca' : /ca, x: 1}}",
                "target-database: {security: {ssl-key-base64: \"L2tleQ==\", \
                 ssl-ca-base64: \"L2Nh\", x: 1}}",
            ),
            (
                "from:\n  security:\n    ssl-ca:\n      /ca\n    ssl-ca-bytes: []\n",
                "from:\n  security:\n    ssl-ca-base64: \"L2Nh\"\n    ssl-ca-bytes: []\n",
            ),
            (
                "from: {security: {ssl-ca: /ca, ssl-ca-base64: \"\"}}",
                "from: {security: {ssl-ca: /ca, ssl-ca-base64: \"L2Nh\"}}",
            ),
        ] {
            assert_eq!(inlined(text), expected);
        }
    }

    #[test]
    fn nothing_else_names_a_file() {
        for text in [
            crate::source::SAMPLE,
            "from:\n  host: h\n  # security: {ssl-ca: /ca}\n  security:\n    # ssl-key: /key\n    \
             ssl-ca: ''\n",
            "name: 'ssl-ca: /ca'\nssl-ca: /ca\n",
            "from: {security: {ssl-ca: /ca, ssl-ca-bytes: [65], ssl-key: /key, \
             ssl-key-base64: S0VZ}}",
            "from: {security: {ssl-ca: /ca}\n",
            "from: {security: {ssl-ca: # where?\n /ca}}",
        ] {
            assert_eq!(find(text), [], "{text}");
        }
    }
}
