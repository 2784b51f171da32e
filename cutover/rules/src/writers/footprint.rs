//! The part of a server that a task migrates, and the stored programs and views through which a
//! client can write to it.
//!
//! The write block uses this footprint to decide which accounts and sessions can write. It is not
//! the footprint of a proxy's session.

use std::collections::BTreeSet;

use dm_model::{TableName, name::matches_pattern};

use super::statement::Names;

/// The migrated tables of one server. Names are compared without regard to case, which can only add
/// writers.
#[derive(Debug, Default)]
pub struct Footprint {
    schemas: BTreeSet<String>,
    /// The migrated tables, and the views and triggers' tables that lead to them.
    tables: BTreeSet<TableName>,
    /// The routines that may write to `tables`.
    writing_routines: BTreeSet<TableName>,
    /// The routines that are known to leave them alone.
    harmless_routines: BTreeSet<TableName>,
}

/// The text that runs when a client uses an object.
#[derive(Debug, Clone)]
pub struct Code {
    pub kind: CodeKind,
    /// For a trigger, the name of its table.
    pub name: TableName,
    pub body: String,
}

/// The kind of object that [`Code`] belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CodeKind {
    Routine,
    Trigger,
    /// An updatable view that runs with its definer's privileges.
    View,
}

/// Whether SQL text writes to a migrated table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Harmless,
    /// It uses dynamic SQL, or a procedure that DM cannot read.
    Unknown,
    MayWrite,
}

impl Footprint {
    /// Follows `code` from the migrated `tables` through any number of calls.
    pub fn new<'a>(tables: impl IntoIterator<Item = &'a TableName>, code: &[Code]) -> Self {
        let tables: BTreeSet<TableName> = tables.into_iter().map(lower_case).collect();
        let mut this = Self {
            schemas: tables.iter().map(|it| it.schema.clone()).collect(),
            tables,
            ..Self::default()
        };
        let mut open: Vec<_> = code
            .iter()
            .map(|it| (it.kind, lower_case(&it.name), Names::find(&it.body, &it.name.schema)))
            .collect();

        // `open` has the code that is not known to write. Each object that does is moved into the
        // footprint, which may reveal further ones.
        while let Some(idx) = open.iter().position(|(kind, _, names)| match kind {
            CodeKind::View => names.all.iter().any(|table| this.tables.contains(table)),
            CodeKind::Routine | CodeKind::Trigger => this.is_written_by(names),
        }) {
            match open.swap_remove(idx) {
                (CodeKind::Routine, name, _) => this.writing_routines.insert(name),
                (CodeKind::Trigger | CodeKind::View, name, _) => this.tables.insert(name),
            };
        }

        // The remaining routines are harmless, unless they are opaque or call an opaque one.
        open.retain(|(kind, ..)| *kind == CodeKind::Routine);
        this.harmless_routines = open.iter().map(|(_, name, _)| name.clone()).collect();
        while let Some(idx) = open.iter().position(|(.., names)| this.is_opaque(names)) {
            this.harmless_routines.remove(&open.swap_remove(idx).1);
        }

        this
    }

    /// Whether the database has a migrated table.
    pub fn has_schema(&self, schema: &str) -> bool {
        self.schemas.contains(&schema.to_lowercase())
    }

    /// `schema`: the default database of `sql`.
    pub fn effect(&self, sql: &str, schema: &str) -> Effect {
        match Names::find(sql, schema) {
            names if self.is_written_by(&names) => Effect::MayWrite,
            names if self.is_opaque(&names) => Effect::Unknown,
            _ => Effect::Harmless,
        }
    }

    /// Whether a write privilege on these databases, or on one table of them, reaches a migrated
    /// table.
    pub(super) fn has_table(&self, pattern: &str, table: Option<&str>) -> bool {
        contains(&self.tables, pattern, table)
    }

    /// The same for EXECUTE.
    pub(super) fn has_routine(&self, pattern: &str, routine: Option<&str>) -> bool {
        contains(&self.writing_routines, pattern, routine)
    }

    fn is_written_by(&self, names: &Names) -> bool {
        names.written.iter().any(|it| self.tables.contains(it))
            || names.all.iter().any(|it| self.writing_routines.contains(it))
    }

    /// Whether the text has dynamic SQL, or calls a procedure that is not known to be harmless.
    fn is_opaque(&self, names: &Names) -> bool {
        names.is_dynamic || names.called.iter().any(|it| !self.harmless_routines.contains(it))
    }
}

fn contains(names: &BTreeSet<TableName>, pattern: &str, object: Option<&str>) -> bool {
    if let Some(object) = object {
        return names.contains(&lower_case(&TableName::new(pattern, object)));
    }
    let pattern = pattern.to_lowercase();
    let schemas = names.iter().map(|it| &it.schema).collect::<BTreeSet<_>>();
    schemas.into_iter().any(|schema| matches_pattern(&pattern, schema))
}

fn lower_case(name: &TableName) -> TableName {
    TableName::new(name.schema.to_lowercase(), name.table.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_followed_through_routines_triggers_and_views() {
        let code = |kind, name, body: &str| Code {
            kind,
            name: TableName::new("ops", name),
            body: body.to_owned(),
        };

        let code = [
            code(CodeKind::Routine, "outer", "BEGIN DO inner_one(); CALL outer; END"),
            code(CodeKind::Routine, "inner_one", "INSERT INTO inbox VALUES (1)"),
            code(CodeKind::Trigger, "inbox", "UPDATE v SET n = 1"),
            code(CodeKind::View, "v", "select `shop`.`t`.`n` from `shop`.`t`"),
            code(CodeKind::Routine, "report", "INSERT INTO sums SELECT n FROM v"),
            code(CodeKind::Routine, "nightly", "CALL rotate"),
            code(CodeKind::Routine, "rotate", "PREPARE s FROM @text"),
        ];
        let footprint = Footprint::new(&[TableName::new("Shop", "t")], &code);

        for (sql, effect) in [
            ("CALL outer", Effect::MayWrite),
            ("CALL report", Effect::Harmless),
            ("DELETE FROM shop.excluded", Effect::Harmless),
            ("CALL nightly", Effect::Unknown),
            ("CALL hidden.p", Effect::Unknown),
        ] {
            assert_eq!(footprint.effect(sql, "ops"), effect, "{sql}");
        }
    }
}
