//! The outcomes of probes for each link, a pair of a worker and a server, and when the next probe
//! is due.
//!
//! A fault is *confirmed* as the worker's own by three probes, each ordered after the outcome of
//! the one before: another worker, the witness, opens a connection, the worker fails, and the
//! witness logs in again and still has that connection. A server cannot cause this by stopping,
//! however often it restarts and however late the messages are.
//!
//! For example, `w1` cannot reach a server, and `w2` can:
//!
//! ```text
//!  0 s  w1  Unreachable    w1 is a suspect
//!  1 s  w2  Witnessed(77)  first probe: w2 keeps connection 77 open
//!  3 s  w1  Unreachable    second probe: w1 has now failed for HOLD
//!  4 s  w2  Witnessed(77)  third probe: the server was up all the time, so the fault is w1's
//! ```

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use dm_model::SessionId;

use crate::scheduler::{
    expiry::Millis,
    findings::{Fitness, Suitability},
};

/// The pause between two probes of an owner, or of its possible successors.
const OWNER_PAUSE: Millis = Millis(3_000);
const STANDBY_PAUSE: Millis = Millis(15_000);
/// A worker that is the owner or a successor for very many servers pauses this long for each of
/// them, so 200 servers give 4 s. The sum is kept between `OWNER_PAUSE` and `STANDBY_PAUSE`.
const PAUSE_PER_SERVER: Millis = Millis(20);
/// A failure must last this long to be confirmed.
const HOLD: Millis = Millis(3_000);
/// A worker gives a login 10 s. After this time the probe or its outcome counts as lost.
const OUTCOME_LIMIT: Millis = Millis(13_000);
/// Placement waits this long for a standby's first outcome, which follows that of the owner.
const FIRST_OUTCOME_LIMIT: Millis = Millis(20_000);
/// An older outcome is forgotten.
const LIFETIME: Millis = Millis(60_000);
/// Limits the logins that a worker begins after one heartbeat.
const MAX_PROBES: usize = 64;

/// Identifies a database server together with an account and its password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server(pub u64);

/// The order to log in once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Probe {
    pub server: Server,
    pub number: u64,
    /// The worker may send the password although the server has refused it. Either another worker
    /// has logged in with it since this one's last probe, or a stalled source needs the attempt in
    /// order to move.
    pub is_password_valid: bool,
    /// Another worker fails, so this one shall keep a connection open, and report its ID.
    pub is_witness: bool,
}

/// How a probe has ended. A text names the server and the cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Reached,
    /// Reached by a witness, whose open connection has this ID.
    Witnessed(u64),
    Unreachable(String),
    /// The server has refused the password.
    Denied(String),
    /// The server's error says nothing about the worker, as at a connection limit.
    Inconclusive,
}

/// Why a worker probes a server, by growing urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Standby,
    /// A standby of an owner that fails.
    Successor,
    Owner,
}

pub(super) type Roles = BTreeMap<Server, BTreeMap<SessionId, Role>>;
type Links = BTreeMap<SessionId, Link>;

#[derive(Debug, Default)]
pub(super) struct Evidence {
    servers: BTreeMap<Server, Links>,
    /// For each worker, the most urgent first.
    due: BTreeMap<SessionId, Vec<Server>>,
    n_probes: u64,
}

#[derive(Debug)]
struct Link {
    created_at: Millis,
    pending: Option<Pending>,
    last: Option<Observation>,
    retry: Retry,
}

/// A login with a refused password on behalf of a stalled source, one whose replication keeps
/// retrying. The password may have become valid, and the source cannot move until some worker has
/// logged in.
#[derive(Debug, Default)]
struct Retry {
    /// It is this worker's turn, so its next probe is such a login.
    is_allowed: bool,
    ordered_at: Option<Millis>,
    /// The server may have counted this login towards locking the account, so no worker gets
    /// another until a login succeeds.
    is_spent: bool,
}

#[derive(Debug)]
struct Pending {
    number: u64,
    asked_at: Millis,
    /// The faults that are confirmed if the witness still has its connection.
    would_confirm: Vec<Suspect>,
}

/// A worker's unbroken series of failures.
#[derive(Debug)]
struct Suspect {
    session: SessionId,
    since: Millis,
}

/// The connection that a witness keeps open.
#[derive(Debug, Clone, Copy)]
struct Connection {
    id: u64,
    /// When the leader first heard of it.
    since: Millis,
}

