//! Small tables are compared from their definitions to the verdict.

use dm_ddl::{SqlMode, table::parse_create};
use dm_model::TableName;

use super::*;

fn side(columns: &str) -> ComparisonSide {
    let (_, _, table_def) =
        parse_create(&format!("CREATE TABLE t ({columns}) CHARSET=utf8mb4"), SqlMode::default()).unwrap();
    ComparisonSide { name: TableName::new("s", "t"), table_def, extracted: Vec::new(), is_tidb: false }
}

/// Rows are separated by spaces and values by commas.
fn verdict(plan: &ComparisonPlan, sources: &[&str], target: &str) -> Equality {
    let add = |scan: &Scan, rows: &str, checksums: &mut Checksums| {
        for row in rows.split_whitespace() {
            let row: Vec<_> = row.split(',').map(|value| (value != "NULL").then_some(value.as_bytes())).collect();
            scan.add_row(&row, checksums);
        }
    };
    let (mut of_sources, mut of_target) = (Checksums::default(), Checksums::default());
    plan.sources.iter().zip(sources).for_each(|(scan, rows)| add(scan, rows, &mut of_sources));
    add(&plan.target, target, &mut of_target);
    plan.verdict(of_sources, of_target)
}

#[test]
fn rows_without_a_key_are_equal_only_if_each_occurs_as_often() {
    let plan = ComparisonPlan::new(&[side("a TEXT, b TEXT")], &side("b TEXT, a TEXT")).unwrap();
    assert_eq!(plan.target.chunk_query(None, None), "SELECT `a`, `b` FROM `s`.`t`");
    assert_eq!(verdict(&plan, &["x,y x,y z,"], "z, x,y x,y"), Equality::Equal);
    for wrong in ["z, z, z,", "x,y z,", "x,y xy, z,", "x,y y,x z,", "x,y x,y z,NULL", "x,y x, z,y", ""] {
        assert!(matches!(verdict(&plan, &["x,y x,y z,"], wrong), Equality::Different(_)), "{wrong}");
    }
}

#[test]
fn shards_add_up_with_their_extracted_columns() {
    let shard = |number: &str| ComparisonSide {
        extracted: vec![("shard".into(), number.into())],
        ..side("id INT PRIMARY KEY")
    };
    let target = side("shard INT, id BIGINT, own INT, g INT AS (id + 1), PRIMARY KEY (shard, id)");
    let plan = ComparisonPlan::new(&[shard("01"), shard("02")], &target).unwrap();
    assert_eq!(plan.sources[1].chunk_query(None, None), "SELECT `id`, '02' FROM `s`.`t`");
    assert_eq!(plan.ignored_columns, ["own", "g"]);
    assert_eq!(verdict(&plan, &["7,01", "7,02 345,02"], "7,1 7,2 345,2"), Equality::Equal);
    let wrong = verdict(&plan, &["7,01", "7,02 345,02"], "7,1 7,2 345,1");
    assert_eq!(wrong, Equality::Different("the checksums differ where `id` is 300 to 399".into()));
}

#[test]
fn a_table_with_a_column_that_was_not_compared_is_not_equal() {
    let (wide, narrow) = (side("a INT, b INT"), side("a INT"));
    for (sources, target) in [([wide.clone(), wide.clone()], &narrow), ([wide.clone(), narrow.clone()], &wide)] {
        let plan = ComparisonPlan::new(&sources, target).unwrap();
        assert!(matches!(verdict(&plan, &["1", "2"], "1 2"), Equality::NotCompared(why) if why.contains(": b;")));
        assert!(!verdict(&plan, &["1", "2"], "1 2").proves_difference());
        assert!(verdict(&plan, &["1", "2"], "1 3").proves_difference());
        assert!(matches!(verdict(&plan, &["1", "2"], "1 3"), Equality::Different(_)));
    }
    assert!(ComparisonPlan::new(&[narrow], &side("c INT")).is_none());
}

#[test]
fn only_keys_whose_ranges_hold_every_row_cut_chunks() {
    let scan = |columns| ComparisonPlan::new(&[side(columns)], &side(columns)).unwrap().target;
    for whole in ["k DATE PRIMARY KEY", "k ENUM('b', 'a') PRIMARY KEY", "k FLOAT PRIMARY KEY", "k INT UNIQUE"] {
        assert_eq!(scan(whole).bound_query(None), None, "{whole}");
    }
    let text = scan("k VARCHAR(9) PRIMARY KEY");
    let query = text.chunk_query(text.bound(b"a'").as_ref(), text.bound(b"b\\").as_ref());
    assert_eq!(query, r"SELECT `k` FROM `s`.`t` WHERE `k` > 'a''' AND `k` <= 'b\\'");
}
