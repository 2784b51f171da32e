//! Keeps the most recent log lines in memory, for support bundles. A process that logs to standard
//! error has no file to read them from.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// About 5,000 lines.
const MAX_BYTES: usize = 1 << 20;
/// One large DDL statement must not displace all other lines.
const MAX_LINE_CHARS: usize = 8192;

static LINES: Mutex<Lines> = Mutex::new(Lines { lines: VecDeque::new(), n_bytes: 0 });

/// The last MiB that this process has logged at level INFO and above, in the text format and oldest
/// first.
pub fn recent() -> String {
    LINES.lock().lines.iter().map(AsRef::<str>::as_ref).collect()
}

pub(super) fn record(line: &str) {
    LINES.lock().push(line);
}

#[derive(Default)]
struct Lines {
    lines: VecDeque<Box<str>>,
    n_bytes: usize,
}

impl Lines {
    fn push(&mut self, line: &str) {
        let line = format!("{:.MAX_LINE_CHARS$}\n", line.trim_end());
        self.n_bytes += line.len();
        self.lines.push_back(line.into());

        while self.n_bytes > MAX_BYTES
            && let Some(oldest) = self.lines.pop_front()
        {
            self.n_bytes -= oldest.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_are_truncated_and_the_oldest_are_dropped() {
        let mut recent = Lines::default();
        (100..200).for_each(|n| recent.push(&format!("{n} {}\n", "é".repeat(20_000))));
        assert_eq!(recent.lines.len(), 64);
        assert!(recent.lines[63].starts_with("199 ") && recent.lines[63].ends_with("é\n"));
    }
}
