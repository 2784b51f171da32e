//! The item Objects: the sources' views and stored programs, which replication does not migrate.
//!
//! Views and routines become an [`ObjectUpdate`], which `dmctl prepare` or the cutover applies
//! while the task replicates. Triggers and events become the cutover's [`Program`]s. DM replaces or
//! drops only what it has created or adopted, and in a rollback what has changed since the cutover.
//!
//! `Objects::read` makes the plan for both, and changes nothing. Its terms:
//!
//! - The field `is_active` is true for triggers and events, except for a disabled event.
//! - A `Creation` is one object of a source with its name and definition in the target; its
//!   `refusal` says why DM cannot create it there.
//! - A *restoration* is the definition with which a source gets a trigger or event back in a
//!   rollback.

mod active;
mod calls;
mod dependencies;
mod functions;
mod passive;
mod record;
mod restoration;
mod source;
mod target;
mod update;
mod user;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use dm_cutover_machine::{
    checklist::{Finding, Item, Severity, Topic},
    plan::{Program, Role},
    rollback::Method,
};
use dm_cutover_rules::{
    object::{Creation, Kind, Object},
    routes::Routes,
    script::Section,
};
use dm_model::{
    SourceId, TableName,
    human::{plural, short_list, short_list_of_clauses},
};
use dm_mysql::inspector::Inspector;

use crate::{Address, Inventory, Migration, Result};

pub use self::update::ObjectUpdate;
pub(crate) use self::user::to_suspend_triggers;
use self::{
    dependencies::{Catalog, Dependencies},
    functions::Functions,
    passive::Comparison,
    restoration::Restoration,
    source::SourceObjects,
    update::{Change, Verb},
    user::current_user,
};
use crate::checklist::{
    definitions, is_return, prepare_command, problem::ChecklistProblem, settings::set_globally,
};

/// The statements that [`create`](crate::checklist::create) sends for a trigger.
const N_ROUND_TRIPS: u32 = 8;
/// The server's own work for CREATE TRIGGER, as measured on MySQL 8.4; MariaDB 10.11 took 3 ms.
const TRIGGER_WORK: Duration = Duration::from_millis(5);

const SHARDS_DIFFER: &str = "the shards define it differently";
const LACKS_DEPENDENCY: &str = "the target lacks a table, column or routine that it uses";

/// What DM may do with a view or routine of the target that it has not created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Adoption {
    /// It is a finding if it differs from the source's.
    Refuse,
    /// `dmctl prepare --adopt`: DM replaces it with the source's, and keeps it up to date from then
    /// on.
    Adopt,
}

/// Who will apply the plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A cutover or rollback, which must not change any account's privileges.
    Cutover,
    /// `dmctl prepare`, before it has created the definers.
    Preview,
    Prepare,
}

/// The target's objects by kind and [`Inventory::key`].
type InTarget = BTreeMap<(Kind, TableName), Object>;
/// By the title of an object, the tables, columns and routines that it uses and the target lacks.
type Lacking = BTreeMap<String, BTreeSet<String>>;

/// The comparison of the objects, and the plan that results from it.
#[derive(Default)]
pub(crate) struct Objects {
    /// In the order of the migration's sources.
    pub(crate) routes: Vec<Routes>,
    /// All that the task migrates, whether or not the target has them.
    pub(crate) in_sources: Vec<Creation>,
    /// The quoted definers of the objects that the target has or can take.
    pub(crate) definers: BTreeSet<String>,
    /// Why the sources' triggers and events cannot be moved to the target and restored later. Each
    /// reason forbids a reverse task.
    pub(crate) irreversible: Vec<String>,
    pub(crate) update: ObjectUpdate,
    pub(crate) findings: Vec<Finding>,
    /// What the target lacks or has in an outdated version, in the order of creation.
    missing: Vec<Creation>,
    /// Those of `missing` that DM can create now.
    creatable: Vec<Creation>,
    /// The views that are left out because they fail in their source.
    broken: BTreeSet<TableName>,
    /// The target's events that are disabled there and enabled in a source, as after a cutover in
    /// the other direction.
    disabled_events: Vec<Object>,
    /// The titles of the target's triggers and events whose counterparts the application has
    /// dropped since the cutover in the other direction.
    retired: BTreeSet<(Kind, String)>,
    /// The titles of the target's events that are dropped, because DM creates a newer version.
    replaced_events: Vec<String>,
    /// The restorations of each source, with its ID if there are several. Empty if several sources
    /// have merged tables, because no rollback then writes to them.
    restorations: Vec<(Option<SourceId>, Vec<Restoration>)>,
    /// DM's user may not read all objects of a source.
    has_hidden: bool,
    /// The latency to the target, from which the time to create the triggers is estimated.
    round_trip: Duration,
}

