//! What a crate's folder decides: its name, and the layer from which it may import (ADR 90).

use crate::unused::Crates;

/// The top-level folders of the product, from the lowest layer. Folders of one layer do not use
/// each other.
const LAYERS: [&[&str]; 5] =
    [&["core"], &["proto"], &["proxy"], &["cutover"], &["master", "worker", "ctl"]];

/// A sentence, unless `name` is `dm-` and the last components of `folder`. dmctl has the name of
/// the original's program.
pub fn wrong_name(folder: &str, name: &str) -> Option<String> {
    let components: Vec<&str> = folder.split('/').collect();
    let names: Vec<_> =
        (0..components.len()).map(|idx| format!("dm-{}", components[idx..].join("-"))).collect();
    let fits = names.iter().any(|it| it == name) || (folder, name) == ("ctl", "dmctl");
    (!fits).then(|| format!("{folder}: the crate is named {name}, not {}", names.join(" or ")))
}

/// Every import from another top-level folder that is not in a lower layer, as a sentence. Tests
/// and tools are in no layer, and may import anything.
pub fn upward_imports(crates: &Crates) -> Vec<String> {
    let mut found = Vec::new();
    for (folder, uses) in crates {
        let Some(layer) =
            LAYERS.iter().position(|tops| tops.iter().any(|top| folder.starts_with(top)))
        else {
            continue;
        };

        for used in uses {
            let is_beside = used.components().next() == folder.components().next();
            let is_below =
                LAYERS[..layer].iter().copied().flatten().any(|top| used.starts_with(top));
            if !is_beside && !is_below {
                found.push(format!(
                    "{} uses {}, which is not in a lower layer",
                    folder.display(),
                    used.display()
                ));
            }
        }
    }

    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_the_end_of_the_folder() {
        assert_eq!(wrong_name("worker/copy/plan", "dm-copy-plan"), None);
        assert_eq!(wrong_name("worker/syncer", "dm-syncer"), None);
        assert_eq!(
            wrong_name("copy/run", "dm-copy").as_deref(),
            Some("copy/run: the crate is named dm-copy, not dm-copy-run or dm-run")
        );
    }

    #[test]
    fn imports_run_downwards() {
        let n_found = |folder: &str, used: &str| {
            upward_imports(&Crates::from([(folder.into(), [used.into()].into())])).len()
        };

        for (folder, used) in
            [("master/state", "cutover/machine"), ("core/a", "core/b"), ("tests", "master")]
        {
            assert_eq!(n_found(folder, used), 0, "{folder} uses {used}");
        }

        for (folder, used) in
            [("core/a", "cutover/rules"), ("cutover", "master/state"), ("ctl", "worker/copy")]
        {
            assert_eq!(n_found(folder, used), 1, "{folder} uses {used}");
        }
    }
}
