//! What is refused, and where. Verdicts are compared with real servers in
//! `tests/cases/expression.rs`.

use dm_ddl::{SqlMode, fold::Fold, table::parse_create};
use dm_model::{Flavor, UnixMillis};

use crate::{
    Decimal, Error, Expression, FOLDED_COLLATIONS, Predicate, SqlValue, TimeZone, Undecidable,
};

/// 2024-03-10 06:30:00 UTC. Half an hour later, the clocks in New York go from 02:00 to 03:00.
const EVENT: UnixMillis = UnixMillis(1_710_052_200_000);

fn compile(text: &str) -> Result<Predicate, Error> {
    let sql = "CREATE TABLE t (n INT, s TEXT, c TEXT COLLATE utf8mb4_czech_ci, \
               u TEXT COLLATE utf8mb4_0900_ai_ci, d DATE, ts TIMESTAMP, y YEAR, j JSON, p POINT, \
               m TEXT COLLATE utf8mb4_uca1400_ai_ci, mn TEXT COLLATE uca1400_nopad_ai_ci, \
               ms TEXT COLLATE utf8mb4_uca1400_swedish_ai_ci) CHARSET=utf8mb4";
    Expression::parse(text)?.compile(&parse_create(sql, SqlMode::default()).unwrap().2)
}

/// The verdict in New York, for a row that has `value` in every column that the expression reads.
fn verdict(text: &str, value: SqlValue) -> Result<bool, Undecidable> {
    let predicate = compile(text).expect(text);
    let zone = TimeZone::posix("EST5EDT,M3.2.0,M11.1.0").unwrap();
    let fold = |idx: usize, text: &str| {
        Fold::of_collation(FOLDED_COLLATIONS[idx], None, Flavor::MySql).code_points(text)
    };
    predicate.holds(&vec![Some(value); predicate.columns.len()], &zone, Some(EVENT), &fold)
}

fn string(text: &str) -> SqlValue {
    SqlValue::String(text.as_bytes().to_vec())
}

#[test]
fn local_times_follow_the_zone_and_now_is_the_event() {
    for text in [
        "ts = NOW() AND NOW() = '2024-03-10 01:30:00' AND UTC_TIMESTAMP = '2024-03-10 06:30:00'",
        "CURRENT_DATE = 20240310 AND CURTIME() = '01:30:00' AND UNIX_TIMESTAMP() = 1710052200",
        "ts = '2024-03-10 14:30:00+08:00' AND ts = '2024-03-10T06:30:00Z' AND ts = TIMESTAMP \
         '2024-03-10 05:30:00-0100'",
        "TIMESTAMP('2024-03-10 07:30:00+00:00') = '2024-03-10 03:30:00'",
        "UNIX_TIMESTAMP('2024-03-10 02:15:00') = 1710054000",
        "UNIX_TIMESTAMP('2024-11-03 01:30:00') = 1730611800",
    ] {
        assert_eq!(verdict(text, SqlValue::Timestamp(EVENT.0 * 1000)), Ok(true), "{text}");
    }

    let second_occurrence = SqlValue::Timestamp(1_730_615_400_000_000);
    assert_eq!(
        verdict(
            "ts = '2024-11-03 01:30:00' AND UNIX_TIMESTAMP(ts) = 1730615400",
            second_occurrence
        ),
        Ok(true)
    );
}

#[test]
fn a_row_without_a_known_answer_gets_no_verdict() {
    for (text, value, reason) in [
        ("s->'$.a' IS NULL", "{", "not valid JSON"),
        ("NOT s < NOW()", "31.1.2024", "no valid date"),
        ("CAST(s AS UNSIGNED) > 0", "-1", "out of the range"),
        ("u < 'm'", "€", "the order of a character"),
    ] {
        let error = verdict(text, string(value)).expect_err(text).to_string();
        assert!(error.contains(reason), "{text}: {error}");
    }

    assert_eq!(verdict("JSON_VALID(s) AND s->'$.a' = 1", string("{")), Ok(false));
    for value in ["n€", "Ñu", "中文", "Яна", "m "] {
        assert_eq!(verdict("u > 'm'", string(value)), Ok(true), "{value}");
    }
}

#[test]
fn the_default_collation_of_mariadb_ignores_case_and_accents() {
    for (text, value, wanted) in [
        ("m = 'deleted'", "Déleted ", true),
        ("mn = 'deleted'", "Déleted", true),
        ("mn = 'deleted'", "deleted ", false),
        ("m = 'deleted'", "deletedи", false),
        ("m IN ('new', 'old') AND m LIKE 'o_d%' AND m REGEXP '^o' AND m > 'n'", "OLD", true),
    ] {
        assert_eq!(verdict(text, string(value)), Ok(wanted), "{text}: {value}");
    }
}

