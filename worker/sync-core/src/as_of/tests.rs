use std::sync::Arc;

use dm_binlog::{Body, Decoder, EventType, Header, Tables};
use dm_ddl::{
    ParseContext, SqlMode, pieces,
    table::parse_create,
    translate::{Capabilities, Product},
};
use dm_model::BinlogPosition;

use super::*;

const INT: (u8, &[u8]) = (3, &[]);
const BIGINT: (u8, &[u8]) = (8, &[]);
/// One byte for the number.
const ENUM: (u8, &[u8]) = (0xfe, &[0xf7, 1]);
const VARCHAR_80_BYTES: (u8, &[u8]) = (0x0f, &[80, 0]);

/// What MariaDB logs of a table `d.t`: nothing but types.
fn map(columns: &[(u8, &[u8])]) -> Arc<dm_binlog::MappedTable> {
    map_with(columns, &[])
}

fn map_with(columns: &[(u8, &[u8])], optional_metadata: &[u8]) -> Arc<dm_binlog::MappedTable> {
    let types: Vec<u8> = columns.iter().map(|(number, _)| *number).collect();
    let metadata: Vec<u8> = columns.iter().flat_map(|(_, metadata)| metadata.iter().copied()).collect();
    let mut raw = b"\x1d\0\0\0\0\0\x01\0\x01d\0\x01t\0".to_vec();
    raw.push(types.len() as u8);
    raw.extend(types);
    raw.push(metadata.len() as u8);
    raw.extend(metadata);
    raw.push(0);
    raw.extend(optional_metadata);
    let event_size = (Header::BYTES + raw.len()) as u32;
    let header =
        Header { timestamp: 1, event_type: EventType::TABLE_MAP, server_id: 1, event_size, log_pos: 99, flags: 0 };
    let raw = [&header.to_bytes()[..], &raw].concat();
    let Body::TableMap(map) = Decoder::new(Flavor::MariaDb).decode(&raw).unwrap().body else { panic!() };
    Tables::new().learn(&map).unwrap()
}

/// By their numbers. The first collation of each charset is its default.
const COLLATIONS: [(u16, &str); 9] = [
    (45, "utf8mb4_general_ci"),
    (46, "utf8mb4_bin"),
    (255, "utf8mb4_0900_ai_ci"),
    (33, "utf8mb3_general_ci"),
    (63, "binary"),
    (8, "latin1_swedish_ci"),
    (51, "cp1251_general_ci"),
    (54, "utf16_general_ci"),
    (35, "ucs2_general_ci"),
];

/// TiDB has only the first five collations.
fn servers(target: Product) -> Servers {
    let server = |product, n: usize| {
        let names = COLLATIONS[..n].iter().map(|(_, name)| (*name).to_owned());
        let charsets = names.clone().rev().map(|name| (name.split('_').next().unwrap().to_owned(), name)).collect();
        Capabilities { charsets, collations: names.collect(), ..Capabilities::new(product) }
    };
    let n_all = COLLATIONS.len();
    Servers {
        source: server(Product::MariaDb, n_all),
        target: server(target, if target == Product::TiDb { 5 } else { n_all }),
    }
}

fn structure(columns: &str) -> Table {
    parse_create(&format!("CREATE TABLE t ({columns}) CHARSET=utf8mb4"), SqlMode::default()).unwrap().2
}

fn later(changes: &[&str]) -> Vec<LaterStatement> {
    let statement = |sql: &&str| LaterStatement {
        end: BinlogPosition::new("b.000001", 4),
        sql: (*sql).into(),
        renamed_table: None,
        pieces: pieces(sql, &ParseContext::default(), "d").ok().map(Into::into),
    };
    changes.iter().map(statement).collect()
}

fn since(changes: &[&str]) -> Since {
    Since::of(&TableName::new("d", "t"), &later(changes))
}

/// The columns that rows are read with, by name; or why there are none.
fn read(changes: &[&str], map: &dm_binlog::MappedTable, now: &str, target: Option<&str>) -> Result<String, String> {
    let (now, target) = (structure(now), target.map(structure));
    let known = TableFacts {
        table: &TableName::new("d", "t"),
        rows: Some((map, Flavor::MariaDb)),
        lineage: &Lineage::of(&TableName::new("d", "t"), Some(&now), &later(changes)),
        now: Some(&now),
        target: target.as_ref(),
        servers: &servers(Product::MariaDb),
        collations: &BTreeMap::new(),
    };
    let found = since(changes).structure(known)?;
    Ok(found.columns.iter().map(|column| column.name.clone()).collect::<Vec<_>>().join(" "))
}

