//! From the answers of proxies to the report and the checklist's item.

use dm_cutover_machine::{
    checklist::{Item, Severity},
    plan::Account,
};
use dm_model::TaskName;
use dm_proto::proxy::{MirrorDigest, MirrorError, MirrorGap, MirrorLatency, MirrorResult};

use super::*;

fn query(id: u64, calls: u64, source_micros: u64, target_micros: u64) -> MirrorDigest {
    let latency = |micros: u64| {
        Some(MirrorLatency { total_micros: micros * calls, calls: [(micros, calls)].into() })
    };

    let source = latency(source_micros);
    let target = latency(target_micros);
    let text = format!("SELECT secret{id}");
    let source_plan = "secret ref".into();
    let target_plan = "secret ALL".into();
    MirrorDigest { id, text, calls, source, target, source_plan, target_plan, ..Default::default() }
}

fn failing(id: u64, text: &str, calls: u64, number: u32) -> MirrorDigest {
    let errors = vec![MirrorError { number, calls, message: "secret".into(), user: "app".into() }];
    MirrorDigest { id, text: text.into(), calls, errors, ..Default::default() }
}

fn result(digests: Vec<MirrorDigest>) -> MirrorResult {
    MirrorResult {
        statements: digests.iter().map(|digest| digest.calls).sum(),
        digests,
        ..Default::default()
    }
}

/// `answers` are in the order of their arrival, each with its proxy.
fn finished(answers: Vec<(&str, Result<MirrorResult, String>)>) -> Mirror {
    let mut measurements = Measurements::default();
    for (name, answer) in answers {
        measurements.record(name, name, answer);
    }

    let mirror = Mirror::new(1, UnixMillis(0), Duration::from_secs(600), CancellationToken::new());
    mirror.finish(&measurements);
    mirror
}

fn item(mirror: &Mirror) -> Item {
    mirror.verdict(&shop(), None).into_item(UnixMillis(60_000))
}

fn shop() -> TaskName {
    TaskName::parse("shop").unwrap()
}

#[test]
fn proxies_are_added_up_and_many_short_calls_outrank_a_few_long_ones() {
    let mirror = finished(vec![
        ("a", Ok(result(vec![query(1, 1, 100, 400)]))),
        (
            "a",
            Ok(result(vec![
                query(1, 1_000, 100, 400),
                query(2, 2, 100, 90_000),
                query(3, 5, 900, 100),
            ])),
        ),
        ("b", Ok(result(vec![query(1, 1_000, 100, 400), query(2, 2, 100, 90_000)]))),
    ]);

    let report = mirror.to_message(Detail::Statements);
    let ranking: Vec<_> =
        report.digests.iter().map(|it| (it.calls, it.added_micros, it.slower)).collect();
    assert_eq!(ranking, [(2_000, 600_000, false), (4, 359_600, true), (5, -4_000, false)]);
    assert_eq!(
        report.summary,
        "1 finding. Tried 100% of 2,009 calls from dm-proxy a, b; timed 3 of 3 digests."
    );
    assert_eq!(item(&mirror).severity(), Some(Severity::Warning));
}

