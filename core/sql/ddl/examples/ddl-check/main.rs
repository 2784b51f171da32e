//! Measures how much of a corpus of statements is read correctly:
//! `cargo run -p dm-ddl --example ddl-check -- FILE.jsonl`. [`entry::Entry`] describes a line of
//! the file.

#![allow(clippy::disallowed_methods, reason = "this tool reads a file; the library does not")]

mod entry;

use std::{collections::BTreeMap, process::ExitCode};

use entry::Entry;

fn main() -> ExitCode {
    let path = std::env::args().nth(1).ok_or_else(|| "usage: ddl-check FILE.jsonl".to_owned());
    let corpus = path.and_then(|path| {
        std::fs::read_to_string(&path).map_err(|error| format!("cannot read {path}: {error}"))
    });

    match corpus.and_then(|corpus| report(&corpus)) {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// The share of accepted statements in all, by dialect and by class, and the ids of the others.
fn report(corpus: &str) -> Result<String, String> {
    let mut groups: BTreeMap<String, Vec<bool>> = BTreeMap::new();
    let mut all = Vec::new();
    let mut refused = Vec::new();

    for (number, line) in (1..).zip(corpus.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let entry: Entry =
            serde_json::from_str(line).map_err(|error| format!("line {number}: {error}"))?;
        let checked = entry.check();
        all.push(checked.is_ok());

        for group in [format!("class {}", entry.class), format!("dialect {}", entry.dialect)] {
            groups.entry(group).or_default().push(checked.is_ok());
        }

        refused.extend(
            checked.err().map(|why| format!("failed {} [{}]: {why}", entry.id, entry.class)),
        );
    }

    if all.is_empty() {
        return Err("the file has no statements".to_owned());
    }

    let groups = groups.iter().map(|(name, results)| format!("  {name:<32} {}", share(results)));
    Ok(std::iter::once(share(&all)).chain(groups).chain(refused).collect::<Vec<_>>().join("\n"))
}

/// It is rounded down, so 100.0 % means all.
fn share(results: &[bool]) -> String {
    let n_accepted = results.iter().filter(|is_accepted| **is_accepted).count();
    let per_mille = n_accepted * 1000 / results.len();
    format!("accepted: {}.{} % ({n_accepted} of {})", per_mille / 10, per_mille % 10, results.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_statement_of_the_committed_corpus_is_accepted() {
        let report = report(include_str!("../../testdata/ddl.jsonl")).unwrap();
        assert!(report.starts_with("accepted: 100.0 %"), "{report}");
    }

    #[test]
    fn a_wrong_class_or_name_is_not_accepted() {
        let lines = [
            ("alter_drop_column", "t"),
            ("alter_drop_column", "u"),
            ("alter_add_column", "t"),
            ("drop_table", "t"),
        ];
        let lines = lines.map(|(class, table)| {
            serde_json::json!({
                "id": table,
                "class": class,
                "dialect": "both",
                "sql": "ALTER TABLE t DROP a",
                "tables": [[null, table]],
            })
            .to_string()
        });

        let text = report(&lines.join("\n")).unwrap();
        assert!(text.starts_with("accepted: 25.0 %") && text.contains("failed u "), "{text}");
        assert!(report("").is_err() && report("{").is_err());
    }
}
