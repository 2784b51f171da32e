//! Finds writes to a task's tables among the lines of SHOW BINLOG EVENTS.
//!
//! Heartbeats and other applications may keep writing to other tables of the source. An event whose
//! tables cannot be determined counts as a write. Statements are never quoted, because they may
//! contain row values.
//!
//! `dmctl cutover` uses this to verify that the application has stopped writing to the source.
//!
//! After the commit point, the same scan finds writes to the former source that DM has not made
//! itself. DM writes there through the reverse task, or in the repair of a rollback by comparison.
//! DM's transactions are recognised by their change of a meta table, the fence.

pub mod summary;

use std::collections::BTreeSet;

use dm_ddl::{EventKind, ParseContext, Piece, StatementKind, Treatment};
use dm_model::{Flavor, TableName};

use crate::writers::statement::Names;

/// How the reverse task's DDL appears in the binlog: the meta table of its intents, and its
/// comment.
const INTENT_TABLE: &str = ".dm_ddl_intent)";
const DDL_MARK: &str = "/* dm:";
/// The meta table that a rollback by comparison changes before its first write, and in each of its
/// transactions.
const REPAIR_TABLE: &str = ".dm_repair_fence)";

/// The DDL that deletes or replaces stored values.
const DESTRUCTIVE: [EventKind; 8] = [
    EventKind::DropDatabase,
    EventKind::DropTable,
    EventKind::TruncateTable,
    EventKind::RenameTable,
    EventKind::DropColumn,
    EventKind::DropTablePartition,
    EventKind::TruncateTablePartition,
    EventKind::ExchangePartition,
];

/// The DDL by which an operator prepares a table for a new copy.
const EMPTYING: &[EventKind] =
    &[EventKind::DropDatabase, EventKind::DropTable, EventKind::TruncateTable];

/// What a task migrates.
pub trait Scope {
    fn has_schema(&self, schema: &str) -> bool;
    fn has_table(&self, table: &TableName) -> bool;

    /// Replication itself stops at a change of its tables that was logged as a statement.
    fn is_replicated(&self) -> bool;

    /// The database of DM's tables. Every transaction of the reverse task changes one of them
    /// first.
    fn meta_schema(&self) -> &str;
}

/// Evaluates the events of one binlog in order. An event may be repeated.
#[derive(Debug, Clone, Default)]
pub struct Scan {
    expects_reverse_task: bool,
    /// The destructive DDL that does not count.
    expected_ddl: &'static [EventKind],
    /// The current transaction has passed the reverse task's fence.
    is_fenced: bool,
    /// The reverse task has recorded a DDL intent since the last DDL.
    has_intent: bool,
    /// The XA transactions whose changes the scan has seen, until they end.
    prepared: BTreeSet<String>,
    repair: Option<RepairScan>,
}

/// The part of [`Scan::for_repair`].
#[derive(Debug, Clone)]
struct RepairScan {
    without_transactions: BTreeSet<TableName>,
    /// The scan has seen a change of `REPAIR_TABLE`.
    has_begun: bool,
}

impl Scan {
    /// A scan of a former source, in which the writes of the reverse task do not count. Neither
    /// does DDL that keeps all rows: the target lacks no data because of it, and it is how DM
    /// advises to fix a reverse task that has stopped.
    pub fn after_commit() -> Self {
        Self { expects_reverse_task: true, ..Self::default() }
    }

    /// As [`after_commit`](Self::after_commit), for the target that a rollback has left. Dropping
    /// or truncating its tables does not count, because DM advises that before a new copy.
    pub fn after_rollback() -> Self {
        Self { expected_ddl: EMPTYING, ..Self::after_commit() }
    }

    /// As [`after_commit`](Self::after_commit), for the writes that a repair would undo. No DDL
    /// counts: the repair restores the rows that one has removed, and compares the definitions. A
    /// change of a table `without_transactions` is logged apart from DM's fence, so none counts
    /// once a repair has begun.
    pub fn for_repair(without_transactions: BTreeSet<TableName>) -> Self {
        Self {
            repair: Some(RepairScan { without_transactions, has_begun: false }),
            ..Self::after_commit()
        }
    }

