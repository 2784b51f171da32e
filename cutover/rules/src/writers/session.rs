//! The client sessions of a server: their accounts, and their open transactions.
//!
//! The write block uses this to find the sessions that can write to the migrated part of the server
//! (`Footprint`).

use std::{fmt, net::IpAddr};

use dm_cutover_machine::plan::Account;
use dm_model::name::matches_pattern;

use super::{Class, Effect, Footprint, Login};

/// A row of the process list. No `Debug`: the statement may contain row values.
#[derive(Clone, Default)]
pub struct ServerSession {
    pub id: u64,
    pub user: String,
    /// A host name or address, with or without a port.
    pub host: String,
    /// The default database; may be empty.
    pub schema: String,
    pub command: String,
    pub state: String,
    pub statement: String,
}

/// An active InnoDB transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transaction {
    pub id: String,
    /// `None`: a background transaction, or a prepared one that has outlived its session.
    pub session: Option<u64>,
    pub has_changes: bool,
    pub waits_for_lock: bool,
    pub is_prepared: bool,
}

impl ServerSession {
    /// Whether the server has not determined its user yet.
    pub fn is_logging_in(&self) -> bool {
        self.user == "unauthenticated user"
    }

    /// Whether it was killed and runs no statement, so that it can only roll back. That can take
    /// long, and in MySQL 5.7 the thread can miss the KILL and sleep until `wait_timeout`, although
    /// its client is disconnected.
    pub fn is_ending(&self) -> bool {
        self.command == "Killed" && self.statement.is_empty()
    }

    /// False for the server's own threads, for events, for replicas, during the login, and while it
    /// is ending.
    pub fn is_client(&self) -> bool {
        !self.is_ending()
            && !matches!(
                self.user.as_str(),
                "system user" | "event_scheduler" | "unauthenticated user"
            )
            && !matches!(self.command.as_str(), "Connect" | "Daemon")
            && !self.reads_binlog()
    }

    /// Whether it sends the binlog to a replica or another client.
    pub fn reads_binlog(&self) -> bool {
        matches!(self.command.as_str(), "Binlog Dump" | "Binlog Dump GTID")
    }

    /// Whether it may be executing an event of `definer` (`user@host`). The thread of an event has
    /// the command `Connect`, and the user `event_scheduler` until it has loaded the event. From
    /// then on it has the definer's user name, and the event's database as its default database. So
    /// a session of that user without a default database is not executing an event.
    pub fn runs_event_of(&self, definer: &str) -> bool {
        let user = definer.rsplit_once('@').map_or(definer, |(user, _)| user);
        self.command == "Connect"
            && (self.user == "event_scheduler" || (self.user == user && !self.schema.is_empty()))
    }

    /// Whether it is the event scheduler, and is starting an event.
    pub fn is_busy_scheduler(&self) -> bool {
        (self.user.as_str(), self.command.as_str()) == ("event_scheduler", "Daemon")
            && !matches!(
                self.state.as_str(),
                "Waiting for next activation" | "Waiting on empty queue"
            )
    }

    /// Whether its default database is migrated, or its statement writes to a migrated table.
    pub fn uses(&self, footprint: &Footprint) -> bool {
        footprint.has_schema(&self.schema)
            || footprint.effect(&self.statement, &self.schema) == Effect::MayWrite
    }

    /// The accounts as which it may have logged in. The process list shows either the client's name
    /// or its address, and the server matches both. So there can be several; an account is dropped
    /// only for a more specific one that matches.
    pub fn candidates<'a, T>(&self, all: &'a [T], account: impl Fn(&T) -> &Account) -> Vec<&'a T> {
        let host = self.host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
        let host = host.map_or(self.host.as_str(), |(host, _)| host).to_lowercase();
        let named =
            all.iter().filter(|it| [self.user.as_str(), ""].contains(&account(it).user.as_str()));
        let matched: Vec<_> = named
            .map(|it| (it, specificity(account(it)), host_matches(account(it), &host)))
            .collect();

        let best = matched
            .iter()
            .filter(|(.., matches)| *matches == Some(true))
            .map(|(_, rank, _)| *rank)
            .max();
        let remains = |(_, rank, matches): &(&T, _, Option<bool>)| {
            *matches != Some(false) && Some(*rank) >= best
        };

        matched.into_iter().filter(remains).map(|(it, ..)| it).collect()
    }

    /// The logins of [`candidates`](Self::candidates) that can write to a migrated table.
    pub fn writers<'a>(&self, logins: &'a [Login]) -> Vec<&'a Login> {
        let candidates = self.candidates(logins, |it| &it.account).into_iter();
        candidates.filter(|it| it.writes && it.class != Class::System).collect()
    }

    /// Whether it is a client that uses migrated tables, although its account was dropped or
    /// renamed. It keeps its privileges until it disconnects (MySQL manual, "DROP USER Statement").
    /// `logins` is empty if DM may not read them.
    pub fn has_dropped_account(&self, logins: &[Login], footprint: &Footprint) -> bool {
        // A candidate with the session's user name shows that its account still exists. Any other
        // candidate is anonymous, and matches every user, also a dropped one. It explains the use
        // of migrated tables only if it can write to them.
        let explains = |it: &&Login| it.account.user == self.user || it.writes;
        !logins.is_empty()
            && self.is_client()
            && self.uses(footprint)
            && !self.candidates(logins, |it| &it.account).iter().any(explains)
    }
}

impl fmt::Display for ServerSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "connection {} of {} from {}", self.id, self.user, self.host)
    }
}

