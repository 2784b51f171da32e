//! The Cutover tab in the states that the tests on real servers do not reach, and the requests of
//! its buttons.

use dm_proto::pb::{self, CutoverOp, CutoverStage};

use super::{frame, response, running};
use crate::{
    action::{Action, Request},
    frame::Frame,
    page::{
        overview,
        task::{
            self, Setup, Tab, TaskHistory,
            cutover::{Details, DryRun},
        },
    },
    url::Params,
};

fn action(query: &str) -> Action {
    Action::from_params(&Params::parse(query.as_bytes())).unwrap()
}

fn cutover(stage: CutoverStage, operations: &[CutoverOp]) -> pb::CutoverStatus {
    pb::CutoverStatus {
        task: "t".into(),
        id: 7,
        stage: stage.into(),
        steps: vec![pb::CutoverStep { began_at: 2_000, ..Default::default() }],
        operations: operations.iter().map(|it| *it as i32).collect(),
        scripts: vec!["accounts".into()],
        ..Default::default()
    }
}

fn history(cutovers: impl IntoIterator<Item = pb::CutoverStatus>) -> TaskHistory {
    TaskHistory { cutovers: cutovers.into_iter().collect(), ..TaskHistory::default() }
}

fn tab(frame: &Frame, cutover: pb::CutoverStatus, dry_run: Option<DryRun>) -> String {
    let history = history([cutover]);
    let tab =
        Tab::Cutover(history, Details { dry_run: dry_run.map(Into::into), ..Details::default() });
    task::render(frame, &response(vec![running("t", 0)]), &Setup::default(), &tab).unwrap()
}

fn buttons(html: &str) -> Vec<&str> {
    html.split("data-action=\"cutover")
        .skip(1)
        .filter_map(|rest| rest.split('"').next())
        .map(str::trim)
        .collect()
}

#[test]
fn a_form_chooses_options_but_no_traffic_command() {
    let start = action(
        "do=cutover&task=t&accept=1-a&accept=1-a,2-b&max-downtime=2m&pause-command=id&commands=id",
    );
    assert_eq!(start.command_line(), "dmctl cutover t --accept '1-a,2-b' --max-downtime 2m");

    let accept = vec!["1-a".into(), "2-b".into()];
    let options =
        Some(pb::CutoverOptions { accept, max_downtime_ms: 120_000, ..Default::default() });
    let request = pb::StartCutoverRequest {
        task: "t".into(),
        options,
        attended: false,
        commands: Vec::new(),
    };
    assert_eq!(start.request(), Request::StartCutover(request));

    for limit in ["0s", "5", "-1s", "1h", "999999999999999999m"] {
        assert!(!start.clone().with("max-downtime", limit).is_complete(), "{limit}");
    }
}

#[test]
fn only_the_button_that_says_so_discards_writes() {
    let discard = action("do=rollback+--method%3Ddiscard&task=t&cutover-id=7");
    assert_eq!(discard.command_line(), "dmctl rollback --method=discard t");

    let lossless = pb::RollbackRequest {
        task: "t".into(),
        id: 7,
        options: Some(Default::default()),
        ..Default::default()
    };

    let request =
        pb::RollbackRequest { method: "discard".into(), confirmed: true, ..lossless.clone() };
    assert_eq!(
        discard.preview(),
        Some(Request::Rollback(pb::RollbackRequest { dry_run: true, ..request.clone() }))
    );
    assert_eq!(discard.request(), Request::Rollback(request));
    assert_eq!(
        action("do=rollback&task=t&cutover-id=7&method=discard").request(),
        Request::Rollback(lossless)
    );
}

#[test]
fn a_reverse_task_that_is_behind_or_broken_is_shown_in_the_overview_and_the_tab() {
    for (severity, state) in [("warning", "Reverse task behind"), ("blocks", "Reverse task broken")]
    {
        let trouble = pb::CutoverFinding {
            severity: severity.into(),
            msg: "Its cause".into(),
            ..Default::default()
        };

        let status = pb::CutoverStatus {
            reverse_trouble: Some(trouble),
            ..cutover(CutoverStage::Done, &[])
        };
        let html = tab(&frame(""), status.clone(), None);
        assert!(html.contains(state) && html.contains("Its cause"), "{html}");

        let html = overview::render(&frame(""), &response(Vec::new()), &[status]);
        assert!(html.contains(state), "{html}");
        assert_eq!(html.contains("<title>(1) Tasks"), severity == "blocks");
    }
}

