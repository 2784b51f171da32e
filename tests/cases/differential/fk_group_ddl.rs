//! DDL on the tables of a [`FkGroup`]. Much of it hides from a task that begins in the past which
//! foreign keys there were.

use dm_tests::{ServerKind, Version};
use rand::{RngExt as _, rngs::StdRng};

use super::{
    column::pick,
    fk_group::{FkGroup, N_TABLES},
};

pub(super) fn any(fk_group: &mut FkGroup, rng: &mut StdRng, source: Version) -> Vec<String> {
    let table = rng.random_range(0..N_TABLES);
    let (name, id) = fk_group.names[table].clone();
    let new = fk_group.name();

    match rng.random_range(0..if source.kind == ServerKind::MariaDb { 14 } else { 10 }) {
        0 => {
            fk_group.names[table].0 = fk_group.table_name(rng, &new);
            vec![format!("RENAME TABLE {name} TO {}", fk_group.names[table].0)]
        }
        1 => {
            fk_group.names[table].1.clone_from(&new);
            vec![format!("ALTER TABLE {name} CHANGE {id} {new} {} NOT NULL", fk_group.key_type.0)]
        }
        2 => vec![format!("ALTER TABLE {name} ADD {new} INT")],
        3 | 4 => other_parent(fk_group, rng, table),
        5 => vec![format!("ALTER TABLE {name} DROP CONSTRAINT k{}", fk_group.labels[table])],
        6 => {
            vec![format!("CREATE TABLE IF NOT EXISTS {name} {}", fk_group.definition(rng, table))]
        }
        7 => swap(fk_group, rng, table),
        8 => replace(fk_group, rng, table),
        9 => drop_and_create(fk_group, rng, table),
        _ => guarded(fk_group, rng, table),
    }
}

/// The new parent may be one of the table's own children. MariaDB ignores DROP CONSTRAINT if it
/// copies the table.
fn other_parent(fk_group: &FkGroup, rng: &mut StdRng, table: usize) -> Vec<String> {
    let name = &fk_group.names[table].0;
    let parent = rng.random_range(0..N_TABLES);
    let kind = pick(rng, &["FOREIGN KEY", "CONSTRAINT"]);
    let more = pick(rng, &["", "", "", ", MODIFY v BIGINT"]);
    let mut statements =
        vec![format!("ALTER TABLE {name} DROP {kind} a{}{more}", fk_group.labels[table])];
    if rng.random_bool(0.8) {
        statements.extend(unchecked([format!(
            "ALTER TABLE {name} ADD {}",
            fk_group.key_a(rng, table, parent)
        )]));
    }

    statements
}

/// Two tables exchange their names. Their children stay with them.
fn swap(fk_group: &mut FkGroup, rng: &mut StdRng, table: usize) -> Vec<String> {
    let other = (table + rng.random_range(1..N_TABLES)) % N_TABLES;
    let free = fk_group.name();
    let a = fk_group.names[table].0.clone();
    let b = fk_group.names[other].0.clone();
    let free = fk_group.table_name(rng, &free);
    (fk_group.names[table].0, fk_group.names[other].0) = (b.clone(), a.clone());

    vec![format!("RENAME TABLE {a} TO {free}, {b} TO {a}, {free} TO {b}")]
}

/// A copy without foreign keys takes the table's name. It gets the children only if the table is
/// dropped first.
fn replace(fk_group: &mut FkGroup, rng: &mut StdRng, table: usize) -> Vec<String> {
    let name = fk_group.names[table].0.clone();
    let [copy, old] = [fk_group.name(), fk_group.name()].map(|it| fk_group.table_name(rng, &it));
    let mut statements = vec![
        format!("CREATE TABLE {copy} LIKE {name}"),
        format!("INSERT INTO {copy} SELECT * FROM {name}"),
    ];

    if rng.random_bool(0.6) {
        statements.extend(unchecked([
            format!("DROP TABLE {name}"),
            format!("RENAME TABLE {copy} TO {name}"),
        ]));
    } else {
        statements.push(format!("RENAME TABLE {name} TO {old}, {copy} TO {name}"));
        // The old table keeps the names of its constraints.
        fk_group.labels[table] = fk_group.name();
        statements.extend(fk_group.rows(rng));
        statements.push(format!("DELETE FROM {old} LIMIT 2"));
    }

    statements
}

/// The table goes, perhaps under another name, and another one is made. Its children keep their
/// foreign keys, or not.
fn drop_and_create(fk_group: &mut FkGroup, rng: &mut StdRng, table: usize) -> Vec<String> {
    let name = fk_group.names[table].0.clone();
    let mut statements = Vec::new();
    let mut last = name.clone();

    if rng.random_bool(0.4) {
        for ((name, _), label) in fk_group.names.iter().zip(&fk_group.labels).skip(table + 1) {
            statements.extend(
                ["a", "b"].map(|key| format!("ALTER TABLE {name} DROP FOREIGN KEY {key}{label}")),
            );
        }

        let new = fk_group.name();
        last = fk_group.table_name(rng, &new);
        statements.push(format!("RENAME TABLE {name} TO {last}"));
    }

    let create = format!("CREATE TABLE {name} {}", fk_group.definition(rng, table));
    statements.extend(unchecked([format!("DROP TABLE {last}"), create]));
    statements.extend((0..2).map(|_| fk_group.insert(rng, table)));

    statements
}

/// MariaDB's guards. Most of them find nothing to do.
fn guarded(fk_group: &mut FkGroup, rng: &mut StdRng, table: usize) -> Vec<String> {
    let (name, id) = fk_group.names[table].clone();
    let gone = fk_group.name();
    let label = fk_group.labels[table].clone();
    let parent = rng.random_range(0..N_TABLES);

    let column = pick(rng, &["a", "b", &id]);
    let add = format!(
        "ADD {}",
        fk_group.key_a(rng, table, parent).replace("FOREIGN KEY", "FOREIGN KEY IF NOT EXISTS")
    );
    let clauses = match rng.random_range(0..9) {
        0 => {
            return vec![format!(
                "RENAME TABLE IF EXISTS {} TO {name}",
                fk_group.table_name(rng, &gone)
            )];
        }
        1 => {
            format!("DROP {} IF EXISTS {gone}", pick(rng, &["FOREIGN KEY", "CONSTRAINT", "COLUMN"]))
        }
        2 => format!("DROP {} IF EXISTS a{label}", pick(rng, &["FOREIGN KEY", "CONSTRAINT"])),
        3 => format!("DROP FOREIGN KEY IF EXISTS a{label}, {add}"),
        4 => format!("CHANGE IF EXISTS {gone} {column} {}", fk_group.key_type.0),
        5 => format!("RENAME COLUMN IF EXISTS {gone} TO {column}"),
        6 => {
            fk_group.names[table].1.clone_from(&gone);
            format!("RENAME COLUMN IF EXISTS {id} TO {gone}")
        }
        _ => add,
    };

    unchecked([format!("ALTER TABLE {name} {clauses}")])
}

fn unchecked<const N: usize>(statements: [String; N]) -> Vec<String> {
    let [off, on] = [0, 1].map(|value| format!("SET foreign_key_checks = {value}"));
    std::iter::once(off).chain(statements).chain([on]).collect()
}