/// An object of a source that the target has, too, and that DM leaves as it is.
struct Existing {
    creation: Creation,
    /// The target's object.
    found: Object,
    differs: bool,
}

impl Objects {
    pub(crate) async fn read(
        migration: &Migration,
        inventory: &Inventory,
        purpose: Purpose,
        adoption: Adoption,
    ) -> Result<Self> {
        let mut target = migration.connect_target().await?;
        let address = migration.target_address();
        let stored = definitions::stored_objects(&mut target).await?;
        let in_target: InTarget =
            stored.iter().map(|it| ((it.kind, inventory.key(&it.name)), it.clone())).collect();
        let runs_events = target.is_on("event_scheduler").await?;

        let mut objects = Self { round_trip: round_trip(&mut target).await?, ..Self::default() };
        let mut sources = Vec::new();
        for (source_idx, source) in migration.sources.iter().enumerate() {
            sources.push(
                Box::pin(SourceObjects::read(migration, source_idx, source, inventory)).await?,
            );
        }

        let mut lacking =
            objects.check_dependencies(&mut target, &address, &stored, &sources, inventory).await?;
        objects
            .findings
            .extend(Box::pin(calls::check(migration, &sources, &stored, &mut lacking)).await?);

        let baseline = Box::pin(record::read(migration, &mut target)).await?;
        let Comparison { wanted, current, unmanaged: mut existing, obsolete, mut observed } =
            Box::pin(Comparison::read(
                &mut target,
                &stored,
                &sources,
                inventory,
                &baseline,
                adoption,
            ))
            .await?;

        let active = active::Comparison::read(
            migration,
            &mut target,
            &in_target,
            &sources,
            inventory,
            &baseline,
        );
        let active = Box::pin(active).await?;
        objects.missing = wanted;
        active.wanted.into_iter().for_each(|creation| objects.add_missing(creation));
        objects.retired = active.retired;
        existing.extend(active.existing);

        // The enabled events that would start or stop running, because `event_scheduler` differs
        // between their source and the target. `first_affected` is the first such source, with its
        // number of events.
        let mut events = Vec::new();
        let mut first_affected = None;
        let merges = inventory.merged_table().is_some();
        for (source, read) in migration.sources.iter().zip(sources) {
            let is_affected = |creation: &Creation| {
                creation.object.kind == Kind::Event
                    && creation.object.is_active
                    && read.runs_events != runs_events
            };

            events.extend(read.creations.iter().filter(|it| is_affected(it)).cloned());
            if first_affected.is_none() && !events.is_empty() {
                first_affected = Some((source.address(), events.len()));
            }

            objects.in_sources.extend(read.creations);
            objects.routes.push(read.routes);
            objects.has_hidden |= read.hidden.is_some();
            objects.findings.extend(read.hidden.into_iter().chain(read.findings));
            objects.broken.extend(read.broken);
            objects.irreversible.extend(read.irreversible);

            if migration.sources.len() == 1 {
                objects.restorations.push((None, read.restorations));
            } else if !merges {
                objects.restorations.push((Some(source.id().clone()), read.restorations));
            }
        }

        objects.report_lacking(&lacking, &existing, &current);
        if target.facts().is_tidb {
            objects.findings.extend(target::views_that_lose_collations(&objects.in_sources));
        }

        let functions = Box::pin(Functions::read(
            migration,
            &mut target,
            &stored,
            &current,
            &mut objects.missing,
        ))
        .await?;

        objects.missing = target::with_refusals(
            migration,
            &mut target,
            inventory,
            std::mem::take(&mut objects.missing),
        )
        .await?;

        // An object that DM may not read, or that uses something that the target lacks, already has
        // a finding with the fix.
        let is_reported = |creation: &Creation| {
            let is_hidden = objects.has_hidden
                && creation.original.sql.is_empty()
                && !creation.original.is_inconvertible;
            is_hidden || creation.refusal.as_deref() == Some(LACKS_DEPENDENCY)
        };

        let readable: Vec<&Creation> =
            objects.missing.iter().filter(|it| !is_reported(it)).collect();
        let (creatable, findings) =
            Box::pin(target::creatable(migration, &readable, &functions, purpose)).await?;
        objects.findings.extend(findings);

        if !inventory.unscripted_objects.is_empty() {
            objects.findings.push(
                ChecklistProblem::Refused { objects: short_list(&inventory.unscripted_objects) }
                    .blocks([])
                    .about(&inventory.unscripted_objects),
            );
        }

        let is_created =
            |creation: &Creation| creatable.iter().any(|other| other.title() == creation.title());
        let lost: Vec<&Creation> =
            objects.missing.iter().filter(|it| it.object.is_active && !is_created(it)).collect();
        objects
            .irreversible
            .extend((!lost.is_empty()).then(|| format!("the target would lack {}", titles(lost))));
        objects.creatable = creatable;

        if purpose == Purpose::Cutover {
            objects.spare_grants(migration, &mut target, inventory, &in_target).await?;
            let missing = objects.missing.iter().filter(|creation| !is_passive(creation));
            observed.extend(active.observed);
            observed
                .extend(missing.map(|creation| active::announcement(creation, &objects.creatable)));
        }

        // An object that only the former source has is not recorded. With such an entry, a later
        // cutover would leave it out.
        observed.retain(|entry| entry.source.is_some() || !is_return(migration));

        let replaced = objects.creatable.iter().filter(|creation| {
            creation.object.kind == Kind::Event
                && in_target.contains_key(&(Kind::Event, inventory.key(&creation.name)))
        });
        objects.replaced_events = replaced.map(Creation::title).collect();

        objects.update = ObjectUpdate {
            observed,
            ..objects.plan_update(&functions, &obsolete, inventory, &in_target)
        };

        let possible = objects
            .missing
            .iter()
            .filter(|it| it.refusal.is_none())
            .chain(&current)
            .map(|it| &it.object);
        objects.definers = possible
            .chain(existing.iter().map(|it| &it.found))
            .map(Object::quoted_definer)
            .collect();

        if let Some((source, n_events)) = first_affected
            && !target.facts().is_tidb
        {
            // A fix is for one server. The next checklist has that of the next source.
            let disable = events[..n_events]
                .iter()
                .map(|creation| creation.object.alter_event("DISABLE").join("; ") + ";");
            let start = set_globally(target.facts(), "event_scheduler = ON");
            let finding = match runs_events {
                true => ChecklistProblem::SchedulerOn { events: titles(&events) }
                    .blocks_until(&source, disable),
                false => ChecklistProblem::SchedulerOff { events: titles(&events) }
                    .blocks_until(&address, [start]),
            };
            objects.findings.push(finding.about(events.iter().map(Creation::title)));
        }

        // A trigger of the target would fire on the rows that replication writes. That does not
        // apply to a rollback by comparison, which drops the triggers before it writes.
        let is_replicated = migration.options.rollback != Some(Method::Compare)
            && migration.sources.iter().any(|it| it.is_replicated());
        let runs = |object: &Object| {
            object.is_active && if object.kind == Kind::Event { runs_events } else { is_replicated }
        };

        let (running, idle) = existing.into_iter().partition(|it| runs(&it.found));
        objects.report_running(&address, running);
        objects.compare_idle(migration, &mut target, inventory, idle).await?;

        Ok(objects)
    }

