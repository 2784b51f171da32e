//! The join of two definitions, in both orders.

use super::world::table;
use crate::element::{Definition, ElementKey};
use crate::join;

fn column(definition: &str) -> Definition {
    ElementKey::column("c").of(&table(&format!("(c {definition})")))
}

#[test]
fn the_wider_column_wins_or_there_is_none() {
    for (one, other, joined) in [
        ("INT", "BIGINT NOT NULL", Some("BIGINT")),
        ("INT UNSIGNED", "BIGINT", Some("BIGINT")),
        ("DECIMAL(5,2)", "DECIMAL(9,2)", Some("DECIMAL(9,2)")),
        (
            "VARCHAR(9) CHARSET utf8",
            "VARCHAR(5) CHARSET utf8mb4",
            Some("VARCHAR(9) CHARSET utf8mb4"),
        ),
        ("VARCHAR(9)", "TEXT", Some("TEXT")),
        ("SET('a')", "SET('a','b')", Some("SET('a','b')")),
        ("INT", "INT UNSIGNED", None),
        ("INT", "BIGINT UNSIGNED", None),
        ("INT", "INT AUTO_INCREMENT", None),
        ("INT", "INT AS (1)", None),
        ("DECIMAL(5,2)", "DECIMAL(9,3)", None),
        ("DATETIME", "DATETIME(3)", None),
        ("FLOAT", "DOUBLE", None),
        ("BINARY(2)", "BINARY(3)", None),
        ("CHAR(5)", "VARCHAR(5)", None),
        ("VARCHAR(99)", "TINYTEXT", None),
        ("TINYTEXT CHARSET utf8", "VARCHAR(80) CHARSET utf8mb4", None),
        ("TEXT", "LONGBLOB", None),
        ("TEXT CHARSET latin1", "TEXT CHARSET utf8mb4", None),
        ("ENUM('a','b')", "ENUM('b','a')", None),
        ("INT PRIMARY KEY", "INT NOT NULL", None),
        ("CHAR(1) COLLATE latin1_bin UNIQUE", "CHAR(1) CHARSET latin1 UNIQUE", None),
    ] {
        for pair in [[one, other], [other, one]] {
            let [one, other] = pair.map(|it| table(&format!("(c {it})")));
            assert_eq!(
                join(&[&one, &other]).ok().map(|it| ElementKey::column("c").of(&it)),
                joined.map(column),
                "{pair:?}"
            );
        }
    }
}

#[test]
fn spellings_are_equal_and_meanings_are_not() {
    for (one, other, is_same) in [
        ("BOOL DEFAULT TRUE", "tinyint(1) DEFAULT '1'", true),
        ("DECIMAL(5,2) DEFAULT -.5", "decimal(5,2) DEFAULT '-0.50'", true),
        ("BIT(3) DEFAULT 5", "bit(3) DEFAULT b'101'", true),
        ("DATETIME(3) DEFAULT '2020-01-10'", "datetime(3) DEFAULT '2020-01-10 00:00:00.000'", true),
        ("DATETIME DEFAULT NOW()", "datetime DEFAULT CURRENT_TIMESTAMP", true),
        ("TEXT DEFAULT \"it's\"", "text DEFAULT (_utf8mb4'it\\'s')", true),
        ("CHAR(1) CHARSET utf8 DEFAULT 0", "char(1) COLLATE utf8mb3_general_ci DEFAULT '0'", true),
        ("JSON", "longtext COLLATE utf8mb4_bin DEFAULT NULL", true),
        ("INT AS (a+b*2-ABS(a-1))", "int AS (((`a` + (`b` * 2)) - abs((`a` - 1))))", true),
        ("INT AS (a+b*2)", "INT AS ((a+b)*2)", false),
        ("INT AS (a-b-1)", "INT AS (a-(b-1))", false),
        ("INT DEFAULT 10", "INT DEFAULT 1", false),
        ("CHAR(4) DEFAULT 'a'", "CHAR(4) DEFAULT 'A'", false),
        ("CHAR(4) DEFAULT 'NULL'", "CHAR(4) DEFAULT NULL", false),
        ("CHAR(4) DEFAULT '007'", "CHAR(4) DEFAULT 007", false),
        ("VARBINARY(4) DEFAULT '1.0'", "VARBINARY(4) DEFAULT '1'", false),
    ] {
        assert_eq!(column(one).is_same(&column(other)), is_same, "{one} and {other}");
    }
}

#[test]
fn columns_are_united_and_indexes_intersected() {
    let tables = [
        "(a INT, b INT, KEY k (a), UNIQUE (b))",
        "(a INT UNSIGNED, KEY other (a))",
        "(c DATE, a BIGINT, KEY k (a))",
    ];
    let [one, other, third] = tables.map(table);
    assert_eq!(join(&[&one, &other, &third]), Ok(table("(c DATE, a BIGINT, b INT, KEY k (a))")));

    let conflict = join(&[&one, &one, &other]).unwrap_err();
    assert_eq!(conflict.tables, (0, 2));
    assert_eq!(
        conflict.difference,
        "column `a` is \"`a` int NULL\" in one table and \"`a` int unsigned NULL\" in the other"
    );
}
