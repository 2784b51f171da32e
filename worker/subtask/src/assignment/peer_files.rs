//! The files of the peers of a worker's subtasks.
//!
//! Every subtask of a merge needs the configurations of all its peers. A worker with 250 of 1,000
//! sources would parse and keep 250,000 of them, so its subtasks share each one.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock, Weak},
};

use dm_config::{SourceConfig, SubtaskConfig, TaskConfig};
use dm_model::{SourceId, TableName};
use dm_proto::text::Text;
use parking_lot::Mutex;

use super::PasswordKey;

/// The source files of the peers of all tasks on this worker. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct PeerFiles(Arc<[Arc<File>]>);

#[derive(Debug)]
struct File {
    text: Text,
    /// `None` if the file does not parse.
    id: OnceLock<Option<SourceId>>,
    resolved: Mutex<Vec<(Arc<Inputs>, Weak<SubtaskConfig>)>>,
}

/// What a peer's configuration depends on, besides its source's file.
#[derive(Debug, PartialEq)]
struct Inputs {
    task_file: Text,
    key: PasswordKey,
    real_tables: BTreeSet<TableName>,
}

impl PeerFiles {
    /// The list with these files instead. What is known of the files that stay is kept.
    #[must_use]
    pub fn replaced_by(&self, texts: Vec<Text>) -> Self {
        if self.texts().eq(&texts) {
            return self.clone();
        }

        let known: BTreeMap<_, _> = self.texts().zip(self.0.iter()).collect();
        let file = |text: Text| match known.get(&text) {
            Some(file) => Arc::clone(file),
            None => Arc::new(File { text, id: OnceLock::new(), resolved: Mutex::default() }),
        };

        Self(texts.into_iter().map(file).collect())
    }

    /// Whether one of the sources for which `is_peer` holds has been added, removed or updated.
    pub fn has_changed_since(&self, former: &Self, is_peer: impl Fn(&SourceId) -> bool) -> bool {
        self != former && former.ids_not_in(self).chain(self.ids_not_in(former)).any(is_peer)
    }

    /// The other subtasks of the task of `own`, ordered by their sources. Files of other tasks'
    /// sources are left out, and so are those that do not parse.
    pub fn resolve(
        &self,
        task_file: &Text,
        key: &PasswordKey,
        own: &SubtaskConfig,
    ) -> Vec<Arc<SubtaskConfig>> {
        // A peer may not have chosen its real tables yet. Only those matter here that are shards
        // like ours, and they have the same name in some database.
        let real_tables = own.real_tables.iter().map(|it| TableName::new("", &it.table)).collect();
        let inputs =
            Arc::new(Inputs { task_file: task_file.clone(), key: key.clone(), real_tables });
        let task = LazyCell::new(|| TaskConfig::parse(task_file).ok().map(|(task, _)| task));

        let resolved = self.0.iter().filter_map(|file| file.resolve(&inputs, || (*task).as_ref()));
        let mut peers: Vec<_> = resolved.filter(|peer| peer.id != own.id).collect();
        peers.sort_by(|a, b| a.id.cmp(&b.id));

        peers
    }

    fn texts(&self) -> impl Iterator<Item = &Text> {
        self.0.iter().map(|file| &file.text)
    }

    /// The sources of the files that `others` lacks.
    fn ids_not_in<'a>(&'a self, others: &'a Self) -> impl Iterator<Item = &'a SourceId> {
        let others: BTreeSet<_> = others.texts().collect();
        let differing = self.0.iter().filter(move |file| !others.contains(&file.text));
        differing.filter_map(|file| file.id.get_or_init(|| Some(file.parse()?.source_id)).as_ref())
    }
}

impl PartialEq for PeerFiles {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.texts().eq(other.texts())
    }
}

impl Eq for PeerFiles {}

impl File {
    /// The lock is held during the parse, so that subtasks which start together parse only once.
    fn resolve<'a>(
        &self,
        inputs: &Arc<Inputs>,
        task: impl FnOnce() -> Option<&'a TaskConfig>,
    ) -> Option<Arc<SubtaskConfig>> {
        let mut resolved = self.resolved.lock();
        resolved.retain(|(_, config)| config.strong_count() > 0);
        let mut matching = resolved.iter().filter(|(known, _)| known == inputs);
        if let Some(config) = matching.find_map(|(_, config)| config.upgrade()) {
            return Some(config);
        }

        let task = task()?;
        if let Some(id) = self.id.get() {
            task.instance(id.as_ref()?)?;
        }

        let source = self.parse();
        self.id.get_or_init(|| source.as_ref().map(|source| source.source_id.clone()));
        let config = SubtaskConfig::resolve(task, &source?, inputs.key.known()).ok()?;
        let config = Arc::new(SubtaskConfig { real_tables: inputs.real_tables.clone(), ..config });
        resolved.push((Arc::clone(inputs), Arc::downgrade(&config)));

        Some(config)
    }

    fn parse(&self) -> Option<SourceConfig> {
        SourceConfig::parse(&self.text).ok().map(|(source, _)| source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ResolvedSubtask;

    fn source(id: &str, host: &str) -> Text {
        format!("source-id: {id}\nfrom: {{host: {host}, user: dm}}\n").into()
    }

    fn task(target: &str) -> Text {
        let instances = "mysql-instances: [{source-id: a}, {source-id: b}, {source-id: c}]";
        format!("name: t\ntask-mode: all\ntarget-database: {{host: {target}}}\n{instances}").into()
    }

    fn peers(files: &PeerFiles, task: &Text, own: &str) -> Vec<Arc<SubtaskConfig>> {
        let own = ResolvedSubtask::parse(task, &source(own, "db"), &PasswordKey::None).unwrap();
        files.resolve(task, &PasswordKey::None, &own.config)
    }

    #[test]
    fn only_the_sources_of_the_task_count_as_a_change() {
        let list = |sources: &[(&str, &str)]| {
            PeerFiles::default()
                .replaced_by(sources.iter().map(|pair| source(pair.0, pair.1)).collect())
        };
        let is_peer = |id: &SourceId| id.as_str() != "foreign";
        let has_changed = |sources| list(sources).has_changed_since(&list(&[("a", "db")]), is_peer);

        assert!(!has_changed(&[("a", "db")]));
        assert!(!has_changed(&[("a", "db"), ("foreign", "db")]));
        assert!(has_changed(&[("a", "db"), ("b", "db")]));
        assert!(has_changed(&[("a", "promoted")]));
        assert!(has_changed(&[]));
    }

    #[test]
    fn subtasks_share_a_peer_until_one_of_its_files_changes() {
        let texts = ["c", "foreign", "b", "a"].map(|id| source(id, "db"));
        let files = PeerFiles::default().replaced_by(texts.to_vec());
        let [of_a, of_b] = ["a", "b"].map(|own| peers(&files, &task("target"), own));
        let ids: Vec<_> = of_a.iter().chain(&of_b).map(|it| it.id.source.as_str()).collect();
        assert_eq!(ids, ["b", "c", "a", "c"]);
        assert!(Arc::ptr_eq(&of_a[1], &of_b[1]));

        let files = files.replaced_by(vec![source("b", "promoted"), source("c", "db")]);
        let updated = peers(&files, &task("target"), "a");
        assert_eq!(updated[0].from.host, "promoted");
        assert!(Arc::ptr_eq(&updated[1], &of_a[1]));

        assert_eq!(peers(&files, &task("moved"), "a")[1].target.host, "moved");
    }
}
