//! Column types and their values: ordinary values, and values that two servers or two programs may
//! treat differently.

use dm_tests::ServerKind;
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom as _};

use super::world::Servers;

/// Which values a column can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    Integer,
    Decimal,
    Float,
    Bit,
    Year,
    Date,
    Time,
    DateTime,
    /// Times that the TIMESTAMP of every server holds.
    CommonTimestamp,
    Text,
    Binary,
    Member,
    Json,
    Geometry,
    Uuid,
    Inet4,
    Inet6,
}

#[derive(Debug, Clone)]
pub(crate) struct Type {
    pub(crate) sql: String,
    pub(crate) class: Class,
}

pub(crate) const INTEGERS: &[&str] = &[
    "TINYINT",
    "TINYINT UNSIGNED",
    "SMALLINT",
    "SMALLINT UNSIGNED",
    "MEDIUMINT",
    "MEDIUMINT UNSIGNED",
    "INT",
    "INT UNSIGNED",
    "BIGINT",
    "BIGINT UNSIGNED",
    "BOOL",
    "INT(5) ZEROFILL",
];

/// These exist in all servers. `utf8` means `utf8mb3` everywhere.
pub(crate) const COLLATIONS: &[&str] = &[
    "utf8mb4_general_ci",
    "utf8mb4_bin",
    "utf8mb4_unicode_ci",
    "utf8mb4_unicode_520_ci",
    "utf8mb4_german2_ci",
    "utf8mb4_turkish_ci",
    "latin1_swedish_ci",
    "latin1_german1_ci",
    "latin1_bin",
    "latin2_general_ci",
    "cp1250_general_ci",
    "cp1251_general_ci",
    "koi8r_general_ci",
    "greek_general_ci",
    "hebrew_general_ci",
    "tis620_thai_ci",
    "ascii_general_ci",
    "gbk_chinese_ci",
    "gb2312_chinese_ci",
    "big5_chinese_ci",
    "sjis_japanese_ci",
    "cp932_japanese_ci",
    "ujis_japanese_ci",
    "euckr_korean_ci",
    "ucs2_general_ci",
    "utf16_general_ci",
    "utf16le_general_ci",
    "utf32_general_ci",
];

const COLLATIONS_OF_MYSQL_8: &[&str] = &[
    "utf8mb4_0900_ai_ci",
    "utf8mb4_0900_as_cs",
    "utf8mb4_0900_bin",
    "utf8mb4_ja_0900_as_cs",
    "utf8mb4_de_pb_0900_ai_ci",
];

const COLLATIONS_OF_MARIADB: &[&str] =
    &["utf8mb4_nopad_bin", "utf8mb4_general_nopad_ci", "utf8mb4_uca1400_ai_ci"];

pub(crate) fn collation(rng: &mut StdRng, servers: Servers) -> &'static str {
    let own = match rng.random_range(0..3) {
        0 if servers.both_mysql_8() => COLLATIONS_OF_MYSQL_8,
        0 if servers.both_mariadb() => COLLATIONS_OF_MARIADB,
        _ => COLLATIONS,
    };
    pick(rng, own)
}

fn charset_of(collation: &str) -> &str {
    collation.split('_').next().unwrap_or(collation)
}

/// ` CHARACTER SET … COLLATE …`, or an empty text. Then the table's character set applies.
pub(crate) fn text_clause(rng: &mut StdRng, servers: Servers) -> String {
    if rng.random_bool(0.5) {
        return String::new();
    }
    let collation = collation(rng, servers);
    format!(" CHARACTER SET {} COLLATE {collation}", charset_of(collation))
}

pub(crate) fn pick<T: Copy>(rng: &mut StdRng, of: &[T]) -> T {
    *of.choose(rng).expect("invariant: no list here is empty")
}

