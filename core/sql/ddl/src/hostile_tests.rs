//! Statements that an attacker would write: hidden clauses, and strings that end early.

use dm_model::TableName;

use crate::table::parse_create;
use crate::{ParseContext, SqlMode, parse_from_source};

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
        let (_, _, table) =
            parse_create(&format!("CREATE TABLE t {definition}"), sql_mode).unwrap();
        let printed = table.to_create_sql(&TableName::new("d", "t"));
        assert_eq!(parse_create(&printed, SqlMode::default()).unwrap().2, table);
        assert_eq!(
            parse_create(&printed, SqlMode::NO_BACKSLASH_ESCAPES).unwrap().2.columns.len(),
            1
        );
    }

    assert!(
        parse_create(r"CREATE TABLE t (a TEXT COLLATE 'latin1_bin\0; DO 1')", SqlMode::default())
            .is_err()
    );
}
