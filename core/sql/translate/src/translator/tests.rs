//! Decisions that `tests/cases/servers/translation.rs` cannot show with rows that arrive.

use super::*;
use crate::{Capabilities, RenamedTable};

/// From MariaDB to a TiDB with few collations and no features.
fn translate(columns: &str, sql: &str) -> Result<Translation, TranslationRefusal> {
    let charsets = [("latin1", "swedish"), ("latin2", "general"), ("utf16", "general")];
    let charsets =
        charsets.map(|(name, rules)| (name.to_owned(), format!("{name}_{rules}_ci"))).into();
    let source = Capabilities { charsets, ..Capabilities::new(Product::MariaDb) };

    let collations = ["utf8mb4_bin", "utf8mb4_general_ci", "latin1_bin"].map(str::to_owned).into();
    let target = Capabilities { collations, ..Capabilities::new(Product::TiDb) };
    let translator = Translator {
        servers: Servers { source, target },
        policy: CollationPolicy::Loose,
        binary_columns: Default::default(),
        table_ids: Default::default(),
        unencrypted: Default::default(),
    };

    let before = parse_create(&format!("CREATE TABLE t {columns}"), SqlMode::default())
        .ok()
        .map(|parsed| parsed.2);
    let subject =
        Subject { before: before.as_ref(), schema: None, target: Some(&TableName::new("to", "u")) };

    translator.translate(&pieces(sql, &ParseContext::default(), "d").unwrap()[0], subject)
}

#[test]
fn what_would_give_other_rows_is_refused() {
    for (columns, sql) in [
        ("(s CHAR(3)) CHARSET latin2", "ALTER TABLE t MODIFY s BLOB"),
        ("(s BLOB) CHARSET utf16", "ALTER TABLE t MODIFY s TEXT"),
        ("(s CHAR(32))", "ALTER TABLE t MODIFY s INET6"),
        ("(s CHAR(3)) CHARSET latin2", "ALTER TABLE t CONVERT TO CHARACTER SET binary"),
        (
            "(a INT, s BLOB) CHARSET latin2",
            "ALTER TABLE t ADD w INT DEFAULT (a + 1), MODIFY s TEXT",
        ),
        ("(id INT PRIMARY KEY, s CHAR(3)) CHARSET latin1", "ALTER IGNORE TABLE t ADD UNIQUE (s)"),
        ("(id INT) PARTITION BY KEY (id) PARTITIONS 2", "ALTER TABLE t TRUNCATE PARTITION p0"),
        (
            "(s CHAR(3)) CHARSET latin1 /*!50500 PARTITION BY RANGE COLUMNS (s) \
             (PARTITION p VALUES LESS THAN ('M')) */",
            "ALTER TABLE t DROP PARTITION p",
        ),
        ("", "ALTER TABLE t ADD w INT DEFAULT (a + 1)"),
        ("(s CHAR(3))", "ALTER TABLE t ADD w INT DEFAULT (1 + 1), MODIFY s INT"),
    ] {
        let reason = match translate(columns, sql) {
            Err(TranslationRefusal::Unsupported(reason)) => reason,
            Ok(Translation { steps, .. })
                if steps[0].piece.statement().queried_table().is_some() =>
            {
                steps[0].if_unsupported.clone().unwrap()
            }
            other => panic!("{sql}: {other:?}"),
        };

        assert!(
            reason.message.starts_with("TiDB cannot") && reason.message.contains("https://"),
            "{reason:?}"
        );
        assert!(
            reason.advice.contains("'DROP TABLE `d`.`t`' && dmctl table copy <task> '`d`.`t`'"),
            "{sql}: {reason:?}"
        );
    }
}

