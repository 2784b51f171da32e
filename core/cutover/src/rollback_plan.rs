//! The task file that replicates from the target back to the source after a cutover.
//!
//! This *reverse task* keeps the former source current, so that the application can move back. Its routes invert the
//! original task's renaming of tables.

use std::collections::BTreeSet;

use dm_model::{Location, TableName};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// The first line of every reverse task's file.
pub const HEADER: &str = "# A reverse task, written by dmctl cutover.";

/// The name of the task for the other direction. Reversing twice gives the first name again.
pub fn reverse_name(task: &str) -> String {
    task.strip_suffix("-back").map_or_else(|| format!("{task}-back"), str::to_owned)
}

/// The id of the source that the cutover of `task` creates for the reverse task.
pub fn reverse_source_id(task: &str) -> String {
    format!("cutover-{}", hex::encode(&Sha256::digest(task.as_bytes())[..6]))
}

/// No `Debug`: it may contain a password.
pub struct RollbackPlan<'a> {
    pub task: &'a str,
    /// The former source, as `target-database`.
    pub database: Value,
    pub source_id: &'a str,
    /// The end of the target's binlog before the application's first write.
    pub start: &'a Location,
    /// Each target table with its only source table.
    pub tables: Vec<(&'a TableName, &'a TableName)>,
    /// Tables in the same schemas of the target that the task did not migrate.
    pub foreign_tables: &'a [TableName],
}

impl RollbackPlan<'_> {
    /// Values are written as JSON, which is YAML, too.
    pub fn task_file(&self) -> String {
        let Self { task, start, database, .. } = self;
        let schemas: BTreeSet<&str> = self.tables.iter().map(|(target, _)| target.schema.as_str()).collect();
        let ignored: Vec<Value> =
            self.foreign_tables.iter().map(|table| json!({"db-name": table.schema, "tbl-name": table.table})).collect();
        let routes = self.routes(&schemas);
        let names: Vec<String> = (1..=routes.len()).map(|number| format!("back-{number}")).collect();
        let gtid = start.gtid.as_ref().map(ToString::to_string).unwrap_or_default();
        let meta =
            json!({"binlog-name": start.position.file, "binlog-pos": start.position.offset, "binlog-gtid": gtid});
        let mut lines = vec![
            HEADER.to_owned(),
            format!("name: {}", json!(reverse_name(task))),
            "task-mode: incremental".to_owned(),
            format!("target-database: {database}"),
            "mysql-instances:".to_owned(),
            format!("  - source-id: {}", json!(self.source_id)),
            format!("    meta: {meta}"),
            "    block-allow-list: back".to_owned(),
            format!("    route-rules: {}", json!(names)),
            "    validator-config-name: back".to_owned(),
            "validators: {back: {mode: full}}".to_owned(),
            "block-allow-list:".to_owned(),
            format!("  back: {}", json!({"do-dbs": schemas, "ignore-tables": ignored})),
            "routes:".to_owned(),
        ];
        lines.extend(names.iter().zip(&routes).map(|(name, route)| format!("  {name}: {route}")));
        lines.join("\n")
    }

    /// A schema goes where its first table came from, and so do new tables. Other tables get routes of their own.
    fn routes(&self, schemas: &BTreeSet<&str>) -> Vec<Value> {
        let mut routes = Vec::new();
        for schema in schemas {
            let tables: Vec<_> = self.tables.iter().filter(|(target, _)| target.schema == *schema).collect();
            let Some((_, first)) = tables.first() else { continue };
            routes.push(json!({"schema-pattern": schema, "target-schema": first.schema}));
            for (target, source) in tables {
                if source.schema != first.schema || source.table != target.table {
                    routes.push(json!({
                        "schema-pattern": schema, "table-pattern": target.table,
                        "target-schema": source.schema, "target-table": source.table,
                    }));
                }
            }
        }
        routes
    }
}
