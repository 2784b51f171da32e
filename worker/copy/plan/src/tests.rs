use dm_ddl::{
    SqlMode,
    table::{Table, parse_create},
};
use dm_model::TableName;
use dm_row::{literal::Dialect, mapping::Spec};
use expect_test::expect;

use super::{
    Chunk, ChunkKey, Order,
    bound::Bound,
    bound_queries::BoundQueries,
    copy::{Copy, Verb},
    coverage::has_same_key,
    select,
};

pub(crate) fn table(sql: &str) -> Table {
    parse_create(sql, SqlMode(0)).expect("test table").2
}

const BY_ID: &str = "CREATE TABLE t (id BIGINT PRIMARY KEY, v INT)";

fn text(sql: Vec<u8>) -> String {
    String::from_utf8(sql).expect("text")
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
    assert_eq!(
        key("CREATE TABLE t (a INT, b DATE, PRIMARY KEY (b, a))"),
        Some((vec![1, 0], Order::Known))
    );
    assert_eq!(key("CREATE TABLE t (a VARCHAR(9) PRIMARY KEY)"), Some((vec![0], Order::Server)));
    assert_eq!(key("CREATE TABLE t (a TEXT NOT NULL, UNIQUE (a(5)))"), None);
}

#[test]
fn texts_of_questions_and_chunks() {
    let copy_by_id = copy(BY_ID);
    let chunk = Chunk { lower: Some(Bound::of_integer(5)), upper: Some(Bound::of_integer(9)) };
    expect![
        "SELECT `id`,`v`,`id` FROM `src`.`t` WHERE `id`>5 AND `id`<=9 AND (v > 1 OR v IS NULL) \
         ORDER BY `id`"
    ]
    .assert_eq(&text(copy_by_id.select(
        &chunk,
        Some(&dm_ddl::Condition::parse("v > 1 OR v IS NULL").unwrap()),
        true,
    )));

    expect!["SELECT `id`,`v`,`id` FROM `src`.`t`"].assert_eq(&text(copy_by_id.select(
        &Chunk::ALL,
        None,
        false,
    )));

    let name = TableName::new("src", "t");
    let table_def = table(BY_ID);
    let key = ChunkKey::of(&table_def).expect("key");
    expect!["SELECT MIN(`id`),MAX(`id`) FROM `src`.`t`"]
        .assert_eq(&text(select::min_max(&name, &table_def, &key)));
    expect!["SELECT MIN(`id`),MAX(`id`) FROM `src`.`t` WHERE `id`>=-3 AND `id`<=9"]
        .assert_eq(&text(select::min_max_in(&name, &table_def, &key, -3, 9)));

    expect![
        "EXPLAIN FORMAT=TRADITIONAL SELECT `id` FROM `src`.`t` USE INDEX (`PRIMARY`) \
         WHERE `id`>=-3 AND `id`<=9"
    ]
    .assert_eq(&text(select::expected_rows(&name, &table_def, &key, -3, 9)));
}

/// The queries for a table with this definition, and the range after the key `row`.
fn queries_after(sql: &str, row: &[&str]) -> (BoundQueries, Chunk) {
    let queries = BoundQueries::new(&TableName::new("src", "t"), &table(sql)).expect("key");
    let row: Vec<_> = row.iter().map(|value| Some(value.as_bytes())).collect();
    let lower = Some(queries.bound(&row, &Chunk::ALL).expect("bound"));
    (queries, Chunk { lower, upper: None })
}

#[test]
fn members_are_asked_for_by_number_and_listed() {
    let (queries, rest) = queries_after(
        "CREATE TABLE t (e ENUM('c','b','a'), n INT, PRIMARY KEY (e, n))",
        &["2", "7"],
    );
    expect![
        "SELECT `e`+0,`n` FROM `src`.`t` FORCE INDEX (`PRIMARY`) \
         WHERE ((`e` IN (2,3) AND ((`e` IN (3)) OR (`e` IN (2) AND `n`>7))) OR (`n`<7 AND `n`>7)) \
         ORDER BY `e`,`n` LIMIT 1 OFFSET 99"
    ]
    .assert_eq(&text(queries.nth_key(&rest, None, 100)));
}

