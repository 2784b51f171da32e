//! Chooses the next step of converging for one merged table, from the surveys of all its sources.
//! Nothing is changed here.
//!
//! A *joiner* is a shard that waits to be copied. The table is *restorable* if each of its rows
//! exists in some shard, so that copies can bring back what a DDL destroys. The usual steps are
//! `Stop`, `Admit` and `End` (internals/shard-lock.md, "Converging").

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::{DefaultValue, Table};
use dm_model::{SourceId, TableName};

use super::{agreement, is_busy, is_pending, release_expansions};
use crate::draft::{DdlAuthority, Draft, Narrowing};
use crate::element::ElementKey;
use crate::group::{Group, RunningExecution, TaskSettings};
use crate::operator::Shard;
use crate::protocol::{Inspection, ShardStatus, Survey, SurveyedShard};
use crate::waiter_set::WaiterSet;

/// What converging can do for one merged table now.
pub(super) enum Assessment {
    /// There is nothing to converge.
    Idle,
    /// The lock or its shards make progress, or a survey is missing.
    Unsettled,
    /// The present definitions differ, so the application has not altered all shards yet.
    Differs,
    /// An operator has to decide, for this reason.
    Refused(String),
    /// The step is to be taken now.
    Due(Step),
    /// The progress of another lock may make the step unnecessary. `holders` are the tables whose
    /// shards hold back those of this one.
    LastResort { step: Step, holders: BTreeSet<TableName> },
}

pub(super) enum Step {
    /// Records that the table is restorable, which lets the remaining shards drop and convert
    /// columns.
    NoteRestorable,
    /// Stops these shards for a new copy. `stops_all` means that no writer remains.
    Stop { shards: BTreeSet<Shard>, is_restorable: bool, stops_all: bool },
    /// Lets the stopped shards join.
    Admit,
    /// Drops the merged table, and creates it in the dialect of this shard's source.
    Recreate { shard: Shard, table_def: Box<Table>, create_sql: String },
    /// Ends converging, with the contraction that has waited for it.
    End(Option<Box<RunningExecution>>),
}

/// A lock whose sources have all sent a survey.
struct Surveyed<'a> {
    group: &'a Group,
    task: &'a TaskSettings,
    draft: Draft<'a>,
    /// Without the joining shards.
    waiter_sets: Vec<WaiterSet<'a>>,
    has_joiners: bool,
    surveys: Vec<(&'a SourceId, &'a Survey)>,
    /// Each shard with its present definition.
    shards: BTreeMap<Shard, (&'a SurveyedShard, Option<&'a Table>)>,
}

impl Step {
    /// Orders the steps by how much they cause to be copied: whether all shards stop, and how many.
    pub(super) fn cost(&self) -> (bool, usize) {
        match self {
            Self::NoteRestorable | Self::Admit | Self::Recreate { .. } | Self::End(_) => (false, 0),
            Self::Stop { shards, stops_all, .. } => (*stops_all, shards.len()),
        }
    }
}

pub(super) fn assessment(group: &Group, task: &TaskSettings) -> Assessment {
    if !is_pending(group, task) {
        return Assessment::Idle;
    }
    if is_busy(group, task) {
        return Assessment::Unsettled;
    }

    // No survey is requested without a record or a member.
    if group.record.is_none() || group.members.is_empty() {
        let awaits_copy = group.convergence.reported.values().any(|it| it.pending_copy.is_some());
        let is_over = group.convergence.has_begun() && (group.record.is_none() || !awaits_copy);
        return if is_over { Assessment::Due(Step::End(None)) } else { Assessment::Idle };
    }

    Surveyed::new(group, task).map_or(Assessment::Unsettled, |surveyed| surveyed.assessment())
}

pub(super) fn is_agreed(group: &Group, task: &TaskSettings) -> bool {
    Surveyed::new(group, task).is_some_and(|surveyed| surveyed.is_agreed())
}