impl Transaction {
    /// Reads the output of SHOW ENGINE INNODB STATUS. `None`: its list of transactions is cut or
    /// missing.
    ///
    /// `INNODB_TRX` has the same facts, but is refreshed only after nobody has read it for 100 ms.
    pub fn parse_all(status: &str) -> Option<Vec<Self>> {
        let (_, list) = status.split_once("\nLIST OF TRANSACTIONS FOR EACH SESSION:")?;
        let is_complete = list.contains("\nFILE I/O\n") && !list.contains("\n... truncated...\n");
        is_complete
            .then(|| list.split("\n---TRANSACTION ").skip(1).filter_map(Self::parse).collect())
    }

    fn parse(entry: &str) -> Option<Self> {
        let mut lines = entry.lines();
        let (id, state) = lines.next()?.split_once(", ACTIVE")?;
        let mut this = Self {
            id: id.to_owned(),
            is_prepared: state.starts_with(" (PREPARED)"),
            ..Self::default()
        };

        for line in lines.take_while(|line| !line.starts_with("---")) {
            if let Some(rest) =
                line.strip_prefix("MySQL thread id ").or(line.strip_prefix("MariaDB thread id "))
            {
                this.session = rest.split(',').next()?.parse().ok();
                // The client's statement follows.
                break;
            }

            this.has_changes |= line.contains("undo log entries");
            this.waits_for_lock |= line.starts_with("LOCK WAIT");
        }

        Some(this)
    }
}

/// The order in which a server tries accounts: see "Access Control, Stage 1: Connection
/// Verification" in the MySQL manual.
fn specificity(account: &Account) -> (u8, bool) {
    let host = match account.host.as_str() {
        "" | "%" => 0,
        pattern if pattern.contains(['%', '_', '/']) => 1,
        _ => 2,
    };
    (host, !account.user.is_empty())
}

/// `None`: it cannot be determined.
fn host_matches(account: &Account, host: &str) -> Option<bool> {
    let pattern = account.host.to_lowercase();
    if pattern.is_empty() || matches_pattern(&pattern, host) {
        return Some(true);
    }

    // The text does not match, but the account still may: DM does not evaluate a netmask (`/`), and
    // cannot compare an address pattern with a client that is shown by name. A pattern with `:` is
    // an IPv6 address, although it may have letters.
    let is_name = pattern.contains(char::is_alphabetic) && !pattern.contains(':');
    let is_comparable = !pattern.contains('/') && (is_name || host.parse::<IpAddr>().is_ok());
    is_comparable.then_some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_keeps_every_account_that_it_may_have() {
        for (host, accounts, expected) in [
            ("10.1.0.7:4000", "app@% app@10.1.% app@10.2.% crm@10.1.0.7", "app@10.1.%"),
            ("web1:4000", "app@% app@10.1.% app@web2", "app@% app@10.1.%"),
            ("WEB1:4000", "app@% app@10.1.% app@web1", "app@web1"),
            ("10.1.0.7:4000", "app@% app@10.0.0.0/255.0.0.0", "app@% app@10.0.0.0/255.0.0.0"),
            ("localhost", "app@% @localhost", "@localhost"),
            ("localhost", "app@localhost @localhost", "app@localhost"),
        ] {
            let accounts = accounts.split(' ').filter_map(|it| it.split_once('@'));
            let accounts: Vec<_> = accounts
                .map(|(user, host)| Account { user: user.into(), host: host.into() })
                .collect();
            let session =
                ServerSession { user: "app".into(), host: host.into(), ..ServerSession::default() };
            let found: Vec<_> =
                session.candidates(&accounts, |it| it).iter().map(ToString::to_string).collect();
            assert_eq!(found.join(" "), expected, "{host}");
        }
    }

    #[test]
    fn transactions_are_read_from_the_status_unless_it_is_cut() {
        let status = "\nLIST OF TRANSACTIONS FOR EACH SESSION:\n\
                      ---TRANSACTION (0x7fa1), not started\n\
                      0 lock struct(s), heap size 1128, 0 row lock(s)\n\
                      ---TRANSACTION 70, ACTIVE 1 sec starting index read\n\
                      mysql tables in use 1, locked 1\n\
                      LOCK WAIT 2 lock struct(s), heap size 1128, 1 row lock(s)\n\
                      MariaDB thread id 50, OS thread handle 1, query id 201 localhost root\n\
                      update t set a = 'undo log entries'\n\
                      ---TRANSACTION 69, ACTIVE 1 sec\n\
                      2 lock struct(s), heap size 1128, 2 row lock(s), undo log entries 1\n\
                      MySQL thread id 49, OS thread handle 2, query id 199 localhost root\n\
                      ---TRANSACTION 66, ACTIVE (PREPARED) 1 sec recovered trx\n\
                      1 lock struct(s), undo log entries 1\n\
                      --------\nFILE I/O\n";

        let of =
            |id: &str, session| Transaction { id: id.into(), session, ..Transaction::default() };
        let expected = vec![
            Transaction { waits_for_lock: true, ..of("70", Some(50)) },
            Transaction { has_changes: true, ..of("69", Some(49)) },
            Transaction { has_changes: true, is_prepared: true, ..of("66", None) },
        ];

        assert_eq!(Transaction::parse_all(status), Some(expected));
        assert_eq!(
            Transaction::parse_all(&status.replace("mysql tables", "... truncated...\n")),
            None
        );
        assert_eq!(Transaction::parse_all(&status[..200]), None);
    }
}
