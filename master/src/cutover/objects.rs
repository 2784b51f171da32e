//! The sources' views, stored programs and accounts: what the target lacks, and the scripts that create them.
//!
//! Replication migrates none of them, so `dmctl cutover` sends the scripts to the operator. Problems
//! are warnings, but with `--create-objects` they are *obstacles* that fail the cutover, unless `--accept-incomplete`
//! is given.

pub mod definitions;
mod restoration;

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover::{
    account,
    object::{Creation, Kind, Object, in_dependency_order},
    routes::Routes,
    script,
    script::Section,
};
use dm_model::{Flavor, TableName, error::Chain};
use dm_mysql::inspector::Inspector;
use dm_precheck::notices::hidden_kinds;

pub use self::restoration::Restoration;
use super::{
    inventory::Inventory,
    job::{CutoverJob, JobSource},
    obstacle::Obstacle,
};
use crate::error::Error;

/// The errors for a table or function that does not exist.
const UNKNOWN_OBJECT: [u16; 3] = [1146, 1305, 1630];

#[derive(Default)]
pub(super) struct Objects {
    /// What the target lacks, in the order of creation.
    pub(super) missing: Vec<Creation>,
    /// The sources' triggers and enabled events.
    pub(super) active: Vec<Creation>,
    /// With `--reverse`, one for each of `active`.
    pub(super) restorations: Vec<Restoration>,
    /// Events that are enabled in a source and disabled in the target, as after an earlier `--reverse`.
    pub(super) disabled_events: Vec<Object>,
    /// A message for each source whose user cannot list some kinds of objects.
    pub(super) hidden: Vec<String>,
    /// By source index, the events that `read_only` may not stop: the scheduler runs, and there is no `super_read_only`.
    pub(super) running_events: BTreeMap<usize, Vec<String>>,
    /// What the target has already, with its entry there.
    existing: Vec<(Creation, Object)>,
    /// The quoted definers of all migrated objects.
    definers: BTreeSet<String>,
    missing_definers: BTreeSet<String>,
    lacks_event_scheduler: bool,
    /// `None` for TiDB, which accepts the password hashes of both flavors.
    target_flavor: Option<Flavor>,
    /// In the order of the job's sources.
    routes: Vec<Routes>,
}

impl Objects {
    pub(super) async fn read(job: &CutoverJob, inventory: &Inventory) -> Result<Self, Error> {
        let mut target = job.connect_target().await?;
        let existing = definitions::stored_objects(&mut target).await?;
        let existing: BTreeMap<_, _> = existing.iter().map(|it| ((it.kind, inventory.key(&it.name)), it)).collect();
        let target_flavor = (!target.facts().is_tidb).then_some(target.facts().flavor);
        let mut objects = Self { target_flavor, ..Self::default() };
        for (source_idx, source) in job.sources.iter().enumerate() {
            let mut server = source.connect().await?;
            let mut listed = definitions::stored_objects(&mut server).await?;
            listed.retain(|object| is_migrated(source, object));
            let routes = routes(source_idx, source, inventory, &listed);
            let databases: Vec<&str> = routes.databases.keys().map(String::as_str).collect();
            objects.hidden.extend(hidden_kinds(&server.grants().await?, &databases).map(|(kinds, privileges)| {
                format!("source {} may have {kinds} that its user cannot list without {privileges}", source.id())
            }));
            let events = listed.iter().filter(|it| it.kind == Kind::Event && it.is_active);
            let events: Vec<String> = events.map(|it| it.name.to_string()).collect();
            if !events.is_empty() && runs_events_when_read_only(&mut server).await? {
                objects.running_events.insert(source_idx, events);
            }
            let n_earlier = objects.active.len();
            for object in listed {
                objects.definers.insert(object.quoted_definer());
                let definition = definitions::definition(&mut server, &object).await?;
                let mut creation = Creation::new(object, definition, &routes);
                if target.facts().is_tidb && creation.object.kind != Kind::View {
                    creation.refusal = Some("TiDB has no stored programs".to_owned());
                }
                objects.active.extend(creation.object.is_active.then(|| creation.clone()));
                match existing.get(&(creation.object.kind, inventory.key(&creation.name))) {
                    None => objects.add_missing(creation),
                    Some(&found) => {
                        objects
                            .disabled_events
                            .extend((creation.object.is_active && !found.is_active).then(|| found.clone()));
                        objects.existing.push((creation, found.clone()));
                    }
                }
            }
            if job.request.reverse {
                for active in &objects.active[n_earlier..] {
                    objects.restorations.push(Restoration::check(&mut server, active).await?);
                }
            }
            objects.routes.push(routes);
        }
        objects.check(target).await?;
        Ok(objects)
    }

