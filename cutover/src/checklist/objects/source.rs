//! Reads the migrated views and stored programs of one source, with their names in the target.
//!
//! This is the input of the checklist item Objects. A `Creation` is one object of a source with its
//! name and definition in the target; its `refusal` says why DM cannot create it there. A
//! `Restoration` is the definition with which a rollback restores a trigger or event in the source.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_cutover_machine::checklist::{Finding, Severity};
use dm_cutover_rules::{
    destinations,
    object::{Creation, Kind, Object, context::Translation},
    routes::Routes,
};
use dm_model::{TableName, human::short_list, privilege::Missing};
use dm_mysql::ServerFacts;
use dm_translate::{Servers, alter_default_collation};

use super::{Restoration, dependencies::Catalog, titles, user::User};
use crate::{
    Inventory, Migration, Result, Source,
    checklist::{definitions, problem::ChecklistProblem, read_capabilities},
};

pub(super) struct SourceObjects {
    pub(super) facts: ServerFacts,
    /// Triggers are in firing order.
    pub(super) creations: Vec<Creation>,
    pub(super) routes: Routes,
    /// All views and stored programs of the server, whether or not the task migrates them.
    pub(super) listed: BTreeSet<(Kind, TableName)>,
    /// The names of the server's tables, views and routines. `None` if the task migrates no view or
    /// stored program.
    pub(super) catalog: Option<Catalog>,
    /// One for each trigger and enabled event.
    pub(super) restorations: Vec<Restoration>,
    /// The finding that DM's user may not read all objects.
    pub(super) hidden: Option<Finding>,
    /// Why the triggers and events could not be suspended and restored.
    pub(super) irreversible: Vec<String>,
    /// Whether `event_scheduler` is on.
    pub(super) runs_events: bool,
    /// The views that fail in the source already, and are left out; by their names in the target.
    pub(super) broken: Vec<TableName>,
    pub(super) findings: Vec<Finding>,
}

impl SourceObjects {
    pub(super) async fn read(
        migration: &Migration,
        source_idx: usize,
        source: &Source,
        inventory: &Inventory,
    ) -> Result<Self> {
        let mut server = source.connect().await?;
        let user = User::read(&mut server).await?;
        let stored = definitions::stored_objects(&mut server).await?;
        let listed: Vec<_> =
            stored.iter().filter(|object| is_migrated(source, object)).cloned().collect();
        let catalog =
            if listed.is_empty() { None } else { Some(Catalog::read(&mut server, &stored).await?) };

        let routes = routes(source_idx, source, inventory, &listed);
        let mut kinds = BTreeSet::new();
        let mut needs = Missing::default();
        let mut irreversible = Vec::new();

        for schema in routes.databases.keys() {
            // Views are listed for anybody who may select from them.
            let has_views =
                listed.iter().any(|it| it.kind == Kind::View && it.name.schema == *schema);
            for kind in [Kind::Function, Kind::Procedure, Kind::Trigger, Kind::Event]
                .into_iter()
                .chain(has_views.then_some(Kind::View))
            {
                let lacking = user.to_read(kind, schema);
                kinds.extend((!lacking.is_empty()).then_some(kind));
                needs.merge(lacking);
            }
        }

        let mut hidden = None;
        if !kinds.is_empty() {
            let names: Vec<String> =
                kinds.iter().map(|it| format!("{}s", it.keyword().to_lowercase())).collect();
            let problem = ChecklistProblem::Hidden { side: source.side(), kinds: names.join(", ") };
            irreversible.extend(kinds.contains(&Kind::Trigger).then(|| problem.to_string()));
            hidden = Some(problem.blocks_until(&source.address(), user.grants.statements(&needs)));
        }

        let runs_events = server.is_on("event_scheduler").await?;
        let mut creations = Vec::new();
        let mut broken = Vec::new();
        for object in listed {
            if object.kind == Kind::View
                && definitions::is_broken(&mut server, &object.name).await?
            {
                broken.push(object.name);
                continue;
            }

            let definition = definitions::definition(&mut server, &object).await?;
            let mut creation = Creation::new(object, definition, &routes);
            creation.is_orphan = user.is_orphan(&creation.object.definer);
            creations.push(creation);
        }

        let mut findings: Vec<_> = (!broken.is_empty())
            .then(|| {
                ChecklistProblem::BrokenViews { side: source.side(), views: short_list(&broken) }
                    .finding(Severity::Warning)
            })
            .into_iter()
            .collect();

        // A trigger is dropped only by a user who can create it again.
        let mut needs = Missing::default();
        creations
            .iter()
            .filter(|it| it.object.kind == Kind::Trigger)
            .for_each(|it| needs.merge(user.to_restore(&it.object, &it.object.name.schema)));

        if !needs.is_empty() {
            let grants = user.grants.statements(&needs).join(" ");
            irreversible.push(format!(
                "DM's user could not restore the triggers of {} without this: {grants}",
                source.side()
            ));
        }

        let mut restorations = Vec::new();
        if !creations.is_empty() {
            let defaults = server.database_collations().await?;
            let [to_target, to_source] =
                Box::pin(translations(migration, source, inventory, &defaults)).await?;
            creations =
                creations.into_iter().map(|creation| creation.translated(&to_target)).collect();
            findings.extend(other_defaults(migration, &creations, &defaults, &to_target));

            // Last, because it changes the session's `sql_mode`.
            for creation in creations.iter().filter(|creation| creation.object.is_active) {
                let restored = creation.in_source().translated(&to_source);
                restorations.push(Restoration::check(&mut server, restored).await?);
            }
        }

        irreversible.extend(restorations.iter().filter_map(Restoration::obstacle));
        let listed = stored.into_iter().map(|object| (object.kind, object.name)).collect();

        Ok(Self {
            facts: server.facts().clone(),
            broken: broken.iter().filter_map(|name| routes.objects.get(name).cloned()).collect(),
            findings,
            creations,
            routes,
            listed,
            catalog,
            restorations,
            hidden,
            irreversible,
            runs_events,
        })
    }
}