#[test]
fn json_is_read_strictly_and_no_key_is_special() {
    let reserved = r#" {"$serde_json::private::Number": "x", "a" : [1,-2.5e1 ,true, null,{ },[], "]"], "b":0} "#;
    let text =
        r#"s->'$.a' = CAST('[1, -25, true, null, {}, [], "]"]' AS JSON) AND JSON_LENGTH(s) = 3"#;
    assert_eq!(verdict(text, string(reserved)), Ok(true));

    let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
    assert_eq!(verdict("JSON_DEPTH(s) = 100", string(&nested(100))), Ok(true));

    let too_deep = nested(100_000);
    for invalid in [
        "",
        "[",
        "[1,]",
        "[,1]",
        "[1 2]",
        "[1}",
        "{1: 2}",
        r#"{"a" 1}"#,
        r#"{"a": 1,}"#,
        "1 2",
        "01",
        &too_deep,
    ] {
        assert_eq!(verdict("JSON_VALID(s)", string(invalid)), Ok(false), "{invalid:.20}");
    }
}

#[test]
fn a_very_long_number_keeps_its_magnitude() {
    let zeros = "0".repeat(2000);
    let nines = "9".repeat(2000);
    assert_eq!(verdict("CAST(s AS SIGNED) = -7", string(&format!("-{zeros}7.9"))), Ok(true));
    assert_eq!(verdict("CAST(s AS DECIMAL(5, 2)) = 1.5", string(&format!("1.5{zeros}"))), Ok(true));
    assert!(verdict("CAST(s AS SIGNED) = 0", string(&nines)).is_err());
    assert!(Decimal::parse(&nines).is_none());
}

#[test]
fn what_is_not_understood_is_refused_with_its_place() {
    for (text, wanted) in [
        ("n = ", "expected a column, a value or a function, at character 5"),
        ("s = 'ä' n", "expected an operator or the end, at character 9, near `n`"),
        ("n < RAND()", "RAND is not supported, at character 5"),
        ("s = current_user", "CURRENT_USER is not supported"),
        ("d < NOW(6)", "no fraction of a second"),
        ("n IN (SELECT 1)", "expected `)`, at character 14"),
        ("n << 1", "at character 4"),
        ("d > '2023-02-29'", "expected a date column"),
        ("d > 2023", "write the date in quotes"),
        ("ts BETWEEN 20230101 AND 20240101", "write the date in quotes"),
        ("y IN (23, 24)", "four digits"),
        ("s < 'ä'", "the order of strings"),
        ("c = 'a'", "collation is not supported"),
        ("ms = 'a'", "collation is not supported"),
        ("d > NOW() - 1", "cannot be used as a number"),
        ("p = 1", "only IS NULL"),
        ("j->'$**.a' = 1", "a JSON path"),
        ("j->'$.a' < NOW()", "`->>` gives"),
        ("JSON_CONTAINS(j, 'a')", "not valid JSON"),
        ("CAST(n AS FLOAT) = 1", "CAST AS FLOAT is not supported"),
        ("s REGEXP '[[:<:]]a'", "regular expression"),
        ("LEFT(s) = ''", "wrong number of arguments, at character 1"),
        ("s", "expected a condition"),
        ("gone = 1", "no column `gone`"),
        (&"(".repeat(10_000), "nested too deeply"),
        (&"n+".repeat(10_000), "nested too deeply"),
        (&format!("n{}", " <=> n".repeat(40)), "too many steps"),
        (&format!("n{}", " IN (2, 3)".repeat(40)), "too many steps"),
        (
            &format!("{}j{} IS NULL", "JSON_EXTRACT(".repeat(30), ", '$', '$')".repeat(30)),
            "too many steps",
        ),
        (&format!("{}s{} IS NULL", "JSON_QUOTE(".repeat(30), ")".repeat(30)), "too many steps"),
    ] {
        let error = compile(text).expect_err(text).to_string();
        assert!(error.contains(wanted), "{text}: {error}");
    }

    compile(&format!("{} BINARY c < 'a' OR p IS NULL OR ts IS NULL", "n = 1 OR ".repeat(1000)))
        .unwrap();
    compile(&format!("j->>'$.tenant' IN ({}2)", "1, ".repeat(5000))).unwrap();
}

#[test]
fn no_part_of_an_expression_panics() {
    let text = concat!(
        r"NOT `n` <=> -.5e1 && s NOT LIKE N'ä\_''' ESCAPE '!' ",
        r"OR d + INTERVAL 1 DAY BETWEEN d AND d /* ü */ OR n IN (b'1', 0x1)"
    );
    let text = &format!(
        "{text} OR CAST(j->>'$.a' AS DECIMAL(5, 2)) MEMBER OF (j) OR EXTRACT(DAY FROM DATE \
         '2024-1-2') = 2"
    );
    compile(text).unwrap();

    for part in (0..text.len())
        .flat_map(|from| (from..=text.len()).filter_map(move |to| text.get(from..to)))
    {
        let _any = Expression::parse(part);
    }
}
