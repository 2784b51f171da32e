//! The features, charsets and collations that a server supports, as far as they matter for DDL translation. `dm-mysql`
//! probes the server for them; this crate does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use dm_model::Flavor;
use serde::{Deserialize, Serialize};

/// The kind of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Product {
    MySql,
    MariaDb,
    TiDb,
}

/// Something that only some servers or versions have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Feature {
    Uuid,
    Inet4,
    Inet6,
    Vector,
    Geometry,
    Srid,
    InvisibleColumn,
    InvisibleKey,
    /// MariaDB's word for an invisible key.
    IgnoredKey,
    ExpressionKey,
    /// Any expression may be a default. TiDB supports only a few.
    ExpressionDefault,
    RenameColumn,
    /// The server stores CHECK constraints. Other servers parse and ignore them.
    Check,
    /// A TIMESTAMP may be after January 2038: MariaDB from 11.5 on, on 64-bit machines.
    LateTimestamp,
    /// TiDB can drop a foreign key, or the key of an AUTO_INCREMENT column, in an ALTER with other clauses.
    DropWithOtherClauses,
}

/// What one server supports. Charsets and collations have their [standard names](dm_ddl::table::standard_name).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capabilities {
    pub product: Product,
    pub features: BTreeSet<Feature>,
    /// Each charset with its default collation.
    pub charsets: BTreeMap<String, String>,
    pub collations: BTreeSet<String>,
}

/// The source and the target of a subtask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Servers {
    pub source: Capabilities,
    pub target: Capabilities,
}

impl Feature {
    /// A server has the feature if it can parse an ALTER TABLE with this clause.
    pub const PROBES: [(Self, &str); 13] = [
        (Self::Uuid, "add a uuid"),
        (Self::Inet4, "add a inet4"),
        (Self::Inet6, "add a inet6"),
        (Self::Vector, "add a vector(3)"),
        (Self::Geometry, "add a point"),
        (Self::Srid, "add a point srid 0"),
        (Self::InvisibleColumn, "add a int invisible"),
        (Self::InvisibleKey, "add key (a) invisible"),
        (Self::IgnoredKey, "add key (a) ignored"),
        (Self::ExpressionKey, "add key ((a + 1))"),
        (Self::ExpressionDefault, "add a int default (1 + 1)"),
        (Self::RenameColumn, "rename column a to b"),
        (Self::Check, "drop constraint a"),
    ];
}

impl Capabilities {
    /// Empty capabilities, for a server that has not been probed yet.
    pub fn new(product: Product) -> Self {
        Self { product, features: BTreeSet::new(), charsets: BTreeMap::new(), collations: BTreeSet::new() }
    }
}

impl Servers {
    pub(crate) fn is_to_tidb(&self) -> bool {
        self.target.product == Product::TiDb
    }

    pub(crate) fn is_to_mariadb(&self) -> bool {
        self.target.product == Product::MariaDb
    }

    /// Whether the source is MariaDB and the target is not.
    pub(crate) fn leaves_mariadb(&self) -> bool {
        self.source.product == Product::MariaDb && !self.is_to_mariadb()
    }

    pub fn target_lacks(&self, feature: Feature) -> bool {
        !self.target.features.contains(&feature)
    }
}

impl Product {
    /// From `VERSION()` and `@@version_comment`. TiDB's setting `server-version` changes only the first.
    pub fn of(version: &str, comment: &str) -> Self {
        if comment.starts_with("TiDB") || version.to_ascii_lowercase().contains("tidb") {
            return Self::TiDb;
        }
        match Flavor::of_version(version) {
            Flavor::MySql => Self::MySql,
            Flavor::MariaDb => Self::MariaDb,
        }
    }

    pub fn flavor(self) -> Flavor {
        match self {
            Self::MariaDb => Flavor::MariaDb,
            Self::MySql | Self::TiDb => Flavor::MySql,
        }
    }
}

impl fmt::Display for Product {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::MySql => "MySQL",
            Self::MariaDb => "MariaDB",
            Self::TiDb => "TiDB",
        })
    }
}
