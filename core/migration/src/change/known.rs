//! Joins what the cluster and the target know about the sources of a migration. The target
//! also has their servers' identities, and remembers removed sources.
//!
//! `dmctl migrate` compares its command line with this when it runs again for the same task.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use dm_config::{SourceConfig, TaskConfig, db::DbConfig, subtask::copy_rules::CopyRules};
use dm_model::TableName;
use dm_rules::{
    CaseSensitivity,
    block_allow::{self, BlockAllowList},
    reference,
    route::{self, Router},
};

use crate::{files::arguments_of, letter_case::Patterns, migration::Migration};

/// What the target's meta schema has about one source ID.
#[derive(Debug, Clone, Default)]
pub struct Checkpoint {
    /// The `server_uuid` of each server from which the source was read.
    pub servers: BTreeSet<String>,
    /// The GTID sets that it has reached, separated by commas.
    pub gtids: String,
    /// The rules with which it has last run.
    pub rules: Option<CopyRules>,
    /// The address at which it has last run.
    pub address: Option<String>,
    /// The other sources that had left the task by then.
    pub removed: BTreeSet<String>,
}

/// The earlier runs of a migration.
#[derive(Debug)]
pub struct Earlier {
    pub(super) sources: Vec<Known>,
    pub(super) task: Option<TaskConfig>,
    /// The command has the same databases and options as the one that generated the stored task
    /// file, or a person has written that file.
    pub(super) has_same_selection: bool,
}

/// A present or former source of the task.
#[derive(Debug, Clone)]
pub struct Known {
    pub id: String,
    pub(super) address: Option<String>,
    /// The source still belongs to the task.
    pub(super) is_member: bool,
    pub(super) checkpoint: Checkpoint,
    pub(super) rules: Option<Rules>,
}

#[derive(Debug, Clone)]
pub(super) struct Rules {
    pub(super) patterns: Patterns,
    pub(super) allowed: BlockAllowList,
    pub(super) router: Router,
}

impl Earlier {
    /// `task` and `source_file` give the cluster's files. Without a task, the checkpoints decide
    /// which sources and tables belong to the migration.
    pub fn new<'a>(
        migration: &Migration,
        task: Option<&str>,
        source_file: impl Fn(&str) -> Option<&'a String>,
        mut checkpoints: BTreeMap<String, Checkpoint>,
    ) -> Self {
        let config = task.and_then(|file| TaskConfig::parse(file).ok()).map(|parsed| parsed.0);
        let instances = config.as_ref().map_or(&[][..], |config| &config.instances[..]);
        for instance in instances {
            checkpoints.entry(instance.source_id.to_string()).or_default();
        }

        let removed = removed_ids(&checkpoints);
        let mut sources = Vec::new();
        for (id, checkpoint) in checkpoints {
            let instance = instances.iter().find(|instance| instance.source_id.as_str() == id);
            let is_member = instance.is_some() || (config.is_none() && !removed.contains(&id));
            let last = checkpoint.rules.as_ref();
            let rules = match instance {
                Some(instance) => Rules::compile(&instance.block_allow_list, &instance.routes),
                None => {
                    last.and_then(|last| Rules::compile(last.block_allow_list(), last.routes()))
                }
            };
            let address = source_file(&id).and_then(|file| address_of(file));
            let address = address.or_else(|| checkpoint.address.clone());
            sources.push(Known { id, address, is_member, checkpoint, rules });
        }

        let is_same = |former: &str| selection_in(former) == selection_in(&migration.arguments);
        Self {
            sources,
            task: config,
            has_same_selection: task.is_some_and(|file| arguments_of(file).is_none_or(is_same)),
        }
    }

    /// Whether the task has no source, so that this is its first run.
    pub fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    /// The `reference-tables` of the stored task, or else those in the checkpoint of a source.
    /// Sources without a URL do not count: they may have left long ago.
    pub(super) fn reference_tables(&self, migration: &Migration) -> Vec<reference::Rule> {
        if let Some(task) = &self.task {
            return task.reference_tables.clone();
        }

        let mut listed = migration.sources.iter().filter_map(|source| self.source(&source.id));
        let last = listed.find_map(|known| known.checkpoint.rules.as_ref());
        last.map(|rules| rules.reference_tables().to_vec()).unwrap_or_default()
    }

    pub(super) fn source(&self, id: &str) -> Option<&Known> {
        self.sources.iter().find(|known| known.id == id)
    }
}

impl Known {
    /// The address, or the ID if the address is not known.
    pub fn name(&self) -> &str {
        self.address.as_deref().unwrap_or(&self.id)
    }

    /// Whether this is one of the servers from which the source was read.
    pub fn has_read(&self, server_uuid: &str) -> bool {
        self.checkpoint.servers.contains(server_uuid)
    }

    /// The target table of a table that the source has migrated.
    pub fn target_of(&self, table: &TableName) -> Option<TableName> {
        let rules = self.rules.as_ref().filter(|rules| rules.allowed.allows_table(table))?;
        Some(rules.router.route_table(table, &self.id).ok()?.table)
    }
}

impl fmt::Display for Known {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.address {
            Some(address) => write!(f, "{} at {address}", self.id),
            None => f.write_str(&self.id),
        }
    }
}

impl Rules {
    fn compile(list: &block_allow::Rule, routes: &[route::Rule]) -> Option<Self> {
        Some(Self {
            patterns: Patterns { list: list.clone(), routes: routes.to_vec() },
            allowed: BlockAllowList::compile(list, CaseSensitivity::Insensitive).ok()?,
            router: Router::compile(routes, CaseSensitivity::Insensitive).ok()?,
        })
    }
}

/// The sources that have left the task, according to the checkpoints of the others. The list of a
/// source that has itself left is ignored, because the sources in it may have returned since.
fn removed_ids(checkpoints: &BTreeMap<String, Checkpoint>) -> BTreeSet<String> {
    let listed: BTreeSet<&String> =
        checkpoints.values().flat_map(|checkpoint| &checkpoint.removed).collect();
    let present = checkpoints.iter().filter(|(id, _)| !listed.contains(*id));
    present.flat_map(|(_, checkpoint)| checkpoint.removed.clone()).collect()
}

fn address_of(source_file: &str) -> Option<String> {
    let from = SourceConfig::parse(source_file).ok()?.0.from;
    let port = from.port.unwrap_or(SourceConfig::DEFAULT_PORT);
    Some(DbConfig { host: from.host?, port, ..DbConfig::default() }.address())
}

/// The arguments in a file's header, without the servers' addresses and the order of the sources.
/// For example, `h2:3306/b h1:3306/a t:4000/m --tables x` gives `a`, `b`, `m` and `tables x`.
fn selection_in(arguments: &str) -> Vec<&str> {
    let (locations, options) = arguments.split_once(" --").unwrap_or((arguments, ""));
    let mut words: Vec<&str> = locations
        .split(' ')
        .map(|word| match word.split_once('/') {
            Some((_, database)) => database,
            None if word.contains(':') => "",
            None => word,
        })
        .collect();

    let target = words.pop().unwrap_or_default();
    words.sort_unstable();
    words.extend([target, options]);
    words
}