#[test]
fn storage_options_are_left_out_with_one_warning_each() {
    let sql = "CREATE TABLE t (a INT) /*!50100 TABLESPACE `ts1` */ \
               ENGINE=InnoDB /*!80016 ENCRYPTION='Y' */ \
               PARTITION BY HASH (a) (PARTITION p TABLESPACE = x, PARTITION tablespace)";
    let Translation { steps, warnings } = translate("", sql).unwrap();
    let rest = "(a INT) ENGINE=InnoDB PARTITION BY HASH (a) (PARTITION p, PARTITION tablespace)";
    assert_eq!(steps[0].piece.text(), format!("CREATE TABLE IF NOT EXISTS `d`.`t` {rest}"));
    assert_eq!(warnings.len(), 2);
    assert!(translate("", "ALTER DATABASE d DEFAULT ENCRYPTION 'Y'").unwrap().steps.is_empty());
}

#[test]
fn a_query_looks_for_values_that_the_target_may_compute_otherwise() {
    for (columns, clause, is_checked) in [
        ("(a INT)", "ADD u CHAR(36) DEFAULT UUID()", true),
        ("", "ADD (u DOUBLE DEFAULT RAND())", true),
        ("(e ENUM('ä')) CHARSET latin1", "CONVERT TO CHARSET utf8mb4 COLLATE utf8mb4_bin", true),
        ("(e ENUM('a')) CHARSET latin1", "CONVERT TO CHARSET utf8mb4 COLLATE utf8mb4_bin", false),
        ("(s VARCHAR(9), d DATE) CHARSET latin1", "MODIFY s VARCHAR(255) COMMENT 'x'", false),
        ("(s VARCHAR(9), d DATE) CHARSET latin1", "MODIFY s VARCHAR(256)", true),
        ("(a INT(5) ZEROFILL)", "MODIFY a TEXT", true),
        ("(a INT(5))", "MODIFY a TEXT", false),
        ("(a TIME(3))", "CHANGE a b TIME", true),
        ("(a TIME)", "CHANGE a b TIME(3)", false),
        ("(a INT, d DATE)", "MODIFY a BIGINT", true),
        ("(a INT, d DATE)", "ADD b INT, ADD KEY (a)", false),
        ("(a INT, d DATE)", "ADD b INT, ALGORITHM = INPLACE", false),
        ("(a INT, d DATE)", "ADD b INT, ALGORITHM = COPY", true),
    ] {
        let steps = translate(columns, &format!("ALTER TABLE t {clause}")).unwrap().steps;
        assert_eq!(
            steps[0].piece.statement().queried_table(),
            is_checked.then(|| TableName::new("to", "u")),
            "{clause}"
        );
    }
}

#[test]
fn only_alters_that_compute_values_cause_a_comparison() {
    use ComputedValues::{Checked, Numbers, Unchecked};

    let servers = Servers {
        source: Capabilities::new(Product::MariaDb),
        target: Capabilities::new(Product::MySql),
    };
    let translator = Translator {
        servers,
        policy: CollationPolicy::Loose,
        binary_columns: Default::default(),
        table_ids: Default::default(),
        unencrypted: Default::default(),
    };

    let create = "CREATE TABLE t (id INT PRIMARY KEY, d TIME(3), u TIME(3) UNIQUE, \
                  e ENUM('a','b'), s CHAR(3))";
    let before = parse_create(create, SqlMode::default()).unwrap().2;
    let context = ParseContext { sql_mode: SqlMode::STRICT, ..ParseContext::default() };

    for (clause, expected) in [
        ("ADD n INT AUTO_INCREMENT UNIQUE", Some(Numbers)),
        ("MODIFY id INT AUTO_INCREMENT", Some(Unchecked)),
        ("ADD w INT DEFAULT (WEEK(d))", Some(Unchecked)),
        ("ADD w INT AS (LENGTH(s)) STORED", Some(Unchecked)),
        ("MODIFY e ENUM('A','b')", Some(Unchecked)),
        ("MODIFY s INT", Some(Unchecked)),
        ("MODIFY d TIME", Some(Unchecked)),
        ("MODIFY u TIME", Some(Checked)),
        ("MODIFY e ENUM('a','b','c'), MODIFY id BIGINT", None),
        ("ADD w DATETIME DEFAULT NOW(), ADD x INT DEFAULT 1, ADD y ENUM('a') DEFAULT 'a'", None),
    ] {
        let piece = pieces(&format!("ALTER TABLE t {clause}"), &context, "d").unwrap().remove(0);
        assert_eq!(translator.computed_values(&piece, Some(&before)), expected, "{clause}");
    }
}