    /// Asks the target which objects it cannot take or run.
    async fn check(&mut self, mut target: Inspector) -> Result<(), Error> {
        let accounts = definitions::account_names(&mut target).await?;
        if self.active.iter().any(|it| it.object.kind == Kind::Event && it.refusal.is_none()) {
            self.lacks_event_scheduler = !target.is_on("event_scheduler").await?;
        }
        let names = self.missing_names();
        for creation in self.missing.iter_mut().filter(|it| it.refusal.is_none()) {
            let refusal = definitions::check_object(&mut target, &creation.name.schema, &creation.definition).await?;
            // An "unknown object" error is expected if the object depends on another that is yet to be created.
            let is_early = creation.needs_any(&names);
            let refusal = refusal.filter(|(number, _)| !(is_early && UNKNOWN_OBJECT.contains(number)));
            creation.refusal =
                refusal.map(|(number, message)| format!("the target answers with error {number}: {message}"));
        }
        self.missing = in_dependency_order(std::mem::take(&mut self.missing));
        if let Some(accounts) = accounts {
            let accounts: BTreeSet<String> = accounts.iter().map(|(user, host)| format!("{user}@{host}")).collect();
            let definers = self.missing.iter().filter(|it| it.refusal.is_none()).map(|it| it.object.definer.clone());
            self.missing_definers = definers.filter(|it| !it.is_empty() && !accounts.contains(it)).collect();
        }
        Ok(())
    }

    fn missing_names(&self) -> BTreeSet<TableName> {
        let named = self.missing.iter().filter(|it| !matches!(it.object.kind, Kind::Trigger | Kind::Event));
        named.map(|it| it.name.clone()).collect()
    }

    /// What keeps objects from working in the target.
    fn problems(&self) -> impl Iterator<Item = String> {
        let refused =
            self.missing.iter().filter_map(|it| Some(format!("{} is skipped: {}", it.title(), it.refusal.as_ref()?)));
        let definers =
            self.missing_definers.iter().map(|it| format!("the target lacks the account {it}, which is a DEFINER"));
        refused.chain(definers).chain(self.hidden.iter().cloned())
    }

    pub(super) fn warnings(&self, job: &CutoverJob) -> Vec<String> {
        let scheduler = self
            .lacks_event_scheduler
            .then(|| "no event runs in the target until you set `event_scheduler`".to_owned());
        let advice = match (job.request.set_read_only, job.request.reverse) {
            (false, _) => "run SET GLOBAL event_scheduler = OFF there, or add --set-read-only",
            (true, false) => "the cutover sets `event_scheduler` to OFF there; set it to ON if you go back",
            (true, true) => "the cutover suspends `event_scheduler` there until they are disabled",
        };
        let events = self.running_events.iter().map(|(source_idx, names)| {
            let (id, names) = (job.sources[*source_idx].id(), names.join(", "));
            format!("events of source {id} may write despite `read_only` ({names}): {advice}")
        });
        self.problems().filter(|_| !needs_all(job)).chain(scheduler).chain(events).collect()
    }

    /// A warning about the objects that the target defines differently.
    pub(super) async fn compare_existing(&self, job: &CutoverJob) -> Result<Option<String>, Error> {
        let (mut target, mut titles) = (job.connect_target().await?, BTreeSet::new());
        for (creation, found) in &self.existing {
            if creation.differs_from(definitions::definition(&mut target, found).await?) {
                titles.insert(creation.title());
            }
        }
        Ok(naming("the target keeps these objects, although SHOW CREATE differs from the source", titles))
    }

    pub(super) fn obstacles(&self, job: &CutoverJob) -> Vec<Obstacle> {
        self.problems().filter(|_| needs_all(job)).map(|reason| Obstacle::NotCreated { reason }).collect()
    }

    pub(super) async fn send_scripts(&self, job: &CutoverJob) {
        let sections: Vec<Section> = self.missing.iter().map(Creation::to_section).collect();
        job.send_script("objects", script::render(&sections)).await;
        if !self.restorations.is_empty() {
            let sections: Vec<Section> = self.restorations.iter().map(Restoration::to_section).collect();
            job.send_script("restore-source", script::render(&sections)).await;
        }
    }

