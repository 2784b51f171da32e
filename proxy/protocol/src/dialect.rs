//! The differences between servers that matter for the state of a session.

/// The kind of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    MySql5,
    MySql,
    MariaDb,
    TiDb,
}

impl Dialect {
    /// Determines the dialect from the version in the server's handshake.
    pub fn of(version: &str) -> Self {
        if version.contains("MariaDB") {
            Self::MariaDb
        } else if version.contains("TiDB") {
            Self::TiDb
        } else if version.starts_with("5.") {
            Self::MySql5
        } else {
            Self::MySql
        }
    }

    /// This server's name for a system variable of MySQL 8.
    pub(crate) fn variable(self, name: &str) -> &str {
        match (self, name) {
            (Self::MySql5 | Self::MariaDb, "transaction_isolation") => "tx_isolation",
            (Self::MySql5 | Self::MariaDb, "transaction_read_only") => "tx_read_only",
            _ => name,
        }
    }
}