/// The translations of definitions for the target, and for the source itself. The second is needed
/// to restore an object, because the default collations of the source's databases (`defaults`) may
/// have changed since it was created.
async fn translations(
    migration: &Migration,
    source: &Source,
    inventory: &Inventory,
    defaults: &BTreeMap<String, String>,
) -> Result<[Arc<Translation>; 2]> {
    let (_, own) = read_capabilities(&source.config.from).await?;
    let (_, target) = read_capabilities(&migration.target).await?;
    let databases = migration.connect_target().await?.database_collations().await?;
    let tables: Vec<_> =
        inventory.tables.values().filter_map(|table| table.create_sql.as_deref()).collect();
    let to = |target| Servers { source: own.clone(), target };

    Ok([
        Arc::new(Translation::new(to(target), databases, &tables)),
        Arc::new(Translation::new(to(own.clone()), defaults.clone(), &[])),
    ])
}

/// Reports the programs whose tables would inherit another collation than the source's `defaults`.
fn other_defaults(
    migration: &Migration,
    creations: &[Creation],
    defaults: &BTreeMap<String, String>,
    translation: &Translation,
) -> Option<Finding> {
    let mut programs = Vec::new();
    let mut fixes = BTreeSet::new();

    for creation in creations.iter().filter(|creation| creation.original.creates_tables()) {
        let Some(own) = defaults.get(&creation.object.name.schema) else { continue };
        let wanted = translation.collation(own);
        if creation.definition.database_collation.as_ref().is_some_and(|found| *found != wanted) {
            programs.push(creation);
            fixes.insert(alter_default_collation(&creation.name.schema, &wanted) + ";");
        }
    }

    (!programs.is_empty()).then(|| {
        ChecklistProblem::DatabaseDefault { objects: titles(programs.iter().copied()) }
            .blocks_until(&migration.target_address(), fixes)
            .about(programs.iter().map(|creation| creation.title()))
    })
}

fn is_migrated(source: &Source, object: &Object) -> bool {
    let is_left_out = match &object.table {
        Some(table) => source.leaves_out(destinations::TABLE, table),
        None => source.leaves_out(object.kind.keyword(), &object.name),
    };
    if is_left_out {
        return false;
    }

    let list = &source.rules.block_allow;
    match object.kind {
        Kind::View | Kind::Trigger => {
            list.allows_table(object.table.as_ref().unwrap_or(&object.name))
        }
        Kind::Function | Kind::Procedure | Kind::Event => list.allows_schema(&object.name.schema),
    }
}

/// The target's name for each of the source's migrated databases, tables and `objects`.
fn routes(source_idx: usize, source: &Source, inventory: &Inventory, objects: &[Object]) -> Routes {
    let mut routes = Routes::default();
    let tables = inventory.source_tables().into_iter();
    let own = tables.filter(|(_, shard)| shard.source_idx == source_idx);
    routes.objects.extend(own.map(|(target, shard)| (shard.name.clone(), target.clone())));

    // A database without a route of its own follows its tables, if they all go to the same one.
    let route = |name: &str| {
        let routed = source.rules.router.route_schema(name).unwrap_or_else(|_| name.to_owned());
        let mut target_databases =
            routes.objects.iter().filter(|(from, _)| from.schema == name).map(|(_, to)| &to.schema);

        target_databases
            .next()
            .filter(|first| routed == name && target_databases.all(|database| database == *first))
            .cloned()
            .unwrap_or(routed)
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
