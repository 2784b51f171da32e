//! Where the target stands in the source's history, and what a server needs to resume from there.
//!
//! The source's address may come to point to another server. With GTIDs, that server must have
//! every transaction that the target has; a file and offset are valid only on the original server.
//! `Resume` is the stored checkpoint: a location, and the transactions committed beyond it
//! (`committed_above`).

pub mod errant;

use dm_model::{Flavor, GtidSet};

use crate::{chunk::ChunkRow, progress_row::Resume};

/// A position in the source's history up to which the target has changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourcePosition {
    /// The server that was read. Empty when it is not known.
    server: String,
    /// The set of the position comes first. Empty when only file and offset are known.
    gtids: Vec<GtidSet>,
}

/// What must be true of a server that is read next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement<'a> {
    Nothing,
    HasGtids(&'a [GtidSet]),
    IsServer(&'a str),
}

/// Progress that is stored beside the progress rows, by the numbers and offsets of one server.
#[derive(Debug, Clone, Copy)]
pub struct OtherProgress {
    /// Some tables are suspended, catching up or being copied, and have positions of their own.
    pub has_detached_tables: bool,
    /// The original DM may have written changes after the location.
    pub has_replay: bool,
}

impl SourcePosition {
    pub fn of_stream(resume: Resume) -> Self {
        let Resume { source_uuid, location, committed_above_gtid, .. } = resume;
        let gtids = location.gtid.map(|set| [vec![set], committed_above_gtid].concat());
        Self { server: source_uuid, gtids: gtids.unwrap_or_default() }
    }

    /// The snapshot positions of a full copy, each once.
    pub fn of_copy(chunks: Vec<ChunkRow>) -> Vec<Self> {
        let mut positions = Vec::new();
        for chunk in chunks {
            let Some(snapshot) = chunk.snapshot else { continue };
            let position = Self {
                server: chunk.server,
                gtids: snapshot.gtid.iter().map(GtidSet::to_position).collect(),
            };
            if !positions.contains(&position) {
                positions.push(position);
            }
        }

        positions
    }

    /// The UUID of the server that was read. Empty when it is not known.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// `by_gtid`: the flavor of the server, if the source has `enable-gtid`.
    pub fn requirement(&self, by_gtid: Option<Flavor>) -> Requirement<'_> {
        match self.gtids.first() {
            Some(set) if Some(set.flavor()) == by_gtid => Requirement::HasGtids(&self.gtids),
            Some(_) | None if self.server.is_empty() => Requirement::Nothing,
            Some(_) | None => Requirement::IsServer(&self.server),
        }
    }
}

/// Whether the location alone says what is committed. Only then can its GTID set stand for the
/// progress.
pub fn is_all_progress(resume: &Resume, other: OtherProgress) -> bool {
    resume.committed_above.is_empty() && !other.has_detached_tables && !other.has_replay
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_gtids_of_its_flavor_let_another_server_go_on() {
        let gtids = vec![GtidSet::parse(Flavor::MariaDb, "0-1-5").unwrap()];
        let position = SourcePosition { server: "a".into(), gtids: gtids.clone() };
        assert_eq!(position.requirement(Some(Flavor::MariaDb)), Requirement::HasGtids(&gtids));
        assert_eq!(position.requirement(Some(Flavor::MySql)), Requirement::IsServer("a"));
        assert_eq!(position.requirement(None), Requirement::IsServer("a"));

        let unknown = SourcePosition { server: String::new(), gtids: Vec::new() };
        assert_eq!(unknown.requirement(Some(Flavor::MariaDb)), Requirement::Nothing);
    }
}