#[test]
fn only_what_changes_the_columns_of_the_table_counts() {
    for sql in [
        "ALTER TABLE t MODIFY a INT AFTER b",
        "ALTER TABLE t ADD c INT",
        "ALTER TABLE u RENAME TO t",
        "DROP TABLE u, t",
        "DROP DATABASE d",
    ] {
        assert!(matches!(since(&[sql]), Since::Changed(..)), "{sql}");
    }
    for sql in [
        "ALTER TABLE u MODIFY a INT AFTER b",
        "ALTER TABLE t ADD INDEX (a), COMMENT 'x'",
        "CREATE TABLE u LIKE t",
        "CREATE DATABASE IF NOT EXISTS d",
        "ALTER DATABASE d CHARACTER SET utf8mb4",
        "ALTER TABLE t EXCHANGE PARTITION p WITH TABLE u",
        "TRUNCATE TABLE t",
        "what is this about",
    ] {
        assert!(matches!(since(&[sql]), Since::Unchanged), "{sql}");
    }
    assert!(matches!(since(&["what is `T` about"]), Since::Unclear(_)));
}

#[test]
fn the_target_has_the_older_structure_if_the_changes_lead_from_it_to_the_newer_one() {
    let swap = ["ALTER TABLE t MODIFY a INT AFTER b"];
    let ints = map(&[INT, INT]);
    assert_eq!(read(&swap, &ints, "b INT, a INT", Some("a INT, b INT")).as_deref(), Ok("a b"));
    // It may be the newer one.
    assert!(read(&swap, &ints, "b INT, a INT", Some("b INT, a INT")).is_err());
    // Something else happened, too.
    assert!(read(&swap, &ints, "b INT, x INT", Some("a INT, b INT")).is_err());
    let member = ["ALTER TABLE t MODIFY e ENUM('new', 'old')"];
    let map = map(&[ENUM]);
    assert_eq!(read(&member, &map, "e ENUM('new', 'old')", Some("e ENUM('old')")).as_deref(), Ok("e"));
    assert!(read(&member, &map, "e ENUM('new', 'old')", Some("e ENUM('new', 'old')")).is_err());
}

#[test]
fn utf8_and_utf8mb3_are_one_charset() {
    let (map, now) = (map(&[(0x0f, &[60, 0])]), "v VARCHAR(20) CHARSET utf8mb3");
    let sql = ["ALTER TABLE t MODIFY v VARCHAR(20) CHARSET utf8"];
    assert_eq!(read(&sql, &map, now, Some(&format!("{now} NOT NULL"))).as_deref(), Ok("v"));
    // The other spelling does not show that the target is older. The column may have been ujis.
    assert!(read(&sql, &map, "v VARCHAR(20) CHARSET utf8", Some(now)).is_err());
}

#[test]
fn ddl_that_changed_nothing_stops_nobody_where_the_table_map_tells() {
    let all = ["id INT, v VARCHAR(20), w BIGINT"; 2];
    let three = map(&[INT, VARCHAR_80_BYTES, BIGINT]);
    for sql in [
        "CREATE TABLE IF NOT EXISTS t (w INT, v INT, id INT)",
        "ALTER TABLE t MODIFY v VARCHAR(20)",
        "ALTER TABLE t MODIFY v VARCHAR(20) CHARACTER SET utf8mb4 AFTER id",
        "ALTER TABLE t CONVERT TO CHARACTER SET utf8mb4",
        "ALTER TABLE t ADD COLUMN IF NOT EXISTS w BIGINT",
        "ALTER TABLE t DROP COLUMN IF EXISTS x",
    ] {
        assert_eq!(read(&[sql], &three, all[0], Some(all[1])).as_deref(), Ok("id v w"), "{sql}");
    }
    // It may have been latin1: 80 characters.
    let sql = "ALTER TABLE t MODIFY v VARCHAR(80) CHARACTER SET utf8mb4";
    assert!(read(&[sql], &three, "id INT, v VARCHAR(80), w BIGINT", None).is_err());
}

#[test]
fn new_columns_and_names_are_undone() {
    let two = map(&[INT, VARCHAR_80_BYTES]);
    let now = "n INT, c INT, v VARCHAR(20), d INT, KEY k (n, c)";
    let changes = [
        "ALTER TABLE t ADD c INT AFTER id, ADD KEY k (id, c)",
        "ALTER TABLE t RENAME COLUMN id TO n, ADD COLUMN (d INT)",
    ];
    assert_eq!(read(&changes, &two, now, None).as_deref(), Ok("id v"));
    assert_eq!(read(&changes, &two, now, Some(now)).as_deref(), Ok("id v"));
    // Which column was dropped, and where it stood, nobody knows.
    assert!(read(&["ALTER TABLE t DROP c, ADD d INT"], &two, "id INT, d INT", None).is_err());
    // It may have had other members.
    let member = map(&[ENUM]);
    let changes = ["ALTER TABLE t MODIFY e ENUM('new', 'old'), ADD c INT"];
    assert!(read(&changes, &member, "e ENUM('new', 'old'), c INT", None).is_err());
}

