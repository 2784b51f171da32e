//! Masters, workers, proxies, and which worker runs each source.

use dm_model::{
    command,
    human::{UNKNOWN, bytes, count, inflected, plural},
};
use dm_proto::{
    cluster::Health,
    pb::{self, members::Member},
};
use maud::{Html, html};

use crate::{
    action::{Action, verbs},
    frame::Frame,
    layout::{self, Kind},
    ui::{self, Tone, listing::Listing},
    url::Url,
};

/// The list of sources has the rest.
const MAX_SOURCES_OF_WORKER: usize = 8;

/// The parts of `list-member`.
#[derive(Debug, Default)]
pub struct Members {
    leader: pb::ListLeaderMember,
    masters: pb::ListMasterMember,
    workers: pb::ListWorkerMember,
    proxies: Vec<pb::ProxyInfo>,
    placement: pb::ListPlacement,
    warnings: String,
}

impl From<pb::ListMemberResponse> for Members {
    fn from(response: pb::ListMemberResponse) -> Self {
        let mut all = Self { warnings: response.warnings().to_owned(), ..Self::default() };
        for member in response.members.into_iter().filter_map(|it| it.member) {
            match member {
                Member::Leader(leader) => all.leader = leader,
                Member::Master(masters) => all.masters = masters,
                Member::Worker(list) => all.workers = list,
                Member::Placement(placement) => all.placement = placement,
                Member::Proxy(list) => all.proxies = list.proxies,
            }
        }

        all
    }
}

impl Members {
    /// Why a new source would get no worker.
    pub fn no_room(&self) -> Option<&str> {
        self.placement.no_room.as_deref()
    }

    /// What stops if `worker` is drained. The request must have named that worker.
    pub fn drain_warning(&self, worker: &str) -> Option<&str> {
        self.placement.workers.iter().find(|it| it.worker == worker)?.if_drained.as_deref()
    }

    /// The workers to which a source can move.
    pub fn workers_for(&self, source: &str) -> Vec<String> {
        // An unhealthy worker may be cut off only from the servers of other sources. So it is
        // offered too, unless the leader has found that no worker could take this source over.
        let has_standby = self.workers.sources_without_standby.iter().all(|id| id != source);
        let is_free = |worker: &&pb::WorkerInfo| {
            worker.is_online()
                && !worker.draining
                && worker.source.split(',').all(|id| id != source)
                && (has_standby || worker.health() != Health::Unhealthy)
        };
        self.workers.workers.iter().filter(is_free).map(|it| it.name.clone()).collect()
    }
}

/// `status` is the answer for all tasks.
pub fn render(frame: &Frame, members: &Members, status: &pb::QueryStatusListResponse) -> String {
    let Members { leader, masters, workers, proxies, placement, warnings } = members;
    let pb::ListWorkerMember { workers, sources_without_standby, summary, .. } = workers;

    // A cluster that was built without redundancy would show these warnings for ever.
    let lacks_master = masters.failure_tolerance == Some(0) && masters.masters.len() > 2;
    let lacks_standby = !sources_without_standby.is_empty() && workers.len() > 1;

    let has_leader = frame.leaderless_since_ms.is_none();
    let n_alive = if has_leader {
        count(masters.masters.iter().filter(|it| it.alive).count())
    } else {
        "?".into()
    };

    let n_online = workers.iter().filter(|it| it.is_online()).count();
    let alive = masters.masters.iter().filter(|master| has_leader && master.alive);
    let masters_note = with_unhealthy("reachable", alive.map(pb::MasterInfo::health));
    let online = workers.iter().filter(|worker| worker.is_online());
    let workers_note = with_unhealthy("online", online.map(pb::WorkerInfo::health));

    let body = html! {
        (layout::heading(
            "Cluster",
            "Masters coordinate; workers move the data.",
            ui::command("dmctl list-member"),
        ))
        @if !masters.msg.is_empty() { (ui::failure(&masters.msg)) }
        @for warning in warnings.lines() { (ui::notice(Tone::Warn, warning)) }
        @if lacks_master { (ui::notice(Tone::Warn, &masters.summary)) }
        @if lacks_standby { (ui::notice(Tone::Warn, summary)) }
        dl.stats id="totals" {
            (ui::stat(
                "Leader",
                if has_leader { leader.name.as_str() } else { "None" },
                format!("Raft term {}", leader.term),
            ))
            (ui::stat("Masters", format!("{n_alive} of {}", masters.masters.len()), masters_note))
            (ui::stat("Workers", format!("{n_online} of {}", workers.len()), workers_note))
            (ui::stat(
                "Sources",
                count(status.sources.len()),
                format!("rebalancing is {}", placement.rebalance),
            ))
        }
        (ui::card(
            "masters",
            "Masters",
            html! { @if !lacks_master { span.muted { (masters.summary) } } },
            html! {
                table.members {
                    (head(["Master", "Role", "Address", "Health", "Log lag"]))
                    tbody { @for it in &masters.masters { (master(frame, it, &leader.name)) } }
                }
            },
        ))
        (ui::card(
            "workers",
            "Workers",
            html! { @if !lacks_standby { span.muted { (summary) } } },
            html! {
                @if workers.is_empty() {
                    (ui::empty(
                        "No workers yet",
                        ui::command(&command!("dm-worker --join {}", leader.addr).to_string()),
                    ))
                } @else {
                    table.members {
                        (head(["Worker", "State", "Address", "Health", "Sources"]))
                        tbody { @for it in workers { (worker(frame, it)) } }
                    }
                }
            },
        ))
        (super::proxies::card(frame, proxies))
        @if !status.sources.is_empty() { (sources(frame, members, status)) }
    };

    layout::document(frame, Kind::Live, "Cluster", body)
}

