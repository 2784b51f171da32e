//! Checks the conventions for the whole workspace, and prints the sizes.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::Command,
};

use cargo_metadata::{Dependency, DependencyKind};
use dm_model::Argument;
use dm_tidy::{
    citations, code_map, commands, dependencies, folders, idioms, import_cycles, selection, sizes,
    stored_names, terms, tree, type_sizes, unused,
};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap()
}

fn metadata() -> cargo_metadata::Metadata {
    cargo_metadata::MetadataCommand::new()
        .manifest_path(root().join("Cargo.toml"))
        .no_deps()
        .other_options(["--offline".to_owned()])
        .exec()
        .unwrap()
}

/// The folder of each crate, with the folders of its `wanted` dependencies in the workspace.
fn crates(wanted: impl Fn(&Dependency) -> bool) -> unused::Crates {
    let metadata = metadata();
    let folder = |path: &Path| path.strip_prefix(&metadata.workspace_root).unwrap().to_owned();
    let crates = metadata.packages.iter().map(|package| {
        let uses = package.dependencies.iter().filter(|dep| wanted(dep));
        let uses = uses.filter_map(|dep| Some(folder(dep.path.as_ref()?.as_std_path())));
        (folder(package.manifest_path.parent().unwrap().as_std_path()), uses.collect())
    });

    crates.collect()
}

#[test]
fn folders_are_layers() {
    let found = folders::upward_imports(&crates(|dep| dep.kind != DependencyKind::Development));
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn names_follow_folders() {
    let metadata = metadata();
    let found = metadata.packages.iter().filter_map(|package| {
        let folder =
            package.manifest_path.parent().unwrap().strip_prefix(&metadata.workspace_root).unwrap();
        folders::wrong_name(folder.as_str(), &package.name)
    });
    let found: Vec<_> = found.collect();
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn crates_depend_downwards_only() {
    let packages = metadata().packages;
    let graph: dependencies::Graph = packages
        .iter()
        .map(|package| {
            let uses = package
                .dependencies
                .iter()
                .filter(|dep| dep.kind != DependencyKind::Development)
                .map(|dep| dep.name.clone())
                .collect();
            (package.name.to_string(), uses)
        })
        .collect();

    assert!(
        graph.len() >= dependencies::CRATE_RULES.len(),
        "the workspace has lost crates: {:?}",
        graph.keys()
    );

    let of_worker =
        packages.iter().filter(|package| package.manifest_path.starts_with(root().join("worker")));
    let worker_crates: BTreeSet<String> =
        of_worker.map(|package| package.name.to_string()).collect();
    assert!(worker_crates.contains("dm-worker"), "{worker_crates:?}");

    let found =
        [dependencies::violations(&graph), dependencies::worker_links(&graph, &worker_crates)]
            .concat();
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn files_keep_the_rules() {
    let sources = tree::sources(&root()).unwrap();
    assert!(sources.len() > 50, "only {} files found", sources.len());
    let found = tree::violations(&sources);
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn the_rust_is_ordinary() {
    let found = idioms::violations(&tree::sources(&root()).unwrap());
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn commands_are_built_with_quoting() {
    let found = commands::violations(&tree::sources(&root()).unwrap());
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn a_shell_reads_any_name_in_any_command_as_text() {
    let templates = commands::templates(&tree::sources(&root()).unwrap());
    assert!(templates.len() > 50, "only {} commands were found", templates.len());

    for name in [
        "shop $(echo x)",
        "`echo x`; echo y",
        "it's \"$HOME\" \\",
        "* ~ !x #y & |",
        "a\necho x\n",
        "\x1b[2J\r\u{9b}%s ä",
        "",
    ] {
        let mut script = String::new();
        let mut expected = String::new();
        for template in &templates {
            // The operator replaces placeholders such as `<task>`.
            let template = template.replace(['<', '>'], "");
            script += &format!("printf '[%s]' {}; echo\n", template.replace("{}", &name.quoted()));
            expected.extend(template.split(' ').map(|it| format!("[{}]", it.replace("{}", name))));
            expected.push('\n');
        }

        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{name:?}");
    }
}

#[test]
fn released_types_keep_their_serialized_names() {
    let mut lists = tree::files(&root().join("tests/releases"), &["txt"]).unwrap();
    lists.retain(|list| list.path.ends_with("names.txt"));
    assert!(!lists.is_empty());

    let frozen: String = lists.into_iter().map(|list| list.text).collect();
    let found = stored_names::violations(&frozen, &tree::sources(&root()).unwrap());
    assert!(
        found.is_empty(),
        "\n{}\nUse #[serde(rename)] or #[serde(default)]; see docs/development/contributing.md.",
        found.join("\n")
    );
}

#[test]
fn modules_do_not_use_each_other_in_cycles() {
    let found = import_cycles::violations(&tree::sources(&root()).unwrap());
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn cited_pages_and_rules_exist() {
    let pages = tree::files(&root(), &["md"]).unwrap();
    let citing = tree::files(&root(), &["md", "rs", "toml", "proto", "yaml", "sh"]).unwrap();

    // The unit tests of the checkers cite pages that do not exist.
    let is_checker =
        |path: &Path| path.starts_with("tests/tidy") || path.ends_with("tests/manual/src/book.rs");
    let citing: Vec<_> = citing.into_iter().filter(|source| !is_checker(&source.path)).collect();
    let found = citations::violations(&pages, &citing);
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn the_code_map_lists_the_crates() {
    let map = std::fs::read_to_string(root().join("docs/development/code-map.md")).unwrap();
    let metadata = metadata();
    let folders = metadata.packages.iter().map(|package| package.manifest_path.parent().unwrap());
    let folders = folders
        .map(|folder| folder.strip_prefix(&metadata.workspace_root).unwrap().as_str())
        .collect();
    let found = code_map::violations(&map, &folders);
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn a_term_is_defined_once() {
    let glossary = std::fs::read_to_string(root().join("docs/reference/glossary.md")).unwrap();
    let found = terms::violations(&glossary, &tree::sources(&root()).unwrap());
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn types_and_folders_stay_small() {
    let sources = tree::sources(&root()).unwrap();
    let found = type_sizes::violations(&sources);
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn public_items_are_used() {
    let found = unused::violations(&tree::sources(&root()).unwrap(), &crates(|_| true));
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn ci_selects_or_excludes_every_test_module() {
    let packages = metadata().packages;
    let programs = packages.iter().flat_map(|package| &package.targets).filter(|it| it.is_test());
    let modules = programs
        .flat_map(|program| selection::modules(&program.name, program.src_path.as_ref()).unwrap())
        .collect();

    let lines = std::fs::read_to_string(root().join(".ci/selection")).unwrap();
    let found = selection::violations(&lines, &modules);
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn make_describes_every_target() {
    let output = Command::new("make").current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(String::from_utf8_lossy(&output.stdout).contains("Start\n  demo "));
}

#[test]
fn setup_harms_nothing() {
    let output = Command::new(root().join("tests/deploy/setup.sh")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_release_requires_the_advisory_check() {
    let output = Command::new(root().join("tests/deploy/advisories.sh")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn sizes_are_shown() {
    let sizes = sizes::measure(&tree::sources(&root()).unwrap());
    println!("{sizes}");
    assert!(!sizes.fn_lines.is_empty());
}
