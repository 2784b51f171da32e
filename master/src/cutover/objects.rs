//! The sources' views, stored programs and accounts: what the target lacks, and the scripts that create them.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::{TableName, error::Chain};
use dm_validation::cutover::{
    account,
    object::{Creation, Kind, Object, in_dependency_order},
    routes::Routes,
    script::{self, Section},
};

use super::{
    inventory::Inventory,
    job::{CutoverJob, JobSource},
    obstacle::Obstacle,
};
use crate::error::Error;

#[derive(Default)]
pub(super) struct Objects {
    /// What the target lacks, in the order of creation.
    pub(super) missing: Vec<Creation>,
    /// The sources' triggers and enabled events.
    pub(super) active: Vec<Creation>,
    /// Events that are enabled in a source and disabled in the target, as after an earlier `--reverse`.
    pub(super) disabled_events: Vec<Object>,
    missing_definers: BTreeSet<String>,
    /// In the order of the job's sources.
    routes: Vec<Routes>,
}

impl Objects {
    pub(super) async fn read(job: &CutoverJob, inventory: &Inventory) -> Result<Self, Error> {
        let mut target = job.connect_target().await?;
        let existing = target.stored_objects().await?;
        let existing: BTreeMap<_, _> = existing.iter().map(|it| ((it.kind, inventory.key(&it.name)), it)).collect();
        let mut objects = Self::default();
        for (source_idx, source) in job.sources.iter().enumerate() {
            let mut server = source.connect().await?;
            let mut listed = server.stored_objects().await?;
            listed.retain(|object| is_migrated(source, object));
            let routes = routes(source_idx, source, inventory, &listed);
            for object in listed {
                let definition = server.definition(&object).await?;
                let mut creation = Creation::new(object, definition, &routes, server.facts().flavor);
                if target.facts().is_tidb && creation.object.kind != Kind::View {
                    creation.refusal = Some("TiDB has no stored programs".to_owned());
                }
                objects.active.extend(creation.object.is_active.then(|| creation.clone()));
                match existing.get(&(creation.object.kind, inventory.key(&creation.name))) {
                    None => objects.add_missing(creation),
                    Some(&found) if creation.object.is_active && !found.is_active => {
                        objects.disabled_events.push(found.clone())
                    }
                    Some(_) => {}
                }
            }
            objects.routes.push(routes);
        }
        objects.missing = in_dependency_order(objects.missing);
        if let Some(accounts) = target.account_names().await? {
            let accounts: BTreeSet<String> = accounts.iter().map(|(user, host)| format!("{user}@{host}")).collect();
            let definers = objects.missing.iter().filter(|it| it.refusal.is_none()).map(|it| it.object.definer.clone());
            objects.missing_definers = definers.filter(|it| !it.is_empty() && !accounts.contains(it)).collect();
        }
        Ok(objects)
    }

    /// What keeps objects from working in the target.
    pub(super) fn warnings(&self) -> Vec<String> {
        let refused =
            self.missing.iter().filter_map(|it| Some(format!("{} is skipped: {}", it.title(), it.refusal.as_ref()?)));
        refused.chain(self.missing_definers.iter().map(|it| format!("the target lacks the definer {it}"))).collect()
    }

    pub(super) fn obstacles(&self, job: &CutoverJob) -> Vec<Obstacle> {
        let needs_all = job.request.create_objects && !job.request.accept_incomplete;
        self.warnings().into_iter().filter(|_| needs_all).map(|reason| Obstacle::NotCreated { reason }).collect()
    }

    pub(super) async fn send_scripts(&self, job: &CutoverJob) {
        let sections: Vec<Section> = self.missing.iter().map(Creation::to_section).collect();
        job.send_script("objects", script::render(&sections)).await;
        if job.request.reverse && !self.active.is_empty() {
            let sections: Vec<Section> = self.active.iter().map(restoration).collect();
            job.send_script("restore-source", script::render(&sections)).await;
        }
    }

    /// Returns a warning for each source whose accounts cannot be read.
    pub(super) async fn send_account_script(&self, job: &CutoverJob) -> Vec<String> {
        let (mut sections, mut warnings) = (Vec::new(), Vec::new());
        for (source, routes) in job.sources.iter().zip(&self.routes) {
            let reason = match accounts(source).await {
                Ok(Some(accounts)) => {
                    sections.extend(account::sections(&accounts, routes));
                    continue;
                }
                Ok(None) => "its user lacks SELECT on `mysql`.*".to_owned(),
                Err(error) => Chain(&error).to_string(),
            };
            warnings.push(format!("the accounts of source {} are not in the script: {reason}", source.id()));
        }
        job.send_script("accounts", script::render(&sections)).await;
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

fn restoration(active: &Creation) -> Section {
    let name = &active.object.name;
    let statements = if active.object.kind == Kind::Event {
        vec![active.object.alter_event("ENABLE")]
    } else {
        active.original.statements(&name.schema)
    };
    Section { title: name.to_string(), statements, refusal: None }
}

fn is_migrated(source: &JobSource, object: &Object) -> bool {
    let list = &source.rules.block_allow;
    match object.kind {
        Kind::View | Kind::Trigger => list.allows_table(object.table.as_ref().unwrap_or(&object.name)),
        Kind::Function | Kind::Procedure | Kind::Event => list.allows_schema(&object.name.schema),
    }
}

fn routes(source_idx: usize, source: &JobSource, inventory: &Inventory, objects: &[Object]) -> Routes {
    let database = |name: &str| source.rules.router.route_schema(name).unwrap_or_else(|_| name.to_owned());
    let mut routes = Routes::default();
    for Object { name, .. } in objects {
        routes.objects.insert(name.clone(), TableName::new(database(&name.schema), name.table.as_str()));
    }
    for table in inventory.tables.values() {
        let shards = table.shards.iter().filter(|shard| shard.source_idx == source_idx);
        routes.objects.extend(shards.map(|shard| (shard.name.clone(), table.name.clone())));
    }
    routes.databases = routes.objects.keys().map(|name| (name.schema.clone(), database(&name.schema))).collect();
    routes
}

async fn accounts(source: &JobSource) -> Result<Option<Vec<account::Account>>, Error> {
    let mut server = source.connect().await?;
    let Some(names) = server.account_names().await? else { return Ok(None) };
    let mut accounts = Vec::new();
    for (user, host) in &names {
        if !["", "root", "PUBLIC", "mariadb.sys"].contains(&user.as_str()) && !user.starts_with("mysql.") {
            accounts.push(server.account(user, host).await?);
        }
    }
    Ok(Some(accounts))
}
