//! Plans and queries for small tables.

use dm_ddl::{SqlMode, table::parse_create};
use dm_model::TableName;

use super::*;
use crate::{reader::Chunk, row::Row};

pub(crate) fn side(columns: &str) -> ComparisonSide {
    let (_, _, table_def) =
        parse_create(&format!("CREATE TABLE t ({columns}) CHARSET=utf8mb4"), SqlMode::default())
            .unwrap();
    ComparisonSide {
        name: TableName::new("s", "t"),
        table_def,
        extracted: Vec::new(),
        projection: Default::default(),
        is_tidb: false,
    }
}

pub(crate) fn plan(source: &str, target: &str) -> TablePlan {
    TablePlan::new(Scope::Table, &[side(source)], &side(target)).unwrap()
}

/// Values are separated by commas.
pub(crate) fn row(plan: &TablePlan, text: &str) -> Row {
    let values: Vec<_> =
        text.split(',').map(|value| (value != "NULL").then_some(value.as_bytes())).collect();
    let mut row = Row::default();
    plan.target.read(&values, &mut row);
    row
}

#[test]
fn columns_that_are_not_compared_are_listed() {
    let generated = "id INT PRIMARY KEY, s INT AS (id) STORED, v INT AS (id)";
    let plan = plan(&format!("{generated}, lost INT"), &format!("own INT, {generated}"));
    assert_eq!(
        plan.target.chunk_query(&Chunk::default()),
        "SELECT `id`, `s` FROM `s`.`t` WHERE TRUE AND TRUE"
    );
    assert_eq!(plan.ignored_columns, ["own", "v"]);
    assert_eq!(plan.unmatched_columns, ["lost"]);
}

#[test]
fn tidb_gets_no_single_value_that_it_would_hash_in_place_of_the_column() {
    for (data_type, value, expected) in [
        ("DATE", "2020-01-02", "`k` BETWEEN '2020-01-02' AND '2020-01-02'"),
        ("TIME(1)", "10:00:00.1", "`k` BETWEEN '10:00:00.1' AND '10:00:00.1'"),
        ("DECIMAL(5,5)", "0.10000", "`k` BETWEEN 0.1 AND 0.1"),
        ("CHAR(9)", "a", "`k` BETWEEN 'a' AND 'a'"),
        ("INT", "7", "`k` IN (7)"),
    ] {
        let source = side(&format!("k {data_type} PRIMARY KEY"));
        let target = ComparisonSide { is_tidb: true, ..source.clone() };
        let plan = TablePlan::new(Scope::Table, &[source], &target).unwrap();

        let condition = plan.target.key_condition(&row(&plan, value).key().to_vec());
        assert_eq!(condition, Some(format!("{expected} AND TRUE")));
    }
}

#[test]
fn deterministic_virtual_columns_are_compared_on_request() {
    let columns = "a INT, user INT, v INT AS (a + `user`), w INT AS (unix_timestamp(a)), \
        known INT AS (a), t INT AS (unix_timestamp()), r INT AS (rand()), via INT AS (`r` + 1), \
        var INT AS (@@server_id)";
    let plan = plan(columns, columns).with_virtual_columns(|name| name != "known");
    assert_eq!(plan.virtual_columns, ["v", "w"]);
    assert_eq!(plan.ignored_columns, ["known", "t", "r", "via", "var"]);
    assert_eq!(plan.key_columns().collect::<Vec<_>>(), ["a", "user"]);
}

#[test]
fn a_column_is_miscomputed_only_if_the_stored_ones_are_equal() {
    let columns = "id INT PRIMARY KEY, a INT, v TEXT AS (a)";
    let plan = plan(columns, columns).with_virtual_columns(|_| true);
    let miscomputed = |in_target: &str| {
        let source = row(&plan, "1,2,1.10");
        let mut seen = crate::rule::Observation::default();
        seen.source.add(&source);
        seen.target.add(&row(&plan, in_target));

        let table = &plan.target.side.name;
        plan.miscomputed(&seen.to_difference(&plan, table, source.key(), dm_model::UnixMillis(0)))
    };

    assert_eq!(miscomputed("1,2,1.1"), Some(vec!["v".to_owned()]));
    assert_eq!(miscomputed("1,3,1.1"), None);
}