    pub(crate) fn item(&self) -> Item {
        let changed = |verb| {
            self.update
                .changes
                .iter()
                .filter(move |change| change.verb == verb)
                .map(|change| change.kind)
        };
        let active: Vec<_> = self
            .creatable
            .iter()
            .map(|it| it.object.kind)
            .filter(|kind| !kind.is_passive())
            .collect();
        let clauses = [
            ("creates", counted(changed(Verb::Create).chain(active.iter().copied()))),
            ("replaces", counted(changed(Verb::Replace))),
            ("drops", counted(changed(Verb::Drop))),
        ];

        let clauses = clauses.iter().filter(|(_, objects)| !objects.is_empty());
        let clauses: Vec<_> = clauses.map(|(verb, objects)| format!("{verb} {objects}")).collect();
        let mut summary = match clauses.len() {
            0 if self.has_hidden => "Not all objects can be read.".to_owned(),
            0 if self.missing.is_empty() => {
                "The target lacks no view, routine, trigger or event.".to_owned()
            }
            0 => format!("The target lacks {}.", plural(self.missing.len(), "object")),
            _ => format!("The cutover {}.", clauses.join("; it ")),
        };

        if !self.retired.is_empty() {
            let titles = short_list(self.retired.iter().map(|(_, title)| title));
            summary += &format!(" DM drops {titles}, as the application has.");
        }

        if !self.disabled_events.is_empty() {
            summary += &format!(" It enables {}.", plural(self.disabled_events.len(), "event"));
        }

        if let n_triggers @ 1.. = active.iter().filter(|kind| **kind == Kind::Trigger).count() {
            let pause_ms =
                (self.round_trip * N_ROUND_TRIPS + TRIGGER_WORK).as_millis() * n_triggers as u128;
            summary +=
                &format!(" Triggers add about {} to the pause.", dm_model::human::millis(pause_ms));
        }

        Item::new(Topic::Objects, summary, self.findings.clone())
            .with_evidence("the definitions, but not all that they use")
    }

