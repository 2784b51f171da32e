//! Scripts for DDL with expected output: what runs in the target, what is left out, and what stops
//! the run.

use super::*;
use crate::engine::testbed;

#[test]
fn a_ddl_runs_between_the_rows_before_and_after_it() {
    let mut binlog = Binlog::new(Shape::MariaDb);
    binlog.statement("s", "CREATE TABLE t (id INT NOT NULL, v INT, PRIMARY KEY (id))");
    one_insert(&mut binlog, &t(), 1);
    binlog.statement("s", "ALTER TABLE t COMMENT 'a', ADD INDEX k (v)");
    one_insert(&mut binlog, &t(), 2);
    binlog.statement("s", "GRANT ALL ON *.* TO u");

    check(
        config(Shape::MariaDb),
        &binlog,
        expect![[r#"
        open applier 0
        report 0
        applier 0 idle low_watermark 0 at 4, 0 definitions
        applier 0 ddl 1.0 `CREATE TABLE IF NOT EXISTS `s`.`t` (id INT NOT NULL, v INT, PRIMARY KEY (id))` done [1] definitions [`s`.`t`]
        read target `s`.`t`
        applier 0 run transactions 2 above 1 at 133: +["1", "NULL"]
        applier 0 ddl 3.0 `ALTER TABLE `s`.`t` COMMENT 'a', ADD INDEX k (v)` done [3] definitions [`s`.`t`]
        read target `s`.`t`
        applier 0 run transactions 4 above 3 at 386: +["2", "NULL"]
        applier 0 idle low_watermark 5 at 618, 0 definitions
        report 5
        drained
    "#]],
    );
}

#[test]
fn a_statement_not_understood_stops_with_a_workaround_and_skip_is_one() {
    let mut binlog = Binlog::new(Shape::MariaDb);
    binlog.statement("s", "FROBNICATE t");
    one_insert(&mut binlog, &t(), 1);
    check(
        config(Shape::MariaDb),
        &binlog,
        expect![[r#"
        open applier 0
        report 0
        applier 0 idle low_watermark 0 at 4, 0 definitions
        stop [code=36067:class=sync-unit:scope=internal:level=high], Message: startLocation: [position: (mysql-bin.000001, 42), gtid-set: ], endLocation: [position: (mysql-bin.000001, 88), gtid-set: 0-1-1], origin SQL: [FROBNICATE t]: cannot understand the statement, RawCause: statement starting with "FROBNICATE t" is not known, Workaround: use `binlog skip` or `binlog replace` for this statement, or filter it in the task
    "#]],
    );

    let position = dm_model::BinlogPosition::new(testbed::FILE, binlog.events[1].start);
    let operators = vec![Operator { position: position.clone(), action: BinlogAction::Skip }];
    check(
        Config { operators, ..config(Shape::MariaDb) },
        &binlog,
        expect![[r#"
        open applier 0
        report 0
        applier 0 idle low_watermark 0 at 4, 0 definitions
        read target `s`.`t`
        read source `s`.`t`
        applier 0 run transactions 2 above 1 at 88: +["1", "NULL"]
        applier 0 idle low_watermark 2 at 227, 0 definitions
        report 2
        drained
    "#]],
    );

    let replace = BinlogAction::Replace(vec!["ALTER TABLE s.t COMMENT 'x'".into()]);
    let operators = vec![Operator { position, action: replace }];
    check(
        Config { operators, ..config(Shape::MariaDb) },
        &binlog,
        expect![[r#"
        open applier 0
        report 0
        applier 0 idle low_watermark 0 at 4, 0 definitions
        applier 0 ddl 1.0 `ALTER TABLE `s`.`t` COMMENT 'x'` done [1] definitions []
        read target `s`.`t`
        read source `s`.`t`
        applier 0 run transactions 2 above 1 at 88: +["1", "NULL"]
        applier 0 idle low_watermark 2 at 227, 0 definitions
        report 2
        drained
    "#]],
    );
}

#[test]
fn a_skipped_ddl_still_changes_the_definition_of_later_rows() {
    let mut binlog = Binlog::new(Shape::MariaDb);
    binlog.statement("s", "CREATE TABLE u (id INT NOT NULL, PRIMARY KEY (id))");
    binlog.statement("s", "ALTER TABLE u ADD COLUMN v INT");
    one_insert(&mut binlog, &TableName::new("s", "u"), 1);

    let position = dm_model::BinlogPosition::new(testbed::FILE, binlog.events[3].start);
    let operators = vec![Operator { position, action: BinlogAction::Skip }];
    check(
        Config { operators, ..config(Shape::MariaDb) },
        &binlog,
        expect![[r#"
        open applier 0
        report 0
        applier 0 idle low_watermark 0 at 4, 0 definitions
        applier 0 ddl 1.0 `CREATE TABLE IF NOT EXISTS `s`.`u` (id INT NOT NULL, PRIMARY KEY (id))` done [1] definitions [`s`.`u`]
        read target `s`.`u`
        applier 0 skip ddl 2
        applier 0 run transactions 3 above 2 at 228: +["1", "NULL"]
        applier 0 idle low_watermark 3 at 367, 0 definitions
        report 3
        drained
    "#]],
    );
}

#[test]
fn a_merged_target_is_created_and_never_dropped_and_other_ddl_stops() {
    let mut binlog = Binlog::new(Shape::MariaDb);
    binlog.statement("s", "CREATE TABLE t (id INT NOT NULL, v INT, PRIMARY KEY (id))");
    binlog.statement("s", "TRUNCATE TABLE t");
    binlog.statement("s", "ALTER TABLE t ADD COLUMN w INT");

    let merges = Merges { targets: [t()].into(), ..Merges::default() };
    check(
        Config { merges, ..config(Shape::MariaDb) },
        &binlog,
        expect![[r#"
        open applier 0
        report 0
        applier 0 idle low_watermark 0 at 4, 0 definitions
        applier 0 ddl 1.0 `CREATE TABLE IF NOT EXISTS `s`.`t` (id INT NOT NULL, v INT, PRIMARY KEY (id))` done [1] definitions [`s`.`t`]
        left out: TRUNCATE of `s`.`t`: its rows stay in `s`.`t`, which other tables share
        applier 0 skip ddl 2
        applier 0 idle low_watermark 2 at 221, 0 definitions
        stop [code=60021:class=sync-unit:scope=upstream:level=high], Message: startLocation: [position: (mysql-bin.000001, 259), gtid-set: 0-1-2], endLocation: [position: (mysql-bin.000001, 323), gtid-set: 0-1-3], origin SQL: [ALTER TABLE t ADD COLUMN w INT]: table `s`.`t` shares its target `s`.`t` with other tables, Workaround: change the target by hand so that it fits all source tables, then `binlog skip` this statement on each source. A task with `shard-mode` does this by itself
    "#]],
    );
}

#[test]
fn a_table_created_from_a_query_is_a_ddl_and_rows_in_one_transaction() {
    let mut binlog = Binlog::new(Shape::MySqlGtid);
    binlog.begin();
    binlog
        .query("s", "CREATE TABLE t (id INT NOT NULL, v INT, PRIMARY KEY (id)) START TRANSACTION");
    binlog.table_map(1, &t(), 2);
    binlog.insert(1, &[vec![Some(1), None]]);
    binlog.commit();

    check(
        config(Shape::MySqlGtid),
        &binlog,
        expect![[r#"
        open applier 0
        report 0
        applier 0 idle low_watermark 0 at 4, 0 definitions
        applier 0 ddl 1.0 `CREATE TABLE IF NOT EXISTS `s`.`t` (id INT NOT NULL, v INT, PRIMARY KEY (id))` done [1] definitions [`s`.`t`]
        read target `s`.`t`
        applier 0 run transactions 2 above 0 at 4: +["1", "NULL"]
        applier 0 idle low_watermark 2 at 296, 0 definitions
        report 2
        drained
    "#]],
    );
}

#[test]
fn a_statement_between_replicated_and_filtered_tables_waits_for_an_operator() {
    let config = || {
        let mut config = config(Shape::MariaDb);
        let rule =
            dm_rules::block_allow::Rule { do_dbs: vec!["s".to_owned()], ..Default::default() };
        config.block_allow = dm_rules::block_allow::BlockAllowList::compile(
            &rule,
            dm_rules::CaseSensitivity::Sensitive,
        )
        .expect("a rule");
        config
    };

    for sql in [
        "RENAME TABLE t TO archive.t",
        "RENAME TABLE staging.t TO t",
        "ALTER TABLE t RENAME archive.t",
        "ALTER TABLE t EXCHANGE PARTITION p WITH TABLE staging.t",
    ] {
        let mut binlog = Binlog::new(Shape::MariaDb);
        binlog.statement("s", sql);
        let mut script = Script::new(config(), start(Shape::MariaDb, &config()), CREATE);
        let stop = script.run(&binlog).expect_err(sql);
        assert_eq!((stop.report.code, stop.ddl.as_deref()), (60030, Some(sql)));
    }

    let mut binlog = Binlog::new(Shape::MariaDb);
    binlog.statement("s", "RENAME TABLE staging.t TO archive.t");
    binlog.statement("s", "DROP TABLE t, staging.t");

    let mut script = Script::new(config(), start(Shape::MariaDb, &config()), CREATE);
    script.run(&binlog).expect("each of these is about one side");
    assert!(
        script.log.contains("DROP TABLE IF EXISTS `s`.`t`") && !script.log.contains("staging"),
        "{}",
        script.log
    );
}

/// The DDLs that run in the target under an event filter, when `t` has the columns `id` and `v` at
/// first.
fn filtered(events: &str, action: &str, sqls: &[&str]) -> Result<Vec<String>, RunError> {
    let mut binlog = Binlog::new(Shape::MariaDb);
    binlog.statement("s", CREATE);
    for sql in sqls {
        binlog.statement("s", sql);
    }

    let rule = dm_rules::event_filter::Rule {
        schema_pattern: "s".to_owned(),
        table_pattern: "t".to_owned(),
        events: vec![events.to_owned()],
        action: action.to_owned(),
        ..Default::default()
    };

    let mut config = config(Shape::MariaDb);
    config.event_filter =
        dm_rules::event_filter::EventFilter::compile(&[rule], dm_rules::CaseSensitivity::Sensitive)
            .expect("a rule");

    let mut script = Script::new(config.clone(), start(Shape::MariaDb, &config), CREATE);
    script.run(&binlog)?;

    let of_ddl = |line: &str| {
        line.split_once("ALTER TABLE `s`.`t` ")?
            .1
            .split_once("` done")
            .map(|(sql, _)| sql.to_owned())
    };

    Ok(script.log.lines().filter_map(of_ddl).collect())
}

const ALTERS: &[&str] = &[
    "ALTER TABLE t ADD w VARCHAR(20), DROP v",
    "ALTER TABLE t MODIFY w VARCHAR(30)",
    "ALTER TABLE t MODIFY w VARCHAR(10), COMMENT 'x'",
    "ALTER TABLE t ADD INDEX i (w)",
    "ALTER TABLE t ADD INDEX i (id), DROP INDEX i",
];

#[test]
fn a_filter_of_incompatible_changes_lets_harmless_ones_through() {
    let run = filtered("incompatible ddl changes", "Ignore", ALTERS).expect("nothing to stop for");
    assert_eq!(run, ["ADD w VARCHAR(20)", "MODIFY w VARCHAR(30)", "COMMENT 'x'"]);
    let stop = filtered("incompatible ddl changes", "Error", ALTERS).expect_err("a dropped column");
    assert_eq!((stop.report.code, stop.ddl.as_deref()), (36015, Some(ALTERS[0])));
}

#[test]
fn a_filter_of_alter_table_is_about_changes_without_a_name_of_their_own() {
    let run = filtered("alter table", "Ignore", ALTERS).expect("nothing to stop for");
    assert_eq!(
        run,
        ["DROP v", "MODIFY w VARCHAR(10)", "ADD INDEX i (w)", "ADD INDEX i (id), DROP INDEX i"]
    );
}

#[test]
fn an_alter_that_cannot_be_split_is_left_out_for_any_of_its_clauses() {
    let swap = &["ALTER TABLE t ADD INDEX i (v)", "ALTER TABLE t ADD INDEX i (id), DROP INDEX i"];
    for (events, action) in [("drop index", "Ignore"), ("modify constraint", "Do")] {
        let run = filtered(events, action, swap).expect("nothing to stop for");
        assert_eq!(run, ["ADD INDEX i (v)"], "{events} {action}");
    }
}

#[test]
fn every_kind_of_ddl_has_its_name_in_filters() {
    for kind in dm_ddl::EventKind::ALL {
        assert!(kind.as_str().parse::<dm_rules::EventName>().is_ok(), "{kind:?}");
    }
}

#[test]
fn a_ddl_that_spells_its_table_in_another_case_waits_for_its_rows() {
    let mut binlog = Binlog::new(Shape::MariaDb);
    one_insert(&mut binlog, &t(), 1);
    binlog.statement("S", "TRUNCATE TABLE T");
    one_insert(&mut binlog, &t(), 2);

    let config = Config { case_sensitive: false, ..config(Shape::MariaDb) };
    let mut script = Script::new(config.clone(), start(Shape::MariaDb, &config), CREATE);
    let location = script.engine.stream_location().clone();
    let mut inputs: std::collections::VecDeque<Input> =
        [Input::StreamStarted { location: location.clone(), server_uuid: "uuid-a".into() }].into();
    inputs.extend(binlog.stream(&location.position).into_iter().map(Input::RawEvent));

    let mut rows = Vec::new();
    while let Some(input) = inputs.pop_front() {
        script.engine.handle(UnixMillis(1), input).unwrap();
        while let Some(command) = script.engine.poll() {
            script.write(&command);
            let is_of_rows = matches!(command, Command::Run { .. });
            let answer = script.answer(command);
            if is_of_rows { rows.extend(answer) } else { inputs.extend(answer) }
        }
    }

    script.log += "the first rows are there\n";
    for answer in rows {
        script.input(answer).unwrap();
    }

    script.input(Input::Drain).unwrap();
    expect![[r#"
        open applier 0
        report 0
        read target `s`.`t`
        applier 0 idle low_watermark 0 at 4, 0 definitions
        read source `s`.`t`
        applier 0 run transactions 1 above 0 at 4: +["1", "NULL"]
        the first rows are there
        applier 0 ddl 2.0 `TRUNCATE TABLE `s`.`t`` done [2] definitions []
        read target `s`.`t`
        applier 0 run transactions 3 above 2 at 231: +["2", "NULL"]
        applier 0 idle low_watermark 3 at 370, 0 definitions
        report 3
        drained
    "#]]
    .assert_eq(&script.log);
}

#[test]
fn every_name_in_a_ddl_is_spelled_as_where_its_rows_are_logged() {
    let mut binlog = Binlog::new(Shape::MariaDb);
    for sql in [
        "CREATE DATABASE Shop",
        "CREATE TABLE Orders (Id INT PRIMARY KEY, C INT, FOREIGN KEY (C) REFERENCES Clients (Id))",
        "CREATE TABLE COPY LIKE shop.ORDERS",
        "RENAME TABLE Copy TO Old.Copy, ORDERS TO orders2",
        "ALTER TABLE Orders2 ADD Note TEXT, RENAME Orders3, COMMENT 'A'",
        "DROP DATABASE SHOP",
    ] {
        binlog.statement("Shop", sql);
    }

    let config = Config { case_sensitive: false, ..config(Shape::MariaDb) };
    check(
        config,
        &binlog,
        expect![[r#"
            open applier 0
            report 0
            applier 0 idle low_watermark 0 at 4, 0 definitions
            applier 0 ddl 1.0 `CREATE DATABASE IF NOT EXISTS `shop`` done [1] definitions []
            applier 0 ddl 2.0 `CREATE TABLE IF NOT EXISTS `shop`.`orders` (Id INT PRIMARY KEY, C INT, KEY `C` (`C`), CONSTRAINT `orders_ibfk_1` FOREIGN KEY (C) REFERENCES `shop`.`clients` (Id))` done [] definitions []
            applier 0 skip ddl 2
            applier 0 ddl 3.0 `CREATE TABLE IF NOT EXISTS `shop`.`copy` LIKE `shop`.`orders`` done [3] definitions [`shop`.`copy`]
            applier 0 ddl 4.0 `RENAME TABLE `shop`.`copy` TO `old`.`copy`, `shop`.`orders` TO `shop`.`orders2`` done [4] definitions [`old`.`copy` `shop`.`copy` `shop`.`orders` `shop`.`orders2`]
            read source `shop`.`orders3`
            applier 0 ddl 5.0 `ALTER TABLE `shop`.`orders2` ADD Note TEXT, RENAME TO `shop`.`orders3`, COMMENT 'A'` done [5] definitions [`shop`.`orders2` `shop`.`orders3`]
            applier 0 ddl 6.0 `DROP DATABASE IF EXISTS `shop`` done [6] definitions [`shop`.`` `shop`.`orders3`]
            applier 0 idle low_watermark 6 at 724, 0 definitions
            report 6
            drained
        "#]],
    );
}

#[test]
fn an_alter_in_phases_runs_once_where_it_is_done() {
    let mut binlog = Binlog::new(Shape::MariaDb);
    let insert = |binlog: &mut Binlog, row: Vec<Option<i32>>| {
        binlog.begin();
        binlog.table_map(1, &t(), row.len());
        binlog.insert(1, &[row]);
        binlog.commit();
    };

    binlog.statement("s", "CREATE TABLE t (id INT NOT NULL, PRIMARY KEY (id))");
    binlog.alter(2, "s", "ALTER TABLE t ADD COLUMN v INT");
    insert(&mut binlog, vec![Some(1)]);
    binlog.alter(2, "s", "ALTER TABLE t ADD UNIQUE KEY (v)");
    binlog.alter(4, "s", "ALTER TABLE t ADD COLUMN v INT");
    insert(&mut binlog, vec![Some(2), Some(2)]);
    binlog.alter(8, "s", "ALTER TABLE t ADD UNIQUE KEY (v)");

    check(
        config(Shape::MariaDb),
        &binlog,
        expect![[r#"
            open applier 0
            report 0
            applier 0 idle low_watermark 0 at 4, 0 definitions
            applier 0 ddl 1.0 `CREATE TABLE IF NOT EXISTS `s`.`t` (id INT NOT NULL, PRIMARY KEY (id))` done [1] definitions [`s`.`t`]
            read target `s`.`t`
            applier 0 run transactions 3 above 2 at 231: +["1"]
            applier 0 ddl 5.0 `ALTER TABLE `s`.`t` ADD COLUMN v INT` done [5] definitions [`s`.`t`]
            read target `s`.`t`
            applier 0 run transactions 6 above 5 at 581: +["2", "2"]
            applier 0 idle low_watermark 7 at 831, 0 definitions
            report 7
            drained
        "#]],
    );
}

#[test]
fn only_rows_of_a_table_with_a_running_ddl_wait_for_it() {
    let mut binlog = Binlog::new(Shape::MariaDb);
    one_insert(&mut binlog, &t(), 1);
    binlog.statement("s", "ALTER TABLE t ADD COLUMN w INT");
    binlog.begin();
    binlog.table_map(1, &t(), 3);
    binlog.insert(1, &[vec![Some(2), None, Some(7)]]);
    binlog.commit();

    one_insert(&mut binlog, &TableName::new("s", "u"), 3);
    binlog.begin();
    binlog.table_map(2, &TableName::new("s", "u"), 2);
    binlog.insert(2, &[vec![Some(4), None]]);
    binlog.table_map(1, &t(), 3);
    binlog.update(1, &[(vec![Some(2), None, Some(7)], vec![Some(2), None, Some(8)])]);
    binlog.commit();

    let config = config(Shape::MariaDb);
    let mut script = Script::new(config.clone(), start(Shape::MariaDb, &config), CREATE);
    script.held = Some(Vec::new());
    script.run(&binlog).unwrap();
    script.log.push_str("the ALTER is through\n");
    script.table_def =
        Some(table_def("CREATE TABLE t (id INT NOT NULL, v INT, w INT, PRIMARY KEY (id))"));

    for answer in script.held.take().unwrap_or_default() {
        script.input(answer).unwrap();
    }

    expect![[r#"
        open applier 0
        report 0
        applier 0 idle low_watermark 0 at 4, 0 definitions
        read target `s`.`t`
        read source `s`.`t`
        applier 0 run transactions 1 above 0 at 4: +["1", "NULL"]
        applier 0 ddl 2.0 `ALTER TABLE `s`.`t` ADD COLUMN w INT` done [2] definitions [`s`.`t`]
        read target `s`.`u`
        read source `s`.`u`
        open applier 1
        applier 1 run transactions 4 above 1 at 143: +["3", "NULL"]
        the ALTER is through
        read target `s`.`t`
        applier 0 run transactions 3 5 above 2 at 245: +["2", "NULL", "7"], +["4", "NULL"], ["2"]>["2", "NULL", "8"]
        applier 0 idle low_watermark 5 at 756, 0 definitions
        report 5
        drained
    "#]]
    .assert_eq(&script.log);
}

#[test]
fn a_row_that_does_not_fit_the_table_after_the_ddl_stops_the_run() {
    let mut binlog = Binlog::new(Shape::MariaDb);
    one_insert(&mut binlog, &t(), 1);
    binlog.statement("s", "ALTER TABLE t ADD COLUMN w INT");
    binlog.begin();
    binlog.table_map(1, &t(), 3);
    binlog.insert(1, &[vec![Some(2), None, Some(7)]]);
    binlog.commit();

    let config = config(Shape::MariaDb);
    let mut script = Script::new(config.clone(), start(Shape::MariaDb, &config), CREATE);
    script.held = Some(Vec::new());
    script.run(&binlog).unwrap();

    // somebody has dropped the column again
    let answers = script.held.take().unwrap_or_default();
    let stop = answers.into_iter().try_for_each(|answer| script.input(answer)).unwrap_err();
    assert_eq!(stop.report.code, 36027);
}
