//! A source whose foreign keys work as InnoDB's do. It logs only the change that a client makes.

use dm_ddl::table::ReferentialAction;

/// The foreign key of a table: its column `up` refers to `id` of the parent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Key {
    pub(crate) parent: usize,
    pub(crate) on_delete: ReferentialAction,
    pub(crate) on_update: ReferentialAction,
}

pub(crate) const fn key(
    parent: usize,
    [on_delete, on_update]: [ReferentialAction; 2],
) -> Option<Key> {
    Some(Key { parent, on_delete, on_update })
}

pub(crate) type Schema = [Option<Key>; 3];

/// The value of `up`.
pub(crate) type Up = Option<usize>;

/// By table and id; `None` where there is no such row.
pub(crate) type Rows = [[Option<Up>; 2]; 3];

/// A row event.
#[derive(Debug, Clone, Copy, Hash)]
pub(crate) struct Change {
    pub(crate) table: usize,
    pub(crate) old: Option<usize>,
    pub(crate) new: Option<(usize, Up)>,
    /// `foreign_key_checks` of the session.
    pub(crate) is_checked: bool,
}

impl Change {
    /// Changes the named row and no other.
    pub(crate) fn write(&self, rows: &mut Rows) {
        if let Some(id) = self.old {
            rows[self.table][id] = None;
        }
        if let Some((id, up)) = self.new {
            rows[self.table][id] = Some(up);
        }
    }
}

/// Every row refers to the parent with the other id.
pub(crate) fn first_rows(schema: &Schema) -> Rows {
    schema.map(|key| [1, 0].map(|other| Some(key.map(|_| other))))
}

/// Every change that the source accepts, with the rows after it.
pub(crate) fn next_changes(schema: &Schema, rows: &Rows) -> Vec<(Change, Rows)> {
    let mut changes = Vec::new();
    for (table, key) in schema.iter().enumerate() {
        let is_parent = schema.iter().flatten().any(|key| key.parent == table);
        let ups: Vec<Up> = match key {
            Some(key) => (0..2).filter(|id| rows[key.parent][*id].is_some()).map(Some).collect(),
            None if is_parent => vec![None],
            None => continue,
        };

        for (id, row) in rows[table].iter().enumerate() {
            let change = |new| Change { table, old: row.map(|_| id), new, is_checked: true };
            changes.extend(
                ups.iter().filter(|up| *row != Some(**up)).map(|up| change(Some((id, *up)))),
            );

            let Some(up) = row else { continue };

            changes.push(change(None));
            changes.extend((table == 0).then_some(Change { is_checked: false, ..change(None) }));
            changes.extend(rows[table][1 - id].is_none().then(|| change(Some((1 - id, *up)))));
        }
    }

    changes
        .into_iter()
        .filter_map(|change| Some((change, executed(schema, *rows, change)?)))
        .collect()
}

/// `None` when a key refuses the change.
fn executed(schema: &Schema, mut rows: Rows, change: Change) -> Option<Rows> {
    change.write(&mut rows);
    cascaded(schema, rows, change)
}

/// Changes the children of a row that has changed; `None` when a key refuses that.
pub(crate) fn cascaded(schema: &Schema, mut rows: Rows, change: Change) -> Option<Rows> {
    let new = change.new.map(|(id, _)| id);
    let Some(old) = change.old.filter(|old| change.is_checked && Some(*old) != new) else {
        return Some(rows);
    };

    for (table, key) in schema.iter().enumerate() {
        let Some(key) = key.filter(|key| key.parent == change.table) else { continue };

        for id in 0..2 {
            if rows[table][id] != Some(Some(old)) {
                continue;
            }

            let new = match if new.is_some() { key.on_update } else { key.on_delete } {
                ReferentialAction::Restrict | ReferentialAction::SetDefault => return None,
                ReferentialAction::SetNull => Some((id, None)),
                ReferentialAction::Cascade => new.map(|up| (id, Some(up))),
            };
            rows = executed(schema, rows, Change { table, old: Some(id), new, is_checked: true })?;
        }
    }

    Some(rows)
}
