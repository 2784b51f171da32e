//! DDL on tables that may share their target with tables of other sources, or of the same one.

use dm_fence::{Existence, SequenceNumber, TableProgress};
use dm_model::SourceId;
use dm_rules::{CaseSensitivity, OtherSources, block_allow, route};
use dm_schema::StoredTableDef;

use super::*;
use crate::{
    engine::testbed::{Binlog, Shape, config, start},
    table_stream::{TableState, TableStream},
};

fn other_source(routes: &[route::Rule]) -> OtherSources {
    let id = SourceId::parse("two").unwrap();
    let allowed = block_allow::Rule::default();
    OtherSources::compile([(&id, &allowed, routes)], Some(CaseSensitivity::Sensitive)).unwrap()
}

pub(super) fn route(schema: &str, table: &str, to: (&str, &str)) -> route::Rule {
    route::Rule {
        schema_pattern: schema.to_owned(),
        table_pattern: table.to_owned(),
        target_schema: to.0.to_owned(),
        target_table: to.1.to_owned(),
        ..route::Rule::default()
    }
}

/// What becomes of a statement in schema `s`: `run` with its text, `nothing`, or `stop`.
fn outcome_of(
    sql: &str,
    own: &[route::Rule],
    others: &[route::Rule],
    others_have_all: bool,
) -> String {
    let mut binlog = Binlog::new(Shape::MariaDb);
    binlog.statement("s", sql);

    let mut config = config(Shape::MariaDb);
    config.router = route::Router::compile(own, CaseSensitivity::Sensitive).unwrap();
    config.merges.others = other_source(others);

    let start = start(Shape::MariaDb, &config);
    let mut script = Script::new(config, start, CREATE);
    script.others_have_all = others_have_all;

    match script.run(&binlog) {
        Err(stop) => {
            assert_eq!(stop.report.code, 60021, "{sql}");
            "stop".to_owned()
        }
        Ok(()) => {
            let ran = script.log.lines().find_map(|line| line.split_once(" ddl 1.0 `"));
            let is_silent = ran.is_none() && !script.log.contains("left out: ");
            assert!(!is_silent || sql.contains("orders_"), "{sql} is left out without a warning");
            ran.map_or_else(
                || "nothing".to_owned(),
                |(_, text)| text.split_once("` done").unwrap().0.to_owned(),
            )
        }
    }
}

#[test]
fn what_others_share_is_emptied_and_changed_by_none_alone() {
    let to_s = [route("shard_*", "", ("s", ""))];
    let elsewhere = [route("s", "", ("other", ""))];
    let statements = [
        ("TRUNCATE TABLE t", "TRUNCATE TABLE `s`.`t`", "nothing"),
        ("DROP TABLE t", "DROP TABLE IF EXISTS `s`.`t`", "nothing"),
        ("ALTER TABLE t ADD COLUMN w INT", "ALTER TABLE `s`.`t` ADD COLUMN w INT", "stop"),
        ("RENAME TABLE t TO u", "RENAME TABLE `s`.`t` TO `s`.`u`", "stop"),
        ("CREATE INDEX i ON t (v)", "CREATE INDEX i ON `s`.`t` (v)", "stop"),
        ("DROP DATABASE s", "DROP DATABASE IF EXISTS `s`", "nothing"),
        (
            "CREATE DATABASE s",
            "CREATE DATABASE IF NOT EXISTS `s`",
            "CREATE DATABASE IF NOT EXISTS `s`",
        ),
    ];

    for (sql, alone, shared) in statements {
        for others_have_all in [false, true] {
            let expected = if others_have_all { shared } else { alone };
            assert_eq!(
                outcome_of(sql, &[], &to_s, others_have_all),
                expected,
                "{sql}: a route of others leads there"
            );
            assert_eq!(
                outcome_of(sql, &[], &elsewhere, others_have_all),
                alone,
                "{sql}: theirs go elsewhere"
            );
        }

        assert_eq!(
            outcome_of(sql, &[], &[], false),
            alone,
            "{sql}: others have no table of that name"
        );
        assert_eq!(
            outcome_of(sql, &[], &[], true),
            shared,
            "{sql}: others have a table of that name"
        );
    }
}

