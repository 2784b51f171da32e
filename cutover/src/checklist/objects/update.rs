//! Creates, replaces and drops the target's views and routines, for `dmctl prepare` or a cutover,
//! and records that in the baseline. DM replaces an object only if that record shows it to be DM's
//! own.
//!
//! DDL cannot commit together with the record. So each object is first recorded as *changing*,
//! without a hash, which lets the next update replace whatever an interrupted one has left under
//! that name. An update is never undone.
//!
//! In MariaDB, a function may first be created as a stub that only returns NULL, so that creating a
//! view cannot run its code with DM's account (ADR 98).

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::plan::{Program, Role};
use dm_cutover_rules::object::{
    Creation, Kind, Object,
    baseline::{Entry, Version},
};
use dm_model::TableName;
use dm_mysql::inspector::Inspector;

use super::record;
use crate::{
    Blockers, Failure, Inventory, Migration, Result,
    checklist::{
        definitions,
        program::{create, remove},
    },
};

/// The statements that make the target's views and routines equal to the sources'.
#[derive(Debug, Default)]
pub struct ObjectUpdate {
    pub(super) changes: Vec<Change>,
    pub(super) steps: Vec<Step>,
    /// Entries of the baseline for objects that do not change.
    pub(super) observed: Vec<Entry>,
}

/// What happens to one object of the target.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) verb: Verb,
    pub(super) kind: Kind,
    name: TableName,
    /// `None` if the object is dropped.
    source: Option<Version>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Create,
    Replace,
    Drop,
}

/// One statement to execute. A `Change` may need several.
#[derive(Debug)]
pub(super) enum Step {
    Create(Program),
    Drop(Program),
}

impl ObjectUpdate {
    /// One line for each object, such as ``replace VIEW `shop`.`sales` ``.
    pub fn lines(&self) -> Vec<String> {
        let line = |change: &Change| match change.verb {
            Verb::Create => format!("create {}", change.title()),
            Verb::Replace => format!("replace {}", change.title()),
            Verb::Drop => format!("drop {}", change.title()),
        };
        self.changes.iter().map(line).collect()
    }

    /// The views and routines that the target gets.
    pub(crate) fn created(&self) -> impl Iterator<Item = &TableName> {
        self.changes.iter().filter(|change| change.verb == Verb::Create).map(|change| &change.name)
    }

    /// Makes the changes on `session`, which is DM's in the target. After a failure, a new plan has
    /// what remains.
    ///
    /// # Errors
    /// The target refuses statements, or does not answer. The other statements have run, so no stub
    /// remains needlessly.
    pub async fn apply(
        &self,
        migration: &Migration,
        inventory: &Inventory,
        session: &mut Inspector,
    ) -> Result<()> {
        if self.changes.is_empty() && self.observed.is_empty() {
            return Ok(());
        }

        // Not `session`: SHOW CREATE VIEW prints names differently once a default database is set.
        let mut target = migration.connect_target().await?;
        let entries: Vec<_> = self
            .changes
            .iter()
            .filter_map(Change::announcement)
            .chain(self.observed.clone())
            .collect();
        record::store(migration, &mut target, &entries).await?;

        let mut failed = BTreeSet::new();
        let mut findings = Vec::new();
        for step in &self.steps {
            let (Step::Create(program) | Step::Drop(program)) = step;
            migration.say_held_up(
                format!("the metadata lock to change {}", program.title),
                Blockers::Target,
            );

            let outcome = match step {
                Step::Create(program) => create(session, program).await,
                Step::Drop(program) => remove(session, program).await,
            };

            if let Err(Failure(causes)) = outcome {
                // A new function may be a stub by now. Whatever the drop leaves is recorded as
                // stale below.
                if self.creates_function(&program.title) {
                    let _stays_stale = remove(session, program).await;
                }
                if failed.insert(program.title.clone()) {
                    findings.extend(causes);
                }
            }
        }

        let recorded = self.record(migration, inventory, &mut target, &failed).await;
        Failure::unless_empty(findings).and(recorded)
    }

    fn creates_function(&self, title: &str) -> bool {
        self.changes.iter().any(|change| {
            (change.verb, change.kind) == (Verb::Create, Kind::Function) && change.title() == title
        })
    }

    /// Records what the target has now. `failed` are the titles of the objects that are not up to
    /// date.
    async fn record(
        &self,
        migration: &Migration,
        inventory: &Inventory,
        target: &mut Inspector,
        failed: &BTreeSet<String>,
    ) -> Result<()> {
        let stored = definitions::stored_objects(target).await?;
        let stored: BTreeMap<_, _> = stored
            .into_iter()
            .map(|found| ((found.kind, inventory.key(&found.name)), found))
            .collect();
        let mut entries = Vec::new();

        for change in &self.changes {
            match (stored.get(&(change.kind, inventory.key(&change.name))), &change.source) {
                (Some(found), Some(source)) => {
                    let version = Version::of(
                        found.name.clone(),
                        &definitions::definition(target, found).await?,
                    );
                    let is_stale = failed.contains(&change.title());
                    let source = if is_stale {
                        Version::changing(source.name.clone())
                    } else {
                        source.clone()
                    };

                    entries.push(Entry {
                        kind: change.kind,
                        source: Some(source),
                        target: Some(version),
                        is_managed: true,
                    });
                }
                // The drop has failed. The old entry stays, so the next update tries again.
                (Some(_), None) => {}
                (None, _) => record::forget(migration, target, change.kind, &change.name).await?,
            }
        }

        Ok(record::store(migration, target, &entries).await?)
    }
}

impl Change {
    /// `found` is the object that the target has under that name.
    pub(super) fn to(creation: &Creation, found: Option<&Object>) -> Self {
        let verb = if found.is_some() { Verb::Replace } else { Verb::Create };
        let kind = creation.object.kind;
        let source = Some(Version::of(creation.object.name.clone(), &creation.original));
        Self { verb, kind, name: creation.name.clone(), source }
    }

    /// The removal of an object of the target, with its step.
    pub(super) fn dropping(found: &Object) -> (Self, Step) {
        let change =
            Self { verb: Verb::Drop, kind: found.kind, name: found.name.clone(), source: None };
        let drop = format!("DROP {} IF EXISTS {}", found.kind.keyword(), found.name);
        let step = Step::Drop(Program {
            role: Role::Passive,
            title: change.title(),
            create: Vec::new(),
            drop,
            source: None,
        });

        (change, step)
    }

    fn title(&self) -> String {
        format!("{} {}", self.kind.keyword(), self.name)
    }

    /// The entry that records the object as changing, before the DDL runs. `None` for a drop.
    fn announcement(&self) -> Option<Entry> {
        let source = Some(Version::changing(self.source.as_ref()?.name.clone()));
        Some(Entry {
            kind: self.kind,
            source,
            target: Some(Version::changing(self.name.clone())),
            is_managed: true,
        })
    }
}
