//! Chooses the workaround for a duplicate key error by what was refused, and by who writes to the
//! target table.

use dm_row::mapping::Mapping;

use super::Shared;

/// For a DDL, such as ADD UNIQUE.
pub(super) const IN_DDL: &str = "Rows of the target table are duplicates under the key that \
                                 the cause names. Find them with GROUP BY on its columns, \
                                 fix those that differ from the source, and run `resume-task`. If \
                                 none differs, use `binlog replace` with a key that is not unique.";

const BETWEEN_SHARDS: &str = "The target has a row with this key, which may be another \
                              shard's and must stay: drop the key in the target, or extend \
                              it by a column in which the rows differ, then `resume-task`. \
                              Delete the row only if no source has it. For a new task, \
                              `dmctl migrate --shard-column shard` adds such a column. If \
                              all shards have the same rows, repeat `dmctl migrate` with the \
                              table in `--reference-tables`.";

const WITHIN_SHARD: &str = "The target has a row of this shard with this key, \
                            perhaps from a dropped table of the same name. \
                            Replace the shard's rows with `table copy`.";

const EARLY_START: &str = " If the task began before changes that the target already has, \
                           set `safe-mode-duration` in `syncers`.";

/// For a row. `general` is the workaround of the server's error number.
pub(super) fn of_row(mapping: &Mapping, general: &str, shared: &Shared) -> String {
    let Some(ownership) = shared.ownership.upgrade() else {
        return mapping.with_collation_hint(general);
    };

    // Tables can be merged without `shard-mode`. The general workaround is safe for those that this
    // misses.
    let may_be_merged = mapping.is_shard()
        || ownership.others.name_table(mapping.target())
        || ownership.rules.router.names_table(mapping.target(), &ownership.rules.block_allow);
    let advice = match ownership.rules.router.shard_column(mapping.source()) {
        Some(_) => WITHIN_SHARD,
        None if may_be_merged => BETWEEN_SHARDS,
        None => general,
    };

    let start_hint = if ownership.config.mode.has_load() { "" } else { EARLY_START };
    mapping.with_collation_hint(advice) + start_hint
}
