use dm_ddl::{
    SqlMode,
    table::{Table, parse_create},
};
use dm_model::TableName;
use dm_row::{literal::Dialect, mapping::Spec};
use expect_test::expect;
use proptest::prelude::*;

use super::{
    Chunk, ChunkKey, Order,
    bound::Bound,
    copy::{Copy, Verb},
    probe::Probes,
    select,
};

pub(crate) fn table(sql: &str) -> Table {
    parse_create(sql, SqlMode(0)).expect("test table").2
}

const BY_ID: &str = "CREATE TABLE t (id BIGINT PRIMARY KEY, v INT)";

fn text(sql: Vec<u8>) -> String {
    String::from_utf8(sql).expect("text")
}

fn integer(bound: &Bound) -> i128 {
    String::from_utf8_lossy(bound.literals.get(0)).parse().expect("integer")
}

fn holds(chunk: &Chunk, key: i128) -> bool {
    chunk.lower.as_ref().is_none_or(|lower| integer(lower) < key)
        && chunk.upper.as_ref().is_none_or(|upper| key <= integer(upper))
}

fn copy(sql: &str) -> Copy {
    copy_into(sql, sql)
}

fn copy_into(source: &str, target: &str) -> Copy {
    let name = TableName::new("src", "t");
    Copy::build(&Spec {
        source: &name,
        source_table_def: &table(source),
        target: &name,
        target_table_def: &table(target),
        extracted: &[],
        dialect: Dialect::MySql,
        parent_keys: false,
        logs_generated: true,
        rewrites_json_doubles: false,
        ignored_columns: &Default::default(),
        ends_in_2038: true,
    })
    .expect("copy")
}

#[test]
fn the_key_is_the_first_unique_one_without_null() {
    let key = |sql| ChunkKey::of(&table(sql)).map(|key| (key.columns, key.order));
    assert_eq!(key(BY_ID), Some((vec![0], Order::Integer)));
    assert_eq!(key("CREATE TABLE t (a INT, UNIQUE (a))"), None);
    assert_eq!(key("CREATE TABLE t (a INT, b DATE, PRIMARY KEY (b, a))"), Some((vec![1, 0], Order::Known)));
    assert_eq!(key("CREATE TABLE t (a VARCHAR(9) PRIMARY KEY)"), Some((vec![0], Order::Server)));
    assert_eq!(key("CREATE TABLE t (a TEXT NOT NULL, UNIQUE (a(5)))"), None);
}

#[test]
fn texts_of_questions_and_chunks() {
    let copy_by_id = copy(BY_ID);
    let chunk = Chunk { lower: Some(Bound::of_integer(5)), upper: Some(Bound::of_integer(9)) };
    expect!["SELECT `id`,`v`,`id` FROM `src`.`t` WHERE `id`>5 AND `id`<=9 AND (v > 1 OR v IS NULL) ORDER BY `id`"]
        .assert_eq(&text(copy_by_id.select(
            &chunk,
            Some(&dm_ddl::Condition::parse("v > 1 OR v IS NULL").unwrap()),
            true,
        )));
    expect!["SELECT `id`,`v`,`id` FROM `src`.`t`"].assert_eq(&text(copy_by_id.select(&Chunk::ALL, None, false)));
    let table_def = table("CREATE TABLE t (a INT, b DATE, PRIMARY KEY (b, a))");
    let key = ChunkKey::of(&table_def).expect("key");
    let name = TableName::new("src", "t");
    let mut probes = Probes::new(&name, &table_def, &key, None, 100);
    expect!["SELECT `b`,`a` FROM `src`.`t` ORDER BY `b`,`a` LIMIT 1 OFFSET 99"]
        .assert_eq(&text(probes.question().expect("question")));
    probes.answer(Some(&[Some(b"2024-01-02"), Some(b"7")])).expect("answer");
    expect!["SELECT `b`,`a` FROM `src`.`t` WHERE (`b`>='2024-01-02' AND (`b`>'2024-01-02' OR (`b`='2024-01-02' AND `a`>7))) ORDER BY `b`,`a` LIMIT 1 OFFSET 99"]
        .assert_eq(&text(probes.question().expect("question")));
    probes.answer(None).expect("answer");
    expect!["SELECT `b`,`a` FROM `src`.`t` ORDER BY `b` DESC,`a` DESC LIMIT 1"]
        .assert_eq(&text(probes.question().expect("question")));
    probes.answer(Some(&[Some(b"2024-05-01"), Some(b"1")])).expect("answer");
    assert_eq!(probes.question(), None);
    assert_eq!(probes.finish().len(), 3);
    let table_def = table(BY_ID);
    let key = ChunkKey::of(&table_def).expect("key");
    expect!["SELECT MIN(`id`),MAX(`id`) FROM `src`.`t`"].assert_eq(&text(select::min_max(&name, &table_def, &key)));
    expect!["SELECT MIN(`id`),MAX(`id`) FROM `src`.`t` WHERE `id`>=-3 AND `id`<=9"]
        .assert_eq(&text(select::min_max_in(&name, &table_def, &key, -3, 9)));
    expect!["EXPLAIN FORMAT=TRADITIONAL SELECT `id` FROM `src`.`t` USE INDEX (`PRIMARY`) WHERE `id`>=-3 AND `id`<=9"]
        .assert_eq(&text(select::expected_rows(&name, &table_def, &key, -3, 9)));
}

