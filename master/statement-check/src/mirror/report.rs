//! Turns the proxies' measurements into findings, gaps and the ranking. Only the `statements` of a
//! group, and the names and plans of a digest, may contain values.
//!
//! The *ranking* lists the digests by the time that the target adds.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::plan::Account;
use dm_model::{
    human::{self, inflected, plural},
    quoting::account_identifier,
};
use dm_proto::{
    pb,
    proxy::MirrorResult,
    statements::{StatementCheckState, StatementEffect},
};
use dm_statement::verdict::{ErrorReply, latency::Speed};

use super::measurements::{Digest, Measurements, Timing};

/// The examples of one group.
const MAX_STATEMENTS: usize = 5;

const COMPARE_PLANS: &str = "Compare the plans. Add a missing index, or run ANALYZE TABLE in \
                             the target. If the plans are alike, the round trip is longer, \
                             and the application should combine its many short queries.";

const MIRROR_LONGER: &str = "Mirror for longer, or repeat the action in the application.";
const CHECK_LOGIN: &str = "`dmctl prepare TASK` creates the account. If it exists, \
                           give dm-proxy its password with --password-file.";

/// The findings or the gaps, by their text, each with the ids of the digests that it has counted.
#[derive(Default)]
struct Groups(BTreeMap<String, (pb::StatementGroup, BTreeSet<u64>)>);

/// The report of a mirror that ends with these measurements, without its ID and times.
pub(super) fn judge(measurements: &Measurements) -> pb::MirrorReport {
    let mut refusals = Groups::default();
    let mut gaps = Groups::default();
    let mut proxies = Vec::new();
    let mut n_calls = 0_u64;
    let locks = measurements.locks_met();

    for proxy in measurements.answers() {
        if let Some(reason) = &proxy.error {
            let text =
                format!("dm-proxy {} has not sent all its measurements: {reason}", proxy.name);
            gaps.gap(text, "Check it with `dmctl list-member --proxy`.", 0);
        }
        if let Some(result) = &proxy.result {
            proxies.push(proxy.name.clone());
            n_calls = n_calls.saturating_add(result.statements.saturating_sub(result.unrelated));
            add_untried(&mut gaps, &proxy.name, result, &locks);
        }
    }

    proxies.sort();
    proxies.dedup();

    let digests = measurements.digests();
    let mut n_tried = 0_u64;
    let mut ranking = Vec::new();
    for digest in &digests {
        let n_inconclusive = add_errors(&mut refusals, &mut gaps, digest);
        n_tried = n_tried.saturating_add(digest.n_calls.saturating_sub(n_inconclusive));
        let speed = Speed::of(&digest.source.histogram, &digest.target.histogram);
        add_unmeasured(&mut gaps, digest, speed);
        ranking.push(ranked(digest, speed));
    }

    let mut findings = refusals.into_sorted();
    findings.extend(slower(&ranking));

    let gaps = gaps.into_sorted();
    let (state, verdict) = match (findings.len(), gaps.len(), n_tried) {
        (0, _, 0) => (StatementCheckState::NotChecked, "No verdict.".to_owned()),
        (0, 0, _) => (StatementCheckState::Ok, "No findings.".to_owned()),
        (0, _, _) => {
            (StatementCheckState::NotChecked, "No findings, but a part was not checked.".to_owned())
        }
        (n_findings, _, _) => (StatementCheckState::Findings, plural(n_findings, "finding") + "."),
    };

    let calls = n_calls.max(n_tried);
    let report = pb::MirrorReport {
        state: state.into(),
        proxies,
        calls,
        tried_calls: n_tried,
        tried_percent: (u128::from(n_tried) * 100).checked_div(calls.into()).unwrap_or(0) as u32,
        findings,
        gaps,
        digests: ranking,
        ..Default::default()
    };

    pb::MirrorReport { summary: format!("{verdict} {}", coverage(&report)), ..report }
}

