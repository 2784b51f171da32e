use dm_binlog::{Value, value::DecimalText};

use crate::{
    literal::Dialect,
    mapping::sample::{int, mapping, text, try_mapping},
    sqlgen::{WriteMode, statements},
};

fn keys(sql: &str, row: &[Value<'_>]) -> Vec<u64> {
    mapping(Dialect::MySql, sql).change(None, Some(row)).expect("change").keys().to_vec()
}

fn decimal(text: &str) -> Value<'static> {
    let mut decimal = DecimalText::new();
    assert!(decimal.push(text.as_bytes()));
    Value::Decimal(decimal)
}

#[test]
fn rows_conflict_on_any_unique_key() {
    let sql = "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, UNIQUE (a), UNIQUE (b))";
    let first = keys(sql, &[1, 1, 1].map(int));
    let conflicts = |row: [i64; 3]| keys(sql, &row.map(int)).iter().any(|key| first.contains(key));
    assert_eq!(
        [[1, 2, 2], [2, 1, 2], [2, 2, 1], [2, 2, 2]].map(conflicts),
        [true, true, true, false]
    );
}

#[test]
fn keys_are_compared_by_their_collation() {
    let sql = "CREATE TABLE t (k VARCHAR(9) COLLATE utf8mb4_general_ci PRIMARY KEY)";
    assert_eq!(keys(sql, &[text("a")]), keys(sql, &[text("Ä ")]));
    assert_ne!(keys(sql, &[text("a")]), keys(sql, &[text("b")]));
}

#[test]
fn a_prefix_key_only_sees_its_prefix() {
    let sql = "CREATE TABLE t (k VARCHAR(20) NOT NULL, \
               UNIQUE (k(2))) DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin";
    assert_eq!(keys(sql, &[text("äbc")]), keys(sql, &[text("äbd")]));
    assert_ne!(keys(sql, &[text("äbc")]), keys(sql, &[text("äcc")]));
    let sql = "CREATE TABLE t (k VARBINARY(20) NOT NULL, UNIQUE (k(2)))";
    assert_eq!(keys(sql, &[text("abc")]), keys(sql, &[text("abd")]));
}

/// As MySQL shows a table that got a binary collation after its column was made.
#[test]
fn a_column_with_a_charset_alone_compares_by_the_charsets_default() {
    let table = |column: &str| {
        format!(
            "CREATE TABLE t (k VARCHAR(20) {column} NOT NULL PRIMARY KEY) DEFAULT CHARSET=latin1 \
             COLLATE=latin1_bin"
        )
    };

    let hashes =
        |column: &str| (keys(&table(column), &[text("b")]), keys(&table(column), &[text("B")]));
    for column in ["CHARACTER SET latin1", "CHARACTER SET latin1 COLLATE latin1_swedish_ci"] {
        let (small, large) = hashes(column);
        assert_eq!(small, large, "{column}");
    }

    let (small, large) = hashes("");
    assert_ne!(small, large, "the table's collation");
}

#[test]
fn uncertain_parts_are_left_out_of_the_key() {
    let sql = "CREATE TABLE t (a INT NOT NULL, \
               k VARCHAR(20) CHARACTER SET latin2 COLLATE latin2_czech_cs NOT NULL, UNIQUE (a, k))";
    assert_eq!(keys(sql, &[int(1), text("x")]), keys(sql, &[int(1), text("y")]));
    assert_ne!(keys(sql, &[int(1), text("x")]), keys(sql, &[int(2), text("x")]));
}

/// Once, all texts of a script had one conflict key, and each row got its own statement.
#[test]
fn rows_with_keys_of_any_script_share_statements() {
    for collation in
        ["utf8mb4_general_ci", "utf8mb4_unicode_ci", "utf8mb4_0900_ai_ci", "utf8mb4_uca1400_ai_ci"]
    {
        let sql = format!(
            "CREATE TABLE t (id INT PRIMARY KEY, k VARCHAR(20) COLLATE {collation} NOT NULL, \
             UNIQUE (k))"
        );
        let mapping = mapping(Dialect::MySql, &sql);

        for first in ['一', 'а', 'α'] {
            // without letters that contract or equal others
            let letters: Vec<char> = (0..20)
                .filter_map(|n| char::from_u32(u32::from(first) + n))
                .filter(|c| !"ийς".contains(*c))
                .collect();
            let names = letters.iter().flat_map(|a| letters.iter().map(move |b| format!("{a}{b}")));
            let changes: Vec<_> = names
                .enumerate()
                .map(|(id, name)| {
                    mapping.change(None, Some(&[int(id as i64), text(&name)])).expect("change")
                })
                .collect();

            let keys: std::collections::BTreeSet<_> =
                changes.iter().flat_map(|change| change.keys()).collect();
            assert_eq!(keys.len(), 2 * changes.len(), "{collation} {first}: no two rows conflict");

            let statements = statements(&changes.iter().collect::<Vec<_>>(), WriteMode::NORMAL);
            assert_eq!(statements.len(), 1, "{collation} {first}: {} rows", changes.len());
        }
    }
}

#[test]
fn parts_do_not_run_together() {
    let sql = "CREATE TABLE t (a VARBINARY(9) NOT NULL, b VARBINARY(9) NOT NULL, UNIQUE (a, b))";
    assert_ne!(keys(sql, &[text("ab"), text("c")]), keys(sql, &[text("a"), text("bc")]));
}

#[test]
fn numbers_are_equal_across_scales_and_spellings() {
    let target = "CREATE TABLE t (a DECIMAL(9,3) NOT NULL PRIMARY KEY)";
    let hash = |source: &str, value: Value<'_>| {
        let mapping = try_mapping(Dialect::MySql, source, target, &[]).expect("mapping");
        mapping.change(None, Some(&[value])).expect("change").keys().to_vec()
    };
    let two = hash("CREATE TABLE t (a DECIMAL(9,2) NOT NULL PRIMARY KEY)", decimal("5.50"));
    assert_eq!(two, hash(target, decimal("5.500")));

    let whole = hash("CREATE TABLE t (a BIGINT NOT NULL PRIMARY KEY)", int(5));
    assert_eq!(whole, hash(target, decimal("5.000")));
    assert_eq!(hash(target, decimal("-0.000")), hash(target, decimal("0.000")));
}

#[test]
fn a_functional_key_orders_the_table() {
    let sql = "CREATE TABLE t (id INT PRIMARY KEY, a INT, UNIQUE KEY f ((a + 1)))";
    let one = keys(sql, &[int(1), int(1)]);
    let two = keys(sql, &[int(2), int(2)]);
    assert!(one.iter().any(|key| two.contains(key)));
}

#[test]
fn a_charset_that_cannot_be_read_is_uncertain() {
    let sql =
        "CREATE TABLE t (k VARCHAR(9) CHARACTER SET cp850 COLLATE cp850_bin NOT NULL PRIMARY KEY)";
    assert_eq!(keys(sql, &[Value::Bytes(b"\x82")]), keys(sql, &[text("e")]));
}
