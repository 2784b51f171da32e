//! Every column type with its attributes, and values that use all of its digits.

use dm_tests::{ServerKind, Version};
use rand::{RngExt, rngs::StdRng};

use crate::differential::column::{self, COLLATIONS, Class, INTEGERS, Type};

const COMMON: &[(Class, &[&str])] = &[
    (Class::Integer, INTEGERS),
    (Class::Integer, &["BIGINT ZEROFILL"]),
    (Class::Decimal, &["DECIMAL(65,30)", "DECIMAL(5,5)", "DECIMAL(20)", "DECIMAL(9,2) ZEROFILL"]),
    (Class::Float, &["FLOAT", "FLOAT ZEROFILL", "FLOAT(7,3)", "FLOAT(10,6)", "FLOAT(12,2)"]),
    (Class::Float, &["DOUBLE", "DOUBLE ZEROFILL", "DOUBLE(8,2)", "DOUBLE(8,2) ZEROFILL"]),
    (Class::Float, &["DOUBLE(10,0)", "DOUBLE(15,8)", "DOUBLE(15,14)"]),
    (Class::Bit, &["BIT(1)", "BIT(9)", "BIT(64)"]),
    (Class::Year, &["YEAR"]),
    (Class::Date, &["DATE"]),
    (Class::Time, &["TIME", "TIME(1)", "TIME(6)"]),
    (Class::DateTime, &["DATETIME", "DATETIME(2)", "DATETIME(6)"]),
    (Class::CommonTimestamp, &["TIMESTAMP DEFAULT 0", "TIMESTAMP(3) DEFAULT 0"]),
    (Class::Binary, &["BINARY(5)", "VARBINARY(40)", "TINYBLOB", "LONGBLOB"]),
    (Class::Text, &["CHAR(9)", "CHAR(9) BINARY", "NCHAR(9)", "TINYTEXT CHARSET latin1", "TEXT"]),
    (Class::Member, &["ENUM('b','a','x')", "ENUM('2','1','','ö')"]),
    (Class::Member, &["SET('b','a','x')", "SET('2','1','','ö')"]),
    (Class::Json, &["JSON"]),
];

const OF_MARIADB: &[(Class, &[&str])] =
    &[(Class::Uuid, &["UUID"]), (Class::Inet4, &["INET4"]), (Class::Inet6, &["INET6"])];

/// The types that can be migrated between these servers. The seed chooses among the collations.
pub(super) fn all(source: Version, target: Version, seed: u64) -> Vec<Type> {
    let mut groups = COMMON.to_vec();
    if source.kind == ServerKind::MariaDb {
        groups.extend(OF_MARIADB);
    }
    if target != Version::TIDB {
        groups.push((Class::Geometry, &["GEOMETRY"]));
    }

    let listed = groups.into_iter().flat_map(|(class, names)| {
        names.iter().map(move |name| Type { sql: (*name).to_owned(), class })
    });
    let collated = COLLATIONS
        .iter()
        .skip(seed as usize % 4)
        .step_by(4)
        .map(|name| Type { sql: format!("VARCHAR(9) COLLATE {name}"), class: Class::Text });
    let members = (0..64).map(|bit| format!("'m{bit}'")).collect::<Vec<_>>().join(",");
    let widest_set = Type { sql: format!("SET({members})"), class: Class::Bit };

    listed.chain(collated).chain([widest_set]).collect()
}

/// An expression for a special or a random value. The server fits it into its column.
pub(super) fn value(rng: &mut StdRng, class: Class) -> String {
    if rng.random_bool(0.3) {
        return column::value(rng, class);
    }

    let shift = rng.random_range(0..64);
    let fraction = rng.random_range(0..1_000_000);
    match class {
        Class::Integer => (rng.random::<i64>() >> shift).to_string(),
        Class::Bit => (rng.random::<u64>() >> shift).to_string(),
        Class::Decimal => format!("{}.{}", rng.random::<i64>() >> shift, rng.random::<u128>()),
        Class::Float => format!("{:e}", double(rng)),
        Class::Year => rng.random_range(1901..=2155).to_string(),
        Class::Time => format!("'{}:{}:07.{fraction}'", rng.random_range(-837..838), shift % 60),
        Class::Date | Class::DateTime | Class::CommonTimestamp => {
            format!("FROM_UNIXTIME({}.{fraction})", rng.random_range(1..i32::MAX - 1))
        }
        Class::Binary => format!("UNHEX('{:x}')", rng.random::<u64>() >> shift),
        Class::Json => {
            let doubles: Vec<_> = (0..8).map(|_| format!("{:e}", double(rng))).collect();
            format!(
                "JSON_OBJECT('\"{}', JSON_ARRAY({}, 0.9452706955539223e0), 'n', {}, 's', {})",
                doubles[0],
                doubles.join(","),
                value(rng, Class::Integer),
                value(rng, Class::Text)
            )
        }
        Class::Geometry => format!("POINT({:e}, {:e})", double(rng), double(rng)),
        Class::Text | Class::Member | Class::Uuid | Class::Inet4 | Class::Inet6 => {
            column::value(rng, class)
        }
    }
}

fn double(rng: &mut StdRng) -> f64 {
    match rng.random_range(0..8) {
        0 => f64::from_bits(rng.random_range(0..=f64::MAX.to_bits())),
        1 => 2_f64.powi(rng.random_range(-100..100)),
        2..=4 => f64::from(rng.random_range(-300..600)) / 100.0,
        _ => rng.random_range(-1.0..1.0) * 10_f64.powi(rng.random_range(-2..8)),
    }
}
