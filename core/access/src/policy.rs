//! Decides whether a caller may make a request, from the replicated access rules and the settings
//! of the master that has received it.

use dm_model::TaskName;
use serde::{Deserialize, Serialize};

use crate::{
    digest::Digest,
    error::{Denial, RuleError},
    owner::Purpose,
    role::Role,
    rules::{Grant, Rules},
};

/// What a caller has proved. Its role is looked up again for each decision.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Identity {
    /// The caller has sent no token where one is always required, so it has no role even in an open
    /// cluster.
    #[default]
    #[serde(rename = "Stranger")]
    MissingToken,
    /// The caller has shown no credential. Unlike `MissingToken`, it is an admin in an open
    /// cluster.
    Anonymous,
    /// The common name, followed by the subject alternative names.
    Certificate(Vec<String>),
    /// The name of a token in the rules.
    Token(String),
    /// Holds `DM_ADMIN_TOKEN`, or the owner token while that stands in for it.
    AdminToken,
    /// Holds `DM_CLUSTER_TOKEN`, or the member token while that stands in for it.
    ClusterToken,
    /// The named master, acting on its own behalf.
    Master(String),
    /// Holds the proxy token that is derived from the owner token. It serves every task.
    OwnersProxy,
}

/// What a master was started with. None of it is replicated.
#[derive(Debug, Clone, Copy, Default)]
pub struct Settings {
    /// `DM_ADMIN_TOKEN`.
    pub admin_token: Option<Digest>,
    /// `DM_CLUSTER_TOKEN`.
    pub cluster_token: Option<Digest>,
    /// The content of the [token file](crate::owner).
    pub owner_token: Option<Digest>,
    /// Every connection has a client certificate.
    pub has_tls: bool,
    /// `trusted-network`.
    pub trusts_network: bool,
}

/// Everything that decisions depend on.
#[derive(Debug, Clone, Copy)]
pub struct Policy<'a> {
    pub rules: &'a Rules,
    pub settings: Settings,
}

