//! Where the validator's binlog events come from: the relay log if it has the position, and otherwise the source.

use std::{
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use dm_config::SubtaskConfig;
use dm_model::{BinlogPosition, Flavor, error::Retry};
use dm_mysql::{
    Connector, Purpose, ServerFacts,
    replica::{DumpStart, Events},
};

use crate::{
    error::{Error, Result},
    subtask::{OWN, Subtask},
};

/// The source also notices a closed stream only when it sends a heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(1);
const SILENCE_LIMIT: Duration = Duration::from_secs(30);

pub(super) enum Connection {
    Source(Events),
    Relay(Box<dm_relay::Reader>),
}

impl Connection {
    pub(super) async fn open(
        subtask: &Subtask,
        source_idx: usize,
        facts: &ServerFacts,
        from: &BinlogPosition,
    ) -> Result<Self> {
        if source_idx == OWN
            && let Ok(Some(reader)) = subtask.relay.open_at(&facts.server_uuid, from).await
        {
            return Ok(Self::Relay(Box::new(reader)));
        }
        dump(subtask.source(source_idx), facts, from).await.map(Self::Source)
    }

    pub(super) async fn receive(&mut self) -> Result<Vec<u8>> {
        let raw = match self {
            Self::Source(events) => {
                match events.next().await.map_err(|source| dm_mysql::Error::Query { doing: "read the binlog", source })
                {
                    Err(refusal) if refusal.number().is_some() => return Err(Error::of_server("source", refusal)),
                    next => next.ok(),
                }
            }
            Self::Relay(reader) => match reader.next().await {
                Err(error) if error.retry() == Retry::Never => return Err(Error::BinlogLost),
                next => next.ok(),
            },
        };
        raw.flatten().ok_or(Error::StreamClosed)
    }
}

async fn dump(config: &SubtaskConfig, facts: &ServerFacts, from: &BinlogPosition) -> Result<Events> {
    let failed = |source| Error::of_server("source", dm_mysql::Error::Query { doing: "open the binlog", source });
    let connector = Connector::new(&config.from, Purpose::Replication);
    let mut replica =
        Box::pin(connector.replica(SILENCE_LIMIT)).await.map_err(|error| Error::of_server("source", error))?;
    if replica.ask("SELECT @@server_id").await.map_err(failed)? != Some(facts.server_id.to_string()) {
        return Err(Error::Failover);
    }
    let heartbeat = format!("SET @master_heartbeat_period = {0}, @source_heartbeat_period = {0}", HEARTBEAT.as_nanos());
    replica.execute(&heartbeat).await.map_err(failed)?;
    if facts.flavor == Flavor::MariaDb {
        replica.prepare_mariadb(None).await.map_err(failed)?;
    }
    // A source closes the older of two streams with the same ID. This range is above the IDs of replication.
    let server_id = u32::MAX - (RandomState::new().hash_one(0) % (1 << 25)) as u32;
    let start = DumpStart::Position { file: from.file.clone(), offset: from.offset };
    replica.dump(server_id, &start).await.map_err(failed)
}
