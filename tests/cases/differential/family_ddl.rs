//! DDL on the tables of a [`Family`]. Much of it hides from a task that begins in the past which foreign keys there were.

use dm_tests::{ServerKind, Version};
use rand::{Rng as _, rngs::StdRng};

use super::{
    column::pick,
    family::{Family, N_TABLES},
};

pub(super) fn any(family: &mut Family, dice: &mut StdRng, source: Version) -> Vec<String> {
    let table = dice.random_range(0..N_TABLES);
    let ((name, id), new) = (family.names[table].clone(), family.name());
    match dice.random_range(0..if source.kind == ServerKind::MariaDb { 14 } else { 10 }) {
        0 => {
            family.names[table].0 = family.table_name(dice, &new);
            vec![format!("RENAME TABLE {name} TO {}", family.names[table].0)]
        }
        1 => {
            family.names[table].1.clone_from(&new);
            vec![format!("ALTER TABLE {name} CHANGE {id} {new} {} NOT NULL", family.key_type.0)]
        }
        2 => vec![format!("ALTER TABLE {name} ADD {new} INT")],
        3 | 4 => other_parent(family, dice, table),
        5 => vec![format!("ALTER TABLE {name} DROP CONSTRAINT k{}", family.labels[table])],
        6 => vec![format!("CREATE TABLE IF NOT EXISTS {name} {}", family.definition(dice, table))],
        7 => swap(family, dice, table),
        8 => replace(family, dice, table),
        9 => drop_and_create(family, dice, table),
        _ => guarded(family, dice, table),
    }
}

/// The new parent may be one of the table's own children. MariaDB ignores DROP CONSTRAINT if it copies the table.
fn other_parent(family: &Family, dice: &mut StdRng, table: usize) -> Vec<String> {
    let (name, parent) = (&family.names[table].0, dice.random_range(0..N_TABLES));
    let kind = pick(dice, &["FOREIGN KEY", "CONSTRAINT"]);
    let more = pick(dice, &["", "", "", ", MODIFY v BIGINT"]);
    let mut statements = vec![format!("ALTER TABLE {name} DROP {kind} a{}{more}", family.labels[table])];
    if dice.random_bool(0.8) {
        statements.extend(unchecked([format!("ALTER TABLE {name} ADD {}", family.key_a(dice, table, parent))]));
    }
    statements
}

/// Two tables exchange their names. Their children stay with them.
fn swap(family: &mut Family, dice: &mut StdRng, table: usize) -> Vec<String> {
    let (other, free) = ((table + dice.random_range(1..N_TABLES)) % N_TABLES, family.name());
    let (a, b, free) = (family.names[table].0.clone(), family.names[other].0.clone(), family.table_name(dice, &free));
    (family.names[table].0, family.names[other].0) = (b.clone(), a.clone());
    vec![format!("RENAME TABLE {a} TO {free}, {b} TO {a}, {free} TO {b}")]
}

/// A copy without foreign keys takes the table's name. It gets the children only if the table is dropped first.
fn replace(family: &mut Family, dice: &mut StdRng, table: usize) -> Vec<String> {
    let name = family.names[table].0.clone();
    let [copy, old] = [family.name(), family.name()].map(|it| family.table_name(dice, &it));
    let mut statements =
        vec![format!("CREATE TABLE {copy} LIKE {name}"), format!("INSERT INTO {copy} SELECT * FROM {name}")];
    if dice.random_bool(0.6) {
        statements.extend(unchecked([format!("DROP TABLE {name}"), format!("RENAME TABLE {copy} TO {name}")]));
    } else {
        statements.push(format!("RENAME TABLE {name} TO {old}, {copy} TO {name}"));
        // The old table keeps the names of its constraints.
        family.labels[table] = family.name();
        statements.extend(family.rows(dice));
        statements.push(format!("DELETE FROM {old} LIMIT 2"));
    }
    statements
}

/// The table goes, perhaps under another name, and another one is made. Its children keep their foreign keys, or not.
fn drop_and_create(family: &mut Family, dice: &mut StdRng, table: usize) -> Vec<String> {
    let (name, mut statements) = (family.names[table].0.clone(), Vec::new());
    let mut last = name.clone();
    if dice.random_bool(0.4) {
        for ((name, _), label) in family.names.iter().zip(&family.labels).skip(table + 1) {
            statements.extend(["a", "b"].map(|key| format!("ALTER TABLE {name} DROP FOREIGN KEY {key}{label}")));
        }
        let new = family.name();
        last = family.table_name(dice, &new);
        statements.push(format!("RENAME TABLE {name} TO {last}"));
    }
    let create = format!("CREATE TABLE {name} {}", family.definition(dice, table));
    statements.extend(unchecked([format!("DROP TABLE {last}"), create]));
    statements.extend((0..2).map(|_| family.insert(dice, table)));
    statements
}

/// MariaDB's guards. Most of them find nothing to do.
fn guarded(family: &mut Family, dice: &mut StdRng, table: usize) -> Vec<String> {
    let ((name, id), gone) = (family.names[table].clone(), family.name());
    let label = family.labels[table].clone();
    let (parent, column) = (dice.random_range(0..N_TABLES), pick(dice, &["a", "b", &id]));
    let add = format!("ADD {}", family.key_a(dice, table, parent).replace("FOREIGN KEY", "FOREIGN KEY IF NOT EXISTS"));
    let clauses = match dice.random_range(0..9) {
        0 => return vec![format!("RENAME TABLE IF EXISTS {} TO {name}", family.table_name(dice, &gone))],
        1 => format!("DROP {} IF EXISTS {gone}", pick(dice, &["FOREIGN KEY", "CONSTRAINT", "COLUMN"])),
        2 => format!("DROP {} IF EXISTS a{label}", pick(dice, &["FOREIGN KEY", "CONSTRAINT"])),
        3 => format!("DROP FOREIGN KEY IF EXISTS a{label}, {add}"),
        4 => format!("CHANGE IF EXISTS {gone} {column} {}", family.key_type.0),
        5 => format!("RENAME COLUMN IF EXISTS {gone} TO {column}"),
        6 => {
            family.names[table].1.clone_from(&gone);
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
