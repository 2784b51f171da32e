//! The part of `dmctl prepare` that brings the target's views and routines up to date.
//!
//! The order is: create the accounts, because they are the definers; [`ObjectPlan::apply`]; then plan the accounts again
//! and grant the privileges on single views and routines. MySQL drops those of a routine that is replaced.

use dm_cutover_machine::{
    checklist::Finding,
    plan::{Program, Role},
};

use crate::{
    Inventory, Migration, Result,
    checklist::{create, objects::Objects},
};

/// What DM may do with a view or routine of the target that it has not created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Adoption {
    /// It is a finding if it differs from the source's.
    Refuse,
    /// `dmctl prepare --adopt`: DM replaces it with the source's, and keeps it up to date from then on.
    Adopt,
}

/// The changes that make the target's views and routines equal to the sources'.
#[derive(Debug, Default)]
pub struct ObjectPlan {
    /// One line for each object, such as ``create VIEW `shop`.`sales` ``.
    pub changes: Vec<String>,
    /// The findings of the item Objects that remain after the changes.
    pub findings: Vec<Finding>,
    programs: Vec<Program>,
}

impl ObjectPlan {
    /// The plan to show. It assumes that the definers will exist. Changes nothing.
    ///
    /// # Errors
    /// A server does not answer.
    pub async fn preview(migration: &Migration, inventory: &Inventory, _adoption: Adoption) -> Result<Self> {
        let objects = Box::pin(Objects::read(migration, inventory)).await?;
        let programs = Vec::from_iter(objects.programs().into_iter().filter(|it| it.role == Role::Passive));
        let mut changes = Vec::from_iter(programs.iter().map(|it| format!("create {}", it.title)));
        changes.dedup();
        Ok(Self { changes, findings: objects.item().findings, programs })
    }

    /// Plans again, makes the changes with DM's own account, and returns what it has done. It can be repeated.
    ///
    /// # Errors
    /// A server refuses a change, or does not answer.
    pub async fn apply(migration: &Migration, inventory: &Inventory, adoption: Adoption) -> Result<Self> {
        let plan = Self::preview(migration, inventory, adoption).await?;
        let mut target = migration.connect_target().await?;
        for program in &plan.programs {
            create(&mut target, program).await?;
        }
        Ok(plan)
    }
}
