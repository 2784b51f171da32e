//! DDL that removes or moves the rows of a partition. The binlog has no rows for it.

use dm_tests::ServerKind;
use rand::RngExt as _;

use super::{
    column::{Class, pick},
    world::{Column, Table, World},
};

/// Each has a partition `p0`, and the condition for its rows.
const WAYS: &[(&str, &str)] = &[
    (
        "RANGE (id) (PARTITION p0 VALUES LESS THAN (5), PARTITION p1 VALUES LESS THAN (15), \
         PARTITION p2 VALUES LESS THAN MAXVALUE)",
        "id < 5",
    ),
    (
        "LIST (ABS(id % 3)) (PARTITION p0 VALUES IN (0), PARTITION p1 VALUES IN (1), \
         PARTITION p2 VALUES IN (2))",
        "id % 3 = 0",
    ),
    ("HASH (id) PARTITIONS 3", "id % 3 = 0"),
];

/// A table with partitions, and the statements that make and fill it if it is new.
fn partitioned(world: &mut World) -> (usize, Vec<String>) {
    let old = world.tables.iter().position(|table| table.first_partition.is_some());
    if let Some(at) = old
        && world.rng.random_bool(0.7)
    {
        return (at, Vec::new());
    }

    let name = world.table_name();
    let (way, first) = pick(&mut world.rng, WAYS);
    let kind = world.any_type();
    let other = world.name("c");
    let charset = world.table_charset();
    let create = format!(
        "CREATE TABLE {name} (id INT PRIMARY KEY, {other} {}){charset} PARTITION BY {way}",
        kind.sql
    );

    let columns = [("id".to_owned(), Class::Integer), (other, kind.class)];
    let columns = columns.map(|(name, class)| Column { name, class, is_generated: false });
    world.tables.push(Table { first_partition: Some(first), ..Table::new(name, columns.to_vec()) });

    let at = world.tables.len() - 1;
    (at, std::iter::once(create).chain((0..3).filter_map(|_| world.insert(at))).collect())
}

pub(super) fn remove(world: &mut World) -> Option<Vec<String>> {
    let (at, mut statements) = partitioned(world);
    let clause = pick(
        &mut world.rng,
        &[
            "TRUNCATE PARTITION p0",
            "TRUNCATE PARTITION p1, p2",
            "TRUNCATE PARTITION ALL",
            "DROP PARTITION p1",
            "DROP PARTITION p2",
            "DROP PARTITION IF EXISTS p1, p9",
        ],
    );

    statements.push(format!("ALTER TABLE {} {clause}", world.tables[at].name));
    statements.extend(world.insert(at));
    Some(statements)
}

pub(super) fn exchange(world: &mut World) -> Option<Vec<String>> {
    let (at, mut statements) = partitioned(world);
    let table = world.tables[at].clone();
    let other = world.table_name();
    let name = table.name.clone();
    let fits = table.first_partition?;
    world.tables.push(Table { name: other.clone(), first_partition: None, ..table });

    let aside = world.tables.len() - 1;
    statements.extend([
        format!("CREATE TABLE {other} LIKE {name}"),
        format!("ALTER TABLE {other} REMOVE PARTITIONING"),
    ]);
    statements.extend((0..3).filter_map(|_| world.insert(aside)));
    statements.push(format!("DELETE FROM {other} WHERE NOT ({fits})"));
    statements.push(format!("ALTER TABLE {name} EXCHANGE PARTITION p0 WITH TABLE {other}"));
    statements.extend([at, aside].into_iter().filter_map(|at| world.change(at)));

    Some(statements)
}

/// MariaDB makes a table of a partition, and perhaps a partition of that table again.
pub(super) fn convert(world: &mut World) -> Option<Vec<String>> {
    if world.servers.source.kind != ServerKind::MariaDb {
        return None;
    }

    let (at, mut statements) = partitioned(world);
    let table = world.tables[at].clone();
    let other = world.table_name();
    let name = table.name.clone();
    let is_range = table.first_partition? == WAYS[0].1;
    let (values, fits) =
        if is_range { ("LESS THAN MAXVALUE", "id >= 15") } else { ("IN (2)", "ABS(id % 3) = 2") };
    world.tables.push(Table { name: other.clone(), first_partition: None, ..table });

    let aside = world.tables.len() - 1;
    statements.push(format!("ALTER TABLE {name} CONVERT PARTITION p2 TO TABLE {other}"));
    statements.extend([at, aside].into_iter().filter_map(|at| world.insert(at)));

    if world.rng.random_bool(0.5) {
        world.tables.pop();
        statements.push(format!("DELETE FROM {other} WHERE NOT ({fits})"));
        statements.push(format!(
            "ALTER TABLE {name} CONVERT TABLE {other} TO PARTITION p2 VALUES {values}"
        ));
        statements.extend(world.change(at));
    }

    Some(statements)
}
