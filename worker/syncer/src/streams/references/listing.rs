//! Lists the tables of one source that are routed to reference tables.
//!
//! Each is the origin, or a reference copy.

use dm_config::SubtaskConfig;
use dm_copies::Located;
use dm_model::TableName;
use dm_mysql::{Result, inspector::Inspector};
use dm_rules::reference::Role;

/// A shard's copy of a reference table, or its origin.
pub(super) struct Listed {
    pub(super) source: String,
    pub(super) table: Located,
    pub(super) target: TableName,
    pub(super) role: Role,
}

impl Listed {
    pub(super) fn label(&self) -> String {
        format!("{} of source {}", self.table.name, self.source)
    }
}

/// The result is sorted by name. It lacks excluded tables, and those of online schema changes.
pub(super) async fn list(
    config: &SubtaskConfig,
    servers: &mut [Inspector],
    server_idx: usize,
) -> Result<Vec<Listed>> {
    const COMPILES: &str = "invariant: the rules of a resolved subtask compile";

    let rules = config.rules().expect(COMPILES);
    let entries = servers[server_idx].table_names().await?;
    let names = entries.into_iter().filter(|entry| entry.is_table()).map(|entry| entry.name);
    // Without `reference-tables`, the configuration selects the copies too, and not only origins.
    let unlisted = SubtaskConfig { reference_tables: Vec::new(), ..config.clone() };

    let listed = unlisted.taken_in(names).expect(COMPILES).into_iter().filter_map(|name| {
        let role = rules.router.reference_role(&name)?;
        let source = config.id.source.to_string();
        let target = rules.router.route_table(&name, &source).ok()?.table;
        let projection = rules.ignored_columns.of(&name);

        Some(Listed { source, table: Located { server_idx, name, projection }, target, role })
    });

    Ok(listed.collect())
}
