//! Kinds of DDL. Each has a name, with which it can be switched off.

use dm_tests::ServerKind;
use rand::{RngExt as _, seq::index::sample};

use super::{
    column::{self, Class, pick},
    constraints, guards, partitions, settings,
    world::{Column, World},
};

/// Creates the statements, or returns `None` if no table or column is suitable.
type Make = fn(&mut World) -> Option<Vec<String>>;

pub(crate) const KINDS: &[(&str, Make)] = &[
    ("create_table", |world| Some(vec![world.create_table()])),
    ("add_column", add_column),
    ("add_several", add_several),
    ("add_automatic_key", add_automatic_key),
    ("add_generated", add_generated),
    ("drop_column", drop_column),
    ("drop_and_add", drop_and_add),
    ("modify_type", modify_type),
    ("move_column", move_column),
    ("change_name", change_name),
    ("swap_names", swap_names),
    ("convert_charset", convert_charset),
    ("default_charset", default_charset),
    ("charset_of_schema", charset_of_schema),
    ("add_index", add_index),
    ("drop_index", drop_index),
    ("set_default", set_default),
    ("truncate", truncate),
    ("rename_table", rename_table),
    ("rename_in_a_ring", rename_in_a_ring),
    ("drop_table", drop_table),
    ("create_like", create_like),
    ("create_select", create_select),
    ("create_or_replace", create_or_replace),
    ("guarded_create", guards::create),
    ("guarded_columns", guards::columns),
    ("guarded_keys", guards::keys),
    ("guarded_tables", guards::tables),
    ("constraint", constraints::add_or_drop),
    ("session_numbers", settings::numbers),
    ("session_default", settings::computed_default),
    ("session_timestamps", settings::timestamps),
    ("session_engine", settings::engine),
    ("drop_schema", drop_schema),
    ("partition", partition),
    ("remove_partition", partitions::remove),
    ("exchange_partition", partitions::exchange),
    ("convert_partition", partitions::convert),
    ("temporary_table", temporary_table),
    ("view", view),
];

pub(super) fn table(world: &mut World) -> Option<(usize, String)> {
    let at = world.some_table();
    Some((at, world.tables.get(at)?.name.clone()))
}

pub(super) fn place(world: &mut World, at: usize) -> String {
    match world.rng.random_range(0..3) {
        0 => " FIRST".to_owned(),
        1 => world
            .some_column(at)
            .map_or_else(String::new, |column| format!(" AFTER {}", column.name)),
        _ => String::new(),
    }
}

fn add_column(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let (definition, column) = world.new_column();
    let place = place(world, at);
    world.tables[at].columns.push(column);
    Some(vec![format!("ALTER TABLE {name} ADD COLUMN {definition}{place}")])
}

/// Clauses that need each other, and a character set that the server applies before the columns.
fn add_several(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let (first, a) = world.new_column();
    let (second, b) = world.new_column();
    let index = world.name("i");
    let key = if a.class == Class::Integer {
        format!(", ADD KEY {index} ({})", a.name)
    } else {
        String::new()
    };

    let charset = if world.rng.random_bool(0.3) {
        format!(",{}", world.table_charset())
    } else {
        String::new()
    };

    let charset = if charset == "," { String::new() } else { charset };
    let sql = format!(
        "ALTER TABLE {name} ADD COLUMN {first}, ADD COLUMN {second} AFTER {}{key}{charset}",
        a.name
    );

    world.tables[at].columns.extend([a, b]);
    Some(vec![sql])
}

fn add_automatic_key(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    if world.tables[at].has_primary_key {
        return None;
    }

    let key = world.name("id");
    world.tables[at].has_primary_key = true;

    let place = place(world, at);
    world.tables[at].columns.push(Column {
        name: key.clone(),
        class: Class::Integer,
        is_generated: true,
    });

    Some(vec![
        // The source deletes the last of two equal rows, and the target the first. Then their
        // orders differ.
        format!("INSERT INTO {name} (a) VALUES (71), (72), (71)"),
        "SET @n = 0".to_owned(),
        format!("DELETE FROM {name} WHERE a = 71 ORDER BY @n := @n - 1 LIMIT 1"),
        format!(
            "ALTER TABLE {name} ADD {key} INT NOT NULL AUTO_INCREMENT{place}, \
             ADD PRIMARY KEY ({key})"
        ),
    ])
}

fn add_generated(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let of = world.some_column(at).filter(|column| column.class == Class::Integer)?;
    let column = world.name("g");
    let kind = pick(&mut world.rng, &["VIRTUAL", "STORED"]);

    world.tables[at].columns.push(Column {
        name: column.clone(),
        class: Class::Integer,
        is_generated: true,
    });

    Some(vec![format!(
        "ALTER TABLE {name} ADD {column} BIGINT GENERATED ALWAYS AS ({} % 100 + 1) {kind}",
        of.name
    )])
}

/// A column that is not part of any key.
pub(super) fn free_column(world: &mut World, at: usize) -> Option<Column> {
    world.some_column(at).filter(|column| column.name.starts_with('c'))
}

