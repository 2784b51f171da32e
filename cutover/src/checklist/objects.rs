//! The item Objects: the sources' views and stored programs, which replication does not migrate.
//!
//! What the target lacks and can take becomes a [`Program`] of the plan. The cutover never replaces an object that the
//! target has.

mod functions;
mod restoration;
mod source;
mod target;
mod user;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use dm_cutover_machine::{
    checklist::{Finding, Item, Topic},
    plan::{Program, Role},
};
use dm_cutover_rules::{
    object::{Creation, Kind, Object},
    routes::Routes,
    script::Section,
};
use dm_model::{
    TableName,
    human::{plural, short_list},
};
use dm_mysql::inspector::Inspector;

use crate::{Address, Inventory, Migration, Result};

pub(crate) use self::user::current_user;
use self::{functions::Functions, restoration::Restoration, source::SourceObjects};
use crate::checklist::{definitions, dialects, problem::ChecklistProblem, settings::set_globally};

/// The statements that [`create`](crate::checklist::create) sends for a trigger.
const N_ROUND_TRIPS: u32 = 8;
/// The server's own work for CREATE TRIGGER, as measured on MySQL 8.4; MariaDB 10.11 took 3 ms.
const TRIGGER_WORK: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(crate) struct Objects {
    /// In the order of the migration's sources.
    pub(crate) routes: Vec<Routes>,
    /// The quoted definers of the objects that the target has or can take.
    pub(crate) definers: BTreeSet<String>,
    pub(crate) irreversible: Vec<String>,
    /// What the target lacks, in the order of creation.
    missing: Vec<Creation>,
    creatable: Vec<Creation>,
    functions: Functions,
    /// The target's events that are disabled there and enabled in a source, as after a cutover in the other direction.
    disabled_events: Vec<Object>,
    /// Empty if there are several sources, because they have no reverse task.
    restorations: Vec<Restoration>,
    findings: Vec<Finding>,
    /// DM's user may not read all objects of a source.
    has_hidden: bool,
    round_trip: Duration,
}

/// An object of a source that the target has, too.
struct Existing {
    creation: Creation,
    found: Object,
    differs: bool,
}

impl Objects {
    pub(crate) async fn read(migration: &Migration, inventory: &Inventory) -> Result<Self> {
        let (mut target, address) = (migration.connect_target().await?, migration.target_address());
        let stored = definitions::stored_objects(&mut target).await?;
        let in_target: BTreeMap<_, _> = stored.iter().map(|it| ((it.kind, inventory.key(&it.name)), it)).collect();
        let runs_events = target.is_on("event_scheduler").await?;
        let mut objects = Self { round_trip: round_trip(&mut target).await?, ..Self::default() };
        let (mut existing, mut events) = (Vec::new(), Vec::new());
        for (source_idx, source) in migration.sources.iter().enumerate() {
            let read = Box::pin(SourceObjects::read(source_idx, source, inventory)).await?;
            for creation in read.creations {
                if creation.object.kind == Kind::Event && creation.object.is_active && read.runs_events != runs_events {
                    events.push(creation.clone());
                }
                let Some(&found) = in_target.get(&(creation.object.kind, inventory.key(&creation.name))) else {
                    objects.add_missing(creation);
                    continue;
                };
                let definition = definitions::definition(&mut target, found).await?;
                let differs = creation.differs_from(definition, dialects(&read.facts, target.facts()));
                existing.push(Existing { creation, found: found.clone(), differs });
            }
            objects.routes.push(read.routes);
            objects.has_hidden |= read.hidden.is_some();
            objects.findings.extend(read.hidden);
            objects.irreversible.extend(read.irreversible);
            if migration.sources.len() == 1 {
                objects.restorations = read.restorations;
            }
        }
        objects.functions = Box::pin(Functions::read(migration, &mut target, &stored, &mut objects.missing)).await?;
        objects.missing = target::with_refusals(&mut target, inventory, std::mem::take(&mut objects.missing)).await?;
        // The finding about the source's privileges has the fix for these.
        let is_hidden =
            |it: &&Creation| objects.has_hidden && it.original.sql.is_empty() && !it.original.is_inconvertible;
        let readable: Vec<&Creation> = objects.missing.iter().filter(|it| !is_hidden(it)).collect();
        let (creatable, findings) = Box::pin(target::creatable(migration, &readable)).await?;
        objects.findings.extend(findings);
        if !inventory.unscripted_objects.is_empty() {
            objects
                .findings
                .push(ChecklistProblem::Refused { objects: short_list(&inventory.unscripted_objects) }.blocks([]));
        }
        let is_created = |it: &Creation| creatable.iter().any(|other| other.title() == it.title());
        let lost: Vec<&Creation> = objects.missing.iter().filter(|it| it.object.is_active && !is_created(it)).collect();
        objects.irreversible.extend((!lost.is_empty()).then(|| format!("the target would lack {}", titles(lost))));
        objects.creatable = creatable;
        let possible = objects.missing.iter().filter(|it| it.refusal.is_none()).map(|it| &it.object);
        objects.definers = possible.chain(existing.iter().map(|it| &it.found)).map(Object::quoted_definer).collect();
        if !events.is_empty() && !target.facts().is_tidb {
            let disable = events.iter().map(|it| format!("{};", it.object.alter_event("DISABLE")));
            let start = set_globally(target.facts(), "event_scheduler = ON");
            objects.findings.push(match runs_events {
                true => ChecklistProblem::SchedulerOn { events: titles(&events) }.blocks_until(&address, disable),
                false => ChecklistProblem::SchedulerOff { events: titles(&events) }.blocks_until(&address, [start]),
            });
        }
        let is_replicated = migration.sources.iter().any(|it| it.is_replicated());
        let runs = |it: &Object| it.is_active && if it.kind == Kind::Event { runs_events } else { is_replicated };
        let (running, idle) = existing.into_iter().partition(|it| runs(&it.found));
        objects.report_running(&address, running);
        objects.compare_idle(&mut target, &address, inventory, idle).await?;
        Ok(objects)
    }

