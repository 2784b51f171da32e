//! The objects of a server that are not tables.

use dm_model::TableName;

use super::{Inspector, limited};
use crate::{Result, SelectedSchemas, catalog::schema::TableEntry};

/// The query for each kind of stored program, and the column by which the server looks up a schema.
const PROGRAMS: [(&str, &str); 3] = [
    (
        "SELECT 'trigger', trigger_schema, trigger_name FROM information_schema.triggers",
        "event_object_schema",
    ),
    (
        "SELECT routine_type, routine_schema, routine_name FROM information_schema.routines",
        "routine_schema",
    ),
    ("SELECT 'event', event_schema, event_name FROM information_schema.events", "event_schema"),
];

impl Inspector {
    /// The views, sequences, triggers, routines and events that the user may see, each with its
    /// kind in lower case.
    pub async fn objects(&mut self) -> Result<Vec<(String, TableName)>> {
        let entries = self.table_names().await?;
        let queries = Vec::from(PROGRAMS.map(|(sql, _)| sql.to_owned()));
        self.collect_objects(entries, queries).await
    }

    /// As [`Self::objects`], for at least these schemas.
    ///
    /// # Errors
    /// A query fails or times out.
    pub async fn objects_of(
        &mut self,
        schemas: &SelectedSchemas,
    ) -> Result<Vec<(String, TableName)>> {
        let entries = limited(schemas.table_names(&mut self.conn)).await?;
        let mut queries = Vec::new();
        for (sql, column) in PROGRAMS {
            queries.extend(
                schemas
                    .conditions(column)
                    .iter()
                    .map(|condition| format!("{sql} WHERE {condition}")),
            );
        }

        self.collect_objects(entries, queries).await
    }

    async fn collect_objects(
        &mut self,
        mut entries: Vec<TableEntry>,
        queries: Vec<String>,
    ) -> Result<Vec<(String, TableName)>> {
        entries.retain(|entry| !entry.is_table());
        let mut objects: Vec<_> =
            entries.into_iter().map(|entry| (entry.kind.to_lowercase(), entry.name)).collect();
        for sql in queries {
            let rows: Vec<(String, String, String)> = self.query(&sql).await?;
            objects.extend(
                rows.into_iter().map(|(kind, schema, name)| {
                    (kind.to_lowercase(), TableName::new(schema, name))
                }),
            );
        }

        Ok(objects)
    }
}
