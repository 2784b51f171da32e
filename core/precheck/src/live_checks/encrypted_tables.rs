//! Refuses to write the rows of an encrypted table into a target table that is not encrypted.
//!
//! The translation decides about a table that DM creates from the same definition. This check is
//! about tables that exist, and about merged tables, which any shard may create. A task that has
//! begun only gets a warning, because it must be able to resume.

use std::collections::{BTreeMap, BTreeSet};

use dm_config::SubtaskConfig;
use dm_model::{Product, TableName};
use dm_translate::encryption::{is_encrypted, option_for};

use super::Findings;
use crate::{CheckState, Finding, gather, gather::GatheredServers};

pub(super) const NAME: &str = "encrypted tables check";

pub(super) async fn find(subtasks: &[SubtaskConfig], seen: &[GatheredServers]) -> Findings {
    // The target tables that get rows of encrypted tables, each with a subtask that sends them; and
    // those that are, or may become, unencrypted.
    let mut sensitive: BTreeMap<&TableName, &SubtaskConfig> = BTreeMap::new();
    let mut plain = BTreeSet::new();
    let mut product = Product::TiDb;

    for (subtask, both) in subtasks.iter().zip(seen) {
        let (Ok(source), Ok(target)) = (&both.source, &both.target) else { continue };
        product = target.capabilities.product;

        for table in &source.tables {
            let (Ok(name), Ok(definition)) = (&table.target, &table.table_def) else { continue };
            let is_secret = is_encrypted(&source.capabilities, &table.name, definition);
            if is_secret {
                sensitive.insert(name, subtask);
            }

            let will_be_encrypted = match target.tables.get(name) {
                Some(existing) => existing
                    .as_ref()
                    .is_ok_and(|existing| is_encrypted(&target.capabilities, name, existing)),
                None => is_secret || target.capabilities.encryption.is_default_in(&name.schema),
            };
            if !will_be_encrypted {
                plain.insert(name);
            }
        }
    }

    sensitive.retain(|name, _| plain.contains(name));
    let mut severity = CheckState::Warn;
    for subtask in subtasks {
        let sends = sensitive.values().any(|sender| sender.id == subtask.id);
        if sends && !gather::has_run(subtask).await? {
            severity = CheckState::Fail;
        }
    }

    let names: Vec<String> = sensitive.keys().map(ToString::to_string).collect();
    let encrypt = option_for(product)
        .map(|option| format!("Create or alter these tables with {option}. "))
        .unwrap_or_default();
    let finding = Finding::new(
        severity,
        format!(
            "these tables get rows of encrypted tables, but are not encrypted: {}",
            names.join(", ")
        ),
    )
    .with_instruction(format!(
        "{encrypt}To accept that, add `accept-unencrypted-tables: true` to `target-database`, or \
         `?accept-unencrypted-tables=true` to the target's URL."
    ));

    Ok(if names.is_empty() { Vec::new() } else { vec![finding] })
}
