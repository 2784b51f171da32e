//! The measurements of one mirror, in bounded memory. It does no I/O.
//!
//! A statement counts for its digest if it was tried in the target, as *unrelated* if it does not
//! concern the task, and otherwise for a coverage gap.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};

use dm_proto::proxy::{
    MirrorDigest, MirrorError, MirrorGap, MirrorLatency, MirrorMethod, MirrorResult,
};
use dm_proxy_protocol::{handshake::ErrorPacket, trial::Table};
use dm_statement::mirror::{Method, Trial};

use crate::{connection::Outcome, limits::TIME_LIMIT, state::Setup};

/// With their texts and histograms, they fit into one message.
const MAX_DIGESTS: usize = 2_000;
/// Reasons contain names, which a client chooses.
const MAX_GAPS: usize = 200;
/// Of a digest that is longer than twice this, the beginning and the end are kept.
const EXCERPT_CHARS: usize = 1_000;
/// The precision of a histogram. A latency is off by at most 3 %.
const SIGNIFICANT_BITS: u32 = 5;

#[derive(Default)]
pub(crate) struct Tally {
    digests: BTreeMap<u64, Entry>,
    /// By the reason, and the account that cannot log in.
    gaps: BTreeMap<(String, String), u64>,
    n_unrelated: u64,
}

struct Entry {
    message: MirrorDigest,
    worst: Option<Example>,
}

/// The call of a read that has lost the most time in the target.
#[derive(Clone)]
pub(crate) struct Example {
    pub(crate) trial: Trial,
    pub(crate) setup: Arc<Setup>,
    added: Duration,
}

impl Tally {
    pub(crate) fn add_unrelated(&mut self) {
        self.n_unrelated += 1;
    }

    /// `refused_user` is empty unless a login has failed.
    pub(crate) fn add_coverage_gap(&mut self, reason: String, refused_user: String) {
        let mut key = (reason, refused_user);
        if self.gaps.len() >= MAX_GAPS && !self.gaps.contains_key(&key) {
            key = ("one of many further reasons".to_owned(), String::new());
        }
        *self.gaps.entry(key).or_default() += 1;
    }

    pub(crate) fn add(
        &mut self,
        trial: &Trial,
        setup: &Arc<Setup>,
        source_latency: Duration,
        outcome: Outcome,
    ) {
        if let Outcome::Untried(reason) = outcome {
            return self.add_coverage_gap(reason, String::new());
        }
        let Some(entry) = self.entry(trial) else {
            return self.add_coverage_gap(
                format!("the mirror already has {MAX_DIGESTS} digests"),
                String::new(),
            );
        };

        entry.message.calls += 1;
        match outcome {
            Outcome::Answered(latency) => entry.measure(trial, setup, source_latency, latency),
            Outcome::TimedOut => {
                entry.message.timeouts += 1;
                entry.measure(trial, setup, source_latency, TIME_LIMIT);
            }
            Outcome::Refused(error) => entry.error(trial, setup, &error).calls += 1,
            Outcome::Accepted | Outcome::Untried(_) => {}
        }
    }

    /// Notes the error of a SET statement that was executed for another statement's sake. If the
    /// session has sent it before the mirror began, or it was not sampled, it counts as one call in
    /// the result.
    pub(crate) fn add_refused_set(&mut self, set: &Trial, setup: &Setup, error: &ErrorPacket) {
        if let Some(entry) = self.entry(set) {
            entry.error(set, setup, error);
        }
    }

    /// An example of each of the `limit` reads that have lost the most time in all.
    pub(crate) fn worst(&self, limit: usize) -> Vec<Example> {
        let total = |latency: &Option<MirrorLatency>| {
            latency.as_ref().map_or(0, |latency| latency.total_micros)
        };

        let mut entries: Vec<_> = self.digests.values().collect();
        entries.sort_by_key(|entry| {
            Reverse(total(&entry.message.target).saturating_sub(total(&entry.message.source)))
        });
        entries.into_iter().filter_map(|entry| entry.worst.clone()).take(limit).collect()
    }

    pub(crate) fn add_plans(&mut self, trial: &Trial, source: &Table, target: &Table) {
        if let Some(Entry { message, .. }) = self.digests.get_mut(&trial.digest().id) {
            (message.source_plan, message.target_plan) = (render(source), render(target));
        }
    }

    /// The number of statements that have been added.
    pub(crate) fn n_statements(&self) -> u64 {
        let n_tried: u64 = self.digests.values().map(|entry| entry.message.calls).sum();
        n_tried + self.n_unrelated + self.gaps.values().sum::<u64>()
    }

    /// The part of a result that the tally knows. `statements` are only the SET statements that no
    /// session has counted.
    pub(crate) fn to_message(&self) -> MirrorResult {
        let mut result = MirrorResult { unrelated: self.n_unrelated, ..MirrorResult::default() };
        for ((reason, user), calls) in &self.gaps {
            result.gaps.push(MirrorGap {
                reason: reason.clone(),
                calls: *calls,
                refused_user: user.clone(),
            });
        }

        for entry in self.digests.values() {
            let mut digest = entry.message.clone();
            // An error without a call comes from `add_refused_set`.
            for error in digest.errors.iter_mut().filter(|error| error.calls == 0) {
                error.calls = 1;
                digest.calls += 1;
                result.statements += 1;
            }
            result.digests.push(digest);
        }

        result
    }

