//! Statements that an attacker would write: hidden clauses, and sizes at which quadratic code does not finish.

use dm_model::{Flavor, TableName};

use crate::table::parse_create;
use crate::tracker::Tracker;
use crate::translate::{Capabilities, CollationPolicy, Product, Servers, Subject, Translator};
use crate::{Error, ParseContext, SqlMode, parse_from_source, split};

#[test]
fn only_what_the_source_has_executed_is_kept() {
    let context = ParseContext { version: Some(80_400), ..ParseContext::default() };
    for (sql, kept) in [
        ("DO 1 /*T! , 2 ' /* */, 3", "DO 1 , 3"),
        ("DO 1 /*M! /* */, 3", "DO 1 , 3"),
        ("DO 1 --\x7f ' \n, 2", "DO 1 , 2"),
        ("DO 1--/*! */2", "DO 1- - 2"),
        ("DO /*! 1 /*! , 2 */", "DO 1 , 2"),
        ("DO /*!400001*/", "DO 1"),
        ("DO /*!99999 /* /* */ */ 1", "DO 1"),
    ] {
        assert_eq!(parse_from_source(sql, &context).unwrap().text(), kept);
    }
}

#[test]
fn strings_stay_strings_when_a_definition_is_printed() {
    for (definition, sql_mode) in [
        (r"(a TEXT DEFAULT '\' ', b INT -- ')", SqlMode::NO_BACKSLASH_ESCAPES),
        (r"(a TEXT DEFAULT '\', b INT -- ')", SqlMode::default()),
        (r#"(a INT AS ("\"))"#, SqlMode::ANSI_QUOTES),
        ("(a INT) ENGINE 'x CHARSET gbk'", SqlMode::default()),
    ] {
        let (_, _, table) = parse_create(&format!("CREATE TABLE t {definition}"), sql_mode).unwrap();
        let printed = table.to_create_sql(&TableName::new("d", "t"));
        assert_eq!(parse_create(&printed, SqlMode::default()).unwrap().2, table);
        assert_eq!(parse_create(&printed, SqlMode::NO_BACKSLASH_ESCAPES).unwrap().2.columns.len(), 1);
    }
    assert!(parse_create(r"CREATE TABLE t (a TEXT COLLATE 'latin1_bin\0; DO 1')", SqlMode::default()).is_err());
}

#[test]
fn huge_statements_need_neither_quadratic_time_nor_stack() {
    let n = 5000;
    let nested = |open: &str, close: &str| format!("{}1{}", open.repeat(n), close.repeat(n));
    let clauses = |clause: &str| format!("ALTER TABLE t {}", vec![clause; n].join(", "));
    let context = ParseContext { flavor: Flavor::MariaDb, version: Some(101_100), ..ParseContext::default() };
    let (_, _, before) = parse_create("CREATE TABLE t (id INT PRIMARY KEY, v INT)", SqlMode::default()).unwrap();
    for sql in [
        format!("ALTER TABLE t ADD a INT DEFAULT {}", nested("((((((", "))))))")),
        format!("ALTER TABLE t ADD a INT DEFAULT {}", nested("WEEK(", ",1)")),
        format!("CREATE TABLE u (a INT AS {0}, CHECK {0})", nested("(", "+rank)")),
        format!("ALTER TABLE t MODIFY v INT {}", "NULL DEFAULT 1 /*T![ */".repeat(n)),
        format!("CREATE TABLE u (a INT) {}", "ENGINE MyISAM CHARSET utf8mb4 ".repeat(n)),
        format!("DROP TABLE IF EXISTS {}t", "t,".repeat(n)),
        clauses("/*! COMMENT '' */"),
        clauses("ALGORITHM=COPY"),
        clauses("RENAME TO u"),
        clauses("DROP IF EXISTS x"),
        clauses("ADD IF NOT EXISTS v INT"),
        clauses("ADD KEY IF NOT EXISTS k (v)"),
        clauses("ADD CHECK (v > 0)"),
        clauses("ALTER v SET DEFAULT 1"),
    ] {
        let mut tracker = Tracker::new(true);
        tracker.put(TableName::new("d", "t"), before.clone());
        let piece = split(&parse_from_source(&sql, &context).unwrap(), "d").unwrap().remove(0);
        assert!(piece.filtered(Some(&before), |_| Ok::<_, Error>(true)).unwrap().is_some());
        assert!(piece.rename(&|_| TableName::new("to", "t")).contains("`to`"));
        tracker.apply(&piece);
        for target in [Product::MariaDb, Product::TiDb] {
            let servers = Servers { source: Capabilities::new(Product::MariaDb), target: Capabilities::new(target) };
            let subject = Subject { before: Some(&before), ..Subject::default() };
            let answer = Translator { servers, policy: CollationPolicy::Loose }.translate(&piece, subject);
            let is_too_long = answer.is_err_and(|it| it.to_string().contains("more than 4096 clauses"));
            assert_eq!(is_too_long, piece.clauses().len() == n, "{sql:.60}");
        }
    }
}

#[test]
fn a_printed_definition_keeps_its_values_without_backslash_escapes() {
    let create = r"CREATE TABLE t (a CHAR(9) DEFAULT 'x\\y\'\_' COMMENT '\\')";
    let (_, _, before) = parse_create(create, SqlMode::default()).unwrap();
    let context = ParseContext { sql_mode: SqlMode::NO_BACKSLASH_ESCAPES, ..ParseContext::default() };
    let piece = crate::pieces("ALTER TABLE t RENAME COLUMN a TO b", &context, "d").unwrap().remove(0);
    let servers = Servers { source: Capabilities::new(Product::MariaDb), target: Capabilities::new(Product::MySql) };
    let subject = Subject { before: Some(&before), ..Subject::default() };
    let steps = Translator { servers, policy: CollationPolicy::Loose }.translate(&piece, subject).unwrap().steps;
    let sql = steps.last().unwrap().piece.text();
    assert!(sql.ends_with(r"DEFAULT 'x\y''\_' COMMENT '\'"), "{sql}");
}
