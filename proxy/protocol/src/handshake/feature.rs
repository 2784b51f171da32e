//! Capabilities that a session can keep after a move only if both servers have them.
//!
//! A capability can change results: without extended metadata, a driver gets MariaDB's JSON columns
//! as strings. So the proxy cannot offer a small fixed set, which would change results even between
//! two equal servers. It withholds only what one of the two servers lacks.
//!
//! Extended metadata and progress reports are offered all the same, because the protocol allows
//! them to be empty after a move. Session tracking cannot simply stop, because a driver would then
//! trust an outdated database or charset. Bulk execution is not emulated, because that would need a
//! savepoint and a round trip for each row. `tests/cases/proxy_sessions/state/capabilities.rs`
//! moves sessions with such capabilities.
//!
//! `active` is the server that the clients use now.

use std::fmt;

use crate::Dialect;
use crate::handshake::{CapabilityFlags as Flags, ExtendedFlags, Greeting, HandshakeResponse};

/// A capability that some supported servers lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    ExtendedMetadata,
    BulkExecution,
    BulkUnitResults,
    QueryAttributes,
    SessionTracking,
}

impl Feature {
    const ALL: [Self; 5] = [
        Self::ExtendedMetadata,
        Self::BulkExecution,
        Self::BulkUnitResults,
        Self::QueryAttributes,
        Self::SessionTracking,
    ];

    /// What `active` offers, but a session could not keep on `other`.
    pub fn lost(active: &Greeting, other: &Greeting) -> Vec<Self> {
        Self::missing(active.capabilities, active.extended, other).collect()
    }

    /// What `active` offers, and a session keeps on `other` only in form: the proxy fills it in as
    /// empty.
    pub fn emptied(active: &Greeting, other: &Greeting) -> Option<Self> {
        let is_offered = active.extended.contains(ExtendedFlags::MARIADB_CLIENT_EXTENDED_METADATA);
        (is_offered && Dialect::of(&other.version) != Dialect::MariaDb)
            .then_some(Self::ExtendedMetadata)
    }

    /// The first feature that `session` has negotiated, and could not keep on `other`.
    pub fn obstacle(session: &HandshakeResponse, other: &Greeting) -> Option<Self> {
        Self::missing(session.capabilities, session.extended, other).next()
    }

    /// Removes the feature from what a client is offered.
    pub fn withhold(self, offer: &mut Greeting) {
        let (flag, extended) = self.flags();
        offer.capabilities.remove(flag);
        offer.extended.remove(extended);
    }

    /// What a client notices without the feature.
    pub fn consequence(self) -> &'static str {
        match self {
            Self::ExtendedMetadata => {
                "drivers such as mysql2 return MariaDB's JSON columns as strings, not as objects"
            }
            Self::BulkExecution => {
                "drivers send batches row by row, and Connector/C cannot bind arrays"
            }
            Self::BulkUnitResults => "a batch reports its total, and not the result of each row",
            Self::QueryAttributes => {
                "drivers send no attributes, so mysql_query_attribute_string() returns NULL"
            }
            Self::SessionTracking => {
                "drivers are not told when a statement changes the database or a variable"
            }
        }
    }

    fn missing(
        flags: Flags,
        extended: ExtendedFlags,
        other: &Greeting,
    ) -> impl Iterator<Item = Self> {
        let flags = flags - other.capabilities;
        let mut extended = extended - other.extended;

        // The proxy adds it to the column definitions of the other products.
        if Dialect::of(&other.version) != Dialect::MariaDb {
            extended.remove(ExtendedFlags::MARIADB_CLIENT_EXTENDED_METADATA);
        }

        Self::ALL.into_iter().filter(move |feature| {
            let (own_flag, own_extended) = feature.flags();
            flags.intersects(own_flag) || extended.intersects(own_extended)
        })
    }

    fn flags(self) -> (Flags, ExtendedFlags) {
        match self {
            Self::ExtendedMetadata => {
                (Flags::empty(), ExtendedFlags::MARIADB_CLIENT_EXTENDED_METADATA)
            }
            Self::BulkExecution => {
                (Flags::empty(), ExtendedFlags::MARIADB_CLIENT_STMT_BULK_OPERATIONS)
            }
            Self::BulkUnitResults => {
                (Flags::empty(), ExtendedFlags::MARIADB_CLIENT_BULK_UNIT_RESULTS)
            }
            Self::QueryAttributes => (Flags::CLIENT_QUERY_ATTRIBUTES, ExtendedFlags::empty()),
            Self::SessionTracking => (Flags::CLIENT_SESSION_TRACK, ExtendedFlags::empty()),
        }
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::ExtendedMetadata => "extended metadata",
            Self::BulkExecution => "bulk execution",
            Self::BulkUnitResults => "unit results of bulk execution",
            Self::QueryAttributes => "query attributes",
            Self::SessionTracking => "session tracking",
        })
    }
}