    /// What the next event changes in the scope, for a message. `None`: nothing.
    pub fn next(
        &mut self,
        event_type: &str,
        info: &str,
        flavor: Flavor,
        scope: &impl Scope,
    ) -> Option<String> {
        if self.repair.as_mut().is_some_and(|repair| repair.permits(event_type, info, flavor)) {
            return None;
        }

        match event_type {
            "Gtid" | "Anonymous_Gtid" | "Gtid_tagged" => self.is_fenced = false,
            "Table_map"
                if self.expects_reverse_task
                    && info.contains(&format!("({}.", scope.meta_schema())) =>
            {
                self.is_fenced = true;
                self.has_intent |= info.ends_with(INTENT_TABLE);
                return None;
            }
            "Table_map" if self.is_fenced => return None,
            "Query" | "Query_compressed" if self.is_accounted_for(split_schema(info).1) => {
                return None;
            }
            "Query" | "Query_compressed"
                if self.expects_reverse_task
                    && is_harmless_ddl(info, flavor, self.expected_ddl) =>
            {
                return None;
            }
            _ => {}
        }

        written(event_type, info, flavor, scope)
    }

    /// Whether a Query event does not count: it ends an XA transaction whose changes the scan has
    /// seen already, or it is a DDL of the reverse task.
    fn is_accounted_for(&mut self, sql: &str) -> bool {
        if let Some(xid) = sql.strip_prefix("XA END ") {
            self.prepared.insert(xid.to_owned());
        } else if let Some(xid) =
            sql.strip_prefix("XA COMMIT ").or(sql.strip_prefix("XA ROLLBACK "))
        {
            return self.prepared.remove(xid);
        }

        // A server rewrites DROP TABLE, without its comment. The test is
        // `only_foreign_writes_are_late` in `tests/cases/cutover_block/watching.rs`.
        let is_own =
            sql.starts_with(DDL_MARK) || (self.has_intent && sql.starts_with("DROP TABLE "));
        self.has_intent &= !is_own;

        is_own && self.expects_reverse_task
    }
}

impl RepairScan {
    /// Whether the event does not count; see [`Scan::for_repair`].
    fn permits(&mut self, event_type: &str, info: &str, flavor: Flavor) -> bool {
        match event_type {
            "Table_map" => {
                self.has_begun |= info.ends_with(REPAIR_TABLE);
                let is_mapped = |table: &TableName| {
                    info.ends_with(&format!("({}.{})", table.schema, table.table))
                };
                self.has_begun && self.without_transactions.iter().any(is_mapped)
            }
            "Query" | "Query_compressed" => parse(info, flavor).is_some_and(|pieces| {
                pieces.iter().all(|piece| piece.kind().treatment() == Treatment::Ddl)
            }),
            _ => false,
        }
    }
}

/// What the event changes in the scope, for a message. `None`: nothing.
fn written(event_type: &str, info: &str, flavor: Flavor, scope: &impl Scope) -> Option<String> {
    match event_type {
        "Table_map" => rows(info, scope),
        "Query" | "Query_compressed" | "Execute_load_query" => statement(info, flavor, scope),
        "Incident" => Some("changes that are missing in the binlog".to_owned()),
        _ => None,
    }
}

/// `table_id: 33 (shop.orders)`. Names are not quoted, so every dot may be the separator.
fn rows(info: &str, scope: &impl Scope) -> Option<String> {
    let Some((name, _)) = info.split_once('(').and_then(|(_, rest)| rest.rsplit_once(')')) else {
        return Some("rows of an unknown table".to_owned());
    };
    let mut tables =
        name.match_indices('.').map(|(at, _)| TableName::new(&name[..at], &name[at + 1..]));
    tables.find(|table| scope.has_table(table)).map(|table| format!("rows of {table}"))
}

