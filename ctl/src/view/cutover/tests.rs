use dm_proto::pb::{CutoverAdvice, CutoverChecklist, CutoverSource};
use expect_test::{Expect, expect};

use super::*;

fn check(render: impl Fn(&Page) -> String, expected: &Expect) {
    let page = Page { dmctl: "dmctl --master-addr dm1:8261".into(), task: "shop".into(), width: 80 };
    expected.assert_eq(&console::strip_ansi_codes(&render(&page)));
}

fn item(title: &str, state: &str, summary: &str) -> CutoverItem {
    let (name, title) = (title.to_lowercase(), title.to_owned());
    CutoverItem { name, title, state: state.into(), summary: summary.into(), ..Default::default() }
}

#[test]
fn a_finding_has_its_fix_and_a_command_that_is_not_wrapped() {
    let finding = CutoverFinding {
        severity: "blocks".into(),
        code: 7,
        msg: "the account `app\x1b[2J` is locked in the target, so the application cannot log in there".into(),
        fix: "Unlock it, and run `dmctl cutover shop --dry-run` again.".into(),
        command: format!("ALTER USER {} ACCOUNT UNLOCK;", ["'app'@'10.0.0.%'"; 4].join(", ")),
        id: "7-0123456789".into(),
        accept_command: "dmctl cutover --dry-run shop --accept 7-0123456789".into(),
    };
    let items = vec![
        item("Data", "ok", "3 tables with 1,200 rows are equal, and replication has caught up."),
        CutoverItem { findings: vec![finding], ..item("Accounts", "blocks", "1 account uses the source.") },
        item("Statistics", "not checked", "No table was examined."),
    ];
    let verdict = "Not ready. What remains: Accounts.".into();
    let checklist = Some(CutoverChecklist { items, verdict, ..Default::default() });
    let tables = [("shop.orders", TableResult::Equal), ("shop.log", TableResult::NotCompared)]
        .map(|(table, result)| ComparedTable { table: table.into(), result: result.into(), ..Default::default() });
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
        summary: "The application belongs on the target.".into(),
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
            source: "s1".into(),
            address: "db1:3306".into(),
            restrictions: vec!["app@% is locked".into()],
            binlog: "bin.000002:4".into(),
            ..Default::default()
        }],
        target: "db2:3306".into(),
        next_steps: vec![CutoverAdvice { msg: "To go back:".into(), command: "dmctl rollback shop".into() }],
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
          - source s1: db1:3306 at bin.000002:4
            app@% is locked
          - target: db2:3306

        Outstanding commands
          - switch
              ./traffic switch

        Next steps
          - To go back:
              dmctl --master-addr dm1:8261 rollback shop

        The application belongs on the target."#]],
    );
}

#[test]
fn one_command_accepts_the_listed_findings_of_an_item() {
    let finding = |id: &str| CutoverFinding { severity: "blocks".into(), id: id.into(), ..Default::default() };
    let item = CutoverItem {
        findings: vec![finding(""), finding("7-a"), finding("7-b")],
        accept_command: "dmctl cutover --dry-run shop --accept 7-a,7-b".into(),
        ..item("Schema", "blocks", "")
    };
    check(
        |page| page.item(&item).lines().skip(4).map(str::trim).collect::<Vec<_>>().join(" "),
        &expect!["To accept these 2 findings: dmctl --master-addr dm1:8261 cutover --dry-run shop --accept 7-a,7-b"],
    );
}
