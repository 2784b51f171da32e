//! Lets the masters log in to a database, to learn which of them reach it (see
//! `dm_state::master_routes`).
//!
//! The masters try one after another, beginning with the leader, so that a wrong password is sent
//! only once. Nothing here moves the leadership.
//!
//! A round is one login attempt by each master. *Background* logins are those that DM repeats on
//! its own initiative; the connector withholds them after a refused password.

pub(super) mod periodic_check;

use std::{collections::BTreeSet, num::NonZeroU64, time::Duration};

use dm_config::{db::DbConfig, secret};
use dm_mysql::connector::{
    background,
    login_probe::{Outcome, probe},
    witness,
};
use dm_proto::pb::{CheckRouteRequest, CheckRouteResponse, route_check_client::RouteCheckClient};
use dm_state::master_routes::{Login, Logins, better_off};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::evict;
use crate::{authorization::Caller, context::Context, error::Error, forward::marked};

/// A server that is silent for so long counts as not reached. It covers a repeated SYN, and the
/// wait for a silent one of several addresses.
const LOGIN_LIMIT: Duration = Duration::from_secs(3);
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// The pause before a difference between the masters is confirmed.
const CONFIRMATION_PAUSE: Duration = Duration::from_secs(1);

/// A master that has logged in to a server from which the leader is cut off.
pub(crate) struct AlternateLeader {
    pub(crate) address: String,
    pub(crate) master: String,
    pub(crate) node: u64,
}

impl AlternateLeader {
    /// The error of a command, whose own message is `failure`.
    pub(crate) fn to_error(&self, context: &Context, failure: String) -> Error {
        Error::LeaderCutOff {
            leader: context.name.clone(),
            address: self.address.clone(),
            master: self.master.clone(),
            source: failure.into(),
        }
    }
}

/// Asks masters to log in. It never repeats a login that a server has denied.
pub(crate) struct Prober<'a> {
    context: &'a Context,
    denied: Mutex<Vec<(String, DbConfig)>>,
}

/// A master's name and client address.
type Peer = (String, String);

impl<'a> Prober<'a> {
    pub(crate) fn new(context: &'a Context) -> Self {
        Self { context, denied: Mutex::default() }
    }

    /// A master that may lead, reaches one of `servers` from which this leader is cut off, and
    /// reaches all that this leader reaches (see [`better_off`]). The other masters are asked only
    /// if a login of the leader fails.
    pub(crate) async fn alternate_leader(&self, servers: &[DbConfig]) -> Option<AlternateLeader> {
        let node = self.context.cluster.node();
        let leader = self.context.name.as_str();
        let evicted = evict::evicted_nodes(&self.context.cluster);
        let peers = self.peers(|id| !evicted.contains(&id));
        if peers.is_empty() {
            return None;
        }

        let own: Vec<_> = servers.iter().map(|db| self.round(db, &[], Logins::default())).collect();
        let own = join_all(own).await;
        if own.iter().all(|logins| logins.of(leader) != Login::Unreached) {
            return None;
        }

        let comparisons: Vec<_> =
            servers.iter().zip(own).map(|(db, known)| self.compare(db, &peers, known)).collect();
        let logins = join_all(comparisons).await;

        let better = better_off(leader, &logins);
        let left_out: BTreeSet<u64> = node
            .members()
            .into_iter()
            .filter(|member| !better.contains(member.master.name.as_str()))
            .map(|member| member.node)
            .collect();

        // Losing a worker is the last resort, but better than leaving the application blocked.
        let preferred = node.best_successor(&(&left_out | &evict::worse_nodes(self.context)));
        let successor = preferred.or_else(|| node.best_successor(&left_out))?;

        let master = node.name_of(successor);
        let (server, _) = servers.iter().zip(&logins).find(|(_, logins)| {
            logins.is_cut_off(leader) && logins.of(&master) == Login::Succeeded
        })?;

        Some(AlternateLeader { address: server.address(), master, node: successor })
    }

    /// The other voters that work, and for whose node ID `is_wanted` holds.
    fn peers(&self, is_wanted: impl Fn(u64) -> bool) -> Vec<Peer> {
        let node = self.context.cluster.node();
        let works = |id| {
            let health = node.health_of(id);
            health.can_commit() || !health.is_unhealthy()
        };

        node.members()
            .into_iter()
            .filter(|member| member.voter && member.node != node.node_id())
            .filter(|member| works(member.node) && is_wanted(member.node))
            .map(|member| (member.master.name, member.master.api_addr))
            .collect()
    }

