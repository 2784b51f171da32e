//! No message, alert or page advises a configuration key that DM ignores.

use std::collections::BTreeSet;

use anyhow::Result;
use dm_tidy::tree::Source;
use proc_macro2::TokenTree;

use crate::tokens;

/// These name such keys to say that they are ignored or invalid, or to describe the original DM.
const EXEMPT: [&str; 8] = [
    "core/config/src/task/no_effect.rs",
    "docs/adr",
    "docs/reference/bench.md",
    "docs/reference/error-codes.md",
    "docs/reference/original-dm.md",
    "docs/reference/settings.md",
    "docs/reference/source-file.md",
    "docs/reference/task-file.md",
];

/// The keys that have an effect in no section of `reference`, the output of
/// [`keys::render`](crate::keys::render).
pub fn ignored_keys(reference: &str) -> BTreeSet<&str> {
    let keys = |is_ignored: bool| -> BTreeSet<&str> {
        let rows = reference.lines().filter(|row| row.contains("| Ignored") == is_ignored);
        rows.filter_map(|row| row.strip_prefix("| `")?.split('`').next()).collect()
    };

    &keys(true) - &keys(false)
}

/// Each mention of an `ignored` key in a string literal of the product, or in another kind of file.
///
/// # Errors
/// A Rust file cannot be read as tokens.
pub fn violations(files: &[Source], ignored: &BTreeSet<&str>) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for file in files {
        if file.is_test() || EXEMPT.iter().any(|path| file.path.starts_with(path)) {
            continue;
        }

        for key in ignored.iter().filter(|key| file.text.contains(**key)) {
            for text in texts(file)?.iter().filter(|text| advises(text, key)) {
                found.push(format!("{}: `{key}` is ignored: {text}", file.path.display()));
            }
        }
    }

    Ok(found)
}

fn texts(file: &Source) -> Result<Vec<String>> {
    if file.path.extension().is_none_or(|extension| extension != "rs") {
        return Ok(file.text.lines().map(str::to_owned).collect());
    }

    let is_comment = |group: &tokens::Group| {
        let first = group.tokens.first();
        matches!(first, Some(TokenTree::Ident(name)) if name == "doc")
    };
    let string = |token| match token {
        TokenTree::Literal(literal) => tokens::string(&literal.to_string()),
        TokenTree::Group(_) | TokenTree::Ident(_) | TokenTree::Punct(_) => None,
    };

    let groups = tokens::File::parse(file)?.groups.into_iter().filter(|group| !is_comment(group));
    Ok(groups.flat_map(|group| group.tokens).filter_map(string).collect())
}

/// An error may report an invalid value of the key, and ask for its removal.
fn advises(text: &str, key: &str) -> bool {
    let allowed =
        [format!("remove `{key}`"), format!("empty `{key}`"), format!("`{key}` `{{text}}` is not")];
    let mentions = [format!("`{key}`"), format!("`{key}:"), format!("`{key} =")];
    let verbs = ["set", "raise", "lower", "enable"];

    let text = allowed.iter().fold(text.to_lowercase(), |text, phrase| text.replace(phrase, ""));
    mentions.iter().any(|mention| text.contains(mention))
        || verbs.iter().any(|verb| text.contains(&format!("{verb} {key}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_is_found_in_literals_alerts_and_pages() {
        for (path, text, n_found) in [
            ("a.rs", r#"fn a() { advise("Set `compact: true` and raise `batch`."); }"#, 1),
            ("a.rs", "/// Like `compact`.\nconst A: &str = \"Please remove `compact`.\";", 0),
            ("alerts.yml", "description: Enable compact in the task.", 1),
            ("README.md", "| `hot-rows` | Set `compact`, raise `batch` |", 1),
        ] {
            let files = [Source { path: path.into(), text: text.to_owned() }];
            assert_eq!(violations(&files, &["compact"].into()).unwrap().len(), n_found, "{text}");
        }
    }
}