    pub(crate) fn item(&self) -> Item {
        let count = |kind| self.creatable.iter().filter(|it| it.object.kind == kind).count();
        let kinds = [Kind::View, Kind::Function, Kind::Procedure, Kind::Trigger, Kind::Event];
        let kinds = kinds.into_iter().filter(|kind| count(*kind) > 0);
        let kinds: Vec<String> = kinds.map(|kind| plural(count(kind), &kind.keyword().to_lowercase())).collect();
        let mut summary = match self.creatable.len() {
            0 if self.has_hidden => "Not all objects can be read.".to_owned(),
            0 if self.missing.is_empty() => "The target lacks no view, routine, trigger or event.".to_owned(),
            0 => format!("The target lacks {}.", plural(self.missing.len(), "object")),
            _ => format!("The cutover creates {}.", kinds.join(", ")),
        };
        if !self.disabled_events.is_empty() {
            summary += &format!(" It enables {}.", plural(self.disabled_events.len(), "event"));
        }
        if let n_triggers @ 1.. = count(Kind::Trigger) {
            let pause_ms = (self.round_trip * N_ROUND_TRIPS + TRIGGER_WORK).as_millis() * n_triggers as u128;
            summary += &format!(" Triggers add about {} to the pause.", dm_model::human::millis(pause_ms));
        }
        Item::new(Topic::Objects, summary, self.findings.clone())
    }

    pub(crate) fn programs(&self) -> Vec<Program> {
        let passive: Vec<&Creation> = self.creatable.iter().filter(|it| is_passive(it)).collect();
        let active = self.creatable.iter().filter_map(|it| match it.object.kind {
            Kind::Function | Kind::Procedure | Kind::View => None,
            Kind::Trigger => Some(program(Role::Trigger, it)),
            Kind::Event => Some(program(Role::Event, it)),
        });
        let created = self.functions.programs(&passive).into_iter().chain(active);
        let enabled = self.disabled_events.iter().map(|it| Program {
            role: Role::Event,
            title: format!("EVENT {}", it.name),
            create: vec![it.alter_event("ENABLE")],
            drop: it.alter_event("DISABLE"),
        });
        let restored = self.restorations.iter().filter_map(Restoration::trigger);
        created.chain(enabled).chain(restored.map(|it| program(Role::SourceTrigger, it))).collect()
    }

    /// The views and routines that the target lacks.
    pub(crate) fn missing_names(&self) -> BTreeSet<TableName> {
        target::names(&self.missing)
    }

    /// Those of them that it cannot take.
    pub(crate) fn refused_names(&self) -> BTreeSet<TableName> {
        self.missing.iter().filter(|it| is_passive(it) && it.refusal.is_some()).map(|it| it.name.clone()).collect()
    }

    pub(crate) fn script(&self) -> Vec<Section> {
        let title = "The cutover creates what is not marked as skipped. Create triggers and events only after it.";
        let head = (!self.missing.is_empty()).then(|| Section { title: title.to_owned(), ..Section::default() });
        head.into_iter().chain(self.missing.iter().map(Creation::to_section)).collect()
    }