/// Why the waiter set's DDL must not run while other shards have stopped.
pub(super) fn obstacle_to_continuing(
    waiter_set: &WaiterSet<'_>,
    is_restorable: bool,
) -> Option<&'static str> {
    waiter_set.classes.iter().find_map(|class| {
        let ddl = &class.ddl;
        let (_, before) = class.waiters[0].before?;
        let (_, after) = class.waiters[0].after;

        // The target computes other values than the source for such a column, so a later row event
        // could not find its row by them.
        let is_computed = |column_idx: &usize| {
            let column = &after.columns[*column_idx];
            column.auto_increment
                || matches!(column.default_value(), Some(DefaultValue::Expression(_)))
        };
        let key_names = |table: &Table| {
            let key = table.identity()?.into_iter();
            Some(key.map(|at| table.columns[at].name.clone()).collect::<Vec<_>>())
        };

        // Without a key, rows are found by all their values, so any computed column counts.
        // Otherwise only a new key matters. A rename changes the names of a key, but not its
        // values.
        let has_computed_key = match after.identity() {
            None => ddl.danger.is_some(),
            Some(key) => {
                ddl.renames.is_empty()
                    && key_names(before) != key_names(after)
                    && key.iter().any(is_computed)
            }
        };

        // ADD COLUMN with AUTO_INCREMENT numbers the rows of all shards together in the target.
        let mut added = ddl.changes.iter().filter(|change| change.before.is_absent());
        let numbers_rows = ddl.danger.is_some()
            && added
                .any(|change| change.after.as_column().is_some_and(|column| column.auto_increment));

        if ddl.removes_rows {
            Some("it would remove rows of other shards")
        } else if has_computed_key || numbers_rows {
            Some("the target would give the rows other keys than their sources")
        } else if !is_restorable && ddl.may_lose_values() {
            Some("it would convert rows that no shard can give back")
        } else {
            None
        }
    })
}

impl<'a> Surveyed<'a> {
    /// `None` unless every source has sent a survey for the current record, the surveys include all
    /// shards, and no shard is about to continue after its DDL.
    fn new(group: &'a Group, task: &'a TaskSettings) -> Option<Self> {
        let mut surveys = Vec::new();
        let mut shards = BTreeMap::new();
        for source in group.members.keys().filter(|source| !task.gone.contains(source)) {
            let survey = group.convergence.reported.get(source)?.survey.as_ref();
            let survey = survey.filter(|survey| survey.version == group.version())?;
            surveys.push((source, survey));

            for surveyed in &survey.shards {
                let shard = Shard { source: source.clone(), table: surveyed.table.clone() };
                let present = match surveyed.definition_idx {
                    Some(at) => Some(&survey.definitions.get(at)?.table_def),
                    None => None,
                };
                shards.insert(shard, (surveyed, present));
            }
        }

        let is_complete = group.present(task).all(|entry| {
            shards.contains_key(&entry.shard)
                && !entry.ticket().is_some_and(|ticket| group.has_passed(task, ticket))
        });
        if surveys.is_empty() || !is_complete {
            return None;
        }

        let draft = group.draft(task)?;
        let (joiners, waiter_sets): (Vec<_>, Vec<_>) =
            draft.waiter_sets(group.waiters(task)).into_iter().partition(WaiterSet::is_joining);
        let has_joiners = !joiners.is_empty();

        Some(Self { group, task, draft, waiter_sets, has_joiners, surveys, shards })
    }

