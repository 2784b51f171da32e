//! Decides which worker probes which database server, and what follows from the outcomes.
//!
//! The owner of a source probes its servers often, and its standby workers do so occasionally. A
//! review schedules the next probes and derives the `Findings` from the outcomes so far. All of
//! this is only in the leader's memory. A worker that never answers, such as one of an older
//! version, is not checked, which changes no placement.
//!
//! A heartbeat shows that a worker reaches the masters, but not that it reaches its databases. A
//! failed login counts against the worker only if another worker keeps one connection to the server
//! meanwhile, so a restart of the server moves nothing. The source then moves to a worker that has
//! logged in. No probe repeats a refused password until some login has succeeded with it, because
//! that could lock the account. The outcomes are not replicated, because a new leader learns them
//! within seconds.
//!
//! Simpler checks do not work:
//!
//! - The errors of the owner's own connections come too late. Each unit retries in its own way, and
//!   some notice a fault only after minutes.
//! - Alternating logins of two workers prove nothing, because a server in a crash loop can be down
//!   for each login of one of them.
//! - The server's uptime does not show that a proxy in front of the server has restarted.
//! - A bare TCP connection counts towards `max_connect_errors` (MySQL manual, "DNS Lookups and the
//!   Host Cache"), and succeeds at a proxy whose server is gone.

mod evidence;
mod history;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_model::{SessionId, SourceId};

pub use self::evidence::{Outcome, Probe, Server};
use self::{
    evidence::{Evidence, Role, Roles},
    history::History,
};
pub use super::findings::{CutOff, Findings, Fitness, Standby, Suitability};
use super::{
    expiry::Millis,
    view::{Health, LeaderFacts, SessionFacts},
};
use crate::{State, record::WorkerSession};

/// A review visits every source, so it is rarer than the iterations of the scheduler.
const REVIEW_PERIOD: Millis = Millis(400);
/// The servers of each source are probed by at least this many standbys that are not known to fail,
/// if there are enough workers.
const MIN_STANDBYS: usize = 2;
/// This many standbys are divided among the [`Group`]s, so that a small cluster checks all its
/// workers.
const SHARED_STANDBYS: usize = 32;

/// What one leader knows of the logins of its workers.
#[derive(Debug, Default)]
pub struct Reach {
    needs: BTreeMap<SourceId, BTreeSet<Server>>,
    stalled: BTreeSet<SourceId>,
    evidence: Evidence,
    history: History,
    findings: Arc<Findings>,
    next_review: Millis,
    /// As of the last review.
    sessions: BTreeMap<SessionId, SessionFacts>,
}

/// Sources that have the same owner and need the same servers.
struct Group<'a> {
    owner: Option<SessionId>,
    servers: &'a BTreeSet<Server>,
    sources: Vec<&'a SourceId>,
    /// The other workers that accept sources, the least loaded one first.
    candidates: Vec<&'a WorkerSession>,
}

impl Reach {
    /// Replaces the servers that each source needs for all its subtasks.
    pub fn set_needs(&mut self, needs: BTreeMap<SourceId, BTreeSet<Server>>) {
        self.needs = needs;
    }

    /// Replaces the *stalled* sources: those whose replication keeps retrying, for another reason
    /// than a password.
    ///
    /// Once a server has refused a password, workers *withhold* it: their probes report the refusal
    /// without logging in. Such a probe cannot notice that the owner has since lost its network
    /// route to the server. So for a stalled source, a standby may try the password again.
    pub fn set_stalled(&mut self, sources: BTreeSet<SourceId>) {
        self.stalled = sources;
    }

    /// The probes that a worker shall begin now. One that gets no outcome is repeated later.
    pub fn take_probes(&mut self, session: SessionId, now: Millis) -> Vec<Probe> {
        self.evidence.take_probes(session, now)
    }

    /// Notes the outcome of a probe. It is ignored if it comes twice, or after the next probe.
    pub fn on_outcome(
        &mut self,
        session: SessionId,
        server: Server,
        number: u64,
        outcome: Outcome,
        now: Millis,
    ) {
        self.evidence.on_outcome(session, server, number, outcome, now);
    }

    /// Schedules probes, and returns the value for [`LeaderFacts::reach`]. Call it before each
    /// plan; most calls only return the last findings.
    pub fn review(&mut self, state: &State, facts: &LeaderFacts, now: Millis) -> Arc<Findings> {
        self.history.follow(state, &self.findings, now);

        // A worker that has just joined or was drained must not get a source without a review.
        if now < self.next_review && facts.sessions == self.sessions {
            return self.findings();
        }
        self.sessions.clone_from(&facts.sessions);
        self.next_review = now.plus(REVIEW_PERIOD);

        let groups = groups(&self.needs, state, facts);
        let roles = self.roles(&groups);
        let stalled = self.standbys_of_stalled(&groups);
        self.evidence.schedule(&roles, &stalled, |session| state.session(session).is_some(), now);

        let mut findings =
            Findings { on_probation: self.history.on_probation(now), ..Findings::default() };
        for session in state.sessions() {
            findings.workers.insert(session.worker.clone(), self.evidence.fitness(session.id));
        }
        for group in &groups {
            self.judge(group, state, now, &mut findings);
        }

        if findings != *self.findings {
            self.findings = Arc::new(findings);
        }
        self.findings()
    }

    /// The result of the last review.
    pub fn findings(&self) -> Arc<Findings> {
        Arc::clone(&self.findings)
    }