/// The evidence of a report in one sentence.
pub(super) fn coverage(report: &pb::MirrorReport) -> String {
    if report.proxies.is_empty() {
        return "No dm-proxy has sent measurements.".to_owned();
    }

    let proxies = human::short_list(&report.proxies);
    if report.calls == 0 {
        return format!("No statement on the task's tables has passed through dm-proxy {proxies}.");
    }

    let n_timed = report.digests.iter().filter(|digest| digest.target.is_some()).count();
    format!(
        "Tried {}% of {} from dm-proxy {proxies}; timed {} of {}.",
        report.tried_percent,
        plural(report.calls, "call"),
        human::count(n_timed),
        plural(report.digests.len(), "digest"),
    )
}

/// Adds the statements that one proxy has not sent to the target. `locks` are DM's own account
/// locks that have refused a login.
fn add_untried(gaps: &mut Groups, name: &str, result: &MirrorResult, locks: &[&Account]) {
    if !result.interruption.is_empty() {
        gaps.gap(
            format!("dm-proxy {name} has ended the mirror early: {}", result.interruption),
            "",
            0,
        );
    }

    if result.unsampled > 0 {
        gaps.gap(
            "The statements were outside the sample".to_owned(),
            "Raise --percent.",
            result.unsampled,
        );
    }

    if result.dropped > 0 {
        let fix =
            "The target may be too slow for this load. A lower --percent gives an unbiased sample.";
        gaps.gap(
            "The mirror was busy, and has dropped the statements".to_owned(),
            fix,
            result.dropped,
        );
    }

    for gap in &result.gaps {
        let fix = match gap.refused_user.as_str() {
            "" => String::new(),
            user if locks.iter().any(|account| account.user == user) => unlock(locks),
            _ => CHECK_LOGIN.to_owned(),
        };
        gaps.gap(format!("The statements were not tried: {}", gap.reason), &fix, gap.calls);
    }
}

/// DM does not unlock the accounts by itself, because only the operator knows that no client is
/// left that would write to the target. `dmctl prepare` keeps these locks, too.
fn unlock(locks: &[&Account]) -> String {
    let accounts: Vec<_> = locks.iter().map(|it| account_identifier(&it.user, &it.host)).collect();
    format!(
        "The rollback has locked the application out of the target. Make sure that no client \
         connects to the target directly, execute this there, and mirror again: \
         ALTER USER {} ACCOUNT UNLOCK;",
        accounts.join(", ")
    )
}

/// Adds each error of `digest` as a refusal, or as a gap if it says nothing about the statement.
/// Returns the number of calls in those gaps.
fn add_errors(refusals: &mut Groups, gaps: &mut Groups, digest: &Digest<'_>) -> u64 {
    let mut n_inconclusive = 0_u64;
    for error in &digest.errors {
        let reply = ErrorReply {
            number: error.number.try_into().unwrap_or(u16::MAX),
            message: error.message.clone(),
        };
        let example = (digest, reply.observation());

        if let Some(cause) = reply.of_mirrored(digest.text, &error.user) {
            refusals.add(
                crate::message::effect(cause.effect),
                cause.text,
                &cause.fix,
                error.calls,
                Some(example),
            );
        } else {
            n_inconclusive = n_inconclusive.saturating_add(error.calls);
            let text = format!(
                "The target was read-only, at a limit, or running DDL (error {})",
                reply.number
            );
            gaps.add(
                StatementEffect::NotChecked,
                text,
                "Repeat the mirror.",
                error.calls,
                Some(example),
            );
        }
    }

    n_inconclusive
}

