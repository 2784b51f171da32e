//! The answer of `list-member`: one table for each kind of member.

use dm_proto::{
    cluster::ProxyState,
    pb::{ListMemberResponse, ProxyInfo, WorkerInfo, members::Member},
};

use super::{
    error,
    layout::{bad, good, notable, page, table},
};

pub(crate) fn render(response: &ListMemberResponse) -> String {
    if !response.result {
        return error::failure(&response.msg);
    }

    let parts =
        response.members.iter().filter_map(|members| members.member.clone()).map(|member| {
            match member {
                Member::Leader(leader) => {
                    page([table(["LEADER", "ADDRESS"], [[leader.name, leader.addr]]), leader.msg])
                }
                Member::Master(all) => {
                    let state =
                        |is_alive| if is_alive { good("alive") } else { bad("not reachable") };
                    let rows = all
                        .masters
                        .into_iter()
                        .map(|it| [it.name, state(it.alive), it.client_ur_ls.join(",")]);
                    page([table(["MASTER", "STATE", "ADDRESS"], rows), all.msg])
                }
                Member::Worker(all) => page([
                    table(
                        ["WORKER", "STATE", "ADDRESS", "SOURCES"],
                        all.workers.into_iter().map(worker),
                    ),
                    all.msg,
                ]),
                Member::Proxy(all) if all.proxies.is_empty() => {
                    "No dm-proxy is attached.".to_owned()
                }
                Member::Proxy(all) => page([proxies(&all.proxies), all.msg]),
                Member::Placement(all) => page([
                    table(
                        ["SOURCE", "WORKER", "WHY"],
                        all.sources.into_iter().map(|it| [it.source, it.worker, it.why]),
                    ),
                    table(
                        ["WORKER", "SOURCES", "WHY"],
                        all.workers
                            .into_iter()
                            .map(|it| [it.worker, it.sources.to_string(), it.why]),
                    ),
                    format!("Rebalancing is {}.", all.rebalance),
                ]),
            }
        });

    page(parts.chain([response.msg.clone()]))
}

pub(super) fn proxies(all: &[ProxyInfo]) -> String {
    let row = |it: ProxyInfo| {
        let state = match it.state() {
            Some(ProxyState::Silent | ProxyState::Contradicted) => bad(&it.state),
            _ if it.draining => notable(format!("{}, draining", it.state)),
            Some(ProxyState::Forwarding) => good(&it.state),
            _ => notable(&it.state),
        };
        let reported = |text: String| if it.side.is_empty() { String::new() } else { text };

        [
            it.name,
            state,
            it.addr,
            it.task,
            reported(format!("{} {}", it.side, it.server)),
            reported(it.sessions.to_string()),
        ]
    };

    table(["PROXY", "STATE", "ADDRESS", "TASK", "SERVER", "SESSIONS"], all.iter().cloned().map(row))
}

fn worker(worker: WorkerInfo) -> [String; 4] {
    let state = match &worker.stage {
        stage if !worker.is_online() => bad(stage),
        stage if worker.draining => notable(format!("{stage}, draining")),
        stage => good(stage),
    };
    [worker.name, state, worker.addr, worker.source]
}
