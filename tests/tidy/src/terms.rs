//! Checks that a term is defined once: in the glossary, or in the header of one file. A header
//! marks the term that it defines with single asterisks. The check cannot see a definition without
//! them.

use std::{collections::BTreeMap, sync::LazyLock};

use regex::Regex;

use crate::tree::Source;

static MARKED: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"[ (]\*([A-Za-z][A-Za-z' -]*[A-Za-z])\*").expect("invariant: a valid pattern")
});

/// Every repeated definition, as a sentence. `glossary` is the text of that page.
pub fn violations(glossary: &str, sources: &[Source]) -> Vec<String> {
    let first_cells =
        glossary.lines().filter_map(|line| line.strip_prefix("| ")?.split('|').next());
    let entries = first_cells.filter(|cell| *cell != "Word ").flat_map(|cell| cell.split(','));

    let mut defined_in = BTreeMap::new();
    for term in entries.map(normalize).chain(marked_terms(glossary)) {
        defined_in.insert(term, "the glossary".to_owned());
    }

    let mut found = Vec::new();
    for source in sources {
        let path = source.path.display().to_string();
        let header: String =
            source.text.lines().filter_map(|line| line.strip_prefix("//!")).collect();

        for term in marked_terms(&header) {
            let first = defined_in.entry(term.clone()).or_insert_with(|| path.clone());
            if *first != path {
                found.push(format!("{path}: `{term}` is already defined in {first}"));
            }
        }
    }

    found
}

fn marked_terms(text: &str) -> Vec<String> {
    MARKED.captures_iter(text).map(|captures| normalize(&captures[1])).collect()
}

/// The same string for a term at the start of a sentence, and for its regular plural.
fn normalize(term: &str) -> String {
    let term = term.trim().to_lowercase();
    match term.strip_suffix('s') {
        Some(singular) if !singular.ends_with('s') => singular.to_owned(),
        _ => term,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_definition_is_named() {
        let glossary = "| Word | Meaning |\n| lap, pass | it has *stages* |";
        let sources = [
            ("a.rs", "//! A *dry\n//! run* and a *word*.\n/// A *lap*."),
            ("b.rs", "//! *Dry runs* have a *pass* and a *stage*, but no **lap**."),
        ];
        let sources = sources.map(|(path, text)| Source { path: path.into(), text: text.into() });

        assert_eq!(
            violations(glossary, &sources),
            [
                "b.rs: `dry run` is already defined in a.rs",
                "b.rs: `pass` is already defined in the glossary",
                "b.rs: `stage` is already defined in the glossary"
            ]
        );
    }
}