/// For example `online, but 1 unhealthy`.
fn with_unhealthy(state: &str, members: impl Iterator<Item = Health>) -> String {
    match members.filter(|health| *health == Health::Unhealthy).count() {
        0 => state.to_owned(),
        n_unhealthy => format!("{state}, but {n_unhealthy} unhealthy"),
    }
}

pub(super) fn head<const N: usize>(labels: [&str; N]) -> Html {
    html! {
        thead {
            tr { @for label in labels { th { (label) } } th.state { span.unseen { "Actions" } } }
        }
    }
}

fn master(frame: &Frame, master: &pb::MasterInfo, leader: &str) -> Html {
    let (tone, role) = match frame.leaderless_since_ms {
        Some(_) if master.name == frame.master => (Tone::Warn, "No quorum"),
        Some(_) => (Tone::Neutral, "Unknown"),
        None if master.name == leader => (Tone::Good, "Leader"),
        None if !master.alive => (Tone::Bad, "Unreachable"),
        None if master.learner => (Tone::Busy, "Learner"),
        None => (Tone::Neutral, "Follower"),
    };

    let can_lead = frame.leaderless_since_ms.is_none()
        && master.name != leader
        && master.alive
        && master.health() != Health::Unhealthy
        && !master.learner;
    html! {
        tr data-key=(master.name) data-master=(master.name) data-state=(role) {
            th scope="row" title=(master.name) { (master.name) }
            td data-label="Role" { (ui::badge(tone, role)) }
            td.mono data-label="Address" {
                @for url in &master.client_ur_ls {
                    (url.trim_start_matches("http://").trim_start_matches("https://"))
                }
            }
            (health(master.health(), &master.health_reason))
            td data-label="Log lag" {
                @if master.log_lag < 0 {
                    (UNKNOWN)
                } @else {
                    (inflected(master.log_lag, "entry", "entries"))
                }
            }
            td.actions {
                @if can_lead {
                    (ui::button(frame, &Action::new(&verbs::LEAD).with("master", &master.name)))
                }
            }
        }
    }
}

fn worker(frame: &Frame, worker: &pb::WorkerInfo) -> Html {
    let sources: Vec<&str> = worker.source.split_terminator(',').collect();
    let (tone, state, verb) = match (worker.is_online(), worker.draining) {
        (false, _) => (Tone::Bad, "Offline", &verbs::REMOVE_WORKER),
        (true, true) => {
            (Tone::Warn, if sources.is_empty() { "Drained" } else { "Draining" }, &verbs::UNDRAIN)
        }
        (true, false) => (Tone::Good, "Online", &verbs::DRAIN),
    };
    html! {
        tr data-key=(worker.name) data-worker=(worker.name) data-state=(state) {
            th scope="row" title=(worker.name) { (worker.name) }
            td data-label="State" { (ui::badge(tone, state)) }
            td.mono data-label="Address" { (worker.addr) }
            (health(worker.health(), &worker.health_reason))
            td data-label="Sources" {
                @for source in sources.iter().take(MAX_SOURCES_OF_WORKER) {
                    span.tag { (source) } " "
                }
                @if sources.len() > MAX_SOURCES_OF_WORKER {
                    "and " (sources.len() - MAX_SOURCES_OF_WORKER) " more"
                }
            }
            td.actions { (ui::button(frame, &Action::new(verb).with("worker", &worker.name))) }
        }
    }
}