#[test]
fn a_key_of_mixed_directions_is_read_in_the_order_of_its_index() {
    let (queries, rest) =
        queries_after("CREATE TABLE t (a INT, b INT, PRIMARY KEY (a, b DESC))", &["1", "7"]);
    expect![
        "SELECT `a`,`b` FROM `src`.`t` FORCE INDEX (`PRIMARY`) \
         WHERE (`a`>=1 AND ((`a`>1) OR (`a`=1 AND `b`<7))) ORDER BY `a`,`b` DESC LIMIT 1 OFFSET 0"
    ]
    .assert_eq(&text(queries.nth_key(&rest, None, 1)));

    expect![
        "SELECT `a`,`b` FROM (SELECT `a`,`b` FROM `src`.`t` FORCE INDEX (`PRIMARY`) WHERE `a`=1 \
         ORDER BY `b` LIMIT 1) AS k WHERE (`a`>=1 AND ((`a`>1) OR (`a`=1 AND `b`<7)))"
    ]
    .assert_eq(&text(queries.last_key(&rest, 1)));
    let bound = rest.lower.expect("bound");
    assert_eq!(Bound::decode(&bound.encode()).expect("bound"), bound);
}

#[test]
fn partitions_are_not_pruned_by_a_date_near_an_invalid_one() {
    let condition = |key: &str, subpartitions: &str, row: &[&str]| {
        let partitioning = format!(
            "PARTITION BY RANGE (TO_DAYS(d)) {subpartitions} (PARTITION p VALUES LESS THAN (9))"
        );
        let sql = format!("CREATE TABLE t (d DATE, id INT, PRIMARY KEY ({key})) {partitioning}");
        let (queries, rest) = queries_after(&sql, row);
        let sql = text(queries.nth_key(&Chunk { upper: rest.lower.clone(), ..rest }, None, 1));
        sql[sql.find("WHERE").expect("WHERE")..sql.find(" ORDER").expect("ORDER BY")].to_owned()
    };
    expect!["WHERE `d`>'2023-03-04' AND `d`<='2023-03-04'"].assert_eq(&condition(
        "d",
        "",
        &["2023-03-04"],
    ));

    expect!["WHERE `d`>'2023-03-01' AND `d`<='2023-03-04' AND IF(`d`<='2023-03-01',1,0)"]
        .assert_eq(&condition("d", "", &["2023-03-01"]));
    expect![
        "WHERE `d`>='2023-04-28' AND IF(`d`>'2023-04-31',1,0) AND `d`<='2023-04-31' \
         AND IF(`d`<='2023-04-31',1,0)"
    ]
    .assert_eq(&condition("d", "", &["2023-04-31"]));
    assert!(condition("d, id", "", &["2023-03-01", "7"]).ends_with("OR (`id`<7 AND `id`>7))"));
    assert!(condition("d, id", "SUBPARTITION BY HASH (id)", &["2023-03-01", "7"]).contains("IF("));
}

/// Release 0.1.0 read every key in ascending order.
#[test]
fn a_stored_range_keeps_its_order() {
    let (_, stored) =
        queries_after("CREATE TABLE t (a INT, b INT, PRIMARY KEY (a, b))", &["1", "7"]);
    let copy = copy("CREATE TABLE t (a INT, b INT, PRIMARY KEY (a, b DESC))");
    assert!(text(copy.select(&stored, None, true)).ends_with("`b`>7))) ORDER BY `a`,`b`"));
    let row: [Option<&[u8]>; 4] = [Some(b"1"), Some(b"7"), Some(b"1"), Some(b"7")];
    assert_eq!(copy.key_of(&row, &stored).expect("key"), stored.lower);
    assert!(!copy.is_seekable(&stored) && copy.is_seekable(&Chunk::ALL));
}