    fn entry(&mut self, trial: &Trial) -> Option<&mut Entry> {
        let id = trial.digest().id;
        let has_room = self.digests.len() < MAX_DIGESTS || self.digests.contains_key(&id);
        has_room.then(|| self.digests.entry(id).or_insert_with(|| Entry::new(trial)))
    }
}

impl Entry {
    fn new(trial: &Trial) -> Self {
        let method = match trial.method() {
            Method::Read => MirrorMethod::Read,
            Method::Prepare { .. } => MirrorMethod::Prepared,
            Method::Set | Method::Role | Method::Transaction { .. } => MirrorMethod::Session,
        };

        let digest = trial.digest();
        let message = MirrorDigest {
            id: digest.id,
            database: digest.database.clone(),
            text: excerpt(&digest.text),
            method: method.into(),
            ..MirrorDigest::default()
        };

        Self { message, worst: None }
    }

    fn measure(&mut self, trial: &Trial, setup: &Arc<Setup>, source: Duration, target: Duration) {
        add_latency(self.message.source.get_or_insert_default(), source);
        add_latency(self.message.target.get_or_insert_default(), target);
        self.message.slower_calls += u64::from(target > source);
        let added = target.saturating_sub(source);

        // The example is explained later, and TiDB's plans show the values of a statement. So one
        // with a password or a key never becomes the example.
        if added > self.worst.as_ref().map_or(Duration::ZERO, |worst| worst.added)
            && !trial.digest().has_secrets
        {
            self.worst = Some(Example { trial: trial.clone(), setup: Arc::clone(setup), added });
        }
    }

    fn error(&mut self, trial: &Trial, setup: &Setup, error: &ErrorPacket) -> &mut MirrorError {
        let errors = &mut self.message.errors;
        let number = u32::from(error.code);
        let idx = errors.iter().position(|known| known.number == number).unwrap_or(errors.len());
        if idx == errors.len() {
            let message = if trial.digest().has_secrets {
                "the message is withheld, because the statement contains a password or a key"
                    .to_owned()
            } else {
                error.message.clone()
            };
            errors.push(MirrorError { number, calls: 0, message, user: setup.identity.user() });
        }

        &mut errors[idx]
    }
}

/// Counts the latency in the bucket of its value rounded to `SIGNIFICANT_BITS`: 1,000 µs counts as
/// 992, because buckets are 32 µs apart there.
fn add_latency(histogram: &mut MirrorLatency, latency: Duration) {
    let micros = latency.as_micros() as u64;
    let n_dropped_bits = (u64::BITS - micros.leading_zeros()).saturating_sub(SIGNIFICANT_BITS);
    let step = 1_u64 << n_dropped_bits;
    histogram.total_micros += micros;
    *histogram.calls.entry((micros + step / 2) / step * step).or_default() += 1;
}

/// ORMs begin with a long list of columns, so the end of a digest is what distinguishes it.
fn excerpt(text: &str) -> String {
    let n_chars = text.chars().count();
    if n_chars <= 2 * EXCERPT_CHARS {
        return text.to_owned();
    }

    let head = text.chars().take(EXCERPT_CHARS);
    let tail = text.chars().skip(n_chars - EXCERPT_CHARS);
    head.chain(" … ".chars()).chain(tail).collect()
}

/// One line for each row, with aligned columns.
fn render(table: &Table) -> String {
    let width = |column_idx: usize| {
        table
            .iter()
            .filter_map(|row| row.get(column_idx))
            .map(|value| value.chars().count())
            .max()
            .unwrap_or(0)
    };

    let mut lines = Vec::new();
    for row in table {
        let mut line = String::new();
        for (column_idx, value) in row.iter().enumerate() {
            line.push_str(&value.replace(char::is_control, " "));
            line.push_str(&" ".repeat(width(column_idx) - value.chars().count() + 2));
        }
        lines.push(line.trim_end().to_owned());
    }

    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_histogram_rounds_each_latency_and_keeps_the_exact_total() {
        let mut histogram = MirrorLatency::default();
        for micros in [0, 31, 1_000, 1_001, 300_000] {
            add_latency(&mut histogram, Duration::from_micros(micros));
        }

        assert_eq!(histogram.total_micros, 302_032);
        assert_eq!(
            histogram.calls.into_iter().collect::<BTreeMap<_, _>>().into_iter().collect::<Vec<_>>(),
            [(0, 1), (31, 1), (992, 2), (294_912, 1)]
        );
    }

    #[test]
    fn a_plan_has_aligned_columns_and_a_long_digest_keeps_its_end() {
        let table =
            [["id", "type"], ["100", "ALL"]].map(|row| row.map(str::to_owned).to_vec()).to_vec();
        assert_eq!(render(&table), "id   type\n100  ALL");

        let long = excerpt(&format!("SELECT {} WHERE a = ?", "é, ".repeat(1_000)));
        assert!(
            long.starts_with("SELECT é")
                && long.ends_with("WHERE a = ?")
                && long.chars().count() == 2_003
        );
    }
}
