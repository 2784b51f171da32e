//! Checker 11: none of our processes panicked or reported lost data.
//!
//! It does no I/O: it gets the texts of the logs.

use super::Finding;

const NAME: &str = "11 logs";
const WORDS: [&str; 5] = ["panicked", "stack backtrace", "[FATAL]", "DATA_LOSS", "invariant:"];

/// `logs`: the name and the text of each log.
pub fn check<'a>(logs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Finding {
    let mut n_logs = 0;
    let mut n_lines = 0;
    let mut violations = Vec::new();

    for (name, text) in logs {
        n_logs += 1;
        for line in text.lines() {
            n_lines += 1;
            if WORDS.iter().any(|word| line.contains(word)) {
                violations.push(format!("{name}: {}", line.chars().take(400).collect::<String>()));
            }
        }
    }

    Finding::new(NAME, n_lines, format!("{n_lines} lines of {n_logs} processes"), violations)
}

#[cfg(test)]
mod tests {
    use super::super::CheckOutcome;
    use super::*;

    #[test]
    fn a_panic_is_found() {
        assert_eq!(check([("m1", "[INFO] all is well")]).verdict, CheckOutcome::Pass);
        assert_eq!(
            check([("m1", "[INFO] well\nthread 'main' panicked at src/x.rs:1")]).verdict,
            CheckOutcome::Fail
        );
        assert_eq!(check([("m1", "")]).verdict, CheckOutcome::Unknown);
    }
}