#[test]
fn the_partitioning_of_an_earlier_alter_counts() {
    let mut tracker = dm_ddl::tracker::Tracker::new(true);
    for (sql, tail) in [
        ("CREATE TABLE t (id INT) ROW_FORMAT=COMPACT /*!50100 PARTITION BY HASH (id) */", None),
        (
            "ALTER TABLE t PARTITION BY KEY (id) PARTITIONS 2",
            Some("ROW_FORMAT=COMPACT PARTITION BY KEY (id) PARTITIONS 2"),
        ),
        ("ALTER TABLE t ADD a INT REMOVE PARTITIONING", Some("ROW_FORMAT=COMPACT")),
    ] {
        tracker.apply(&pieces(sql, &ParseContext::default(), "d").unwrap()[0]);
        let table = tracker.table(&TableName::new("d", "t")).unwrap();
        assert!(tail.is_none_or(|tail| table.tail == tail), "{}", table.tail);
        let truncated =
            translate(&format!("(id INT) {}", table.tail), "ALTER TABLE t TRUNCATE PARTITION p0");
        assert_eq!(truncated.unwrap().steps.len() == 2, sql.contains("KEY"), "{sql}");
    }
}

#[test]
fn an_added_column_gets_its_final_definition_at_once() {
    for (clauses, steps) in [
        ("ADD w INT, ALTER w SET DEFAULT 5", "ADD w INT DEFAULT 5"),
        ("ALTER w DROP DEFAULT, ADD w INT DEFAULT 7 FIRST", "ADD w INT FIRST"),
        (
            "ADD w INT DEFAULT 7, ADD x INT, MODIFY w BIGINT DEFAULT 9",
            "ADD x INT, ADD w BIGINT DEFAULT 9",
        ),
        ("ADD w INT, ALTER a SET DEFAULT 5", "ADD w INT, ALTER a SET DEFAULT 5"),
    ] {
        let translation = translate("(a INT)", &format!("ALTER TABLE t {clauses}")).unwrap();
        let texts: Vec<&str> = translation.steps.iter().map(|step| step.piece.text()).collect();
        assert_eq!(texts.join("; ").replace("ALTER TABLE `d`.`t` ", ""), steps);
    }
}

/// What the query before the ALTER looks for.
fn condition(columns: &str, sql: &str) -> Option<String> {
    let steps = translate(columns, sql).unwrap().steps;
    steps[0].piece.statement().queried_table()?;
    Some(steps[0].piece.text().split_once(" WHERE ")?.1.rsplit_once(" LIMIT ")?.0.to_owned())
}

#[test]
fn alter_ignore_stops_where_a_check_may_delete_rows() {
    let invalid = Some("NOT JSON_VALID(CONVERT(`j` USING utf8mb4))");
    for (columns, clause, wanted) in [
        ("(a INT)", "MODIFY a TINYINT", None),
        ("(a INT)", "ADD CHECK (a > 1)", Some("TRUE")),
        ("(a INT, CHECK (a > 200))", "MODIFY a TINYINT", Some("TRUE")),
        ("(a INT, b INT CHECK (b > a))", "MODIFY a TINYINT", Some("TRUE")),
        ("(a INT, j LONGTEXT CHECK (json_valid(`j`)))", "ADD UNIQUE (a)", invalid),
        ("(a INT, j LONGTEXT CHECK (json_valid(`j`) AND a > 1))", "ADD UNIQUE (a)", Some("TRUE")),
        ("(a INT, j JSON)", "ADD UNIQUE (a)", invalid),
        ("(a INT)", "ADD j JSON NOT NULL", Some("TRUE")),
        ("", "ADD UNIQUE (a)", Some("TRUE")),
    ] {
        assert_eq!(
            condition(columns, &format!("ALTER IGNORE TABLE t {clause}")).as_deref(),
            wanted,
            "{columns} {clause}"
        );
    }
}