/// The default database of a Query event, still quoted, and its statement.
fn split_schema(info: &str) -> (&str, &str) {
    info.strip_prefix("use `").and_then(|rest| rest.split_once("`; ")).unwrap_or(("", info))
}

/// `None`: the statement of the Query event cannot be parsed.
fn parse(info: &str, flavor: Flavor) -> Option<Vec<Piece>> {
    let (schema, sql) = split_schema(info);
    let context = ParseContext { flavor, tidb_comments: false, ..ParseContext::default() };
    dm_ddl::pieces(sql, &context, &schema.replace("``", "`")).ok()
}

/// Whether the Query event is a DDL that keeps every row, or removes rows only in the `expected`
/// ways.
fn is_harmless_ddl(info: &str, flavor: Flavor, expected: &[EventKind]) -> bool {
    let is_harmless = |piece: &Piece| {
        piece.kind().treatment() == Treatment::Ddl
            && !piece.is_alter_ignore()
            && !piece
                .event_kinds(None)
                .iter()
                .any(|kind| DESTRUCTIVE.contains(kind) && !expected.contains(kind))
    };

    // MariaDB's CREATE OR REPLACE drops what exists (MariaDB manual, "CREATE TABLE").
    let replaces = split_schema(info)
        .1
        .split_whitespace()
        .take(3)
        .any(|word| word.eq_ignore_ascii_case("REPLACE"));

    !replaces && parse(info, flavor).is_some_and(|pieces| pieces.iter().all(is_harmless))
}