#[test]
fn others_are_asked_for_each_statement_anew() {
    let mut binlog = Binlog::new(Shape::MariaDb);
    binlog.statement("s", "TRUNCATE TABLE t");
    binlog.statement("s", "TRUNCATE TABLE t");

    let mut config = config(Shape::MariaDb);
    config.merges.others = other_source(&[]);

    let start = start(Shape::MariaDb, &config);
    let mut script = Script::new(config, start, CREATE);
    script.run(&binlog).unwrap();
    assert_eq!(script.log.matches("read sharing").count(), 2, "{}", script.log);
    assert_eq!(script.log.matches("`TRUNCATE").count(), 2, "{}", script.log);
}

#[test]
fn a_retry_after_a_duplicate_key_keeps_its_batch_open_while_others_are_asked() {
    let mut binlog = Binlog::new(Shape::MariaDb);
    one_insert(&mut binlog, &t(), 1);
    binlog.statement("s", "TRUNCATE TABLE u");
    one_insert(&mut binlog, &t(), 3);

    let mut config = config(Shape::MariaDb);
    config.merges.others = other_source(&[]);
    let mut start = start(Shape::MariaDb, &config);
    start.role.combines = true;

    let mut script = Script::new(config, start, CREATE);
    script.run(&binlog).unwrap();
    let (before, after) = script.log.split_once("read sharing").unwrap();
    assert!(!before.contains("open applier"), "{}", script.log);
    assert!(after.contains("run transactions 1 3 "), "{}", script.log);
}

#[test]
fn names_that_change_within_one_target_change_nothing_there() {
    let own = [route("s", "orders_*", ("s", "orders"))];
    let to_orders = [route("x", "orders", ("s", "orders"))];
    for others in [&[][..], &to_orders] {
        for others_have_all in [false, true] {
            for sql in [
                "RENAME TABLE orders_1 TO orders_2",
                "ALTER TABLE orders_1 RENAME TO orders_2",
                "CREATE TABLE orders_3 LIKE orders_1",
            ] {
                assert_eq!(outcome_of(sql, &own, others, others_have_all), "nothing", "{sql}");
            }
        }
    }

    assert_eq!(
        outcome_of("CREATE TABLE a LIKE orders_1", &own, &[], false),
        "CREATE TABLE IF NOT EXISTS `s`.`a` LIKE `s`.`orders`"
    );
    assert_eq!(
        outcome_of("RENAME TABLE orders_1 TO a", &own, &[], false),
        "RENAME TABLE `s`.`orders` TO `s`.`a`"
    );
    assert_eq!(outcome_of("RENAME TABLE orders_1 TO a", &own, &to_orders, true), "stop");
}

#[test]
fn a_table_that_is_gone_shares_nothing() {
    let mut binlog = Binlog::new(Shape::MariaDb);
    binlog.statement("s", "CREATE TABLE orders_1 (id INT NOT NULL, PRIMARY KEY (id))");
    binlog.statement("s", "RENAME TABLE orders_1 TO orders_2");
    binlog.statement("s", "TRUNCATE TABLE orders_2");

    let mut config = config(Shape::MariaDb);
    let own = [route("s", "orders_*", ("s", "orders"))];
    config.router = route::Router::compile(&own, CaseSensitivity::Sensitive).unwrap();

    let start = start(Shape::MariaDb, &config);
    let mut script = Script::new(config, start, CREATE);
    script.run(&binlog).unwrap();
    assert!(script.log.contains("`TRUNCATE TABLE `s`.`orders``"), "{}", script.log);
}

/// A run that has just begun. It knows `stored` from their definitions, and `unseen` from the
/// source's list.
pub(super) fn restarted(
    routes: &[route::Rule],
    stored: &[&str],
    unseen: &[&str],
) -> (Config, Start) {
    let name = |text: &&str| {
        text.split_once('.').map(|(schema, table)| TableName::new(schema, table)).unwrap()
    };

    let mut config = config(Shape::MariaDb);
    config.router = route::Router::compile(routes, CaseSensitivity::Sensitive).unwrap();
    config.merges.unseen = unseen.iter().map(name).collect();

    let mut start = start(Shape::MariaDb, &config);
    start.table_defs.extend(stored.iter().map(|text| {
        StoredTableDef::new(name(text), SequenceNumber(0), Some(table_def(CREATE).into()))
    }));

    (config, start)
}

