use dm_ddl::{SqlMode, table::parse_create};

use super::*;

const BY_ID: &str = "CREATE TABLE t (id INT PRIMARY KEY, v INT)";
const BY_TEXT: &str = "CREATE TABLE t (id VARCHAR(9) PRIMARY KEY, v INT)";
const WIDER: &str = "CREATE TABLE t (id INT PRIMARY KEY, v INT, w INT)";

fn table(sql: &str) -> Table {
    parse_create(sql, SqlMode::default()).expect("a definition").2
}

#[test]
fn a_target_table_of_an_older_definition_is_made_again() {
    let old = table(BY_ID);
    let new = table(WIDER);
    let other = table(BY_TEXT);
    let left = Leftover {
        then: Some(&old),
        now: &new,
        target: Some(&old),
        is_alone: true,
        is_partially_copied: false,
        is_empty: true,
        needs_binary: false,
    };

    assert_eq!(clear(&Leftover { now: &old, needs_binary: true, ..left }), Clearing::Drop);
    assert_eq!(clear(&left), Clearing::Drop);
    assert_eq!(
        clear(&Leftover { is_partially_copied: true, is_empty: false, ..left }),
        Clearing::Drop
    );

    for kept in [
        Leftover { is_empty: false, ..left },
        Leftover { is_alone: false, ..left },
        Leftover { then: None, ..left },
        Leftover { target: Some(&other), ..left },
        Leftover { target: Some(&new), ..left },
        Leftover { target: None, ..left },
    ] {
        assert_eq!(clear(&kept), Clearing::Nothing, "{kept:?}");
    }

    let copied =
        Leftover { target: Some(&new), is_partially_copied: true, is_empty: false, ..left };
    assert_eq!(clear(&copied), Clearing::Delete);
}

#[test]
fn what_one_server_makes_of_another_servers_table_has_its_layout() {
    let here = table(
        "CREATE TABLE `t` (`a` int NOT NULL, `v` varchar(9), \
         PRIMARY KEY (`a`)) DEFAULT CHARSET=utf8mb4",
    );
    let there = table(
        "CREATE TABLE `t` (`a` int(11) NOT NULL, `v` varchar(9) DEFAULT NULL, PRIMARY KEY (`a`)) \
         ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci",
    );
    assert!(same_layout(&here, &there));

    for other in [
        "CREATE TABLE `t` (`a` bigint NOT NULL, `v` varchar(9), PRIMARY KEY (`a`))",
        "CREATE TABLE `t` (`a` int NOT NULL, `v` varchar(10), PRIMARY KEY (`a`))",
        "CREATE TABLE `t` (`a` int NOT NULL, `v` varchar(9), `w` int, PRIMARY KEY (`a`))",
        "CREATE TABLE `t` (`a` int NOT NULL, `v` varchar(9), PRIMARY KEY (`a`), KEY (`v`))",
        "CREATE TABLE `t` (`a` int NOT NULL, `u` varchar(9), PRIMARY KEY (`a`))",
    ] {
        assert!(!same_layout(&here, &table(other)), "{other}");
    }
}
