//! The task of a history: its sources and routes, its text, and where each table must arrive.
//!
//! Both sources are one server, of which each replicates other schemas. So one session can play
//! both.

use std::{collections::BTreeSet, fmt};

use anyhow::{Context as _, Result};
use dm_model::TableName;
use dm_tests::config_text;

use super::step::Step;

/// The id of each source, and its schemas. The last schema of each is for shards.
pub(crate) const SOURCES: [(&str, &[&str]); 2] =
    [("one", &["app", "crm", "east"]), ("two", &["far", "west"])];

/// `app to new` for a schema, `app.t to new.u` for a table. The name of a table may end with `*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Route {
    /// Without a table for a schema.
    pub(crate) from: TableName,
    pub(crate) to: TableName,
}

impl Route {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let (from, to) = text.split_once(" to ").context("read a route, as `app.t to new.u`")?;
        let [from, to] = [from, to].map(|name| name.split_once('.').unwrap_or((name, "")));
        Ok(Self { from: TableName::new(from.0, from.1), to: TableName::new(to.0, to.1) })
    }

    fn names(&self, table: &str) -> bool {
        self.from
            .table
            .strip_suffix('*')
            .map_or(self.from.table == table, |prefix| table.starts_with(prefix))
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [from, to] =
            [&self.from, &self.to].map(|name| format!("{}.{}", name.schema, name.table));
        write!(f, "{} to {}", from.trim_end_matches('.'), to.trim_end_matches('.'))
    }
}

#[derive(Debug)]
pub(crate) struct Task {
    pub(crate) sources: &'static [(&'static str, &'static [&'static str])],
    routes: Vec<Route>,
    has_auto_copy: bool,
}

impl Task {
    pub(crate) fn of(steps: &[Step]) -> Self {
        let routes = steps
            .iter()
            .filter_map(|step| if let Step::Route(route) = step { Some(route) } else { None });
        let n_sources = 1 + usize::from(steps.contains(&Step::SecondSource));

        Self {
            sources: &SOURCES[..n_sources],
            routes: routes.cloned().collect(),
            has_auto_copy: steps.contains(&Step::AutoCopy),
        }
    }

    pub(crate) fn source_schemas(&self) -> impl Iterator<Item = &str> {
        self.sources.iter().flat_map(|(_, schemas)| schemas.iter().copied())
    }

    /// Where tables may arrive, rightly or wrongly.
    pub(crate) fn target_schemas(&self) -> BTreeSet<&str> {
        self.source_schemas()
            .chain(self.routes.iter().map(|route| route.to.schema.as_str()))
            .collect()
    }

    /// A rule for the table counts before one for its schema. This does not ask the router, which
    /// is under test.
    pub(crate) fn target_of(&self, table: &TableName) -> TableName {
        let of_schema = || self.routes.iter().filter(|route| route.from.schema == table.schema);
        if let Some(route) = of_schema().find(|route| route.names(&table.table)) {
            return route.to.clone();
        }
        let route = of_schema().find(|route| route.from.table.is_empty());
        TableName::new(route.map_or(&table.schema, |route| &route.to.schema), &table.table)
    }

    /// `meta`: the value of that key, if the sources have it.
    pub(crate) fn yaml(&self, mode: &str, meta: Option<&str>, target: &str) -> String {
        let meta = meta.map(|meta| format!(", meta: {meta}")).unwrap_or_default();
        let mut instances = Vec::new();
        let mut lists = Vec::new();
        let mut routes = Vec::new();

        for (id, schemas) in self.sources {
            let mut names = Vec::new();
            for Route { from, to } in
                self.routes.iter().filter(|it| schemas.contains(&it.from.schema.as_str()))
            {
                let name = format!("r{}", routes.len());
                routes.push(format!(
                    "{name}: {{schema-pattern: {}, table-pattern: '{}', target-schema: {}, \
                     target-table: '{}'}}",
                    from.schema, from.table, to.schema, to.table
                ));
                names.push(name);
            }

            instances.push(format!(
                "{{source-id: {id}, syncer-config-name: s, block-allow-list: {id}, \
                 route-rules: [{}]{meta}}}",
                names.join(", ")
            ));
            lists.push(format!("{id}: {{do-dbs: [{}]}}", schemas.join(", ")));
        }

        let [instances, lists, routes] = [instances, lists, routes].map(|all| all.join(", "));
        format!(
            "{}mysql-instances: [{instances}]\nsyncers: {{s: {{worker-count: 4}}}}\n\
             block-allow-list: {{{lists}}}\nroutes: {{{routes}}}\nauto-table-copy: {}\n",
            config_text::task_head("t", mode, target),
            self.has_auto_copy
        )
    }
}
