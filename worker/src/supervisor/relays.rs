//! Enables and disables the relay logs of this worker's sources, as the DM-master leader assigns
//! them.

use std::{collections::BTreeMap, path::Path};

use dm_config::{SourceConfig, storage::Address, worker::ResolvedWorker};
use dm_model::SourceId;
use dm_relay::{Settings, folder_name};
use dm_runtime::Tasks;
use dm_subtask::{
    assignment::{Assignments, PasswordKey, RelayAssignment},
    status::StatusRegistry,
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{Instrument, error, error_span};

/// Dropping it stops all writers.
#[derive(Debug, Default)]
pub struct Relays {
    worker: String,
    /// The worker's `relay-dir`, with its name.
    local_folder: Option<String>,
    /// The service of a disabled relay log stays, idle, so that two never run for one source.
    services: BTreeMap<SourceId, DropGuard>,
    /// What the services were last configured from.
    configured: Option<(Vec<RelayAssignment>, PasswordKey)>,
}

impl Relays {
    /// No relay log runs until one is assigned.
    pub fn new(config: &ResolvedWorker) -> Self {
        Self {
            worker: folder_name(config.name.as_str()),
            local_folder: config.relay_dir.clone(),
            services: BTreeMap::new(),
            configured: None,
        }
    }

    pub(super) fn reconcile(
        &mut self,
        desired: &Assignments,
        statuses: &StatusRegistry,
        tasks: &Tasks,
    ) {
        // Most assignments change no relay log, and `settings` parses each source's file.
        let assigned = Some((desired.relays.clone(), desired.secret_key.clone()));
        if assigned == self.configured {
            return;
        }
        self.configured = assigned;

        let mut wanted = BTreeMap::new();
        for relay in &desired.relays {
            match self.settings(relay, &desired.secret_key) {
                Ok(settings) => drop(wanted.insert(
                    settings.source.source_id.clone(),
                    (settings, relay.consumers.clone()),
                )),
                Err(error) => error!(%error, "cannot start a relay log"),
            }
        }

        for source in self.services.keys().filter(|source| !wanted.contains_key(*source)) {
            statuses.relay(source).configure(None, Vec::new());
        }

        for (source, (settings, consumers)) in wanted {
            let relay = statuses.relay(&source);
            let span = error_span!("relay", %source);
            relay.configure(Some(settings), consumers);
            self.services.entry(source).or_insert_with(|| {
                let stop = CancellationToken::new();
                tasks.spawn("relay", relay.run(stop.clone()).instrument(span));
                stop.drop_guard()
            });
        }
    }

    fn settings(
        &self,
        relay: &RelayAssignment,
        key: &PasswordKey,
    ) -> Result<Settings, dm_config::Error> {
        let (source, _) = SourceConfig::parse(&relay.source_yaml)?;
        // A relative folder is local: the worker's own `relay-dir` replaces it, or else it gets the
        // worker's name appended. Other addresses may be shared between workers.
        let address = match source.relay_address(key.known())? {
            Address::Folder(path) if Path::new(&path).is_relative() => Address::Folder(
                self.local_folder.clone().unwrap_or_else(|| format!("{path}/{}", self.worker)),
            ),
            shared @ (Address::Folder(_) | Address::S3(_)) => shared,
        };

        Ok(Settings {
            db: source.database(key.known())?,
            source,
            address,
            is_paused: relay.is_paused,
            revision: relay.revision,
        })
    }
}
