//! The last answer of each proxy, and their sum for each digest. A proxy's numbers are untrusted,
//! so sums saturate.
//!
//! The leader records the proxies' answers here to build its report.

use std::collections::BTreeMap;

use dm_cutover_machine::plan::Account;
use dm_proto::proxy::{MirrorDigest, MirrorError, MirrorLatency, MirrorResult};
use dm_statement::verdict::latency::Histogram;

/// What the proxies have answered during one mirror, by the UUID of their process. A result has the
/// totals since the start, so it replaces the previous one. That of a proxy which has died or left
/// still counts.
#[derive(Default)]
pub struct Measurements {
    answers: BTreeMap<String, ProxyAnswer>,
    /// The accounts that DM's write block had locked in the target when the mirror began.
    own_locks: Vec<Account>,
}

/// What one process has answered.
#[derive(Default)]
pub(super) struct ProxyAnswer {
    pub(super) name: String,
    pub(super) result: Option<MirrorResult>,
    /// Why its last answer was no result.
    pub(super) error: Option<String>,
}

/// One digest in all proxies.
#[derive(Default)]
pub(super) struct Digest<'a> {
    pub(super) id: u64,
    pub(super) database: &'a str,
    pub(super) text: &'a str,
    pub(super) n_calls: u64,
    pub(super) n_timeouts: u64,
    pub(super) errors: Vec<&'a MirrorError>,
    pub(super) source: Timing<'a>,
    pub(super) target: Timing<'a>,
}

/// One digest on one server.
#[derive(Default)]
pub(super) struct Timing<'a> {
    pub(super) histogram: Histogram,
    pub(super) total_micros: u64,
    pub(super) plan: &'a str,
}

impl Measurements {
    /// `own_locks` are the accounts that DM keeps locked in the target, as it does after a
    /// rollback.
    pub fn new(own_locks: Vec<Account>) -> Self {
        Self { answers: BTreeMap::new(), own_locks }
    }

    /// Whether DM's own account locks have kept the proxies from trying any statement.
    pub fn is_locked_out(&self) -> bool {
        !self.locks_met().is_empty() && self.results().all(|result| result.digests.is_empty())
    }

    /// DM's locked accounts of the users that could not log in.
    pub(super) fn locks_met(&self) -> Vec<&Account> {
        let gaps = || self.results().flat_map(|result| &result.gaps);
        let is_met = |account: &&Account| {
            !account.user.is_empty() && gaps().any(|gap| gap.refused_user == account.user)
        };
        self.own_locks.iter().filter(is_met).collect()
    }

    fn results(&self) -> impl Iterator<Item = &MirrorResult> {
        self.answers().filter_map(|proxy| proxy.result.as_ref())
    }

    /// Notes the answer of the process `instance_uuid`, or why it has none.
    pub fn record(
        &mut self,
        instance_uuid: &str,
        name: &str,
        answer: Result<MirrorResult, String>,
    ) {
        let contribution = self.answers.entry(instance_uuid.to_owned()).or_default();
        name.clone_into(&mut contribution.name);
        match answer {
            Ok(result) => (contribution.result, contribution.error) = (Some(result), None),
            Err(reason) => contribution.error = Some(reason),
        }
    }

    pub(super) fn answers(&self) -> impl Iterator<Item = &ProxyAnswer> {
        self.answers.values()
    }

    /// The digests of all proxies, sorted by the time that the target adds, and then by their
    /// calls, both descending.
    pub(super) fn digests(&self) -> Vec<Digest<'_>> {
        let mut by_id: BTreeMap<u64, Digest<'_>> = BTreeMap::new();
        for part in self.results().flat_map(|result| &result.digests) {
            by_id.entry(part.id).or_default().add(part);
        }

        let mut digests: Vec<_> = by_id.into_values().collect();
        digests.sort_by_key(|digest| std::cmp::Reverse((digest.added_micros(), digest.n_calls)));
        digests
    }
}

impl<'a> Digest<'a> {
    /// How much longer all calls took in the target than in the source; negative if the target is
    /// faster.
    pub(super) fn added_micros(&self) -> i64 {
        let signed = |timing: &Timing<'_>| i64::try_from(timing.total_micros).unwrap_or(i64::MAX);
        signed(&self.target) - signed(&self.source)
    }

    fn add(&mut self, part: &'a MirrorDigest) {
        (self.id, self.database, self.text) = (part.id, part.database.as_str(), part.text.as_str());
        self.n_calls = self.n_calls.saturating_add(part.calls);
        self.n_timeouts = self.n_timeouts.saturating_add(part.timeouts);
        self.errors.extend(&part.errors);
        self.source.add(part.source.as_ref());
        self.target.add(part.target.as_ref());

        // Both query plans must be for the same values, so they come from one proxy. A proxy that
        // has both is preferred.
        if self.source.plan.is_empty()
            || !(part.source_plan.is_empty() || part.target_plan.is_empty())
        {
            (self.source.plan, self.target.plan) =
                (part.source_plan.as_str(), part.target_plan.as_str());
        }
    }
}

impl Timing<'_> {
    fn add(&mut self, latency: Option<&MirrorLatency>) {
        let Some(latency) = latency else { return };
        self.histogram.add(latency.calls.iter().map(|(micros, n_calls)| (*micros, *n_calls)));
        self.total_micros = self.total_micros.saturating_add(latency.total_micros);
    }
}