/// Adds a query that was tried, but of which it is unknown whether it is slower.
fn add_unmeasured(gaps: &mut Groups, digest: &Digest<'_>, speed: Speed) {
    let (text, fix, n_calls) = match speed {
        Speed::TooFewCalls => (
            "The queries took longer in the target, but had too few calls",
            MIRROR_LONGER,
            digest.n_calls,
        ),
        Speed::Comparable if digest.n_timeouts > 0 => (
            "The mirror has stopped the queries at its time limit",
            "Time them in the target.",
            digest.n_timeouts,
        ),
        Speed::Comparable | Speed::Slower => return,
    };

    let [source, target] = [&digest.source, &digest.target]
        .map(|timing| human::micros(timing.histogram.percentile(50)));
    let observation = format!("median: {source} in the source, {target} in the target");
    gaps.add(
        StatementEffect::NotChecked,
        text.to_owned(),
        fix,
        n_calls,
        Some((digest, observation)),
    );
}

fn ranked(digest: &Digest<'_>, speed: Speed) -> pb::MirroredDigest {
    let side = |timing: &Timing<'_>| {
        (timing.histogram.n_calls() > 0).then(|| pb::MirroredSide {
            p50_micros: timing.histogram.percentile(50),
            p99_micros: timing.histogram.percentile(99),
            total_micros: timing.total_micros,
            plan: timing.plan.to_owned(),
        })
    };

    pb::MirroredDigest {
        id: format!("{:016x}", digest.id),
        database: digest.database.to_owned(),
        text: digest.text.to_owned(),
        calls: digest.n_calls,
        errors: digest.errors.iter().fold(0, |sum: u64, error| sum.saturating_add(error.calls)),
        slower: speed == Speed::Slower,
        added_micros: digest.added_micros(),
        source: side(&digest.source),
        target: side(&digest.target),
    }
}

/// One finding for all slower digests. It has no examples, because the ranking marks them.
fn slower(ranking: &[pb::MirroredDigest]) -> Option<pb::StatementGroup> {
    let mut count = pb::StatementCount::default();
    let mut added_micros = 0_i64;
    for digest in ranking.iter().filter(|digest| digest.slower) {
        count = pb::StatementCount {
            kinds: count.kinds + 1,
            calls: count.calls.saturating_add(digest.calls),
        };
        added_micros = added_micros.saturating_add(digest.added_micros);
    }

    (count.kinds > 0).then(|| pb::StatementGroup {
        effect: StatementEffect::Slower.into(),
        msg: format!(
            "{} at least twice as long in the target, in total {}",
            inflected(count.kinds, "query takes", "queries take"),
            human::added_micros(added_micros),
        ),
        fix: COMPARE_PLANS.to_owned(),
        count: Some(count),
        ..Default::default()
    })
}

impl Groups {
    fn gap(&mut self, text: String, fix: &str, n_calls: u64) {
        self.add(StatementEffect::NotChecked, text, fix, n_calls, None);
    }

    /// `example` is the digest of the calls, and what was observed.
    fn add(
        &mut self,
        effect: StatementEffect,
        text: String,
        fix: &str,
        n_calls: u64,
        example: Option<(&Digest<'_>, String)>,
    ) {
        let (group, ids) = self.0.entry(text).or_insert_with_key(|text| {
            let effect = effect.into();
            let msg = text.clone();
            let fix = fix.to_owned();
            (pb::StatementGroup { effect, msg, fix, ..Default::default() }, BTreeSet::new())
        });
        let count = group.count.get_or_insert_default();
        count.calls = count.calls.saturating_add(n_calls);

        if let Some((digest, observation)) = example
            && ids.insert(digest.id)
        {
            count.kinds += 1;
            let database = digest.database.to_owned();
            let text = digest.text.to_owned();
            let statement = pb::StatementKind {
                database,
                text,
                calls: n_calls,
                observation,
                ..Default::default()
            };

            group.statements.push(statement);
            group.statements.sort_by_key(|statement| std::cmp::Reverse(statement.calls));
            group.statements.truncate(MAX_STATEMENTS);
        }
    }

    /// The most calls first.
    fn into_sorted(self) -> Vec<pb::StatementGroup> {
        let mut groups: Vec<_> = self.0.into_values().map(|(group, _)| group).collect();
        groups.sort_by_key(|group| std::cmp::Reverse(group.count.unwrap_or_default().calls));
        groups
    }
}
