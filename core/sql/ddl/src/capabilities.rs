//! The DDL syntax, charsets and collations that a server supports. `dm-mysql` asks a server for
//! them, and `dm-translate` replaces what the target lacks.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::Product;
use serde::{Deserialize, Serialize};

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
    /// Any expression may be a default. TiDB supports only a few. See the TiDB manual, "Default
    /// Values".
    ExpressionDefault,
    RenameColumn,
    /// The server stores CHECK constraints. Other servers parse and ignore them. See the MySQL
    /// manual, "CHECK Constraints".
    Check,
    /// A TIMESTAMP may be after January 2038: MariaDB from 11.5 on, on 64-bit machines. See the
    /// test `a_time_after_2038_is_an_error_in_an_older_mariadb_and_fits_a_datetime`.
    LateTimestamp,
    /// TiDB can drop a foreign key, or the key of an AUTO_INCREMENT column, in an ALTER with other
    /// clauses. `tests/cases/servers/translation/together.txt` records this for foreign keys.
    DropWithOtherClauses,
}

/// What one server supports. Charsets and collations have their
/// [standard names](crate::table::standard_name).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capabilities {
    pub product: Product,
    pub features: BTreeSet<Feature>,
    /// Each charset with its default collation.
    pub charsets: BTreeMap<String, String>,
    pub collations: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Encryption::is_absent")]
    pub encryption: Encryption,
}

/// How a server encrypts tables on its disks. TiDB does not show that to an SQL client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encryption {
    /// It is known to have a key. MySQL shows a keyring component only to privileged accounts.
    pub has_key: bool,
    /// MariaDB's `innodb_encrypt_tables` or `aria_encrypt_tables`, or MySQL's
    /// `default_table_encryption`.
    pub is_default: bool,
    /// MySQL's databases whose DEFAULT ENCRYPTION is the opposite of `is_default`.
    pub exceptions: BTreeSet<String>,
}

impl Encryption {
    fn is_absent(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a table of `database` is encrypted unless it has an option about that.
    pub fn is_default_in(&self, database: &str) -> bool {
        self.is_default != self.exceptions.contains(database)
    }
}

/// The task's `collation_compatible`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CollationPolicy {
    /// A collation that the target lacks gets a substitute.
    Loose,
    /// A collation that the target lacks is an error.
    Strict,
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
    /// Empty capabilities, for a server that has not been asked yet.
    pub fn new(product: Product) -> Self {
        Self {
            product,
            features: BTreeSet::new(),
            charsets: BTreeMap::new(),
            collations: BTreeSet::new(),
            encryption: Encryption::default(),
        }
    }
}
