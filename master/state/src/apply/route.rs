//! The commands that attach and detach dm-proxy processes, and the updates of their `Route` during
//! a cutover (ADR 81).
//!
//! A route here is not a table route. It records the two servers of a task, the attached proxies,
//! and the side to which they forward. A task and its reverse task (`opposite`) share one route.
//! `Side::Source` and `Side::Target` always refer to the original task, so the reverse task
//! replicates from `Side::Target`.

use std::sync::Arc;

use dm_cutover_machine::{Cutover, Step};
use dm_model::TaskName;
use dm_proxy_gate::{Directive, Order, Side};
use serde::{Deserialize, Serialize};

use super::{StateUpdate, Transition};
use crate::{
    Rejection, Reply, State,
    record::{CutoverRecord, Direction, Proxy, Route},
    state::limits::MAX_PROXIES,
};

/// Adds a process to the route of a task, unless it is attached. Every later cutover waits for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachProxy {
    pub task: TaskName,
    pub opposite: TaskName,
    pub proxy: Proxy,
    /// The process has just started, and replaces the one that it [succeeds](Proxy::succeeds).
    pub is_new: bool,
    /// The two servers, as configured in whichever of the two tasks exists or has a cutover in
    /// force.
    pub servers: Option<Direction>,
}

/// Removes processes that forward nothing any more. Their routes stay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DetachProxies {
    pub instances: Vec<String>,
}

impl State {
    /// The route of a task or of its reverse task, neither of which needs to exist.
    pub fn route(&self, task: &TaskName) -> Option<&Route> {
        self.routes().find(|it| it.task == *task || it.opposite == *task)
    }

    /// Ordered by task.
    pub fn routes(&self) -> impl Iterator<Item = &Route> {
        self.routes.values()
    }
}

impl Route {
    /// What `state` demands of the attached proxies.
    pub fn directive(&self, state: &State) -> Directive {
        let order = [&self.task, &self.opposite]
            .into_iter()
            .find_map(|task| state.cutover(task)?.cutover.order());
        Directive {
            incarnation: state.incarnation().0,
            revision: self.revision.0,
            side: self.side,
            order: order.unwrap_or(Order::Forward),
        }
    }
}

impl Transition for AttachProxy {
    fn subject(&self) -> String {
        format!("{} {}", self.task, self.proxy.name)
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        let Self { task, opposite, proxy, is_new, servers } = self;
        let state = &*change.state;
        let cutovers =
            [&task, &opposite].map(|task| state.cutover(task).map(|record| &record.cutover));
        let running = cutovers
            .into_iter()
            .flatten()
            .find(|cutover| cutover.step.is_some_and(|step| step != Step::Watch));

        // A running cutover that began without proxies would not wait for this one.
        if let Some(cutover) = running.filter(|it| it.holds.is_none()) {
            return Err(Rejection::CutoverRunning { task: cutover.task.clone() });
        }

        // The proposer's servers count only if no cutover is running, and if their task still
        // exists or has a cutover in force.
        let is_cut_over = |it: &Direction| state.cutover_in_force(&it.task).is_some();
        let servers = servers
            .filter(|it| running.is_none() && (state.task(&it.task).is_some() || is_cut_over(it)));
        let mut route = match (state.route(&task).cloned(), servers) {
            (None, None) => return Err(Rejection::TaskUnknown { task }),
            (Some(route), None) => route,
            (Some(route), Some(servers)) if !route.proxies.is_empty() => {
                if route.has_servers(&servers) { Route { servers, ..route } } else { route }
            }
            // No proxy is attached, so the application may have been moved by hand, and a stored
            // side is not trusted. The side follows from the cutovers instead.
            (_, Some(servers)) => {
                // A reverse task's name is that of its task with a suffix, so the original task
                // sorts first.
                let (task, opposite) =
                    if task < opposite { (task, opposite) } else { (opposite, task) };

                // The application uses the source of `servers.task` until that task is cut over.
                let is_original_task = servers.task == task;
                let side = match (is_original_task, is_cut_over(&servers)) {
                    (true, false) | (false, true) => Side::Source,
                    (true, true) | (false, false) => Side::Target,
                };

                Route {
                    task,
                    opposite,
                    servers,
                    side,
                    proxies: Vec::new(),
                    revision: change.index(),
                }
            }
        };

        route.proxies.retain(|attached| {
            !(attached.instance_uuid == proxy.instance_uuid || (is_new && proxy.succeeds(attached)))
        });

        if route.proxies.len() >= MAX_PROXIES {
            return Err(Rejection::TooMany {
                what: "the list of the task's proxies".into(),
                present: MAX_PROXIES as u64,
            });
        }

        route.proxies.push(proxy);
        for task in [&route.task, &route.opposite] {
            if let Some(record) = Arc::make_mut(&mut change.state.cutovers).get_mut(task) {
                Arc::make_mut(record).cutover.involve_proxies();
            }
        }

        change.put_route(route);

        Ok(Reply::Done)
    }
}

