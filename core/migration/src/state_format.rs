//! The format version of the state directory of `dmctl migrate`.
//!
//! It covers the names and contents of dmctl's own files there. The master's store in that
//! directory has a version of its own.

use dm_model::error::Report;

use crate::code::{NEWER_STATE, refusal};

/// Raise it whenever the previous release would misread the directory.
pub const VERSION: u32 = 1;

/// Checks the `text` of the version's `file`. `None` means that the file does not exist, which is
/// the case in a new directory and in one of version 1 that an early build has written.
///
/// # Errors
/// The version is newer than [`VERSION`], or the text is not a version.
pub fn check(file: &str, text: Option<&str>) -> Result<(), Report> {
    let Some(text) = text else { return Ok(()) };

    match text.trim_start_matches('\u{feff}').trim().parse::<u32>() {
        Ok(1..=VERSION) => Ok(()),
        Ok(version) if version > VERSION => Err(refusal(
            NEWER_STATE,
            format!("the state directory has format {version}, and this dmctl reads {VERSION}"),
        )),
        Ok(_) | Err(_) => Err(refusal(NEWER_STATE, format!("{file} contains no format version"))
            .with_workaround(
                "Delete that file, and run the same command with the release that last ran this \
                 migration.",
            )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_versions_are_opened() {
        for text in [None, Some("1"), Some("1\n"), Some("\u{feff}1\r\n")] {
            assert!(check("d", text).is_ok(), "{text:?}");
        }

        for (text, expected) in [
            ("2\n", "has format 2,"),
            ("0", "contains no format version"),
            ("", "contains no format version"),
            ("1.1", "contains no format version"),
            ("1\nlayout = 2", "contains no format version"),
        ] {
            let report = check("d", Some(text)).unwrap_err();
            assert!(report.message.contains(expected), "{text:?}: {}", report.message);
        }
    }
}
