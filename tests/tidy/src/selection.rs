//! Every module of an integration test has a line in `.ci/selection`, which describes the format.
//!
//! The check reads the sources, so that it needs no compiled tests. It cannot expand macros, and
//! assumes that any identifier in a macro outside of a function may be the name of a test.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use anyhow::{Context as _, Result, bail, ensure};
use syn::{Attribute, Expr, ExprLit, Item, Lit};

use crate::outline;

/// The files with tests, as `program::module`, and the names of their tests that are not ignored.
pub type Modules = BTreeMap<String, Vec<String>>;

/// The modules of the test program whose crate root is the file `root`.
///
/// # Errors
/// The file of a module cannot be read.
pub fn modules(program: &str, root: &Path) -> Result<Modules> {
    let mut modules = Modules::new();
    let mut files = vec![(program.to_owned(), root.to_owned())];

    while let Some((module, file)) = files.pop() {
        let text = fs::read_to_string(&file).with_context(|| format!("read {}", file.display()))?;
        let items = outline::parse(&text);
        let folder = if file == root { file.with_file_name("") } else { file.with_extension("") };

        for item in &items {
            if let Item::Mod(child) = item
                && child.content.is_none()
            {
                let name = &child.ident;
                let path = match child.attrs.iter().find_map(explicit_path) {
                    Some(path) => file.with_file_name(path),
                    None => folder.join(format!("{name}.rs")),
                };
                files.push((format!("{module}::{name}"), path));
            }
        }

        if items.iter().any(defines_tests) {
            modules.insert(module, items.iter().flat_map(test_names).collect());
        }
    }

    Ok(modules)
}

/// Every module without a line, and every line that is malformed or stale, as a sentence.
pub fn violations(selection: &str, modules: &Modules) -> Vec<String> {
    let mut found = Vec::new();
    let mut listed = BTreeSet::new();

    for (line, number) in selection.lines().zip(1..) {
        let (rule, reason) = line.split_once('#').unwrap_or((line, ""));
        let words: Vec<_> = rule.split_whitespace().collect();
        let Some((module, choice)) = words.split_first() else {
            continue;
        };

        if !listed.insert(*module) {
            found.push(format!(".ci/selection:{number}: {module} is listed twice"));
        } else if let Err(error) = check_line(modules, module, choice, reason) {
            found.push(format!(".ci/selection:{number}: {module} {error}"));
        }
    }

    for module in modules.keys().filter(|module| !listed.contains(module.as_str())) {
        found.push(format!(".ci/selection: add `{module} all`, or `{module} none # REASON`"));
    }

    found
}

fn check_line(modules: &Modules, module: &str, choice: &[&str], reason: &str) -> Result<()> {
    let names = modules.get(module).context("is not a module with tests")?;
    let (words, must_match) = match choice {
        ["none"] if reason.trim().is_empty() => bail!("is excluded without a reason"),
        ["none"] => return Ok(()),
        ["all"] => (&[][..], false),
        ["only", words @ ..] if !words.is_empty() => (words, true),
        ["except", words @ ..] if !words.is_empty() => (words, false),
        _ => bail!("needs `all`, `only WORD…`, `except WORD…` or `none`"),
    };

    for word in words {
        ensure!(names.iter().any(|name| name.contains(word)), "has no test that matches `{word}`");
    }

    let is_selected = |name: &String| words.iter().any(|word| name.contains(word)) == must_match;
    ensure!(names.iter().any(is_selected), "runs no test: write `none` and the reason");

    Ok(())
}

/// The value of `#[path = "…"]`.
fn explicit_path(attribute: &Attribute) -> Option<String> {
    match &attribute.meta.require_name_value().ok()?.value {
        Expr::Lit(ExprLit { lit: Lit::Str(path), .. }) if attribute.path().is_ident("path") => {
            Some(path.value())
        }
        _ => None,
    }
}

fn defines_tests(item: &Item) -> bool {
    match item {
        Item::Fn(function) => has_attribute(&function.attrs, "test"),
        Item::Mod(module) => module.content.iter().flat_map(|(_, items)| items).any(defines_tests),
        // Only `macro_rules!` has an identifier.
        Item::Macro(call) => call.ident.is_none(),
        _ => false,
    }
}

fn test_names(item: &Item) -> Vec<String> {
    match item {
        Item::Fn(function) if defines_tests(item) && !has_attribute(&function.attrs, "ignore") => {
            vec![function.sig.ident.to_string()]
        }
        Item::Mod(module) => {
            let names = module.content.iter().flat_map(|(_, items)| items).flat_map(test_names);
            names.map(|name| format!("{}::{name}", module.ident)).collect()
        }
        Item::Macro(call) => {
            let text = call.mac.tokens.to_string();
            let words = text.split(|it: char| !it.is_alphanumeric() && it != '_');
            words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
        }
        _ => Vec::new(),
    }
}

fn has_attribute(attributes: &[Attribute], name: &str) -> bool {
    attributes
        .iter()
        .filter_map(|attribute| attribute.path().segments.last())
        .any(|segment| segment.ident == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CODE: &str = r#"
        #[test] fn into_mariadb() {}
        mod large { #[tokio::test] async fn into_mysql() {} }
        #[test] #[ignore = "needs TiDB"] fn into_tidb() {}
        fn fixture() {}
    "#;

    fn check(code: &str, selection: &str) -> String {
        let names = outline::parse(code).iter().flat_map(test_names).collect();
        violations(selection, &Modules::from([("a::b".to_owned(), names)])).join("\n")
    }

    #[test]
    fn a_module_is_selected_or_excluded_with_a_reason() {
        for line in ["a::b all", "a::b only large::", "a::b except mysql", "a::b none # slow"] {
            assert_eq!(check(CODE, &format!("# A comment\n\n{line}")), "");
        }

        assert_eq!(check("on_pairs!(case: to_mysql = 1);", "a::b only to_mysql"), "");
    }

    #[test]
    fn missing_malformed_and_stale_lines_are_reported() {
        for (selection, expected) in [
            ("", "add `a::b all`"),
            ("a none # a parent does not exclude its children", "add `a::b all`"),
            ("a::b none # ", "without a reason"),
            ("a::b all\na::b all", ":2: a::b is listed twice"),
            ("a::b all\na::c none # slow", "a::c is not a module"),
            ("a::b except", "needs `all`"),
            ("a::b only mariadb tidb", "matches `tidb`"),
            ("a::b except fixture", "matches `fixture`"),
            ("a::b except into", "runs no test"),
        ] {
            let found = check(CODE, selection);
            assert!(found.contains(expected), "{selection}: {found}");
        }
    }
}
