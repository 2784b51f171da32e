//! Which tables are copied next, and how shards join their groups before that.
//!
//! Tries and memberships are not stored. A new owner reports such a table as set aside, and begins its copy again.

use std::{collections::BTreeSet, time::Duration};

use dm_ddl::table::Table;
use dm_fence::{Existence, ReadPoint, TableProgress};
use dm_model::{
    Pauses, TableName, UnixMillis,
    error::{Report, Retry},
};
use dm_schema::is_schema;
use dm_shard::{Announcement, Member, MemberState, Verdict};

use super::Coordinator;
use crate::{
    engine::Reached,
    table_copy::{CopyOrder, DueTable, Error, TargetKind, give_up_binlog, parents, unrepaired},
    table_stream::{TableState, TableStream, TargetRows},
    tables::{catalog::is_reached_by_schema, family::Families},
};

/// After so many failures other shards no longer wait for the table. After so many refusals of rows it needs an operator.
const MAX_TRIES: u32 = 4;
const PAUSES: Pauses = Pauses::new(Duration::from_millis(250), Duration::from_secs(30));

/// What the shell has to do next for copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopyStep {
    /// End the table's copy if it has one, and write [`Coordinator::without_copy`].
    GiveUp(TableName),
    /// Suspend these tables and mark them for a copy. They belong to the family that is due.
    Mark(Vec<TableName>),
    /// Copy this family.
    Start(Vec<TableName>),
    /// Write this row: the table goes on without its repair, and is compared again.
    Postpone(Box<TableStream>),
}

