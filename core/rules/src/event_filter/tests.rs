use dm_model::error::Coded;

use super::*;

fn rule(schema: &str, table: &str, events: &[&str], sql: &[&str], action: &str) -> Rule {
    let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    Rule {
        schema_pattern: schema.into(),
        table_pattern: table.into(),
        events: owned(events),
        sql_pattern: owned(sql),
        action: action.into(),
    }
}

fn filter(rules: &[Rule]) -> EventFilter {
    EventFilter::compile(rules, CaseSensitivity::Insensitive).unwrap()
}

fn drops(filter: &EventFilter, event: EventName) -> bool {
    filter.evaluate("shop", "orders", Some(event), None) == FilterDecision::Drop
}

#[test]
fn no_rule_keeps_everything() {
    assert_eq!(
        filter(&[]).evaluate("a", "b", Some(EventName::DropTable), Some("drop table b")),
        FilterDecision::Keep
    );
}

#[test]
fn ignore_drops_what_it_names_and_keeps_the_rest() {
    let filter =
        filter(&[rule("shop", "orders", &["Truncate Table", "drop table"], &[], "Ignore")]);
    assert!(drops(&filter, EventName::TruncateTable));
    assert!(!drops(&filter, EventName::Insert));
    assert_eq!(
        filter.evaluate("shop", "other", Some(EventName::DropTable), None),
        FilterDecision::Keep
    );
}

#[test]
fn do_drops_all_it_does_not_name() {
    let filter = filter(&[rule("shop", "", &["insert", "create table"], &[], "Do")]);
    assert!(!drops(&filter, EventName::Insert));
    assert!(drops(&filter, EventName::Update));
    assert_eq!(
        filter.evaluate("shop", "", Some(EventName::DropDatabase), None),
        FilterDecision::Drop
    );
}

#[test]
fn do_without_events_drops_every_known_event() {
    let filter = filter(&[rule("shop", "*", &[], &["."], "Do")]);
    assert!(drops(&filter, EventName::Insert));
    assert_eq!(filter.evaluate("shop", "t", None, Some("create trigger x")), FilterDecision::Keep);
}

#[test]
fn do_needs_events_and_sql_to_match() {
    let filter = filter(&[rule("shop", "*", &["all ddl"], &["^create"], "Do")]);
    assert_eq!(
        filter.evaluate("shop", "t", Some(EventName::CreateTable), Some("CREATE TABLE t (a int)")),
        FilterDecision::Keep
    );
    assert_eq!(
        filter.evaluate("shop", "t", Some(EventName::DropTable), Some("drop table t")),
        FilterDecision::Drop
    );
}

#[test]
fn error_stops_and_names_its_rule() {
    let filter = filter(&[rule("shop", "orders", &["delete"], &[], "Error")]);
    let table = TableName::new("shop", "ORDERS");
    assert_eq!(
        filter.evaluate_dml(&table, EventName::Delete),
        FilterDecision::Error("`shop`.`orders` Error", Some(EventName::Delete))
    );
    assert_eq!(filter.evaluate_dml(&table, EventName::Insert), FilterDecision::Keep);
}

#[test]
fn groups_cover_their_classes() {
    let dml = filter(&[rule("shop", "*", &["all dml"], &[], "Ignore")]);
    let ddl = filter(&[rule("shop", "*", &["all ddl"], &[], "Ignore")]);
    let incompatible = filter(&[rule("shop", "*", &["incompatible ddl changes"], &[], "Ignore")]);
    let all = filter(&[rule("shop", "*", &["all"], &[], "Ignore")]);
    for event in EventName::ALL {
        let class = event.class();
        assert_eq!(drops(&dml, *event), class == EventClass::Dml);
        assert_eq!(drops(&ddl, *event), class != EventClass::Dml);
        assert_eq!(drops(&incompatible, *event), class == EventClass::IncompatibleDdl);
        assert!(drops(&all, *event));
    }
}

#[test]
fn none_ends_the_list_for_the_events_it_covers() {
    let first = filter(&[rule("shop", "*", &["none ddl", "all"], &[], "Ignore")]);
    assert!(!drops(&first, EventName::DropTable));
    assert!(drops(&first, EventName::Insert));
    let late = filter(&[rule("shop", "*", &["drop table", "none", "insert"], &[], "Ignore")]);
    assert!(drops(&late, EventName::DropTable));
    assert!(!drops(&late, EventName::Insert));
}