fn drop_column(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let column = free_column(world, at)?;
    world.tables[at].columns.retain(|other| other.name != column.name);
    Some(vec![format!("ALTER TABLE {name} DROP COLUMN {}", column.name)])
}

/// One statement drops a column and adds another one with the same name.
fn drop_and_add(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let column = free_column(world, at)?;
    let kind = world.any_type();
    let place = place(world, at);
    let place = if place.ends_with(&format!(" {}", column.name)) { String::new() } else { place };

    for other in world.tables[at].columns.iter_mut().filter(|other| other.name == column.name) {
        other.class = kind.class;
    }

    Some(vec![format!(
        "ALTER TABLE {name} DROP COLUMN {0}, ADD COLUMN {0} {1}{place}",
        column.name, kind.sql
    )])
}

fn modify_type(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let column = free_column(world, at)?;
    let kind = world.any_type();
    for other in world.tables[at].columns.iter_mut().filter(|other| other.name == column.name) {
        other.class = kind.class;
    }

    Some(vec![format!("ALTER TABLE {name} MODIFY {} {}", column.name, kind.sql)])
}

/// Two columns of the same type, which only differ in their names. Then one of them moves.
fn move_column(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let kind = column::text(&mut world.rng, world.servers);
    let a = world.name("c");
    let b = world.name("c");
    for name in [&a, &b] {
        world.tables[at].columns.push(Column {
            name: name.clone(),
            class: Class::Text,
            is_generated: false,
        });
    }

    let mut statements = vec![format!("ALTER TABLE {name} ADD {a} {0}, ADD {b} {0}", kind.sql)];
    statements.extend(world.insert(at));
    statements.push(format!("ALTER TABLE {name} MODIFY {a} {} AFTER {b}", kind.sql));
    statements.extend(world.insert(at));

    Some(statements)
}

fn change_name(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let column = free_column(world, at)?;
    let new = world.name("c");
    let kind = world.any_type();
    for other in world.tables[at].columns.iter_mut().filter(|other| other.name == column.name) {
        (other.name, other.class) = (new.clone(), kind.class);
    }

    Some(vec![format!("ALTER TABLE {name} CHANGE {} {new} {}", column.name, kind.sql)])
}

fn swap_names(world: &mut World) -> Option<Vec<String>> {
    let (_, name) = table(world)?;
    let a = world.name("s");
    let b = world.name("s");

    Some(vec![
        format!("ALTER TABLE {name} ADD {a} INT, ADD {b} INT"),
        format!("UPDATE {name} SET {a} = 1, {b} = 2"),
        format!("ALTER TABLE {name} CHANGE {a} {b} INT, CHANGE {b} {a} INT"),
        format!("UPDATE {name} SET {a} = 3"),
    ])
}

fn convert_charset(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let collation = column::collation(&mut world.rng, world.servers);
    let charset = collation.split('_').next().unwrap_or(collation);

    // Servers damage the members of an ENUM or SET in their own table, each in another way
    // (translation.md).
    let has_members = world.tables[at].columns.iter().any(|it| it.class == column::Class::Member);
    if has_members && world.servers.source != world.servers.target {
        return None;
    }

    Some(vec![format!("ALTER TABLE {name} CONVERT TO CHARACTER SET {charset} COLLATE {collation}")])
}

/// Existing columns keep their character set, and new columns get this one.
fn default_charset(world: &mut World) -> Option<Vec<String>> {
    let (_, name) = table(world)?;
    let charset = world.table_charset();
    (!charset.is_empty()).then(|| vec![format!("ALTER TABLE {name}{charset}")])
}

fn charset_of_schema(world: &mut World) -> Option<Vec<String>> {
    let charset = world.table_charset();
    let schema = pick(&mut world.rng, world.schemas);
    (!charset.is_empty())
        .then(|| vec![format!("ALTER DATABASE {schema}{charset}"), world.create_table()])
}

fn add_index(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let column = world.some_column(at).filter(|it| it.class != Class::Geometry)?;
    let index = world.name("i");
    let kind = pick(&mut world.rng, &["KEY", "KEY", "UNIQUE KEY"]);
    world.tables[at].indexes.push(index.clone());

    Some(vec![match world.rng.random_range(0..2) {
        0 => format!("ALTER TABLE {name} ADD {kind} {index} ({})", key_part(&column)),
        _ => format!("CREATE INDEX {index} ON {name} ({})", key_part(&column)),
    }])
}

pub(super) fn key_part(column: &Column) -> String {
    let length = if matches!(column.class, Class::Text | Class::Binary) { "(5)" } else { "" };
    format!("{}{length}", column.name)
}

fn drop_index(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let index = world.tables[at].indexes.pop()?;
    Some(vec![format!("DROP INDEX {index} ON {name}")])
}

fn set_default(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let column = free_column(world, at).filter(|column| column.class == Class::Integer)?;
    let default = pick(&mut world.rng, &["SET DEFAULT 3", "DROP DEFAULT"]);

    Some(vec![
        format!("ALTER TABLE {name} ALTER COLUMN {} {default}", column.name),
        format!("ALTER TABLE {name} COMMENT 'it''s'"),
    ])
}

