//! Decides which views and stored programs DM may replace or drop, and which of them are up to
//! date.
//!
//! Two servers print the same definition differently, so their texts cannot be compared exactly. DM
//! instead records a hash of each side's text when the two correspond, and later compares each side
//! with its own hash.
//!
//! That record is the baseline. It is needed because `dmctl prepare` creates views and routines
//! days before the cutover, so they become outdated, and because the target may have objects of
//! another application. DM replaces or drops an object only if it has created or adopted it, and
//! only while the target's hash is unchanged. A rollback reads the same entries with the sides
//! swapped.
//!
//! The baseline is stored in the target's `dm_synced_object`, and not in the Raft log, because a
//! worker needs it and because it must outlive the task.

use dm_model::TableName;
use sha2::{Digest, Sha256};

use super::{Kind, context::modes, without_spellings};
use crate::{definition::Definition, tokens::Tokens};

/// An object of one server at one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    pub name: TableName,
    /// Empty while DM changes the object: the target may then have any definition, and it is not up
    /// to date.
    pub hash: String,
}

/// What the two sides had when DM last compared or changed an object. `None`: that side had no such
/// object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub kind: Kind,
    pub source: Option<Version>,
    pub target: Option<Version>,
    /// DM has created or adopted the target's object.
    pub is_managed: bool,
}

/// How the target's object relates to a source's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectStatus {
    /// Neither side has changed.
    Current,
    /// The target's object is as DM has left it, and the source's has changed.
    Stale,
    /// DM has not created the target's object, or somebody has changed it since; or it is missing.
    Unmanaged,
}

/// The entries of one task.
#[derive(Debug, Default)]
pub struct Baseline {
    entries: Vec<Entry>,
}

impl Version {
    /// The object `name` with this result of SHOW CREATE. It must come from a session without a
    /// default database.
    pub fn of(name: TableName, definition: &Definition) -> Self {
        let Definition { sql, sql_mode, time_zone, encoding, database_collation, .. } = definition;
        let context = [time_zone, &encoding.collation, database_collation]
            .map(|setting| setting.as_deref().unwrap_or_default())
            .join(" ");

        Self { name, hash: hex::encode(Sha256::digest(format!("{sql_mode} {context}\n{sql}"))) }
    }

    /// As [`of`](Self::of), for a trigger or event. An event's status does not count, because a
    /// write block changes it.
    pub fn of_active(name: TableName, definition: &Definition) -> Self {
        let words = Tokens::in_context(&definition.sql, &definition.context()).words();
        let mut parts = without_spellings(&words);
        parts.extend(modes(definition).into_iter().map(str::to_owned));
        parts.extend(definition.encoding.collation.iter().chain(&definition.time_zone).cloned());

        Self { name, hash: hex::encode(Sha256::digest(parts.join("\n"))) }
    }

    /// The object `name` while DM changes it.
    pub fn changing(name: TableName) -> Self {
        Self { name, hash: String::new() }
    }

    /// Whether `found` is this recorded version. An empty hash matches any definition.
    fn covers(&self, found: &Self) -> bool {
        self.name == found.name && (self.hash.is_empty() || self.hash == found.hash)
    }
}

impl Baseline {
    /// `opposite` are the entries of the task in the other direction. They let a rollback repeat in
    /// the former source what has changed in the target since the cutover, and nothing else.
    pub fn new(mut entries: Vec<Entry>, opposite: Vec<Entry>) -> Self {
        // An entry with an empty hash is from an unfinished change, and proves nothing.
        let is_settled = |entry: &Entry| {
            entry.source.iter().chain(&entry.target).all(|side| !side.hash.is_empty())
        };
        entries.extend(opposite.into_iter().filter(is_settled).map(
            |Entry { kind, source, target, .. }| Entry {
                kind,
                source: target,
                target: source,
                is_managed: true,
            },
        ));

        Self { entries }
    }