impl Transition for DetachProxies {
    fn subject(&self) -> String {
        self.instances.join(" ")
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        for route in Arc::make_mut(&mut change.state.routes).values_mut() {
            let n_before = route.proxies.len();
            route.proxies.retain(|proxy| !self.instances.contains(&proxy.instance_uuid));

            if route.proxies.len() < n_before {
                change.touched.routes.insert(route.task.clone());
            }
        }
        Ok(Reply::Done)
    }
}

impl StateUpdate<'_> {
    /// Involves the attached proxies in a new cutover. They must be forwarding to its only source.
    pub(super) fn begin_on_route(&mut self, record: &mut CutoverRecord) -> Result<(), Rejection> {
        let task = record.cutover.task.clone();
        let Some(route) = self.state.route(&task).cloned() else { return Ok(()) };
        let files =
            if record.subtasks.len() == 1 { record.subtasks.first().cloned() } else { None };
        let servers = files.map(|files| Direction {
            task: task.clone(),
            files,
            target_address: record.target_address.clone(),
        });

        match servers.filter(|it| route.has_servers(it) && route.side == route.source_of(&task)) {
            Some(servers) => {
                if !route.proxies.is_empty() {
                    record.cutover.involve_proxies();
                }
                self.put_route(Route { servers, ..route });
            }
            None if route.proxies.is_empty() => self.remove_route(&task),
            None => {
                let from = route.address(route.side).into();
                let to = route.address(route.side.other()).into();
                return Err(Rejection::RouteDiffers { task, from, to });
            }
        }

        Ok(())
    }

    /// Follows an event of a cutover. The commit point changes the side, and so does taking it
    /// back.
    pub(super) fn advance_route(&mut self, before: &Cutover, after: &Cutover) {
        let Some(mut route) = self.state.route(&after.task).cloned() else { return };
        if before.is_committed() != after.is_committed() {
            let source = route.source_of(&after.task);
            route.side = if after.is_committed() { source.other() } else { source };
        }
        self.put_route(route);
    }

    /// Sends the proxies to the source of `task`. A route without proxies gets `servers`.
    pub(super) fn route_to_source(
        &mut self,
        task: &TaskName,
        opposite: &TaskName,
        servers: Option<Direction>,
    ) {
        let route = match (self.state.route(task).cloned(), servers) {
            (None, None) => return,
            (Some(route), Some(servers)) if route.proxies.is_empty() => Route { servers, ..route },
            (Some(route), _) => route,
            (None, Some(servers)) => Route {
                task: task.min(opposite).clone(),
                opposite: task.max(opposite).clone(),
                servers,
                side: Side::Source,
                proxies: Vec::new(),
                revision: self.index(),
            },
        };

        self.put_route(Route { side: route.source_of(task), ..route });
    }

    pub(super) fn remove_route(&mut self, task: &TaskName) {
        if let Some(key) = self.state.route(task).map(|it| it.task.clone()) {
            Arc::make_mut(&mut self.state.routes).remove(&key);
            self.touched.routes.insert(key);
        }
    }

    fn put_route(&mut self, route: Route) {
        let route = Route { revision: self.index(), ..route };
        self.touched.routes.insert(route.task.clone());
        Arc::make_mut(&mut self.state.routes).insert(route.task.clone(), route);
    }
}
