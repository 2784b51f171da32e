//! The items of the checklist that concern one target. Only a rollback to several former sources
//! has more than one.
//!
//! A rollback is evaluated as a cutover of the opposite task, so its target is a former source.
//! `Migration` is the subject of the cutover; its `locate` and `located` mark findings and errors
//! with the former source that they are about. A *restriction* is one part of a write block, such
//! as a locked account or `read_only`.

use std::sync::Arc;

use dm_cutover::{
    Inventory, Migration, Result,
    checklist::{self, Fingerprint, ObjectUpdate, Review},
    proof::Data,
    repair, write_block,
};
use dm_cutover_machine::{
    checklist::{Finding, Item, Topic},
    plan::{Account, Plan, Program, Restriction, Role},
    rollback::Method,
};
use dm_cutover_rules::rollback_plan::reverse_name;
use dm_model::{TaskName, quoting::quote_identifier};
use dm_state::State;

use super::{LocalStatus, comparison, throttles};
use crate::cutover::{problem::DriverProblem, revocable, run};

/// What the steps after the check need for one target.
pub(in crate::cutover) struct Part {
    /// It covers only what moves to that target.
    pub(in crate::cutover) migration: Migration,
    pub(in crate::cutover) inventory: Arc<Inventory>,
    /// The changes to views and stored programs in that target.
    pub(in crate::cutover) update: ObjectUpdate,
    /// Hashes of the sources' definitions, by which a later step notices DDL since the check.
    pub(in crate::cutover) fingerprint: Fingerprint,
}

/// The evaluation of one target.
pub(super) struct Reviewed {
    migration: Migration,
    pub(super) inventory: Arc<Inventory>,
    /// Its items include Statements.
    pub(super) review: Review,
    /// What keeps the application from writing to the target.
    restrictions: Vec<Restriction>,
    /// The accounts among those.
    pub(super) own_locks: Vec<Account>,
    /// For the item Writers.
    pub(super) of_writers: Vec<Finding>,
}

/// The evaluations of all targets.
#[derive(Default)]
pub(super) struct Merged {
    pub(super) items: Vec<Item>,
    pub(super) scripts: Vec<(String, String)>,
    pub(super) programs: Vec<Program>,
    /// It has only the restrictions of the targets.
    pub(super) plan: Plan,
    pub(super) parts: Vec<Part>,
}

impl Reviewed {
    /// `migration` has only one target. It adds the shard-DDL locks to `data`.
    pub(super) async fn read(
        status: &LocalStatus<'_>,
        state: &State,
        migration: Migration,
        data: &mut Data,
    ) -> Result<Self> {
        let inventory = Box::pin(Inventory::read(&migration)).await?;
        let (mut restrictions, of_writers) =
            Box::pin(write_block::assess_target(&migration, inherited(state, &migration))).await?;
        let own_locks = restrictions.iter().filter_map(|restriction| match restriction {
            Restriction::LockedAccount(account) => Some(account.clone()),
            Restriction::ReadOnly
            | Restriction::SuperReadOnly
            | Restriction::DisabledEvent { .. } => None,
        });
        let own_locks: Vec<_> = own_locks.collect();

        let last = status.leading.statements.last(&migration.task);
        let throttles = throttles(state, &migration.task);
        let proxied = status.leading.proxies.workloads(state, &migration.task).await;
        let compares = migration.options.rollback == Some(Method::Compare);
        let (statements, recorded) = if compares {
            let summary = "The application has run on the former source before.";
            (Item::new(Topic::Statements, summary, Vec::new()), Default::default())
        } else {
            dm_statement_check::checklist_item(
                &migration,
                &inventory,
                status,
                throttles,
                proxied,
                last.as_deref(),
            )
            .await
        };

        // Read the inventory again. Checking the statements takes seconds, and the review's
        // fingerprint would not notice a DDL in that time.
        let mut inventory = Box::pin(Inventory::read(&migration)).await?;
        data.add_locks(&migration, &mut inventory, status);

        // A rollback compares the servers' settings without recorded statements, as
        // `known_findings` did at the cutover, so that the findings of both are equal.
        let usage = match migration.options.rollback {
            Some(_) => checklist::Recorded::default(),
            None => dm_statement_check::recorded(&recorded),
        };
        let covers_writes_to = |name: &str| recorded.covers_writes_to(name);
        let review =
            checklist::review(&migration, &inventory, &own_locks, &usage, &covers_writes_to);
        let mut review = migration.located(Box::pin(review)).await?;

        let opposite = TaskName::parse(reverse_name(migration.task.as_str())).ok();
        // In a rollback, `arrival` is the cutover that is taken back. It has stored the findings
        // that existed before it, which are dropped here or reduced to warnings.
        let arrival = opposite.as_ref().and_then(|task| state.revocable_cutover(task));
        let file = migration.file_name(run::KNOWN);
        if let Some(known) = arrival.and_then(|record| record.cutover.files.get(&file)) {
            checklist::discount_known(&mut review.items, known);
        }

        if compares {
            // The repair knows how the two sides differed at the cutover, so only its verdict on
            // the tables counts.
            let summary = "The plan has the schema changes since the cutover.";
            review.items.retain(|item| item.topic != Topic::Schema);
            review.scripts.retain(|(name, _)| name != "schema");
            review.items.push(Item::new(Topic::Schema, summary, Vec::new()));

            let record = comparison::forward_record(state, &migration)?;
            let forward = revocable::migration(status.context, &record)?;
            let source_idx = migration.former_source().map_or(0, |former| former.idx);
            let source = forward.sources.get(source_idx).ok_or(DriverProblem::Reconfigured)?;
            let cutover = &record.cutover;
            repair::restore_programs(cutover, source, &inventory, &mut review, &mut restrictions);
        }

        review.items.push(statements);
        let of_writers = migration.locate(of_writers);
        let inventory = Arc::new(inventory);

        Ok(Self { migration, inventory, review, restrictions, own_locks, of_writers })
    }
}