/// Why a table is not being copied.
#[derive(Debug, Clone, Copy)]
pub enum CopyWait<'a> {
    Failed(&'a Report),
    /// What the lock has said.
    Lock(&'a str),
    /// Why the lock does not take its structure.
    Structure(&'a str),
}

#[derive(Debug)]
pub(super) struct Attempts {
    membership: JoinState,
    error: Option<Report>,
    n_failures: u32,
    n_refusals: u32,
    pauses: Pauses,
    /// From when to when the table waits. A clock that was set back ends the wait.
    wait: (UnixMillis, UnixMillis),
}

#[derive(Debug)]
enum JoinState {
    Out,
    Joining { structure: Table, number: u64, reason: String },
    Joined(Table),
    Rejected { structure: Table, reason: String },
}

impl Default for Attempts {
    fn default() -> Self {
        Self {
            membership: JoinState::Out,
            error: None,
            n_failures: 0,
            n_refusals: 0,
            pauses: PAUSES,
            wait: Default::default(),
        }
    }
}

impl Attempts {
    fn pause(&mut self, now: UnixMillis) {
        let pause_ms = i64::try_from(self.pauses.after_failure().as_millis()).unwrap_or_default();
        self.wait = (now, UnixMillis(now.0.saturating_add(pause_ms)));
    }

    fn needs_operator(&self) -> bool {
        self.error.as_ref().is_some_and(|error| error.retry == Retry::Never)
    }
}

impl TableStream {
    pub fn mark_for_copy(&mut self) {
        let can_resume = match self.reason.state {
            TableState::Copy { can_resume, .. } => can_resume,
            TableState::AtShardDdl(_) | TableState::SetAside(_) => false,
            TableState::Applied(_)
            | TableState::Ready
            | TableState::AtJointDdl
            | TableState::DuplicateKey(_)
            | TableState::Refused(_) => true,
        };
        give_up_binlog(self, TableState::Copy { can_resume, is_added: false, is_repair: false });
    }

    /// Rows without their values must not stay in a merged table unnoticed. A table that is repaired is not merged.
    fn can_give_up_copy(&self) -> bool {
        self.is_to_repair()
            || (self.is_to_copy() && !matches!(self.reason.rows, TargetRows::Keys | TargetRows::Replaying))
    }
}

impl Coordinator {
    /// What the target has of a table that the allow list has taken in.
    pub fn rows_of_added(&self, table: &TableName) -> TargetRows {
        // It was in the task before, and its changes since then were left out.
        if self.structures.get(table).is_some_and(|row| !row.is_only_listed())
            || self.rows.get(table).is_some_and(|row| row.reason.rows == TargetRows::Inserted)
        {
            TargetRows::Unknown
        } else {
            TargetRows::None
        }
    }

    /// The parents in the family of a table whose structure is not stored.
    pub fn parents_of(&self, table: &TableName, structure: &Table) -> Vec<TableName> {
        let routed = self.config.router.route_table(table, self.config.source.as_str());
        let is_unmarked = routed.is_ok_and(|it| it.extracted.is_empty() && self.merged_targets().contains(&it.table));
        parents(&self.config, table, structure, if is_unmarked { TargetKind::Unmarked } else { TargetKind::Own })
    }

    /// An operator wants a new try at once. No copy of the table may be running.
    pub fn forget_attempts(&mut self, table: &TableName) {
        self.revision += u64::from(self.copies.remove(table).is_some());
    }

    /// `running`: the family that is being copied.
    pub fn copy_step(&self, running: Option<&[TableName]>, now: UnixMillis) -> Option<CopyStep> {
        let can_give_up = |table: &TableName| self.rows.get(table).is_some_and(TableStream::can_give_up_copy);
        if let Some((_, table)) = self.awaited_by_schemas().find(|(_, table)| can_give_up(table)) {
            return Some(CopyStep::GiveUp(table.clone()));
        }
        // Neither the lock nor an operator would end the wait of a table that is no longer replicated.
        if let Some(row) = self.rows().find(|row| !row.goes_on_by_itself() && self.has_left_task(&row.table)) {
            return Some(CopyStep::GiveUp(row.table.clone()));
        }
        // To copy a schema means to leave out its DDLs. Then none of its tables that are away can go on.
        if let Some(schema) = self.rows().find(|row| is_schema(&row.table) && row.is_to_copy()).map(|row| &row.table) {
            let is_left = |row: &&TableStream| {
                (row.is_away() && !row.is_to_copy() && self.target_of(&row.table).is_some())
                    && is_reached_by_schema(&self.config, &schema.schema, &row.table)
            };
            let left: Vec<TableName> = self.rows().filter(is_left).map(|row| row.table.clone()).collect();
            return Some(if left.is_empty() { CopyStep::GiveUp(schema.clone()) } else { CopyStep::Mark(left) });
        }
        let family = running.is_none().then(|| self.due_family(now))??;
        if let Some(table) = family.iter().find(|table| self.target_of(table).is_none()) {
            return Some(CopyStep::GiveUp(table.clone()));
        }
        let is_repair = |table: &&TableName| self.rows.get(table).is_some_and(TableStream::is_to_repair);
        let is_asked_for =
            |table: &TableName| self.rows.get(table).is_some_and(|it| it.is_to_copy() && !it.is_to_repair());
        // A repair takes no other table along.
        if let Some(table) = family.iter().find(is_repair).filter(|_| !family.iter().any(is_asked_for)) {
            let must_wait = family.len() > 1 || self.schema_before_copy(&family).is_some();
            let postponed = self.without_repair(table, None).filter(|_| must_wait).map(Box::new);
            return Some(postponed.map_or_else(|| CopyStep::Start(vec![table.clone()]), CopyStep::Postpone));
        }
        let mut others: Vec<TableName> = family.iter().filter(|it| !is_asked_for(it)).cloned().collect();
        if self.schema_before_copy(&family).is_some() {
            others.retain(|table| self.is_before_its_drop(table));
        } else if others.is_empty() {
            return Some(CopyStep::Start(family));
        }
        (!others.is_empty()).then_some(CopyStep::Mark(others))
    }

    /// The schema that has to return before one of these tables is copied. Its DROP DATABASE would take the copy along.
    pub fn schema_before_copy(&self, tables: &[TableName]) -> Option<&TableName> {
        let mut schemas = self.rows().filter(|row| row.is_schema_away()).map(|row| &row.table);
        schemas.find(|it| tables.iter().any(|table| is_reached_by_schema(&self.config, &it.schema, table)))
    }

    /// The schemas that stand before their DROP DATABASE, each with a table that was behind.
    fn awaited_by_schemas(&self) -> impl Iterator<Item = (&TableStream, &TableName)> {
        self.partners().filter(|(row, partner)| is_schema(&row.table) && !row.is_to_copy() && !is_schema(partner))
    }

    /// Its schema waits for it, and it has older changes. After a mark for a copy, it leaves them out.
    fn is_before_its_drop(&self, table: &TableName) -> bool {
        let Some(row) = self.rows.get(table) else { return false };
        self.awaited_by_schemas().any(|(schema, it)| it == table && row.progress.since < schema.progress.since)
    }

    /// The row with which the table goes on: at the DROP DATABASE of its schema, or else where the main stream is.
    /// `None` if its copy has come too far meanwhile.
    pub fn without_copy(&self, table: &TableName, main: &Reached) -> Option<TableStream> {
        let row = self.rows.get(table).filter(|row| row.can_give_up_copy() || self.target_of(table).is_none())?;
        let progress = match self.awaited_by_schemas().find(|(_, it)| *it == table) {
            Some((TableStream { progress, .. }, _)) => TableProgress {
                since: progress.since,
                has_several_orders: progress.has_several_orders,
                ..TableProgress::at(progress.start.clone())
            },
            None if self.target_of(table).is_none() => {
                let (number, location) = (main.low_watermark, main.location.clone());
                let start = ReadPoint { number, location, source_uuid: String::new() };
                TableProgress { since: number.next().max(row.progress.since), gtids: None, ..TableProgress::at(start) }
            }
            None => return None,
        };
        Some(TableStream::new(table.clone(), progress, TableState::Ready, row.reason.since))
    }

    /// The family of the table that has waited longest for its copy.
    fn due_family(&self, now: UnixMillis) -> Option<Vec<TableName>> {
        let is_due = |it: &Attempts| !it.needs_operator() && !(it.wait.0..it.wait.1).contains(&now);
        let rows = self.rows().filter(|row| row.is_to_copy() && !row.reason.is_paused);
        let due = rows.map(|row| &row.table).filter(|table| self.copies.get(table).is_none_or(is_due));
        let waits = |table| self.schema_before_copy(std::slice::from_ref(table)).is_some();
        Some(self.copy_family(due.min_by_key(|table| (waits(table), self.copies.get(table).map(|it| it.wait.1)))?))
    }

    /// A table that waits for this one at a DDL could never pass it after the copy, so it is copied, too.
    fn copy_family(&self, table: &TableName) -> Vec<TableName> {
        let binds = |row: &&TableStream| row.is_to_copy() || row.reason.state == TableState::AtJointDdl;
        let pairs = self
            .rows()
            .filter(binds)
            .flat_map(|row| row.reason.partners.iter().map(move |it| (row.table.clone(), it.clone())));
        let partners = Families::new(pairs.filter(|(_, it)| self.stream_of(it).is_none() && !is_schema(it)));
        let (by_keys, mut family) = (self.families(), BTreeSet::from([table.clone()]));
        loop {
            let more = by_keys.of(&partners.of(&family));
            if more == family {
                return family.into_iter().filter(|it| it == table || self.target_of(it).is_some()).collect();
            }
            family = more;
        }
    }

    /// The row with which a table goes on, or waits for an operator after `error`. `None` if its repair has changed rows.
    pub fn without_repair(&self, table: &TableName, error: Option<&Report>) -> Option<TableStream> {
        let row = self.rows.get(table).filter(|row| row.is_to_repair() && row.reason.rows == TargetRows::Replicated)?;
        let state = match error {
            None => TableState::Ready,
            Some(error) if error.code == Error::NO_REPAIR => TableState::Refused(Box::new(error.clone())),
            Some(error) => unrepaired(table, error.to_string()),
        };
        Some(row.clone().with_state(state))
    }

    /// All tables of the family must be in the state `Copy`.
    pub fn copy_order(&self, family: &[TableName]) -> Result<CopyOrder, Report> {
        let with_rows = self.structures.iter().filter(|(_, row)| row.existence != Existence::Gone);
        let known = with_rows
            .map(|(table, _)| table)
            .chain(self.rows.keys())
            .filter(|it| !self.is_tool_table(it) && !is_schema(it));
        let known = known.cloned().collect();
        let mut order = CopyOrder { tables: Vec::new(), known, n_failures: 0, n_refusals: 0 };
        for row in family.iter().filter_map(|table| self.rows.get(table)) {
            if row.reason.is_paused {
                return Err(Error::NotNow(format!(
                    "it is copied together with {}, which an operator has suspended",
                    row.table
                ))
                .into());
            }
            let target = self.config.router.route_table(&row.table, self.config.source.as_str());
            let target = target.map_err(|error| Report::of(&error, Retry::Never))?;
            let attempts = self.copies.get(&row.table);
            order.n_failures = order.n_failures.max(attempts.map_or(0, |it| it.n_failures));
            order.n_refusals = order.n_refusals.max(attempts.map_or(0, |it| it.n_refusals.min(MAX_TRIES)));
            order.tables.push(DueTable {
                row: row.clone(),
                stored: self.structures.get(&row.table).and_then(|it| it.structure.clone()),
                joined: if let Some(JoinState::Joined(it)) = attempts.map(|it| &it.membership) {
                    Some(it.clone())
                } else {
                    None
                },
                is_merged: self.versions.contains_key(&target.table)
                    || self.config.merges.targets.contains(&target.table),
                target,
            });
        }
        Ok(order)
    }

    fn has_left_task(&self, name: &TableName) -> bool {
        let rules = &self.config.block_allow;
        let follows_schema = is_schema(name) || self.is_tool_table(name);
        let is_allowed = !is_schema(name) && rules.allows_table(name);
        !(is_allowed || (follows_schema && rules.allows_schema(&name.schema)))
    }

    fn is_tool_table(&self, table: &TableName) -> bool {
        self.config.online_ddl.as_ref().is_some_and(|it| it.kind(&table.table) != dm_rules::online_ddl::TableKind::Real)
    }

    pub fn copy_failed(&mut self, family: &[TableName], error: &Report, now: UnixMillis) {
        self.revision += 1;
        for table in family.iter().filter(|it| self.rows.get(it).is_some_and(TableStream::is_to_copy)) {
            let (attempts, is_refusal) = (self.copies.entry(table.clone()).or_default(), error.code == Error::ROWS);
            attempts.n_failures = attempts.n_failures.saturating_add(1);
            attempts.n_refusals += u32::from(is_refusal);
            let retry = if is_refusal && attempts.n_refusals >= MAX_TRIES { Retry::Never } else { error.retry };
            attempts.error = Some(Report { retry, ..error.clone() });
            attempts.pause(now);
            if attempts.needs_operator() || attempts.n_failures >= MAX_TRIES {
                attempts.membership = JoinState::Out;
            }
        }
    }

    /// These shards of the family ask to join with these structures. The source is asked again until they have.
    pub fn join(&mut self, family: &[TableName], shards: Vec<(TableName, Table)>, now: UnixMillis) {
        self.revision += 1;
        for table in family {
            let attempts = self.copies.entry(table.clone()).or_default();
            attempts.error = None;
            attempts.pause(now);
        }
        for (table, structure) in shards {
            let membership = &mut self.copies.entry(table).or_default().membership;
            if !matches!(membership, JoinState::Joining { structure: asked, .. } | JoinState::Rejected { structure: asked, .. } if *asked == structure)
            {
                // The lock remembers the numbers that have passed, so each try has a new one.
                let (number, reason) =
                    (now.0.unsigned_abs(), "it waits for the answer of the shard-DDL lock".to_owned());
                *membership = JoinState::Joining { structure, number, reason };
            }
        }
    }

    pub fn copy_wait(&self, table: &TableName) -> Option<CopyWait<'_>> {
        let attempts = self.copies.get(table)?;
        match (&attempts.error, &attempts.membership) {
            (Some(error), _) => Some(CopyWait::Failed(error)),
            (None, JoinState::Joining { reason, .. }) => Some(CopyWait::Lock(reason)),
            (None, JoinState::Rejected { reason, .. }) => Some(CopyWait::Structure(reason)),
            (None, JoinState::Out | JoinState::Joined(_)) => None,
        }
    }

    /// The rows after `table resume` gives up a copy that was refused before it began.
    pub fn without_refused_copy(&self, table: &TableName) -> Option<Vec<TableStream>> {
        self.copies.get(table).filter(|attempts| attempts.needs_operator())?;
        let resumed = |member: &TableName| {
            let row = self
                .rows
                .get(member)
                .filter(|row| matches!(row.reason.state, TableState::Copy { can_resume: true, .. }))?;
            let mut row = row.clone().with_state(TableState::Ready);
            row.reason.is_paused &= member != table;
            Some(row)
        };
        self.copy_family(table).iter().map(resumed).collect()
    }

    pub(super) fn is_a_copy_joining(&self) -> bool {
        self.copies.values().any(|it| matches!(it.membership, JoinState::Joining { .. }))
    }

    pub(super) fn report_copies(&self, report: &mut dm_shard::ShardReport) {
        for (table, attempts) in &self.copies {
            let Some((target, row)) = self.target_of(table).zip(self.rows.get(table)) else { continue };
            let (own, number) = match &attempts.membership {
                JoinState::Out | JoinState::Rejected { .. } => continue,
                JoinState::Joining { structure, number, .. } => (structure, Some(*number)),
                JoinState::Joined(structure) => (structure, None),
            };
            let (after, since) = (own.hash(), row.reason.since);
            report.structures.insert(after.clone(), own.clone());
            let (structure, state) = match number {
                Some(number) => (
                    None,
                    MemberState::Waiting(Announcement {
                        number,
                        statements: Vec::new(),
                        sql_mode: 0,
                        after,
                        since,
                        positions: Vec::new(),
                    }),
                ),
                None => (Some(after), MemberState::Active),
            };
            let member = Member { table: table.clone(), target, structure, state };
            match report.members.binary_search_by(|it| it.table.cmp(table)) {
                Ok(at) => report.members[at] = member,
                Err(at) => report.members.insert(at, member),
            }
        }
    }

    /// False: the verdict is treated as for any table. `rows` have to be written.
    pub(super) fn take_verdict_for_copy(
        &mut self,
        table: &TableName,
        verdict: &Verdict,
        rows: &mut Vec<TableStream>,
    ) -> bool {
        let Some(row) = self.rows.get(table) else { return false };
        // A new shard with an old structure is copied when its structure fits. Other tables are never copied unasked.
        if let (TableState::AtShardDdl(ddl), Verdict::SetAside { reason }) = (&row.reason.state, verdict)
            && ddl.before.is_none()
            && self.copy_family(table).len() == 1
        {
            let membership = JoinState::Rejected { structure: ddl.after.clone(), reason: reason.clone() };
            self.copies.insert(table.clone(), Attempts { membership, ..Attempts::default() });
            let mut row = row.clone();
            give_up_binlog(&mut row, TableState::Copy { can_resume: false, is_added: true, is_repair: false });
            rows.push(row);
            return true;
        }
        if !matches!(row.reason.state, TableState::Copy { can_resume: false, .. }) {
            return false;
        }
        let attempts = self.copies.entry(table.clone()).or_default();
        attempts.membership = match (&mut attempts.membership, verdict) {
            (JoinState::Joined(_), Verdict::SetAside { .. }) => return false,
            (JoinState::Joining { structure, number: own, .. }, Verdict::Skip { number }) if *own == *number => {
                attempts.wait.1 = attempts.wait.0;
                JoinState::Joined(structure.clone())
            }
            (JoinState::Joining { structure, .. }, Verdict::SetAside { reason }) => {
                JoinState::Rejected { structure: structure.clone(), reason: reason.clone() }
            }
            (JoinState::Joining { reason: known, .. }, Verdict::Suspend { reason }) => {
                known.clone_from(reason);
                return true;
            }
            _ => return true,
        };
        self.revision += 1;
        true
    }
}
