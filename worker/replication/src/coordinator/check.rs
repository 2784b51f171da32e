//! Schedules the comparison of a table with its source, and acts on the result
//! (internals/table-copy.md, "New numbers").
//!
//! A DDL such as `ALTER TABLE t ADD id INT AUTO_INCREMENT PRIMARY KEY` may number existing rows
//! differently in the target. A table that differs is repaired by a new copy, or suspended for an
//! operator. Only the need for a check is persisted, so a new owner of the subtask compares again.
//!
//! A merged child table is also compared if a cascade into it was skipped
//! (internals/shard-merge.md).
//!
//! A table is compared only while the main stream applies it.

use std::{collections::BTreeSet, time::Duration};

use dm_fence::{SequenceNumber, StreamId};
use dm_merge::wait::Wait;
use dm_model::{
    ExponentialBackoff, Location, TableName, UnixMillis,
    error::{Report, Retry},
};
use dm_rules::reachability::Reachability;

use super::Coordinator;
use crate::{
    name_case::Spelling,
    table_check::TablesToCheck,
    table_copy::{Error, unrepaired},
    table_stream::{AutoCopy, TableState},
    tables::fk_group::is_unmarked,
};

const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(1), Duration::from_secs(60));
const POSTPONEMENT: Duration = Duration::from_secs(1);

/// The caller's next action for table checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckStep {
    Compare(Comparison),
    /// Remove the table from `dm_table_check`, and call [`Coordinator::end_check`].
    End(TableName, SequenceNumber),
    /// Suspend the table with this state: for a repair, or for an operator.
    Suspend(TableName, TableState),
    /// Too many rows of this shard differ for a repair, so it is copied automatically.
    CopyShard(TableName),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Comparison {
    pub table: TableName,
    /// Whether it is a shard, which is repaired row by row instead of from a snapshot.
    pub is_merged: bool,
    /// Whether cascades reach it, so that it may also have missing or extra rows.
    pub is_child: bool,
    version: Version,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckResult {
    Equal,
    Different,
    /// A shard was repaired as far as possible, and validation reports the rest.
    Reported,
    NotInSource,
    /// The table was not compared, because it waits for a sweep.
    Postponed(Wait),
    Failed(Report),
}

/// The source's last answer about the end of its binlog.
#[derive(Debug, Clone, Copy)]
pub struct SourceAnswer<'a> {
    pub end: &'a Location,
    pub at: Option<UnixMillis>,
}

/// The DDL that caused the check, and the table's latest DDL. A result is valid only for the
/// version that was compared.
type Version = (SequenceNumber, Option<SequenceNumber>);

#[derive(Debug)]
pub(super) struct Check {
    /// The transaction that caused the check: a DDL, or one whose cascade was skipped.
    ddl: SequenceNumber,
    since: Option<UnixMillis>,
    /// The result of the last comparison, and the version that it compared.
    last: Option<(Version, CheckResult)>,
    phase: Phase,
    backoff: ExponentialBackoff,
}

/// Where a check stands. Before each step, the main stream must reach the binlog end as read
/// after the previous step, because a DDL in that range may explain the result.
#[derive(Debug)]
enum Phase {
    /// Start and end of a backoff. Setting the clock back before the start ends it.
    Pause(UnixMillis, UnixMillis),
    /// Waits for a `SourceAnswer` with a timestamp other than this one.
    Answer(Option<UnixMillis>),
    /// Waits until the main stream has passed this end of the binlog.
    Main(Location),
}

impl Check {
    fn new(ddl: SequenceNumber) -> Self {
        Self { ddl, since: None, last: None, phase: Phase::Answer(None), backoff: BACKOFF }
    }

    /// Advances `phase` by at most one state, and returns whether the check's next step may run.
    fn is_due(
        &mut self,
        has_main_passed: impl Fn(&Location) -> bool,
        source: SourceAnswer<'_>,
        now: UnixMillis,
    ) -> bool {
        match self.phase {
            Phase::Pause(from, to) if !(from..to).contains(&now) => {
                self.phase = Phase::Answer(source.at)
            }
            Phase::Answer(old) if old != source.at => self.phase = Phase::Main(source.end.clone()),
            Phase::Pause(..) | Phase::Answer(_) | Phase::Main(_) => {}
        }
        matches!(&self.phase, Phase::Main(end) if has_main_passed(end))
    }
}