/// The login took place between `asked_at` and `heard_at`.
#[derive(Debug)]
struct Observation {
    outcome: Outcome,
    asked_at: Millis,
    heard_at: Millis,
    /// When the first of an unbroken series of such outcomes was heard.
    since: Millis,
    is_confirmed: bool,
    connection: Option<Connection>,
}

impl Observation {
    fn is_success(&self) -> bool {
        self.outcome == Outcome::Reached
    }

    fn failure(&self) -> Option<&str> {
        match &self.outcome {
            Outcome::Unreachable(reason) | Outcome::Denied(reason) => Some(reason),
            Outcome::Reached | Outcome::Witnessed(_) | Outcome::Inconclusive => None,
        }
    }

    fn is_suspect(&self) -> bool {
        self.failure().is_some() && !self.is_confirmed
    }

    /// Whether a failure of a probe that is ordered at `asked_at` can be the second of the three
    /// confirming probes: the worker has failed for [`HOLD`] by then, and the witness's
    /// `connection` is already open.
    fn can_be_confirmed(&self, asked_at: Millis, connection: Connection) -> bool {
        self.is_suspect() && asked_at >= self.since.plus(HOLD) && asked_at >= connection.since
    }
}

impl Evidence {
    /// Forgets what is outdated, and determines the probes that are due. `stalled` has the standbys
    /// of stalled sources, for each server whose password their owner withholds.
    pub(super) fn schedule(
        &mut self,
        roles: &Roles,
        stalled: &BTreeMap<Server, BTreeSet<SessionId>>,
        is_live: impl Fn(SessionId) -> bool,
        now: Millis,
    ) {
        self.forget(roles, is_live, now);

        let mut n_urgent: BTreeMap<SessionId, u64> = BTreeMap::new();
        for (session, role) in roles.values().flatten() {
            *n_urgent.entry(*session).or_default() += u64::from(*role != Role::Standby);
        }

        let mut due = Vec::new();
        for (server, roles) in roles {
            let links = self.servers.entry(*server).or_default();
            let may_standbys_probe = may_standbys_probe(links, roles, now);
            let retrying = stalled.get(server).and_then(|it| next_to_retry(links, roles, it));

            for (session, role) in roles {
                let confirms = is_next_to_confirm(links, *session, now);
                let new =
                    Link { created_at: now, pending: None, last: None, retry: Retry::default() };
                let link = links.entry(*session).or_insert(new);
                link.retry.is_allowed = retrying == Some(*session);

                let may_probe = *role == Role::Owner || may_standbys_probe || link.retry.is_allowed;
                if link.pending.is_some() || !may_probe {
                    continue;
                }

                let n_servers = n_urgent.get(session).copied().unwrap_or(0);
                let pause = match role {
                    Role::Standby => STANDBY_PAUSE,
                    Role::Successor | Role::Owner => {
                        Millis(PAUSE_PER_SERVER.0 * n_servers).clamp(OWNER_PAUSE, STANDBY_PAUSE)
                    }
                };

                let last = link.last.as_ref();
                let due_at = last.map_or(link.created_at, |last| last.heard_at.plus(pause));
                if confirms || now >= due_at {
                    due.push((Reverse(confirms), due_at, *session, *server));
                }
            }
        }

        // Probes that confirm a fault come first, and then those that have been due longest.
        due.sort_unstable();
        self.due.clear();
        for (_, _, session, server) in due {
            self.due.entry(session).or_default().push(server);
        }
    }

    fn forget(&mut self, roles: &Roles, is_live: impl Fn(SessionId) -> bool, now: Millis) {
        self.servers.retain(|server, links| {
            let Some(roles) = roles.get(server) else { return false };
            links.retain(|session, link| {
                link.pending.take_if(|pending| now.since(pending.asked_at) > OUTCOME_LIMIT);
                link.last.take_if(|last| now.since(last.heard_at) > LIFETIME);
                is_live(*session) && (link.last.is_some() || roles.contains_key(session))
            });
            true
        });
    }

