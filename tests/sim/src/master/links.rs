//! Tests a member's links to the masters, and reports them. It has the structure of production's
//! prober; `dm_state::links` keeps the table and decides.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_state::links::{Member, Report};
use futures::future::join_all;

use crate::{
    master::Service,
    network::{self, Addr},
    runtime::{self, SimInstant, sleep, timeout},
    world,
};

const REPORT_PERIOD: Duration = Duration::from_secs(1);
const REPORT_LIMIT: Duration = Duration::from_secs(1);
const PROBE_PERIOD: Duration = Duration::from_secs(5);
const PROBE_LIMIT: Duration = Duration::from_secs(3);

/// The member that runs at the address of a master or a worker.
pub fn member(addr: Addr) -> Member {
    match addr {
        Addr::Master(node) => Member::Master(format!("m{node}")),
        Addr::Worker(number) => Member::Worker(format!("w{number}")),
        Addr::Source(_) | Addr::Target | Addr::Client(_) => unreachable!("{addr:?} is no member"),
    }
}

/// The clock of the table.
pub(crate) fn now() -> Duration {
    Duration::from_nanos(runtime::now().0)
}

/// Runs for as long as the process lives. A master passes its `own` service.
pub(crate) async fn report(me: Addr, own: Option<Arc<Service>>) {
    let mut masters = world::masters();
    masters.retain(|master| Addr::Master(*master) != me);
    let mut succeeded: BTreeMap<u64, SimInstant> = BTreeMap::new();

    // Only the faults of a script last long enough to break a link.
    while world::is_scripted() {
        succeeded.retain(|_, at| at.elapsed() < PROBE_PERIOD);
        let due = masters.iter().filter(|master| !succeeded.contains_key(master));
        let probes: Vec<_> = due.map(|master| probe(me, *master)).collect();
        succeeded.extend(join_all(probes).await.into_iter().flatten());

        let errors = masters.iter().map(|master| {
            let error = if succeeded.contains_key(master) { "" } else { "no connection" };
            (master.to_string(), error.to_owned())
        });
        let report = Report { member: member(me), errors: errors.collect(), age: Duration::ZERO };

        let asked = now();
        let calls: Vec<_> = masters.iter().map(|to| exchange(me, *to, report.clone())).collect();
        let answers = join_all(calls).await;
        if let Some(own) = &own {
            for report in answers.into_iter().flatten().flatten().chain([report]) {
                own.links.lock().on_report(report, asked);
            }
        }

        sleep(REPORT_PERIOD).await;
    }
}

async fn probe(me: Addr, master: u64) -> Option<(u64, SimInstant)> {
    let call = network::call(me, Addr::Master(master), |_: Arc<Service>| async {});
    timeout(PROBE_LIMIT, call).await.ok()?.ok()?;

    Some((master, runtime::now()))
}

async fn exchange(me: Addr, master: u64, report: Report) -> Option<Vec<Report>> {
    let answer = |service: Arc<Service>| async move {
        let mut table = service.links.lock();
        table.on_report(report, now());
        table.reports(now())
    };

    // A worker's kept connection outlives a REJECT rule, as that of its session does.
    let to = Addr::Master(master);
    let is_kept =
        matches!(me, Addr::Worker(_)) && !network::is_cut(me, to) && !network::is_cut(to, me);
    let call = network::call(if is_kept { to } else { me }, to, answer);

    timeout(REPORT_LIMIT, call).await.ok()?.ok()
}
