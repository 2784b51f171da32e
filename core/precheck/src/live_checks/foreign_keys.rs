//! Since MySQL 8.4, a foreign key must reference a whole unique key (error 6125). DM's sessions
//! turn that restriction off. This check fails if they cannot, and the source has another key. See
//! the MySQL manual, "FOREIGN KEY Constraints".

use std::collections::BTreeMap;

use dm_config::SubtaskConfig;
use dm_ddl::table::{ForeignKey, IndexKind, IndexOn, Table};
use dm_model::{TableName, human::short_list};
use dm_mysql::{Connector, Purpose, Result, inquiry, session_setup::RESTRICT_FOREIGN_KEYS};

use crate::{Finding, gather::GatheredServers};

pub(super) async fn find(subtask: &SubtaskConfig, seen: &GatheredServers) -> Result<Vec<Finding>> {
    let (Ok(source), Ok(target)) = (&seen.source, &seen.target) else { return Ok(Vec::new()) };
    let definitions: BTreeMap<_, _> = source
        .tables
        .iter()
        .filter_map(|table| Some((&table.name, table.table_def.as_ref().ok()?)))
        .collect();

    let mut children = Vec::new();
    for table in &source.tables {
        let (Ok(routed), Ok(definition)) = (&table.target, &table.table_def) else { continue };
        let is_refused = |key: &ForeignKey| {
            let database = key.parent_schema.as_ref().unwrap_or(&table.name.schema);
            let parent = TableName::new(database.as_str(), key.parent_table.as_str());
            definitions.get(&parent).is_some_and(|parent| !references_unique_key(key, parent))
        };

        if !target.tables.contains_key(routed) && definition.foreign_keys.iter().any(is_refused) {
            children.push(&table.name);
        }
    }

    if children.is_empty() {
        return Ok(Vec::new());
    }

    let mut conn = Connector::new(&subtask.target, Purpose::TargetWrite).connect().await?;
    let is_restricted = inquiry::is_on_in_session(&mut conn, RESTRICT_FOREIGN_KEYS).await?;
    let _closed = conn.disconnect().await;
    if !is_restricted {
        return Ok(Vec::new());
    }

    let finding = Finding::fail(format!(
        "the target refuses the foreign keys of {}, which reference a non-unique or partial key",
        short_list(&children)
    ));

    Ok(vec![if subtask.target.session.contains_key(RESTRICT_FOREIGN_KEYS) {
        finding.with_instruction(format!(
            "Remove `{RESTRICT_FOREIGN_KEYS}` from `target-database.session`."
        ))
    } else {
        finding
            .with_instruction(format!(
                "On the target, run: SET PERSIST {RESTRICT_FOREIGN_KEYS} = OFF;"
            ))
            .on_provider(target.facts.provider, |provider| {
                provider.set(RESTRICT_FOREIGN_KEYS, "OFF")
            })
    }])
}

fn references_unique_key(key: &ForeignKey, parent: &Table) -> bool {
    parent.indexes.iter().any(|index| {
        matches!(index.kind, IndexKind::Primary | IndexKind::Unique)
            && index.parts.len() == key.parent_columns.len()
            && index.parts.iter().zip(&key.parent_columns).all(|(part, column)| {
                matches!(&part.on, IndexOn::Column(name) if name.eq_ignore_ascii_case(column))
            })
    })
}
