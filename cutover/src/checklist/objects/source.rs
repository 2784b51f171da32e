//! Reads the migrated views and stored programs of one source, with their names in the target.

use std::collections::BTreeSet;

use dm_cutover_machine::checklist::Finding;
use dm_cutover_rules::{
    object::{Creation, Kind, Object},
    routes::Routes,
};
use dm_model::{TableName, privilege::Missing};
use dm_mysql::ServerFacts;

use super::{Restoration, dependencies::Catalog, user::User};
use crate::{
    Inventory, Result, Source,
    checklist::{definitions, problem::ChecklistProblem},
};

pub(super) struct SourceObjects {
    pub(super) facts: ServerFacts,
    /// Triggers are in firing order.
    pub(super) creations: Vec<Creation>,
    pub(super) routes: Routes,
    /// All views and stored programs of the server, whether or not the task migrates them.
    pub(super) listed: BTreeSet<(Kind, TableName)>,
    /// `None` if the task migrates none.
    pub(super) catalog: Option<Catalog>,
    /// One for each trigger and enabled event.
    pub(super) restorations: Vec<Restoration>,
    /// That DM's user may not see everything.
    pub(super) hidden: Option<Finding>,
    /// Why the triggers and events could not be suspended and restored.
    pub(super) irreversible: Vec<String>,
    pub(super) runs_events: bool,
}

impl SourceObjects {
    pub(super) async fn read(
        source_idx: usize,
        source: &Source,
        inventory: &Inventory,
    ) -> Result<Self> {
        let mut server = source.connect().await?;
        let user = User::read(&mut server).await?;
        let stored = definitions::stored_objects(&mut server).await?;
        let listed =
            Vec::from_iter(stored.iter().filter(|object| is_migrated(source, object)).cloned());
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
        for object in listed {
            let definition = definitions::definition(&mut server, &object).await?;
            creations.push(Creation::new(object, definition, &routes));
        }

        // A trigger is dropped only by a user who can create it again.
        let mut needs = Missing::default();
        creations
            .iter()
            .filter(|it| it.object.kind == Kind::Trigger)
            .for_each(|it| needs.merge(user.to_restore(&it.in_source())));

        if !needs.is_empty() {
            let grants = user.grants.statements(&needs).join(" ");
            irreversible.push(format!(
                "DM's user could not restore the triggers of {} without this: {grants}",
                source.side()
            ));
        }

        // Last, because it changes the session's `sql_mode`.
        let mut restorations = Vec::new();
        for creation in creations.iter().filter(|it| it.object.is_active) {
            restorations.push(Restoration::check(&mut server, creation).await?);
        }

        irreversible.extend(restorations.iter().filter_map(Restoration::obstacle));
        let listed = stored.into_iter().map(|object| (object.kind, object.name)).collect();

        Ok(Self {
            facts: server.facts().clone(),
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

fn is_migrated(source: &Source, object: &Object) -> bool {
    let list = &source.rules.block_allow;
    match object.kind {
        Kind::View | Kind::Trigger => {
            list.allows_table(object.table.as_ref().unwrap_or(&object.name))
        }
        Kind::Function | Kind::Procedure | Kind::Event => list.allows_schema(&object.name.schema),
    }
}

fn routes(source_idx: usize, source: &Source, inventory: &Inventory, objects: &[Object]) -> Routes {
    let mut routes = Routes::default();
    let tables = inventory.source_tables().into_iter();
    let own = tables.filter(|(_, shard)| shard.source_idx == source_idx);
    routes.objects.extend(own.map(|(target, shard)| (shard.name.clone(), target.clone())));

    // A database without a route of its own follows its tables, if they all go to the same one.
    let route = |name: &str| {
        let routed = source.rules.router.route_schema(name).unwrap_or_else(|_| name.to_owned());
        let mut homes =
            routes.objects.iter().filter(|(from, _)| from.schema == name).map(|(_, to)| &to.schema);

        homes
            .next()
            .filter(|first| routed == name && homes.all(|it| it == *first))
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