#[test]
fn checks_outlast_other_alters_and_the_stored_text() {
    use dm_ddl::table::Checks;

    let mut tracker = dm_ddl::tracker::Tracker::new(true);
    let name = TableName::new("d", "t");
    for (sql, checks) in [
        ("CREATE TABLE t (a INT)", Checks::None),
        ("ALTER TABLE t ADD j LONGTEXT CHECK (json_valid(j))", Checks::Json),
        ("ALTER TABLE t ADD CONSTRAINT c CHECK (a > 1)", Checks::Any),
        ("ALTER TABLE t ADD b INT FIRST", Checks::Any),
    ] {
        assert_eq!(
            tracker.apply(&pieces(sql, &ParseContext::default(), "d").unwrap()[0]),
            std::slice::from_ref(&name)
        );
        let stored = tracker.table(&name).unwrap().to_create_sql(&name);
        assert_eq!(parse_create(&stored, SqlMode::default()).unwrap().2.checks, checks, "{stored}");
    }
}

#[test]
fn a_generated_column_of_text_with_a_substitute_gets_a_warning() {
    for (charset, is_named) in [("latin1", true), ("utf8mb4 COLLATE utf8mb4_bin", false)] {
        let sql = format!("CREATE TABLE t (s CHAR(3), n INT AS (LENGTH(s))) CHARSET {charset}");
        let warnings = translate("", &sql).unwrap().warnings;
        assert_eq!(
            warnings.iter().any(|it| it.contains("generated column `n`")),
            is_named,
            "{warnings:?}"
        );
    }
}

#[test]
fn the_whole_has_a_fallback_only_if_steps_may_help() {
    let table = "(a INT, b INT, c INT, KEY i (a))";
    let child = "(a INT, KEY (a), CONSTRAINT f FOREIGN KEY (a) REFERENCES p (id))";
    for (columns, clauses, n_fallbacks) in [
        (table, "ADD w INT AFTER a, ADD x INT FIRST, DROP b, MODIFY c BIGINT", 0),
        (table, "ADD INDEX j (b), ADD UNIQUE (c), DROP INDEX i", 0),
        (table, "ADD w INT, ADD INDEX (w)", 2),
        (table, "ADD w INT, ADD x INT AFTER w", 2),
        (table, "DROP b, ADD b INT", 2),
        (table, "MODIFY a BIGINT, ADD w INT", 0),
        (table, "DROP INDEX i, ADD INDEX i (b)", 3),
        (table, "ADD INDEX b (c), ADD UNIQUE (b)", 0),
        (table, "DROP KEY i, ADD KEY v (a, b)", 3),
        (child, "ADD w INT, DROP FOREIGN KEY f", 2),
        ("", "ADD w INT, DROP b", 2),
        ("", "ADD w INT", 0),
    ] {
        let steps = translate(columns, &format!("ALTER TABLE t {clauses}")).unwrap().steps;
        assert_eq!(
            (steps[0].n_fallbacks, steps.len() as u32),
            (n_fallbacks, n_fallbacks + 1),
            "{clauses}"
        );
    }
}

#[test]
fn damaged_members_stop_an_empty_table_too() {
    let sql = "ALTER TABLE t CONVERT TO CHARSET utf8mb4 COLLATE utf8mb4_bin";
    let steps = translate("(e ENUM('ä')) CHARSET latin1", sql).unwrap().steps;
    assert!(steps[0].piece.text().contains("(SELECT COUNT(*) FROM `to`.`u` WHERE"), "{steps:?}");
}