    /// The triggers and events that the cutover drops, creates or enables in the target, and the
    /// sources' triggers that a rollback restores.
    pub(crate) fn programs(&self) -> Vec<Program> {
        let created = self.creatable.iter().filter_map(|creation| match creation.object.kind {
            Kind::Function | Kind::Procedure | Kind::View => None,
            Kind::Trigger => Some(program(Role::Trigger, creation)),
            Kind::Event => Some(program(Role::Event, creation)),
        });

        let enabled = self.disabled_events.iter().map(|event| Program {
            role: Role::Event,
            title: format!("EVENT {}", event.name),
            create: event.alter_event("ENABLE").into(),
            drop: event.alter_event("DISABLE").join("; "),
            source: None,
        });
        let restored = self.restorations.iter().flat_map(|(source, restorations)| {
            restorations.iter().filter_map(Restoration::trigger).map(|creation| Program {
                source: source.clone(),
                ..program(Role::SourceTrigger, creation)
            })
        });

        let dropped = self.retired(Kind::Event).chain(self.replaced_events.clone()).map(|title| {
            let drop = title.replacen("EVENT", "DROP EVENT IF EXISTS", 1);
            Program { role: Role::Event, title, create: vec![drop.clone()], drop, source: None }
        });

        dropped.chain(created).chain(enabled).chain(restored).collect()
    }

    /// The titles of the target's triggers or events that the application no longer has.
    pub(crate) fn retired(&self, kind: Kind) -> impl Iterator<Item = String> {
        self.retired.iter().filter(move |(own, _)| *own == kind).map(|(_, title)| title.clone())
    }

    /// The views and routines that the target lacks.
    pub(crate) fn missing_names(&self) -> BTreeSet<TableName> {
        &target::names(&self.missing) | &self.broken
    }

    /// Those of `missing_names` that cannot be created in the target.
    pub(crate) fn refused_names(&self) -> BTreeSet<TableName> {
        self.missing
            .iter()
            .filter(|it| is_passive(it) && it.refusal.is_some())
            .map(|it| it.name.clone())
            .chain(self.broken.iter().cloned())
            .collect()
    }

    pub(crate) fn script(&self) -> Vec<Section> {
        let title = "The cutover creates what is not marked as skipped. \
                     Create triggers and events only after it.";
        let head = (!self.missing.is_empty())
            .then(|| Section { title: title.to_owned(), ..Section::default() });
        head.into_iter().chain(self.missing.iter().map(Creation::to_section)).collect()
    }

    /// One script for each source, after its name.
    pub(crate) fn restore_scripts(&self) -> impl Iterator<Item = (String, Vec<Section>)> {
        self.restorations.iter().map(|(source, restorations)| {
            let suffix = source.as_ref().map_or_else(String::new, |id| format!("-{id}"));
            let sections = restorations.iter().map(Restoration::to_section).collect();
            (format!("restore-source{suffix}"), sections)
        })
    }

