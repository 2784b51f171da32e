//! Decides whether a subtask may continue on the node of a MariaDB Galera cluster that answers.
//!
//! With `wsrep_gtid_mode=OFF`, the default, each node numbers the transactions itself, and a
//! statement that only one node logs shifts all its later GTIDs. The same GTID then denotes
//! different transactions on two nodes, and nothing in their binlogs shows that. So a subtask that
//! has read such a node stays on it. See the MariaDB manual, "Using MariaDB GTIDs with MariaDB
//! Galera Cluster".

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::error::{Class, Code, Coded, Level, Scope};

/// How a node assigns GTIDs to the cluster's transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GaleraGtids {
    /// `wsrep_gtid_mode=OFF`.
    PerNode,
    /// They are equal on all nodes, but a node's local statements get GTIDs of the same domain,
    /// which the cluster then assigns again.
    SharedDomain,
    /// They are equal on all nodes, and have a domain of their own.
    OwnDomain,
}

/// One server. MariaDB derives `uuid` from a MAC address and the port, which containers on several
/// hosts may share, so the host name counts too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub uuid: String,
    /// `host:port`, as the server reports them.
    pub name: String,
    /// The GTIDs that are read from it hold on no other server.
    pub has_own_gtids: bool,
}

/// The source's address leads to a server on which the subtask's GTIDs mean something else.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the source is now {found} instead of {expected}, and with wsrep_gtid_mode=OFF the GTIDs of a \
     Galera node hold on no other server"
)]
pub struct OtherNode {
    expected: String,
    found: String,
}

impl GaleraGtids {
    pub(super) const VARIABLES: [&'static str; 5] =
        ["wsrep_on", "wsrep_provider", "wsrep_gtid_mode", "wsrep_gtid_domain_id", "gtid_domain_id"];

    /// `None` for a server outside a cluster, and for Percona XtraDB Cluster, which has no
    /// `wsrep_gtid_mode` and uses MySQL's GTIDs.
    pub(super) fn parse(variables: &BTreeMap<String, String>) -> Option<Self> {
        let value = |name: &str| variables.get(name).map(String::as_str);
        if value("wsrep_on")? != "ON" || value("wsrep_provider")?.eq_ignore_ascii_case("none") {
            return None;
        }

        Some(if value("wsrep_gtid_mode")? != "ON" {
            Self::PerNode
        } else if value("wsrep_gtid_domain_id") == value("gtid_domain_id") {
            Self::SharedDomain
        } else {
            Self::OwnDomain
        })
    }

    /// What the precheck says about a failover to another node.
    pub fn warning(self) -> Option<&'static str> {
        match self {
            Self::PerNode => Some(
                "the source is a Galera node with wsrep_gtid_mode=OFF, so its GTIDs hold on no \
                 other node, and the task pauses if another one answers. Give DM the address of \
                 one node, or set wsrep_gtid_mode=ON on all nodes before you start the task",
            ),
            Self::SharedDomain => Some(
                "the source is a Galera node whose gtid_domain_id equals wsrep_gtid_domain_id, so \
                 a statement that only this node logs takes a GTID of the cluster, and a failover \
                 right after it can skip changes. Give each node a gtid_domain_id of its own",
            ),
            Self::OwnDomain => None,
        }
    }
}

impl Node {
    /// Whether a subtask that has read this server may read `found`.
    ///
    /// # Errors
    /// It is another server, and one of the two has its own GTIDs.
    pub fn admit(&self, found: &Self) -> Result<(), OtherNode> {
        let is_same = (&self.uuid, &self.name) == (&found.uuid, &found.name);
        if is_same || !(self.has_own_gtids || found.has_own_gtids) {
            return Ok(());
        }

        Err(OtherNode { expected: self.describe(), found: found.describe() })
    }