    /// Returns a warning for each source whose accounts cannot be read.
    pub(super) async fn send_account_script(&self, job: &CutoverJob) -> Vec<String> {
        let (mut scripts, mut warnings) = (account::Scripts::default(), Vec::new());
        for (source, routes) in job.sources.iter().zip(&self.routes) {
            let reason = match accounts(source, self.target_flavor).await {
                Ok(Some(accounts)) => {
                    scripts.add(accounts, routes, &self.missing_names(), &self.definers);
                    continue;
                }
                Ok(None) => "its user lacks SELECT on `mysql`.*".to_owned(),
                Err(error) => Chain(&error).to_string(),
            };
            warnings.push(format!("the accounts of source {} are not in the script: {reason}", source.id()));
        }
        job.send_script("accounts", script::render(&scripts.accounts)).await;
        let reduced = "the accounts script limits grants to the migrated databases, so these accounts lose privileges";
        warnings.extend(naming(reduced, scripts.reduced));
        if scripts.n_locked > 0 {
            warnings.push(
                "the target cannot use the source's password hashes, so the accounts script creates locked accounts"
                    .to_owned(),
            );
        }
        if !scripts.object_grants.is_empty() {
            job.send_script("object-grants", script::render(&scripts.object_grants)).await;
            warnings.push("run the object-grants script when the views and routines exist in the target".to_owned());
        }
        warnings
    }

    /// Shards usually have the same objects, which are created once.
    fn add_missing(&mut self, new: Creation) {
        match self.missing.iter_mut().find(|it| it.object.kind == new.object.kind && it.name == new.name) {
            Some(known) if known.definition.sql == new.definition.sql => {}
            Some(known) => known.refusal = Some("the shards define it differently".to_owned()),
            None => self.missing.push(new),
        }
    }
}

fn naming(what: &str, names: BTreeSet<String>) -> Option<String> {
    (!names.is_empty()).then(|| format!("{what}: {}", Vec::from_iter(names).join(", ")))
}

async fn runs_events_when_read_only(server: &mut Inspector) -> Result<bool, Error> {
    let can_stop_all = server.read_only_variables().await?.iter().any(|(name, _)| *name == "super_read_only");
    Ok(!can_stop_all && server.is_on("event_scheduler").await?)
}

fn needs_all(job: &CutoverJob) -> bool {
    job.request.create_objects && !job.request.accept_incomplete
}

fn is_migrated(source: &JobSource, object: &Object) -> bool {
    let list = &source.rules.block_allow;
    match object.kind {
        Kind::View | Kind::Trigger => list.allows_table(object.table.as_ref().unwrap_or(&object.name)),
        Kind::Function | Kind::Procedure | Kind::Event => list.allows_schema(&object.name.schema),
    }
}

fn routes(source_idx: usize, source: &JobSource, inventory: &Inventory, objects: &[Object]) -> Routes {
    let mut routes = Routes::default();
    for table in inventory.tables.values() {
        let shards = table.shards.iter().filter(|shard| shard.source_idx == source_idx);
        routes.objects.extend(shards.map(|shard| (shard.name.clone(), table.name.clone())));
    }
    // A database without a route of its own follows its tables, if they all go to the same one.
    let route = |name: &str| {
        let routed = source.rules.router.route_schema(name).unwrap_or_else(|_| name.to_owned());
        let mut homes = routes.objects.iter().filter(|(from, _)| from.schema == name).map(|(_, to)| &to.schema);
        homes.next().filter(|first| routed == name && homes.all(|it| it == *first)).cloned().unwrap_or(routed)
    };
    let names = routes.objects.keys().chain(objects.iter().map(|it| &it.name));
    let databases: BTreeSet<&str> = names.map(|name| name.schema.as_str()).collect();
    routes.databases = databases.into_iter().map(|name| (name.to_owned(), route(name))).collect();
    for Object { name, .. } in objects {
        let routed = TableName::new(routes.databases[&name.schema].as_str(), name.table.as_str());
        routes.objects.entry(name.clone()).or_insert(routed);
    }
    routes
}

async fn accounts(source: &JobSource, target: Option<Flavor>) -> Result<Option<Vec<account::Account>>, Error> {
    let mut server = source.connect().await?;
    let Some(names) = definitions::account_names(&mut server).await? else { return Ok(None) };
    let is_foreign = target.is_some_and(|flavor| flavor != server.facts().flavor);
    let mut accounts = Vec::new();
    for (user, host) in &names {
        if !["", "root", "PUBLIC", "mariadb.sys"].contains(&user.as_str()) && !user.starts_with("mysql.") {
            accounts.push(account::Account { is_foreign, ..definitions::account(&mut server, user, host).await? });
        }
    }
    Ok(Some(accounts))
}