pub(super) fn read((config, start): (Config, Start), statements: &[&str]) -> Script {
    let mut binlog = Binlog::new(Shape::MariaDb);
    statements.iter().for_each(|sql| binlog.statement("s", sql));

    let mut script = Script::new(config, start, CREATE);
    let location = script.engine.stream_location().clone();
    let events = binlog.stream(&location.position);
    script.input(Input::StreamStarted { location, server_uuid: "uuid-a".into() }).unwrap();
    events.into_iter().for_each(|raw| script.input(Input::RawEvent(raw)).unwrap());

    script
}

/// What the target has executed, without quotes.
pub(super) fn executed(script: &Script) -> Vec<String> {
    let text = |line: &str| {
        Some(
            line.split_once(" ddl ")?
                .1
                .split_once(" `")?
                .1
                .split_once("` done")?
                .0
                .replace('`', ""),
        )
    };

    script.log.lines().filter_map(text).collect()
}

#[test]
fn ddl_reaches_no_table_that_the_task_never_had() {
    for (statements, expected) in [
        ("DROP DATABASE s", r#"DROP OwnTables({"a", "b"})"#),
        ("RENAME TABLE a TO c; DROP DATABASE s", r#"RENAME, DROP OwnTables({"b", "c"})"#),
        ("DROP TABLE IF EXISTS later", ""),
        ("DROP TABLE IF EXISTS a, reports", "DROP"),
        ("DROP TABLE reports, a", "DROP"),
        ("ALTER TABLE IF EXISTS reports DROP v", ""),
        ("RENAME TABLE IF EXISTS reports TO c", ""),
        ("CREATE OR REPLACE TABLE reports (id INT)", "CREATE NoRows"),
        ("CREATE OR REPLACE TABLE a (id INT)", "DROP, CREATE"),
        ("CREATE DATABASE d CHARSET latin1", "CREATE"),
        (
            "DROP DATABASE d; \
             CREATE DATABASE /*!32312 IF NOT EXISTS*/ d /*!40100 CHARSET latin1*/; \
             CREATE DATABASE IF NOT EXISTS d CHARSET ascii",
            "DROP OwnTables({}), \
             CREATE Defaults { alter: \"ALTER DATABASE `d` CHARSET latin1\" }, CREATE",
        ),
    ] {
        let (mut config, start) = restarted(&[], &["s.a", "s.b"], &["s.later"]);
        config.merges.is_copied = true;

        let marked: Vec<_> = statements.split("; ").map(|it| format!("{it} /* guard */")).collect();
        let script = read((config, start), &marked.iter().map(String::as_str).collect::<Vec<_>>());
        let guards = script.log.lines().filter(|line| line.contains("` done"));
        let guards = guards.filter_map(|line| Some(line.rsplit_once(']')?.1));
        let found = executed(&script).into_iter().zip(guards).map(|(sql, guard)| {
            let words = sql.split(' ').take(1).chain(guard.split_whitespace());
            words.collect::<Vec<_>>().join(" ")
        });

        assert_eq!(found.collect::<Vec<_>>().join(", "), expected, "{statements}");
    }
}

#[test]
fn a_dropped_schema_takes_its_own_tables_and_no_others() {
    let routes = [route("a", "t", ("s", "t")), route("s", "out", ("o", "out"))];
    let check = |tables: &[&str], statements: &[&str], expected: &[&str]| {
        for (stored, unseen) in [(tables, &[][..]), (&[][..], tables)] {
            let script = read(restarted(&routes, stored, unseen), statements);
            assert_eq!(executed(&script), expected, "{}", script.log);
        }
    };

    let drop_s = "DROP DATABASE s";
    let schema = "DROP DATABASE IF EXISTS s";
    check(&["s.u"], &[drop_s], &[schema]);
    check(&["s.u", "s.out"], &[drop_s], &["DROP TABLE IF EXISTS o.out", schema]);
    check(
        &["a.t", "s.u", "s.v"],
        &[drop_s],
        &["DROP TABLE IF EXISTS s.u", "DROP TABLE IF EXISTS s.v"],
    );

    check(&["a.t", "s.t"], &["TRUNCATE s.t", drop_s], &[]);
    check(&["a.t", "s.u"], &["DROP TABLE a.t", drop_s], &["DROP TABLE IF EXISTS s.t", schema]);
    check(
        &["a.t"],
        &["DROP DATABASE a", drop_s],
        &["DROP TABLE IF EXISTS s.t", "DROP DATABASE IF EXISTS a", schema],
    );
}

#[test]
fn a_table_that_is_detached_is_dropped_only_after_its_last_changes() {
    let (config, mut start) = restarted(&[route("s", "t", ("o", "t"))], &[], &[]);
    start.role.tables = vec![TableStream::new(
        t(),
        TableProgress::of_stream(&start.resume),
        TableState::Ready,
        UnixMillis(0),
    )];

    let statements = [
        "DROP DATABASE s",
        "CREATE DATABASE s",
        "CREATE TABLE s.n (id INT)",
        "DROP DATABASE IF EXISTS d",
    ];

    let script = read((config, start), &statements);
    assert_eq!(script.engine.status().blocked_on, None);
    assert_eq!(executed(&script), ["DROP DATABASE IF EXISTS d"]);
    assert_eq!(
        script.engine.reader.detached.tables().map(|it| it.table.as_str()).collect::<Vec<_>>(),
        ["", "n", "t"]
    );
}

#[test]
fn with_shard_mode_a_route_keeps_the_target_for_later_shards() {
    let (mut config, start) = restarted(&[], &["s.t"], &[]);
    config.merges.others = other_source(&[route("shard_*", "", ("s", ""))]);
    config.merges.is_sharded = true;

    let script = read((config, start), &["DROP TABLE t"]);
    assert!(
        executed(&script).is_empty() && script.log.contains("left out: DROP of `s`.`t`"),
        "{}",
        script.log
    );
}

/// A run whose list has these tables of the schema `s`, all with one target. The source has `later`
/// now.
fn listed(tables: &[(&str, Existence)]) -> (Config, Start) {
    let (mut config, mut start) = restarted(&[route("s", "*", ("o", "t"))], &[], &["s.later"]);
    config.merges.is_listed = true;

    let row = |(table, existence): &(&str, Existence)| {
        StoredTableDef::without_table_def(
            TableName::new("s", *table),
            SequenceNumber(0),
            *existence,
        )
    };
    start.table_defs.extend(tables.iter().map(row));

    (config, start)
}

#[test]
fn only_tables_that_exist_at_the_position_share_a_target() {
    let one = ("one", Existence::Exists);
    let two = ("two", Existence::Exists);
    let truncate = "TRUNCATE TABLE o.t";
    let drop = "DROP TABLE IF EXISTS o.t";
    let check = |tables: &[(&str, Existence)], statements: &[&str], expected: &[&str]| {
        let script = read(listed(tables), statements);
        assert_eq!(executed(&script), expected, "{}", script.log);
    };

    check(&[one], &["TRUNCATE one", "DROP TABLE one"], &[truncate, drop]);
    check(&[one, two], &["TRUNCATE one", "DROP TABLE one"], &[]);
    check(&[one, ("two", Existence::Gone)], &["TRUNCATE one"], &[truncate]);
    check(&[one, two], &["RENAME TABLE two TO three", "TRUNCATE one"], &[]);
    check(
        &[one, ("two", Existence::MayExist)],
        &["DROP TABLE IF EXISTS two", "TRUNCATE one"],
        &[truncate],
    );

    let child = "ALTER TABLE one ADD FOREIGN KEY (v) REFERENCES later (id)";
    assert_eq!(executed(&read(listed(&[one]), &[child, "TRUNCATE one"])).last().unwrap(), truncate);

    check(
        &[("one", Existence::MayExist)],
        &["DROP DATABASE s"],
        &[drop, "DROP DATABASE IF EXISTS s"],
    );
}

#[test]
fn a_table_that_may_exist_stops_a_task_without_a_lock() {
    for sql in ["TRUNCATE one", "DROP TABLE one", "ALTER TABLE one DROP v", "DROP DATABASE s"] {
        let (config, start) = listed(&[("one", Existence::Exists), ("two", Existence::MayExist)]);
        let mut binlog = Binlog::new(Shape::MariaDb);
        binlog.statement("s", sql);
        let stop = Script::new(config, start, CREATE).run(&binlog).unwrap_err();
        assert!(
            stop.report.code == 60038 && stop.report.message.contains("whether `s`.`two` exists"),
            "{stop}"
        );
    }

    let (mut config, start) = listed(&[("one", Existence::Exists), ("two", Existence::MayExist)]);
    config.merges.is_sharded = true;
    let script = read((config, start), &["DROP TABLE one"]);
    assert!(
        executed(&script).is_empty() && script.log.contains("left out: DROP of `s`.`one`"),
        "{}",
        script.log
    );
}

#[test]
fn a_schema_stays_if_a_table_that_may_exist_goes_there() {
    let (mut config, mut start) = restarted(&[route("a", "t", ("s", "t"))], &["s.u"], &["a.t"]);
    config.merges.is_listed = true;

    let table = TableName::new("a", "t");
    start.table_defs.push(StoredTableDef::without_table_def(
        table,
        SequenceNumber(0),
        Existence::MayExist,
    ));
    assert_eq!(
        executed(&read((config, start), &["DROP DATABASE s"])),
        ["DROP TABLE IF EXISTS s.u"]
    );
}

#[test]
fn a_shard_that_is_behind_keeps_its_target_after_its_schema_is_dropped() {
    let (config, mut start) = restarted(&[route("*", "t", ("o", "t"))], &["a.t", "s.t"], &[]);
    start.role.tables = vec![TableStream::new(
        t(),
        TableProgress::of_stream(&start.resume),
        TableState::Ready,
        UnixMillis(0),
    )];
    let script = read((config, start), &["DROP DATABASE s", "DROP TABLE a.t"]);
    assert_eq!(executed(&script), ["DROP DATABASE IF EXISTS s"]);
}

/// `two` is detached since transaction `since`, in this state.
fn with_two_detached(
    tables: &[(&str, Existence)],
    since: u64,
    state: TableState,
) -> (Config, Start) {
    let (config, mut start) = listed(tables);
    let progress =
        TableProgress { since: SequenceNumber(since), ..TableProgress::of_stream(&start.resume) };
    start.role.tables =
        vec![TableStream::new(TableName::new("s", "two"), progress, state, UnixMillis(0))];
    (config, start)
}

#[test]
fn a_ddl_waits_only_if_all_other_tables_of_its_target_are_behind() {
    let [one, two, three] = ["one", "two", "three"].map(|table| (table, Existence::Exists));
    for sql in ["TRUNCATE one", "CREATE TABLE new LIKE one"] {
        let waits = |tables: &[_], state| {
            let mut script = read(with_two_detached(tables, 1, state), &[sql]);
            assert!(executed(&script).is_empty(), "{}", script.log);
            !script.engine.take_committed().suspended.is_empty()
        };

        assert!(waits(&[one, two], TableState::Ready), "{sql}");
        assert!(
            waits(&[one, ("two", Existence::Gone)], TableState::Ready),
            "{sql}: it may have been created again"
        );
        assert!(!waits(&[one, two, three], TableState::Ready), "{sql}");
        assert!(
            !waits(&[one, two], TableState::NeedsCopy(String::new())),
            "{sql}: it would wait for ever"
        );
    }
}

#[test]
fn rows_that_a_later_copy_has_brought_are_not_removed() {
    let first = || with_two_detached(&[("one", Existence::Exists)], 6, TableState::Ready);
    assert_eq!(executed(&read(first(), &["TRUNCATE one"])), ["TRUNCATE TABLE o.t"]);

    let (config, mut start) = first();
    let two = TableName::new("s", "two");
    start.table_defs.push(StoredTableDef::new(
        two,
        SequenceNumber(5),
        Some(table_def(CREATE).into()),
    ));
    assert!(executed(&read((config, start), &["TRUNCATE one"])).is_empty());
}

#[test]
fn a_merged_table_keeps_the_schema_that_has_all_its_shards() {
    let (mut config, start) =
        restarted(&[route("s", "t?", ("s", "t"))], &["s.t1", "s.t2", "s.u"], &[]);
    config.merges.is_listed = true;
    assert_eq!(
        executed(&read((config, start), &["DROP DATABASE s"])),
        ["DROP TABLE IF EXISTS s.u"]
    );
}
