//! The settings that a master or a worker runs with, as a TOML file: `config master` and
//! `config worker` show it.
//!
//! Flags and defaults are included; keys without effect are not. There are no secrets in it, only
//! paths of files.

use std::collections::BTreeMap;

use dm_model::MasterName;
use toml::{Table, Value};

use super::{
    logging::LogOptions,
    master::{self, InitialMembership, RaftProfile},
    server_tls::TlsPaths,
    traffic::{DEFAULT_TIMEOUT, TrafficConfig},
    worker,
};
use crate::{db::AllowedPasswords, duration::GoDuration};

impl master::ResolvedMaster {
    pub fn to_toml(&self) -> String {
        let mut file = File::new(
            &self.log,
            self.tls.as_ref(),
            self.secret_key_path.as_deref(),
            &self.allowed_passwords,
        );
        file.set("name", self.name.as_str());
        file.set("trusted-network", self.trusts_network);
        file.set("master-addr", self.master_addr.as_str());
        file.set("advertise-addr", self.advertise_addr.as_str());

        file.set("status-addr", self.status_addr.as_deref().unwrap_or_default());
        file.set("worker-cert-name", self.worker_cert_name.as_deref().unwrap_or_default());
        file.set("web-addr", self.web_addr.as_deref().unwrap_or_default());
        file.set("allowed-hosts", self.allowed_hosts.clone());
        file.set("peer-urls", self.peer_urls.join(","));
        file.set("advertise-peer-urls", self.advertise_peer_urls.join(","));
        file.set("data-dir", self.data_dir.as_str());

        match &self.membership {
            InitialMembership::Join(addresses) => file.set("join", addresses.join(",")),
            InitialMembership::Bootstrap(members) => file.set_initial_cluster(members, "new"),
            InitialMembership::Existing(members) => file.set_initial_cluster(members, "existing"),
            InitialMembership::Auto(members) => file.set_initial_cluster(members, "auto"),
        }

        let profile = match self.raft_profile {
            RaftProfile::Lan => "lan",
            RaftProfile::Fast => "fast",
            RaftProfile::Wan => "wan",
        };

        file.set("raft", Table::from_iter([("profile".to_owned(), Value::from(profile))]));
        if self.webhook.is_some() {
            file.set("webhook", Table::from_iter([("url".to_owned(), Value::from("******"))]));
        }

        if !self.cutover.is_empty() {
            file.set(
                "cutover",
                Table::from_iter(self.cutover.iter().map(|(task, it)| (task.clone(), masked(it)))),
            );
        }

        file.0.to_string()
    }
}

/// A `[cutover.TASK]` section with its commands replaced by `******`, because they may contain
/// passwords.
fn masked(traffic: &TrafficConfig) -> Value {
    let commands = [
        ("pause-command", &traffic.pause_command),
        ("switch-command", &traffic.switch_command),
        ("resume-command", &traffic.resume_command),
    ];

    let commands = commands
        .into_iter()
        .filter(|(_, text)| text.is_some())
        .map(|(key, _)| (key, "******".to_owned()));
    let timeout = (
        "command-timeout",
        traffic.command_timeout.unwrap_or(GoDuration(DEFAULT_TIMEOUT)).to_string(),
    );

    Value::Table(
        commands
            .chain([timeout])
            .map(|(key, value)| (key.to_owned(), Value::from(value)))
            .collect(),
    )
}

impl worker::ResolvedWorker {
    pub fn to_toml(&self) -> String {
        let mut file = File::new(
            &self.log,
            self.tls.as_ref(),
            self.secret_key_path.as_deref(),
            &self.allowed_passwords,
        );
        file.set("name", self.name.as_str());
        file.set("trusted-network", self.trusts_network);
        file.set("allowed-s3-endpoints", self.allowed_s3_endpoints.clone());
        file.set("worker-addr", self.worker_addr.as_str());
        file.set("advertise-addr", self.advertise_addr.as_str());

        file.set("status-addr", self.status_addr.as_deref().unwrap_or_default());
        file.set("ephemeral", self.ephemeral);
        file.set("join", self.join.join(","));
        file.set("keepalive-ttl", i64::try_from(self.keepalive_ttl.as_secs()).unwrap_or(i64::MAX));
        file.set(
            "self-fence-after",
            GoDuration(self.self_fence_after.unwrap_or_default()).to_string(),
        );

        file.0.to_string()
    }
}

struct File(Table);

impl File {
    /// With the keys that both programs have.
    fn new(
        log: &LogOptions,
        tls: Option<&TlsPaths>,
        secret_key_path: Option<&str>,
        passwords: &AllowedPasswords,
    ) -> Self {
        let mut file = Self(Table::new());
        file.set("log-level", log.level.as_str());
        file.set("log-file", log.file.as_deref().unwrap_or_default());
        file.set("log-format", log.format.as_str());
        file.set("log-rotate", log.rotate.as_str());
        file.set("secret-key-path", secret_key_path.unwrap_or_default());
        file.set("allowed-password-env", passwords.env.clone());
        file.set("allowed-password-paths", passwords.paths.clone());

        if let Some(tls) = tls {
            file.set("ssl-ca", tls.ca.as_str());
            file.set("ssl-cert", tls.cert.as_str());
            file.set("ssl-key", tls.key.as_str());
            file.set("cert-allowed-cn", tls.allowed_cn.clone());
        }

        file
    }

    fn set_initial_cluster(&mut self, members: &BTreeMap<MasterName, Vec<String>>, state: &str) {
        let all = members
            .iter()
            .flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")));
        self.set("initial-cluster", all.collect::<Vec<_>>().join(","));
        self.set("initial-cluster-state", state);
    }

    fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.0.insert(key.to_owned(), value.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_runs_the_same_with_the_file_that_it_shows() {
        let more = |sample: &str| {
            [
                "status-",
                "ssl-",
                "cert-",
                "secret-key",
                "allowed-password",
                "allowed-s3",
                "self-fence",
            ]
            .iter()
            .fold(sample.to_owned(), |text, key| text.replace(&format!("# {key}"), key))
        };

        let read = |text: &str| master::Config::from_toml(text).unwrap().0.finish("host").unwrap();
        for given in [
            read(&more(master::SAMPLE)),
            read("master-addr = 'a:1'\njoin = 'b:1,c:1'\nraft.profile = 'wan'"),
        ] {
            assert_eq!(read(&given.to_toml()), given);
        }

        let read = |text: &str| worker::Config::from_toml(text).unwrap().0.finish().unwrap();
        for given in [read(&more(worker::SAMPLE)), read(worker::SAMPLE)] {
            assert_eq!(read(&given.to_toml()), given);
        }
    }
}