#[test]
fn rows_of_a_dropped_table_go_with_it() {
    let ints = map(&[INT, INT]);
    let anew = ["DROP TABLE IF EXISTS t", "CREATE TABLE t (a INT, b INT)"];
    assert_eq!(read(&anew, &ints, "a INT, b INT", Some("a INT, b INT")).as_deref(), Ok("a b"));
    assert_eq!(read(&anew, &ints, "a INT, b INT", Some("x INT, y INT")).as_deref(), Ok("x y"));
    assert_eq!(read(&anew, &ints, "a INT, b INT", None).as_deref(), Ok("a b"));
}

#[test]
fn a_table_that_takes_the_name_tells_nothing_of_the_one_before() {
    let ints = map(&[INT, INT]);
    for changes in
        [&["RENAME TABLE t TO tmp, u TO t, tmp TO u"][..], &["RENAME TABLE t TO old", "CREATE TABLE t (a INT, b INT)"]]
    {
        for target in ["a INT, b INT", "b INT, a INT"] {
            let names = target.replace(" INT", "").replace(',', "");
            assert_eq!(read(changes, &ints, "a INT, b INT", Some(target)), Ok(names));
        }
        assert!(read(changes, &ints, "a INT, b INT", None).is_err());
    }
}

#[test]
fn a_copy_that_takes_the_tables_place_is_followed() {
    let ints = map(&[INT, INT]);
    let changes = [
        "CREATE TABLE _t_gho LIKE t",
        "ALTER TABLE _t_gho MODIFY a INT AFTER b",
        "RENAME TABLE t TO _t_del, _t_gho TO t",
        "DROP TABLE _t_del",
    ];
    assert_eq!(read(&changes, &ints, "b INT, a INT", Some("a INT, b INT")).as_deref(), Ok("a b"));
    assert!(read(&changes, &ints, "b INT, a INT", Some("b INT, a INT")).is_err());
}

/// `last` is today's table under its last name.
fn find(
    changes: &str,
    map: Option<&dm_binlog::MappedTable>,
    [last, target]: [&str; 2],
    to: Product,
) -> Result<Option<Table>, String> {
    let table = |text: &str| parse_create(&format!("CREATE TABLE t {text}"), SqlMode::default()).unwrap().2;
    let (name, last, target) = (TableName::new("d", "t"), table(last), table(target));
    let mut later = later(&changes.split("; ").collect::<Vec<_>>());
    let is_dropped = changes.contains("DROP TABLE");
    let now = Some(&last).filter(|_| is_dropped || Whereabouts::of(&name, &later).name == name);
    later.last_mut().unwrap().renamed_table = Some(Arc::new(last.clone()));
    let (lineage, rows) = (&Lineage::of(&name, now, &later), map.map(|map| (map, Flavor::MariaDb)));
    let (servers, collations) = (&servers(to), &COLLATIONS.map(|(number, name)| (number, name.to_owned())).into());
    let known = TableFacts { table: &name, rows, lineage, now, target: Some(&target), servers, collations };
    Since::of(&name, &later).structure_with_keys(known)
}

/// The columns with their charsets, the keys, and the default charset, with TiDB as the target. `?` marks a guess.
fn then(changes: &str, map: Option<&dm_binlog::MappedTable>, last: &str, target: &str) -> Result<String, String> {
    let Some(found) = find(changes, map, [last, target], Product::TiDb)? else { return Ok("none".to_owned()) };
    let mark = |idx: usize| if found.columns[idx].charset_guessed { "?" } else { "" };
    let column =
        |idx: usize| format!("{}:{}{}", found.columns[idx].name, found.column_charset(idx).unwrap_or("-"), mark(idx));
    let keys = found.indexes.iter().map(|key| format!("key:{}", key.name));
    let default = found.default_charset().map(str::to_owned);
    Ok((0..found.columns.len()).map(column).chain(keys).chain(default).collect::<Vec<_>>().join(" "))
}