impl Coordinator {
    /// Registers rows of `dm_table_check`.
    pub fn add_checks(&mut self, tables: impl IntoIterator<Item = (TableName, SequenceNumber)>) {
        for (table, ddl) in tables {
            if self.checks.get(&table).is_none_or(|known| known.ddl != ddl) {
                self.checks.insert(table, Check::new(ddl));
            }
        }
    }

    /// Registers the rows of `dm_table_check` that skipped cascades have written. Such a row
    /// invalidates an earlier result. It keeps the check's current phase, because frequent cascades
    /// would otherwise delay the comparison for ever.
    pub fn add_cascade_checks(&mut self, tables: TablesToCheck) {
        for (table, transaction) in tables {
            self.checks.entry(table).or_insert_with(|| Check::new(transaction)).ddl = transaction;
        }
    }

    /// The unmarked children that may miss cascades because `copied` are copied without the rest of
    /// their foreign-key group.
    pub fn checks_after_copy(&self, copied: &[TableName]) -> TablesToCheck {
        let merged = self.merged_targets();
        let affected = self.existing().filter(|(table, _)| {
            let ancestors = self.ancestors(table);
            !ancestors.is_empty()
                && copied.iter().any(|copied| copied == *table || ancestors.contains(copied))
                && is_unmarked(&self.config, table, &merged)
        });

        affected.map(|(table, _)| (table.clone(), SequenceNumber(0))).collect()
    }

    /// The tables from which replayed cascades reach this one.
    pub fn ancestors(&self, table: &TableName) -> BTreeSet<TableName> {
        let mut ancestors = BTreeSet::new();
        let mut next: Vec<_> = self.config.cascades.then(|| table.clone()).into_iter().collect();

        while let Some(child) = next.pop() {
            let table_def = self.table_defs.get(&child).and_then(|row| row.table_def.as_deref());
            let keys = table_def.into_iter().flat_map(|table_def| &table_def.foreign_keys);
            for key in keys.filter(|key| key.changes_rows()) {
                let parent = Spelling::new(&self.config).of_table(&key.parent(&child));
                next.extend(ancestors.insert(parent.clone()).then_some(parent));
            }
        }

        ancestors
    }

    pub fn tables_to_check(&self) -> TablesToCheck {
        self.checks.iter().map(|(table, check)| (table.clone(), check.ddl)).collect()
    }

    /// The tables of the main stream that wait for their check: since when, and the result of the
    /// last comparison.
    pub fn open_checks(
        &self,
    ) -> impl Iterator<Item = (&TableName, Option<UnixMillis>, Option<&CheckResult>)> {
        let open = self.checks.iter().filter(|(table, _)| !self.is_detached(table));
        open.map(|(table, check)| (table, check.since, check.last.as_ref().map(|last| &last.1)))
    }

    /// Records that the table's row in `dm_table_check` with the sequence number `ddl` was deleted.
    /// A check that was registered for another number meanwhile stays.
    pub fn end_check(&mut self, table: &TableName, ddl: SequenceNumber) {
        if self.checks.get(table).is_some_and(|check| check.ddl == ddl) {
            self.checks.remove(table);
        }
    }

