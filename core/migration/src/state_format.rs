//! The format version of the state directory of `dmctl migrate`.
//!
//! It covers the names and contents of dmctl's own files there. The master's store in that
//! directory has a version of its own.

use dm_model::error::Report;

use crate::code::{NEWER_STATE, refusal};

/// Raise it whenever the previous release would misread the directory.
pub const VERSION: u32 = 1;

/// Checks the text of the file with the version. `None` means that the file does not exist, which
/// is the case in a new directory and in one of version 1 that an early build has written.
///
/// # Errors
/// The version is newer than [`VERSION`], or the text is not a version.
pub fn check(directory: &str, text: Option<&str>) -> Result<(), Report> {
    let Some(text) = text else { return Ok(()) };

    let found = match text.trim().parse::<u32>() {
        Ok(1..=VERSION) => return Ok(()),
        Ok(version) => format!("format {version}"),
        Err(_) => "an unknown format".to_owned(),
    };

    Err(refusal(
        NEWER_STATE,
        format!(
            "the state directory {directory} has {found}, and this dmctl reads format {VERSION}"
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_versions_are_opened() {
        for text in [None, Some("1"), Some("1\n"), Some("1\r\n")] {
            assert!(check("d", text).is_ok(), "{text:?}");
        }

        for (text, expected) in [
            ("2\n", "has format 2,"),
            ("0", "has format 0,"),
            ("", "has an unknown format"),
            ("1.1", "has an unknown format"),
            ("1\nlayout = 2", "has an unknown format"),
        ] {
            let report = check("d", Some(text)).unwrap_err();
            assert!(report.message.contains(expected), "{text:?}: {}", report.message);
        }
    }
}
