//! Finds the distinct servers and accounts in the stored source and task files. It parses each text
//! once. A text that does not parse names no server; its subtask reports the error.
//!
//! The leader needs them for the workers' probes. A `Server` is a hash of an address with its
//! account and password. Its login is these connection settings, which a probe carries.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, RandomState},
    mem,
    sync::Arc,
};

use dm_config::{SecretKey, SourceConfig, TaskConfig, db::DbConfig, secret};
use dm_model::{Revision, SourceId};
use dm_mysql::connector::background;
use dm_proto::text::Text;
use dm_state::{
    State,
    record::{DesiredStage, Subtask},
    scheduler::reach::Server,
};

/// The servers of each source, and the `login` of each server's probes.
#[derive(Default)]
pub(super) struct Needs {
    pub(super) servers: BTreeMap<SourceId, BTreeSet<Server>>,
    pub(super) databases: BTreeMap<Server, Arc<DbConfig>>,
    /// The accounts (`user@host:port`) of each source and of its tasks' targets, by which the
    /// leader finds the sources to warn about a refused password. Unlike `servers`, this includes
    /// those of paused subtasks, which are not probed.
    pub(super) accounts: BTreeMap<SourceId, BTreeSet<String>>,
}

pub(super) struct Catalog {
    key: Option<SecretKey>,
    /// Random, so that a server's id reveals nothing of the password, and differs between leaders.
    hasher: RandomState,
    /// The configuration revisions of the sources and the active subtasks at the last update, each
    /// subtask with its desired stage. `update` compares them to notice a change.
    revisions: Vec<(SourceId, Revision, Option<DesiredStage>)>,
    /// The parsed files, by their text.
    files: BTreeMap<Text, File>,
}

#[derive(Clone, Default)]
struct File {
    logins: Vec<(Server, Arc<DbConfig>)>,
    accounts: Vec<String>,
    /// The task, or the source's relay log, connects to the source.
    reads_source: bool,
}

impl Catalog {
    pub(super) fn new(key: Option<SecretKey>) -> Self {
        Self { key, hasher: RandomState::new(), revisions: Vec::new(), files: BTreeMap::new() }
    }

    /// `None` if nothing has changed since the last call.
    pub(super) fn update(&mut self, state: &State) -> Option<Needs> {
        let active = || state.subtasks().filter(|subtask| is_active(subtask));
        let revisions: Vec<_> = state
            .sources()
            .map(|source| (source.id.clone(), source.config_revision, None))
            .chain(active().map(|subtask| {
                (subtask.id.source.clone(), subtask.config_revision, Some(subtask.desired_stage))
            }))
            .collect();
        if revisions == self.revisions {
            return None;
        }
        self.revisions = revisions;

        // The cache is rebuilt from the texts that are still in use, which drops all others.
        let mut former = mem::take(&mut self.files);
        let mut read = |text: &Arc<str>, parse: fn(&Self, &str) -> Option<File>| {
            let text = Text::from(Arc::clone(text));
            let known = former.remove(&text).or_else(|| self.files.get(&text).cloned());
            let file = known.or_else(|| parse(self, &text)).unwrap_or_default();
            self.files.insert(text, file.clone());
            file
        };

        let mut needs = Needs::default();
        let mut add = |source: &SourceId, file: File, is_probed: bool| {
            needs.accounts.entry(source.clone()).or_default().extend(file.accounts);
            if !is_probed {
                return;
            }

            let servers = file.logins.iter().map(|(server, _)| *server);
            needs.servers.entry(source.clone()).or_default().extend(servers);
            needs.databases.extend(file.logins);
        };

        let mut read_by_tasks = BTreeSet::new();
        for subtask in active() {
            let file = read(&subtask.config.0, Self::parse_task);
            let is_probed = subtask.desired_stage == DesiredStage::Running;
            read_by_tasks.extend((is_probed && file.reads_source).then_some(&subtask.id.source));
            add(&subtask.id.source, file, is_probed);
        }

        for source in state.sources() {
            let file = read(&source.config.0, Self::parse_source);
            let is_probed = file.reads_source || read_by_tasks.contains(&source.id);
            add(&source.id, file, is_probed);
        }

        Some(needs)
    }

    fn parse_task(&self, text: &str) -> Option<File> {
        let (task, _) = TaskConfig::parse(text).ok()?;
        let target = if task.mode.has_target() { task.target_database(None).ok() } else { None };
        Some(File { reads_source: task.mode.has_source(), ..self.file_with(target) })
    }

    fn parse_source(&self, text: &str) -> Option<File> {
        let (source, _) = SourceConfig::parse(text).ok()?;
        let from = source.database(None).ok()?;
        let replica = source.read_replica.as_ref().map(|replica| replica.database(&from));
        let databases = replica.into_iter().chain([from]);
        Some(File { reads_source: source.enable_relay, ..self.file_with(databases) })
    }

    fn file_with(&self, databases: impl IntoIterator<Item = DbConfig>) -> File {
        let mut file = File::default();
        for db in databases {
            // `host` may list several addresses. Refused passwords are recorded for each address,
            // while one probe covers the whole list.
            file.accounts.extend(db.servers().iter().map(background::account));
            file.logins.extend(self.login(db));
        }

        file
    }

    /// The id and the login of `db`. Session settings are left out, so that tasks which differ only
    /// in them share a probe. An encrypted password stays encrypted in the login. The id is
    /// computed from the plain one, because each encryption of a password gives another result.
    fn login(&self, db: DbConfig) -> Option<(Server, Arc<DbConfig>)> {
        // `accept_invoker_functions` is reset for the same reason as `session`: it only controls a
        // check after the login, which a probe does not run.
        let mut db = DbConfig { session: BTreeMap::new(), accept_invoker_functions: false, ..db };
        let login = Arc::new(db.clone());

        db.password.0 = secret::decrypt_or_plain(self.key.as_ref(), &db.password.0);
        // JSON would spell out every byte of a bundle as a number.
        let ca = db.tls.as_mut().and_then(|tls| tls.ca_pem.take());
        let id = self.hasher.hash_one((serde_json::to_string(&db).ok()?, ca.as_deref()));

        Some((Server(id), login))
    }
}

fn is_active(subtask: &Subtask) -> bool {
    subtask.desired_stage.needs_owner() && !subtask.finished
}