/// Any type.
pub(crate) fn any(rng: &mut StdRng, servers: Servers) -> Type {
    let (sql, class) = match rng.random_range(0..14) {
        0 | 1 => (pick(rng, INTEGERS).to_owned(), Class::Integer),
        2 => {
            let (digits, scale) = pick(rng, &[(10, 2), (65, 30), (5, 5), (20, 0), (38, 10)]);
            (format!("DECIMAL({digits},{scale})"), Class::Decimal)
        }
        3 => (pick(rng, &["FLOAT", "DOUBLE", "FLOAT(7,3)"]).to_owned(), Class::Float),
        4 => (format!("BIT({})", pick(rng, &[1, 7, 8, 33, 64])), Class::Bit),
        5 => (pick(rng, &["YEAR", "DATE"]).to_owned(), Class::Date),
        6 => (format!("TIME({})", rng.random_range(0..=6)), Class::Time),
        7 => (format!("DATETIME({})", rng.random_range(0..=6)), Class::DateTime),
        8 => {
            // Otherwise most histories would end early, with a refusal.
            let class = if servers.has_shorter_timestamps() {
                Class::CommonTimestamp
            } else {
                Class::DateTime
            };
            (format!("TIMESTAMP({}) NULL", rng.random_range(0..=6)), class)
        }
        9 => (
            pick(rng, &["BINARY(5)", "VARBINARY(40)", "BLOB", "TINYBLOB", "LONGBLOB"]).to_owned(),
            Class::Binary,
        ),
        10 => {
            let kind = pick(rng, &["ENUM", "SET"]);
            // No two members are equal in any collation: that would stop the task (translation.md).
            let members =
                pick(rng, &["'a','b','c'", "'b','a','ö'", "'2','1','','x'", "'x','y','z','a'"]);
            (format!("{kind}({members}){}", text_clause(rng, servers)), Class::Member)
        }
        _ => return text(rng, servers),
    };

    let class = if sql == "YEAR" { Class::Year } else { class };
    Type { sql, class }
}

/// A geometry type, or one that only MariaDB has.
pub(crate) fn special(rng: &mut StdRng, servers: Servers) -> Type {
    let all = [
        ("POINT", Class::Geometry),
        ("GEOMETRY", Class::Geometry),
        ("UUID", Class::Uuid),
        ("INET4", Class::Inet4),
        ("INET6", Class::Inet6),
    ];
    let (sql, class) =
        pick(rng, if servers.source.kind == ServerKind::MariaDb { &all } else { &all[..2] });

    Type { sql: sql.to_owned(), class }
}

pub(crate) fn text(rng: &mut StdRng, servers: Servers) -> Type {
    let kind =
        pick(rng, &["VARCHAR(30)", "VARCHAR(30)", "CHAR(12)", "TEXT", "TINYTEXT", "MEDIUMTEXT"]);
    Type { sql: format!("{kind}{}", text_clause(rng, servers)), class: Class::Text }
}

/// A type for a column of a key.
pub(crate) fn of_key(rng: &mut StdRng, servers: Servers) -> Type {
    match rng.random_range(0..5) {
        0 => Type { sql: "INT".to_owned(), class: Class::Integer },
        1 => Type { sql: "DATETIME(2)".to_owned(), class: Class::DateTime },
        2 => Type { sql: "VARBINARY(20)".to_owned(), class: Class::Binary },
        _ => {
            let kind = pick(rng, &["VARCHAR(20)", "CHAR(10)"]);
            Type { sql: format!("{kind}{}", text_clause(rng, servers)), class: Class::Text }
        }
    }
}

/// Texts that are equal in some collations, that end with spaces, that need escapes, or that not
/// every character set contains.
const TEXTS: &[&str] = &[
    "",
    " ",
    "a",
    "A",
    "a ",
    "á",
    "ä",
    "ae",
    "AE",
    "æ",
    "ß",
    "ss",
    "s",
    "ﬁ",
    "fi",
    "i",
    "I",
    "ı",
    "İ",
    "1〇",
    "10",
    "1０",
    "〇",
    "0",
    "я",
    "Я",
    "ё",
    "е",
    "Ω",
    "ω",
    "中",
    "文",
    "愛",
    "가",
    "ก",
    "א",
    "Zürich €",
    "😀",
    "😁",
    "a\u{301}",
    "\\'",
    "\\\\",
    "\\\"",
    "%_",
    "\\t",
    "\\n",
    "\\0",
    "null",
    "-- x",
    "表",
    "ソ",
    "ŕ",
    "o",
    "ø",
    "Ł",
];

const DATES: &[&str] = &[
    "2021-02-30",
    "0000-00-00",
    "2020-00-10",
    "2020-02-29",
    "1000-01-01",
    "9999-12-31",
    "1969-12-31",
    "2021-03-28",
    "0001-01-01",
];

const CLOCKS: &[&str] =
    &["00:00:00", "02:30:00", "23:59:59.999999", "12:34:56.5", "23:59:59.9", "00:00:00.000001"];

