//! What no source file may contain. It searches the text, so it does not understand macros.

use std::{
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
};

/// A text file of the project, relative to its root.
#[derive(Debug, Clone)]
pub struct Source {
    pub path: PathBuf,
    pub text: String,
}

impl Source {
    /// Files under `tests/`, `benches/`, `jepsen/`, `bench/`, `demo/`, or named `tests.rs`.
    pub fn is_test(&self) -> bool {
        let text = self.path.to_string_lossy();
        text.starts_with("tests/")
            || text.starts_with("jepsen/")
            || text.starts_with("bench/")
            || text.starts_with("demo/")
            || text.contains("/tests/")
            || text.contains("/benches/")
            || text.ends_with("/tests.rs")
    }

    /// The lines with their indexes. A wrapped comment or string literal counts as one line.
    pub(crate) fn unwrapped_lines(&self) -> Vec<(usize, String)> {
        let mut lines: Vec<(usize, String)> = Vec::new();

        for (idx, line) in self.text.lines().map(str::trim_ascii_start).enumerate() {
            match lines.last_mut() {
                Some((_, last)) if last.starts_with("//") && line.starts_with("//") => {
                    last.push(' ');
                    last.push_str(line.trim_start_matches(['/', '!', ' ']));
                }
                Some((_, last)) if last.ends_with('\\') => {
                    last.pop();
                    last.push_str(line);
                }
                _ => lines.push((idx, line.to_owned())),
            }
        }

        lines
    }
}

/// All Rust files below a folder, sorted; `target`, dot folders and other people's crates
/// (`vendor`) are left out.
///
/// # Errors
/// A folder or file cannot be read.
pub fn sources(root: &Path) -> io::Result<Vec<Source>> {
    files(root, &["rs"])
}

/// All files below a folder whose names end so, sorted; `target` and dot folders are left out.
///
/// # Errors
/// A folder or file cannot be read.
pub fn files(root: &Path, extensions: &[&str]) -> io::Result<Vec<Source>> {
    let mut found = Vec::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if path.is_dir() {
                // Cargo marks its build folders with this file. A module may be named `target`,
                // too.
                if !path.join("CACHEDIR.TAG").exists() && name != "vendor" && !name.starts_with('.')
                {
                    folders.push(path);
                }
            } else if path
                .extension()
                .is_some_and(|found| extensions.iter().any(|wanted| found == *wanted))
            {
                let text = fs::read_to_string(&path)?;
                let path = path.strip_prefix(root).unwrap_or(&path).to_owned();
                found.push(Source { path, text });
            }
        }
    }

    found.sort_by(|a, b| a.path.cmp(&b.path));

    Ok(found)
}

/// Names that say nothing about what is inside.
const EMPTY_NAMES: [&str; 7] = ["utils", "util", "helpers", "helper", "common", "misc", "manager"];

/// Code that requests a binlog stream or a consistent snapshot, in lower case.
const OPENS_SOURCE: [&str; 3] =
    ["get_binlog_stream", "with consistent snapshot", "with_consistent_snapshot"];

fn opens_source(code: &str) -> bool {
    let code = code.to_ascii_lowercase();
    // `Connector::replica` takes an argument, unlike the getters of that name.
    code.replace(".replica()", "").contains(".replica(")
        || OPENS_SOURCE.iter().any(|text| code.contains(*text))
}

/// rustfmt has the same limit, but does not enforce it in comments, literals and macros.
const MAX_COLUMNS: usize = 100;

/// The indexes of the lines that are too long. Lines with a part of a raw string are exempt,
/// because a raw string, such as a snapshot, cannot be wrapped without changing its value.
fn long_lines(text: &str) -> Vec<usize> {
    let mut found = Vec::new();
    let mut start = 0;

    for (idx, line) in text.split_inclusive('\n').enumerate() {
        let end = start + line.len();
        if line.trim_end().chars().count() > MAX_COLUMNS
            && !raw_strings(text).any(|raw| raw.start < end && start < raw.end)
        {
            found.push(idx);
        }
        start = end;
    }

    found
}

/// The byte ranges of all that looks like a raw string.
fn raw_strings(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices('"').filter_map(move |(quote, _)| {
        let prefix = text[..quote].trim_end_matches('#');
        let before = prefix.strip_suffix("br").or_else(|| prefix.strip_suffix('r'))?;
        if !before.ends_with([' ', '\n', '(', '[', '&']) {
            return None;
        }

        let closing = format!("\"{}", &text[prefix.len()..quote]);
        let n_bytes = text[quote + 1..].find(&closing)?;

        Some(quote..quote + 1 + n_bytes + closing.len())
    })
}

/// Every breach of a file rule, as a sentence.
pub fn violations(sources: &[Source]) -> Vec<String> {
    let mut found = Vec::new();
    for source in sources {
        let path = source.path.display();
        let stem = source.path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        if stem == "mod" {
            found.push(format!("{path}: name the file after the module, never mod.rs"));
        }
        if EMPTY_NAMES.contains(&stem.as_str()) {
            found.push(format!("{path}: `{stem}` says nothing about what the file holds"));
        }

        let first = source.text.lines().find(|line| !line.trim().is_empty()).unwrap_or_default();
        let says = first.starts_with("//!") || first.starts_with("#![");

        // a `tests.rs` is told by the file whose tests it holds
        if !says && stem != "tests" {
            found.push(format!(
                "{path}: a file opens with `//!`: what it owns, what it never does, how it fails"
            ));
        }

        for idx in long_lines(&source.text) {
            found.push(format!("{path}:{}: wrap the line at {MAX_COLUMNS} columns", idx + 1));
        }

        // this crate has to spell what it forbids
        if source.path.starts_with("tests/tidy") {
            continue;
        }

        let must_use_feed =
            source.path.starts_with("worker") && !source.path.starts_with("worker/source/feed");
        for (i, line) in source.unwrapped_lines() {
            let code = line.split("//").next().unwrap_or_default();
            if must_use_feed && opens_source(code) {
                found.push(format!(
                    "{path}:{}: only dm-feed opens a binlog stream or a read view",
                    i + 1
                ));
            }

            for forbidden in ["todo!(", "unimplemented!(", "#[ignore]", "dbg!("] {
                if code.contains(forbidden) {
                    found.push(format!("{path}:{}: `{forbidden}` must not be committed", i + 1));
                }
            }
        }
    }

    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_raw_strings_may_exceed_the_line_limit() {
        let full = "ä".repeat(MAX_COLUMNS);

        assert_eq!(long_lines(&format!("{full}\n{full}a\n")), [1]);
        assert_eq!(long_lines(&format!("f(\"user\", \"{full}\")")), [0]);
        assert_eq!(long_lines(&format!("f(r\"{full}\")\n// {full}")), [1]);
        assert_eq!(long_lines(&format!("f(r#\"\"\n{full}a\n\"#)\n// {full}")), [3]);
    }

    #[test]
    fn only_the_feed_opens_a_source() {
        let n_found = |path: &str, code: &str| {
            violations(&[Source { path: path.into(), text: format!("//! A.\n{code}") }]).len()
        };

        for code in ["source.replica(LIMIT)", "START TRANSACTION WITH \\\n  CONSISTENT SNAPSHOT"] {
            assert_eq!(n_found("worker/validator/src/a.rs", code), 1);
            assert_eq!(n_found("worker/source/feed/src/a.rs", code), 0);
        }
        assert_eq!(n_found("worker/src/a.rs", "measure.replica()"), 0);
    }
}
