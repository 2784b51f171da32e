//! Checks that docs/development/code-map.md has a row for each crate of the workspace, and no
//! others.

use std::collections::BTreeSet;

/// Every difference between the map and `folders`, the crates' folders relative to the workspace,
/// as a sentence.
pub fn violations(map: &str, folders: &BTreeSet<&str>) -> Vec<String> {
    let listed: BTreeSet<&str> =
        map.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
    let missing = folders
        .difference(&listed)
        .map(|folder| format!("add `{folder}` to docs/development/code-map.md"));
    let extra = listed
        .difference(folders)
        .map(|folder| format!("the code map names `{folder}`, which is not a crate"));
    missing.chain(extra).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_difference_is_named() {
        assert_eq!(
            violations("| `a` | dm-a | Text |\n| `a/src` | | Text |", &BTreeSet::from(["a", "b"])),
            [
                "add `b` to docs/development/code-map.md",
                "the code map names `a/src`, which is not a crate"
            ]
        );
    }
}
