//! Counts the calls of each kind of statement, and keeps a few dissimilar samples. What exceeds the
//! size limit is counted as omitted, so the share that was checked stays true.
//!
//! `dmctl check-statements` tries the samples in the target. Samples are dissimilar if their
//! settings differ, or the classes of their strings, such as mixed case, non-ASCII or a trailing
//! space: servers may agree on one class and disagree on another.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::pattern::Pattern;
use crate::redaction::redact;
use crate::sample::{Form, MAX_STATEMENT_BYTES, Sample, Sql};
use crate::variables::Variables;

/// A workload travels in one gRPC message.
const MAX_BYTES: usize = 3 << 20;
/// Further samples leave the rest of [`MAX_BYTES`] to new kinds.
const MAX_BYTES_FOR_FURTHER_SAMPLES: usize = MAX_BYTES / 2;
/// Field names and punctuation of a serialized kind or sample.
const OVERHEAD_BYTES: usize = 144;
/// Each sample costs a query on both servers.
const MAX_SAMPLES: usize = 12;
/// Samples with the same settings and classes of values.
const MAX_SIMILAR_SAMPLES: usize = 4;
/// What is kept of a statement that is too long: enough to recognize it.
const EXCERPT_CHARS: usize = 200;

/// The statements of an application: about 3 MiB at most.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Workload {
    /// Sorted by database and pattern.
    kinds: Vec<Kind>,
    n_omitted_calls: u64,
    size_bytes: usize,
}

/// What a proxy has recorded. It exists only in the memory of that process.
#[derive(Debug, Serialize, Deserialize)]
pub struct Recorded {
    pub workload: Workload,
    /// For how long the process has been recording.
    pub period_ms: u64,
    /// An earlier process of the proxy has ended, and its statements are lost.
    pub follows_restart: bool,
}

/// The statements that differ only in their values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kind {
    /// The session's default database; empty if it had none, or if it is unknown.
    pub database: String,
    /// The text without values and comments.
    pub pattern: String,
    pub n_calls: u64,
    /// All of the most complete [`Form`] that was seen.
    pub samples: Vec<Sample>,
    /// The variables that the session of every call had set by itself, including the calls without
    /// a sample.
    #[serde(default)]
    pub own_variables: Variables,
    /// [`Pattern::classes`] of each sample.
    classes: Vec<u8>,
}

impl Workload {
    /// Adds `n_calls` calls of the kind that `sample` belongs to. A sample that is too long, or
    /// that was not valid UTF-8, is kept without its values. So is a query or DML statement that
    /// handles passwords or keys. A [`SessionStatement`](crate::SessionStatement) loses its
    /// comments. Of any other statement, only the first two words and the qualified names are kept,
    /// or its [`SessionMode`](crate::SessionMode)s.
    pub fn record(&mut self, database: &str, sample: Sample, n_calls: u64) {
        let own_variables = sample.settings.own_variables();
        self.add(database, sample, n_calls, own_variables);
    }

    fn add(&mut self, database: &str, sample: Sample, n_calls: u64, own_variables: Variables) {
        let mut sample = redact(database, sample);
        let Pattern { text: mut pattern, classes } = Pattern::of(&sample);
        if pattern.len() > MAX_STATEMENT_BYTES {
            pattern = pattern.chars().take(EXCERPT_CHARS).collect();
            sample.form = Form::Truncated;
        }

        let sql = sample.sql.reveal();
        if sql.len() > MAX_STATEMENT_BYTES || sql.contains(char::REPLACEMENT_CHARACTER) {
            sample.sql = Sql::new(&pattern);
            sample.form = sample.form.max(Form::Digest);
        }

        let size_bytes = self
            .size_bytes
            .saturating_add(serialized_bytes(sample.sql.reveal()) + sample.settings.size_bytes());

        match self
            .kinds
            .binary_search_by_key(&(database, &pattern), |it| (&it.database, &it.pattern))
        {
            Ok(kind_idx) => {
                let kind = &mut self.kinds[kind_idx];
                kind.n_calls = kind.n_calls.saturating_add(n_calls);
                kind.own_variables = kind.own_variables.intersection(own_variables);
                if size_bytes <= MAX_BYTES_FOR_FURTHER_SAMPLES && kind.offer(sample, classes) {
                    self.size_bytes = size_bytes;
                }
            }
            Err(kind_idx) => {
                let size_bytes = size_bytes
                    .saturating_add(serialized_bytes(&pattern) + serialized_bytes(database));
                if size_bytes > MAX_BYTES {
                    return self.omit(n_calls);
                }

                self.size_bytes = size_bytes;
                let database = database.to_owned();
                self.kinds.insert(
                    kind_idx,
                    Kind {
                        database,
                        pattern,
                        n_calls,
                        samples: vec![sample],
                        own_variables,
                        classes: vec![classes],
                    },
                );
            }
        }
    }