#[test]
fn a_needed_decision_leads_the_overview_and_has_two_buttons() {
    let operations = [CutoverOp::ContinueCutover, CutoverOp::ForgetCutover];
    let stuck =
        pb::CutoverStatus { needs_decision: true, ..cutover(CutoverStage::Committed, &operations) };
    let html = tab(&frame(""), stuck.clone(), None);
    assert_eq!(buttons(&html), ["continue", "forget"]);
    assert!(
        html.contains("let the leader finish")
            && html.contains("cutover-id=7")
            && html.contains("data-script")
    );

    let viewer = tab(&Frame { allows: Box::new(|_| false), ..frame("") }, stuck.clone(), None);
    assert!(buttons(&viewer).is_empty() && !viewer.contains("data-script"));

    let newer = pb::CutoverStatus { task: "u".into(), id: 8, ..cutover(CutoverStage::Done, &[]) };
    let html = overview::render(&frame(""), &response(Vec::new()), &[newer, stuck]);
    let listed: Vec<&str> =
        html.split("data-migration=\"").skip(1).map(|rest| &rest[..1]).collect();
    assert!(listed == ["t", "u"] && html.contains("<title>(1) Tasks"), "{html}");
}

#[test]
fn only_the_newest_checklist_offers_the_cutover() {
    let ready = pb::CutoverChecklist { ready: true, may_start: true, ..Default::default() };
    let response = pb::CheckCutoverResponse { checklist: Some(ready), ..Default::default() };
    let at = |time_ms| DryRun {
        action: action("do=cutover&task=t"),
        time_ms,
        response: response.clone(),
    };

    let refused = pb::CutoverStatus {
        checklist: Some(Default::default()),
        ..cutover(CutoverStage::Undone, &[])
    };
    assert_eq!(buttons(&tab(&frame(""), refused.clone(), Some(at(1_000)))), ["--dry-run"]);
    assert_eq!(buttons(&tab(&frame(""), refused, Some(at(3_000)))), ["--dry-run", "rehearse", ""]);
}

#[test]
fn an_outdated_checklist_is_not_shown() {
    let list = |ready| pb::CutoverChecklist { ready, may_start: ready, ..Default::default() };
    let answer = pb::CheckCutoverResponse { checklist: Some(list(true)), ..Default::default() };
    let dry_run = DryRun { action: action("do=cutover&task=t"), time_ms: 0, response: answer };
    let passed =
        Details { dry_run: Some(dry_run.into()), is_dry_run_outdated: true, ..Details::default() };
    let refused = pb::CutoverStatus {
        checklist: Some(list(false)),
        checklist_outdated: true,
        ..cutover(CutoverStage::Undone, &[])
    };

    for tab in
        [Tab::Cutover(history(None), passed), Tab::Cutover(history([refused]), Details::default())]
    {
        let status = response(vec![running("t", 0)]);
        let html = task::render(&frame(""), &status, &Setup::default(), &tab).unwrap();
        assert!(html.contains("data-readiness=\"Outdated\""), "{html}");
        assert!(!html.contains("id=\"checklist\"") && buttons(&html) == ["--dry-run"], "{html}");
    }
}

#[test]
fn a_cutover_lists_its_proxies_and_only_a_silent_one_can_be_removed() {
    let proxy = |name: &str, state: &str| pb::ProxyInfo {
        name: name.into(),
        state: state.into(),
        ..Default::default()
    };

    let held = pb::ProxyInfo {
        side: "source".into(),
        server: "db1:3306".into(),
        sessions: 2,
        ..proxy("a", "held")
    };

    let blocking = cutover(CutoverStage::Blocking, &[]);
    assert!(!tab(&frame(""), blocking.clone(), None).contains("Proxies"));

    let html = tab(
        &frame(""),
        pb::CutoverStatus { proxies: vec![held, proxy("b", "silent")], ..blocking },
        None,
    );
    assert!(html.contains("2 sessions on the source, db1:3306"), "{html}");
    assert!(html.contains("proxy=b") && !html.contains("proxy=a"), "{html}");
}

