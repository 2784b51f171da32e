//! Finds triggers on target tables, so that a copy or replication can refuse to start. The source's
//! binlog already has the rows that its triggers wrote; if they fired in the target too, their
//! effect would be applied twice.
//!
//! A user without the TRIGGER privilege cannot see triggers, and there is no other way to detect
//! them.

use std::collections::BTreeSet;

use dm_model::{
    TableName,
    error::{Class, Code, Coded, Level, Scope},
    human,
};
use dm_mysql::{Reader, SelectedSchemas, ServerFacts};

const TRIGGERS: Code = Code::new(
    60055,
    Class::LoadUnit,
    Scope::Downstream,
    Level::High,
    "Keep the text of each trigger (SHOW CREATE TRIGGER), drop it while the task runs, \
     then resume the task. Recreate the triggers when the application moves to the target.",
);

/// At most this many triggers are named, the others are counted.
const MAX_NAMED: usize = 20;

/// Triggers of tables that the task writes to, as `schema.trigger` on `schema.table`.
#[derive(Debug, thiserror::Error)]
#[error("triggers in the target would fire again on every row: {}", named(.0))]
pub struct Triggers(Vec<(TableName, TableName)>);

impl Coded for Triggers {
    fn code(&self) -> Code {
        TRIGGERS
    }
}

fn named(triggers: &[(TableName, TableName)]) -> String {
    human::first_of(
        MAX_NAMED,
        triggers.iter().map(|(trigger, table)| format!("{trigger} on {table}")),
    )
}

/// The triggers of these tables; `None` when there are none. `conn` is connected to the target,
/// which `server` describes.
pub async fn find(
    conn: &mut impl Reader,
    targets: &BTreeSet<TableName>,
    server: &ServerFacts,
) -> dm_mysql::Result<Option<Triggers>> {
    let spelled = |table: &TableName| dm_model::NameRule::of(server).fold_table(table);

    let targets: BTreeSet<TableName> = targets.iter().map(spelled).collect();
    let schemas = SelectedSchemas::from_iter(targets.iter().map(|table| &table.schema));
    let of_ours = schemas
        .triggers(conn)
        .await?
        .into_iter()
        .filter(|(table, _)| targets.contains(&spelled(table)));
    let of_ours = of_ours.map(|(table, name)| (TableName::new(table.schema.clone(), name), table));
    let found: Vec<_> = of_ours.collect();

    Ok((!found.is_empty()).then_some(Triggers(found)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_triggers_are_named_up_to_a_limit() {
        let trigger = |n: usize| (TableName::new("s", format!("g{n}")), TableName::new("s", "t"));
        assert_eq!(named(&[trigger(1), trigger(2)]), "`s`.`g1` on `s`.`t`, `s`.`g2` on `s`.`t`");
        assert!(
            named(&(0..23).map(trigger).collect::<Vec<_>>())
                .ends_with("`s`.`g19` on `s`.`t` and 3 more")
        );
    }
}