fn statement(info: &str, flavor: Flavor, scope: &impl Scope) -> Option<String> {
    let (schema, sql) = split_schema(info);
    if sql == "BEGIN" {
        return None;
    }
    let Some(pieces) = parse(info, flavor) else {
        return Some("a statement that cannot be parsed".to_owned());
    };

    pieces.iter().find_map(|piece| match (piece.kind().treatment(), piece.database()) {
        (Treatment::Ddl, Some(schema)) => {
            scope.has_schema(schema).then(|| format!("a DDL on schema `{schema}`"))
        }
        (Treatment::Ddl, None) => piece
            .tables()
            .find(|(_, table)| scope.has_table(table))
            .map(|(_, table)| format!("a DDL on {table}")),
        (Treatment::Dml, _) => {
            // After the commit point, no replication is left that would stop at it.
            let names_table =
                || Names::find(sql, schema).written.iter().any(|table| scope.has_table(table));
            (!scope.is_replicated() || names_table())
                .then(|| "a change in statement format".to_owned())
        }
        (Treatment::Transaction, _) => {
            (piece.kind() == StatementKind::XaCommit).then(|| "an XA COMMIT".to_owned())
        }
        (Treatment::Skip, _) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Shop;

    impl Scope for Shop {
        fn has_schema(&self, schema: &str) -> bool {
            schema == "my.shop"
        }

        fn has_table(&self, table: &TableName) -> bool {
            self.has_schema(&table.schema)
        }

        fn is_replicated(&self) -> bool {
            false
        }

        fn meta_schema(&self) -> &'static str {
            "meta"
        }
    }

    #[test]
    fn only_events_that_surely_leave_the_task_alone_are_no_writes() {
        for (event_type, info, is_write) in [
            ("Table_map", "table_id: 3 (my.shop.t (1))", true),
            ("Table_map", "table_id: 3 (percona.heartbeat)", false),
            ("Table_map", "", true),
            ("Query", "BEGIN", false),
            ("Query", "use `my.shop`; TRUNCATE t /* xid=9 */", true),
            ("Query", "use `my.shop`; TRUNCATE other.t", false),
            ("Query", "use `my.shop`; ANALYZE TABLE t", false),
            ("Query", "use `other`; RENAME TABLE t TO `my.shop`.t", true),
            ("Query", "DROP DATABASE `my.shop`", true),
            ("Query", "XA COMMIT X'61',X'',1", true),
            ("Query", "DELETE FROM t", true),
            ("Query", "what is this", true),
            ("Rotate", "mysql-bin.000002;pos=4", false),
        ] {
            assert_eq!(
                written(event_type, info, Flavor::MySql, &Shop).is_some(),
                is_write,
                "{info}"
            );
        }
    }

    /// The indexes of the events that are writes.
    fn writes(mut scan: Scan, events: &[(&str, &str)]) -> Vec<usize> {
        (0..events.len())
            .filter(|idx| scan.next(events[*idx].0, events[*idx].1, Flavor::MySql, &Shop).is_some())
            .collect()
    }

    #[test]
    fn the_reverse_task_is_no_writer_after_the_commit_point() {
        let begin = ("Gtid", "");
        let rows = ("Table_map", "table_id: 3 (my.shop.t)");
        let drop = ("Query", "use `my.shop`; DROP TABLE `t` /* generated by server */");
        let events = [
            begin,
            ("Table_map", "table_id: 1 (meta.dm_progress)"),
            rows,
            begin,
            rows,
            drop,
            ("Table_map", "table_id: 2 (meta.dm_ddl_intent)"),
            begin,
            drop,
            drop,
            ("Query", "use `my.shop`; /* dm:1f */ TRUNCATE t"),
            ("Query", "use `my.shop`; TRUNCATE t"),
        ];

        assert_eq!(writes(Scan::after_commit(), &events), [4, 5, 9, 11]);
        assert_eq!(writes(Scan::default(), &events), [2, 4, 5, 8, 9, 10, 11]);
    }

    #[test]
    fn a_repair_notices_rows_of_others_but_neither_ddl_nor_its_own() {
        let begin = ("Gtid", "");
        let rows = ("Table_map", "table_id: 3 (my.shop.t)");
        let fence = ("Table_map", "table_id: 1 (meta.dm_repair_fence)");
        let myisam = ("Table_map", "(my.shop.m)");
        let drop = ("Query", "use `my.shop`; DROP TABLE `t`");
        let events = [begin, myisam, drop, begin, fence, begin, myisam, begin, rows];
        assert_eq!(
            writes(Scan::for_repair([TableName::new("my.shop", "m")].into()), &events),
            [1, 8]
        );
    }

    #[test]
    fn only_ddl_that_removes_data_is_a_write_after_the_commit_point() {
        let events = [
            "ALTER TABLE `my.shop`.t ENGINE=InnoDB",
            "ALTER TABLE `my.shop`.t ADD c INT, ADD INDEX (c)",
            "CREATE TABLE `my.shop`.u (n INT)",
            "ALTER TABLE `my.shop`.t ENGINE=InnoDB, DROP c",
            "ALTER TABLE `my.shop`.t TRUNCATE PARTITION p0",
            "CREATE OR REPLACE TABLE `my.shop`.t (n INT)",
        ]
        .map(|sql| ("Query", sql));
        assert_eq!(writes(Scan::after_commit(), &events), [3, 4, 5]);
        assert_eq!(writes(Scan::default(), &events), [0, 1, 2, 3, 4, 5]);
    }

    #[test]
    fn making_room_for_a_new_copy_is_no_write_after_a_rollback() {
        let events = [
            ("Query", "DROP TABLE `my.shop`.t, `my.shop`.u /* generated by server */"),
            ("Query", "use `my.shop`; TRUNCATE t"),
            ("Query", "DROP DATABASE `my.shop`"),
            ("Query", "ALTER TABLE `my.shop`.t DROP c"),
            ("Table_map", "table_id: 3 (my.shop.t)"),
        ];
        assert_eq!(writes(Scan::after_rollback(), &events), [3, 4]);
        assert_eq!(writes(Scan::after_commit(), &events), [0, 1, 2, 3, 4]);
    }

    #[test]
    fn an_xa_commit_is_a_write_if_its_changes_precede_the_scan() {
        let commit = ("Query", "XA COMMIT X'61',X'',1");
        assert_eq!(
            writes(Scan::default(), &[commit, ("Query", "XA END X'61',X'',1"), commit]),
            [0]
        );
    }
}
