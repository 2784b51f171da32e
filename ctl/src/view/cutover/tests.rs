use dm_proto::pb::{CutoverAdvice, CutoverChecklist, CutoverSource};
use expect_test::{Expect, expect};

use super::*;

fn check(render: impl Fn(&Page) -> String, expected: &Expect) {
    let page =
        Page { dmctl: "dmctl --master-addr dm1:8261".into(), task: "shop".into(), width: 80 };
    expected.assert_eq(&console::strip_ansi_codes(&render(&page)));
}

fn item(title: &str, state: &str, summary: &str) -> CutoverItem {
    let name = title.to_lowercase();
    let title = title.to_owned();
    CutoverItem { name, title, state: state.into(), summary: summary.into(), ..Default::default() }
}

#[test]
fn a_finding_has_its_fix_and_a_command_that_is_not_wrapped() {
    let finding = CutoverFinding {
        severity: "blocks".into(),
        code: 7,
        msg: "the account `app\x1b[2J` is locked in the target, so the application cannot \
              log in there"
            .into(),
        fix: "Unlock it, and run `dmctl cutover shop --dry-run` again.".into(),
        command: format!("ALTER USER {} ACCOUNT UNLOCK;", ["'app'@'10.0.0.%'"; 4].join(", ")),
        id: "7-0123456789".into(),
        accept_command: "dmctl cutover --dry-run shop --accept 7-0123456789".into(),
        loses_rows: false,
    };

    let items = vec![
        item("Data", "ok", "3 tables with 1,200 rows are equal, and replication has caught up."),
        CutoverItem {
            findings: vec![finding],
            ..item("Accounts", "blocks", "1 account uses the source.")
        },
        item("Statistics", "not checked", "No table was examined."),
    ];
    let verdict = "Not ready. What remains: Accounts.".into();
    let checklist = Some(CutoverChecklist { items, verdict, ..Default::default() });

    let tables = [("shop.orders", TableResult::Equal), ("shop.log", TableResult::NotCompared)].map(
        |(table, result)| ComparedTable {
            table: table.into(),
            result: result.into(),
            ..Default::default()
        },
    );
    let response = CheckCutoverResponse { checklist, tables: tables.into(), ..Default::default() };
    check(
        |page| page.dry_run(&response, &["./shop-accounts.sql".into()]),
        &expect![[r#"
        Checklist of task shop
          Data        ok           3 tables with 1,200 rows are equal, and replication
                                   has caught up.
          Accounts    blocks       1 account uses the source.
            - blocks: the account `app\u{1b}[2J` is locked in the target, so the
              application cannot log in there (7-0123456789)
              Fix: Unlock it, and run
              `dmctl --master-addr dm1:8261 cutover shop --dry-run` again.
                ALTER USER 'app'@'10.0.0.%', 'app'@'10.0.0.%', 'app'@'10.0.0.%', 'app'@'10.0.0.%' ACCOUNT UNLOCK;
              Or accept it:
                dmctl --master-addr dm1:8261 cutover --dry-run shop --accept 7-0123456789

          Statistics  not checked  No table was examined.

        TABLE     RESULT        ROWS SCANNED  NOTE
        shop.log  not compared  0

        Files
          - ./shop-accounts.sql

        Not ready. What remains: Accounts."#]],
    );
}

#[test]
fn one_command_accepts_the_findings_of_all_items() {
    let blocked = |title, id: &str| CutoverItem {
        findings: vec![CutoverFinding {
            severity: "blocks".into(),
            id: id.into(),
            ..Default::default()
        }],
        accept_command: format!("dmctl cutover --dry-run shop --accept {id}"),
        ..item(title, "blocks", "")
    };

    let items = [blocked("Data", "1-a"), item("Schema", "ok", ""), blocked("Settings", "2-b")];
    check(|page| page.acceptance(&items[..2]), &expect![""]);
    check(
        |page| page.acceptance(&items),
        &expect![[r#"
        Fix what you can. If the application tolerates all 2 findings, accept them:
          dmctl --master-addr dm1:8261 cutover --dry-run shop --accept 1-a,2-b"#]],
    );
}

#[test]
fn the_report_shows_the_pause_and_an_outstanding_command() {
    let step = |title: &str, state: &str, duration_ms, in_outage| CutoverStep {
        title: title.into(),
        state: state.into(),
        duration_ms,
        in_outage,
        ..Default::default()
    };

    let status = CutoverStatus {
        stage: CutoverStage::Committed.into(),
        summary: "The primary is now db2:3306/shop.".into(),
        steps: vec![
            step("Prepare", "done", 12_300, false),
            step("Block", "done", 41, true),
            step("Watch", "waiting", 0, false),
        ],
        outage_began_at: 1,
        in_outage: true,
        downtime_ms: 2_345,
        max_downtime_ms: 30_000,
        outstanding_commands: vec!["switch".into()],
        sources: vec![CutoverSource {
            side: "db1:3306/shop".into(),
            restrictions: vec!["app@% is locked".into()],
            binlog: "bin.000002:4".into(),
            ..Default::default()
        }],
        next_steps: vec![CutoverAdvice {
            msg: "To roll back:".into(),
            command: "dmctl rollback shop".into(),
        }],
        target_side: "db2:3306/shop".into(),
        ..Default::default()
    };

    let commands = [TrafficCommand { name: "switch".into(), text: "./traffic switch".into() }];
    check(
        |page| page.report(&status, &commands, &[]),
        &expect![[r#"
        STEP     STATE    TIME
        Prepare  done        12 s
        Block    done       41 ms  writes paused
        Watch    waiting

        Writes have been paused for 2.3 s (limit: 30 s).

        Servers
          - from db1:3306/shop at bin.000002:4
            app@% is locked
          - to db2:3306/shop

        Outstanding commands
          - switch
              ./traffic switch

        Next steps
          - To roll back:
              dmctl --master-addr dm1:8261 rollback shop

        The primary is now db2:3306/shop."#]],
    );
}

#[test]
fn one_command_accepts_the_listed_findings_of_an_item() {
    let finding = |id: &str| CutoverFinding {
        severity: "blocks".into(),
        id: id.into(),
        ..Default::default()
    };

    let item = CutoverItem {
        findings: vec![finding(""), finding("7-a"), finding("7-b")],
        accept_command: "dmctl cutover --dry-run shop --accept 7-a,7-b".into(),
        ..item("Schema", "blocks", "")
    };

    check(
        |page| page.item(&item).lines().skip(4).map(str::trim).collect::<Vec<_>>().join(" "),
        &expect![
            "To accept these 2 findings: dmctl --master-addr dm1:8261 cutover --dry-run shop \
             --accept 7-a,7-b"
        ],
    );
}

#[test]
fn the_report_of_a_success_has_twelve_lines_whatever_was_found() {
    let warning = |code| CutoverFinding {
        severity: "warning".into(),
        code,
        msg: "odd".into(),
        ..Default::default()
    };

    let items = vec![CutoverItem {
        findings: (2..9).map(warning).collect(),
        ..item("Data", "warning", "")
    }];

    let source =
        CutoverSource { restrictions: vec!["account app@% locked".into()], ..Default::default() };
    let advice =
        |msg: &str, command: &str| CutoverAdvice { msg: msg.into(), command: command.into() };
    let status = CutoverStatus {
        stage: CutoverStage::Done.into(),
        summary: "The primary is now db2:3306/shop.".into(),
        checklist: Some(CutoverChecklist { items, verdict: "Ready.".into(), ..Default::default() }),
        findings: vec![warning(1)],
        sources: vec![source; 30],
        source_side: "db1:3306/shop".into(),
        next_steps: vec![
            advice("Connect the application to it.", ""),
            advice("To roll back:", "dmctl rollback shop"),
        ],
        ..Default::default()
    };

    let paths = ["./shop-objects.sql".to_owned(), "./shop-validation.html".to_owned()];
    check(
        |page| page.brief(&status, &paths).unwrap(),
        &expect![[r#"
        Checklist: Ready.
        Warning: odd (1)
        Warning: odd (2)
        Warning: odd (3)
        Warning: odd (4)
        Writes to db1:3306/shop stay blocked: account app@% locked
        Files: ./shop-objects.sql ./shop-validation.html
        Connect the application to it.
        To roll back: dmctl --master-addr dm1:8261 rollback shop
        The full report, with 4 more warnings: dmctl --master-addr dm1:8261 cutover status shop

        The primary is now db2:3306/shop."#]],
    );

    let late_write = CutoverFinding { severity: "blocks".into(), ..warning(1) };
    for unfinished in [
        CutoverStatus { findings: vec![late_write], ..status.clone() },
        CutoverStatus { outstanding_commands: vec!["resume".into()], ..status.clone() },
        CutoverStatus { stage: CutoverStage::Undone.into(), ..status.clone() },
    ] {
        assert_eq!(Page::new("dmctl".into(), "shop").brief(&unfinished, &paths), None);
    }
}
