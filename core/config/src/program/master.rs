//! dm-master's configuration: a TOML file, overridden by command-line flags.
//!
//! Defines keys, defaults and checks. Keys that tuned the original DM's embedded etcd are accepted
//! with a warning, because there is no etcd here.

use std::{collections::BTreeMap, time::Duration};

use dm_model::MasterName;
use serde::Deserialize;

use super::{
    address,
    flags::overlay,
    logging::{LogOptions, RawLog},
    secrets::RawSecrets,
    server_tls::{RawTls, TlsPaths},
    toml_file::{self, Keys, TomlProblem},
    traffic::TrafficConfig,
    webhook::WebhookConfig,
};
use crate::{Error, Warning, db::AllowedPasswords, duration::GoDuration};

/// The file's keys, or the command line's flags. [`merge`](Self::merge) puts flags over the file,
/// [`finish`](Self::finish) checks the result.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Config {
    #[serde(flatten)]
    pub log: RawLog,
    #[serde(flatten)]
    pub tls: RawTls,
    #[serde(flatten)]
    pub rpc: RawRpc,
    #[serde(flatten)]
    pub http: RawHttp,
    /// The master's name, unique in the cluster. Default: dm-master-HOSTNAME.
    pub name: Option<String>,
    /// The listen address for dmctl, workers and metrics. Must be set with `join`,
    /// `initial-cluster` or `advertise-addr`. Default: `127.0.0.1:8261`.
    pub master_addr: Option<String>,
    /// The address at which dmctl and workers reach this master. Default: the value of
    /// `master-addr`.
    pub advertise_addr: Option<String>,
    /// With TLS, the DNS name for which every worker's certificate must be valid. Set it if the
    /// workers' addresses are not known in advance. Default: the host of each worker's
    /// `advertise-addr`.
    pub worker_cert_name: Option<String>,
    /// The listen URL for Raft traffic. Default: `http://127.0.0.1:8291`.
    pub peer_urls: Option<String>,
    /// The URL at which other masters reach this one. Default: the value of `peer-urls`.
    pub advertise_peer_urls: Option<String>,
    /// The directory of the Raft log and snapshots. It contains database passwords. Default:
    /// default.NAME.
    pub data_dir: Option<String>,
    /// All masters of a new cluster, as `m1=http://host1:8291,m2=…`. Default: this master alone.
    pub initial_cluster: Option<String>,
    /// `new` founds the cluster; `existing` joins the running masters of `initial-cluster`. `auto`
    /// joins if this master is not in that list or was removed from the cluster; otherwise it
    /// founds the cluster once all masters of the list answer. Default: `new`.
    pub initial_cluster_state: Option<String>,
    /// Comma-separated client addresses of a running cluster to join. Excludes `initial-cluster`.
    /// Default: none.
    pub join: Option<String>,
    /// Ignored: experimental settings of the original DM.
    pub experimental: Option<Experimental>,
    /// Ignored: clusters of DM 1.0 are not upgraded.
    pub v1_sources_path: Option<String>,
    #[serde(flatten)]
    pub secrets: RawSecrets,
    /// Raft timing.
    pub raft: Option<Raft>,
    /// Notifies a chat or a pager. Use the same settings on all masters.
    pub webhook: Option<WebhookConfig>,
    /// For each task, the commands that move its traffic during a cutover. Use the same settings on
    /// all masters.
    pub cutover: BTreeMap<String, TrafficConfig>,
}

#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Experimental {
    /// The older spelling of the top-level `openapi`. Default: `true`.
    pub openapi: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Raft {
    /// Election timeouts: `lan` for one data centre, `wan` for several, `fast` for one rack with
    /// fast disks. Default: `lan`.
    pub profile: Option<String>,
}