fn health(health: Health, reason: &str) -> Html {
    let (tone, label) = match health {
        Health::Healthy => (Tone::Good, "Healthy"),
        Health::Unhealthy => (Tone::Bad, "Unhealthy"),
        Health::NotChecked => (Tone::Neutral, "Not checked"),
    };
    html! {
        td data-label="Health" {
            (ui::badge(tone, label))
            @if !reason.is_empty() { small { (ui::prose(reason)) } }
        }
    }
}

fn sources(frame: &Frame, members: &Members, status: &pb::QueryStatusListResponse) -> Html {
    let listing = Listing::new(&frame.url);
    let all = status.sources.iter().filter_map(|one| Some((one, one.source_status.as_ref()?)));
    let shown: Vec<_> =
        all.filter(|(_, it)| listing.matches([it.source.as_str(), it.worker.as_str()])).collect();
    let table = html! {
        table.members {
            (head(["Source", "Worker", "Tasks", "Why this worker"]))
            tbody {
                @for (one, pb::SourceStatus { source, worker, result, relay_status, .. }) in
                    listing.page(&shown)
                {
                    tr data-key=(source) data-source=(source) {
                        th scope="row" { (source) }
                        td data-label="Worker" {
                            @if one.result {
                                (worker)
                            } @else {
                                (ui::badge(Tone::Bad, "No worker"))
                            }
                            @if members.workers.sources_without_standby.contains(source) {
                                small { "No usable standby" }
                            }
                        }
                        td data-label="Tasks" {
                            a href=(Url::default().with("q", source)) {
                                (plural(one.sub_task_status.len(), "task"))
                            }
                        }
                        td.wide data-label="Why this worker" {
                            @for it in
                                members.placement.sources.iter().filter(|it| it.source == *source)
                            {
                                (ui::prose(&it.why))
                            }
                        }
                        td.actions {
                            @if !members.workers_for(source).is_empty() {
                                (ui::button(
                                    frame,
                                    &Action::new(&verbs::MOVE).with("source", source),
                                ))
                            }
                            @if one.sub_task_status.is_empty() {
                                (ui::button(
                                    frame,
                                    &Action::new(&verbs::REMOVE_SOURCE).with("source", source),
                                ))
                            }
                        }
                    }
                    @if let Some(relay) = relay_status {
                        tr data-relay=(source) { td.wide colspan="5" { (relay_log(relay)) } }
                    }
                    @for error in result.iter().flat_map(|it| &it.errors) {
                        tr { td.wide colspan="5" { (ui::notice(Tone::Bad, ui::error(error))) } }
                    }
                }
            }
        }
        (listing.pager(shown.len()))
    };

    ui::card("sources", "Sources", listing.search("Search sources"), table)
}

fn relay_log(relay: &pb::RelayStatus) -> Html {
    let error = relay.result.as_ref().and_then(|result| result.errors.first());
    let (tone, state) = match relay.stage() {
        _ if error.is_some() => (Tone::Bad, "Relay log failing"),
        pb::Stage::Paused => (Tone::Warn, "Relay log paused"),
        _ if relay.relay_catch_up_master => (Tone::Good, "Relay log current"),
        _ => (Tone::Busy, "Relay log catching up"),
    };
    html! {
        (ui::badge(tone, state)) " " (bytes(relay.size_bytes)) " in " code { (relay.storage) }
        @if !relay.oldest_binlog.is_empty() {
            ", from " (relay.oldest_binlog) " to " (relay.relay_binlog)
        }
        @if let Some(error) = error { (ui::notice(Tone::Bad, ui::error(error))) }
    }
}
