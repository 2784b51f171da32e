//! Lists the pages of the manual, and the scripts that they link to, for the console.

use std::{env, error::Error, fs, path::Path};

fn main() -> Result<(), Box<dyn Error>> {
    // During development, an edit of one page must not rebuild the master.
    let watched = if env::var("PROFILE")? == "release" { "../docs" } else { "../docs/SUMMARY.md" };
    println!("cargo::rerun-if-changed={watched}");

    let docs = Path::new("../docs");
    let mut pages = Vec::new();
    let mut paths = vec![docs.to_owned()];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            for entry in fs::read_dir(path)? {
                paths.push(entry?.path());
            }
        } else if path.extension().is_some_and(|it| it == "md" || it == "sh") {
            pages
                .push((path.strip_prefix(docs)?.display().to_string(), fs::read_to_string(&path)?));
        }
    }

    pages.sort();

    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("manual.rs"), format!("&{pages:?}"))?)
}
