//! Checker 13: every relay log file is a prefix of the source's binlog file, and replication reads
//! the relay log.
//!
//! A subtask falls back to the source if the relay log is damaged, so the checkers of rows would
//! not notice.

use std::collections::BTreeMap;

use super::Finding;

/// The end of MariaDB's format description event, whose flags and timestamp the source changes when
/// it sends it.
const HEADER_BYTES: usize = 256;

/// What the samples of a relay log showed.
#[derive(Debug, Clone, Default)]
pub struct Observed {
    /// Samples in which the subtask read the relay log.
    pub n_local: usize,
    /// Samples in which it read the source.
    pub n_remote: usize,
    compared_bytes: BTreeMap<String, usize>,
    /// The first wrong offset of each damaged file.
    damaged: BTreeMap<String, usize>,
}

impl Observed {
    /// Compares a relay log file with the source's file, which must have been read later.
    pub fn compare(&mut self, name: &str, copy: &[u8], original: &[u8]) {
        // The relay log closes a file that a crash of the source has ended.
        let copy = match copy.split_at_checked(original.len()) {
            Some((events, rest)) if is_artificial_rotate(rest) => events,
            _ => copy,
        };
        let Some(events) = copy.get(HEADER_BYTES..) else { return };

        self.compared_bytes.insert(name.to_owned(), events.len());
        if original.get(HEADER_BYTES..copy.len()) != Some(events) {
            let offset = (HEADER_BYTES..copy.len()).find(|&at| copy.get(at) != original.get(at));
            self.damaged.insert(name.to_owned(), offset.unwrap_or_default());
        }
    }
}

/// Whether the bytes are exactly one such event.
fn is_artificial_rotate(bytes: &[u8]) -> bool {
    const ROTATE: u8 = 4;
    const ARTIFICIAL: u8 = 0x20;

    let Some(header) = bytes.first_chunk::<19>() else { return false };
    let event_type = header[4];
    let size = &header[9..13];
    let flags = header[17];

    event_type == ROTATE
        && flags & ARTIFICIAL != 0
        && u32::try_from(bytes.len()).is_ok_and(|n| size == n.to_le_bytes())
}

/// Passes if no file differed, and the subtask read the relay log more often than the source.
pub fn check(observed: &Observed) -> Finding {
    let Observed { n_local, n_remote, compared_bytes, damaged } = observed;
    let n_bytes: usize = compared_bytes.values().sum();
    let looked_at = format!(
        "{n_bytes} bytes of {} files; read by the subtask in {n_local} of {} samples",
        compared_bytes.len(),
        n_local + n_remote
    );

    let violations = damaged
        .iter()
        .map(|(name, offset)| format!("{name} differs from the source at offset {offset}"));
    let n_seen = if n_local > n_remote { n_bytes } else { 0 };
    Finding::new("13 relay log: equals the binlog", n_seen, looked_at, violations.collect())
}

#[cfg(test)]
mod tests {
    use super::{super::CheckOutcome, *};

    #[test]
    fn only_a_prefix_that_is_read_passes() {
        let verdict = |copy: &[u8], n_local| {
            let mut observed = Observed { n_local, n_remote: 1, ..Observed::default() };
            observed.compare("bin.1", copy, &[7; 400]);
            check(&observed).verdict
        };
        assert_eq!(verdict(&[7; 300], 2), CheckOutcome::Pass);
        assert_eq!(verdict(&[8; 300], 2), CheckOutcome::Fail);
        assert_eq!(verdict(&[7; 401], 2), CheckOutcome::Fail);
        assert_eq!(verdict(&[7; 300], 1), CheckOutcome::Unknown);

        let rotate = [0, 0, 0, 0, 4, 0, 0, 0, 0, 19, 0, 0, 0, 0, 0, 0, 0, 0x20, 0];
        assert_eq!(verdict(&[&[7; 400][..], &rotate].concat(), 2), CheckOutcome::Pass);
        assert_eq!(verdict(&[&[7; 300][..], &rotate].concat(), 2), CheckOutcome::Fail);
        assert_eq!(verdict(&[], 2), CheckOutcome::Unknown);
    }
}
