//! How to connect to a database: `from` of a source file, or `target-database` of a task file,
//! after defaults and checks. The module `raw` has the keys as they are written.

pub mod addresses;
mod ca_bundle;
mod external;
pub mod raw;

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

pub use self::{
    ca_bundle::CaBundle,
    external::{AllowedPasswords, ExternalPassword},
};

/// A resolved connection description. The password is decrypted; `Debug` does not show it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DbConfig {
    /// One host, or several addresses: see [`Self::servers`].
    pub host: String,
    pub port: u16,
    pub user: String,
    /// Empty if there is an `external_password`.
    pub password: Password,
    pub external_password: Option<ExternalPassword>,
    /// The user's request; see [`Self::allows_cleartext`].
    pub enable_cleartext_plugin: bool,
    /// DM uses the account on MariaDB even if another user's function could run with it (ADR 98).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_invoker_functions: bool,
    /// A target gets the rows of an encrypted table even if it does not encrypt them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_unencrypted_tables: bool,
    /// Session variables of the user, keys in lower case.
    pub session: BTreeMap<String, String>,
    /// TLS is required, with these checks. Without it, TLS is used if the server offers it.
    pub tls: Option<TlsConfig>,
    /// `ssl-mode: DISABLED`: TLS is never used, and the user accepts that. It excludes `tls`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disables_tls: bool,
}

impl DbConfig {
    /// Whether the server decides about TLS, as with `PREFERRED` of MySQL's clients.
    pub fn prefers_tls(&self) -> bool {
        self.tls.is_none() && !self.disables_tls
    }

    /// Whether `mysql_clear_password` may be used: only on request, and only if the server's
    /// certificate is verified.
    pub fn allows_cleartext(&self) -> bool {
        self.enable_cleartext_plugin && self.tls.as_ref().is_some_and(|tls| !tls.skip_verify)
    }

    /// The same login, without the check for SQL SECURITY INVOKER functions of other users (see
    /// `accept_invoker_functions`). It is for connections that query no SQL view, and that a user
    /// must not be able to prevent by creating such a function, such as the connection that lifts a
    /// write block.
    #[must_use]
    pub fn without_function_check(&self) -> Self {
        Self { accept_invoker_functions: true, ..self.clone() }
    }
}

/// A plain password that does not print itself.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Password(pub String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("******")
    }
}

/// A private key in PEM that does not print itself.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PrivateKey(pub Vec<u8>);

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("******")
    }
}

/// TLS towards a database, as PEM bytes (dmctl reads the files before it sends a config).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TlsConfig {
    pub ca_pem: Option<CaBundle>,
    pub cert_pem: Option<Vec<u8>>,
    pub key_pem: Option<PrivateKey>,
    /// The server's certificate must be for one of these names; empty: for any.
    pub cert_allowed_cn: Vec<String>,
    /// The server's certificate must be valid for the host that is connected to.
    pub verify_identity: bool,
    /// Any server certificate is accepted.
    pub skip_verify: bool,
}

impl TlsConfig {
    /// Encrypts, and accepts any certificate.
    pub fn unverified() -> Self {
        Self { skip_verify: true, ..Self::default() }
    }
}

/// The value of `foreign_key_checks` in a `session`; `None` when it is certainly off, which is the
/// default. Servers accept several words for on, and `default` means their own setting.
pub fn foreign_key_checks(session: &BTreeMap<String, String>) -> Option<&str> {
    let value = session.get("foreign_key_checks")?.trim();
    let is_off = value.parse::<i64>() == Ok(0)
        || ["off", "false"].iter().any(|off| value.eq_ignore_ascii_case(off));
    (!is_off).then_some(value)
}