#[test]
fn a_prefix_is_usable_where_the_rows_are_stored_in_its_order() {
    const BY_URL: &str = "CREATE TABLE t (a TEXT, PRIMARY KEY (a(5))) CHARSET utf8mb4";

    expect!["SELECT `a`,LEFT(`a`,5) FROM `src`.`t` FORCE INDEX (`PRIMARY`)"]
        .assert_eq(&text(copy(BY_URL).select(&Chunk::ALL, None, true)));
    assert!(!has_same_key(&table(BY_URL), &table(&BY_URL.replace("(5)", "(6)"))));

    for unusable in [
        "CREATE TABLE t (a TEXT, PRIMARY KEY (a(5))) ENGINE=MyISAM",
        "CREATE TABLE t (a TEXT, b INT, PRIMARY KEY (a(5), b)) PARTITION BY HASH (b)",
        "CREATE TABLE t (a TEXT, PRIMARY KEY (a(5) DESC))",
        "CREATE TABLE t (a CHAR(9), PRIMARY KEY (a(5)))",
    ] {
        assert_eq!(ChunkKey::of(&table(unusable)), None, "{unusable}");
    }

    let with_whole_key =
        table("CREATE TABLE t (a TEXT, b INT NOT NULL, PRIMARY KEY (a(5)), UNIQUE (b))");
    assert_eq!(ChunkKey::of(&with_whole_key).map(|key| key.columns), Some(vec![1]));
}

#[test]
fn rows_of_the_text_protocol_become_literals() {
    let copy = copy(
        "CREATE TABLE t (a INT NOT NULL PRIMARY KEY, f FLOAT, d DECIMAL(5,2), b BIT(9), \
         y YEAR, s VARCHAR(9), bin BINARY(3), e ENUM('x','y'), ss SET('p','q'), j JSON, \
         ts TIMESTAMP(3) NULL, n INT) DEFAULT CHARSET=utf8mb4",
    );
    expect![
        "SELECT `a`,`f`*1e0,`d`,`b`,`y`,`s`,`bin`,`e`+0,`ss`+0,`j`,`ts`,`n`,`a` FROM `src`.`t`"
    ]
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
    assert_eq!(copy.key_of(&row, &Chunk::ALL).expect("key"), Some(Bound::of_integer(-1)));
    assert!(written(&row[1..]).is_err());

    let mut signed = row;
    signed[1] = Some(b"-0");
    assert!(
        text(written(&signed).expect("row")).contains("-0e0,"),
        "an integer has no sign of zero"
    );

    let mut injected = row;
    injected[0] = Some(b"1);DROP");
    assert!(written(&injected).is_err());
}

#[test]
fn stored_bounds_come_back_and_corrupt_ones_are_refused() {
    let copy = copy("CREATE TABLE t (a VARBINARY(9), b DATE, PRIMARY KEY (a, b))");
    let bound = copy.key_of(
        &[Some(b"\0'"), Some(b"2024-01-01"), Some(b"\0'"), Some(b"2024-01-01")],
        &Chunk::ALL,
    );
    let bound = bound.expect("row").expect("key");
    let bytes = bound.encode();
    assert_eq!(Bound::decode(&bytes).expect("bound"), bound);

    for length in 0..bytes.len() {
        // A cut between two literals is a shorter bound, which the reader of the table checks; all
        // others are refused.
        if let Ok(cut) = Bound::decode(&bytes[..length]) {
            assert_eq!(cut.literals.len(), 1);
        }
    }
}

#[test]
fn a_statement_keeps_its_sql_mode_when_its_verb_changes() {
    let copy =
        copy_into("CREATE TABLE t (e ENUM('a'), v INT)", "CREATE TABLE t (e ENUM('a'), v TINYINT)");
    for (value, is_lenient) in [("1", true), ("1000", false)] {
        let mut sql = copy.insert(Verb::Insert);
        copy.row(&[Some(b"1"), Some(value.as_bytes())], &mut sql).expect("row");
        copy.change_verb(&mut sql, Verb::Replace);
        let sql = text(sql);
        assert!(sql.starts_with("REPLACE "), "{sql}");
        assert_eq!(sql.contains("sql_mode"), is_lenient, "{sql}");
    }
}

#[test]
fn only_a_leading_set_of_many_members_prevents_seeking() {
    let members = (0..11).map(|n| format!("'m{n}'")).collect::<Vec<_>>().join(",");
    for (key, expected) in [
        ("a, s", true),
        ("a DESC, b DESC", true),
        ("e, a", true),
        ("a, b DESC", true),
        ("s, a", false),
    ] {
        let copy = copy(&format!(
            "CREATE TABLE t (a INT, b INT, e ENUM('x'), s SET({members}), PRIMARY KEY ({key}))"
        ));
        assert_eq!(copy.is_seekable(&Chunk::ALL), expected, "{key}");
    }
}