#[test]
fn a_form_chooses_what_the_proxies_do() {
    let start = action("do=cutover&task=t&max-hold=3s&move-idle-transactions=on");
    let options = Some(pb::CutoverOptions {
        max_hold_ms: 3_000,
        move_idle_transactions: true,
        ..Default::default()
    });

    let request = pb::StartCutoverRequest { task: "t".into(), options, ..Default::default() };
    assert_eq!(start.request(), Request::StartCutover(request));
    assert!(!start.with("max-hold", "3").is_complete());
}

#[test]
fn each_finding_that_can_be_accepted_has_its_own_checkbox() {
    let finding = |severity: &str, id: &str| pb::CutoverFinding {
        severity: severity.into(),
        id: id.into(),
        ..Default::default()
    };

    let findings = vec![
        finding("blocks", ""),
        finding("blocks", "1-a"),
        finding("blocks", "1-b"),
        finding("accepted", "1-c"),
    ];

    let items = vec![pb::CutoverItem { state: "blocks".into(), findings, ..Default::default() }];
    let checklist = Some(pb::CutoverChecklist { items, ..Default::default() });
    let response = pb::CheckCutoverResponse { checklist, ..Default::default() };
    let dry_run = DryRun {
        action: action("do=cutover+--dry-run&task=t&accept=1-c"),
        time_ms: 9_000,
        response,
    };

    let html = tab(&frame(""), cutover(CutoverStage::Undone, &[]), Some(dry_run));
    let values = |name: &str| -> Vec<String> {
        let start = format!("name=\"{name}\" value=\"");
        html.split(&start)
            .skip(1)
            .filter_map(|rest| rest.split('"').next())
            .map(str::to_owned)
            .collect()
    };
    assert_eq!(values("accept"), ["1-a", "1-b", "1-a,1-b"]);
    assert_eq!(values("revoke"), ["1-c"]);
}

fn summary(setup: &Setup, last: Option<pb::CutoverStatus>) -> String {
    let tab = Tab::Summary(history(last));
    task::render(&frame(""), &response(vec![running("t", 0)]), setup, &tab).unwrap()
}

#[test]
fn the_stage_bar_gives_the_address_that_its_commands_need() {
    for needs_master_addr in [false, true] {
        let setup = Setup {
            replicates: true,
            master_addrs: "m1:9000".into(),
            needs_master_addr,
            ..Setup::default()
        };
        assert_eq!(
            summary(&setup, None).contains("export DM_MASTER_ADDR=m1:9000"),
            needs_master_addr
        );
    }
}

#[test]
fn the_summary_follows_the_application_through_a_cutover_and_each_rollback() {
    use CutoverStage::{Blocking, Done, Undone};

    let rollback = |stage| pb::CutoverStatus { rollback: "reverse".into(), ..cutover(stage, &[]) };
    let revocable = |status| pb::CutoverStatus { can_roll_back: true, ..status };
    let discarded = pb::CutoverStatus { cause: "fell-back".into(), ..cutover(Undone, &[]) };
    for (last, side, of_cutover, of_rollback) in [
        (None, "Source", "pending", "pending"),
        (Some(cutover(Undone, &[])), "Source", "pending", "pending"),
        (Some(cutover(Blocking, &[])), "Blocked", "current", "pending"),
        (Some(revocable(cutover(Done, &[]))), "Target", "done", "pending"),
        (Some(rollback(Blocking)), "Blocked", "done", "current"),
        (Some(revocable(rollback(Undone))), "Target", "done", "pending"),
        (Some(rollback(Done)), "Source", "pending", "done"),
        (Some(discarded), "Source", "pending", "done"),
    ] {
        let can_roll_back = last.as_ref().is_some_and(|last| last.can_roll_back);
        let html = summary(&Setup { replicates: true, ..Setup::default() }, last);
        for part in [
            format!("data-application=\"{side}\""),
            format!("data-step=\"Cutover\" data-state=\"{of_cutover}\""),
            format!("data-step=\"Rollback\" data-state=\"{of_rollback}\""),
        ] {
            assert!(html.contains(&part), "{part} in {html}");
        }

        assert_eq!(html.contains("data-action=\"rollback\""), can_roll_back, "{html}");
    }
}