impl Merged {
    pub(super) fn of(reviewed: Vec<Reviewed>) -> Self {
        let mut merged = Self::default();
        let mut items = Vec::new();

        for Reviewed { migration, inventory, review, restrictions, .. } in reviewed {
            for item in review.items {
                let item = Item { findings: migration.locate(item.findings), ..item };
                items.push((migration.target_address().to_string(), item));
            }

            let source = migration.former_source().map(|former| former.id.clone());
            let programs = review.programs.into_iter();
            merged.programs.extend(
                programs.map(|program| Program {
                    source: source.clone().or(program.source),
                    ..program
                }),
            );
            match source {
                Some(source) => drop(merged.plan.former_restrictions.insert(source, restrictions)),
                None => merged.plan.target_restrictions = restrictions,
            }

            let scripts = review.scripts.into_iter();
            merged.scripts.extend(scripts.map(|(name, text)| (migration.file_name(&name), text)));
            let Review { update, fingerprint, .. } = review;
            merged.parts.push(Part { migration, inventory, update, fingerprint });
        }

        merged.items = match merged.parts.len() {
            1 => items.into_iter().map(|(_, item)| item).collect(),
            _ => Item::merge(items),
        };
        merged
    }

    /// Makes the fixes among `items` work in the targets that have `super_read_only`.
    pub(super) fn pass_super_read_only(&self, items: &mut [Item]) {
        for Part { migration, .. } in &self.parts {
            if migration.target_restrictions(&self.plan).contains(&Restriction::SuperReadOnly) {
                for finding in items.iter_mut().flat_map(|item| &mut item.findings) {
                    finding.command =
                        migration.target_address().past_super_read_only(&finding.command);
                }
            }
        }
    }
}

/// What the cutover in the other direction has imposed on this target. Its migrated events return
/// as programs, unless the other server never got them, as TiDB has no events (TiDB manual,
/// "MySQL Compatibility").
fn inherited(state: &State, migration: &Migration) -> Vec<Restriction> {
    let opposite = TaskName::parse(reverse_name(migration.task.as_str())).ok();
    let Some(record) = opposite.and_then(|task| state.cutover_in_force(&task)) else {
        return Vec::new();
    };

    let target = migration.target.address();
    let source = record.subtasks.iter().find(|it| it.address == target).map(|it| &it.source);
    let blocks = record.cutover.plan.blocks.iter().filter(|block| Some(&block.source) == source);
    let restrictions = blocks.flat_map(|block| &block.restrictions);
    let has_moved = |restriction: &Restriction| {
        let Restriction::DisabledEvent { name, is_migrated: true, .. } = restriction else {
            return false;
        };
        let mut events =
            record.cutover.programs.iter().filter(|program| program.role == Role::Event);
        events.any(|event| event.title.ends_with(&quote_identifier(&name.table)))
    };

    restrictions.filter(|restriction| !has_moved(restriction)).cloned().collect()
}