/// What the master serves to HTTP clients, and under which addresses and names.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct RawHttp {
    /// Serves the HTTP API and the console. Default: `true`.
    pub openapi: Option<bool>,
    /// A second listen address that serves only `/healthz`, `/readyz`, `/status` and `/metrics`,
    /// always in plain HTTP and without authentication. Default: none.
    pub status_addr: Option<String>,
    /// A second listen address for the console and the HTTP API. It always requires a token, and
    /// never a client certificate. Default: none.
    pub web_addr: Option<String>,
    /// Host names under which browsers and HTTP clients reach this master without TLS, besides IP
    /// addresses, `localhost` and the advertised addresses. Other names are refused to prevent DNS
    /// rebinding. Default: none.
    pub allowed_hosts: Option<Vec<String>>,
}

/// The limits of the original DM for requests to workers.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct RawRpc {
    /// Ignored: each worker holds one stream to the leader.
    pub rpc_timeout: Option<GoDuration>,
    /// Ignored: each worker holds one stream to the leader.
    pub rpc_rate_limit: Option<f64>,
    /// Ignored: each worker holds one stream to the leader.
    pub rpc_rate_burst: Option<u32>,
}

/// How long the masters wait for each other's answers, depending on the network between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RaftProfile {
    /// One data centre.
    #[default]
    Lan,
    /// One rack with fast disks: elections are shorter, but more of them are unnecessary.
    Fast,
    /// Several data centres.
    Wan,
}

/// What a master runs with.
#[derive(Debug, Clone, PartialEq)]
pub struct ResolvedMaster {
    pub log: LogOptions,
    pub tls: Option<TlsPaths>,
    pub name: MasterName,
    /// `host:port` to listen on; the host may be empty.
    pub master_addr: String,
    /// `host:port` that clients and workers use.
    pub advertise_addr: String,
    pub status_addr: Option<String>,
    pub worker_cert_name: Option<String>,
    pub web_addr: Option<String>,
    pub allowed_hosts: Vec<String>,
    /// URLs to listen on for other masters.
    pub peer_urls: Vec<String>,
    pub advertise_peer_urls: Vec<String>,
    pub data_dir: String,
    pub membership: InitialMembership,
    pub rpc_timeout: Duration,
    /// Requests per second towards one worker, and how many may come at once.
    pub rpc_rate_limit: f64,
    pub rpc_rate_burst: u32,
    pub openapi: bool,
    pub v1_sources_path: Option<String>,
    pub secret_key_path: Option<String>,
    pub allowed_passwords: AllowedPasswords,
    pub trusts_network: bool,
    pub raft_profile: RaftProfile,
    pub webhook: Option<WebhookConfig>,
    /// By task.
    pub cutover: BTreeMap<String, TrafficConfig>,
}

/// How a master without data gets into its cluster. One that has data ignores this.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InitialMembership {
    /// Forms a new cluster with these members: name to peer URLs.
    Bootstrap(BTreeMap<MasterName, Vec<String>>),
    /// Asks a running cluster, by its client addresses.
    Join(Vec<String>),
    /// `initial-cluster-state: existing`: one of these members, of a cluster that runs.
    Existing(BTreeMap<MasterName, Vec<String>>),
    /// `initial-cluster-state: auto`: joins these members, unless it can found the cluster as one
    /// of them.
    Auto(BTreeMap<MasterName, Vec<String>>),
}

/// The address of a master that is started without flags. Workers and dmctl use it if they are
/// given no other.
pub const LOCAL_ADDR: &str = "127.0.0.1:8261";

/// Long flags, for [`normalize_args`](crate::program::flags::normalize_args).
pub const LONG_FLAGS: &[&str] = &[
    "config",
    "print-sample-config",
    "version",
    "help",
    "openapi",
    "log-level",
    "log-file",
    "log-format",
    "log-rotate",
    "name",
    "master-addr",
    "advertise-addr",
    "status-addr",
    "worker-cert-name",
    "web-addr",
    "allowed-hosts",
    "peer-urls",
    "advertise-peer-urls",
    "data-dir",
    "initial-cluster",
    "initial-cluster-state",
    "join",
    "max-txn-ops",
    "max-request-bytes",
    "auto-compaction-mode",
    "auto-compaction-retention",
    "quota-backend-bytes",
    "rpc-timeout",
    "rpc-rate-limit",
    "rpc-rate-burst",
    "v1-sources-path",
    "ssl-ca",
    "ssl-cert",
    "ssl-key",
    "cert-allowed-cn",
    "secret-key-path",
    "allowed-password-env",
    "allowed-password-paths",
    "trusted-network",
];

