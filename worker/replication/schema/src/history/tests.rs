use std::sync::Arc;

use dm_binlog::{Body, Decoder, EventType, Header, Tables};
use dm_ddl::{SqlMode, table::parse_create};
use dm_translate::{Capabilities, CollationPolicy, Product, Translator};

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
    let metadata: Vec<u8> =
        columns.iter().flat_map(|(_, metadata)| metadata.iter().copied()).collect();

    let mut raw = b"\x1d\0\0\0\0\0\x01\0\x01d\0\x01t\0".to_vec();
    raw.push(types.len() as u8);
    raw.extend(types);
    raw.push(metadata.len() as u8);
    raw.extend(metadata);
    raw.push(0);
    raw.extend(optional_metadata);

    let event_size = (Header::BYTES + raw.len()) as u32;
    let header = Header {
        timestamp: 1,
        event_type: EventType::TABLE_MAP,
        server_id: 1,
        event_size,
        log_pos: 99,
        flags: 0,
    };

    let raw = [&header.to_bytes()[..], &raw].concat();
    let Body::TableMap(map) = Decoder::new(Flavor::MariaDb).decode(&raw).unwrap().body else {
        panic!()
    };

    Tables::new().learn(&map).unwrap()
}

/// By their numbers. The first collation of each charset is its default.
const COLLATIONS: [(u16, &str); 11] = [
    (45, "utf8mb4_general_ci"),
    (46, "utf8mb4_bin"),
    (255, "utf8mb4_0900_ai_ci"),
    (33, "utf8mb3_general_ci"),
    (83, "utf8mb3_bin"),
    (63, "binary"),
    (8, "latin1_swedish_ci"),
    (51, "cp1251_general_ci"),
    (54, "utf16_general_ci"),
    (35, "ucs2_general_ci"),
    (12, "ujis_japanese_ci"),
];

/// TiDB has only the first six collations.
fn servers(target: Product) -> Servers {
    let server = |product, n: usize| {
        let names = COLLATIONS[..n].iter().map(|(_, name)| (*name).to_owned());
        let charsets = names
            .clone()
            .rev()
            .map(|name| (name.split('_').next().unwrap().to_owned(), name))
            .collect();
        Capabilities { charsets, collations: names.collect(), ..Capabilities::new(product) }
    };

    let n_all = COLLATIONS.len();
    Servers {
        source: server(Product::MariaDb, n_all),
        target: server(target, if target == Product::TiDb { 6 } else { n_all }),
    }
}

fn table_def(columns: &str) -> Table {
    parse_create(&format!("CREATE TABLE t ({columns}) CHARSET=utf8mb4"), SqlMode::default())
        .unwrap()
        .2
}

fn later(changes: &[&str]) -> Vec<LaterStatement> {
    changes.iter().copied().map(LaterStatement::of_sql).collect()
}

fn since(changes: &[&str]) -> ChangesSince {
    ChangesSince::of(&TableName::new("d", "t"), &later(changes))
}

/// The columns that rows are read with, by name; or why there are none.
fn read(
    changes: &[&str],
    map: &dm_binlog::MappedTable,
    now: &str,
    target: Option<&str>,
) -> Result<String, String> {
    let now = table_def(now);
    let target = target.map(table_def);
    let known = TableFacts {
        table: &TableName::new("d", "t"),
        rows: Some((map, Flavor::MariaDb)),
        table_history: &TableHistory::of(&TableName::new("d", "t"), Some(&now), &later(changes)),
        now: Some(&now),
        target: target.as_ref(),
        servers: &servers(Product::MariaDb),
        collations: &COLLATIONS.map(|(number, name)| (number, name.to_owned())).into(),
        may_keep_dropped: false,
    };

    let found = since(changes).table_def(known)?;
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
        assert!(matches!(since(&[sql]), ChangesSince::Changed(..)), "{sql}");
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
        assert!(matches!(since(&[sql]), ChangesSince::Unchanged), "{sql}");
    }

    assert!(matches!(since(&["what is `T` about"]), ChangesSince::Unclear(_)));
}