    /// Lets the masters log in to `db`; `known` may have the leader's result already.
    ///
    /// If a master seems to be cut off, the server may only have been restarting. So the round is
    /// repeated while a witness keeps a connection open, and a failure counts only if it occurs
    /// again and that connection has survived.
    async fn compare(&self, db: &DbConfig, peers: &[Peer], known: Logins) -> Logins {
        let first = self.round(db, peers, known).await;
        if !first.0.keys().any(|master| first.is_cut_off(master)) {
            return first;
        }

        let witness = peers.iter().find(|(master, _)| first.witness() == Some(master.as_str()));
        let before = self.connection(witness, db).await;
        sleep(CONFIRMATION_PAUSE).await;
        let second = self.round(db, peers, Logins::default()).await;
        let after = self.connection(witness, db).await;

        first.confirmed_by(&second, [before, after])
    }

    /// The ID of the connection that `peer`, or else the leader, keeps open as a witness.
    async fn connection(&self, peer: Option<&Peer>, db: &DbConfig) -> Option<NonZeroU64> {
        if let Some((_, addr)) = peer {
            let request = CheckRouteRequest { witness: true, ..CheckRouteRequest::default() };
            return NonZeroU64::new(self.send(addr, db.clone(), request).await?.connection);
        }

        if log_in(db).await == Login::Succeeded { witness::connection(db).await } else { None }
    }

    /// Lets the leader and then each of `peers` log in, and stops if the password may be wrong.
    /// `logins` is empty, or has the leader's own result already.
    async fn round(&self, db: &DbConfig, peers: &[Peer], mut logins: Logins) -> Logins {
        if logins.0.is_empty() {
            let leader = self.context.name.as_str();
            logins.0.insert(leader.to_owned(), self.unless_denied(leader, db, log_in(db)).await);
        }

        for (master, addr) in peers {
            if logins.may_have_wrong_password() {
                break;
            }

            let login = async { self.ask(addr, db.clone()).await.unwrap_or(Login::Unknown) };
            logins.0.insert(master.clone(), self.unless_denied(master, db, login).await);
        }

        logins
    }

    /// Runs `login`, unless this prober has seen the server deny it to `master`. So a command or a
    /// cutover tries a password once on each master, even if it was refused before. Denied
    /// background logins are not noted here, because the connector withholds them itself.
    async fn unless_denied(
        &self,
        master: &str,
        db: &DbConfig,
        login: impl Future<Output = Login>,
    ) -> Login {
        let attempt = (master.to_owned(), db.clone());
        if self.denied.lock().contains(&attempt) {
            return Login::Denied;
        }

        let login = login.await;
        if login == Login::Denied && !background::is_active() {
            self.denied.lock().push(attempt);
        }

        login
    }

    /// Lets the master at `addr` log in. `None` if it does not answer, or has an earlier version
    /// without this request.
    async fn ask(&self, addr: &str, db: DbConfig) -> Option<Login> {
        let answer = self.send(addr, db, CheckRouteRequest::default()).await?;
        serde_json::from_str(&answer.login).ok()
    }

    async fn send(
        &self,
        addr: &str,
        mut db: DbConfig,
        request: CheckRouteRequest,
    ) -> Option<CheckRouteResponse> {
        let context = self.context;
        if let Some(key) = &context.secret_key {
            db.password.0 = secret::encrypt(key, rand::random(), &db.password.0);
        }

        let request = CheckRouteRequest {
            database: serde_json::to_string(&db).ok()?,
            background: background::is_active(),
            ..request
        };
        let request = marked(context, &Caller::master(context), request);
        let mut client = RouteCheckClient::new(context.channel(addr).ok()?);
        let answer = timeout(ANSWER_LIMIT, client.check_route(request)).await.ok()?.ok()?;

        background::import(&answer.get_ref().refusals);
        Some(answer.into_inner())
    }
}

/// Logs in from this master.
pub(crate) async fn log_in(db: &DbConfig) -> Login {
    match timeout(LOGIN_LIMIT, Box::pin(probe(db))).await {
        Ok(Outcome::Reached) => Login::Succeeded,
        Ok(Outcome::Unreachable(_)) | Err(_) => Login::Unreached,
        Ok(Outcome::Denied(_)) => Login::Denied,
        Ok(Outcome::Inconclusive) => Login::Unknown,
    }
}
