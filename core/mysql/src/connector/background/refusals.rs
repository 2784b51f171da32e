//! Decides which passwords a cluster member withholds. It has no I/O.
//!
//! Each refused password has a *version*, which is odd after a refusal and even once the password
//! has worked again. Members merge their tables by keeping the higher version, so a late message
//! undoes nothing. A member that is refused again, although the password has worked for another,
//! has a fault of its own, such as a missing grant for its host. That does not stop the others.

use std::collections::BTreeMap;

use dm_config::db::DbConfig;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// A `password-file` may hold tokens that change often, and each refused one adds an entry. The
/// oldest entries are forgotten.
const MAX_ENTRIES: usize = 4096;

/// `user@host:port` of a database with a single address.
pub fn account(server: &DbConfig) -> String {
    format!("{}@{}", server.user, server.address())
}

/// An account with one of its passwords.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Key {
    pub(super) account: String,
    /// All members receive it, so it is too short to identify a password. After a collision, a new
    /// password is withheld until a command or replication has used it.
    digest: [u8; 2],
}

impl Key {
    pub(super) fn of(login: &DbConfig) -> Self {
        let account = account(login);
        let hash = Sha256::digest(format!("{account}\0{}", login.password.0));
        Self { account, digest: [hash[0], hash[1]] }
    }
}

#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Entry {
    version: u64,
    refused_at_ms: i64,
    reason: String,
}

impl Entry {
    fn is_refused(&self) -> bool {
        self.version % 2 == 1
    }
}

/// This member's last login with a password was refused.
#[derive(Debug)]
struct OwnRefusal {
    /// The password is withheld while it has this version.
    version: Option<u64>,
    reason: String,
}

/// A method that returns a `bool` says whether the shared table has changed.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    shared: BTreeMap<Key, Entry>,
    own: BTreeMap<Key, OwnRefusal>,
}

impl Refusals {
    /// The server's message, if the password must be withheld.
    pub(super) fn reason(&self, key: &Key) -> Option<&str> {
        let entry = self.shared.get(key)?;
        if entry.is_refused() {
            return Some(&entry.reason);
        }

        let own = self.own.get(key)?;
        (own.version == Some(entry.version)).then_some(own.reason.as_str())
    }

    pub(super) fn version(&self, key: &Key) -> u64 {
        self.shared.get(key).map_or(0, |entry| entry.version)
    }

    pub(super) fn on_refusal(&mut self, key: &Key, reason: &str, now_ms: i64) -> bool {
        let entry = self.shared.entry(key.clone()).or_default();
        // If this member was refused before, and the password has worked for another since, the
        // fault is this member's own, and the shared version stays.
        let is_news = !entry.is_refused() && !self.own.contains_key(key);
        if is_news {
            let version = entry.version + 1;
            *entry = Entry { version, refused_at_ms: now_ms, reason: reason.to_owned() };
        }

        let own = OwnRefusal { version: Some(entry.version), reason: reason.to_owned() };
        self.own.insert(key.clone(), own);
        self.forget_oldest();

        is_news
    }

    /// `version` is from the start of the login: one that began before a refusal proves nothing.
    pub(super) fn on_success(&mut self, key: &Key, version: u64) -> bool {
        self.own.remove(key);
        let Some(entry) = self.shared.get_mut(key) else { return false };

        let is_news = entry.is_refused() && entry.version == version;
        if is_news {
            entry.version = version.saturating_add(1);
        }

        is_news
    }

    pub(super) fn allow_retry(&mut self, account: &str) {
        for (_, own) in self.own.iter_mut().filter(|(key, _)| key.account == account) {
            own.version = None;
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        if self.shared.is_empty() {
            return Vec::new();
        }

        let entries: Vec<_> = self.shared.iter().collect();
        serde_json::to_vec(&entries).expect("invariant: the list contains no map")
    }

    /// Ignores what is no result of [`Self::encode`].
    pub(super) fn merge(&mut self, encoded: &[u8]) -> bool {
        let Ok(entries) = serde_json::from_slice::<Vec<(Key, Entry)>>(encoded) else {
            return false;
        };

        let mut updated = Vec::new();
        for (key, entry) in entries {
            if self.shared.get(&key).is_none_or(|known| *known < entry) {
                self.shared.insert(key.clone(), entry);
                updated.push(key);
            }
        }

        self.forget_oldest();
        updated.iter().any(|key| self.shared.contains_key(key))
    }

    fn forget_oldest(&mut self) {
        if self.shared.len() <= MAX_ENTRIES {
            return;
        }

        let mut entries: Vec<_> = std::mem::take(&mut self.shared).into_iter().collect();
        entries.sort_by_key(|(_, entry)| entry.refused_at_ms);
        self.shared = entries.into_iter().rev().take(MAX_ENTRIES).collect();
        self.own.retain(|key, _| self.shared.contains_key(key));
    }
}

#[cfg(test)]
mod tests {
    use dm_config::db::Password;

    use super::*;

    fn key(password: &str) -> Key {
        Key::of(&DbConfig { password: Password(password.to_owned()), ..DbConfig::default() })
    }

    #[test]
    fn a_refusal_holds_for_all_members_until_a_later_login_succeeds() {
        let [mut one, mut other] = <[Refusals; 2]>::default();
        let old = key("old");
        one.on_refusal(&old, "denied", 0);
        let refusal = one.encode();

        other.merge(&refusal);
        other.on_success(&old, 0);
        assert_eq!(other.reason(&old), Some("denied"));
        assert_eq!(other.reason(&key("new")), None);

        other.on_success(&old, other.version(&old));
        assert!(!other.merge(&refusal));
        one.merge(&other.encode());
        assert_eq!([one.reason(&old), other.reason(&old)], [None, None]);
    }

    #[test]
    fn a_member_without_a_grant_stops_the_others_only_once() {
        let [mut lacking, mut other] = <[Refusals; 2]>::default();
        let key = key("right");
        lacking.on_refusal(&key, "denied", 0);
        other.merge(&lacking.encode());
        other.on_success(&key, other.version(&key));
        lacking.merge(&other.encode());

        lacking.on_refusal(&key, "again", 1);
        other.merge(&lacking.encode());
        assert_eq!([lacking.reason(&key), other.reason(&key)], [Some("again"), None]);

        lacking.allow_retry(&key.account);
        assert_eq!(lacking.reason(&key), None);
    }
}
