//! DDL whose result depends on a variable of the source's session. The variable may stay set for
//! later statements.

use rand::RngExt as _;

use super::{
    column::{Class, pick},
    ddl::table,
    world::{Column, Table, World},
};

/// The numbers that existing rows get in a new AUTO_INCREMENT column.
pub(super) fn numbers(world: &mut World) -> Option<Vec<String>> {
    let name = world.table_name();
    let (definition, other) = world.new_column();
    let key = Column { name: "k".to_owned(), class: Class::Integer, is_generated: false };
    world.tables.push(Table::new(name.clone(), vec![key, other]));

    let at = world.tables.len() - 1;
    let (increment, offset) = pick(&mut world.rng, &[(2, 1), (10, 3), (1, 1)]);
    let mut statements = vec![format!("CREATE TABLE {name} (k INT PRIMARY KEY, {definition})")];
    statements.extend((0..2).filter_map(|_| world.insert(at)));

    statements.push(format!(
        "SET auto_increment_increment = {increment}, auto_increment_offset = {offset}"
    ));
    statements.push(format!(
        "ALTER TABLE {name} ADD {} INT NOT NULL AUTO_INCREMENT UNIQUE",
        world.name("n")
    ));
    statements.extend(world.insert(at));

    Some(statements)
}

/// Existing rows get a default that depends on the language, the clock or the mode.
pub(super) fn computed_default(world: &mut World) -> Option<Vec<String>> {
    let (_, name) = table(world)?;
    let (setting, definition) = pick(
        &mut world.rng,
        &[
            (
                "lc_time_names = 'de_DE'",
                "VARCHAR(20) CHARSET utf8mb4 DEFAULT (DATE_FORMAT('2020-03-01', '%M'))",
            ),
            (
                "lc_time_names = 'fr_FR'",
                "VARCHAR(20) CHARSET utf8mb4 DEFAULT (DAYNAME('2020-03-01'))",
            ),
            ("time_zone = '+05:30'", "DATETIME(6) DEFAULT NOW(6)"),
            ("time_zone = '-08:00'", "TIMESTAMP NULL DEFAULT '2020-03-01 01:00:00'"),
            ("sql_mode = 'HIGH_NOT_PRECEDENCE'", "INT DEFAULT (NOT 7 BETWEEN 1 AND 5)"),
            ("sql_mode = 'ORACLE'", "DATE DEFAULT '2020-03-01 10:00:00'"),
            ("timestamp = 1000000000.5", "DATETIME(3) DEFAULT NOW(3)"),
        ],
    );

    let alter = format!("ALTER TABLE {name} ADD {} {definition}", world.name("d"));
    let keep = "SET @mode = @@sql_mode";
    let reset = "SET timestamp = DEFAULT, sql_mode = @mode";
    Some(vec![keep.to_owned(), format!("SET {setting}"), alter, reset.to_owned()])
}

/// Without `explicit_defaults_for_timestamp` a TIMESTAMP is NOT NULL, and the first of a table
/// follows the clock.
pub(super) fn timestamps(world: &mut World) -> Option<Vec<String>> {
    let mut statements =
        vec![format!("SET explicit_defaults_for_timestamp = {}", world.rng.random_range(0..2))];
    let (at, name) = table(world)?;
    let column = world.name("d");
    let null = pick(&mut world.rng, &["", "", " NOT NULL", "(3)"]);
    statements.push(format!("ALTER TABLE {name} ADD {column} TIMESTAMP{null}"));

    world.tables[at].columns.push(Column {
        name: column,
        class: Class::CommonTimestamp,
        is_generated: false,
    });
    statements.extend(world.insert(at).into_iter().chain(world.change(at)));

    Some(statements)
}

/// Only InnoDB keeps a foreign key, and the binlog does not have the session's engine.
pub(super) fn engine(world: &mut World) -> Option<Vec<String>> {
    let [parent, child] = [0; 2].map(|_| world.table_name());
    let parent =
        if parent.contains('.') { parent } else { format!("{}.{parent}", world.schemas[0]) };
    let key = format!("FOREIGN KEY (p) REFERENCES {parent} (id) ON DELETE CASCADE");

    let mut statements = vec![
        format!("CREATE TABLE {parent} (id INT PRIMARY KEY)"),
        format!(
            "SET default_storage_engine = {}",
            pick(&mut world.rng, &["MyISAM", "MyISAM", "InnoDB"])
        ),
    ];
    if world.rng.random_bool(0.5) {
        statements.push(format!("CREATE TABLE {child} (id INT PRIMARY KEY, p INT, {key})"));
    } else {
        statements.push(format!("CREATE TABLE {child} (id INT PRIMARY KEY, p INT)"));
        statements.push(format!("ALTER TABLE {child} ADD {key}"));
    }

    statements.extend([
        "SET default_storage_engine = DEFAULT".to_owned(),
        format!("INSERT INTO {parent} VALUES (1), (2)"),
        format!("INSERT INTO {child} VALUES (1, 1), (2, 2)"),
        format!("DELETE FROM {parent} WHERE id = 1"),
    ]);
    statements
        .extend(world.rng.random_bool(0.5).then(|| format!("ALTER TABLE {child} ENGINE = InnoDB")));
    statements.push(format!("DELETE FROM {parent}"));

    Some(statements)
}