#[test]
fn corrections_follow_the_whole_and_its_fallback() {
    let conversion = "CONVERT TO CHARSET utf8mb4 COLLATE utf8mb4_bin";
    for (columns, clauses, wanted) in [
        ("(a INT, KEY (a))", "DROP KEY a, ADD UNIQUE (a)", &["`t` RENAME INDEX `_dm_key_"][..]),
        (
            "(a INT, KEY (a))",
            "DROP KEY a, ADD UNIQUE (a), RENAME TO n",
            &["`n` RENAME INDEX `_dm_key_"],
        ),
        ("(a INT, b INT)", "DROP b, ADD UNIQUE (a), ADD b INT", &[]),
        ("", "DROP b, ADD KEY (a)", &["TO `a`", "ADD KEY (a)", "DROP INDEX `_dm_key_"]),
        ("", "DROP KEY b, ADD KEY (a)", &[]),
        (
            "",
            "ADD KEY (a), ADD FOREIGN KEY (a) REFERENCES p (id)",
            &["DROP INDEX IF EXISTS `_dm_key_"],
        ),
        ("", "ADD a INT, ADD KEY (a), ADD FOREIGN KEY (a) REFERENCES p (id)", &[]),
        // The source is MariaDB.
        (
            "",
            &format!("COLLATE utf8mb4_general_ci, {conversion}"),
            &["DEFAULT COLLATE utf8mb4_general_ci"],
        ),
    ] {
        let steps = translate(columns, &format!("ALTER TABLE t {clauses}")).unwrap().steps;
        let whole = steps.iter().position(|step| step.n_fallbacks > 0).unwrap();
        let later = &steps[whole + 1 + steps[whole].n_fallbacks as usize..];
        let fits = |(step, wanted): (&Step, &&str)| step.piece.text().contains(wanted);
        assert!(
            later.len() == wanted.len() && later.iter().zip(wanted).all(fits),
            "{clauses}: {later:?}"
        );
    }
}

#[test]
fn the_targets_own_results_are_offered_only_if_it_computes_them() {
    for (columns, clauses, is_offered) in [
        ("(s CHAR(3))", "MODIFY s INT", true),
        ("(s CHAR(3)) CHARSET latin1", "MODIFY s BINARY(3)", false),
        ("(s CHAR(3) PRIMARY KEY)", "MODIFY s INT", false),
        ("(s CHAR(3) UNIQUE)", "MODIFY s INT", false),
        ("(s CHAR(3))", "MODIFY s BIT(8)", false),
    ] {
        let steps = translate(columns, &format!("ALTER TABLE t {clauses}")).unwrap().steps;
        let advice = &steps[0].if_unsupported.as_ref().unwrap().advice;
        assert!(
            advice.contains("table copy") && advice.contains("DIFFER") == is_offered,
            "{clauses}: {advice}"
        );
    }
}

fn texts(steps: &[Step]) -> Vec<String> {
    steps
        .iter()
        .map(|step| format!("{} {}", step.n_fallbacks, step.piece.text().replace('`', "")))
        .collect()
}

#[test]
fn tidb_gets_the_implicit_keys_of_the_source() {
    let before = "(p INT, q INT, KEY p (p) /*!99999 DM_IMPLICIT */, CONSTRAINT t_ibfk_1 \
                  FOREIGN KEY (p) REFERENCES o (id))";
    let steps = |sql| texts(&translate(before, sql).unwrap().steps);
    assert_eq!(
        steps("ALTER TABLE t ADD FOREIGN KEY (q) REFERENCES o (id)"),
        [
            "0 ALTER TABLE d.t ADD CONSTRAINT t_ibfk_2 FOREIGN KEY (q) REFERENCES d.o (id)",
            "0 ALTER TABLE d.t RENAME INDEX t_ibfk_2 TO q"
        ]
    );

    let replaced = steps("ALTER TABLE t ADD UNIQUE (p)");
    let spare = replaced[0].strip_prefix("0 ALTER TABLE d.t RENAME INDEX p TO ").unwrap();
    let dropped = format!("0 ALTER TABLE d.t DROP INDEX IF EXISTS {spare}");
    assert_eq!(replaced[1..], ["0 ALTER TABLE d.t ADD UNIQUE p (p)", &dropped]);
}

