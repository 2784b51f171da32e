//! dm-worker's configuration: a TOML file, overridden by command-line flags.

use std::time::Duration;

use dm_model::WorkerName;
use serde::{Deserialize, Deserializer, de::Error as _};

use super::{
    address,
    flags::overlay,
    logging::{LogOptions, RawLog},
    secrets::RawSecrets,
    server_tls::{RawTls, TlsPaths},
    toml_file::{self, Keys, TomlProblem},
};
use crate::{Error, Warning, db::AllowedPasswords, duration::GoDuration, storage::is_endpoint};

/// The file's keys, or the command line's flags. [`merge`](Self::merge) puts flags over the file,
/// [`finish`](Self::finish) checks the result.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Config {
    #[serde(flatten)]
    pub log: RawLog,
    #[serde(flatten)]
    pub tls: RawTls,
    /// The worker's name, unique in the cluster. Default: the value of `advertise-addr`.
    pub name: Option<String>,
    /// The listen address for status and metrics. Must be set with `join`. Default:
    /// `127.0.0.1:8262`.
    pub worker_addr: Option<String>,
    /// The address at which masters reach this worker. Default: the value of `worker-addr`.
    pub advertise_addr: Option<String>,
    /// A second listen address that serves only `/healthz`, `/readyz`, `/status` and `/metrics`,
    /// always in plain HTTP and without authentication. Default: none.
    pub status_addr: Option<String>,
    /// Removes this worker from the member list once it has been offline for 10 seconds. Set it if
    /// a replacement gets a new name, as pods do. Default: `false`.
    pub ephemeral: Option<bool>,
    /// Comma-separated client addresses of the masters. Must be set unless the worker's address is
    /// on 127.0.0.1. Default: `127.0.0.1:8261`.
    pub join: Option<String>,
    /// Seconds without a heartbeat after which the leader reassigns this worker's sources. Default:
    /// `5`.
    pub keepalive_ttl: Option<u64>,
    /// Stops all subtasks after this long without contact to a leader. A bare number means seconds.
    /// Default: never.
    #[serde(deserialize_with = "seconds_or_duration")]
    pub self_fence_after: Option<GoDuration>,
    /// The folder for the relay logs of sources whose own `relay-dir` is a relative path. Default:
    /// that path.
    pub relay_dir: Option<String>,
    /// Ignored: row values are never logged.
    pub redact_info_log: Option<bool>,
    #[serde(flatten)]
    pub secrets: RawSecrets,
    /// The values of `endpoint` that an S3 URL without keys may have. They receive the S3
    /// credentials of this process. Default: none.
    pub allowed_s3_endpoints: Option<Vec<String>>,
}

/// What a worker runs with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedWorker {
    pub log: LogOptions,
    pub tls: Option<TlsPaths>,
    pub name: WorkerName,
    /// `host:port` to listen on; the host may be empty.
    pub worker_addr: String,
    /// `host:port` that masters use.
    pub advertise_addr: String,
    pub status_addr: Option<String>,
    pub ephemeral: bool,
    /// Client addresses of masters; at least one.
    pub join: Vec<String>,
    /// When the leader has not heard from the worker for this long, it gives the worker's sources
    /// to others.
    pub keepalive_ttl: Duration,
    /// `Some`: the worker stops its subtasks when it has not heard from a leader for this long.
    /// `None`: it continues, and the fence in the target prevents double writes.
    pub self_fence_after: Option<Duration>,
    /// `<relay-dir>/<name>`, or `None`: the default below the working directory.
    pub relay_dir: Option<String>,
    pub redact_info_log: bool,
    /// The key of encrypted passwords, for masters that cannot send it.
    pub secret_key_path: Option<String>,
    pub allowed_passwords: AllowedPasswords,
    pub trusts_network: bool,
    pub allowed_s3_endpoints: Vec<String>,
}

/// The address of a worker that is started without flags.
const LOCAL_ADDR: &str = "127.0.0.1:8262";

/// Long flags, for [`normalize_args`](crate::program::flags::normalize_args).
pub const LONG_FLAGS: &[&str] = &[
    "config",
    "print-sample-config",
    "version",
    "help",
    "log-level",
    "log-file",
    "log-format",
    "log-rotate",
    "name",
    "worker-addr",
    "advertise-addr",
    "status-addr",
    "ephemeral",
    "join",
    "keepalive-ttl",
    "relay-keepalive-ttl",
    "self-fence-after",
    "relay-dir",
    "redact-info-log",
    "secret-key-path",
    "allowed-password-env",
    "allowed-password-paths",
    "trusted-network",
    "allowed-s3-endpoints",
    "ssl-ca",
    "ssl-cert",
    "ssl-key",
    "cert-allowed-cn",
];

const KEYS: Keys = Keys {
    known: &[
        "log-level",
        "log-file",
        "log-format",
        "log-rotate",
        "ssl-ca",
        "ssl-cert",
        "ssl-key",
        "cert-allowed-cn",
        "name",
        "worker-addr",
        "advertise-addr",
        "status-addr",
        "ephemeral",
        "join",
        "keepalive-ttl",
        "self-fence-after",
        "relay-dir",
        "redact-info-log",
        "secret-key-path",
        "allowed-password-env",
        "allowed-password-paths",
        "trusted-network",
        "allowed-s3-endpoints",
    ],
    ignored: &[(
        "relay-keepalive-ttl",
        "relay does not change how long a worker may be silent; use `keepalive-ttl`",
    )],
};

impl Config {
    /// Seconds a worker may be silent when `keepalive-ttl` is not set.
    pub const DEFAULT_KEEPALIVE_TTL_S: u64 = 5;