/// A literal. Some columns do not accept it. Then the server refuses it or changes it, as the
/// session's mode says.
pub(crate) fn value(rng: &mut StdRng, class: Class) -> String {
    if rng.random_bool(0.07) {
        return "NULL".to_owned();
    }

    match class {
        Class::Integer => match rng.random_range(0..4) {
            0 => pick(
                rng,
                &[
                    "0",
                    "-1",
                    "127",
                    "255",
                    "-128",
                    "65535",
                    "8388607",
                    "4294967295",
                    "18446744073709551615",
                ],
            )
            .to_owned(),
            _ => rng.random_range(-9..30).to_string(),
        },
        Class::Decimal => pick(
            rng,
            &["0", "1.10", "-0.001", "12345678.99", "0.30000", "99999999999999999999.5", "-7"],
        )
        .to_owned(),
        Class::Float => pick(
            rng,
            &["0", "0.1", "-0.0", "1e10", "3.4028234e38", "1.5e-40", "16777217", "123.4567"],
        )
        .to_owned(),
        Class::Bit => pick(rng, &["0", "1", "b'101'", "255", "18446744073709551615"]).to_owned(),
        Class::Year => pick(rng, &["0", "1901", "2155", "2024", "'0'"]).to_owned(),
        Class::Date => format!("'{}'", pick(rng, DATES)),
        Class::Time => pick(
            rng,
            &[
                "'-838:59:59'",
                "'00:00:00'",
                "'-00:00:00.01'",
                "'12:34:56.789'",
                "'838:59:59'",
                "'-1:00:00.5'",
            ],
        )
        .to_owned(),
        Class::DateTime => format!("'{} {}'", pick(rng, DATES), pick(rng, CLOCKS)),
        Class::CommonTimestamp => {
            let dates = [
                "2021-02-30",
                "0000-00-00",
                "2020-02-29",
                "2021-03-28",
                "1970-01-02",
                "2038-01-17",
            ];
            format!("'{} {}'", pick(rng, &dates), pick(rng, CLOCKS))
        }
        Class::Text => format!("'{}'", text_value(rng)),
        Class::Binary => {
            pick(rng, &["''", "x'00'", "x'6100'", "x'61'", "x'ff00fe27'", "x'5c'", "x'20'", "'a '"])
                .to_owned()
        }
        Class::Member => {
            pick(rng, &["1", "2", "'a'", "'b'", "'none'", "'x'", "0", "''", "3"]).to_owned()
        }
        Class::Geometry => {
            let shapes = [
                "POINT(0 0)",
                "POINT(1.5 -2)",
                "POINT(1e300 0.1)",
                "POINT(3 4)",
                "LINESTRING(0 0,1 1)",
            ];
            format!("ST_GeomFromText('{}')", pick(rng, &shapes))
        }
        // MariaDB stores the parts of some versions in another order.
        Class::Uuid => pick(
            rng,
            &[
                "'00000000-0000-0000-0000-000000000000'",
                "'123e4567-e89b-12d3-a456-426655440000'",
                "'F47AC10B-58CC-4372-A567-0E02B2C3D400'",
                "'017f22e2-79b0-7cc3-98c4-dc0c0c07398f'",
            ],
        )
        .to_owned(),
        Class::Inet4 => {
            pick(rng, &["'0.0.0.0'", "'10.0.0.0'", "'192.168.1.32'", "'255.255.255.255'"])
                .to_owned()
        }
        Class::Inet6 => pick(
            rng,
            &[
                "'::'",
                "'::1'",
                "'2001:db8::'",
                "'::ffff:1.2.3.4'",
                "'::1.2.3.4'",
                "'1:0:2:0:0:3:0:4'",
            ],
        )
        .to_owned(),
        Class::Json => pick(
            rng,
            &[
                "'{}'",
                "'[1, 1.0, -0.0]'",
                "'{\"b\": 1, \"a\": [true, null]}'",
                "'\"ä😀\"'",
                "'1.10'",
                "'{\"a\": \"\\\\\\\\ \\\\\"\"}'",
            ],
        )
        .to_owned(),
    }
}

fn text_value(rng: &mut StdRng) -> String {
    match rng.random_range(0..5) {
        0 => format!("{}{}", pick(rng, TEXTS), pick(rng, TEXTS)),
        1 => format!("k{}", rng.random_range(0..12)),
        _ => pick(rng, TEXTS).to_owned(),
    }
}