    /// The node to which a subtask is bound when it starts on this server, if any.
    ///
    /// `bound` is the result of its last start. `read` has the UUID of the server of each stored
    /// binlog position, or an empty string if that is unknown. A subtask stays bound if its node
    /// gets `wsrep_gtid_mode=ON`, because its position keeps the GTIDs from before.
    ///
    /// # Errors
    /// The positions do not hold on this server.
    pub fn bind(self, bound: Option<Self>, read: &[&str]) -> Result<Option<Self>, OtherNode> {
        if let Some(bound) = bound
            && !read.is_empty()
        {
            return bound.admit(&self).map(|()| Some(bound));
        }
        if !self.has_own_gtids {
            return Ok(None);
        }

        // An earlier release has bound no subtask.
        match read.iter().find(|uuid| !uuid.is_empty() && **uuid != self.uuid) {
            Some(uuid) => Err(OtherNode { expected: (*uuid).to_owned(), found: self.describe() }),
            None => Ok(Some(self)),
        }
    }

    fn describe(&self) -> String {
        format!("{} ({})", self.name, self.uuid)
    }
}

impl Coded for OtherNode {
    fn code(&self) -> Code {
        let workaround = "Point the source's address at the former node only, and run \
                          `resume-task`. If that node is lost, copy the data again with \
                          `start-task --remove-meta`. To survive a failover, set \
                          wsrep_gtid_mode=ON on all nodes before that.";
        Code::new(63740, Class::SyncUnit, Scope::Upstream, Level::High, workaround)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(uuid: &str, name: &str, mode: &str) -> Node {
        Node { uuid: uuid.to_owned(), name: name.to_owned(), has_own_gtids: mode == "OFF" }
    }

    #[test]
    fn only_a_mariadb_with_a_provider_is_a_node() {
        let parse = |values: &[&str]| {
            let pairs = GaleraGtids::VARIABLES.iter().zip(values);
            let pairs = pairs.map(|(name, value)| (name.to_string(), value.to_string()));
            GaleraGtids::parse(&pairs.collect())
        };

        assert_eq!(parse(&["ON", "smm.so", "OFF", "7", "0"]), Some(GaleraGtids::PerNode));
        assert_eq!(parse(&["ON", "smm.so", "ON", "0", "0"]), Some(GaleraGtids::SharedDomain));
        assert_eq!(parse(&["ON", "smm.so", "ON", "7", "0"]), Some(GaleraGtids::OwnDomain));
        assert_eq!(parse(&["OFF", "smm.so", "OFF", "0", "0"]), None);
        assert_eq!(parse(&["ON", "none", "OFF", "0", "0"]), None);
        assert_eq!(parse(&["ON", "smm.so"]), None);
    }

    #[test]
    fn another_server_is_admitted_only_if_neither_has_its_own_gtids() {
        for (first, second) in [("OFF", "OFF"), ("OFF", "ON"), ("ON", "OFF"), ("ON", "ON")] {
            let read = node("a", "db1", first);
            let is_safe = (first, second) == ("ON", "ON");

            assert_eq!(read.admit(&node("a", "db1", second)), Ok(()));
            assert_eq!(read.admit(&node("b", "db1", second)).is_ok(), is_safe);
            assert_eq!(read.admit(&node("a", "db2", second)).is_ok(), is_safe);
        }
    }

    #[test]
    fn a_subtask_is_bound_for_as_long_as_it_has_a_position() {
        let first = node("a", "db1", "OFF");
        let bound = || Some(first.clone());

        assert_eq!(first.clone().bind(None, &[]), Ok(bound()));
        assert_eq!(node("a", "db1", "ON").bind(bound(), &["a"]), Ok(bound()));
        assert!(node("b", "db2", "ON").bind(bound(), &["a"]).is_err());
        assert_eq!(node("b", "db2", "ON").bind(bound(), &[]), Ok(None));
    }

    #[test]
    fn the_positions_of_an_earlier_release_name_the_node() {
        let first = node("a", "db1", "OFF");

        assert_eq!(first.clone().bind(None, &["a", ""]), Ok(Some(first.clone())));
        assert!(first.bind(None, &["a", "b"]).is_err());
        assert_eq!(node("a", "db1", "ON").bind(None, &["b"]), Ok(None));
    }
}
