//! Cuts nodes off from one database server. The effect is proven if a connection of each of them
//! was refused, reset or silenced.

use anyhow::{Context, Result};
use dm_tests::cluster::faults::Route;

use crate::{
    environment::Environment,
    history::Effect,
    plan::{Database, RouteFault},
};

#[derive(Debug)]
pub(super) struct Cut {
    names: Vec<String>,
    port: u16,
}

pub(super) fn install(
    env: &Environment,
    names: Vec<String>,
    to: Database,
    fault: RouteFault,
) -> Result<Cut> {
    let faults = env.nodes().faults()?;
    let port = match to {
        Database::FirstSource => env.sources_at.first().context("find a source")?.port(),
        Database::Target => env.target_at.port(),
    };
    let route = match fault {
        RouteFault::Refusal => Route::Refused,
        RouteFault::Silence => Route::Silent,
    };

    for name in &names {
        faults.set_route(name, port, route)?;
    }
    Ok(Cut { names, port })
}

pub(super) fn heal(env: &Environment, cut: Cut) -> Result<Effect> {
    let Cut { names, port } = cut;
    let faults = env.nodes().faults()?;
    let effect = match names.iter().find(|name| !faults.is_route_hit(name)) {
        Some(name) => Effect::NotSeen(format!("{name} has not used port {port}")),
        None => Effect::Proven(format!("connections to port {port} met the fault")),
    };

    for name in &names {
        faults.set_route(name, port, Route::Open)?;
    }
    Ok(effect)
}
