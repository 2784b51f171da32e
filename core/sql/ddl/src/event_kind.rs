//! Classifies DDL for the binlog event filter: `ALTER TABLE t DROP c` has the event kind
//! `drop column`.
//!
//! Filter rules match by this name alone, so the names are those of the original DM (the Go tool
//! that this one replaces), even where they are imprecise: ADD COLUMN is just `alter table`. The
//! kind of a column change depends on the column's previous definition.
//!
//! Users list these names in a task's filter rules to choose which DDL is replicated. `before` is
//! the table's definition before the statement.

use crate::syntax::alter::{AlterClause, Change, PartitionChange};
use crate::syntax::create_table::TableOption;
use crate::syntax::statement::{Body, Statement, StatementKind};
use crate::table::Table;

mod column_change;
#[cfg(test)]
mod tests;
mod type_change;

macro_rules! event_kinds {
    ($($variant:ident => $text:literal,)*) => {
        /// One kind of DDL event.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum EventKind { $($variant,)* }

        impl EventKind {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The spelling in filter rules, lower case.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }
        }
    };
}

event_kinds! {
    CreateDatabase => "create database",
    AlterDatabase => "alter database",
    DropDatabase => "drop database",
    CreateTable => "create table",
    DropTable => "drop table",
    TruncateTable => "truncate table",
    RenameTable => "rename table",
    CreateIndex => "create index",
    DropIndex => "drop index",
    CreateView => "create view",
    DropView => "drop view",
    AlterTable => "alter table",
    DropTablePartition => "drop table partition",
    TruncateTablePartition => "truncate table partition",
    ReorganizePartition => "reorganize table partition",
    RebuildPartition => "rebuild table partition",
    CoalescePartition => "coalesce table partition",
    ExchangePartition => "exchange table partition",
    ValueRangeDecrease => "value range decrease",
    PrecisionDecrease => "precision decrease",
    ModifyColumn => "modify column",
    RenameColumn => "rename column",
    RenameIndex => "rename index",
    DropColumn => "drop column",
    DropPrimaryKey => "drop primary key",
    DropUniqueKey => "drop unique key",
    ModifyDefaultValue => "modify default value",
    ModifyConstraint => "modify constraint",
    ModifyColumnsOrder => "modify columns order",
    ModifyCharset => "modify charset",
    ModifyCollation => "modify collation",
    RemoveAutoIncrement => "remove auto increment",
    ModifyStorageEngine => "modify storage engine",
}

/// One kind for a statement with one change; empty when filters have no name for it. An ALTER whose
/// clauses cannot be separated has the kind of each clause, in their order: a filter that matches
/// one of them applies to all.
pub(crate) fn kinds(statement: &Statement, before: Option<&Table>) -> Vec<EventKind> {
    use EventKind as E;

    let kind = match statement.kind {
        StatementKind::CreateDatabase => E::CreateDatabase,
        StatementKind::AlterDatabase => E::AlterDatabase,
        StatementKind::DropDatabase => E::DropDatabase,
        StatementKind::CreateTable | StatementKind::CreateTemporaryTable => E::CreateTable,
        StatementKind::DropTable | StatementKind::DropTemporaryTable => E::DropTable,
        StatementKind::RenameTable => E::RenameTable,
        StatementKind::TruncateTable => E::TruncateTable,
        StatementKind::CreateIndex => E::CreateIndex,
        StatementKind::DropIndex => E::DropIndex,
        StatementKind::CreateView => E::CreateView,
        StatementKind::DropView => E::DropView,
        StatementKind::AlterTable => {
            let Body::AlterTable(alter) = &statement.body else { return vec![E::AlterTable] };
            return kinds_of_clauses(&alter.clauses.iter().collect::<Vec<_>>(), before);
        }
        StatementKind::AlterView
        | StatementKind::Recover
        | StatementKind::Trigger
        | StatementKind::Procedure
        | StatementKind::Function
        | StatementKind::Event
        | StatementKind::Tablespace
        | StatementKind::Sequence
        | StatementKind::Server
        | StatementKind::ResourceGroup
        | StatementKind::PlacementPolicy
        | StatementKind::User
        | StatementKind::Grant
        | StatementKind::Revoke
        | StatementKind::Flush
        | StatementKind::MaintainTable
        | StatementKind::LockTables
        | StatementKind::Savepoint
        | StatementKind::Begin
        | StatementKind::Commit
        | StatementKind::Rollback
        | StatementKind::XaStart
        | StatementKind::XaEnd
        | StatementKind::XaPrepare
        | StatementKind::XaCommit
        | StatementKind::XaRollback
        | StatementKind::Dml
        | StatementKind::Session => return Vec::new(),
    };

    vec![kind]
}

pub(crate) fn kinds_of_clauses(clauses: &[&AlterClause], before: Option<&Table>) -> Vec<EventKind> {
    let mut kinds: Vec<EventKind> =
        clauses.iter().map(|clause| of_change(&clause.change, before)).collect();
    kinds.dedup();
    kinds
}

fn of_change(change: &Change, before: Option<&Table>) -> EventKind {
    use EventKind as E;

    match change {
        Change::AddConstraint(_) => E::ModifyConstraint,
        Change::DropColumn { .. } => E::DropColumn,
        Change::ModifyColumn { def, position, .. } => {
            column_change::kind(&def.column.name, def, position, before)
        }
        Change::ChangeColumn { old, def, position, .. } => {
            column_change::kind(old, def, position, before)
        }
        Change::RenameColumn { .. } => E::RenameColumn,
        Change::SetDefault { .. } => E::ModifyDefaultValue,
        Change::DropIndex { .. } => E::DropIndex,
        Change::DropPrimaryKey => E::DropPrimaryKey,
        Change::RenameIndex { .. } => E::RenameIndex,
        Change::RenameTable { .. } => E::RenameTable,
        Change::ConvertCharset { .. } => E::ModifyCharset,
        Change::Options(options) => options.iter().find_map(of_option).unwrap_or(E::AlterTable),
        Change::Partition(change) => match change {
            PartitionChange::Drop { .. } => E::DropTablePartition,
            PartitionChange::Truncate => E::TruncateTablePartition,
            PartitionChange::Reorganize => E::ReorganizePartition,
            PartitionChange::Rebuild => E::RebuildPartition,
            PartitionChange::Coalesce => E::CoalescePartition,
            PartitionChange::Exchange { .. } => E::ExchangePartition,
            PartitionChange::Add { .. }
            | PartitionChange::Split
            | PartitionChange::PartitionBy { .. }
            | PartitionChange::RemovePartitioning
            | PartitionChange::Other => E::AlterTable,
        },
        Change::AddColumn { .. }
        | Change::AddList { .. }
        | Change::DropForeignKey { .. }
        | Change::DropConstraint { .. }
        | Change::Check
        | Change::SetVisibility { .. }
        | Change::IndexVisibility { .. }
        | Change::Ttl { .. }
        | Change::Hint
        | Change::Inert
        | Change::NotModelled => E::AlterTable,
    }
}

/// `None` if the option has no event kind of its own. The caller then tries the next option of the
/// clause.
fn of_option(option: &TableOption) -> Option<EventKind> {
    match option {
        TableOption::Charset(_) => Some(EventKind::ModifyCharset),
        TableOption::Collation(_) => Some(EventKind::ModifyCollation),
        TableOption::Engine(_) => Some(EventKind::ModifyStorageEngine),
        TableOption::Comment(_) | TableOption::AutoIncrement | TableOption::Other(_) => None,
    }
}