const NO_ETCD: &str = "it tuned the embedded etcd, which this version does not have";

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
        "master-addr",
        "advertise-addr",
        "status-addr",
        "worker-cert-name",
        "web-addr",
        "allowed-hosts",
        "peer-urls",
        "advertise-peer-urls",
        "data-dir",
        "initial-cluster",
        "initial-cluster-state",
        "join",
        "rpc-timeout",
        "rpc-rate-limit",
        "rpc-rate-burst",
        "openapi",
        "experimental.openapi",
        "v1-sources-path",
        "secret-key-path",
        "allowed-password-env",
        "allowed-password-paths",
        "trusted-network",
        "raft.profile",
        "webhook.url",
        "webhook.authorization",
        "webhook.template",
        "webhook.events",
        "webhook.ssl-ca",
        "webhook.proxy",
        "cutover.*.pause-command",
        "cutover.*.switch-command",
        "cutover.*.resume-command",
        "cutover.*.command-timeout",
    ],
    ignored: &[
        ("max-txn-ops", NO_ETCD),
        ("max-request-bytes", NO_ETCD),
        ("auto-compaction-mode", NO_ETCD),
        ("auto-compaction-retention", NO_ETCD),
        ("quota-backend-bytes", NO_ETCD),
    ],
};

impl Config {
    /// Keys and flags of DM that are given and have no effect here.
    pub fn no_effect(&self) -> Vec<Warning> {
        const NO_REQUESTS: &str =
            "masters send no orders to workers' ports: each worker holds one stream to the leader";

        Warning::no_effects([
            ("rpc-timeout", self.rpc.rpc_timeout.is_some(), NO_REQUESTS),
            ("rpc-rate-limit", self.rpc.rpc_rate_limit.is_some(), NO_REQUESTS),
            ("rpc-rate-burst", self.rpc.rpc_rate_burst.is_some(), NO_REQUESTS),
            (
                "v1-sources-path",
                self.v1_sources_path.is_some(),
                "clusters of DM 1.0 are not upgraded",
            ),
        ])
    }

    pub fn from_toml(text: &str) -> Result<(Self, Vec<Warning>), Error> {
        toml_file::parse(text, &KEYS).map_err(|problem| match problem {
            TomlProblem::Syntax(mut source) => {
                source.set_input(Some(&mask_secrets(text)));
                Error::MasterToml { source }
            }
            TomlProblem::UnknownKeys(keys) => Error::MasterUnknown { keys },
        })
    }

    /// Values of `flags` win.
    pub fn merge(&mut self, flags: Self) {
        self.log.merge(flags.log);
        self.tls.merge(flags.tls);
        overlay(&mut self.name, flags.name);
        overlay(&mut self.master_addr, flags.master_addr);
        overlay(&mut self.advertise_addr, flags.advertise_addr);
        overlay(&mut self.http.status_addr, flags.http.status_addr);
        overlay(&mut self.worker_cert_name, flags.worker_cert_name);

        overlay(&mut self.http.web_addr, flags.http.web_addr);
        overlay(&mut self.http.allowed_hosts, flags.http.allowed_hosts);
        overlay(&mut self.peer_urls, flags.peer_urls);
        overlay(&mut self.advertise_peer_urls, flags.advertise_peer_urls);
        overlay(&mut self.data_dir, flags.data_dir);
        overlay(&mut self.initial_cluster, flags.initial_cluster);
        overlay(&mut self.initial_cluster_state, flags.initial_cluster_state);
        overlay(&mut self.join, flags.join);

        overlay(&mut self.rpc.rpc_timeout, flags.rpc.rpc_timeout);
        overlay(&mut self.rpc.rpc_rate_limit, flags.rpc.rpc_rate_limit);
        overlay(&mut self.rpc.rpc_rate_burst, flags.rpc.rpc_rate_burst);
        overlay(&mut self.http.openapi, flags.http.openapi);
        overlay(&mut self.experimental, flags.experimental);
        overlay(&mut self.v1_sources_path, flags.v1_sources_path);
        self.secrets.merge(flags.secrets);
        overlay(&mut self.raft, flags.raft);
    }