#[test]
fn the_target_has_the_older_definition_if_the_changes_lead_from_it_to_the_newer_one() {
    let swap = ["ALTER TABLE t MODIFY a INT AFTER b"];
    let ints = map(&[INT, INT]);
    assert_eq!(read(&swap, &ints, "b INT, a INT", Some("a INT, b INT")).as_deref(), Ok("a b"));

    // It may be the newer one.
    assert!(read(&swap, &ints, "b INT, a INT", Some("b INT, a INT")).is_err());

    // Something else happened, too.
    assert!(read(&swap, &ints, "b INT, x INT", Some("a INT, b INT")).is_err());
    let member = ["ALTER TABLE t MODIFY e ENUM('new', 'old')"];
    let map = map(&[ENUM]);
    assert_eq!(
        read(&member, &map, "e ENUM('new', 'old')", Some("e ENUM('old')")).as_deref(),
        Ok("e")
    );
    assert!(read(&member, &map, "e ENUM('new', 'old')", Some("e ENUM('new', 'old')")).is_err());
}

#[test]
fn utf8_and_utf8mb3_are_one_charset() {
    let map = map(&[(0x0f, &[60, 0])]);
    let now = "v VARCHAR(20) CHARSET utf8mb3";
    let sql = ["ALTER TABLE t MODIFY v VARCHAR(20) CHARSET utf8"];
    assert_eq!(read(&sql, &map, now, Some(&format!("{now} NOT NULL"))).as_deref(), Ok("v"));
    // The other spelling does not show that the target is older. The column may have been ujis.
    assert!(read(&sql, &map, "v VARCHAR(20) CHARSET utf8", Some(now)).is_err());
}