#[test]
fn charsets_are_the_sources_although_the_target_has_substitutes() {
    let (map, target) = (map(&[VARCHAR_80_BYTES]), "(v VARCHAR(80)) CHARSET utf8mb4 COLLATE utf8mb4_bin");
    for (changes, last) in [
        ("RENAME TABLE t TO u", "(v VARCHAR(80)) CHARSET latin1"),
        (
            "RENAME TABLE t TO u; ALTER TABLE u RENAME COLUMN v TO w, ADD x TEXT",
            "(w VARCHAR(80), x TEXT) CHARSET latin1",
        ),
    ] {
        assert_eq!(then(changes, Some(&map), last, target).as_deref(), Ok("v:latin1 latin1"), "{changes}");
    }
    for (changes, last) in [
        ("ALTER TABLE t MODIFY v TEXT", "(v TEXT) CHARSET latin1"),
        ("RENAME TABLE t TO u; ALTER TABLE u CONVERT TO CHARSET utf8mb4", "(v VARCHAR(80)) CHARSET utf8mb4"),
        (
            "ALTER TABLE t ADD x TEXT; ALTER TABLE t CHARSET utf8mb4",
            "(v VARCHAR(80) CHARSET latin1, x TEXT CHARSET latin1) CHARSET utf8mb4",
        ),
    ] {
        assert!(then(changes, Some(&map), last, target).unwrap_err().contains("which charset"), "{changes}");
    }
}

/// Every charset before a MODIFY, every charset after it, both kinds of target, with and without collations in the binlog.
#[test]
fn rows_of_a_redefined_column_get_its_old_charset_or_none() {
    let texts = || COLLATIONS.into_iter().filter(|(_, name)| *name != "binary");
    let charset = |collation: &str| collation.split('_').next().unwrap().to_owned();
    let mut n_stops = 0;
    for ((number, old), (_, new)) in texts().flat_map(|old| texts().map(move |new| (old, new))) {
        let n_bytes = [10 * dm_ddl::table::max_bytes_per_char(&charset(old)).unwrap(), 0];
        let types = [("VARCHAR(10)", (0x0f, &n_bytes[..])), ("TEXT", (0xfc, &[2][..]))];
        for ((before, logged), to) in types.into_iter().flat_map(|it| [(it, Product::TiDb), (it, Product::MariaDb)]) {
            let there = |collation| servers(to).target.nearest_collation(collation).unwrap();
            for (after, is_logged) in [(before, false), (before, true), ("LONGTEXT", false), ("LONGTEXT", true)] {
                let last = format!("(v {after}) COLLATE {new}");
                let target = format!("(v {before} COLLATE {}) COLLATE {}", there(old), there(new));
                let map = map_with(&[logged], &[3, 3, 0xfc, number as u8, 0][..if is_logged { 5 } else { 0 }]);
                let case = format!("{old} {before} becomes {new} {after} in {to}, logged: {is_logged}");
                match find(&format!("ALTER TABLE t MODIFY v {after}"), Some(&map), [&last, &target], to) {
                    Ok(found) => assert_eq!(found.unwrap().column_charset(0), Some(&*charset(old)), "{case}"),
                    Err(why) => {
                        assert!(to == Product::TiDb && !is_logged && why.contains("which charset"), "{case}: {why}");
                        n_stops += 1;
                    }
                }
            }
        }
    }
    assert!(n_stops > 0);
}

#[test]
fn a_collation_that_is_no_substitute_tells_the_charset() {
    let (change, last) = ("ALTER TABLE t MODIFY v LONGTEXT", "(v LONGTEXT) CHARSET utf8mb4");
    let with = |map, collation: &str| then(change, map, last, &format!("(v TEXT COLLATE {collation}) CHARSET utf8mb4"));
    let text = map(&[(0xfc, &[2])]);
    assert_eq!(with(Some(&text), "utf8mb4_0900_ai_ci").as_deref(), Ok("v:utf8mb4 utf8mb4"));
    assert!(with(Some(&text), "utf8mb4_general_ci").unwrap_err().ends_with("may have been utf8mb4 or ucs2 or utf16"));
    assert_eq!(with(None, "utf8mb4_general_ci").as_deref(), Ok("v:utf8mb4? utf8mb4"));
}

#[test]
fn a_guess_is_stored_and_fits_no_rows() {
    let tables = ["(v LONGTEXT) CHARSET utf8mb4", "(v VARCHAR(20)) CHARSET utf8mb4"];
    let guess = find("ALTER TABLE t MODIFY v LONGTEXT", None, tables, Product::TiDb).unwrap().unwrap();
    let stored = parse_create(&guess.to_create_sql(&TableName::new("d", "t")), SqlMode::default()).unwrap().2;
    assert!(misfit(&stored, &map(&[VARCHAR_80_BYTES]), Flavor::MariaDb).unwrap().contains("is a guess"));
}

