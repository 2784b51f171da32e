//! Lets late shards repeat the DDLs that the merged table had before they joined.
//!
//! For example, source `a` creates its shard and adds a foreign key, which the target runs. Source
//! `b` creates its shard afterwards, and reaches the same ALTER. That is a switch, but `a` never
//! reaches it again, so `b` repeats it: it passes without waiting, and the switch does not run
//! again. The module `ddl_log` records the DDLs, and has the reasoning.

use std::collections::BTreeSet;

use super::Draft;
use crate::ddl_log::LoggedDdl;
use crate::operator::Shard;
use crate::waiter_set::{ShardClass, Waiter, WaiterSet};

impl<'a> Draft<'a> {
    /// As [`WaiterSet::all`], but shards that repeat a DDL have waiter sets of their own.
    pub(crate) fn waiter_sets(&self, waiters: Vec<Waiter<'a>>) -> Vec<WaiterSet<'a>> {
        let waiter_sets = WaiterSet::all(self.target, &self.record.table_def, waiters, self.pace);
        WaiterSet::of_classes(waiter_sets.into_iter().flat_map(|waiter_set| {
            if self.must_cut_together(&waiter_set) {
                return waiter_set.classes;
            }
            waiter_set
                .classes
                .into_iter()
                .flat_map(|class| self.split_off_repetitions(class))
                .collect()
        }))
    }

    /// The shards that have yet to come to the waiter set's switch.
    pub(super) fn awaited_at_switch(&self, waiter_set: &WaiterSet<'_>) -> Vec<Shard> {
        let log = &self.record.history.ddl_log;
        let ddl = waiter_set.classes[0].logged_ddl();
        let arrived = waiter_set.shards();
        let has_skipped =
            |shard: &Shard| ddl.as_ref().is_some_and(|ddl| log.has_skipped(shard, ddl));
        let all = self.writers.keys().chain(&self.undefined).copied();

        all.filter(|shard| arrived.binary_search(shard).is_err() && !has_skipped(shard))
            .cloned()
            .collect()
    }

    /// Records in the log that the waiter set has passed its DDL.
    pub(super) fn log_ddl(&mut self, waiter_set: &WaiterSet<'_>) {
        let log = &mut self.record.history.ddl_log;
        let class = &waiter_set.classes[0];
        if let Some(entry_idx) = class.repeats {
            waiter_set.waiters().for_each(|waiter| log.repeat(&waiter.ticket.shard, entry_idx));
        } else if let Some(ddl) = class.logged_ddl() {
            log.append(&waiter_set.shards(), ddl);
        }
    }

    /// Whether the waiter set must not be divided into shards that repeat its DDL and shards that
    /// do not. That is so if the DDL may truncate (`cut`) values: the target can be narrowed only
    /// for all shards at once, so the separate waiter sets would wait for each other.
    fn must_cut_together(&self, waiter_set: &WaiterSet<'_>) -> bool {
        let log = &self.record.history.ddl_log;
        let repeated = waiter_set.classes.iter().flat_map(|class| {
            let ddl = class.logged_ddl();
            class
                .waiters
                .iter()
                .map(move |waiter| log.repeated_by(&waiter.ticket.shard, ddl.as_ref()?))
        });

        waiter_set.classes.iter().any(|class| !class.ddl.cut.is_empty())
            && repeated.into_iter().collect::<BTreeSet<_>>().len() > 1
    }

    /// Divides a class by the logged DDL that each of its shards would repeat, if any.
    fn split_off_repetitions(&self, class: ShardClass<'a>) -> Vec<ShardClass<'a>> {
        let log = &self.record.history.ddl_log;
        let has_late_shard = class.waiters.iter().any(|waiter| log.is_late(&waiter.ticket.shard));
        match has_late_shard.then(|| class.logged_ddl()).flatten() {
            Some(ddl) if !ddl.is_switch() || self.may_skip(&ddl) => {
                class.split(|shard| log.repeated_by(shard, &ddl))
            }
            Some(_) | None => vec![class],
        }
    }

    /// Whether late shards may pass this switch without running it.
    ///
    /// The switch may only look like the logged one, and in fact be new. So some other shard must
    /// remain that would run it. It is certainly new if it adds a column that the target lacks.
    fn may_skip(&self, switch: &LoggedDdl) -> bool {
        let log = &self.record.history.ddl_log;
        let would_run_it = |shard: &Shard| {
            log.repeated_by(shard, switch).is_none() && !log.has_skipped(shard, switch)
        };
        self.writers.keys().copied().any(would_run_it)
            && switch.added_columns().all(|column| !self.current(column).is_absent())
    }
}