#[test]
fn ddl_that_changed_nothing_is_no_error_where_the_table_map_decides() {
    let all = ["id INT, v VARCHAR(20), w BIGINT"; 2];
    let three = map(&[INT, VARCHAR_80_BYTES, BIGINT]);

    // The collation of `v`, as MySQL 8.0 logs it.
    let with_collation = map_with(&[INT, VARCHAR_80_BYTES, BIGINT], &[3, 1, 45]);
    for (sql, keeps_charset) in [
        ("CREATE TABLE IF NOT EXISTS t (w INT, v INT, id INT)", true),
        ("ALTER TABLE t ADD COLUMN IF NOT EXISTS w BIGINT", true),
        ("ALTER TABLE t DROP COLUMN IF EXISTS x", true),
        // It may have been utf16.
        ("ALTER TABLE t MODIFY v VARCHAR(20)", false),
        ("ALTER TABLE t MODIFY v VARCHAR(20) CHARACTER SET utf8mb4 AFTER id", false),
        ("ALTER TABLE t CONVERT TO CHARACTER SET utf8mb4", false),
    ] {
        assert_eq!(
            read(&[sql], &with_collation, all[0], Some(all[1])).as_deref(),
            Ok("id v w"),
            "{sql}"
        );
        assert_eq!(read(&[sql], &three, all[0], Some(all[1])).is_ok(), keeps_charset, "{sql}");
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
fn a_table_that_takes_the_name_is_no_evidence_of_the_one_before() {
    let ints = map(&[INT, INT]);
    for changes in [
        &["RENAME TABLE t TO tmp, u TO t, tmp TO u"][..],
        &["RENAME TABLE t TO old", "CREATE TABLE t (a INT, b INT)"],
    ] {
        for target in ["a INT, b INT", "b INT, a INT"] {
            let names = target.replace(" INT", "").replace(',', "");
            assert_eq!(read(changes, &ints, "a INT, b INT", Some(target)), Ok(names));
        }
        assert!(read(changes, &ints, "a INT, b INT", None).is_err());
    }
}

#[test]
fn a_copy_that_replaces_the_table_is_followed() {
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

/// `last` is the current table under its last name.
fn find(
    changes: &str,
    map: Option<&dm_binlog::MappedTable>,
    [last, target]: [&str; 2],
    to: Product,
) -> Result<Option<Table>, String> {
    find_in(changes, map, [table(last), table(target)], to, false)
}

fn table(text: &str) -> Table {
    parse_create(&format!("CREATE TABLE t {text}"), SqlMode::default()).unwrap().2
}

fn find_in(
    changes: &str,
    map: Option<&dm_binlog::MappedTable>,
    [last, target]: [Table; 2],
    to: Product,
    may_keep_dropped: bool,
) -> Result<Option<Table>, String> {
    let name = TableName::new("d", "t");
    let mut later = later(&changes.split("; ").collect::<Vec<_>>());
    let is_dropped = changes.contains("DROP TABLE");
    let now = (is_dropped || FinalName::of(&name, &later).name == name).then_some(&last);
    later.last_mut().unwrap().renamed_table = Some(Arc::new(last.clone()));

    let table_history = &TableHistory::of(&name, now, &later);
    let rows = map.map(|map| (map, Flavor::MariaDb));
    let servers = &servers(to);
    let collations = &COLLATIONS.map(|(number, name)| (number, name.to_owned())).into();
    let known = TableFacts {
        table: &name,
        rows,
        table_history,
        now,
        target: Some(&target),
        servers,
        collations,
        may_keep_dropped,
    };

    ChangesSince::of(&name, &later).table_def_with_keys(known)
}

/// The columns with their charsets, the keys, and the default charset, with TiDB as the target. `?`
/// marks a guess.
fn then(
    changes: &str,
    map: Option<&dm_binlog::MappedTable>,
    last: &str,
    target: &str,
) -> Result<String, String> {
    let Some(found) = find(changes, map, [last, target], Product::TiDb)? else {
        return Ok("none".to_owned());
    };

    let mark = |idx: usize| if found.columns[idx].charset_guessed { "?" } else { "" };
    let column = |idx: usize| {
        format!(
            "{}:{}{}",
            found.columns[idx].name,
            found.column_charset(idx).unwrap_or("-"),
            mark(idx)
        )
    };

    let keys = found.indexes.iter().map(|key| format!("key:{}", key.name));
    let default = found.default_charset().map(str::to_owned);

    Ok((0..found.columns.len())
        .map(column)
        .chain(keys)
        .chain(default)
        .collect::<Vec<_>>()
        .join(" "))
}

#[test]
fn charsets_are_the_sources_although_the_target_has_substitutes() {
    let map = map(&[VARCHAR_80_BYTES]);
    let target = "(v VARCHAR(80)) CHARSET utf8mb4 COLLATE utf8mb4_bin";
    for (changes, last) in [
        ("RENAME TABLE t TO u", "(v VARCHAR(80)) CHARSET latin1"),
        (
            "RENAME TABLE t TO u; ALTER TABLE u RENAME COLUMN v TO w, ADD x TEXT",
            "(w VARCHAR(80), x TEXT) CHARSET latin1",
        ),
        (
            "ALTER TABLE t ADD x TEXT; ALTER TABLE t CHARSET utf8mb4",
            "(v VARCHAR(80) CHARSET latin1, x TEXT CHARSET latin1) CHARSET utf8mb4",
        ),
    ] {
        assert_eq!(
            then(changes, Some(&map), last, target).as_deref(),
            Ok("v:latin1 latin1"),
            "{changes}"
        );
    }

    for (changes, last) in [
        ("ALTER TABLE t MODIFY v TEXT", "(v TEXT) CHARSET latin1"),
        (
            "RENAME TABLE t TO u; ALTER TABLE u CONVERT TO CHARSET utf8mb4",
            "(v VARCHAR(80)) CHARSET utf8mb4",
        ),
        (
            "ALTER TABLE t ADD x TEXT; ALTER TABLE t CHARSET utf8mb4, MODIFY x TEXT",
            "(v VARCHAR(80) CHARSET latin1, x TEXT) CHARSET utf8mb4",
        ),
    ] {
        assert!(
            then(changes, Some(&map), last, target).unwrap_err().contains("which charset"),
            "{changes}"
        );
    }
}

/// What a source logs of a table with strings and INTs. `has_metadata`: with signs and collations.
fn map_of(table: &Table, has_metadata: bool) -> Arc<dm_binlog::MappedTable> {
    let mut types = Vec::new();
    let mut collations = Vec::new();
    let mut signs = Vec::new();

    for (idx, column) in table.columns.iter().enumerate() {
        let width = table
            .column_charset(idx)
            .map_or(1, |it| dm_ddl::table::max_bytes_per_char(it).unwrap());
        let varchar = |n: u32| (0x0f, ((n * u32::from(width)) as u16).to_le_bytes().to_vec());
        let logged = match &column.data_type {
            DataType::Int => (3, vec![]),
            DataType::VarChar { n_chars: n } | DataType::VarBinary { n_bytes: n } => varchar(*n),
            DataType::Char { n_chars: n } | DataType::Binary { n_bytes: n } => {
                (0xfe, vec![0xfe, *n as u8 * width])
            }
            DataType::Uuid | DataType::Inet6 => (0xfe, vec![0xfe, 16]),
            DataType::Inet4 => (0xfe, vec![0xfe, 4]),
            DataType::Geometry { .. } => (0xff, vec![4]),
            DataType::TinyText | DataType::TinyBlob => (0xfc, vec![1]),
            DataType::Text | DataType::Blob => (0xfc, vec![2]),
            DataType::MediumText | DataType::MediumBlob => (0xfc, vec![3]),
            DataType::LongText | DataType::LongBlob => (0xfc, vec![4]),
            other => panic!("{other:?}"),
        };

        types.push(logged);
        if column.data_type == DataType::Int {
            signs.push(column.unsigned);
            continue;
        }

        let is_it = |name: &str| match (table.column_collation(idx), table.column_charset(idx)) {
            (Some(collation), _) => name == collation,
            (None, charset) => name.starts_with(charset.unwrap_or("binary")),
        };
        collations.extend([
            0xfc,
            COLLATIONS.iter().find(|(_, name)| is_it(name)).unwrap().0 as u8,
            0,
        ]);
    }

    let mut metadata = Vec::new();
    if has_metadata && !signs.is_empty() {
        metadata.extend([
            1,
            1,
            signs.iter().zip(0..).map(|(unsigned, n)| u8::from(*unsigned) << (7 - n)).sum(),
        ]);
    }

    if has_metadata && !collations.is_empty() {
        metadata.extend([3, collations.len() as u8].into_iter().chain(collations));
    }

    map_with(
        &types.iter().map(|(number, bytes)| (*number, &bytes[..])).collect::<Vec<_>>(),
        &metadata,
    )
}

/// What the bytes of each column mean.
fn meaning(table: &Table) -> Vec<String> {
    let column = |(idx, column): (usize, &Column)| match &column.data_type {
        it @ (DataType::Uuid | DataType::Inet4 | DataType::Inet6) => {
            format!("{} {it:?}", column.name)
        }
        DataType::Geometry { .. } => format!("{} geometry", column.name),
        _ => format!("{} {:?} {}", column.name, table.column_charset(idx), column.unsigned),
    };
    table.columns.iter().enumerate().map(column).collect()
}

/// The source's table after the changes.
fn changed(table: &Table, changes: &str) -> Table {
    let name = TableName::new("d", "t");
    let mut tracker = Tracker::new(true);
    tracker.put(name.clone(), table.clone());

    for piece in foreign_keys::pieces(&later(&changes.split("; ").collect::<Vec<_>>())) {
        tracker.apply(piece);
    }

    tracker.table(&name).unwrap().clone()
}

fn translated(table: &Table, to: Product) -> Table {
    Translator {
        servers: servers(to),
        policy: CollationPolicy::Loose,
        binary_columns: Default::default(),
        table_ids: Default::default(),
        unencrypted: Default::default(),
    }
    .table_def(&dm_model::TableName::new("s", "t"), table)
    .unwrap()
}

/// Each type that has a substitute, and some that look like these.
fn definitions() -> Vec<String> {
    let collations = ["utf8mb4_general_ci", "utf8mb4_bin", "utf8mb3_general_ci", "utf8mb3_bin"]
        .into_iter()
        .chain(["latin1_swedish_ci", "utf16_general_ci", "ujis_japanese_ci"]);
    let texts = collations.flat_map(|collation| {
        ["VARCHAR(15)", "TINYTEXT", "TEXT"].map(|text| format!("{text} COLLATE {collation}"))
    });

    let others = [
        "VARCHAR(20000) CHARSET latin1",
        "TEXT",
        "CHAR(36)",
        "UUID",
        "INET4",
        "INET6",
        "POINT",
        "BINARY(16)",
    ];

    texts
        .chain(others.into_iter().chain(["LONGBLOB", "INT", "INT UNSIGNED"]).map(str::to_owned))
        .collect()
}

/// Every definition before and after a statement, both kinds of target, with and without metadata
/// in the binlog. The target has the table of the position, or the current one.
#[test]
fn rows_of_a_redefined_column_get_their_old_meaning_or_none() {
    for (old, to) in
        definitions().iter().flat_map(|old| [(old, Product::TiDb), (old, Product::MariaDb)])
    {
        let then = table(&format!("(a {old}, b {old}) COLLATE utf8mb4_general_ci"));
        let older = translated(&then, to);
        let maps = [false, true].map(|it| map_of(&then, it));

        let redefine =
            |new: String| [format!("MODIFY a {new}"), format!("CHANGE a a {new} AFTER b")];
        let clauses = definitions().into_iter().flat_map(redefine);
        for clause in
            clauses.chain(["latin1", "utf8mb4"].map(|it| format!("CONVERT TO CHARSET {it}")))
        {
            let change = format!("ALTER TABLE t {clause}");
            let now = changed(&then, &change);
            let newer = translated(&now, to);

            for (has_metadata, map) in [false, true].into_iter().zip(&maps) {
                let case = format!("{old}, then {clause}, in {to}, with metadata: {has_metadata}");
                let read = |target: &Table| {
                    find_in(&change, Some(map), [now.clone(), target.clone()], to, false)
                        .map(|table_def| meaning(&table_def.unwrap()))
                };

                match read(&older) {
                    Ok(found) => assert_eq!(found, meaning(&then), "{case}"),
                    Err(why) => {
                        let is_unlogged = !has_metadata
                            || why.contains("after a later")
                                && !then.columns[0].data_type.has_charset();
                        let is_substitute = to == Product::TiDb && why.contains("it may have been");
                        let may_be_newer =
                            why.contains("after a later") && !clause.contains("AFTER");
                        assert!(is_unlogged && (is_substitute || may_be_newer), "{case}: {why}");
                    }
                }

                // Bytes that stay bytes arrive whatever they mean.
                let keeps_bytes = !clause.contains("AFTER")
                    && (clause.contains("BLOB") || clause.contains("BINARY"));
                if let Ok(found) = read(&newer)
                    && !keeps_bytes
                {
                    assert_eq!(found, meaning(&then), "{case}, into today's table");
                }
            }
        }
    }
}

/// The older table in the target differs from the result in one thing. That shows its age, and so
/// its charset counts.
#[test]
fn any_sure_difference_shows_that_the_target_is_older() {
    for (old, new) in [
        ("VARCHAR(20) COLLATE utf8mb3_general_ci", "VARCHAR(20) COLLATE utf8mb3_bin"),
        ("VARCHAR(20) COLLATE utf8mb3_bin", "VARCHAR(20) COLLATE utf8mb3_general_ci"),
        ("TEXT COLLATE utf8mb3_bin", "TEXT COLLATE utf8mb3_general_ci"),
        ("TEXT", "TINYTEXT"),
        ("TEXT", "TEXT NOT NULL"),
        ("TEXT", "TEXT COMMENT 'the name'"),
        ("VARCHAR(20)", "VARCHAR(21)"),
        ("VARCHAR(20)", "VARCHAR(20) DEFAULT ''"),
        ("INT DEFAULT 1", "INT DEFAULT '2'"),
        ("INT", "INT UNSIGNED"),
    ] {
        for to in [Product::TiDb, Product::MariaDb] {
            let then = table(&format!("(v {old}) COLLATE utf8mb3_general_ci"));
            let change = format!("ALTER TABLE t MODIFY v {new}");
            let now = changed(&then, &change);
            let map = map_of(&then, false);
            let found =
                find_in(&change, Some(&map), [now.clone(), translated(&then, to)], to, false);

            let found =
                found.unwrap_or_else(|why| panic!("{old} becomes {new} in {to}: {why}")).unwrap();
            assert_eq!(
                (meaning(&found), found.column_collation(0)),
                (meaning(&then), then.column_collation(0))
            );

            assert!(
                find_in(&change, Some(&map), [now.clone(), translated(&now, to)], to, false)
                    .is_err(),
                "{new}"
            );
        }
    }
}

/// In each case the statements seem to change the target's table, or seem to leave the order no
/// choice.
#[test]
fn the_current_table_in_the_target_is_not_taken_for_an_older_one() {
    let ints = "(a INT, b INT) CHARSET utf8mb4";
    let texts = "(a VARCHAR(9), b VARCHAR(9)) COLLATE utf8mb4_general_ci";
    for (then, changes, by_hand) in [
        (ints, "MODIFY a INT NOT NULL AFTER b; MODIFY a INT", None),
        (ints, "MODIFY a INT AFTER b; ALTER a SET DEFAULT 3", None),
        (ints, "MODIFY a INT AFTER b; ADD PRIMARY KEY (a)", None),
        (
            ints,
            "MODIFY a INT DEFAULT TRUE AFTER b",
            Some("(b INT, a INT DEFAULT '1') CHARSET utf8mb4"),
        ),
        (ints, "DROP a, ADD a INT", None),
        (ints, "DROP IF EXISTS a, ADD IF NOT EXISTS c INT FIRST", None),
        (
            "(c INT, b TEXT, a INT) CHARSET utf8mb4",
            "MODIFY a INT FIRST, MODIFY c INT AFTER b",
            None,
        ),
        ("(a INT, b TEXT) CHARSET utf8mb4", "MODIFY a TEXT AFTER b, MODIFY b INT", None),
        // A dump that names no collation, and a table that somebody has converted.
        (
            texts,
            "MODIFY a VARCHAR(9) AFTER b",
            Some("(b VARCHAR(9), a VARCHAR(9)) COLLATE utf8mb4_bin"),
        ),
        (
            texts,
            "MODIFY a VARCHAR(9) AFTER b",
            Some("(b VARCHAR(9), a VARCHAR(9)) COLLATE utf8mb4_0900_ai_ci"),
        ),
    ] {
        let then = table(then);
        let changes = format!("ALTER TABLE t {}", changes.replace("; ", "; ALTER TABLE t "));
        let now = changed(&then, &changes);
        let target = by_hand.map_or_else(|| translated(&now, Product::TiDb), table);
        let found =
            find_in(&changes, Some(&map_of(&then, true)), [now, target], Product::TiDb, false);
        assert!(
            found.as_ref().is_err_and(|why| why.contains("before or after")),
            "{changes}: {found:?}"
        );
    }
}

#[test]
fn a_dropped_column_needs_its_charset_only_if_the_target_may_keep_it() {
    for old in definitions() {
        let then = table(&format!("(id INT PRIMARY KEY, v {old}) COLLATE utf8mb4_general_ci"));
        for change in ["ALTER TABLE t DROP v", "DROP TABLE t; CREATE TABLE t (id INT)"] {
            let read = |has_metadata, may_keep| {
                let tables = [changed(&then, change), translated(&then, Product::TiDb)];
                let found = find_in(
                    change,
                    Some(&map_of(&then, has_metadata)),
                    tables,
                    Product::TiDb,
                    may_keep,
                );

                found.map(|table_def| meaning(&table_def.unwrap()))
            };
            let found = read(false, false).unwrap();

            // The target would refuse these bytes as UTF-8.
            assert!(
                !old.contains("TEXT COLLATE utf16") || found[1].contains("latin1"),
                "{old}, {change}"
            );
            assert_eq!(read(true, false), Ok(meaning(&then)), "{change}");
            assert_eq!(read(true, true), Ok(meaning(&then)), "{change}");
            assert!(
                read(false, true).ok().is_none_or(|found| found == meaning(&then)),
                "{old}, {change}"
            );
        }
    }
}

#[test]
fn without_rows_a_text_that_may_be_a_uuid_is_a_guess() {
    let tables =
        ["(n INT) CHARSET utf8mb4", "(v CHAR(36) COLLATE utf8mb4_0900_ai_ci) CHARSET utf8mb4"];
    let found = find("ALTER TABLE t ADD n INT; ALTER TABLE t DROP v", None, tables, Product::TiDb)
        .unwrap()
        .unwrap();
    assert!(found.columns[0].charset_guessed);
}

#[test]
fn a_collation_that_is_no_substitute_determines_the_charset() {
    let change = "ALTER TABLE t MODIFY v LONGTEXT";
    let last = "(v LONGTEXT) CHARSET utf8mb4";
    let with = |map, collation: &str| {
        then(change, map, last, &format!("(v TEXT COLLATE {collation}) CHARSET utf8mb4"))
    };
    let text = map(&[(0xfc, &[2])]);
    assert_eq!(with(Some(&text), "utf8mb4_0900_ai_ci").as_deref(), Ok("v:utf8mb4 utf8mb4"));

    let error = with(Some(&text), "utf8mb4_general_ci").unwrap_err();
    assert!(error.contains("may have been latin1, utf8mb4, "), "{error}");
    assert_eq!(with(None, "utf8mb4_general_ci").as_deref(), Ok("v:utf8mb4? utf8mb4"));
}

#[test]
fn a_guess_is_stored_and_fits_no_rows() {
    let tables = ["(v LONGTEXT) CHARSET utf8mb4", "(v VARCHAR(20)) CHARSET utf8mb4"];
    let guess =
        find("ALTER TABLE t MODIFY v LONGTEXT", None, tables, Product::TiDb).unwrap().unwrap();

    let stored = parse_create(&guess.to_create_sql(&TableName::new("d", "t")), SqlMode::default())
        .unwrap()
        .2;
    assert!(
        mismatch(&stored, &map(&[VARCHAR_80_BYTES]), Flavor::MariaDb)
            .unwrap()
            .contains("is a guess")
    );
}

#[test]
fn a_new_definition_that_fits_the_old_rows_does_not_give_them_their_meaning() {
    let bytes_16 = (0xfe, &[0xfe, 16][..]);
    let blob = (0xfc, &[2][..]);
    for (logged, old, in_target, new) in [
        (INT, "INT UNSIGNED", "INT UNSIGNED", "INT"),
        (INT, "INT", "INT", "INT UNSIGNED"),
        (blob, "BLOB", "BLOB", "TEXT"),
        (blob, "TEXT CHARSET utf8mb3", "TEXT CHARSET utf8mb3", "BLOB"),
        (bytes_16, "UUID", "CHAR(36)", "BINARY(16)"),
        (bytes_16, "UUID", "CHAR(36)", "CHAR(40)"),
        (bytes_16, "INET6", "VARCHAR(39)", "BINARY(16)"),
        (bytes_16, "BINARY(16)", "BINARY(16)", "UUID"),
    ] {
        let tables = [new, in_target].map(|it| format!("(v {it}) CHARSET utf8mb4"));
        let change = format!("ALTER TABLE t MODIFY v {new}");
        let found = find(&change, Some(&map(&[logged])), [&tables[0], &tables[1]], Product::TiDb)
            .unwrap()
            .unwrap();
        assert_eq!(traits(&found), traits(&table_def(&format!("v {old}"))), "{old} becomes {new}");
    }
}

#[test]
fn a_copy_made_with_like_shows_the_charsets_that_it_has_kept() {
    let changes = |clause: &str| {
        format!(
            "CREATE TABLE g LIKE t; ALTER TABLE g {clause}; RENAME TABLE t TO old, g TO t; \
             DROP TABLE old"
        )
    };

    let map = map(&[VARCHAR_80_BYTES]);
    let target = "(v VARCHAR(20)) CHARSET utf8mb4";
    let last = "(v VARCHAR(20) CHARSET utf16, n INT) CHARSET latin1";
    assert_eq!(
        then(&changes("ADD n INT"), Some(&map), last, target).as_deref(),
        Ok("v:utf16 latin1")
    );

    let last = "(v VARCHAR(30)) CHARSET utf8mb4";
    assert!(
        then(&changes("MODIFY v VARCHAR(30)"), Some(&map), last, target)
            .unwrap_err()
            .contains("which charset")
    );
}

#[test]
fn a_definition_is_found_without_rows() {
    for (changes, last, target, expected) in [
        ("ALTER TABLE t ADD b INT", "(a INT, b INT)", "(a INT, b INT, shard INT)", Some("a:-")),
        (
            "ALTER TABLE t ADD KEY (a); DROP INDEX k ON t",
            "(a INT, KEY a (a))",
            "(a INT, KEY k (a))",
            Some("a:- key:k"),
        ),
        (
            "ALTER TABLE t DROP b",
            "(a INT)",
            "(b INT, a INT, shard INT, KEY k (b))",
            Some("b:- a:- key:k"),
        ),
        (
            "ALTER TABLE t MODIFY a BLOB",
            "(a BLOB) CHARSET gbk",
            "(a CHAR(3)) CHARSET utf8mb4",
            Some("a:gbk? gbk"),
        ),
        ("CREATE TABLE t (a INT)", "(a INT)", "(a INT)", Some("none")),
        ("RENAME TABLE u TO t", "(a INT)", "(a INT)", Some("none")),
        ("ALTER TABLE t DROP b", "(a INT)", "(a INT)", None),
        ("ALTER TABLE t MODIFY a INT AFTER b", "(b INT, a INT)", "(b INT, a INT)", None),
    ] {
        assert_eq!(then(changes, None, last, target).ok().as_deref(), expected, "{changes}");
    }
}

#[test]
fn an_alter_ignore_may_have_met_a_check_that_was_dropped_since() {
    use dm_ddl::table::Checks;

    let name = TableName::new("d", "t");
    let ignore = "ALTER IGNORE TABLE t MODIFY a TINYINT";
    for (changes, now, checks) in [
        (&[ignore][..], "a TINYINT", Checks::None),
        (&[ignore], "a TINYINT, CHECK (a > 200)", Checks::Any),
        (&[ignore, "ALTER TABLE t DROP CONSTRAINT c"], "a TINYINT", Checks::Any),
    ] {
        let now = table_def(now);
        let target = table_def("a INT");
        let later = later(changes);
        let table_history = &TableHistory::of(&name, Some(&now), &later);
        let servers = &servers(Product::TiDb);

        let collations = &BTreeMap::new();
        let now = Some(&now);
        let target = Some(&target);
        let known = TableFacts {
            table: &name,
            rows: None,
            table_history,
            now,
            target,
            servers,
            collations,
            may_keep_dropped: false,
        };

        assert_eq!(
            ChangesSince::of(&name, &later).table_def(known).unwrap().checks,
            checks,
            "{changes:?}"
        );
    }
}

#[test]
fn the_target_shows_whether_a_guard_has_found_its_column() {
    let map = map(&[INT, INT]);
    let now = "a INT, b INT";
    for change in [
        "ALTER TABLE t RENAME COLUMN IF EXISTS old TO a",
        "ALTER TABLE t CHANGE IF EXISTS old a INT",
    ] {
        assert_eq!(read(&[change], &map, now, Some(now)).as_deref(), Ok("a b"), "{change}");
        assert_eq!(
            read(&[change], &map, now, Some("old INT, b INT")).as_deref(),
            Ok("old b"),
            "{change}"
        );
    }
}

#[test]
fn rows_that_are_exchanged_do_not_go_with_their_table() {
    for (changes, is_dropped) in [
        (&["DROP TABLE t"][..], true),
        (&["ALTER TABLE u EXCHANGE PARTITION p WITH TABLE t", "DROP TABLE t"], false),
        (&["ALTER TABLE t CONVERT PARTITION p TO TABLE u", "DROP TABLE t"], false),
        (&["ALTER TABLE u CONVERT TABLE t TO PARTITION p VALUES IN (1)"], false),
    ] {
        assert_eq!(
            TableHistory::of(&TableName::new("d", "t"), None, &later(changes)).is_dropped,
            is_dropped,
            "{changes:?}"
        );
    }
}
