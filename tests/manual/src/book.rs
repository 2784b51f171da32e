//! The structure of the book: its table of contents, and the links between its pages.
//!
//! Links are resolved as a browser resolves them. A page under `docs/` may not link to a file
//! outside that folder, because the built site does not contain it. Links to other sites are not
//! followed.

use std::{path::Path, sync::LazyLock};

use dm_tidy::{
    citations::{anchor, normal},
    tree::Source,
};
use regex::Regex;

/// A code span, which is skipped, or the file and anchor of a relative link.
static LINK: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"`[^`]*`|\]\(([^)#:]*)(?:#([^)]*))?\)").expect("invariant: it is constant")
});

/// Every link that leads nowhere, as a sentence. Paths are relative to the repository.
pub fn broken_links(pages: &[Source], exists: impl Fn(&Path) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for page in pages {
        for link in prose(page).flat_map(|line| LINK.captures_iter(line)) {
            let path = match link.get(1).map(|file| file.as_str()) {
                None => continue,
                Some("") => page.path.clone(),
                Some(file) => normal(&page.path.with_file_name(file)),
            };

            let is_valid = match (pages.iter().find(|target| target.path == path), link.get(2)) {
                (Some(target), Some(wanted)) => {
                    headings(target).any(|heading| anchor(heading) == wanted.as_str())
                }
                (Some(_), None) => true,
                (None, _) => exists(&path),
            };

            let is_in_book = path.starts_with("docs") && path.extension().is_some();
            if !is_valid || (page.path.starts_with("docs") && !is_in_book) {
                found.push(format!("{}: broken link {}", page.path.display(), &link[0][1..]));
            }
        }
    }

    found
}

/// A Markdown list of the ADRs, with `indent` before each item and `folder` before each file name.
pub fn decisions(pages: &[Source], indent: &str, folder: &str) -> String {
    let items = pages.iter().filter_map(|page| {
        let file =
            page.path.to_str()?.strip_prefix("docs/adr/").filter(|file| file.starts_with('0'))?;
        Some(format!("{indent}- [{}]({folder}{file})\n", headings(page).next()?))
    });
    items.collect()
}

fn headings(page: &Source) -> impl Iterator<Item = &str> {
    prose(page).filter_map(|line| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '))
}

/// The lines outside of code blocks.
fn prose(page: &Source) -> impl Iterator<Item = &str> {
    page.text.split("```").step_by(2).flat_map(str::lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn n_broken(text: &str) -> usize {
        let pages = [
            ("docs/a/a.md", text),
            ("docs/b.md", "# A `b`\n```\n# comment\n```"),
            ("README.md", ""),
        ];
        broken_links(
            &pages.map(|(path, text)| Source { path: path.into(), text: text.to_owned() }),
            |_| false,
        )
        .len()
    }

    #[test]
    fn links_need_their_file_and_anchor() {
        assert_eq!(
            n_broken("# Top\n[a](#top) [`b`](../b.md#a-b) [c](https://example.com) `[d](e)`"),
            0
        );
        for target in ["#top", "b.md", "../b.md#comment", "x.svg", "../../README.md"] {
            assert_eq!(n_broken(&format!("[`a`]({target})")), 1, "{target}");
        }
    }
}
