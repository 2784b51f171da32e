//! What has to wait for a DDL.
//!
//! On TiDB a DDL may be paused, queued or busy for hours, so as little as possible waits for it there. The scope is read
//! from the statement that the target gets. In case of doubt it is the widest.

use dm_ddl::{
    ParseContext, SqlMode,
    alter::Change,
    index::{Constraint, IndexDef},
    statement::Body,
    table::{IndexKind, IndexOn},
};

/// From the narrowest to the widest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DdlScope {
    /// It adds indexes that refuse no row. TiDB takes rows meanwhile, so only later DDLs of its table wait.
    Index,
    /// Later rows and DDLs of its table wait.
    Table,
    /// DDLs of other tables may depend on it, or it on them (a schema, a foreign key, a rename). It keeps its place
    /// among all DDLs, and later rows of its tables wait.
    AllDdls,
}

impl DdlScope {
    pub(crate) fn on_tidb(sql: &str, sql_mode: SqlMode) -> Self {
        let Ok(statement) = dm_ddl::parse(sql, &ParseContext { sql_mode, ..ParseContext::default() }) else {
            return Self::AllDdls;
        };
        // The check of a table's values before an ALTER.
        if statement.queried_table().is_some() {
            return Self::Table;
        }
        if statement.tables.len() != 1 {
            return Self::AllDdls;
        }
        match &statement.body {
            Body::AlterTable(alter) => {
                alter.clauses.iter().map(|clause| Self::of_change(&clause.change)).max().unwrap_or(Self::Table)
            }
            Body::CreateIndex { or_replace: false, def } if refuses_no_row(def) => Self::Index,
            Body::CreateIndex { .. } | Body::DropIndex { .. } | Body::CreateTable(_) | Body::TruncateTable => {
                Self::Table
            }
            Body::Database(_) | Body::DropTable { .. } | Body::RenameTable { .. } | Body::Head => Self::AllDdls,
        }
    }

    fn of_change(change: &Change) -> Self {
        let adds_index = matches!(change, Change::AddConstraint(Constraint::Index(def)) if refuses_no_row(def));
        if adds_index || *change == Change::Hint {
            Self::Index
        } else if matches!(change, Change::DropForeignKey { .. } | Change::DropConstraint { .. } | Change::NotModelled)
        {
            Self::AllDdls
        } else {
            Self::Table
        }
    }
}

fn refuses_no_row(def: &IndexDef) -> bool {
    def.index.kind == IndexKind::Key && def.index.parts.iter().all(|part| matches!(part.on, IndexOn::Column(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_statement_has_its_scope() {
        for (scope, sql) in [
            (DdlScope::Index, "ALTER TABLE s.t ADD INDEX (a), ADD KEY k (b(3), c), ALGORITHM=INPLACE"),
            (DdlScope::Index, "CREATE INDEX i ON s.t (a)"),
            (DdlScope::Table, "CREATE UNIQUE INDEX i ON s.t (a)"),
            (DdlScope::Table, "ALTER TABLE s.t ADD INDEX ((a + 1))"),
            (DdlScope::Table, "ALTER TABLE s.t ADD INDEX (a), DROP INDEX u"),
            (DdlScope::Table, "TRUNCATE s.t"),
            (DdlScope::Table, "CREATE TABLE s.t (a INT)"),
            (DdlScope::AllDdls, "CREATE TABLE s.t LIKE s.u"),
            (DdlScope::AllDdls, "ALTER TABLE s.t ADD FOREIGN KEY (a) REFERENCES s.u (a)"),
            (DdlScope::AllDdls, "ALTER TABLE s.t DROP FOREIGN KEY f"),
            (DdlScope::AllDdls, "ALTER TABLE s.t RENAME TO s.u"),
            (DdlScope::AllDdls, "DROP TABLE s.t"),
            (DdlScope::AllDdls, "CREATE DATABASE s"),
            (DdlScope::AllDdls, "nonsense"),
        ] {
            assert_eq!(DdlScope::on_tidb(sql, SqlMode::default()), scope, "{sql}");
        }
    }
}
