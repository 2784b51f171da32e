//! Chooses the sources and routes of a random history.

use dm_model::TableName;
use rand::{RngExt as _, rngs::StdRng};

use super::{
    column::pick,
    step::Step,
    switches::{ROUTES, SECOND_SOURCE, Switches},
    task::Route,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Layout {
    /// One schema, and no routes.
    Plain,
    /// Two schemas. Each schema and each table may have another name in the target.
    Routed,
    /// The same, and a second source. Both have shards of one table, and tables of their own.
    TwoSources,
}

impl Layout {
    pub(crate) fn new(rng: &mut StdRng, switches: &Switches) -> Self {
        match pick(rng, &[Self::Plain, Self::Routed, Self::TwoSources]) {
            _ if switches.is_off(ROUTES) => Self::Plain,
            Self::TwoSources if switches.is_off(SECOND_SOURCE) => Self::Routed,
            layout => layout,
        }
    }

    /// For each source, the schemas of the tables that have a target of their own.
    pub(crate) fn schemas(self) -> &'static [&'static [&'static str]] {
        match self {
            Self::Plain => &[&["app"]],
            Self::Routed => &[&["app", "crm"]],
            Self::TwoSources => &[&["app", "crm"], &["far"]],
        }
    }

    pub(crate) fn schemas_of_shards(self) -> &'static [&'static str] {
        if self == Self::TwoSources { &["east", "west"] } else { &[] }
    }

    /// `tables`: all names that tables ever have. No two schemas have the same one.
    pub(crate) fn rules(self, rng: &mut StdRng, tables: &[TableName]) -> Vec<Step> {
        if self == Self::Plain {
            return Vec::new();
        }

        let route = |from, to| Step::Route(Route { from, to });
        let mut steps: Vec<_> =
            (self == Self::TwoSources).then_some(Step::SecondSource).into_iter().collect();

        // Schemas may exchange their names, or share one.
        let mut targets = Vec::new();
        for schema in self.schemas().concat() {
            let target = pick(rng, &[schema, "app", "crm", "shop"]);
            targets.push(target);
            steps.extend(
                (target != schema)
                    .then(|| route(TableName::new(schema, ""), TableName::new(target, ""))),
            );
        }

        let merged = TableName::new(targets[0], "orders");
        steps.extend(
            self.schemas_of_shards()
                .iter()
                .map(|it| route(TableName::new(*it, "orders_*"), merged.clone())),
        );
        targets.push("moved");

        for table in tables {
            if rng.random_bool(0.25) {
                steps.push(route(
                    table.clone(),
                    TableName::new(pick(rng, &targets), format!("new_{}", table.table)),
                ));
            }
        }

        steps
    }
}