#[test]
fn a_new_definition_that_fits_the_old_rows_does_not_give_them_their_meaning() {
    let (bytes_16, blob) = ((0xfe, &[0xfe, 16][..]), (0xfc, &[2][..]));
    for (logged, old, in_target, new) in [
        (INT, "INT UNSIGNED", "INT UNSIGNED", "INT"),
        (INT, "INT", "INT", "INT UNSIGNED"),
        (blob, "BLOB", "BLOB", "TEXT"),
        (blob, "TEXT CHARSET utf8mb3", "TEXT CHARSET utf8mb3", "BLOB"),
        (bytes_16, "UUID", "CHAR(36)", "BINARY(16)"),
        (bytes_16, "UUID", "CHAR(36)", "CHAR(36)"),
        (bytes_16, "INET6", "VARCHAR(39)", "BINARY(16)"),
        (bytes_16, "BINARY(16)", "BINARY(16)", "UUID"),
    ] {
        let tables = [new, in_target].map(|it| format!("(v {it}) CHARSET utf8mb4"));
        let change = format!("ALTER TABLE t MODIFY v {new}");
        let found = find(&change, Some(&map(&[logged])), [&tables[0], &tables[1]], Product::TiDb).unwrap().unwrap();
        assert_eq!(traits(&found), traits(&structure(&format!("v {old}"))), "{old} becomes {new}");
    }
}

#[test]
fn a_copy_made_with_like_shows_the_charsets_that_it_has_kept() {
    let changes = |clause: &str| {
        format!("CREATE TABLE g LIKE t; ALTER TABLE g {clause}; RENAME TABLE t TO old, g TO t; DROP TABLE old")
    };
    let (map, target) = (map(&[VARCHAR_80_BYTES]), "(v VARCHAR(20)) CHARSET utf8mb4");
    let last = "(v VARCHAR(20) CHARSET utf16, n INT) CHARSET latin1";
    assert_eq!(then(&changes("ADD n INT"), Some(&map), last, target).as_deref(), Ok("v:utf16 latin1"));
    let last = "(v VARCHAR(30)) CHARSET utf8mb4";
    assert!(then(&changes("MODIFY v VARCHAR(30)"), Some(&map), last, target).unwrap_err().contains("which charset"));
}

#[test]
fn a_structure_is_found_without_rows() {
    for (changes, last, target, expected) in [
        ("ALTER TABLE t ADD b INT", "(a INT, b INT)", "(a INT, b INT, shard INT)", Some("a:-")),
        ("ALTER TABLE t ADD KEY (a); DROP INDEX k ON t", "(a INT, KEY a (a))", "(a INT, KEY k (a))", Some("a:- key:k")),
        ("ALTER TABLE t DROP b", "(a INT)", "(b INT, a INT, shard INT, KEY k (b))", Some("b:- a:- key:k")),
        ("ALTER TABLE t MODIFY a BLOB", "(a BLOB) CHARSET gbk", "(a CHAR(3)) CHARSET utf8mb4", Some("a:gbk? gbk")),
        ("CREATE TABLE t (a INT)", "(a INT)", "(a INT)", Some("none")),
        ("RENAME TABLE u TO t", "(a INT)", "(a INT)", Some("none")),
        ("ALTER TABLE t DROP b", "(a INT)", "(a INT)", None),
        ("ALTER TABLE t MODIFY a INT AFTER b", "(b INT, a INT)", "(b INT, a INT)", None),
    ] {
        assert_eq!(then(changes, None, last, target).ok().as_deref(), expected, "{changes}");
    }
}

#[test]
fn an_alter_ignore_may_have_met_a_check_that_is_gone_today() {
    use dm_ddl::table::Checks;
    let (name, ignore) = (TableName::new("d", "t"), "ALTER IGNORE TABLE t MODIFY a TINYINT");
    for (changes, now, checks) in [
        (&[ignore][..], "a TINYINT", Checks::None),
        (&[ignore], "a TINYINT, CHECK (a > 200)", Checks::Any),
        (&[ignore, "ALTER TABLE t DROP CONSTRAINT c"], "a TINYINT", Checks::Any),
    ] {
        let (now, target, later) = (structure(now), structure("a INT"), later(changes));
        let lineage = &Lineage::of(&name, Some(&now), &later);
        let (servers, collations) = (&servers(Product::TiDb), &BTreeMap::new());
        let (now, target) = (Some(&now), Some(&target));
        let known = TableFacts { table: &name, rows: None, lineage, now, target, servers, collations };
        assert_eq!(Since::of(&name, &later).structure(known).unwrap().checks, checks, "{changes:?}");
    }
}
