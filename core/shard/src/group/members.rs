//! The shards (members) of a merged table, as their sources have reported them. Waiters are the
//! members that need a decision about a DDL or about joining.
//!
//! The shard-DDL lock (`Group`) stops a shard at its DDL until the merged table accepts its new
//! rows. A new shard waits likewise to join.

use std::collections::BTreeMap;

use dm_ddl::table::Table;
use dm_model::{BinlogPosition, SourceId, UnixMillis};
use serde::{Deserialize, Serialize};

use super::{Group, TaskSettings};
use crate::history::Ticket;
use crate::operator::Shard;
use crate::protocol::{Announcement, Member, MemberState, TableDefId};
use crate::rollout::Writers;
use crate::waiter_set::Waiter;

/// The members in one source.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Members {
    /// Sorted.
    pub(super) entries: Vec<MemberEntry>,
    /// The statements of each distinct announcement, once.
    texts: Vec<Vec<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberEntry {
    pub(super) shard: Shard,
    pub(super) table_def: Option<TableDefId>,
    pub(super) state: MemberActivity,
    /// Whether the target may contain rows of this shard.
    has_written: bool,
}

/// A [`MemberState`] as the lock keeps it. Thousands of shards may wait at the same DDL, so its
/// statements are stored only once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MemberActivity {
    Active,
    Waiting {
        ticket: Ticket,
        /// An index into `Members::texts`.
        text_idx: usize,
        sql_mode: u64,
        after: TableDefId,
        since: UnixMillis,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        positions: Vec<BinlogPosition>,
    },
    /// The shard is not replicated until it is copied again, and no other shard waits for it.
    NeedsCopy,
}

impl Members {
    pub(crate) fn new(source: &SourceId, mut members: Vec<Member>) -> Self {
        members.sort_by(|one, other| one.table.cmp(&other.table));
        members.dedup_by(|one, other| one.table == other.table);

        let mut text_indexes = BTreeMap::new();
        let entries = members.into_iter().map(|Member { table, table_def, state, .. }| {
            let shard = Shard { source: source.clone(), table };
            let state = match state {
                MemberState::Active => MemberActivity::Active,
                MemberState::NeedsCopy => MemberActivity::NeedsCopy,
                MemberState::Waiting(Announcement {
                    number,
                    statements,
                    sql_mode,
                    after,
                    since,
                    positions,
                }) => {
                    let ticket = Ticket {
                        shard: shard.clone(),
                        number,
                        after: after.chars().take(16).collect(),
                    };
                    let n_texts = text_indexes.len();

                    MemberActivity::Waiting {
                        ticket,
                        text_idx: *text_indexes.entry(statements).or_insert(n_texts),
                        sql_mode,
                        after,
                        since,
                        positions,
                    }
                }
            };

            MemberEntry {
                shard,
                has_written: table_def.is_some() || state == MemberActivity::Active,
                table_def,
                state,
            }
        });

        let entries = entries.collect();
        let texts: BTreeMap<usize, Vec<String>> =
            text_indexes.into_iter().map(|(text, at)| (at, text)).collect();

        Self { entries, texts: texts.into_values().collect() }
    }

    pub(super) fn get(&self, shard: &Shard) -> Option<&MemberEntry> {
        self.entries
            .binary_search_by(|it| it.shard.table.cmp(&shard.table))
            .ok()
            .map(|at| &self.entries[at])
    }

    pub(super) fn n_undefined(&self) -> usize {
        self.entries.iter().filter(|it| it.is_undefined()).count()
    }

    /// Carries `has_written` over from the previous report, because a report does not distinguish a
    /// new table from one that is copied again.
    pub(super) fn remember(&mut self, old: &Self) {
        for entry in self.entries.iter_mut().filter(|it| !it.has_written) {
            entry.has_written = old.get(&entry.shard).is_some_and(|it| it.has_written);
        }
    }
}

impl MemberEntry {
    /// Whether the shard is active, but its worker does not know its table definition yet.
    pub(super) fn is_undefined(&self) -> bool {
        self.table_def.is_none() && self.state == MemberActivity::Active
    }

    /// False for a table that waits to join the group.
    pub(super) fn has_joined(&self) -> bool {
        self.table_def.is_some() || self.is_undefined()
    }

    pub(super) fn ticket(&self) -> Option<&Ticket> {
        if let MemberActivity::Waiting { ticket, .. } = &self.state { Some(ticket) } else { None }
    }

    /// The positions by which a `binlog` command can name the DDL at which the shard waits.
    pub(super) fn positions(&self) -> &[BinlogPosition] {
        if let MemberActivity::Waiting { positions, .. } = &self.state { positions } else { &[] }
    }

    /// The definition that a waiting shard has after its DDL.
    pub(super) fn after(&self) -> Option<&TableDefId> {
        if let MemberActivity::Waiting { after, .. } = &self.state { Some(after) } else { None }
    }
}

impl TaskSettings {
    pub(super) fn table_def(&self, id: &str) -> Option<(&str, &Table)> {
        self.table_defs.get_key_value(id).map(|(id, table)| (id.as_str(), &**table))
    }
}

impl Group {
    pub(crate) fn table_def_ids(&self) -> impl Iterator<Item = &TableDefId> {
        self.entries().flat_map(|entry| entry.table_def.iter().chain(entry.after()))
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &MemberEntry> {
        self.members.values().flat_map(|members| &members.entries)
    }

    pub(super) fn entry(&self, shard: &Shard) -> Option<&MemberEntry> {
        self.members.get(&shard.source)?.get(shard)
    }

    pub(super) fn n_members(&self) -> usize {
        self.members.values().map(|members| members.entries.len()).sum()
    }

    /// The members that are neither marked `NeedsCopy` nor gone.
    pub(super) fn present<'a>(
        &'a self,
        task: &'a TaskSettings,
    ) -> impl Iterator<Item = &'a MemberEntry> {
        self.entries().filter(|entry| {
            entry.state != MemberActivity::NeedsCopy && !task.gone.contains(&entry.shard.source)
        })
    }

    /// Each writer with the definition of its next rows: the one after its DDL if the lock has
    /// already let it pass.
    pub(super) fn writers<'a>(&'a self, task: &'a TaskSettings) -> Writers<'a> {
        let writers = self.present(task).filter_map(|entry| {
            let has_passed = entry.ticket().is_some_and(|ticket| self.has_passed(task, ticket));
            let id = if has_passed { entry.after() } else { entry.table_def.as_ref() };
            Some((&entry.shard, task.table_def(id?)?))
        });
        writers.collect()
    }

    /// The members that need a decision.
    pub(super) fn waiters<'a>(&'a self, task: &'a TaskSettings) -> Vec<Waiter<'a>> {
        let waiters = self.present(task).filter_map(|entry| {
            let MemberActivity::Waiting { ticket, text_idx, sql_mode, after, since, .. } =
                &entry.state
            else {
                return None;
            };

            // A shard that has been ordered to stop until it is copied again does not wait.
            if self.has_passed(task, ticket) || self.needs_copy_reason(entry).is_some() {
                return None;
            }

            Some(Waiter {
                ticket,
                since: *since,
                statements: self.members.get(&entry.shard.source)?.texts.get(*text_idx)?,
                sql_mode: *sql_mode,
                before: entry.table_def.as_ref().and_then(|id| task.table_def(id)),
                after: task.table_def(after)?,
                has_written: entry.has_written,
            })
        });

        waiters.collect()
    }
}
