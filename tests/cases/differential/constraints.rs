//! Checks and unique keys with names. DROP CONSTRAINT does not say which of them it removes, or
//! whether a foreign key.

use rand::RngExt as _;

use super::{
    column::{Class, pick},
    ddl::table,
    world::World,
};

/// Drops a constraint of the table, or gives it one. MySQL 5.7 takes a check, and ignores it.
pub(super) fn add_or_drop(world: &mut World) -> Option<Vec<String>> {
    let with_one = world.tables.iter().position(|table| !table.constraints.is_empty());
    if let Some(at) = with_one
        && world.rng.random_bool(0.6)
    {
        let constraint = world.tables[at].constraints.pop()?;
        let drop = format!("ALTER TABLE {} DROP CONSTRAINT {constraint}", world.tables[at].name);
        return Some(
            std::iter::once(drop).chain((0..2).filter_map(|_| world.insert(at))).collect(),
        );
    }

    let (at, name) = table(world)?;
    let column = world.some_column(at).filter(|it| it.class == Class::Integer)?.name;
    let constraint = world.name("k");
    let rule =
        pick(&mut world.rng, &["CHECK (? NOT BETWEEN 10 AND 19)", "CHECK (? <> 0)", "UNIQUE (?)"]);
    let add =
        format!("ALTER TABLE {name} ADD CONSTRAINT {constraint} {}", rule.replace('?', &column));
    world.tables[at].constraints.push(constraint);

    Some(std::iter::once(add).chain(world.insert(at)).collect())
}
