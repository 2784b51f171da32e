//! Checks that docs/code-map.md names every folder with Rust files, and that the folders and files in its tables exist.
//!
//! The first cell of a row names folders. A Rust file in the second cell must be in one of them.

use std::{collections::BTreeSet, path::Path};

use crate::tree::Source;

/// Every difference between the map and the repository, as a sentence. A folder with only a `tests.rs` needs no row.
pub fn violations(map: &str, sources: &[Source], exists: impl Fn(&Path) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    let mut missing: BTreeSet<&Path> = sources
        .iter()
        .filter(|source| !source.path.ends_with("tests.rs"))
        .filter_map(|source| source.path.parent())
        .collect();
    for (first, second) in map.lines().filter_map(|line| line.strip_prefix("| ")?.split_once(" | ")) {
        for folder in quoted(first) {
            missing.remove(Path::new(folder));
            if !exists(Path::new(folder)) {
                found.push(format!("the code map names `{folder}`, which does not exist"));
            }
        }
        for file in quoted(second).filter(|name| name.ends_with(".rs")) {
            if !quoted(first).any(|folder| exists(&Path::new(folder).join(file))) {
                found.push(format!("the code map names `{file}`, which is not in {first}"));
            }
        }
    }
    found.extend(missing.iter().map(|folder| format!("add `{}` to docs/code-map.md", folder.display())));
    found
}

/// The texts between backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(map: &str) -> Vec<String> {
        let sources = ["a/x.rs", "a/x/tests.rs"].map(|path| Source { path: path.into(), text: String::new() });
        violations(map, &sources, |path| sources.iter().any(|source| source.path.starts_with(path)))
    }

    #[test]
    fn a_complete_map_passes() {
        assert!(check("| `a` | `x.rs` reads `task.yaml`. |").is_empty());
    }

    #[test]
    fn each_difference_is_named() {
        assert_eq!(check(""), ["add `a` to docs/code-map.md"]);
        assert_eq!(check("| `a`, `b` | Text. |"), ["the code map names `b`, which does not exist"]);
        assert_eq!(check("| `a` | `y.rs` |"), ["the code map names `y.rs`, which is not in `a`"]);
    }
}