    /// Why a source came to its present worker, if the former one was cut off from a server.
    pub fn move_reason(&self, state: &State, source: &SourceId, now: Millis) -> Option<String> {
        self.history.reason(state, source, now)
    }

    /// The standbys of the stalled sources, for each server that has refused their owner's
    /// password.
    fn standbys_of_stalled(&self, groups: &[Group<'_>]) -> BTreeMap<Server, BTreeSet<SessionId>> {
        let mut standbys: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for group in groups {
            if let Some(owner) = group.owner
                && group.sources.iter().any(|source| self.stalled.contains(*source))
            {
                for server in group.servers.iter().filter(|it| self.evidence.is_denied(owner, **it))
                {
                    standbys
                        .entry(*server)
                        .or_default()
                        .extend(group.candidates.iter().map(|it| it.id));
                }
            }
        }

        standbys
    }

    /// Decides which workers probe which servers. A worker that has several roles for one server
    /// gets the most urgent one.
    fn roles(&self, groups: &[Group<'_>]) -> Roles {
        let n_standbys = MIN_STANDBYS.max(SHARED_STANDBYS / groups.len().max(1));
        let mut roles = Roles::new();

        for group in groups {
            let mut add = |session: SessionId, role: Role| {
                for server in group.servers {
                    let known = roles.entry(*server).or_default().entry(session).or_insert(role);
                    *known = role.max(*known);
                }
            };
            let fails =
                |session| group.servers.iter().any(|server| self.evidence.fails(session, *server));

            if let Some(owner) = group.owner {
                add(owner, Role::Owner);
            }

            let role = if group.owner.is_some_and(fails) { Role::Successor } else { Role::Standby };

            // A failing candidate keeps probing, so that its recovery is noticed, but it does not
            // count as one of the `n_standbys`.
            let mut n_not_failing = 0;
            for candidate in &group.candidates {
                let is_failing = fails(candidate.id);
                n_not_failing += usize::from(!is_failing);
                if is_failing || n_not_failing <= n_standbys {
                    add(candidate.id, role);
                }
            }
        }

        roles
    }

    /// Adds to `findings`, for each source of `group`: whether it has a standby, which workers are
    /// less than suitable for it, and whether it may leave an owner that is cut off.
    fn judge(&self, group: &Group<'_>, state: &State, now: Millis, findings: &mut Findings) {
        let Group { servers, candidates, .. } = group;
        let evidence = &self.evidence;

        let is_usable = |id| servers.iter().all(|server| evidence.reaches(id, *server));
        let is_cut_off = |id| servers.iter().any(|server| evidence.fault(id, *server).is_some());
        let standby = if candidates.iter().any(|candidate| is_usable(candidate.id)) {
            Standby::Usable
        } else if candidates.iter().all(|candidate| is_cut_off(candidate.id)) {
            Standby::Missing
        } else {
            Standby::NotChecked
        };

        let mut suitabilities = BTreeMap::new();
        for candidate in candidates {
            let each =
                servers.iter().map(|server| evidence.suitability(candidate.id, *server, now));
            if let Some(worst) = each.max().filter(|worst| *worst != Suitability::Suitable) {
                suitabilities.insert(candidate.worker.clone(), worst);
            }
        }

        let cut_off = group.owner.and_then(|owner| {
            let reason = servers.iter().find_map(|server| evidence.fault(owner, *server))?;
            let successors = candidates
                .iter()
                .filter(|candidate| evidence.is_better_off(candidate.id, owner, servers))
                .map(|candidate| candidate.worker.clone())
                .collect();

            let owner = state.session(owner)?.worker.clone();
            Some(CutOff { owner, reason: reason.to_owned(), successors })
        });

        for &source in &group.sources {
            findings.standbys.insert(source.clone(), standby);
            if !suitabilities.is_empty() {
                findings.suitabilities.insert(source.clone(), suitabilities.clone());
            }
            if let Some(cut_off) = &cut_off
                && self.history.may_move(source, now)
            {
                findings.cut_off.insert(source.clone(), cut_off.clone());
            }
        }
    }
}

fn groups<'a>(
    needs: &'a BTreeMap<SourceId, BTreeSet<Server>>,
    state: &'a State,
    facts: &LeaderFacts,
) -> Vec<Group<'a>> {
    let mut loads: BTreeMap<Option<SessionId>, usize> = BTreeMap::new();
    let mut grouped: BTreeMap<_, Vec<&SourceId>> = BTreeMap::new();
    for source in state.sources() {
        let owner = source.placement.as_ref().map(|placement| placement.session);
        *loads.entry(owner).or_default() += 1;
        if let Some(servers) = needs.get(&source.id).filter(|servers| !servers.is_empty()) {
            grouped.entry((owner, servers)).or_default().push(&source.id);
        }
    }

    // Placement prefers workers in the same order.
    let mut open: Vec<&WorkerSession> = state
        .sessions()
        .filter(|session| {
            facts.sessions.get(&session.id).is_none_or(|known| known.health == Health::Healthy)
        })
        .collect();
    open.sort_by_key(|&session| (loads.get(&Some(session.id)).copied(), &session.worker));

    grouped
        .into_iter()
        .map(|((owner, servers), sources)| {
            let others = open.iter().copied().filter(|session| Some(session.id) != owner);
            Group { owner, servers, sources, candidates: others.collect() }
        })
        .collect()
}