    fn assessment(&self) -> Assessment {
        let convergence = &self.group.convergence;
        if !convergence.has_begun() && !self.is_agreed() {
            return Assessment::Differs;
        }
        if self.surveys.iter().any(|(_, survey)| survey.inspection.is_none()) {
            return Assessment::Unsettled;
        }
        if convergence.has_begun() && !convergence.is_restorable && self.other_rows().is_none() {
            return Assessment::Due(Step::NoteRestorable);
        }

        // `is_blocked`: a shard waits at a DDL, or the target has refused an execution.
        // `is_altered`: the remaining shards have no DDL left to run.
        let writers = &self.draft.writers;
        let is_blocked = !self.waiter_sets.is_empty() || self.group.running.is_some();
        let is_altered = !writers.is_empty() && writers.keys().all(|it| self.is_up_to_date(it));
        // A shard has stopped, but its rows cannot be replaced while those of the others stay.
        let has_failed_copy = self
            .shards
            .iter()
            .any(|(shard, (surveyed, _))| !surveyed.can_be_copied && !writers.contains_key(shard));

        // Nothing is stuck: go on to the next phase, or wait for the copies.
        if !is_blocked && is_altered && convergence.is_altering() {
            return self.propose(Step::Admit);
        }
        if !is_blocked && !has_failed_copy {
            if is_altered {
                return self.end();
            }
            if !self.has_joiners && !convergence.is_altering() {
                return Assessment::Idle;
            }
        }

        // The lock is stuck, so shards have to be copied.
        if !self.is_agreed() {
            return Assessment::Differs;
        }
        if let Some(why) = self.first_obstacle(|inspection| &inspection.copy_obstacle) {
            return Assessment::Refused(why);
        }

        match self.shards_in_the_way() {
            Some(shards) if !has_failed_copy => self.stop(shards),
            Some(_) | None => self.recreate(),
        }
    }

    /// The fewest shards without which the others can continue, if they can all be copied.
    fn shards_in_the_way(&self) -> Option<BTreeSet<Shard>> {
        let writers = || self.draft.writers.keys().copied().cloned();

        // Shards that their source has dropped go first, because stopping them copies nothing.
        let dropped: BTreeSet<Shard> = writers().filter(|it| self.present(it).is_none()).collect();
        if !dropped.is_empty() {
            return Some(dropped);
        }

        let merged = &self.draft.record.table_def;
        let present = self.present(&writers().next()?)?;
        let needs_switch =
            self.waiter_sets.iter().any(|it| agreement::needs_switch(it.ddl(), merged, present));
        let running = self.group.running.as_ref();

        // A shard that replicates has normally brought the target to the present definition
        // already, so such shards continue. Otherwise one waiter set continues, unless the target
        // has refused its DDL.
        let replicating: Vec<Shard> = writers().filter(|it| self.is_replicating(it)).collect();
        let continuing = if !replicating.is_empty() && !needs_switch {
            replicating
        } else if running.is_none() {
            self.largest_waiter_set()?
        } else {
            return None;
        };

        let others: BTreeSet<Shard> = writers().filter(|it| !continuing.contains(it)).collect();
        let can_be_copied = others.iter().all(|shard| self.shards[shard].0.can_be_copied);

        // Stopping no shard still has an effect if it begins converging: the only writer may then
        // run a DDL that would otherwise wait for an operator.
        let has_effect =
            !others.is_empty() || (running.is_none() && !self.group.convergence.is_altering());

        (can_be_copied && has_effect).then_some(others)
    }

    /// The shards of the largest waiter set that could pass its DDL if all other shards stopped.
    fn largest_waiter_set(&self) -> Option<Vec<Shard>> {
        let is_restorable = self.other_rows().is_none();
        let allowed = self.waiter_sets.iter();
        let allowed = allowed.filter(|it| obstacle_to_continuing(it, is_restorable).is_none());
        let choices = allowed.filter_map(|waiter_set| {
            let mut shards = waiter_set.shards();

            // If the DDL needs an operator, or all shards have reached it and still wait, it does
            // not give the rows of all of them the right values. Only one shard continues then.
            if waiter_set.ddl().danger.is_some() || shards.len() == self.draft.writers.len() {
                shards.truncate(1);
            }
            self.would_pass(waiter_set, &shards).then_some(shards)
        });

        // Ties go to the first shard, so that the locks of one foreign-key group choose alike.
        choices.min_by_key(|shards| (Reverse(shards.len()), shards.first().cloned()))
    }

