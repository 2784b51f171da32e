//! Reads the target's binlog from where validation has stopped, for the rows that somebody else has
//! added to a merged table since (internals/validation.md, "The sweep").
//!
//! A row that a DELETE has found is committed, so its INSERT is logged before the position that the
//! server reports afterwards. A failure only makes the result unknown, and the sweep then saves the
//! rows that it deletes.

use std::collections::BTreeSet;

use dm_merge::sweep::OtherRows;
use dm_model::{BinlogPosition, TableName, error::Chain};
use dm_store::fence::departure::provenance::Watch;
use dm_validation::record::TargetPosition;
use tracing::debug;

use crate::{
    binlog::{Binlog, Ddl},
    error::{Error, Result},
    servers::Connection,
    subtask::Subtask,
    target_watch::Attribution,
};

/// One span for each position from which the traversals of an iteration need the binlog.
#[derive(Default)]
pub(super) struct TargetWindow {
    spans: Vec<Span>,
}

struct Span {
    from: TargetPosition,
    /// The changes of other writers before `read`.
    foreign: BTreeSet<Ddl>,
    read: BinlogPosition,
    stream: Option<(Binlog, Attribution)>,
    has_failed: bool,
    is_used: bool,
}

impl TargetWindow {
    /// Reads up to the present end of the binlog. `target` is `None` afterwards if it has failed.
    pub(super) async fn look(
        &mut self,
        subtask: &Subtask,
        target: &mut Option<Connection>,
        watch: &Watch,
        table: &TableName,
    ) -> OtherRows {
        let at = self.spans.iter().position(|span| span.from == watch.from).unwrap_or_else(|| {
            self.spans.push(Span::new(watch.from.clone()));
            self.spans.len() - 1
        });
        let span = &mut self.spans[at];
        span.is_used = true;

        if !span.has_failed
            && let Err(error) = Box::pin(span.read(subtask, target)).await
        {
            debug!(error = %Chain(&error), "the sweep cannot read the target's binlog");
            (span.has_failed, span.stream) = (true, None);
        }

        if span.foreign.iter().any(|change| change.may_add_rows() && change.may_change(table)) {
            OtherRows::Added
        } else if watch.is_complete && !span.has_failed {
            OtherRows::None
        } else {
            OtherRows::Unknown
        }
    }

    /// Ends an iteration. The position of a stopped validator stays the same, and the next
    /// iteration must not read its backlog again.
    pub(super) fn disconnect(&mut self) {
        self.spans.retain(|span| span.is_used);
        for span in &mut self.spans {
            (span.stream, span.has_failed, span.is_used) = (None, false, false);
        }
    }
}

impl Span {
    fn new(from: TargetPosition) -> Self {
        let read = from.position.clone();
        Self {
            from,
            foreign: BTreeSet::new(),
            read,
            stream: None,
            has_failed: false,
            is_used: true,
        }
    }

    async fn read(&mut self, subtask: &Subtask, target: &mut Option<Connection>) -> Result<()> {
        let mut conn = match target.take() {
            Some(conn) => conn,
            None => Box::pin(Connection::to_target(subtask)).await?,
        };
        let end = conn.binlog_position().await?;
        let facts = target.insert(conn).facts();
        if facts.server_uuid != self.from.server_uuid || !end.has_reached(&self.read) {
            return Err(Error::BinlogLost);
        }

        while self.read != end {
            let (binlog, attribution) = match &mut self.stream {
                Some(stream) => stream,
                None => {
                    let binlog = Binlog::of_target(subtask, facts, self.read.clone()).await?;
                    self.stream.insert((binlog, Attribution::default()))
                }
            };

            attribution.read(binlog, &end).await?;
            self.foreign.append(&mut attribution.foreign);
            self.read.clone_from(binlog.boundary());
        }

        Ok(())
    }
}