    /// `target` is `None` if the target lacks the object.
    pub fn object_status(
        &self,
        kind: Kind,
        source: &Version,
        target: Option<&Version>,
    ) -> ObjectStatus {
        let mut managed =
            self.entries.iter().filter(|entry| entry.kind == kind && entry.is_managed);
        if managed
            .any(|entry| entry.source.as_ref() == Some(source) && entry.target.as_ref() == target)
        {
            ObjectStatus::Current
        } else if target.is_some_and(|found| self.origin(kind, found).is_some()) {
            ObjectStatus::Stale
        } else {
            ObjectStatus::Unmanaged
        }
    }

    /// The name of the source's object from which the target's stems. `None` unless DM may replace
    /// or drop the latter.
    pub fn origin(&self, kind: Kind, target: &Version) -> Option<&TableName> {
        let mut entries = self.entries.iter().filter(|entry| {
            entry.kind == kind
                && entry.is_managed
                && entry.target.as_ref().is_some_and(|known| known.covers(target))
        });
        entries.find_map(|entry| entry.source.as_ref()).map(|source| &source.name)
    }

    /// The names in the source and in the target of the objects that DM manages.
    pub fn pairs(&self, kind: Kind) -> impl Iterator<Item = (&TableName, &TableName)> {
        let managed =
            self.entries.iter().filter(move |entry| entry.kind == kind && entry.is_managed);
        managed
            .filter_map(|entry| Some((&entry.source.as_ref()?.name, &entry.target.as_ref()?.name)))
    }

    /// Whether exactly this is recorded.
    pub fn contains(&self, entry: &Entry) -> bool {
        self.entries.contains(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(hash: &str) -> Version {
        Version { name: TableName::new("s", "v"), hash: hash.to_owned() }
    }

    fn entry(source: Option<&str>, target: &str, is_managed: bool) -> Vec<Entry> {
        vec![Entry {
            kind: Kind::View,
            source: source.map(version),
            target: Some(version(target)),
            is_managed,
        }]
    }

    fn object_status(baseline: &Baseline, source: &str, target: Option<&str>) -> ObjectStatus {
        baseline.object_status(Kind::View, &version(source), target.map(version).as_ref())
    }

    #[test]
    fn only_what_is_as_dm_has_left_it_is_replaced() {
        let created = Baseline::new(entry(Some("s1"), "t1", true), Vec::new());
        assert_eq!(object_status(&created, "s1", Some("t1")), ObjectStatus::Current);
        assert_eq!(object_status(&created, "s2", Some("t1")), ObjectStatus::Stale);
        assert_eq!(object_status(&created, "s2", Some("by hand")), ObjectStatus::Unmanaged);
        assert_eq!(object_status(&created, "s1", None), ObjectStatus::Unmanaged);

        let found = Baseline::new(entry(Some("s1"), "t1", false), Vec::new());
        assert_eq!(object_status(&found, "s2", Some("t1")), ObjectStatus::Unmanaged);

        let interrupted = Baseline::new(entry(Some(""), "", true), Vec::new());
        assert_eq!(object_status(&interrupted, "s1", Some("a stub")), ObjectStatus::Stale);
    }

    #[test]
    fn a_rollback_repeats_only_what_has_changed_since_the_cutover() {
        let adapted = Baseline::new(Vec::new(), entry(Some("s1"), "t1", false));
        assert_eq!(object_status(&adapted, "t1", Some("s1")), ObjectStatus::Current);
        assert_eq!(object_status(&adapted, "t2", Some("s1")), ObjectStatus::Stale);
        assert_eq!(object_status(&adapted, "t2", Some("s2")), ObjectStatus::Unmanaged);

        let foreign = Baseline::new(Vec::new(), entry(None, "t1", false));
        assert_eq!(object_status(&foreign, "t1", None), ObjectStatus::Current);

        let interrupted = Baseline::new(Vec::new(), entry(Some(""), "", true));
        assert_eq!(object_status(&interrupted, "t1", Some("s1")), ObjectStatus::Unmanaged);
    }
}