    /// Whether these shards of the waiter set could pass their DDL if all others stopped. They
    /// cannot add a column that another shard has filled with other values.
    fn would_pass(&self, waiter_set: &WaiterSet<'a>, shards: &[Shard]) -> bool {
        let mut draft = self.draft.clone();
        draft.writers.retain(|shard, _| shards.contains(shard));
        if self.other_rows().is_none() {
            draft.narrowing = Narrowing::OnlyDrops;
            draft.contract(&BTreeSet::new());
        }

        let waiters = waiter_set.waiters().filter(|it| shards.contains(&it.ticket.shard));
        let waiter_sets = draft.waiter_sets(waiters.copied().collect());
        waiter_sets.iter().all(|waiter_set| draft.pass(waiter_set, DdlAuthority::OnlyShard).is_ok())
    }

    fn stop(&self, shards: BTreeSet<Shard>) -> Assessment {
        let stops_all = shards.len() == self.draft.writers.len();
        self.propose(Step::Stop { shards, is_restorable: self.other_rows().is_none(), stops_all })
    }

    /// Stops all shards. Once they have stopped and a new inspection allows it, drops the table.
    fn recreate(&self) -> Assessment {
        let Draft { writers, record, .. } = &self.draft;

        // The target has refused the new table, as it does until its foreign keys fit.
        if writers.is_empty() && self.group.running.is_some() {
            return Assessment::Idle;
        }

        let Some((shard, table_def, create_sql)) = self.model() else {
            return Assessment::Idle;
        };

        // The table must not be dropped. If all shards have stopped and it has their present
        // definition anyway, they are copied into it.
        if let Some(why) = self.drop_obstacle() {
            let fits = writers.is_empty() && agreement::is_same(&record.table_def, table_def);
            if fits && self.group.convergence.is_altering() {
                return Assessment::Due(Step::Admit);
            }
            return Assessment::Refused(format!(
                "it would have to create the table again, and {why}"
            ));
        }

        if !writers.is_empty() {
            return self.stop(writers.keys().copied().cloned().collect());
        }

        let table_def = Box::new(table_def.clone());
        Assessment::Due(Step::Recreate { shard, table_def, create_sql })
    }

    /// The shard from which the new table is created, its definition, and the CREATE TABLE.
    fn model(&self) -> Option<(Shard, &'a Table, String)> {
        self.surveys.iter().find_map(|(source, survey)| {
            let table = survey.shards.first()?.table.clone();
            let create_sql = survey.inspection.as_ref()?.create_sql.clone()?;
            let table_def = &survey.definitions.first()?.table_def;
            Some((Shard { source: (*source).clone(), table }, table_def, create_sql))
        })
    }

    /// Why the merged table must not be dropped and created again.
    fn drop_obstacle(&self) -> Option<String> {
        if let Some(entry) = self.group.entries().find(|it| !self.shards.contains_key(&it.shard)) {
            return Some(format!("{} is not replicated", entry.shard));
        }
        if !self.has_same_details() {
            return Some("the shards differ in their checks, options or partitions".to_owned());
        }

        self.other_rows().or_else(|| self.first_obstacle(|inspection| &inspection.drop_obstacle))
    }

    /// Runs the pending contraction, once the target has no outdated rows.
    fn end(&self) -> Assessment {
        let convergence = &self.group.convergence;
        let is_outdated = self.inspections().any(|inspection| inspection.is_sweeping)
            || convergence.reported.values().any(|it| it.pending_copy.is_some())
            || !self.draft.writers.keys().all(|shard| self.is_replicating(shard));
        if is_outdated {
            return Assessment::Idle;
        }

        let obstacle = self.first_obstacle(|it| &it.copy_obstacle).or_else(|| self.other_rows());
        let mut draft = self.draft.clone();
        draft.narrowing = if obstacle.is_some() { Narrowing::Never } else { Narrowing::Allowed };

        if obstacle.is_none() && self.is_agreed() {
            release_expansions(&mut draft);
        }

        draft.contract(&BTreeSet::new());
        if draft.run.is_some() {
            return Assessment::Due(Step::End(
                self.group.start(self.task, draft, None).map(Box::new),
            ));
        }

        match obstacle {
            _ if convergence.has_begun() => Assessment::Due(Step::End(None)),
            Some(why) if !self.has_joiners => Assessment::Refused(why),
            Some(_) | None => Assessment::Idle,
        }
    }

