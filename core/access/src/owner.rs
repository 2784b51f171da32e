//! The *owner token*, which closes a cluster that has no other credential, and which of its files a
//! process uses.
//!
//! The file holds one random token. dmctl sends it as it is. Members and proxies send tokens that
//! are derived from it, which stay valid after the first access rule has replaced the owner as the
//! admin.

use crate::{browser::is_loopback, digest::Digest, error::Exposed};

/// Who sends a derived token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A master or a worker.
    Member,
    Proxy,
}

impl Purpose {
    /// The token to send. It does not reveal `owner_token`.
    pub fn token(self, owner_token: &str) -> String {
        Digest::of(owner_token).sign(self.name(), "")
    }

    pub(crate) fn is_token_of(self, owner_token: &Digest, token: &str) -> bool {
        owner_token.has_signed(self.name(), "", token)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Proxy => "proxy",
        }
    }
}

/// Where a master or a worker takes the owner token from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenFile {
    /// The process has other credentials, or trusts the network.
    Unused,
    /// The file that `DM_TOKEN_FILE` names, which the user shares between hosts.
    Named,
    /// The file in the user's state directory, which never leaves the machine.
    Local,
}

/// What a starting master or worker has been given.
#[derive(Debug, Clone, Copy, Default)]
pub struct Start<'a> {
    /// Where a master listens for clients and peers; where a worker listens, and its masters.
    pub addrs: &'a [String],
    /// Whether the process serves dmctl, and so needs a credential for an admin.
    pub is_master: bool,
    pub has_tls: bool,
    pub has_admin_token: bool,
    pub has_cluster_token: bool,
    pub names_token_file: bool,
    pub trusts_network: bool,
}

impl Start<'_> {
    /// Decides which file the process uses.
    ///
    /// # Errors
    /// Other hosts can reach the process, and it has no credential for members.
    pub fn token_file(&self) -> Result<TokenFile, Exposed> {
        if self.names_token_file {
            return Ok(TokenFile::Named);
        }

        let has_both_tokens = self.has_cluster_token && (self.has_admin_token || !self.is_master);
        if self.has_tls || has_both_tokens {
            return Ok(TokenFile::Unused);
        }

        // An admin token ends the trust in the network, so the members then need a credential too.
        let is_open = self.trusts_network && !(self.is_master && self.has_admin_token);
        match self.addrs.iter().find(|addr| !is_loopback(addr)) {
            None => Ok(TokenFile::Local),
            Some(_) if self.has_cluster_token || is_open => Ok(TokenFile::Unused),
            Some(addr) => Err(Exposed { addr: addr.clone() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Change, Identity, Policy, Role, Rules, Settings};

    const ROLES: [Role; 6] =
        [Role::Viewer, Role::Operator, Role::Admin, Role::Worker, Role::Master, Role::Proxy];

    fn with_admin() -> Rules {
        let grant = Change::Grant { name: "ada".into(), role: Role::Admin, token: None };
        Rules::default().changed(&[grant], Digest::of("key")).unwrap()
    }

    fn roles(policy: &Policy<'_>, token: &str) -> Vec<Role> {
        let identity = policy.identify(token).unwrap_or(Identity::Anonymous);
        ROLES.into_iter().filter(|role| policy.allows(&identity, *role)).collect()
    }

    /// Enumerates every way to start a master without TLS.
    #[test]
    fn a_master_that_starts_admits_a_stranger_only_on_a_trusted_network() {
        for addr in ["127.0.0.1:1", "localhost:1", "[::1]:1", ":1", "0.0.0.0:1", "dm1:1"] {
            for bits in 0..32 {
                let [admin, cluster, file, trusted, has_rule] =
                    [1, 2, 4, 8, 16].map(|bit| bits & bit != 0);
                let start = Start {
                    addrs: &[addr.to_owned()],
                    is_master: true,
                    has_tls: false,
                    has_admin_token: admin,
                    has_cluster_token: cluster,
                    names_token_file: file,
                    trusts_network: trusted,
                };
                let Ok(token_file) = start.token_file() else {
                    assert!(!is_loopback(addr) && !cluster && !file, "{start:?}");
                    continue;
                };
                assert!(token_file != TokenFile::Local || is_loopback(addr), "{start:?}");

                let rules = if has_rule { with_admin() } else { Rules::default() };
                let settings = Settings {
                    admin_token: admin.then(|| Digest::of("admin")),
                    cluster_token: cluster.then(|| Digest::of("cluster")),
                    owner_token: (token_file != TokenFile::Unused).then(|| Digest::of("owner")),
                    has_tls: false,
                    trusts_network: trusted,
                };

                let expected: &[Role] = match (trusted && !admin && !has_rule, cluster) {
                    (false, _) => &[],
                    (true, true) => &[Role::Viewer, Role::Operator, Role::Admin, Role::Proxy],
                    (true, false) => &ROLES,
                };
                assert_eq!(roles(&Policy { rules: &rules, settings }, ""), expected, "{start:?}");
            }
        }
    }

    #[test]
    fn the_first_admin_replaces_the_owner_but_not_its_members_and_proxies() {
        let settings = Settings { owner_token: Some(Digest::of("owner")), ..Settings::default() };
        for (rules, of_owner) in [(Rules::default(), &ROLES[..3]), (with_admin(), &[])] {
            let policy = Policy { rules: &rules, settings };
            assert_eq!(roles(&policy, "owner"), of_owner);
            assert_eq!(
                roles(&policy, &Purpose::Member.token("owner")),
                [Role::Viewer, Role::Worker, Role::Master]
            );
            assert_eq!(roles(&policy, &Purpose::Proxy.token("owner")), [Role::Proxy]);
            assert_eq!(roles(&policy, &Purpose::Member.token("other")), []);
        }
    }

    #[test]
    fn a_trusted_network_gets_no_rule_while_its_members_have_no_credential() {
        let trusted = Settings { trusts_network: true, ..Settings::default() };
        let with_file = Settings { owner_token: Some(Digest::of("owner")), ..trusted };

        assert!(Policy { rules: &Rules::default(), settings: trusted }.keeps_members().is_ok());
        assert!(Policy { rules: &with_admin(), settings: trusted }.keeps_members().is_err());
        assert!(Policy { rules: &with_admin(), settings: with_file }.keeps_members().is_ok());
    }
}
