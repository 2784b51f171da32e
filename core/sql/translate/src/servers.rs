//! The two servers between which DDL is translated.

use dm_ddl::{Capabilities, Feature};
use dm_model::Product;

/// The source and the target of a subtask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Servers {
    pub source: Capabilities,
    pub target: Capabilities,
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