fn truncate(world: &mut World) -> Option<Vec<String>> {
    let (_, name) = table(world)?;
    Some(vec![format!("TRUNCATE TABLE {name}")])
}

fn rename_table(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let new = world.table_name();
    world.tables[at].name.clone_from(&new);

    Some(vec![match world.rng.random_range(0..2) {
        0 => format!("RENAME TABLE {name} TO {new}"),
        _ => format!("ALTER TABLE {name} RENAME TO {new}"),
    }])
}

/// Each of two or three tables gets the name of the one before it.
fn rename_in_a_ring(world: &mut World) -> Option<Vec<String>> {
    let n_tables = Some(world.rng.random_range(2..4).min(world.tables.len())).filter(|n| *n > 1)?;
    let ring = sample(&mut world.rng, world.tables.len(), n_tables).into_vec();

    let mut free = world.table_name();
    let mut pairs = Vec::new();
    for at in ring.iter().chain(&ring[..1]) {
        pairs.push(format!("{} TO {free}", world.tables[*at].name));
        std::mem::swap(&mut world.tables[*at].name, &mut free);
    }

    let rename = format!("RENAME TABLE {}", pairs.join(", "));
    Some(std::iter::once(rename).chain(ring.iter().filter_map(|at| world.insert(*at))).collect())
}

/// The schema comes again, with other tables under the old names.
fn drop_schema(world: &mut World) -> Option<Vec<String>> {
    let schema = pick(&mut world.rng, world.schemas);
    if !world.may_drop_schemas {
        return None;
    }

    let used = world.schemas[0];
    let is_gone = |name: &str| name.split_once('.').map_or(used, |(schema, _)| schema) == schema;
    let gone: Vec<_> = world.tables.extract_if(.., |table| is_gone(&table.name)).collect();

    let mut statements =
        vec![format!("DROP DATABASE {schema}"), world.create_schema(schema), format!("USE {used}")];
    for table in gone.iter().take(2) {
        statements.push(world.create_table_called(&table.name));
        statements.extend(world.insert(world.tables.len() - 1));
    }

    Some(statements)
}

fn create_or_replace(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    world.tables.remove(at);

    let create = world.create_table_called(&name);
    let mut statements = match world.servers.source.kind {
        ServerKind::MariaDb => vec![create.replacen("CREATE", "CREATE OR REPLACE", 1)],
        ServerKind::MySql => vec![format!("DROP TABLE IF EXISTS {name}, none"), create],
    };
    statements.extend(world.insert(world.tables.len() - 1));
    Some(statements)
}

fn drop_table(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    if world.tables.len() < 3 {
        return None;
    }
    world.tables.remove(at);
    Some(vec![format!("DROP TABLE {name}")])
}

fn create_like(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let mut copy = world.tables[at].clone();
    copy.name = world.table_name();
    let sql = format!("CREATE TABLE {} LIKE {name}", copy.name);
    world.tables.push(copy);
    Some(vec![sql])
}

fn create_select(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let mut copy = world.tables[at].clone();
    copy.name = world.table_name();
    (copy.has_primary_key, copy.first_partition) = (false, None);
    copy.indexes.clear();

    let sql = format!("CREATE TABLE {} SELECT * FROM {name}", copy.name);
    world.tables.push(copy);
    Some(vec![sql])
}

fn partition(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let by = world.tables[at]
        .columns
        .first()
        .filter(|column| column.name == "id" || column.name == "a")?
        .name
        .clone();
    world.tables[at].first_partition = None;

    Some(vec![match world.rng.random_range(0..3) {
        0 => format!("ALTER TABLE {name} REMOVE PARTITIONING"),
        1 => format!(
            "ALTER TABLE {name} PARTITION BY RANGE ({by}) (PARTITION p0 \
             VALUES LESS THAN (9), PARTITION p1 VALUES LESS THAN MAXVALUE)"
        ),
        _ => format!("ALTER TABLE {name} PARTITION BY HASH ({by}) PARTITIONS 3"),
    }])
}

fn temporary_table(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let temporary = world.name("x");
    let mut statements = vec![format!("CREATE TEMPORARY TABLE {temporary} (a INT)")];
    statements.extend(world.insert(at));

    // a temporary table that hides a real one
    statements.extend([
        format!("CREATE TEMPORARY TABLE {name} (a INT)"),
        format!("INSERT INTO {name} VALUES (1)"),
        format!("DROP TEMPORARY TABLE {temporary}, {name}"),
    ]);

    Some(statements)
}

fn view(world: &mut World) -> Option<Vec<String>> {
    let (_, name) = table(world)?;
    let view = world.name("v");
    let new = world.name("v");
    let create = format!("CREATE VIEW {view} AS SELECT * FROM {name}");
    Some(vec![create, format!("RENAME TABLE {view} TO {new}"), format!("DROP VIEW {new}")])
}