#[test]
fn alter_table_is_a_name_and_not_a_group() {
    let filter = filter(&[rule("shop", "*", &["alter table"], &[], "Ignore")]);
    assert!(drops(&filter, EventName::AlterTable));
    assert!(!drops(&filter, EventName::DropColumn));
}

#[test]
fn of_changes_that_cannot_be_parted_the_strictest_verdict_counts() {
    let both = [EventName::ModifyConstraint, EventName::DropIndex];
    for (events, action, want) in [
        (&["drop index"][..], "Ignore", FilterDecision::Drop),
        (&["drop column"], "Ignore", FilterDecision::Keep),
        (&["modify constraint"], "Error", FilterDecision::Error("`shop`.`*` Error", Some(both[0]))),
        (&["drop index"], "Do", FilterDecision::Drop),
        (&["drop index", "modify constraint"], "Do", FilterDecision::Keep),
    ] {
        let filter = filter(&[rule("shop", "*", events, &[], action)]);
        assert_eq!(filter.evaluate_together("shop", "t", &both, None), want, "{action} {events:?}");
    }

    let mixed = filter(&[
        rule("shop", "", &["drop index"], &[], "Ignore"),
        rule("shop", "*", &["modify constraint"], &[], "Error"),
    ]);
    assert_eq!(
        mixed.evaluate_together("shop", "t", &both, None),
        FilterDecision::Error("`shop`.`*` Error", Some(both[0]))
    );
}

#[test]
fn a_statement_without_events_is_judged_by_its_text() {
    let filter = filter(&[rule("shop", "*", &["all ddl"], &["function"], "Ignore")]);
    assert_eq!(
        filter.evaluate_together("shop", "t", &[], Some("create function f")),
        FilterDecision::Drop
    );
    assert_eq!(
        filter.evaluate_together("shop", "t", &[], Some("create trigger x")),
        FilterDecision::Keep
    );
}

#[test]
fn sql_patterns_are_joined_unanchored_and_blind_to_case() {
    let filter = filter(&[rule("*", "", &[], &[r"^DROP\s+PROCEDURE", "add partition"], "Ignore")]);
    let evaluate = |sql| filter.evaluate("", "", None, Some(sql));
    assert_eq!(evaluate("drop  procedure p"), FilterDecision::Drop);
    assert_eq!(evaluate("alter table t ADD PARTITION x"), FilterDecision::Drop);
    assert_eq!(evaluate("/* */ drop procedure p"), FilterDecision::Keep);
}

#[test]
fn unparsable_statements_meet_only_rules_for_everything() {
    let filter =
        filter(&[rule("shop*", "", &[], &["."], "Ignore"), rule("*", "t", &[], &["."], "Ignore")]);
    assert_eq!(filter.evaluate("", "", None, Some("create function f")), FilterDecision::Keep);
    let star = self::filter(&[rule("*", "*", &[], &["function"], "Ignore")]);
    assert_eq!(star.evaluate("", "", None, Some("create function f")), FilterDecision::Drop);
}

#[test]
fn schema_rules_are_asked_before_table_rules() {
    let filter = filter(&[
        rule("shop", "orders", &["insert"], &[], "Error"),
        rule("shop", "", &["insert"], &[], "Ignore"),
    ]);
    assert!(drops(&filter, EventName::Insert));
}

#[test]
fn tilde_is_an_ordinary_character_here() {
    let filter = filter(&[rule("~sh", "", &["all"], &[], "Ignore")]);
    assert!(!drops(&filter, EventName::Insert));
}

#[test]
fn of_two_rules_with_the_same_patterns_the_first_counts() {
    let filter = filter(&[
        rule("Shop", "t", &["insert"], &[], "Ignore"),
        rule("shop", "T", &["delete"], &[], "Ignore"),
    ]);
    assert_eq!(filter.collisions(), ["`shop`.`T` Ignore"]);
    assert_eq!(filter.evaluate("shop", "t", Some(EventName::Delete), None), FilterDecision::Keep);
}

#[test]
fn rules_that_cannot_work_do_not_compile() {
    for rule in [
        rule("a", "b", &["all"], &[], "ignore"),
        rule("a", "b", &["all"], &[], ""),
        rule("a", "b", &["no such event"], &[], "Do"),
        rule("a", "b", &[], &["("], "Do"),
        rule("", "b", &["all"], &[], "Do"),
        rule("a*b", "", &["all"], &[], "Do"),
        rule("a", "b*c", &["all"], &[], "Do"),
    ] {
        let error = EventFilter::compile(&[rule], CaseSensitivity::Sensitive).unwrap_err();
        assert_eq!(error.code().number, 20037);
    }
}