    pub(crate) fn restore_script(&self) -> Vec<Section> {
        self.restorations.iter().map(Restoration::to_section).collect()
    }

    /// Puts the missing views and routines before the `grants` on them, so that the operator can run the script before
    /// the cutover. It can be repeated.
    pub(crate) fn before(&self, grants: Vec<Section>) -> Vec<Section> {
        let replaced = self.missing.iter().filter(|it| is_passive(it) && !grants.is_empty()).map(|creation| {
            let mut section = creation.to_section();
            section.statements.insert(0, creation.drop_sql());
            section
        });
        let mut sections: Vec<Section> = replaced.collect();
        if !sections.is_empty() {
            let title =
                "Without NO_AUTO_CREATE_USER, a GRANT would create a missing account with no password.".to_owned();
            sections.push(Section { title, statements: vec!["SET sql_mode = DEFAULT".to_owned()], refusal: None });
        }
        let refused: Vec<&Creation> = self.missing.iter().filter(|it| is_passive(it) && it.refusal.is_some()).collect();
        for mut grant in grants {
            let object = refused.iter().find(|it| grant.statements.concat().contains(&it.name.to_string()));
            grant.refusal = object.map(|it| format!("the target lacks {}", it.title()));
            sections.push(grant);
        }
        sections
    }

    /// Shards usually have the same objects, which are created once.
    fn add_missing(&mut self, new: Creation) {
        match self.missing.iter_mut().find(|it| it.object.kind == new.object.kind && it.name == new.name) {
            Some(known) if known.definition.sql == new.definition.sql => {}
            Some(known) => known.refusal = Some("the shards define it differently".to_owned()),
            None => self.missing.push(new),
        }
    }

    fn report_running(&mut self, address: &Address, running: Vec<Existing>) {
        let stop = |it: &Existing| match it.found.kind {
            Kind::Event => Some(it.found.alter_event("DISABLE")),
            // The operator's own version of a trigger would be lost.
            _ => (!it.differs && it.creation.refusal.is_none()).then(|| it.creation.drop_sql()),
        };
        if !running.is_empty() {
            let commands: BTreeSet<String> = running.iter().filter_map(stop).map(|sql| sql + ";").collect();
            let objects = titles(running.iter().map(|it| &it.creation));
            self.findings.push(ChecklistProblem::RunsTwice { objects }.blocks_until(address, commands));
        }
    }

    /// Another definition is the operator's adaptation if the target cannot take the source's, and stale otherwise.
    async fn compare_idle(
        &mut self,
        target: &mut Inspector,
        address: &Address,
        inventory: &Inventory,
        idle: Vec<Existing>,
    ) -> Result<()> {
        let differing = idle.iter().filter(|it| it.differs).map(|it| it.creation.clone()).collect();
        let mut stale = target::with_refusals(target, inventory, differing).await?;
        stale.retain(|it| it.refusal.is_none());
        for Existing { creation, found, .. } in idle {
            let is_stale = stale.iter().any(|it| it.title() == creation.title());
            let is_listed = self.disabled_events.iter().any(|it| it.name == found.name);
            if creation.object.is_active && !found.is_active && !is_stale && !is_listed {
                self.disabled_events.push(found);
            }
        }
        if !stale.is_empty() {
            let commands: BTreeSet<String> = stale.iter().map(|it| it.drop_sql() + ";").collect();
            self.findings
                .push(ChecklistProblem::OtherDefinition { objects: titles(&stale) }.blocks_until(address, commands));
        }
        Ok(())
    }
}

/// The shortest of a few.
async fn round_trip(server: &mut Inspector) -> Result<Duration> {
    let mut shortest = Duration::MAX;
    for _ in 0..3 {
        let start = Instant::now();
        server.execute("DO 0").await?;
        shortest = shortest.min(start.elapsed());
    }
    Ok(shortest)
}

fn program(role: Role, creation: &Creation) -> Program {
    let create = creation.definition.statements(&creation.name.schema);
    Program { role, title: creation.title(), create, drop: creation.drop_sql() }
}

fn is_passive(creation: &Creation) -> bool {
    matches!(creation.object.kind, Kind::Function | Kind::Procedure | Kind::View)
}

fn titles<'a>(objects: impl IntoIterator<Item = &'a Creation>) -> String {
    short_list(objects.into_iter().map(Creation::title))
}