    /// Fills defaults and checks. `hostname` is this machine's, for the default name.
    pub fn finish(self, hostname: &str) -> Result<ResolvedMaster, Error> {
        let set = |text: Option<String>| text.filter(|text| !text.is_empty());
        let tls = self.tls.finish()?;
        let name = set(self.name).unwrap_or_else(|| format!("dm-master-{hostname}"));
        let name = MasterName::parse(name.clone()).map_err(|_| Error::Value {
            key: "name",
            text: name,
            expected: "a name of at most 255 bytes",
        })?;

        // A member of a larger cluster must not advertise a loopback address by accident.
        let is_alone =
            self.join.is_none() && self.initial_cluster.is_none() && self.advertise_addr.is_none();
        let local = is_alone.then(|| LOCAL_ADDR.to_owned());
        let master_addr =
            set(self.master_addr).or(local).ok_or(Error::Missing { key: "master-addr" })?;

        let bare =
            master_addr.split_once("://").map_or(master_addr.as_str(), |(_, rest)| rest).to_owned();
        if address::split(&bare).is_none() {
            return Err(Error::MasterAddr { key: "master-addr", text: master_addr });
        }

        let advertise = set(self.advertise_addr).unwrap_or_else(|| bare.clone());
        let advertise =
            advertise.split_once("://").map_or(advertise.as_str(), |(_, rest)| rest).to_owned();
        match address::split(&advertise) {
            Some((host, _)) if address::is_concrete(host) => {}
            Some(_) | None => return Err(Error::MasterAdvertise { text: advertise }),
        }

        let peer_text = set(self.peer_urls).unwrap_or_else(|| "http://127.0.0.1:8291".to_owned());
        let peer_urls = address::url_list(&peer_text)
            .ok_or(Error::MasterUrl { key: "peer-urls", text: peer_text })?;

        let advertise_peer_urls = match set(self.advertise_peer_urls) {
            None => peer_urls.clone(),
            Some(text) => address::url_list(&text)
                .ok_or(Error::MasterUrl { key: "advertise-peer-urls", text })?,
        };
        if !advertise_peer_urls.iter().all(|url| address::is_concrete(address::url_host(url))) {
            return Err(Error::MasterAdvertisePeer { text: advertise_peer_urls.join(",") });
        }

        let membership = membership(
            &name,
            &advertise_peer_urls,
            set(self.initial_cluster),
            set(self.initial_cluster_state),
            set(self.join),
        )?;

        let experimental = self.experimental.and_then(|experimental| experimental.openapi);
        let profile = self.raft.and_then(|raft| raft.profile).unwrap_or_default();
        let rpc_rate_limit =
            self.rpc.rpc_rate_limit.filter(|limit| limit.is_finite() && *limit > 0.0);
        self.cutover.values().try_for_each(TrafficConfig::check)?;

        Ok(ResolvedMaster {
            log: self.log.finish()?,
            tls,
            data_dir: set(self.data_dir).unwrap_or_else(|| format!("default.{name}")),
            name,
            master_addr: bare,
            advertise_addr: advertise,
            status_addr: set(self.http.status_addr).map(address::status_addr).transpose()?,
            worker_cert_name: set(self.worker_cert_name),
            web_addr: set(self.http.web_addr),
            allowed_hosts: self.http.allowed_hosts.unwrap_or_default(),
            peer_urls,
            advertise_peer_urls,
            membership,
            rpc_timeout: self
                .rpc
                .rpc_timeout
                .filter(|timeout| !timeout.0.is_zero())
                .map_or(Duration::from_secs(30), |d| d.0),
            rpc_rate_limit: rpc_rate_limit.unwrap_or(10.0),
            rpc_rate_burst: self.rpc.rpc_rate_burst.filter(|burst| *burst > 0).unwrap_or(40),
            openapi: self.http.openapi.or(experimental).unwrap_or(true),
            v1_sources_path: set(self.v1_sources_path),
            allowed_passwords: self.secrets.allowed_passwords()?,
            trusts_network: self.secrets.trusted_network.unwrap_or(false),
            secret_key_path: set(self.secrets.secret_key_path),
            raft_profile: RaftProfile::parse(profile)?,
            webhook: self.webhook,
            cutover: self.cutover,
        })
    }
}

