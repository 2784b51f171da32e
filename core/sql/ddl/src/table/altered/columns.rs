//! Computes the columns of a table after ALTER TABLE. Unchanged and changed columns keep their
//! order; then columns are added and moved in the order of the clauses.
//!
//! A `Change` is one parsed clause, and a `Conversion` is the charset of a CONVERT TO in the same
//! statement.
//!
//! See the MySQL manual, "ALTER TABLE Statement". `tests/cases/table_defs.rs` compares the results
//! with MySQL and MariaDB.
//!
//! `Unknown` means that the result cannot be computed, so the definition must be read from the
//! server again.

use dm_model::Flavor;

use super::Conversion;
use crate::syntax::alter::{Change, ColumnPosition};
use crate::syntax::column::ColumnDef;
use crate::syntax::create_table::Element;
use crate::table::{Column, DataType, Table, Unknown};

/// A column of the new table with the name it had before; `None` for an added one.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) column: Column,
    pub(super) was: Option<String>,
}

/// A column definition in a clause.
struct ColumnClause<'a> {
    /// The old name of the changed column; `None` for an added column.
    old: Option<&'a str>,
    def: &'a ColumnDef,
    position: &'a ColumnPosition,
}

/// `next` has the table's new options, and the old columns as these options left them.
pub(super) fn altered(
    before: &Table,
    next: &Table,
    changes: &[&Change],
    conversion: Option<&Conversion>,
    flavor: Flavor,
) -> Result<Vec<Slot>, Unknown> {
    let resolve = |definition: &ColumnClause<'_>| {
        let Some(conversion) = conversion else { return next.resolve(definition.def) };

        // For `MODIFY c TEXT, CONVERT TO …`, MySQL derives the type from both the old and the new
        // column. That is not reproduced here.
        let is_long =
            |data_type: &DataType| data_type.max_text_bytes().is_some() || data_type.is_blob();
        if is_long(&definition.def.column.data_type)
            && definition.old.is_some()
            && flavor == Flavor::MySql
        {
            return Err(Unknown);
        }

        next.resolve(&converted(definition.def, conversion, flavor))
    };

    let defined = definitions(before, changes);
    for definition in &defined {
        if definition.old.is_some_and(|old| before.column(old).is_none()) {
            return Err(Unknown);
        }
    }

    // First pass: the old columns that are not dropped, in their old order.
    let mut slots = Vec::new();
    for column in &next.columns {
        let is_own = |name: &str| name.eq_ignore_ascii_case(&column.name);
        if changes
            .iter()
            .any(|change| matches!(change, Change::DropColumn { name, .. } if is_own(name)))
        {
            continue;
        }

        let was = Some(column.name.clone());
        match defined.iter().find(|definition| definition.old.is_some_and(is_own)) {
            Some(definition) => slots.push(Slot { column: resolve(definition)?, was }),
            None => slots.push(Slot { column: kept(column, changes), was }),
        }
    }

    // Second pass: insert the added columns, and move those with FIRST or AFTER.
    let moves = |definition: &&ColumnClause<'_>| {
        definition.old.is_none() || *definition.position != ColumnPosition::Same
    };

    for definition in defined.iter().filter(moves) {
        // A column keeps its old position until its own clause is applied, so an earlier AFTER
        // refers to that position.
        slots.retain(|slot| {
            !slot.was.as_deref().zip(definition.old).is_some_and(|(a, b)| a.eq_ignore_ascii_case(b))
        });

        let at = match definition.position {
            ColumnPosition::Same => slots.len(),
            ColumnPosition::First => 0,
            ColumnPosition::After(name) => position(&slots, name).ok_or(Unknown)? + 1,
        };

        slots.insert(
            at,
            Slot { column: resolve(definition)?, was: definition.old.map(str::to_owned) },
        );
    }

    // A new definition does not give the target the values that it has missed.
    for Slot { column, was } in &mut slots {
        let old = was.as_deref().and_then(|name| before.column(name));
        column.left_out |= old.is_some_and(|(_, old)| old.left_out);
    }

    check(before, &slots, changes)?;

    Ok(slots)
}

