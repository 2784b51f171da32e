//! DDL with IF EXISTS, IF NOT EXISTS or OR REPLACE. The binlog has the same text whether it has
//! done something or not.

use dm_tests::ServerKind;
use rand::RngExt as _;

use super::{
    column::{Class, pick},
    ddl::{free_column, key_part, place, table},
    world::World,
};

/// A CREATE that finds its table or schema, as an application runs it at each start. It may
/// describe anything else.
pub(super) fn create(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table(world)?;
    let guarded = |sql: String| sql.replacen(" TABLE ", " TABLE IF NOT EXISTS ", 1);
    let mut statements = match world.rng.random_range(0..6) {
        0 => vec![guarded(world.create_table())],
        1 => {
            let other = guarded(world.create_table_called(&name));
            world.tables.pop();
            vec![other]
        }
        2 => vec![format!("CREATE TABLE IF NOT EXISTS {name} LIKE {}", table(world)?.1)],
        3 => {
            let schema = pick(&mut world.rng, world.schemas);
            vec![world.create_schema(&format!("IF NOT EXISTS {schema}")), world.create_table()]
        }
        _ => vec![format!(
            "CREATE TABLE IF NOT EXISTS {name} {}",
            world.tables[at].first_definition.as_ref()?
        )],
    };

    statements.extend([at, world.tables.len() - 1].into_iter().filter_map(|at| world.insert(at)));
    Some(statements)
}

pub(super) fn columns(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table_of_mariadb(world)?;
    let clauses: Vec<String> =
        (0..world.rng.random_range(1..3)).filter_map(|_| column_clause(world, at)).collect();
    let alter = format!("ALTER TABLE {name} {}", clauses.join(", "));
    Some(std::iter::once(alter).chain(world.insert(at)).collect())
}

fn column_clause(world: &mut World, at: usize) -> Option<String> {
    let old = free_column(world, at)?.name;
    let gone = world.name("c");
    let kind = world.any_type();
    let column = world.tables[at].columns.iter().position(|it| it.name == old)?;

    Some(match world.rng.random_range(0..12) {
        0 => format!("ADD IF NOT EXISTS {old} {}{}", kind.sql, place(world, at)),
        1 => format!("DROP COLUMN IF EXISTS {gone}"),
        2 => format!("MODIFY IF EXISTS {gone} {}{}", kind.sql, place(world, at)),
        3 => format!("CHANGE IF EXISTS {gone} {old} {}{}", kind.sql, place(world, at)),
        4 => format!("RENAME COLUMN IF EXISTS {gone} TO {old}"),
        5 => format!("ALTER COLUMN IF EXISTS {gone} SET DEFAULT 1"),
        6 | 7 => {
            let (definition, new) = world.new_column();
            let place = place(world, at);
            world.tables[at].columns.push(new);

            if place.is_empty() {
                format!("ADD IF NOT EXISTS ({old} {}, {definition})", kind.sql)
            } else {
                format!("ADD IF NOT EXISTS {definition}{place}")
            }
        }
        8 => format!("DROP COLUMN IF EXISTS {}", world.tables[at].columns.remove(column).name),
        9 => {
            world.tables[at].columns[column].class = kind.class;
            format!("MODIFY IF EXISTS {old} {}", kind.sql)
        }
        10 => {
            let changed = &mut world.tables[at].columns[column];
            (changed.name, changed.class) = (gone.clone(), kind.class);
            format!("CHANGE IF EXISTS {old} {gone} {}", kind.sql)
        }
        _ => {
            world.tables[at].columns[column].name.clone_from(&gone);
            format!("RENAME COLUMN IF EXISTS {old} TO {gone}")
        }
    })
}

pub(super) fn keys(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table_of_mariadb(world)?;
    let mut statements = Vec::new();
    for _ in 0..world.rng.random_range(1..4) {
        let part = key_part(&world.some_column(at).filter(|it| it.class != Class::Geometry)?);
        let new = world.name("i");
        let unique = pick(&mut world.rng, &["", "UNIQUE "]);
        let index = match world.tables[at].indexes.last().cloned() {
            Some(old) if world.rng.random_bool(0.7) => old,
            _ => new.clone(),
        };
        statements.push(match world.rng.random_range(0..9) {
            0 => format!("ALTER TABLE {name} ADD {unique}KEY IF NOT EXISTS {index} ({part})"),
            1 => format!("CREATE {unique}INDEX IF NOT EXISTS {index} ON {name} ({part})"),
            2 | 3 => format!("CREATE OR REPLACE {unique}INDEX {index} ON {name} ({part})"),
            4 => format!("DROP INDEX IF EXISTS {index} ON {name}"),
            5 => format!(
                "ALTER TABLE {name} DROP KEY IF EXISTS {index}, ADD {unique}KEY {index} ({part})"
            ),
            6 => format!("ALTER TABLE {name} RENAME KEY IF EXISTS {new} TO {index}"),
            7 if world.tables[at].has_primary_key => {
                format!("ALTER TABLE {name} ADD PRIMARY KEY IF NOT EXISTS ({part})")
            }
            _ => format!(
                "ALTER TABLE {name} DROP FOREIGN KEY IF EXISTS {index}, \
                 DROP CONSTRAINT IF EXISTS {new}"
            ),
        });

        world.tables[at].indexes.extend((index == new).then_some(new));
    }

    statements.extend(world.insert(at));
    Some(statements)
}

/// `sql_if_exists` guards a statement whose text does not show it.
pub(super) fn tables(world: &mut World) -> Option<Vec<String>> {
    let (at, name) = table_of_mariadb(world)?;
    let gone = world.table_name();
    let new = world.table_name();
    let (definition, column) = world.new_column();
    let guard = pick(&mut world.rng, &["IF EXISTS ", "IF EXISTS ", ""]);
    let statement = match world.rng.random_range(0..6) {
        0 => format!("ALTER TABLE {guard}{gone} ADD {definition}"),
        1 => format!("ALTER TABLE {guard}{gone} RENAME TO {name}"),
        2 => format!("RENAME TABLE {guard}{gone} TO {name}"),
        3 => {
            world.tables[at].columns.push(column);
            format!("ALTER TABLE {guard}{name} ADD {definition}")
        }
        n => {
            world.tables[at].name.clone_from(&new);
            let first = if n == 4 { format!("{gone} TO {name}, ") } else { String::new() };
            format!("RENAME TABLE {guard}{first}{name} TO {new}")
        }
    };

    let mut statements = vec![statement];
    if guard.is_empty() {
        statements.insert(0, "SET sql_if_exists = 1".to_owned());
        statements.push("SET sql_if_exists = 0".to_owned());
    }
    statements.extend(world.insert(at));

    Some(statements)
}

/// Only MariaDB has these guards.
fn table_of_mariadb(world: &mut World) -> Option<(usize, String)> {
    let chosen = table(world)?;
    (world.servers.source.kind == ServerKind::MariaDb).then_some(chosen)
}