impl RaftProfile {
    fn parse(text: String) -> Result<Self, Error> {
        match text.as_str() {
            "" | "lan" => Ok(Self::Lan),
            "fast" => Ok(Self::Fast),
            "wan" => Ok(Self::Wan),
            _ => Err(Error::Value { key: "raft.profile", text, expected: "one of lan, fast, wan" }),
        }
    }
}

/// Masks a file from the first mention of a section with secrets on, because a syntax error quotes
/// its line. Offsets and line numbers are preserved.
fn mask_secrets(file: &str) -> String {
    let start = ["webhook", "cutover"].into_iter().filter_map(|section| file.find(section)).min();
    let (before, rest) = file.split_at(start.unwrap_or(file.len()));
    before.chars().chain(rest.bytes().map(|byte| if byte == b'\n' { '\n' } else { '*' })).collect()
}

/// Combines `initial-cluster`, `initial-cluster-state` (`state`) and `join`. `own_urls` are the
/// advertised peer URLs of this master, which is the only member if neither list is given.
fn membership(
    name: &MasterName,
    own_urls: &[String],
    initial_cluster: Option<String>,
    state: Option<String>,
    join: Option<String>,
) -> Result<InitialMembership, Error> {
    let refuse = |key, reason: String| Error::MasterCluster { key, reason };
    if let Some(join) = join {
        if initial_cluster.is_some() {
            return Err(refuse("join", "it cannot stand beside `initial-cluster`".to_owned()));
        }

        let addresses: Option<Vec<String>> =
            address::list(&join).map(address::client_address).collect();

        return match addresses {
            Some(addresses) if !addresses.is_empty() => Ok(InitialMembership::Join(addresses)),
            Some(_) | None => Err(refuse("join", format!("`{join}` is not a list of host:port"))),
        };
    }

    let mut members: BTreeMap<MasterName, Vec<String>> = BTreeMap::new();
    match initial_cluster {
        None => {
            members.insert(name.clone(), own_urls.to_vec());
        }
        Some(text) => {
            for part in address::list(&text) {
                let member = part.split_once('=').and_then(|(member, url)| {
                    Some((MasterName::parse(member.trim()).ok()?, address::url(url.trim())?))
                });
                let (member, url) = member.ok_or_else(|| {
                    refuse("initial-cluster", format!("`{part}` is not name=http://host:port"))
                })?;
                members.entry(member).or_default().push(url);
            }

            // With `auto`, a master that is not in the list joins those that are.
            let may_join = state.as_deref() == Some("auto") && !members.is_empty();
            if !may_join && !members.contains_key(name) {
                return Err(refuse(
                    "initial-cluster",
                    format!("this master, `{name}`, is not in it"),
                ));
            }
        }
    }

    match state.as_deref() {
        None | Some("new") => Ok(InitialMembership::Bootstrap(members)),
        Some("existing") => Ok(InitialMembership::Existing(members)),
        Some("auto") => Ok(InitialMembership::Auto(members)),
        Some(other) => Err(refuse(
            "initial-cluster-state",
            format!("`{other}` is not `new`, `existing` or `auto`"),
        )),
    }
}

/// A file to start from, for `-print-sample-config`.
pub const SAMPLE: &str = include_str!("master/sample.toml");

#[cfg(test)]
mod tests;