#[test]
fn foreign_keys_are_renamed_where_the_target_does_not_do_it() {
    let create = "CREATE TABLE u (p INT, FOREIGN KEY (p) REFERENCES o (id), CONSTRAINT f \
                  FOREIGN KEY (p) REFERENCES o (id))";
    let table_def = &parse_create(create, SqlMode::default()).unwrap().2;

    let piece = pieces("RENAME TABLE t TO u", &ParseContext::default(), "d").unwrap().remove(0);
    let add = "ADD CONSTRAINT u_ibfk_1 FOREIGN KEY (p) REFERENCES d.o (id)";
    let or_nothing = |old| {
        vec![
            format!("1 ALTER TABLE d.u DROP FOREIGN KEY {old}, {add}"),
            "0 SELECT COUNT(*) FROM d.y WHERE FALSE".into(),
        ]
    };

    let in_steps = [add, "DROP FOREIGN KEY t_ibfk_1"].map(|it| format!("0 ALTER TABLE d.u {it}"));
    for (product, in_target, wanted) in [
        (Product::MySql, ["t", "u"], vec![]),
        (Product::MySql, ["t", "y"], or_nothing("y_ibfk_1")),
        (Product::MariaDb, ["x", "y"], or_nothing("t_ibfk_1")),
        (Product::TiDb, ["t", "u"], in_steps.to_vec()),
    ] {
        let servers = Servers {
            source: Capabilities::new(Product::MySql),
            target: Capabilities::new(product),
        };

        let [in_source, in_target] =
            [["t", "u"], in_target].map(|names| names.map(|name| TableName::new("d", name)));
        let renamed = [RenamedTable { in_source, in_target, table_def }];
        let steps = Translator {
            servers,
            policy: CollationPolicy::Loose,
            binary_columns: Default::default(),
            table_ids: Default::default(),
            unencrypted: Default::default(),
        }
        .after_renames(&piece, &renamed)
        .unwrap();
        assert_eq!(steps.first().map_or(0, |query| query.n_fallbacks as usize), wanted.len());
        assert_eq!(texts(steps.get(1..).unwrap_or_default()), wanted);
    }
}

#[test]
fn a_foreign_key_keeps_its_name_if_the_new_one_is_too_long() {
    let long = "u".repeat(60);
    let create = format!("CREATE TABLE {long} (p INT, FOREIGN KEY (p) REFERENCES o (id))");
    let table_def = &parse_create(&create, SqlMode::default()).unwrap().2;

    let piece = pieces(&format!("RENAME TABLE t TO {long}"), &ParseContext::default(), "d")
        .unwrap()
        .remove(0);
    let servers = Servers {
        source: Capabilities::new(Product::MariaDb),
        target: Capabilities::new(Product::TiDb),
    };

    let names = ["t", &long].map(|it| TableName::new("d", it));
    let renamed = [RenamedTable { in_source: names.clone(), in_target: names, table_def }];
    assert!(
        Translator {
            servers,
            policy: CollationPolicy::Loose,
            binary_columns: Default::default(),
            table_ids: Default::default(),
            unencrypted: Default::default(),
        }
        .after_renames(&piece, &renamed)
        .unwrap()
        .is_empty()
    );
}

#[test]
fn engines_that_store_rows_elsewhere_are_refused_in_every_spelling() {
    for sql in [
        "CREATE TABLE t (a INT) ENGINE=InnoDB ENGINE merge",
        "CREATE TABLE t (a INT) ENGINE=`MÉRGE`",
        r"CREATE TABLE t (a INT) ENGINE='MERG\E'",
        "CREATE TABLE t (a INT) MAX_ROWS=1e1ENGINE MERGE CHECKSUM 1e0UNION (o.s)",
        "CREATE TABLE t (a INT) PARTITION BY HASH (a) (PARTITION p STORAGE ENGINE SPIDER)",
        "CREATE TABLE t ENGINE=CONNECT",
        "ALTER TABLE t ADD b INT, ENGINE=FEDERATED",
        "ALTER TABLE d.change ENGINE=MRG_MyISAM",
        "ALTER TABLE t UNION=(o.s)",
    ] {
        assert!(
            matches!(translate("(a INT)", sql), Err(TranslationRefusal::Engine { .. })),
            "{sql}"
        );
    }

    for sql in [
        "ALTER TABLE t CHANGE engine spider INT",
        "ALTER TABLE t ENGINE='MyISAM'",
        "CREATE TABLE t (engine TEXT, CHECK (engine = 'merge')) COMMENT 'ENGINE=MERGE'",
    ] {
        assert!(translate("(engine INT)", sql).is_ok(), "{sql}");
    }
}
