//! The objects of a server that are not tables.

use dm_model::TableName;

use super::Inspector;
use crate::Result;

impl Inspector {
    /// The views, sequences, triggers, routines and events that the user may see, each with its kind in lower case.
    pub async fn objects(&mut self) -> Result<Vec<(String, TableName)>> {
        let tables = self.table_names().await?.into_iter().filter(|entry| !entry.is_table());
        let mut objects: Vec<_> = tables.map(|entry| (entry.kind.to_lowercase(), entry.name)).collect();
        for sql in [
            "SELECT 'trigger', trigger_schema, trigger_name FROM information_schema.triggers",
            "SELECT routine_type, routine_schema, routine_name FROM information_schema.routines",
            "SELECT 'event', event_schema, event_name FROM information_schema.events",
        ] {
            let rows: Vec<(String, String, String)> = self.query(sql).await?;
            objects.extend(
                rows.into_iter().map(|(kind, schema, name)| (kind.to_lowercase(), TableName::new(schema, name))),
            );
        }
        Ok(objects)
    }
}