    /// Shards usually have the same objects, which are created once.
    fn add_missing(&mut self, new: Creation) {
        match self
            .missing
            .iter_mut()
            .find(|it| it.object.kind == new.object.kind && it.name == new.name)
        {
            Some(known) if known.definition.sql == new.definition.sql => {}
            Some(known) => known.refusal = Some(SHARDS_DIFFER.to_owned()),
            None => self.missing.push(new),
        }
    }

    /// Reports what DM's user cannot look up in the target, and returns what the target lacks.
    async fn check_dependencies(
        &mut self,
        target: &mut Inspector,
        address: &Address,
        stored: &[Object],
        sources: &[SourceObjects],
        inventory: &Inventory,
    ) -> Result<Lacking> {
        if sources.iter().all(|source| source.creations.is_empty()) {
            return Ok(Lacking::new());
        }

        let mut in_target = Catalog::read(target, stored).await?;
        let mut found = Dependencies::default();

        for creation in sources.iter().flat_map(|source| &source.creations) {
            in_target.add(creation.object.kind, &creation.name);
        }

        for source in sources {
            let Some(in_source) = &source.catalog else { continue };
            source
                .creations
                .iter()
                .for_each(|creation| found.add(creation, in_source, &in_target, inventory));
        }

        if !found.unseen.is_empty() {
            let problem = ChecklistProblem::UnseenDependencies { names: short_list(&found.unseen) };
            let grants = in_target.grants.statements(&found.privileges);
            self.findings.push(problem.with_sql(Severity::NotChecked, address, grants));
        }

        Ok(found.lacking)
    }

    /// Refuses the missing objects that would fail, and reports them with the target's equal ones,
    /// which fail, too.
    fn report_lacking(&mut self, lacking: &Lacking, existing: &[Existing], current: &[Creation]) {
        let equal = existing.iter().filter(|it| !it.differs).map(|it| &it.creation).chain(current);
        let mut failing: BTreeSet<_> = equal.map(Creation::title).collect();
        for creation in &mut self.missing {
            if creation.refusal.is_none() && lacking.contains_key(&creation.title()) {
                creation.refusal = Some(LACKS_DEPENDENCY.to_owned());
                failing.insert(creation.title());
            }
        }

        let mut uses = Vec::new();
        let mut all = Vec::new();
        for (title, names) in lacking.iter().filter(|(title, _)| failing.contains(*title)) {
            uses.push(format!("{}, which {title} uses", short_list(names)));
            all.extend(names.iter().map(|name| format!("{title} {name}")));
        }

        if !uses.is_empty() {
            let problem =
                ChecklistProblem::LackingDependencies { uses: short_list_of_clauses(&uses) };
            self.findings.push(problem.blocks([]).about(all));
        }
    }

    /// MySQL replaces a routine by dropping it, which removes the grants on it (MySQL manual,
    /// "GRANT Statement"), and a cutover does not grant privileges. So such routines are removed
    /// from `creatable`, and a finding asks for `dmctl prepare`.
    async fn spare_grants(
        &mut self,
        migration: &Migration,
        target: &mut Inspector,
        inventory: &Inventory,
        in_target: &InTarget,
    ) -> Result<()> {
        let is_replaced = |creation: &Creation| {
            matches!(creation.object.kind, Kind::Function | Kind::Procedure)
                && in_target.contains_key(&(creation.object.kind, inventory.key(&creation.name)))
        };
        if !self.creatable.iter().any(is_replaced) {
            return Ok(());
        }

        let granted = target::granted_routines(target).await?;
        let is_granted = |name: &TableName| {
            granted.contains(&TableName::new(name.schema.to_lowercase(), name.table.to_lowercase()))
        };

        let (spared, others): (Vec<Creation>, Vec<Creation>) = std::mem::take(&mut self.creatable)
            .into_iter()
            .partition(|it| is_replaced(it) && is_granted(&it.name));
        self.creatable = others;

        if !spared.is_empty() {
            let command = prepare_command(migration);
            self.findings.push(
                ChecklistProblem::GrantedRoutines { objects: titles(&spared) }
                    .blocks([command])
                    .about(spared.iter().map(Creation::title)),
            );
        }

        Ok(())
    }