#[test]
fn a_rollback_that_is_refused_or_running_hides_nothing_of_the_cutover() {
    let mirror = pb::CutoverItem { name: "mirror".into(), ..Default::default() };
    let committed = pb::CutoverStatus {
        decides_primary: true,
        can_roll_back: true,
        late_writes: "found".into(),
        findings: vec![pb::CutoverFinding { code: 60970, ..Default::default() }],
        checklist: Some(pb::CutoverChecklist { items: vec![mirror], ..Default::default() }),
        has_validation_report: true,
        ..cutover(CutoverStage::Done, &[])
    };

    for (stage, state) in
        [(CutoverStage::Undone, "Refused"), (CutoverStage::Preparing, "Preparing")]
    {
        let attempt = pb::CutoverStatus {
            id: 8,
            reverse_trouble: (stage == CutoverStage::Undone).then(Default::default),
            rollback: "reverse".into(),
            cause: if stage == CutoverStage::Undone { "not-ready" } else { "" }.into(),
            ..cutover(stage, &[])
        };
        let both = [committed.clone(), attempt];

        // The cutover has stopped the task, so it has no subtasks.
        let stopped = response(Vec::new());
        let tab = Tab::Cutover(history(both.clone()), Details::default());
        let html = task::render(&frame(""), &stopped, &Setup::default(), &tab).unwrap();
        for part in [
            &format!("data-cutover=\"{state}\""),
            "data-cutover=\"Late writes\"",
            "data-finding=\"60970\"",
            "cutover/validation?cutover-id=7",
            "data-step=\"Mirror\" data-state=\"done\"",
        ] {
            assert!(html.contains(part), "{part} in {html}");
        }
        assert!(!html.contains("the source is writable"), "{html}");

        let html = overview::render(&frame(""), &stopped, &both);
        assert_eq!(html.contains("Late writes"), stage == CutoverStage::Undone, "{html}");
    }
}

#[test]
fn only_a_stored_validation_report_has_a_link() {
    for has_validation_report in [false, true] {
        let committed = pb::CutoverStatus {
            has_validation_report,
            sources: vec![pb::CutoverSource { binlog: "b.1:4".into(), ..Default::default() }],
            ..cutover(CutoverStage::Done, &[])
        };

        let html = tab(&frame(""), committed, None);
        assert_eq!(html.contains("data-report"), has_validation_report, "{html}");
    }
}

#[test]
fn a_merge_has_five_steps_but_no_proxy() {
    let html = summary(&Setup { replicates: true, merges_shards: true, ..Setup::default() }, None);
    assert_eq!(html.matches("data-step=").count(), 5);
    assert!(
        html.contains("--method=discard") && html.contains("data-action=\"check-statements\""),
        "{html}"
    );
    assert!(!html.contains("#proxy"), "{html}");
    assert!(summary(&Setup { replicates: true, ..Setup::default() }, None).contains("#proxy"));
}

#[test]
fn a_passed_checklist_is_ready_only_while_the_task_replicates() {
    let checklist =
        Some(pb::CutoverChecklist { ready: true, may_start: true, ..Default::default() });
    let answer = pb::CheckCutoverResponse { checklist, ..Default::default() };
    let dry_run = DryRun { action: action("do=cutover&task=t"), time_ms: 0, response: answer };
    let tab = Tab::Cutover(
        TaskHistory::default(),
        Details { dry_run: Some(dry_run.into()), ..Details::default() },
    );

    for (condition, readiness) in [("replicating", "Ready"), ("retrying", "Outdated")] {
        let mut subtask = running("t", 0);
        subtask.state.as_mut().unwrap().condition = condition.into();
        let html =
            task::render(&frame(""), &response(vec![subtask]), &Setup::default(), &tab).unwrap();
        assert!(html.contains(&format!("data-readiness=\"{readiness}\"")), "{html}");
    }
}
