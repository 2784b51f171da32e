//! What is refused, and where. Verdicts are compared with real servers in `tests/cases/expression.rs`.

use dm_ddl::{SqlMode, table::parse_create};

use crate::{Error, Expression, Predicate};

fn compile(text: &str) -> Result<Predicate, Error> {
    let sql = "CREATE TABLE t (n INT, s TEXT, c TEXT COLLATE utf8mb4_czech_ci, d DATE, ts TIMESTAMP, j JSON, e ENUM('a')) CHARSET=utf8mb4";
    Expression::parse(text)?.compile(&parse_create(sql, SqlMode::default()).unwrap().2, None)
}

#[test]
fn what_is_not_understood_is_refused_with_its_place() {
    for (text, wanted) in [
        ("n = ", "expected a column, a value or a function, at character 5"),
        ("s = 'ä' n", "expected an operator or the end, at character 9, near `n`"),
        ("d < NOW()", "NOW is not supported, at character 5"),
        ("d < current_date", "CURRENT_DATE is not supported"),
        ("n IN (SELECT 1)", "expected `)`, at character 14"),
        ("n << 1", "at character 4"),
        ("d > '2023-02-29'", "expected a date column"),
        ("ts > '2023-02-28'", "needs `timezone`"),
        ("s < 'a'", "the order of strings"),
        ("c = 'a'", "collation is not supported"),
        ("e = 1", "cannot be used as a number"),
        ("j = 1", "only IS NULL"),
        ("s REGEXP '[[:<:]]a'", "regular expression"),
        ("LEFT(s) = ''", "wrong number of arguments, at character 1"),
        ("s", "expected a condition"),
        ("gone = 1", "no column `gone`"),
        (&"(".repeat(10_000), "nested too deeply"),
        (&"n+".repeat(10_000), "nested too deeply"),
    ] {
        let error = compile(text).expect_err(text).to_string();
        assert!(error.contains(wanted), "{text}: {error}");
    }
    compile(&format!("{} BINARY c < 'a' OR j IS NULL OR ts IS NULL", "n = 1 OR ".repeat(1000))).unwrap();
}

#[test]
fn no_part_of_an_expression_panics() {
    let text = r"NOT `n` <=> -.5e1 && s NOT LIKE N'ä\_''' ESCAPE '!' OR d + INTERVAL 1 DAY BETWEEN d AND d /* ü */ OR n IN (b'1', 0x1)";
    compile(text).unwrap();
    for part in (0..text.len()).flat_map(|from| (from..=text.len()).filter_map(move |to| text.get(from..to))) {
        let _any = Expression::parse(part);
    }
}
