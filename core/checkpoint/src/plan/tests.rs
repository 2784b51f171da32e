//! Each state in which DM can leave a subtask, and what a start does with it.

use dm_ddl::{SqlMode, table::parse_create};
use dm_model::{BinlogPosition, Epoch, Flavor};

use super::*;

fn at(offset: u64) -> Location {
    Location::new(BinlogPosition::new("b.000001", offset), None)
}

fn table(definition: &str) -> Table {
    parse_create(&format!("CREATE TABLE t {definition}"), SqlMode::default()).unwrap().2
}

fn left(exit: Option<u64>) -> StoredCheckpoint {
    StoredCheckpoint {
        global: Some(GlobalPoint { location: at(100), exit: exit.map(at), writer: LastWriter::Dm }),
        ..StoredCheckpoint::default()
    }
}

fn outcome(stored: &StoredCheckpoint, change: impl Fn(&mut Situation)) -> String {
    let mut situation = Situation { source_end: at(900), ..Situation::default() };
    change(&mut situation);
    match decide(stored, &situation) {
        Ok(None) => "nothing".to_owned(),
        Ok(Some(ImportPlan::CopyAnew { emptied })) => format!("copy {}", list(emptied)).trim_end().to_owned(),
        Ok(Some(ImportPlan::Accept { .. })) => "accept".to_owned(),
        Ok(Some(ImportPlan::Import(import))) => {
            import.replay.map_or("exact".to_owned(), |replay| format!("until {}", replay.until.position.offset))
        }
        Err(refusal) => refusal.code().number.to_string(),
    }
}

#[test]
fn changes_are_repeated_as_far_as_dm_may_have_come() {
    let all = |change: fn(&mut Situation)| [Some(100), Some(300), None].map(|exit| outcome(&left(exit), change));
    assert_eq!(all(|_| {}), ["exact", "until 300", "until 900"]);
    assert_eq!(all(|it| it.merged = [TableName::new("s", "t")].into()), ["exact", "60562", "60562"]);
    assert_eq!(all(|it| it.has_start_time = true), ["exact"; 3]);
    assert_eq!(all(|it| it.own = Some(at(101))), ["60565"; 3]);
    assert_eq!(all(|it| it.source_end = at(99)), ["60566"; 3]);
}

#[test]
fn a_schema_change_in_progress_is_refused_whatever_is_accepted() {
    let (paused, names) = (left(Some(100)), vec!["t".to_owned()]);
    for stored in [
        StoredCheckpoint { shard_ddls: names.clone(), ..paused.clone() },
        StoredCheckpoint { ghost_tables: names, ..paused },
    ] {
        assert_eq!(outcome(&stored, |it| it.accepts_replay = true), "60563");
    }
}

#[test]
fn nothing_is_copied_over_rows_that_dm_has_loaded() {
    for load in [LoadProgress::Running, LoadProgress::Finished] {
        let stored = StoredCheckpoint { load: Some(load), ..StoredCheckpoint::default() };
        assert_eq!(outcome(&stored, |it| it.filled = [TableName::new("s", "t")].into()), "60564");
        assert_eq!(outcome(&stored, |_| {}), "copy");
        let discarding = |shared: &str| {
            outcome(&stored, |it| {
                it.discards_load = true;
                (it.filled, it.shared) = ([TableName::new("s", "t")].into(), [TableName::new("s", shared)].into());
            })
        };
        assert_eq!([discarding("other"), discarding("t")], ["copy `s`.`t`", "60564"]);
        assert_eq!(outcome(&stored, |it| it.own = Some(at(5))), "nothing");
    }
}

#[test]
fn a_gtid_set_that_lacks_earlier_transactions_is_refused() {
    let set = |text| GtidSet::parse(Flavor::MariaDb, text).ok();
    let mut stored = left(Some(100));
    stored.global.as_mut().unwrap().location.gtid = set("0-1-5");
    assert_eq!(outcome(&stored, |it| it.gtids_before = set("0-1-5")), "exact");
    assert_eq!(outcome(&stored, |it| it.gtids_before = set("0-1-5,7-1-2")), "60566");
}

#[test]
fn a_start_that_has_ended_half_way_is_planned_anew() {
    let again = |stored: &StoredCheckpoint| {
        outcome(stored, |it| (it.has_handover, it.filled) = (true, [TableName::new("s", "t")].into()))
    };
    assert_eq!(again(&left(Some(300))), "until 300");
    assert_eq!(again(&StoredCheckpoint { load: Some(LoadProgress::Running), ..StoredCheckpoint::default() }), "60564");
    assert_eq!(again(&StoredCheckpoint::default()), "60565");
}

#[test]
fn the_words_stay_the_same_while_the_source_is_written() {
    let words = |end| {
        let situation = Situation { source_end: at(end), ..Situation::default() };
        decide(&left(None), &situation).unwrap().unwrap().to_string()
    };
    assert_eq!(words(900), words(901));
}

#[test]
fn our_own_copy_is_never_imported() {
    let mut stored = left(None);
    stored.global.as_mut().unwrap().writer = LastWriter::parse(&LastWriter::Ours(Epoch(u64::MAX)).to_table_info());
    assert_eq!(outcome(&stored, |_| {}), "nothing");
}

#[test]
fn a_charset_that_dm_has_only_assumed_is_not_believed() {
    let of_dm = table_info::print("t", &table("(a TEXT) CHARSET=utf8mb4"), "").unwrap();
    assert!(structure(&of_dm, Some(&table("(a TEXT, later INT) CHARSET=utf8mb4"))).is_some());
    assert!(structure(&of_dm, Some(&table("(a TEXT CHARSET latin1) CHARSET=utf8mb4"))).is_none());
}

#[test]
fn extracted_columns_separate_shards_only_as_part_of_every_key() {
    let [one, two] = ["1", "2"].map(|value| [("shard".to_owned(), value.to_owned())]);
    let target = table("(id INT, shard INT, PRIMARY KEY (id, shard))");
    assert!(keys_separate(&target, &[&one, &two]));
    assert!(keys_separate(&target, &[&[]]));
    assert!(!keys_separate(&target, &[&one, &one]));
    assert!(!keys_separate(&target, &[&one, &[]]));
    assert!(!keys_separate(&table("(id INT UNIQUE, shard INT, PRIMARY KEY (id, shard))"), &[&one, &two]));
}