    /// A step is only a last resort if a shard waits for another table, if all shards would stop,
    /// or if the target has refused an execution. Progress of another lock may resolve each of
    /// these.
    fn propose(&self, step: Step) -> Assessment {
        let mut holders = BTreeSet::new();
        for shard in self.draft.writers.keys() {
            if let ShardStatus::HeldBy(table) = &self.shards[*shard].0.status {
                holders.insert(table.clone());
            }
        }

        let (stops_all, _) = step.cost();
        if holders.is_empty() && !stops_all && self.group.running.is_none() {
            return Assessment::Due(step);
        }
        Assessment::LastResort { step, holders }
    }

    /// Whether all shards have the same present definition. They may differ in collations and plain
    /// indexes, unless a DDL that the lock has yet to pass changes these.
    fn is_agreed(&self) -> bool {
        // The effect of an opaque DDL, such as a new CHECK constraint, shows only in the details.
        let is_opaque = self.waiter_sets.iter().any(|waiter_set| waiter_set.ddl().is_opaque);
        if !self.draft.undefined.is_empty() || (is_opaque && !self.has_same_details()) {
            return false;
        }

        let mut definitions = self.surveys.iter().flat_map(|(_, survey)| &survey.definitions);
        let Some(first) = definitions.next().map(|it| &it.table_def) else { return true };

        let mut differences = BTreeSet::new();
        for other in definitions {
            if !agreement::is_same(first, &other.table_def) {
                return false;
            }
            differences.extend(agreement::differences(first, &other.table_def));
        }

        differences.is_empty()
            || self.draft.writers.keys().all(|it| self.changes_ahead(it).is_disjoint(&differences))
    }

    fn has_same_details(&self) -> bool {
        let mut definitions = self.surveys.iter().flat_map(|(_, survey)| &survey.definitions);
        definitions
            .next()
            .is_none_or(|first| definitions.all(|other| other.details == first.details))
    }

    /// What the source has changed since the writer's binlog position.
    fn changes_ahead(&self, writer: &Shard) -> BTreeSet<ElementKey> {
        match self.present(writer) {
            Some(present) if !self.is_replicating(writer) => {
                agreement::differences(self.draft.writers[writer].1, present)
            }
            Some(_) | None => BTreeSet::new(),
        }
    }

    /// Whether the writer has no DDL left between its binlog position and the end of the binlog
    /// that changes its definition.
    fn is_up_to_date(&self, writer: &Shard) -> bool {
        let (_, tracked) = self.draft.writers[writer];
        self.is_replicating(writer)
            || (self.present(writer).is_some_and(|present| agreement::is_same(tracked, present))
                && self.changes_ahead(writer).is_empty())
    }

    fn is_replicating(&self, shard: &Shard) -> bool {
        self.shards[shard].0.status == ShardStatus::Replicating
    }

    fn present(&self, shard: &Shard) -> Option<&'a Table> {
        self.shards[shard].1
    }

    /// Why the table is not restorable. `None` if it is.
    fn other_rows(&self) -> Option<String> {
        let gone = self.task.gone.first();
        gone.map(|source| format!("the table may have rows of source `{source}`, which is gone"))
            .or_else(|| self.first_obstacle(|inspection| &inspection.other_rows))
    }

    fn first_obstacle(&self, of: fn(&Inspection) -> &Option<String>) -> Option<String> {
        self.inspections().find_map(|inspection| of(inspection).clone())
    }

    fn inspections(&self) -> impl Iterator<Item = &'a Inspection> {
        self.surveys.iter().filter_map(|(_, survey)| survey.inspection.as_ref())
    }
}