impl Policy<'_> {
    /// Whether every client that can connect is an admin, as in the original DM.
    pub fn is_open(&self) -> bool {
        (self.settings.trusts_network || self.settings.has_tls) && !self.has_admin()
    }

    /// Whether workers and masters must prove their membership with more than a connection.
    pub fn authenticates_members(&self) -> bool {
        let Settings { cluster_token, owner_token, has_tls, .. } = self.settings;
        // A certificate admits a member until the first rule gives the members their roles.
        let has_only_certificates = has_tls && owner_token.is_none();

        cluster_token.is_some()
            || if has_only_certificates { self.rules.has_admin() } else { !self.is_open() }
    }

    /// Checks that the members stay admitted if this policy replaces an open one.
    ///
    /// # Errors
    /// They would need a credential, and have none.
    pub fn keeps_members(&self) -> Result<(), RuleError> {
        let Settings { cluster_token, owner_token, has_tls, .. } = self.settings;
        if self.is_open() || has_tls || cluster_token.or(owner_token).is_some() {
            Ok(())
        } else {
            Err(RuleError::NoMemberCredential)
        }
    }

    /// The digest of the token that makes its holder an admin without a rule. The owner token does
    /// so only until the cluster has another admin, and a trusted network does not ask for it.
    pub fn admin_token(&self) -> Option<Digest> {
        let Settings { admin_token, owner_token, trusts_network, .. } = self.settings;
        if trusts_network || self.rules.has_admin() {
            admin_token
        } else {
            admin_token.or(owner_token)
        }
    }

    /// The holder of a token; `None` if the token is unknown.
    pub fn identify(&self, token: &str) -> Option<Identity> {
        let digest = Some(Digest::of(token));
        let is_derived = |purpose: Purpose| {
            self.settings.owner_token.is_some_and(|owner| purpose.is_token_of(&owner, token))
        };

        let is_member = match self.settings.cluster_token {
            Some(cluster_token) => digest == Some(cluster_token),
            None => is_derived(Purpose::Member),
        };
        if is_member {
            return Some(Identity::ClusterToken);
        }
        if digest == self.admin_token() {
            return Some(Identity::AdminToken);
        }
        if is_derived(Purpose::Proxy) {
            return Some(Identity::OwnersProxy);
        }

        let (name, _) = self.rules.grants().iter().find(|(_, grant)| grant.token == digest)?;
        Some(Identity::Token(name.clone()))
    }

    /// The role with which a caller runs commands.
    pub fn role(&self, identity: &Identity) -> Option<Role> {
        let granted = self.granted(identity);
        let is_admin =
            self.is_open() && *identity != Identity::MissingToken && granted != Some(Role::Proxy);
        if is_admin { Some(Role::Admin) } else { granted }
    }

    /// The rule of a token or certificate.
    pub fn grant(&self, identity: &Identity) -> Option<&Grant> {
        match identity {
            Identity::Certificate(names) => {
                self.rules.grants().get(self.rules.of_certificate(names)?.0)
            }
            Identity::Token(name) => {
                self.rules.grants().get(name).filter(|grant| grant.token.is_some())
            }
            Identity::MissingToken
            | Identity::Anonymous
            | Identity::AdminToken
            | Identity::ClusterToken
            | Identity::Master(_)
            | Identity::OwnersProxy => None,
        }
    }

    /// The caller's name for messages and the audit log.
    pub fn name<'a>(&self, identity: &'a Identity) -> Option<&'a str> {
        match identity {
            Identity::MissingToken | Identity::Anonymous => None,
            Identity::Certificate(names) => self
                .rules
                .of_certificate(names)
                .map(|(name, _)| name)
                .or(names.first().map(String::as_str)),
            Identity::Token(name) | Identity::Master(name) => Some(name),
            Identity::AdminToken => Some("admin token"),
            Identity::ClusterToken => Some("cluster token"),
            Identity::OwnersProxy => Some("owner's proxy"),
        }
    }

    /// Whether the caller may run the commands of the role `needed`. A caller with the proxy role
    /// may only act as a proxy, even where other callers need no credential.
    pub fn allows(&self, identity: &Identity, needed: Role) -> bool {
        let granted = self.granted(identity);
        let needs_credential =
            if needed.is_member() { self.authenticates_members() } else { !self.is_open() };
        if needs_credential || granted == Some(Role::Proxy) {
            granted.is_some_and(|role| role.includes(needed))
        } else {
            *identity != Identity::MissingToken
        }
    }

    /// As [`Self::allows`].
    ///
    /// # Errors
    /// What the caller lacks.
    pub fn require(&self, identity: &Identity, needed: Role) -> Result<(), Denial> {
        if self.allows(identity, needed) {
            return Ok(());
        }

        self.refuse_proxy(identity)?;
        match self.name(identity) {
            _ if needed == Role::Proxy => Err(Denial::NotProxy),
            _ if needed.is_member() => Err(Denial::NotMember { needed }),
            Some(name) => Err(Denial::Role { caller: format!("{name:?}"), needed }),
            None if self.is_open() || self.has_admin() => Err(Denial::Unauthenticated),
            None => Err(Denial::NoAdmin),
        }
    }

    /// Decides about a request that needs no role.
    ///
    /// # Errors
    /// The caller has the proxy role.
    pub fn refuse_proxy(&self, identity: &Identity) -> Result<(), Denial> {
        self.task_of(identity).map_or(Ok(()), |task| Err(Denial::OnlyProxy { task: task.clone() }))
    }

    /// Decides whether a dm-proxy may keep its gRPC stream to the master open. `tasks` are the
    /// proxy's task and its reverse task. `admitted_by` is the proxy's [rule](Self::grant) when the
    /// stream began, so a revoked proxy is refused even if a new token has the same name.
    ///
    /// # Errors
    /// The caller lacks the proxy role, has it for another task, or its rule was revoked or
    /// replaced.
    pub fn require_proxy(
        &self,
        identity: &Identity,
        admitted_by: Option<&Grant>,
        tasks: [&str; 2],
    ) -> Result<(), Denial> {
        if !self.allows(identity, Role::Proxy) || self.grant(identity) != admitted_by {
            return Err(Denial::NotProxy);
        }
        match self.task_of(identity) {
            Some(task) if !tasks.contains(&task.as_str()) => {
                Err(Denial::OnlyProxy { task: task.clone() })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// What remains exposed to those who can reach the cluster's ports.
    pub fn warning(&self) -> Option<&'static str> {
        if self.is_open() {
            Some(
                "No access rules: everybody who can connect may do everything. \
                 Run: dmctl access create-token NAME --role admin",
            )
        } else if !self.authenticates_members() {
            Some(
                "Every certificate of the CA may join as a worker or master, and obtain passwords. \
                 Run: dmctl access create-token NAME --role admin",
            )
        } else {
            None
        }
    }

    /// Whether a token or a rule makes somebody an admin.
    fn has_admin(&self) -> bool {
        self.rules.has_admin() || self.admin_token().is_some()
    }

    /// The task to which a proxy is bound; `None` for every other role.
    fn task_of(&self, identity: &Identity) -> Option<&TaskName> {
        self.grant(identity)?.task.as_ref()
    }

    /// The role that the caller's credential has. Unlike `role`, it ignores whether the cluster is
    /// open.
    fn granted(&self, identity: &Identity) -> Option<Role> {
        match identity {
            Identity::MissingToken | Identity::Anonymous => None,
            Identity::Certificate(_) | Identity::Token(_) => {
                self.grant(identity).map(|grant| grant.role)
            }
            Identity::AdminToken | Identity::Master(_) => Some(Role::Admin),
            Identity::ClusterToken => Some(Role::Master),
            Identity::OwnersProxy => Some(Role::Proxy),
        }
    }
}