    /// Drops come first, because a new object may differ from an `obsolete` one only in the case of
    /// its name.
    fn plan_update(
        &self,
        functions: &Functions,
        obsolete: &[Object],
        inventory: &Inventory,
        in_target: &InTarget,
    ) -> ObjectUpdate {
        let passive = self.creatable.iter().filter(|it| is_passive(it));
        let passive: Vec<_> = passive
            .map(|it| (it, in_target.get(&(it.object.kind, inventory.key(&it.name)))))
            .collect();
        let (mut changes, mut steps): (Vec<_>, Vec<_>) =
            obsolete.iter().map(Change::dropping).unzip();
        changes.extend(passive.iter().map(|&(creation, found)| Change::to(creation, found)));
        steps.extend(functions.steps(&passive));

        ObjectUpdate { changes, steps, observed: Vec::new() }
    }

    /// Reports the triggers and events that already run in the target. Their changes also arrive by
    /// replication, so they would take effect twice.
    fn report_running(&mut self, address: &Address, running: Vec<Existing>) {
        let stop = |existing: &Existing| match existing.found.kind {
            Kind::Event => Some(existing.found.alter_event("DISABLE").join("; ")),
            // The operator's own version of a trigger would be lost.
            _ => (!existing.differs && existing.creation.refusal.is_none())
                .then(|| existing.creation.drop_sql()),
        };

        if !running.is_empty() {
            let commands: BTreeSet<String> =
                running.iter().filter_map(stop).map(|sql| sql + ";").collect();
            let objects = titles(running.iter().map(|it| &it.creation));
            self.findings.push(
                ChecklistProblem::RunsTwice { objects }
                    .blocks_until(address, commands)
                    .about(running.iter().map(|it| it.creation.title())),
            );
        }
    }

    /// Examines the `idle` objects: those that the target already has, and that do not run by
    /// themselves now. If one differs from the source's, it counts as the operator's adaptation
    /// when the target would refuse the source's definition. Otherwise it is stale, and gets a
    /// finding. Also collects the disabled events that the cutover must enable.
    async fn compare_idle(
        &mut self,
        migration: &Migration,
        target: &mut Inspector,
        inventory: &Inventory,
        idle: Vec<Existing>,
    ) -> Result<()> {
        let differing = idle.iter().filter(|it| it.differs).map(|it| it.creation.clone()).collect();
        let mut stale = target::with_refusals(migration, target, inventory, differing).await?;
        stale.retain(|it| it.refusal.is_none());

        for Existing { creation, found, .. } in idle {
            let is_stale = stale.iter().any(|it| it.title() == creation.title());
            let is_listed = self.disabled_events.iter().any(|it| it.name == found.name);
            if creation.object.is_active && !found.is_active && !is_stale && !is_listed {
                self.disabled_events.push(found);
            }
        }

        let (foreign, stale): (Vec<Creation>, Vec<Creation>) =
            stale.into_iter().partition(is_passive);
        if !foreign.is_empty() {
            let command = format!("{} --adopt", prepare_command(migration));
            self.findings.push(
                ChecklistProblem::Unmanaged { objects: titles(&foreign) }
                    .blocks([command])
                    .about(foreign.iter().map(Creation::title)),
            );
        }

        if !stale.is_empty() {
            let commands: BTreeSet<String> = stale.iter().map(|it| it.drop_sql() + ";").collect();
            self.findings.push(
                ChecklistProblem::OtherDefinition { objects: titles(&stale) }
                    .blocks_until(&migration.target_address(), commands)
                    .about(stale.iter().map(Creation::title)),
            );
        }

        Ok(())
    }
}

/// Such as "2 views, 1 trigger".
fn counted(kinds: impl Iterator<Item = Kind>) -> String {
    let all: Vec<_> = kinds.into_iter().collect();
    let counts =
        [Kind::View, Kind::Function, Kind::Procedure, Kind::Trigger, Kind::Event].map(|kind| {
            (all.iter().filter(|other| **other == kind).count(), kind.keyword().to_lowercase())
        });

    counts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, noun)| plural(*count, noun))
        .collect::<Vec<_>>()
        .join(", ")
}

/// The shortest of three round trips to the server.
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
    Program { role, title: creation.title(), create, drop: creation.drop_sql(), source: None }
}

fn is_passive(creation: &Creation) -> bool {
    creation.object.kind.is_passive()
}

fn titles<'a>(objects: impl IntoIterator<Item = &'a Creation>) -> String {
    short_list(objects.into_iter().map(Creation::title))
}