#[test]
fn hostile_values_are_quoted() {
    let plan = plan("a INT, b CHAR(9), c JSON", "a INT, b CHAR(9), c JSON");
    let keys = ["1) OR (1,\\',1", "NULL,x,1"].map(|text| row(&plan, text).key().to_vec());
    assert_eq!(
        plan.target.lookup_query(&keys).unwrap(),
        concat!(
            r"SELECT `a`, `b`, `c` FROM `s`.`t` ",
            r"WHERE (`a` IS NULL OR `a` IN ('1) OR (1','1) OR (1')) AND `b` IN ('\\''','x')"
        )
    );
}

#[test]
fn keys_that_sort_differently_are_looked_up_from_both_sides() {
    let traversals = |target| {
        plan("k CHAR(9) PRIMARY KEY", target)
            .traversals()
            .iter()
            .map(|traversal| (traversal.driver, traversal.looks_up))
            .collect::<Vec<_>>()
    };
    assert_eq!(traversals("k CHAR(9) PRIMARY KEY"), [(Server::Source, false)]);
    assert_eq!(
        traversals("k CHAR(9) COLLATE utf8mb4_bin PRIMARY KEY"),
        [(Server::Source, true), (Server::Target, true)]
    );
}

#[test]
fn a_shard_is_not_asked_for_the_keys_of_another() {
    let shard = ComparisonSide {
        extracted: vec![("n".into(), "01".into())],
        ..side("id INT PRIMARY KEY, v INT")
    };
    let plan = TablePlan::new(
        Scope::AllShards,
        &[shard],
        &side("id INT, v INT, n INT, PRIMARY KEY (n, id)"),
    )
    .unwrap();

    let query = |key| plan.sources[0].lookup_query(&[row(&plan, key).key().to_vec()]);
    assert_eq!(
        query("1,7").unwrap(),
        "SELECT /*+ INDEX(`t` `PRIMARY`) */ '01', `id` FROM `s`.`t` WHERE `id` IN (7,7) \
         /*!80020 AND (TRUE OR `v` IS NULL)*/"
    );
    assert_eq!(query("2,7"), None);
}

#[test]
fn an_invalid_date_is_no_bound() {
    let plan = plan("d DATE PRIMARY KEY", "d DATE PRIMARY KEY");
    for (date, is_bound) in [("2024-02-29", true), ("2023-02-29", false), ("0000-00-00", false)] {
        assert_eq!(plan.target.bound(&[0], &[Some(date.as_bytes())]).is_some(), is_bound, "{date}");
    }
}

#[test]
fn composite_keys_share_an_in_list() {
    let columns = "id INT, n INT, PRIMARY KEY (id, n)";
    let plan = plan(columns, columns);
    let keys = ["7,1", "8,2", "9,1"].map(|text| row(&plan, text).key().to_vec());
    assert_eq!(
        plan.target.lookup_query(&keys).unwrap(),
        "SELECT /*+ INDEX(`t` `PRIMARY`) */ `id`, `n` FROM `s`.`t` \
         WHERE `id` IN (7,9) AND `n` IN (1,1) OR `id` IN (8,8) AND `n` IN (2,2)"
    );
}

#[test]
fn a_lookup_may_scan_each_side_without_a_unique_index_for_it() {
    let keyed = "a INT PRIMARY KEY, b INT";
    for (source, target, expected) in [
        (keyed, keyed, [false, false]),
        (keyed, "a INT, b INT", [false, true]),
        ("a INT, b INT", keyed, [true, false]),
        (keyed, "a INT, b INT PRIMARY KEY", [false, true]),
        (keyed, "a INT NOT NULL, b INT, UNIQUE KEY (a) INVISIBLE", [false, true]),
        ("a INT, b INT, KEY (a)", "a INT, b INT, UNIQUE KEY (a)", [true, true]),
    ] {
        let plan = plan(source, target);
        assert_eq!([&plan.sources[0], &plan.target].map(may_scan), expected, "{source}; {target}");
    }
}
