//! Warns about a copy that keeps one read view for a long time, instead of running in rounds (ADR 84).

use std::collections::BTreeMap;

use dm_config::{SubtaskConfig, db::foreign_key_checks, task::TaskMode};
use dm_copy_order::{CopyOrder, ForeignKeys, OneView};
use dm_model::TableName;
use dm_mysql::{Connector, Purpose, Result, schema};

use crate::{gather::GatheredSource, verdict::Finding};

pub(super) const NAME: &str = "long read views";
/// Less is copied within a few minutes.
const LARGE_BYTES: u64 = 1 << 30;
const COST: &str = "The source's undo log grows until then";

/// A table that the task copies.
pub(super) struct CopiedTable {
    name: TableName,
    /// The source's estimate.
    pub(super) n_bytes: u64,
    pub(super) one_view: Option<OneView>,
}

pub(super) async fn check(subtask: &SubtaskConfig, source: &GatheredSource) -> Result<Vec<Finding>> {
    Ok(findings(subtask.mode, &copied_tables(subtask, source).await?))
}

pub(super) async fn copied_tables(subtask: &SubtaskConfig, source: &GatheredSource) -> Result<Vec<CopiedTable>> {
    let mut conn = Connector::new(&subtask.from, Purpose::Check).connect().await?;
    let sizes =
        BTreeMap::from_iter(schema::tables(&mut conn, None).await?.into_iter().map(|it| (it.name, it.data_bytes)));
    let _closed = conn.disconnect().await;
    let keys = match foreign_key_checks(&subtask.target.session) {
        Some(_) => ForeignKeys::Checked,
        None if source.facts.logs_cascades => ForeignKeys::Ignored,
        None => ForeignKeys::Replayed,
    };
    let order =
        CopyOrder::new(source.tables.iter().filter_map(|it| Some((&it.name, it.table_def.as_ref().ok()?))), keys);
    let copied = |name: &TableName| {
        Some(CopiedTable { name: name.clone(), n_bytes: *sizes.get(name)?, one_view: order.one_view(name) })
    };
    Ok(source.tables.iter().filter_map(|it| copied(&it.name)).collect())
}

fn findings(mode: TaskMode, tables: &[CopiedTable]) -> Vec<Finding> {
    if !mode.has_sync() {
        let n_bytes = tables.iter().map(|it| it.n_bytes).fold(0, u64::saturating_add);
        let text =
            format!("without replication, one read view stays open until all {} GiB are copied. {COST}", n_bytes >> 30);
        let fix = "If the source is being written, use `task-mode: all`, which copies in rounds, or a `read-replica`.";
        return Vec::from_iter((n_bytes >= LARGE_BYTES).then(|| Finding::warn(text).with_instruction(fix)));
    }
    let finding = |CopiedTable { name, n_bytes, one_view }: &CopiedTable| {
        let (reason, n_gib) = ((*one_view)?, n_bytes >> 30);
        let fix = match reason {
            OneView::NoKey => "Add a primary key",
            OneView::KeyType => "Give it a primary key of integer, date or VARCHAR columns that are not generated",
            OneView::Cycle => "Remove the cascade from a key of the cycle, and leave `foreign_key_checks` off",
            OneView::CascadingKey => "Change that action to RESTRICT",
        };
        let text = format!("{name} ({n_gib} GiB) keeps one read view until it is copied, because {reason}. {COST}");
        Some(Finding::warn(text).with_instruction(format!("{fix}. A `read-replica` spares the primary.")))
    };
    tables.iter().filter(|it| it.n_bytes >= LARGE_BYTES).filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_amount_in_one_view_is_reported() {
        let table = |name, n_mib: u64, one_view| CopiedTable {
            name: TableName::new("s", name),
            n_bytes: n_mib << 20,
            one_view,
        };
        let tables = [
            table("small", 900, Some(OneView::NoKey)),
            table("keyed", 9_000, None),
            table("log", 2_048, Some(OneView::NoKey)),
        ];
        for (mode, n_tables, expected) in [
            (TaskMode::All, 2, None),
            (TaskMode::All, 3, Some("`s`.`log` (2 GiB)")),
            (TaskMode::Full, 1, None),
            (TaskMode::Full, 3, Some("all 11 GiB")),
        ] {
            let found = findings(mode, &tables[..n_tables]);
            assert_eq!(found.len(), usize::from(expected.is_some()));
            assert!(expected.is_none_or(|text| format!("{found:?}").contains(text)), "{found:?}");
        }
    }
}
