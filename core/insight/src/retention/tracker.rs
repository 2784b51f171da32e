//! Follows `SHOW BINARY LOGS` over time: when files are created, at what age they disappear, and
//! how fast they grow. From that it forecasts when the source will purge a file that a subtask
//! needs.
//!
//! Timestamps are seconds of the source's clock.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use dm_model::BinlogPosition;

use super::{
    DAY, HOUR, Settings,
    forecast::{Activity, Forecast, Limits},
};

/// A file that appears between two listings this close together is dated by the earlier one.
const MAX_LISTING_GAP_SECONDS: u64 = 120;

/// The binlog files of a source at one time.
#[derive(Debug, Clone)]
pub struct Listing {
    /// Identifies the server, which changes in a failover.
    pub server: String,
    pub at: u64,
    pub settings: Settings,
    /// The end of each file, oldest first.
    pub files: Vec<BinlogPosition>,
}

/// What the listings of one source have shown so far.
#[derive(Debug)]
pub struct Tracker {
    listing: Listing,
    created_at: BTreeMap<String, u64>,
    /// When files last disappeared under the current settings.
    purged_at: Option<u64>,
    /// Timestamps of the last hour, with the bytes written by then.
    written: VecDeque<(u64, u64)>,
}

impl Tracker {
    /// Begins with no knowledge of the past.
    pub fn new(listing: Listing) -> Self {
        Self {
            written: [(listing.at, 0)].into(),
            listing,
            created_at: BTreeMap::new(),
            purged_at: None,
        }
    }

    /// Takes the next listing. Another server, or one whose binlog was reset, starts over.
    pub fn observe(&mut self, next: Listing) {
        let last = &self.listing;
        let is_continued =
            |end: &BinlogPosition| next.files.last().is_some_and(|newest| newest.has_reached(end));
        let Some(end) =
            last.files.last().filter(|end| next.server == last.server && is_continued(end))
        else {
            *self = Self::new(next);
            return;
        };

        let mut n_written = self.written.back().map_or(0, |(_, n_bytes)| *n_bytes);
        for file in next.files.iter().filter(|file| end.is_before(file)) {
            let is_new = file.file != end.file;
            n_written = n_written.saturating_add(if is_new {
                file.offset
            } else {
                file.offset - end.offset
            });

            if is_new && next.at.saturating_sub(last.at) <= MAX_LISTING_GAP_SECONDS {
                self.created_at.insert(file.file.clone(), last.at);
            }
        }

        self.written.retain(|(at, _)| elapsed(*at, next.at) <= HOUR);
        self.written.push_back((next.at, n_written));

        for purged in last
            .files
            .iter()
            .take_while(|listed| next.files.first().is_some_and(|first| first.file != listed.file))
        {
            self.created_at.remove(&purged.file);
            self.purged_at = Some(next.at);
        }

        if next.settings != last.settings {
            self.purged_at = None;
        }
        self.listing = next;
    }

    /// The end of the oldest file, if `position` is in an even older one.
    pub fn oldest_if_purged(&self, position: &BinlogPosition) -> Option<&BinlogPosition> {
        self.listing
            .files
            .first()
            .filter(|oldest| position.is_before(oldest) && position.file != oldest.file)
    }

    /// The files whose creation time a forecast for `needed` lacks: the one after the needed file,
    /// and after a purge the oldest one. The caller reads these times, and passes them to
    /// [`set_created`](Self::set_created).
    pub fn undated(&self, needed: &BinlogPosition) -> Vec<String> {
        let files = self
            .files_from(needed)
            .get(1)
            .into_iter()
            .chain(self.purged_at.and(self.listing.files.first()));
        files.map(|it| it.file.clone()).filter(|file| !self.created_at.contains_key(file)).collect()
    }

    /// Records the timestamp of a file's first event.
    pub fn set_created(&mut self, file: String, at: u64) {
        self.created_at.insert(file, at);
    }

    /// How long the file of `needed` lasts from `now` on. `None` while its age is not known.
    pub fn forecast(
        &self,
        needed: &BinlogPosition,
        activity: Activity,
        now: u64,
    ) -> Option<Forecast> {
        if self.oldest_if_purged(needed).is_some() {
            return Some(Forecast::purged(&needed.file));
        }

        let files = self.files_from(needed);
        let settings = &self.listing.settings;
        let age = match files.get(1) {
            Some(next) => elapsed(*self.created_at.get(&next.file)?, now),
            // A source that does not answer may have rotated right after its last listing.
            None => elapsed(self.listing.at.saturating_add(MAX_LISTING_GAP_SECONDS), now),
        };

        let n_bytes = files.iter().fold(0, |sum, file| file.offset.saturating_add(sum));
        let limits = Limits {
            age,
            by_age: settings.max_age.map(|max_age| max_age.saturating_sub(age)),
            by_size: settings
                .max_size
                .and_then(|(_, max_bytes)| self.time_to_write(max_bytes.saturating_sub(n_bytes))),
            purge_age: self.purge_age(now),
        };

        Some(Forecast::new(&needed.file, &limits, settings, activity))
    }

    /// The listed files from that of `position` on; none if that file is not listed.
    fn files_from(&self, position: &BinlogPosition) -> &[BinlogPosition] {
        let files = &self.listing.files;
        &files[files.iter().position(|it| it.file == position.file).unwrap_or(files.len())..]
    }

    /// The age that the youngest file of the last purge had when it was purged. That file ended
    /// when the oldest remaining one was created. A purge that does not recur, such as a manual
    /// one, is forgotten after that age, but no sooner than a daily job would have run again.
    fn purge_age(&self, now: u64) -> Option<Duration> {
        let purged_at = self.purged_at?;
        let age = elapsed(*self.created_at.get(&self.listing.files.first()?.file)?, purged_at);
        (elapsed(purged_at, now) <= age.max(DAY + HOUR)).then_some(age)
    }

    /// How long the source takes to write `n_bytes` at the rate of the last hour; `None` if it has
    /// written nothing.
    fn time_to_write(&self, n_bytes: u64) -> Option<Duration> {
        let (since, n_before) = self.written.front()?;
        let (until, n_after) = self.written.back()?;
        let seconds = n_bytes
            .saturating_mul(elapsed(*since, *until).as_secs())
            .checked_div(n_after - n_before)?;
        Some(Duration::from_secs(seconds))
    }
}

fn elapsed(since: u64, until: u64) -> Duration {
    Duration::from_secs(until.saturating_sub(since))
}
