//! Finds writes to a task's tables among the lines of SHOW BINLOG EVENTS.
//!
//! Heartbeats and other applications may keep writing to other tables of the source. An event whose tables cannot be
//! determined counts as a write. Statements are never quoted, because they may contain row values.
//!
//! `dmctl cutover` uses this to verify that the application has stopped writing to the source.

use dm_ddl::{ParseContext, StatementKind, Treatment};
use dm_model::{Flavor, TableName};

/// What a task migrates.
pub trait Scope {
    fn has_schema(&self, schema: &str) -> bool;
    fn has_table(&self, table: &TableName) -> bool;
    /// Replication itself stops at a change of its tables that was logged as a statement.
    fn is_replicated(&self) -> bool;
}

/// What the event changes in the scope, for a message. `None`: nothing.
pub fn written(event_type: &str, info: &str, flavor: Flavor, scope: &impl Scope) -> Option<String> {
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
    let mut tables = name.match_indices('.').map(|(at, _)| TableName::new(&name[..at], &name[at + 1..]));
    tables.find(|table| scope.has_table(table)).map(|table| format!("rows of {table}"))
}

fn statement(info: &str, flavor: Flavor, scope: &impl Scope) -> Option<String> {
    let (schema, sql) = info.strip_prefix("use `").and_then(|rest| rest.split_once("`; ")).unwrap_or(("", info));
    let context = ParseContext { flavor, tidb_comments: false, ..ParseContext::default() };
    let Ok(pieces) = dm_ddl::pieces(sql, &context, &schema.replace("``", "`")) else {
        return Some("a statement that cannot be parsed".to_owned());
    };
    pieces.iter().find_map(|piece| match (piece.kind().treatment(), piece.database()) {
        (Treatment::Ddl, Some(schema)) => scope.has_schema(schema).then(|| format!("a DDL on schema `{schema}`")),
        (Treatment::Ddl, None) => {
            piece.tables().find(|(_, table)| scope.has_table(table)).map(|(_, table)| format!("a DDL on {table}"))
        }
        (Treatment::Dml, _) => (!scope.is_replicated()).then(|| "a change in statement format".to_owned()),
        (Treatment::Transaction, _) => (piece.kind() == StatementKind::XaCommit).then(|| "an XA COMMIT".to_owned()),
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
            assert_eq!(written(event_type, info, Flavor::MySql, &Shop).is_some(), is_write, "{info}");
        }
    }
}
