//! The names of a binlog file's objects in a bucket, and the search among them.
//!
//! A segment `file/start-end` has the events between two offsets. A quiet source adds one every
//! five seconds, so a file can have 100,000, and a listing returns them in pages of 1,000. The
//! empty marker `file.end-size` beside the folder gives the size of a complete file. Earlier
//! releases write no markers, and ignore them.

/// The largest offset that the twelve digits of a name can hold.
pub(crate) const MAX_OFFSET: u64 = 999_999_999_999;
/// Without an upper bound, each guess is so many times further into the file.
const GROWTH: u64 = 16;

/// Ordered like the names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Segment {
    pub(crate) start: u64,
    pub(crate) end: u64,
}

impl Segment {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (start, end) = name.split_once('-')?;
        Some(Self { start: start.parse().ok()?, end: end.parse().ok()? })
    }

    pub(crate) fn path(self, file: &str) -> String {
        format!("{file}/{:012}-{:012}", self.start, self.end)
    }
}

/// A bisection for the page with the last segment that starts at or before an offset.
#[derive(Debug)]
pub(crate) struct PageSearch {
    offset: u64,
    /// Unless the segment was on a page already, it starts in `low..high`.
    low: u64,
    high: u64,
    guess: u64,
}

impl PageSearch {
    /// `known` is 0, or the start of a segment that is not after `offset`. It is tried first,
    /// because a reader usually needs the next segment.
    pub(crate) fn new(known: u64, offset: u64) -> Self {
        Self { offset, low: known, high: offset.saturating_add(1), guess: known }
    }

    /// The offset from which to list the next page. `None`: the search has ended.
    pub(crate) fn guess(&self) -> Option<u64> {
        (self.low < self.high).then_some(self.guess)
    }

    /// Takes the page of the guess. Only the file's last page has fewer than `page_len` segments.
    pub(crate) fn narrow(&mut self, page: &[Segment], page_len: usize) {
        let n_before = page.partition_point(|segment| segment.start <= self.offset);
        if n_before == 0 {
            self.high = self.guess;
        } else if n_before < page_len {
            self.high = self.low;
        } else {
            self.low = page[n_before - 1].start + 1;
        }

        self.guess = self.low.midpoint(self.high).min(self.low.saturating_mul(GROWTH));
    }
}

/// A name that sorts directly before those of the segments that start at or after `offset`.
pub(crate) fn name_before(offset: u64) -> String {
    format!("{offset:012}")
}

pub(crate) fn marker(file: &str, size_bytes: u64) -> String {
    format!("{file}.end-{size_bytes}")
}

/// The file's name and size.
pub(crate) fn parse_marker(name: &str) -> Option<(&str, u64)> {
    let (file, size_bytes) = name.rsplit_once(".end-")?;
    Some((file, size_bytes.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last segment up to `offset` that the search has seen, and the number of its pages.
    fn search(all: &[Segment], offset: u64, page_len: usize) -> (Option<Segment>, usize) {
        let mut search = PageSearch::new(0, offset);
        let mut found = None;
        let mut n_pages = 0;
        while let Some(from) = search.guess() {
            let rest = &all[all.partition_point(|segment| segment.start < from)..];
            let page = &rest[..rest.len().min(page_len)];
            found = found.max(page.iter().copied().rfind(|segment| segment.start <= offset));
            n_pages += 1;
            search.narrow(page, page_len);
        }

        (found, n_pages)
    }

    fn segments(n_segments: u64, offset_of: impl Fn(u64) -> u64) -> Vec<Segment> {
        let segment = |idx| Segment { start: offset_of(idx), end: offset_of(idx + 1) };
        (0..n_segments).map(segment).collect()
    }

    #[test]
    fn the_search_finds_what_a_complete_listing_finds() {
        for n_segments in 0..20 {
            let all = segments(n_segments, |idx| 4 + idx * idx);
            for offset in (0..400).chain([MAX_OFFSET]) {
                let expected = all.iter().copied().rfind(|segment| segment.start <= offset);
                assert_eq!(search(&all, offset, 3).0, expected, "{n_segments} {offset}");
            }
        }
    }

    #[test]
    fn the_end_of_100_000_segments_takes_few_pages() {
        let all = segments(100_000, |idx| 4 + idx * 700);
        let (found, n_pages) = search(&all, MAX_OFFSET, 1000);
        assert_eq!(found.as_ref(), all.last());
        assert!(n_pages <= 12, "{n_pages}");
    }
}