/// CONVERT TO also applies to new and changed columns, whatever their definitions say.
fn converted(def: &ColumnDef, to: &Conversion, flavor: Flavor) -> ColumnDef {
    let mut def = def.clone();
    if flavor == Flavor::MariaDb && def.column.data_type == DataType::Json {
        def.column.data_type = DataType::LongText;
    }

    if def.column.data_type.has_charset() && def.column.charset.as_deref() != Some("binary") {
        def.column.charset = Some(to.charset.clone());
        def.column.collation = if def.binary_collation { None } else { to.collation.clone() };
    }

    def
}

/// The definitions that take effect, in the order of the text.
fn definitions<'a>(before: &Table, changes: &[&'a Change]) -> Vec<ColumnClause<'a>> {
    let mut defined: Vec<ColumnClause<'a>> = Vec::new();
    let is_there = |name: &str| before.column(name).is_some();
    let is_added = |defined: &[ColumnClause<'_>], name: &str| {
        defined.iter().any(|earlier| {
            earlier.old.is_none() && earlier.def.column.name.eq_ignore_ascii_case(name)
        })
    };

    for change in changes {
        match change {
            Change::AddColumn { if_not_exists, def, position }
                if !(*if_not_exists
                    && (is_there(&def.column.name) || is_added(&defined, &def.column.name))) =>
            {
                defined.push(ColumnClause { old: None, def, position });
            }
            Change::AddList { if_not_exists, elements } => {
                for listed in elements {
                    if let Element::Column(def) = &listed.element
                        && !(*if_not_exists
                            && (is_there(&def.column.name) || is_added(&defined, &def.column.name)))
                    {
                        defined.push(ColumnClause {
                            old: None,
                            def,
                            position: &ColumnPosition::Same,
                        });
                    }
                }
            }
            Change::ModifyColumn { def, position, if_exists }
                if !*if_exists || is_there(&def.column.name) =>
            {
                defined.push(ColumnClause { old: Some(&def.column.name), def, position });
            }
            Change::ChangeColumn { old, def, position, if_exists }
                if !*if_exists || is_there(old) =>
            {
                defined.push(ColumnClause { old: Some(old), def, position });
            }
            _ => {}
        }
    }

    defined
}

/// A column that no definition changes.
fn kept(column: &Column, changes: &[&Change]) -> Column {
    let mut kept = column.clone();
    for change in changes {
        match change {
            Change::RenameColumn { from, to } if from.eq_ignore_ascii_case(&column.name) => {
                kept.name.clone_from(to)
            }
            Change::SetDefault { column: name, value }
                if name.eq_ignore_ascii_case(&column.name) =>
            {
                let is_null =
                    value.as_deref().is_some_and(|value| value.eq_ignore_ascii_case("NULL"));
                kept.default = if is_null && kept.nullable { None } else { value.clone() };
            }
            Change::SetVisibility { column: name, visible }
                if name.eq_ignore_ascii_case(&column.name) =>
            {
                kept.invisible = !visible;
            }
            _ => {}
        }
    }

    kept
}

fn position(slots: &[Slot], name: &str) -> Option<usize> {
    slots.iter().position(|slot| slot.column.name.eq_ignore_ascii_case(name))
}

/// Checks that every name is used once, and that every clause found its column.
fn check(before: &Table, slots: &[Slot], changes: &[&Change]) -> Result<(), Unknown> {
    let is_twice = |(at, slot): (usize, &Slot)| position(slots, &slot.column.name) != Some(at);
    let is_missing = |change: &&Change| match change {
        Change::DropColumn { name, if_exists } => !if_exists && before.column(name).is_none(),
        Change::RenameColumn { from: name, .. }
        | Change::SetDefault { column: name, .. }
        | Change::SetVisibility { column: name, .. } => before.column(name).is_none(),
        _ => false,
    };
    if slots.iter().enumerate().any(is_twice) || changes.iter().any(is_missing) {
        Err(Unknown)
    } else {
        Ok(())
    }
}