#[test]
fn refusals_block_and_only_operators_see_values() {
    let mut counting = failing(3, "SELECT SQL_CALC_FOUND_ROWS secret FROM t", 1, 1235);
    counting.errors[0].message += ", use tidb_enable_noop_functions to enable these functions";

    let digests = vec![
        failing(1, "UPDATE secret SET a = ?", 3, 1142),
        failing(2, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", 2, 8048),
        counting,
        query(4, 20, 100, 100),
    ];
    let mirror = finished(vec![("a", Ok(result(digests)))]);

    let report = mirror.to_message(Detail::Statements);
    assert_eq!(
        report.findings.iter().map(|group| group.msg.as_str()).collect::<Vec<_>>(),
        [
            "The account `app` lacks a privilege in the target (error 1142)",
            "The target refuses a SET or transaction statement (error 8048)",
            "The target refuses SQL_CALC_FOUND_ROWS (error 1235)",
        ]
    );
    assert_eq!(report.findings[0].statements[0].observation, "error 1142: secret");
    assert_eq!(item(&mirror).severity(), Some(Severity::Blocks));
    assert!(
        !format!("{:?} {:?}", mirror.to_message(Detail::Causes), item(&mirror)).contains("secret")
    );
}

#[test]
fn what_was_not_tried_lowers_the_share_and_is_never_ok() {
    let digests = vec![query(1, 60, 100, 100), failing(2, "SELECT ?", 10, 1205)];
    let partial = MirrorResult { statements: 150, unrelated: 50, dropped: 30, ..result(digests) };
    let mirror = finished(vec![("a", Ok(partial)), ("a", Err("it is silent".into()))]);
    let report = mirror.to_message(Detail::Causes);
    assert_eq!((report.state(), report.tried_percent), (Some(StatementCheckState::NotChecked), 60));
    assert_eq!(
        report.gaps.iter().map(|gap| gap.count.unwrap().calls).collect::<Vec<_>>(),
        [30, 10, 0]
    );
    assert_eq!(item(&mirror).evidence.as_deref(), Some("60% of 100 mirrored calls"));

    let idle = item(&finished(vec![("a", Ok(result(Vec::new())))]));
    assert_eq!((idle.severity(), idle.evidence), (Some(Severity::NotChecked), None));
    assert_eq!(
        item(&finished(vec![("a", Ok(result(vec![query(1, 60, 100, 100)])))])).severity(),
        None
    );
}

#[test]
fn a_refusal_is_stored_at_once_and_blocks_until_a_later_mirror_has_ended_without_it() {
    let running = |digest: MirrorDigest| {
        let mut measurements = Measurements::default();
        measurements.record("a", "a", Ok(result(vec![digest])));
        let mirror =
            Mirror::new(1, UnixMillis(0), Duration::from_secs(600), CancellationToken::new());
        mirror.update(&measurements, Duration::ZERO);
        mirror
    };

    let first = running(failing(1, "UPDATE t SET a = ?", 3, 1142));
    let bytes = first.verdict_to_store(&shop(), None).unwrap().encode("db2:3306");
    assert_eq!(Verdict::decode(&bytes, "db3:3306"), None);

    let stored = Verdict::decode(&bytes, "db2:3306");
    assert_eq!(stored, Some(first.verdict(&shop(), stored.as_ref())));
    assert_eq!(first.verdict_to_store(&shop(), stored.as_ref()), None);

    let severity = |mirror: Mirror| {
        mirror.verdict(&shop(), stored.as_ref()).into_item(UnixMillis(0)).severity()
    };
    assert_eq!(severity(running(query(2, 20, 100, 100))), Some(Severity::Blocks));
    assert_eq!(severity(finished(Vec::new())), Some(Severity::Blocks));

    let clean = finished(vec![("a", Ok(result(vec![query(2, 20, 100, 100)])))]);
    assert!(clean.verdict_to_store(&shop(), stored.as_ref()).is_some());
    assert_eq!(severity(clean), None);
}

#[test]
fn a_shorter_mirror_clears_a_refusal_only_if_it_tries_the_digest() {
    let mirror_of = |digests: Vec<MirrorDigest>| finished(vec![("a", Ok(result(digests)))]);
    let store = |mirror: &Mirror, stored: Option<&Verdict>| {
        Verdict::decode(
            &mirror.verdict_to_store(&shop(), stored).unwrap().encode("db2:3306"),
            "db2:3306",
        )
    };
    let first = store(
        &mirror_of(vec![failing(1, "UPDATE t SET a = ?", 3, 1142), query(2, 97, 100, 100)]),
        None,
    );

    let short = mirror_of(vec![query(2, 20, 100, 100)]);
    let second = store(&short, first.as_ref());
    let item_of =
        |mirror: &Mirror| mirror.verdict(&shop(), second.as_ref()).into_item(UnixMillis(0));
    assert_eq!(item_of(&short).severity(), Some(Severity::Blocks));
    assert!(item_of(&short).summary.contains("an earlier mirror"));
    // The short mirror has not lowered what the next one must try.
    assert_eq!(
        item_of(&mirror_of(vec![query(2, 99, 100, 100)])).severity(),
        Some(Severity::Blocks)
    );

    assert_eq!(item_of(&mirror_of(vec![query(2, 100, 100, 100)])).severity(), None);
    assert_eq!(item_of(&mirror_of(vec![query(1, 20, 100, 100)])).severity(), None);
}

#[test]
fn a_query_that_reaches_the_time_limit_is_slower_and_counts_as_tried() {
    // The slowest query whose timeouts count, with both latencies as a proxy's histogram rounds
    // them.
    let stopped = MirrorDigest { timeouts: 3, ..query(1, 3, 147_456, 294_912) };
    let report = finished(vec![("a", Ok(result(vec![stopped])))]).to_message(Detail::Causes);
    assert_eq!((report.digests[0].slower, report.digests[0].errors), (true, 0));
    assert_eq!((report.tried_percent, report.gaps.len()), (100, 0));
}

#[test]
fn only_a_login_that_dm_has_locked_gets_the_fix_to_unlock_it() {
    let judged = |user: &str, digests| {
        let account = |user: &str| Account { user: user.into(), host: "%".into() };
        let mut measurements = Measurements::new(vec![account("app"), account("batch")]);
        let gap = MirrorGap { reason: "refused".into(), calls: 1, refused_user: user.into() };
        measurements.record("a", "a", Ok(MirrorResult { gaps: vec![gap], ..result(digests) }));

        let unlocks =
            |gap: &pb::StatementGroup| gap.fix.ends_with("USER `app`@`%` ACCOUNT UNLOCK;");
        (report::judge(&measurements).gaps.iter().any(unlocks), measurements.is_locked_out())
    };

    assert_eq!(judged("app", Vec::new()), (true, true));
    assert_eq!(judged("app", vec![query(1, 1, 100, 100)]), (true, false));
    assert_eq!(judged("other", Vec::new()), (false, false));
}
