//! dmctl's configuration: flags over the environment over a TOML file.

pub mod tls_files;

use std::time::Duration;

use serde::Deserialize;

use super::{
    address,
    flags::overlay,
    server_tls::{RawTls, TlsPaths},
    toml_file::{self, Keys, TomlProblem},
};
use crate::{Error, Warning, duration::GoDuration};

/// The file's keys, or the command line's flags. The caller merges the environment's
/// `DM_MASTER_ADDR` between the two.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Config {
    #[serde(flatten)]
    pub tls: RawTls,
    /// Comma-separated addresses of masters, tried in order. `DM_MASTER_ADDR` overrides the file.
    /// Default: 127.0.0.1:8261.
    pub master_addr: Option<String>,
    /// The time limit for a request. Default: `10m`.
    pub rpc_timeout: Option<GoDuration>,
}

/// What dmctl runs with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedCtl {
    /// Client addresses of masters, to be tried in this order; at least one.
    pub master_addr: Vec<String>,
    pub rpc_timeout: Duration,
    pub tls: Option<TlsPaths>,
}

/// The environment variable that names the masters.
pub const MASTER_ADDR_ENV: &str = "DM_MASTER_ADDR";

/// Long flags before the command, for [`normalize_args`](crate::program::flags::normalize_args).
pub const LONG_FLAGS: &[&str] = &[
    "config",
    "print-sample-config",
    "version",
    "help",
    "master-addr",
    "rpc-timeout",
    "ssl-ca",
    "ssl-cert",
    "ssl-key",
    "source",
];

const KEYS: Keys = Keys {
    known: &["master-addr", "rpc-timeout", "ssl-ca", "ssl-cert", "ssl-key"],
    ignored: &[
        ("charset", "dmctl does not need it"),
        ("cert-allowed-cn", "only a server decides whom it lets in"),
    ],
};

impl Config {
    pub fn from_toml(text: &str) -> Result<(Self, Vec<Warning>), Error> {
        toml_file::parse(text, &KEYS).map_err(|problem| match problem {
            TomlProblem::Syntax(source) => Error::Toml { source },
            TomlProblem::UnknownKeys(keys) => Error::CtlUnknown { keys },
        })
    }

    /// Values of `flags` win.
    pub fn merge(&mut self, flags: Self) {
        self.tls.merge(flags.tls);
        overlay(&mut self.master_addr, flags.master_addr);
        overlay(&mut self.rpc_timeout, flags.rpc_timeout);
    }

    /// Fills defaults and checks.
    pub fn finish(self) -> Result<ResolvedCtl, Error> {
        let text = self
            .master_addr
            .filter(|text| !text.is_empty())
            .ok_or(Error::Missing { key: "master-addr" })?;
        let addresses: Option<Vec<String>> = address::list(&text)
            .map(on_this_machine)
            .map(|one| address::client_address(&one))
            .collect();

        Ok(ResolvedCtl {
            master_addr: addresses.filter(|addresses| !addresses.is_empty()).ok_or(
                Error::Value { key: "master-addr", text, expected: "a comma list of host:port" },
            )?,
            rpc_timeout: self
                .rpc_timeout
                .filter(|timeout| !timeout.0.is_zero())
                .map_or(Duration::from_secs(600), |timeout| timeout.0),
            tls: self.tls.finish()?,
        })
    }
}

/// `:8261` is a master on this machine, as for DM's dmctl.
fn on_this_machine(address: &str) -> String {
    if address.starts_with(':') { format!("127.0.0.1{address}") } else { address.to_owned() }
}

/// A file to start from.
pub const SAMPLE: &str = include_str!("ctl/sample.toml");

#[cfg(test)]
mod tests;