    pub(super) fn take_probes(&mut self, session: SessionId, now: Millis) -> Vec<Probe> {
        let mut probes = Vec::new();
        for server in self.due.remove(&session).into_iter().flatten().take(MAX_PROBES) {
            let Some(links) = self.servers.get_mut(&server) else { continue };
            let last_success = last_success(links);
            let would_confirm = witnessed_by(links, session);
            let is_witness =
                observations(links).any(|(other, last)| other != session && last.is_suspect());
            let Some(link) = links.get_mut(&session) else { continue };

            let last = link.last.as_ref();
            let is_password_valid = link.retry.is_allowed
                || last.is_some_and(|last| {
                    matches!(last.outcome, Outcome::Denied(_))
                        && last_success >= Some(last.heard_at)
                });

            if link.retry.is_allowed {
                link.retry = Retry { is_allowed: false, ordered_at: Some(now), is_spent: true };
            }

            self.n_probes += 1;
            link.pending = Some(Pending { number: self.n_probes, asked_at: now, would_confirm });
            probes.push(Probe { server, number: self.n_probes, is_password_valid, is_witness });
        }

        probes
    }

    pub(super) fn on_outcome(
        &mut self,
        session: SessionId,
        server: Server,
        number: u64,
        outcome: Outcome,
        now: Millis,
    ) {
        let Some(links) = self.servers.get_mut(&server) else { return };
        let Some(link) = links.get_mut(&session) else { return };
        let Some(pending) = link.pending.take_if(|pending| pending.number == number) else {
            return;
        };

        // `kept` is set if a witness reports the same connection as before. `Witnessed` is stored
        // as `Reached`, so that it continues a series of successful logins.
        let earlier = link.last.as_ref().and_then(|last| last.connection);
        let kept = earlier.filter(|earlier| outcome == Outcome::Witnessed(earlier.id));
        let (outcome, connection) = if let Outcome::Witnessed(id) = outcome {
            (Outcome::Reached, kept.or(Some(Connection { id, since: now })))
        } else {
            (outcome, None)
        };

        let asked_at = pending.asked_at;
        let mut next = Observation {
            outcome,
            asked_at,
            heard_at: now,
            since: now,
            is_confirmed: false,
            connection,
        };
        if let Some(last) = &link.last
            && std::mem::discriminant(&last.outcome) == std::mem::discriminant(&next.outcome)
        {
            next.since = last.since;
            next.is_confirmed = last.is_confirmed;
        }

        // A login that did not reach the server cannot have counted against the account.
        link.retry.is_spent &= !matches!(next.outcome, Outcome::Unreachable(_));
        if link.last.insert(next).is_success() {
            links.values_mut().for_each(|link| link.retry.is_spent = false);
        }

        if kept.is_some() {
            confirm(links, &pending.would_confirm);
        }
    }

    fn last(&self, session: SessionId, server: Server) -> Option<&Observation> {
        self.servers.get(&server)?.get(&session)?.last.as_ref()
    }

    pub(super) fn reaches(&self, session: SessionId, server: Server) -> bool {
        self.last(session, server).is_some_and(Observation::is_success)
    }

    pub(super) fn fails(&self, session: SessionId, server: Server) -> bool {
        self.last(session, server).and_then(Observation::failure).is_some()
    }

    pub(super) fn is_denied(&self, session: SessionId, server: Server) -> bool {
        self.last(session, server).is_some_and(|last| matches!(last.outcome, Outcome::Denied(_)))
    }

    /// The reason of a confirmed fault.
    pub(super) fn fault(&self, session: SessionId, server: Server) -> Option<&str> {
        self.last(session, server).filter(|last| last.is_confirmed)?.failure()
    }

    pub(super) fn fitness(&self, session: SessionId) -> Fitness {
        let links = || self.servers.values().filter_map(|links| links.get(&session));
        let mut faults = links()
            .filter_map(|link| link.last.as_ref().filter(|last| last.is_confirmed)?.failure());

        if let Some(first) = faults.next() {
            return Fitness::Unhealthy(match faults.count() {
                0 => first.to_owned(),
                n_more => format!("{first} (and {n_more} more)"),
            });
        }

        let is_healthy = links().next().is_some()
            && links().all(|link| link.last.as_ref().is_some_and(Observation::is_success));
        if is_healthy { Fitness::Healthy } else { Fitness::NotChecked }
    }

    pub(super) fn suitability(
        &self,
        session: SessionId,
        server: Server,
        now: Millis,
    ) -> Suitability {
        let Some(links) = self.servers.get(&server) else { return Suitability::Suitable };
        let suitability = match links.get(&session) {
            Some(Link { last: Some(last), .. }) if last.failure().is_some() => Suitability::Failing,
            Some(Link { last: None, created_at, .. })
                if now.since(*created_at) < FIRST_OUTCOME_LIMIT =>
            {
                Suitability::Awaited
            }
            Some(_) | None => return Suitability::Suitable,
        };

        // A server that nobody reaches is no reason to prefer one worker to another.
        if last_success(links).is_some() { suitability } else { Suitability::Suitable }
    }