    /// Adds the calls and samples of `other`.
    pub fn merge(&mut self, other: &Self) {
        self.omit(other.n_omitted_calls);
        for kind in other.kinds() {
            // The first sample carries all calls of the kind, so that they are counted once.
            let mut n_calls = kind.n_calls;
            for sample in &kind.samples {
                self.add(
                    &kind.database,
                    sample.clone(),
                    std::mem::take(&mut n_calls),
                    kind.own_variables,
                );
            }
        }
    }

    /// Adds calls whose text is unknown.
    pub fn omit(&mut self, n_calls: u64) {
        self.n_omitted_calls = self.n_omitted_calls.saturating_add(n_calls);
    }

    /// Keeps the `n_kinds` most-called kinds, and omits the calls of the others.
    pub fn truncate(&mut self, n_kinds: usize) {
        self.kinds.sort_by_key(|it| Reverse(it.n_calls));
        for kind in self.kinds.split_off(n_kinds.min(self.kinds.len())) {
            self.omit(kind.n_calls);
        }
        self.kinds.sort_by(|a, b| (&a.database, &a.pattern).cmp(&(&b.database, &b.pattern)));
    }

    /// The most-called kind comes first.
    pub fn kinds(&self) -> Vec<&Kind> {
        let mut kinds: Vec<_> = self.kinds.iter().collect();
        kinds.sort_by_key(|it| Reverse(it.n_calls));
        kinds
    }

    /// Calls that belong to none of the [`Self::kinds`].
    pub fn n_omitted_calls(&self) -> u64 {
        self.n_omitted_calls
    }

    /// All calls, including the omitted ones.
    pub fn n_calls(&self) -> u64 {
        self.kinds.iter().fold(self.n_omitted_calls, |sum, it| sum.saturating_add(it.n_calls))
    }
}

impl Kind {
    /// Returns whether the sample was kept.
    fn offer(&mut self, sample: Sample, classes: u8) -> bool {
        // A smaller `Form` is more complete, and such a sample replaces all earlier ones.
        if self.samples.iter().all(|it| sample.form < it.form) {
            self.samples.clear();
            self.classes.clear();
        }

        let kept = self.samples.iter().zip(&self.classes);
        let n_similar = kept
            .filter(|(it, its_classes)| **its_classes == classes && it.settings == sample.settings)
            .count();

        // The last third is reserved for classes that have no sample yet.
        let limit = if n_similar == 0 { MAX_SAMPLES } else { MAX_SAMPLES * 2 / 3 };
        let is_wanted = self.samples.len() < limit
            && n_similar < MAX_SIMILAR_SAMPLES
            && self.samples.iter().all(|it| it.form == sample.form && *it != sample);
        if is_wanted {
            self.samples.push(sample);
            self.classes.push(classes);
        }

        is_wanted
    }
}

/// An upper bound for JSON, which needs up to six bytes for an escaped character.
fn serialized_bytes(text: &str) -> usize {
    OVERHEAD_BYTES
        + text
            .bytes()
            .map(|it| if matches!(it, ..b' ' | b'"' | b'\\') { 6 } else { 1 })
            .sum::<usize>()
}
