//! Decides which server to use from what each has answered. Pure, and without memory, so that
//! masters and workers agree.
//!
//! A source or target may be configured with several addresses: the servers of a replica set, of
//! which the primary must be used, or the tidb-servers of one cluster, of which any will do. A
//! member is the server behind one address.

use std::collections::BTreeSet;

use crate::{ServerIdentity, replica_status::Replication};

/// What a server says about itself.
#[derive(Debug, Clone)]
pub(super) struct Member {
    /// Two addresses may lead to one server.
    pub(super) identity: ServerIdentity,
    pub(super) is_writable: bool,
    pub(super) replication: Replication,
    /// For TiDB: the IDs of the cluster's tidb-servers when the connection was opened.
    pub(super) tidb_servers: Option<BTreeSet<String>>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// An index into the members.
    Use(usize),
    NoPrimary,
    SeveralPrimaries,
    SeveralClusters,
}

impl Member {
    /// A primary looks like this, but so does a former one after a restart, and a writable replica
    /// that was stopped.
    fn may_be_primary(&self) -> bool {
        self.is_writable && self.replication != Replication::Running
    }

    /// Whether the application may be writing here instead of to `primary`.
    pub(super) fn competes_with(&self, primary: &Self) -> bool {
        let both_replicate = self.is_writable && primary.replication == Replication::Running;
        self.identity != primary.identity && (self.may_be_primary() || both_replicate)
    }
}

/// A member is `None` if it has not answered. `in_use` only decides between equivalent addresses.
pub(super) fn choose(members: &[Option<&Member>], in_use: Option<usize>) -> Choice {
    let mut answered: Vec<_> =
        members.iter().enumerate().filter_map(|(idx, it)| Some((idx, (*it)?))).collect();
    // The address in use comes first, so that it wins among equivalent ones.
    answered.sort_by_key(|(idx, _)| Some(*idx) != in_use);

    if let Some((idx, cluster)) =
        answered.iter().find_map(|(idx, it)| Some((*idx, it.tidb_servers.as_ref()?)))
    {
        let belongs = |member: &Member| {
            member.tidb_servers.as_ref().is_some_and(|ids| !ids.is_disjoint(cluster))
        };
        return if answered.iter().all(|(_, it)| belongs(it)) {
            Choice::Use(idx)
        } else {
            Choice::SeveralClusters
        };
    }

    // The first address of the only server with a property.
    let only = |has: &dyn Fn(&Member) -> bool| {
        let mut found = answered.iter().filter(|(_, member)| has(member));
        found.next().filter(|(_, first)| found.all(|(_, member)| member.identity == first.identity))
    };

    // GTIDs cannot decide between two possible primaries: a former primary that returns may have
    // more transactions than its successor.
    if answered.iter().any(|(_, it)| it.may_be_primary()) {
        return only(&Member::may_be_primary)
            .map_or(Choice::SeveralPrimaries, |(idx, _)| Choice::Use(*idx));
    }

    // Weaker evidence counts only if no silent server can be the primary: a primary that a cutover
    // has made read-only, or the active one of two servers that replicate from each other.
    if answered.len() != members.len() {
        return Choice::NoPrimary;
    }

    // The only server that does not replicate, unless it is merely a stopped replica.
    let root = only(&|it| it.replication != Replication::Running)
        .filter(|(_, it)| it.replication == Replication::None);
    let primary = root.or_else(|| only(&|member| member.is_writable));

    primary.map_or(Choice::NoPrimary, |(idx, _)| Choice::Use(*idx))
}

#[cfg(test)]
mod tests {
    use super::{Choice::*, *};

    /// `NAME rw|ro none|stopped|running`, `NAME tidb IDS`, or `silent`.
    fn member(text: &str) -> Option<Member> {
        let [name, mode, detail] = *text.split(' ').collect::<Vec<_>>() else { return None };
        Some(Member {
            identity: ServerIdentity::of(&[("hostname".to_owned(), name.to_owned())].into()),
            is_writable: mode != "ro",
            replication: match detail {
                "running" => Replication::Running,
                "stopped" => Replication::Stopped,
                _ => Replication::None,
            },
            tidb_servers: (mode == "tidb").then(|| detail.split(',').map(str::to_owned).collect()),
        })
    }

    fn of(texts: [&str; 2], in_use: Option<usize>) -> Choice {
        choose(&texts.map(member).each_ref().map(Option::as_ref), in_use)
    }

    #[test]
    fn the_primary_does_not_depend_on_the_address_in_use() {
        for (case, members, expected) in [
            ("writable replica", ["b rw running", "a rw none"], Use(1)),
            ("not yet promoted", ["silent", "b rw running"], NoPrimary),
            ("half promoted", ["silent", "b ro none"], NoPrimary),
            ("promoted", ["silent", "b rw stopped"], Use(1)),
            ("demoted", ["a ro none", "b rw none"], Use(1)),
            ("returned", ["a rw none", "b rw none"], SeveralPrimaries),
            (
                "stopped, or promoted without a reset",
                ["a rw none", "b rw stopped"],
                SeveralPrimaries,
            ),
            ("stopped for a backup", ["a rw none", "b ro stopped"], Use(0)),
            ("blocked by a cutover", ["a ro none", "b rw running"], Use(0)),
            ("blocked beside a former primary", ["a ro none", "b ro none"], NoPrimary),
            ("replicating from each other", ["a ro running", "b rw running"], Use(1)),
            ("two clusters", ["a tidb 1", "b tidb 2"], SeveralClusters),
            ("TiDB and MariaDB", ["a rw none", "b tidb 2"], SeveralClusters),
            ("one tidb-server left", ["silent", "b tidb 2"], Use(1)),
        ] {
            for in_use in [None, Some(0), Some(1)] {
                assert_eq!(of(members, in_use), expected, "{case}");
            }
        }
    }

    #[test]
    fn an_equivalent_address_causes_no_move() {
        for members in [["a tidb 1", "b tidb 1,2"], ["a rw none", "a rw none"]] {
            assert_eq!((of(members, None), of(members, Some(1))), (Use(0), Use(1)));
        }
    }
}
