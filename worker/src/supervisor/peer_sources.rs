//! Notices when `operate-source update` has changed another source of one of this worker's tasks.
//!
//! The validator and the sweeper of a merged table read those sources, and must follow them to a
//! new address or login. The worker's list of them also changes whenever a subtask comes or goes,
//! which is no reason to interrupt the validators of the others.

use dm_subtask::assignment::PeerFiles;

#[derive(Debug, Default)]
pub(super) struct PeerSources {
    files: PeerFiles,
    /// Rises whenever a source stays in the list with another file.
    pub(super) version: u64,
}

impl PeerSources {
    pub(super) fn observe(&mut self, files: &PeerFiles) {
        self.version += u64::from(files.has_update_since(&self.files));
        self.files = files.clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_updated_source_raises_the_version() {
        let yaml = |(id, host): &(&str, &str)| {
            format!("source-id: {id}\nfrom: {{host: {host}, port: 3306, user: dm}}\n").into()
        };
        let mut peers = PeerSources::default();
        let mut version_after = |sources: &[(&str, &str)]| {
            peers.observe(&PeerFiles::default().replaced_by(sources.iter().map(yaml).collect()));
            peers.version
        };

        assert_eq!(version_after(&[("a", "replica"), ("b", "db2")]), 0);
        assert_eq!(version_after(&[("a", "replica"), ("c", "db3")]), 0);
        assert_eq!(version_after(&[("a", "primary")]), 1);
        assert_eq!(version_after(&[("a", "primary")]), 1);
    }
}