    /// Whether `candidate` reaches a server from which `owner` is cut off, and has since that
    /// fault began also reached every server on which `owner` does not fail.
    pub(super) fn is_better_off(
        &self,
        candidate: SessionId,
        owner: SessionId,
        servers: &BTreeSet<Server>,
    ) -> bool {
        let success = |server: Server, after: Millis| {
            self.last(candidate, server).filter(|last| last.is_success() && last.asked_at >= after)
        };

        servers.iter().any(|lost| {
            let Some(fault) = self.last(owner, *lost).filter(|last| last.is_confirmed) else {
                return false;
            };

            // The owner must have failed again after the candidate's logins began to succeed.
            let reaches_lost_server =
                success(*lost, fault.since).is_some_and(|success| fault.asked_at >= success.since);
            let is_no_worse = |server: &Server| {
                self.fails(owner, *server) || success(*server, fault.since).is_some()
            };

            reaches_lost_server && servers.iter().all(is_no_worse)
        })
    }
}

fn observations(links: &Links) -> impl Iterator<Item = (SessionId, &Observation)> {
    links.iter().filter_map(|(session, link)| Some((*session, link.last.as_ref()?)))
}

/// The workers that have failed since `witness` opened its connection.
fn witnessed_by(links: &Links, witness: SessionId) -> Vec<Suspect> {
    let connection = links.get(&witness).and_then(|link| link.last.as_ref()?.connection);
    let Some(connection) = connection else { return Vec::new() };

    observations(links)
        .filter(|(_, last)| last.can_be_confirmed(last.asked_at, connection))
        .map(|(session, last)| Suspect { session, since: last.since })
        .collect()
}

/// Whether the next probe of `session` would be the second or third of the confirming ones.
fn is_next_to_confirm(links: &Links, session: SessionId, now: Millis) -> bool {
    let Some(last) = links.get(&session).and_then(|link| link.last.as_ref()) else { return false };

    // A witness is next if some suspect has failed while its connection was open.
    if !last.is_suspect() {
        return !witnessed_by(links, session).is_empty();
    }

    // A suspect is next if a failure now could be confirmed, while its last one came too early.
    let connections = observations(links).filter_map(|(_, other)| other.connection);
    connections.min_by_key(|connection| connection.since).is_some_and(|oldest| {
        last.can_be_confirmed(now, oldest) && !last.can_be_confirmed(last.asked_at, oldest)
    })
}

/// Marks the faults of `suspects` as confirmed. A suspect that has had another outcome meanwhile
/// has begun a new series with another `since`, and is skipped.
fn confirm(links: &mut Links, suspects: &[Suspect]) {
    for suspect in suspects {
        if let Some(last) = links.get_mut(&suspect.session).and_then(|link| link.last.as_mut()) {
            last.is_confirmed |= last.since == suspect.since;
        }
    }
}

/// The time at which the newest successful probe was ordered, among each worker's last probe.
fn last_success(links: &Links) -> Option<Millis> {
    let observations = links.values().filter_map(|link| link.last.as_ref());
    observations.filter(|last| last.is_success()).map(|last| last.asked_at).max()
}

/// The standbys take turns until one of them gets an answer. See [`Retry`].
fn next_to_retry(
    links: &Links,
    roles: &BTreeMap<SessionId, Role>,
    standbys: &BTreeSet<SessionId>,
) -> Option<SessionId> {
    if links.values().any(|link| link.retry.is_spent) {
        return None;
    }

    let probing = standbys.iter().copied().filter(|session| roles.contains_key(session));
    probing.min_by_key(|session| links.get(session).and_then(|link| link.retry.ordered_at))
}

/// Refused passwords can lock an account. So standbys send a password only after an owner has
/// tried it, and after a standby's refusal they give the owner the time to try it again.
fn may_standbys_probe(links: &Links, roles: &BTreeMap<SessionId, Role>, now: Millis) -> bool {
    let is_refusal =
        |last: &Observation| matches!(last.outcome, Outcome::Denied(_)) && !last.is_confirmed;
    let last_success = last_success(links);

    let mut is_tried = false;
    for (session, link) in links {
        let Some(last) = &link.last else { continue };
        if is_refusal(last) && last_success < Some(last.since) && now.since(last.since) < LIFETIME {
            return false;
        }
        is_tried |= roles.get(session) == Some(&Role::Owner) && !is_refusal(last);
    }

    is_tried
}
