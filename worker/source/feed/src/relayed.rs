//! A binlog stream from the source or from its relay log.

use dm_model::error::{Report, Retry};
use dm_mysql::replica::Events;
use dm_relay::{Error, Reader};

use crate::log_error::{failed, of_library};

pub(super) enum Stream {
    Direct(Events),
    Relayed { reader: Box<Reader>, by_gtid: bool },
}

impl Stream {
    /// Not cancel safe.
    pub(super) async fn next(&mut self) -> Result<Vec<u8>, Report> {
        let ended = |message| failed(message, String::new(), Retry::Backoff);
        match self {
            Self::Direct(events) => {
                let next = events.next().await.map_err(|error| of_library(&error))?;
                next.ok_or_else(|| ended("the source ended its binlog stream"))
            }
            Self::Relayed { reader, by_gtid } => match reader.next().await {
                Ok(next) => next.ok_or_else(|| ended("the relay log continues with another server")),
                // The missing files may have had no transactions. The next request by GTID determines that.
                Err(error @ Error::Missing { .. }) if *by_gtid => Err(Report::of(&error, Retry::Backoff)),
                Err(error) => Err(error.to_report()),
            },
        }
    }

    pub(super) fn try_next(&mut self) -> Option<Vec<u8>> {
        match self {
            Self::Direct(events) => events.try_next(),
            Self::Relayed { reader, .. } => reader.try_next(),
        }
    }

    pub(super) fn is_relayed(&self) -> bool {
        matches!(self, Self::Relayed { reader, .. } if reader.is_local())
    }
}
