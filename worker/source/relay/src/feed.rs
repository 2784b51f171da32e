//! Fetches the events at a position of one server's binlog from wherever they are: the writer's
//! memory, the store, or the source. It returns to the relay log as soon as that has the position
//! again.
//!
//! The writer copies the source's binlog into the relay store. Each `Reader` owns one `Feed`.

use std::sync::Arc;

use bytes::Bytes;
use dm_binlog::Decoder;
use dm_config::db::DbConfig;
use dm_model::{BinlogPosition, error::Chain};
use tokio::{sync::watch, time::timeout};
use tracing::{info, warn};

use crate::{
    continuity,
    error::{Error, Result},
    state::{STALL, Shared, State},
    store::Store,
    upstream::{BinlogDump, OTHER_SERVER, Upstream},
};

#[derive(Debug)]
pub(crate) struct Feed {
    shared: Arc<Shared>,
    state: watch::Receiver<State>,
    db: DbConfig,
    pub(crate) server: String,
    /// The connection to the source, while the relay log cannot serve the position.
    pub(crate) source_fallback: Option<BinlogDump>,
    /// A file that the store cannot return, and why.
    unreadable: Option<(String, Error)>,
    /// The newest subdirectory so far. After another one has begun, the consumer must check the
    /// source again.
    subdir: Option<String>,
}

/// Where the events at a position come from.
enum Plan {
    Memory(Bytes),
    Stored {
        store: Store,
        path: String,
        end: u64,
    },
    /// The writer is about to receive the position. The value counts the source's heartbeats so
    /// far.
    Wait(u64),
    Source,
}

impl Feed {
    pub(crate) fn new(shared: &Arc<Shared>, db: DbConfig, server: &str) -> Self {
        let state = shared.state.subscribe();
        let subdir = state.borrow().catalog.subdirs.last().map(|last| last.name.clone());

        Self {
            shared: Arc::clone(shared),
            state,
            db,
            server: server.to_owned(),
            source_fallback: None,
            unreadable: None,
            subdir,
        }
    }

    /// Complete, verified events of one file, or `None` while the source has no more. `at` must
    /// follow the previous result, unless `source_fallback` was cleared. Not cancel safe.
    pub(crate) async fn fetch(
        &mut self,
        at: &BinlogPosition,
        decoder: &Decoder,
    ) -> Result<Option<Bytes>> {
        self.unreadable.take_if(|(file, _)| *file != at.file);
        let mut first_heartbeat = None;
        loop {
            let plan = self.plan(at)?;
            self.source_fallback.take_if(|_| !matches!(plan, Plan::Source));

            match plan {
                Plan::Memory(bytes) => return Ok(Some(bytes)),
                Plan::Stored { store, path, end } => {
                    match Box::pin(store.read(&path, at.offset, end, decoder)).await {
                        Ok(bytes) => return Ok(Some(bytes)),
                        Err(error) => {
                            warn!(error = %Chain(&error), "cannot read the relay log");
                            self.shared
                                .counters
                                .corruptions
                                .inc_by(matches!(error, Error::Damaged { .. }).into());
                            self.unreadable = Some((at.file.clone(), error));
                        }
                    }
                }

                // A heartbeat during the wait shows that the source has no more events.
                Plan::Wait(n) if n != *first_heartbeat.get_or_insert(n) => return Ok(None),
                Plan::Wait(_) => drop(timeout(STALL, self.state.changed()).await),
                Plan::Source => return Box::pin(self.fetch_from_source(at)).await,
            }
        }
    }

    fn plan(&mut self, at: &BinlogPosition) -> Result<Plan> {
        let state = self.state.borrow_and_update();
        if state.catalog.subdirs.last().is_some_and(|last| Some(&last.name) != self.subdir.as_ref())
        {
            if self.subdir.as_deref().is_some_and(|name| state.catalog.precedes_reset(name)) {
                return Err(Error::Reset);
            }
            return Err(Error::Interrupted("the relay log continues in a new subdirectory"));
        }

        if let Some(bytes) = state.in_tail(&self.server, at) {
            return Ok(Plan::Memory(bytes));
        }

        if let (Some(store), Some((subdir, file))) =
            (&state.store, state.catalog.find(&self.server, &at.file))
            // A closed file ends with a rotate event, so a reader at its end has found a
            // truncation. It then goes to the store too, whose read reports the damage.
            && (at.offset < file.end || subdir.end.position.file != at.file)
        {
            let stored = || Plan::Stored {
                store: store.clone(),
                path: subdir.path(&at.file),
                end: file.end,
            };
            return Ok(if self.unreadable.is_some() { Plan::Source } else { stored() });
        }

        Ok(if state.expects(&self.server, at) {
            Plan::Wait(state.n_heartbeats)
        } else {
            Plan::Source
        })
    }

    async fn fetch_from_source(&mut self, at: &BinlogPosition) -> Result<Option<Bytes>> {
        let pull = match &mut self.source_fallback {
            Some(pull) => pull,
            None => {
                let upstream = Upstream::inspect(&self.db).await?;
                if upstream.facts.server_uuid != self.server {
                    return Err(self.explain(OTHER_SERVER));
                }

                // A failing store must not keep the reader from the source.
                let check = timeout(STALL, Box::pin(continuity::is_reset(&self.shared, &self.db)));
                let is_reset = matches!(check.await, Ok(Ok(true)));

                // The writer may have begun the next subdirectory meanwhile.
                if is_reset
                    || self
                        .subdir
                        .as_deref()
                        .is_some_and(|name| self.state.borrow().catalog.precedes_reset(name))
                {
                    return Err(Error::Reset);
                }

                info!(position = %at, "reading from the source instead of the relay log");
                self.source_fallback.insert(upstream.pull(at).await?)
            }
        };

        match pull.next().await {
            Ok(chunk) => Ok(chunk.map(|chunk| chunk.bytes)),
            Err(error @ Error::Missing { .. }) => Err(self.explain(error)),
            Err(error) => Err(error),
        }
    }

    /// If the source cannot replace an unreadable file, the operator needs to know about that file.
    fn explain(&mut self, error: Error) -> Error {
        self.unreadable.take().map_or(error, |(_, cause)| cause)
    }
}