#[test]
fn members_are_asked_for_and_compared_by_number() {
    let table_def = table("CREATE TABLE t (e ENUM('b','a') PRIMARY KEY)");
    let key = ChunkKey::of(&table_def).expect("key");
    let name = TableName::new("src", "t");
    let mut probes = Probes::new(&name, &table_def, &key, None, 1);
    probes.answer(Some(&[Some(b"1")])).expect("answer");
    expect!["SELECT `e`+0 FROM `src`.`t` WHERE `e`>1 ORDER BY `e` LIMIT 1 OFFSET 0"]
        .assert_eq(&text(probes.question().expect("question")));
}

#[test]
fn rows_of_the_text_protocol_become_literals() {
    let copy = copy(
        "CREATE TABLE t (a INT NOT NULL PRIMARY KEY, f FLOAT, d DECIMAL(5,2), b BIT(9), y YEAR, s VARCHAR(9), bin BINARY(3), \
         e ENUM('x','y'), ss SET('p','q'), j JSON, ts TIMESTAMP(3) NULL, n INT) DEFAULT CHARSET=utf8mb4",
    );
    expect!["SELECT `a`,`f`*1e0,`d`,`b`,`y`,`s`,`bin`,`e`+0,`ss`+0,`j`,`ts`,`n`,`a` FROM `src`.`t`"]
        .assert_eq(&text(copy.select(&Chunk::ALL, None, false)));
    let written = |values: &[Option<&[u8]>]| {
        let mut sql = copy.insert(Verb::Replace);
        copy.row(values, &mut sql).map(|()| sql)
    };
    let row: [Option<&[u8]>; 13] = [
        Some(b"-1"),
        Some(b"0.10000000149011612"),
        Some(b"1.50"),
        Some(&[1, 255]),
        Some(b"0000"),
        Some(b"a'b"),
        Some(b"a\0\0"),
        Some(b"2"),
        Some(b"3"),
        Some(b"{}"),
        Some(b"2024-01-01 00:00:00.500"),
        None,
        Some(b"-1"),
    ];
    expect![[r#"REPLACE /*+ SET_VAR(sql_mode='NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES') */ INTO `src`.`t` (`a`,`f`,`d`,`b`,`y`,`s`,`bin`,`e`,`ss`,`j`,`ts`,`n`) VALUES (-1,0.10000000149011612,1.50,511,0000,'a\'b',x'610000','y','p,q','{}','2024-01-01 00:00:00.500',NULL)"#]]
        .assert_eq(&text(written(&row).expect("row")));
    assert_eq!(copy.key_of(&row).expect("key"), Some(Bound::of_integer(-1)));
    assert!(written(&row[1..]).is_err());
    let mut signed = row;
    signed[1] = Some(b"-0");
    assert!(text(written(&signed).expect("row")).contains("-0e0,"), "an integer has no sign of zero");
    let mut injected = row;
    injected[0] = Some(b"1);DROP");
    assert!(written(&injected).is_err());
}

#[test]
fn stored_bounds_come_back_and_corrupt_ones_are_refused() {
    let copy = copy("CREATE TABLE t (a VARBINARY(9), b DATE, PRIMARY KEY (a, b))");
    let bound = copy.key_of(&[Some(b"\0'"), Some(b"2024-01-01"), Some(b"\0'"), Some(b"2024-01-01")]);
    let bound = bound.expect("row").expect("key");
    let bytes = bound.encode();
    assert_eq!(Bound::decode(&bytes).expect("bound"), bound);
    for length in 0..bytes.len() {
        // A cut between two literals is a shorter bound, which the reader of the table checks; all others are refused.
        if let Ok(cut) = Bound::decode(&bytes[..length]) {
            assert_eq!(cut.literals.len(), 1);
        }
    }
}

#[test]
fn a_statement_keeps_its_sql_mode_when_its_verb_changes() {
    let copy = copy_into("CREATE TABLE t (e ENUM('a'), v INT)", "CREATE TABLE t (e ENUM('a'), v TINYINT)");
    for (value, is_lenient) in [("1", true), ("1000", false)] {
        let mut sql = copy.insert(Verb::Insert);
        copy.row(&[Some(b"1"), Some(value.as_bytes())], &mut sql).expect("row");
        copy.change_verb(&mut sql, Verb::Replace);
        let sql = text(sql);
        assert!(sql.starts_with("REPLACE "), "{sql}");
        assert_eq!(sql.contains("sql_mode"), is_lenient, "{sql}");
    }
}

proptest! {
    #[test]
    fn probed_chunks_hold_every_key_exactly_once(keys in proptest::collection::btree_set(-50i64..50, 0..40), n in 1u64..9) {
        let table_def = table(BY_ID);
        let key = ChunkKey::of(&table_def).expect("key");
        let name = TableName::new("src", "t");
        let mut probes = Probes::new(&name, &table_def, &key, None, n);
        let mut after: Option<i64> = None;
        while let Some(question) = probes.question() {
            // The model of the server: it answers what the text asks for.
            let answer = if text(question).contains("DESC") {
                keys.last().copied()
            } else {
                keys.iter().filter(|key| after.is_none_or(|after| **key > after)).nth(n as usize - 1).copied()
            };
            after = answer.or(after);
            let answer = answer.map(|key| key.to_string());
            probes.answer(answer.as_ref().map(|key| [Some(key.as_bytes())]).as_ref().map(|row| &row[..])).expect("answer");
        }
        let chunks = probes.finish();
        for key in -60..60 {
            prop_assert_eq!(chunks.iter().filter(|chunk| holds(chunk, key)).count(), 1);
        }
        for chunk in &chunks {
            let n_held = keys.iter().filter(|key| holds(chunk, i128::from(**key))).count();
            prop_assert!(n_held <= n as usize);
            prop_assert!(chunk.upper.is_some() || n_held == 0);
        }
    }
}

#[test]
fn a_leading_enum_or_mixed_directions_prevent_seeking() {
    for (key, expected) in
        [("a", true), ("a, e", true), ("a DESC, b DESC", true), ("e, a", false), ("a, b DESC", false)]
    {
        let table_def = table(&format!("CREATE TABLE t (a INT, b INT, e ENUM('x'), PRIMARY KEY ({key}))"));
        assert_eq!(ChunkKey::of(&table_def).expect("key").is_seekable, expected, "{key}");
    }
}