    /// Keys and flags of the original DM that are given and have no effect here.
    pub fn no_effect(&self) -> Vec<Warning> {
        Warning::no_effects([(
            "redact-info-log = false",
            self.redact_info_log == Some(false),
            "values of rows are never logged",
        )])
    }

    pub fn from_toml(text: &str) -> Result<(Self, Vec<Warning>), Error> {
        toml_file::parse(text, &KEYS).map_err(|problem| match problem {
            TomlProblem::Syntax(source) => Error::WorkerToml { source },
            TomlProblem::UnknownKeys(keys) => Error::WorkerUnknown { keys },
        })
    }

    /// Values of `flags` win.
    pub fn merge(&mut self, flags: Self) {
        self.log.merge(flags.log);
        self.tls.merge(flags.tls);
        overlay(&mut self.name, flags.name);
        overlay(&mut self.worker_addr, flags.worker_addr);
        overlay(&mut self.advertise_addr, flags.advertise_addr);
        overlay(&mut self.status_addr, flags.status_addr);
        overlay(&mut self.ephemeral, flags.ephemeral);

        overlay(&mut self.join, flags.join);
        overlay(&mut self.keepalive_ttl, flags.keepalive_ttl);
        overlay(&mut self.self_fence_after, flags.self_fence_after);
        overlay(&mut self.relay_dir, flags.relay_dir);
        overlay(&mut self.redact_info_log, flags.redact_info_log);
        overlay(&mut self.allowed_s3_endpoints, flags.allowed_s3_endpoints);
        self.secrets.merge(flags.secrets);
    }

    /// Fills defaults and checks.
    pub fn finish(self) -> Result<ResolvedWorker, Error> {
        let set = |text: Option<String>| text.filter(|text| !text.is_empty());
        let bare =
            |text: String| text.split_once("://").map_or(text.clone(), |(_, rest)| rest.to_owned());
        let tls = self.tls.finish()?;

        // Only a worker of a local cluster has default addresses.
        let local = self.join.is_none().then(|| LOCAL_ADDR.to_owned());
        let worker_addr =
            bare(set(self.worker_addr).or(local).ok_or(Error::Missing { key: "worker-addr" })?);
        if address::split(&worker_addr).is_none() {
            return Err(Error::WorkerAddr { key: "worker-addr", text: worker_addr });
        }

        let advertise_addr = set(self.advertise_addr).map_or_else(|| worker_addr.clone(), bare);
        match address::split(&advertise_addr) {
            Some((host, _)) if address::is_concrete(host) => {}
            Some(_) | None => {
                return Err(Error::WorkerAddr { key: "advertise-addr", text: advertise_addr });
            }
        }

        let local =
            advertise_addr.starts_with("127.0.0.1:").then(|| super::master::LOCAL_ADDR.to_owned());
        let join_text = set(self.join).or(local).ok_or(Error::Missing { key: "join" })?;
        let join: Option<Vec<String>> =
            address::list(&join_text).map(address::client_address).collect();
        let join = join
            .filter(|addresses| !addresses.is_empty())
            .ok_or(Error::WorkerAddr { key: "join", text: join_text })?;

        let name = set(self.name).unwrap_or_else(|| advertise_addr.clone());
        let name = WorkerName::parse(name.clone()).map_err(|_| Error::Value {
            key: "name",
            text: name,
            expected: "a name of at most 255 bytes",
        })?;

        let ttl_s = self
            .keepalive_ttl
            .filter(|seconds| *seconds > 0)
            .unwrap_or(Self::DEFAULT_KEEPALIVE_TTL_S);
        let allowed_s3_endpoints = self.allowed_s3_endpoints.unwrap_or_default();
        if let Some(text) = allowed_s3_endpoints.iter().find(|it| !is_endpoint(it)).cloned() {
            let expected = "a URL such as `https://minio:9000`";
            return Err(Error::Value { key: "allowed-s3-endpoints", text, expected });
        }

        Ok(ResolvedWorker {
            log: self.log.finish()?,
            tls,
            relay_dir: set(self.relay_dir)
                .map(|dir| format!("{}/{name}", dir.trim_end_matches('/'))),
            name,
            worker_addr,
            advertise_addr,
            status_addr: set(self.status_addr).map(address::status_addr).transpose()?,
            ephemeral: self.ephemeral.unwrap_or(false),
            join,
            keepalive_ttl: Duration::from_secs(ttl_s),
            self_fence_after: self
                .self_fence_after
                .map(|after| after.0)
                .filter(|after| !after.is_zero()),
            redact_info_log: self.redact_info_log.unwrap_or(false),
            allowed_passwords: self.secrets.allowed_passwords()?,
            trusts_network: self.secrets.trusted_network.unwrap_or(false),
            allowed_s3_endpoints,
            secret_key_path: set(self.secrets.secret_key_path),
        })
    }
}

/// Reads `30` as 30 seconds, and a string such as `"1m30s"` as a duration.
fn seconds_or_duration<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<GoDuration>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Given {
        Seconds(u64),
        Text(String),
    }

    match Given::deserialize(deserializer)? {
        Given::Seconds(seconds) => Ok(Some(GoDuration::from_secs(seconds))),
        Given::Text(text) => match GoDuration::parse(&text) {
            Some(duration) => Ok(Some(duration)),
            None => Err(D::Error::custom(format!("`{text}` is not a duration such as \"30s\""))),
        },
    }
}

/// A file to start from, for `-print-sample-config`.
pub const SAMPLE: &str = include_str!("worker/sample.toml");

#[cfg(test)]
mod tests;
