//! The access settings of this process, and its audit records that are not replicated yet.
//!
//! An audit record that cannot be written to the Raft log at once waits in the *backlog*.

use std::collections::VecDeque;

use dm_access::{Policy, Settings, audit::Record};
use dm_runtime::tls::Tls;
use dm_state::State;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;

/// Further records are only in the log file.
const MAX_BACKLOG: usize = 1000;
/// The lower limit for records that a caller without privileges can cause: denied requests and
/// attaching proxies. They must not crowd out the others.
const MAX_BACKLOG_UNPRIVILEGED: usize = 100;
/// Anybody can send unknown credentials, and each linearizable read is work for Raft.
const MAX_CATCH_UPS: usize = 8;

/// The settings that are not replicated.
#[derive(Debug, Clone, Default)]
pub struct AccessOptions {
    pub settings: Settings,
    pub allowed_hosts: Vec<String>,
    /// Set under TiDB Operator, whose services add host names.
    pub operator_pod: Option<super::operator_pod::Pod>,
    pub web_addr: Option<String>,
    /// The address and the certificate of a port that serves only proxies.
    pub proxy_port: Option<(String, Tls)>,
    /// The name for which workers' certificates must be valid, instead of their addresses.
    pub worker_cert_name: Option<String>,
    /// Whether `master-addr` is reachable only from this machine.
    pub is_loopback: bool,
}

/// What access control needs besides the replicated state.
pub struct Access {
    pub options: AccessOptions,
    pub tls: Option<Tls>,
    /// One permit for each request that reads the newest rules because its credentials are unknown.
    pub(crate) catch_ups: Semaphore,
    backlog: Mutex<VecDeque<Record>>,
}

impl Access {
    pub(super) fn new(options: AccessOptions, tls: Option<Tls>) -> Self {
        Self { options, tls, catch_ups: Semaphore::new(MAX_CATCH_UPS), backlog: Mutex::default() }
    }

    /// Combines these settings with the rules in `state`.
    pub fn policy<'a>(&self, state: &'a State) -> Policy<'a> {
        Policy { rules: state.access_rules(), settings: self.options.settings }
    }

    /// Keeps a record for later replication, if there is room.
    pub(crate) fn defer(&self, record: Record) {
        let mut backlog = self.backlog();
        if backlog.len()
            < if record.is_unprivileged() { MAX_BACKLOG_UNPRIVILEGED } else { MAX_BACKLOG }
        {
            backlog.push_back(record);
        }
    }

    pub(crate) fn backlog(&self) -> MutexGuard<'_, VecDeque<Record>> {
        self.backlog.lock()
    }
}
