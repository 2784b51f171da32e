//! Decides from logins which masters lack a network route to a database, and which master is better
//! off than the leader. None of this is replicated.
//!
//! A master lacks a route if it fails in two rounds of logins in which another master succeeds, and
//! that master keeps one connection open throughout the second round. A failed command then names
//! that master, and a rollback makes this check before it treats the target as dead. The check also
//! covers servers that no stored task names, because `check-task` and `operate-source create`
//! concern those.
//!
//! The leader transfers its leadership only for a stalled cutover that has blocked writes, and only
//! to a master that reaches one more server and loses none. It waits for other cutovers that
//! progress, unless they are still preparing. If any failed command caused a transfer, an operator
//! could move the leadership with a task file, and two tasks could move it back and forth.
//!
//! The leader does not run the command on another master or tunnel through one. The fault would
//! stay hidden, and the fencing of a cutover would depend on two processes.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU64,
};

use serde::{Deserialize, Serialize};

/// The result of one master's attempt to log in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Login {
    Succeeded,
    /// The connection was refused, or has remained silent.
    Unreached,
    /// The server has refused the account, and may lock it if that is repeated.
    Denied,
    /// The master has not answered, or the failure says nothing about its route.
    #[serde(other)]
    Unknown,
}

/// The logins of the masters to one server, by the master's name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Logins(pub BTreeMap<String, Login>);

impl Logins {
    /// A master that was not asked is [`Login::Unknown`].
    pub fn of(&self, master: &str) -> Login {
        self.0.get(master).copied().unwrap_or(Login::Unknown)
    }

    /// The first master that has logged in.
    pub fn witness(&self) -> Option<&str> {
        self.0.keys().map(String::as_str).find(|master| self.of(master) == Login::Succeeded)
    }

    /// Whether the password may be wrong, so that no further master may try it.
    pub fn may_have_wrong_password(&self) -> bool {
        self.witness().is_none() && self.0.values().any(|login| *login == Login::Denied)
    }

    /// Whether `master` has not reached the server, although another one has logged in.
    pub fn is_cut_off(&self, master: &str) -> bool {
        self.of(master) == Login::Unreached && self.witness().is_some()
    }

    /// Keeps the results that a later round has repeated. `connections` are the IDs of the
    /// connection that the [witness](Self::witness) had open before and after that round. Unless it
    /// is the same one, the server may have been down, and no failure counts.
    #[must_use]
    pub fn confirmed_by(mut self, later: &Self, connections: [Option<NonZeroU64>; 2]) -> Self {
        let [before, after] = connections;
        let has_stayed_up = before.is_some() && before == after;

        self.0.retain(|master, login| {
            later.of(master) == *login && (has_stayed_up || *login != Login::Unreached)
        });
        self
    }
}

/// The masters that reach the most of `servers`, among those that reach one from which `leader` is
/// cut off, and every one that `leader` may still reach. So the leadership never moves back for the
/// same servers.
pub fn better_off<'a>(leader: &str, servers: &'a [Logins]) -> BTreeSet<&'a str> {
    let mut by_gain: BTreeMap<usize, BTreeSet<&str>> = BTreeMap::new();
    let masters: BTreeSet<&String> = servers.iter().flat_map(|logins| logins.0.keys()).collect();

    for master in masters {
        let (reached, missed): (Vec<_>, Vec<_>) =
            servers.iter().partition(|logins| logins.of(master) == Login::Succeeded);
        let n_gained = reached.iter().filter(|logins| logins.is_cut_off(leader)).count();

        if n_gained > 0 && missed.iter().all(|logins| logins.of(leader) == Login::Unreached) {
            by_gain.entry(n_gained).or_default().insert(master);
        }
    }

    by_gain.into_values().next_back().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One character for each of the masters a, b and c.
    fn logins(text: &str) -> Logins {
        let results = text.chars().map(|result| match result {
            '+' => Login::Succeeded,
            '-' => Login::Unreached,
            'x' => Login::Denied,
            _ => Login::Unknown,
        });

        Logins(["a", "b", "c"].map(str::to_owned).into_iter().zip(results).collect())
    }

    #[test]
    fn a_successor_gains_a_server_and_loses_none() {
        for (servers, expected) in [
            ("-++", "bc"),
            ("---", ""),
            ("?++", ""),
            ("-x?", ""),
            ("-++ +-+", "c"),
            ("-+- +-+", ""),
            ("-++ --+", "c"),
            ("-+- ---", "b"),
        ] {
            let all: Vec<_> = servers.split(' ').map(logins).collect();
            assert_eq!(
                better_off("a", &all).into_iter().collect::<String>(),
                expected,
                "{servers}"
            );
        }
    }

    #[test]
    fn a_server_that_starts_or_stops_is_no_missing_route() {
        let kept = [NonZeroU64::new(1); 2];
        assert!(logins("-++").confirmed_by(&logins("-+?"), kept).is_cut_off("a"));
        assert!(!logins("-++").confirmed_by(&logins("+++"), kept).is_cut_off("a"));
        assert!(!logins("++-").confirmed_by(&logins("---"), kept).is_cut_off("c"));
    }

    /// A comparison has eight logins: a round, the witness, a round, and the witness again. Each
    /// bit of `ups` says whether the server is up for one of them.
    #[test]
    fn no_series_of_crashes_blames_a_master_or_finds_a_successor() {
        for ups in 0..=u8::MAX {
            let is_up = |step: u8| ups & (1 << step) != 0;
            let round = |steps: [u8; 3]| {
                logins(&steps.map(|step| if is_up(step) { "+" } else { "-" }).concat())
            };
            let connection = |step: u8| {
                let n_crashes = (0..step).filter(|earlier| !is_up(*earlier)).count() as u64;
                if is_up(step) { NonZeroU64::new(1 + n_crashes) } else { None }
            };

            let found = round([0, 1, 2]).confirmed_by(&round([4, 5, 6]), [3, 7].map(connection));
            assert!(!["a", "b", "c"].iter().any(|master| found.is_cut_off(master)), "{ups:08b}");
            assert!(better_off("a", &[found]).is_empty(), "{ups:08b}");
        }
    }
}