    /// The next action for pending checks. `running`: the comparison in progress, if any.
    pub fn check_step(
        &mut self,
        has_main_passed: impl Fn(&Location) -> bool,
        source: SourceAnswer<'_>,
        running: Option<&Comparison>,
        now: UnixMillis,
    ) -> Option<CheckStep> {
        for table in self.tables_to_check().into_keys() {
            let target = self.target_of(&table);
            let version = version_of(self, &table)?;
            let is_in_main = self.stream_of(&table) == Some(StreamId::MAIN);

            // If the table cannot be repaired, an operator decides; `table resume` accepts the
            // target's values.
            let state = self.rows.get(&table).map(|row| &row.reason.state);
            let is_refused = matches!(
                state,
                Some(TableState::Refused(error)) if error.code == Error::NO_REPAIR
            );
            let check = self.checks.get_mut(&table)?;
            check.since.get_or_insert(now);

            let target = match target {
                Some(target) if !is_refused => target,
                Some(_) | None => return Some(CheckStep::End(table, check.ddl)),
            };

            // Start over if the table is detached, or a DDL has changed it since the comparison.
            if !is_in_main || check.last.as_ref().is_some_and(|(compared, _)| *compared != version)
            {
                *check = Check { since: check.since, ..Check::new(check.ddl) };
            }

            if !is_in_main
                || running.is_some_and(|it| it.table == table)
                || !check.is_due(&has_main_passed, source, now)
            {
                continue;
            }

            match check.last.as_ref().map(|(_, result)| result) {
                Some(CheckResult::Equal | CheckResult::Reported | CheckResult::NotInSource) => {
                    return Some(CheckStep::End(table, check.ddl));
                }
                Some(CheckResult::Different) if self.config.is_reverse => {
                    let why = "it differs from its source, and its rows in the former primary may \
                               be the only copy of a late write";
                    let state = unrepaired(&table, why);
                    return Some(CheckStep::Suspend(table, state));
                }
                Some(CheckResult::Different) => {
                    // A shard is copied automatically, unless cascades reach it: such a child is
                    // compared after each copy, so it could be copied for ever.
                    if self.config.merges.is_reconciled
                        && self.merged_targets().contains(&target)
                        && AutoCopy::obstacle_in_task(&self.config, &table).is_none()
                        && self.ancestors(&table).is_empty()
                    {
                        return Some(CheckStep::CopyShard(table));
                    }

                    // Only a table with its own target and no foreign-key ties is copied
                    // automatically. `unrepaired` suspends the others for an operator.
                    let state = match self.fk_group(std::slice::from_ref(&table)).len() {
                        _ if self.merged_targets().contains(&target) => unrepaired(
                            &table,
                            "too many rows differ, and other tables share its target",
                        ),
                        0 | 1 => TableState::Copy {
                            can_resume: true,
                            is_added: false,
                            is_repair: true,
                            is_ordered: false,
                        },
                        _ => unrepaired(
                            &table,
                            "it differs from its source, and foreign keys connect it with \
                             other tables",
                        ),
                    };

                    return Some(CheckStep::Suspend(table, state));
                }
                Some(CheckResult::Failed(error)) if error.retry == Retry::Never => {
                    let state = unrepaired(
                        &table,
                        format!("it cannot be compared with its source: {error}"),
                    );
                    return Some(CheckStep::Suspend(table, state));
                }
                _ if running.is_none() => {
                    // Ancestors are compared first, because a repair deletes a child row only if
                    // its parent is gone from the target. Tables in a cycle of foreign keys do not
                    // wait for each other.
                    let ancestors = self.ancestors(&table);
                    if ancestors.iter().any(|ancestor| {
                        self.checks.contains_key(ancestor)
                            && !self.ancestors(ancestor).contains(&table)
                    }) {
                        continue;
                    }

                    let is_child = !ancestors.is_empty();
                    let is_merged = self.merged_targets().contains(&target)
                        || (is_child
                            && self.config.merges.others.reachability_of(&target)
                                != Reachability::None);
                    return Some(CheckStep::Compare(Comparison {
                        table,
                        is_merged,
                        is_child,
                        version,
                    }));
                }
                _ => {}
            }
        }

        None
    }

    /// Records a result. `check_step` acts on it once the main stream has caught up with the source
    /// again.
    pub fn compared(&mut self, comparison: &Comparison, result: CheckResult, now: UnixMillis) {
        let Some(check) = self.checks.get_mut(&comparison.table) else { return };
        let pause = match result {
            CheckResult::Failed(_) => check.backoff.after_failure(),
            CheckResult::Postponed(_) => POSTPONEMENT,
            CheckResult::Equal
            | CheckResult::Different
            | CheckResult::Reported
            | CheckResult::NotInSource => Duration::ZERO,
        };
        let pause_ms = i64::try_from(pause.as_millis()).unwrap_or_default();
        check.phase = Phase::Pause(now, UnixMillis(now.0.saturating_add(pause_ms)));
        check.last = Some((comparison.version, result));
    }
}

fn version_of(core: &Coordinator, table: &TableName) -> Option<Version> {
    Some((
        core.checks.get(table)?.ddl,
        core.table_defs.get(table).map(|it| it.from_sequence_number),
    ))
}

#[cfg(test)]
mod tests;
