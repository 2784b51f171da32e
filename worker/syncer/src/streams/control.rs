//! The connection through which the coordinator of a subtask's streams writes to the target.
//!
//! Besides the rows that appliers write, the target stores decisions: that a table is suspended,
//! which stream applies it, that a stream is closed. A former owner must not be able to commit
//! those either, so they need the fence, and the fence needs a progress row. The appliers' rows are
//! busy, and come and go with their streams. So the coordinator has a row of its own in the control
//! stream, which reads no binlog and exists only for that purpose.
//!
//! Most subtasks never detach a table, so the control stream's rows are created on demand. Until
//! then, this connection can read but not write.

use std::sync::Arc;

use dm_copy_plan::coverage::Unfinished;
use dm_fence::{Intent, ProgressRow, Resume, StreamId};
use dm_model::error::{Report, Retry};
use dm_mysql::Purpose;
use dm_replication::{source::xa::Xid, table_check::TablesToCheck};
use dm_schema::StoredTableDef;
use dm_store::fence::{
    Applier, SqlWrite, intent, outcome::OWNERSHIP_ENDED, prepared_xa, stream, table_check,
};
use dm_subtask::{
    end::EarlyEnd,
    ownership::Ownership,
    target::writer::{WriteRefusal, Writer},
};
use mysql_async::Conn;
use tokio::time::Instant;

use crate::table_defs;

/// What a stream starts from. It is read from the target, because a stream that was stopped may
/// have committed transactions that it never reported.
#[derive(Debug)]
pub(super) struct StoredStream {
    /// Where the stream starts to read, and which transactions after that are committed already.
    pub(super) resume: Resume,
    /// The stream's progress rows, one for each applier.
    pub(super) rows: Vec<ProgressRow>,
    pub(super) table_defs: Vec<StoredTableDef>,
    /// Prepared XA transactions with their events. Only the main stream gets them.
    pub(super) prepared: Vec<(Xid, Vec<u8>)>,
    /// The DDL statements that were begun. The stream completes them instead of sending them again.
    pub(super) intents: Vec<Intent>,
    /// Tables to compare with the source, because an ALTER may have given their rows other values
    /// in the target.
    pub(super) to_check: TablesToCheck,
    /// The tables whose copy is incomplete, with the key ranges that the target has.
    pub(super) unfinished: Unfinished,
}

/// The coordinator's fenced connection to the target.
#[derive(Debug)]
pub(super) struct ControlConnection {
    ownership: Arc<Ownership>,
    /// `None` while the control stream has no progress rows.
    writer: Option<Writer>,
    /// When `writer` was last used or pinged.
    used_at: Instant,
}

impl ControlConnection {
    /// `row` is the control stream's first progress row, if that exists. Nobody else may write
    /// through it.
    pub(super) fn new(ownership: Arc<Ownership>, row: Option<ProgressRow>) -> Self {
        let writer = row.map(|row| ownership.writer(row));
        Self { ownership, writer, used_at: Instant::now() }
    }

    /// Whether there is a progress row to fence writes with.
    pub(super) fn can_write(&self) -> bool {
        self.writer.is_some()
    }

    /// Commits the statements in one fenced transaction. An empty list succeeds even without a
    /// progress row.
    ///
    /// # Errors
    /// Another worker has taken over, the target refuses a statement or stays unreachable, or there
    /// is no progress row.
    pub(super) async fn write(&mut self, statements: &[SqlWrite]) -> Result<(), EarlyEnd> {
        if statements.is_empty() {
            return Ok(());
        }
        self.commit(statements).await
    }

    /// The fenced connection itself, for a caller that can continue after the target has refused a
    /// statement.
    pub(super) fn writer(&mut self) -> Result<&mut Writer, EarlyEnd> {
        self.used_at = Instant::now();
        self.writer.as_mut().ok_or_else(|| missing_rows(StreamId::CONTROL))
    }

    /// Opens a separate connection to the target. It is not fenced, so it is only for queries.
    pub(super) async fn connect_reader(&self) -> Result<Conn, EarlyEnd> {
        Ok(self.ownership.target.connector().for_purpose(Purpose::Check).connect().await?)
    }

    /// Reads the state from which `stream` starts. The stream must not be running.
    ///
    /// # Errors
    /// As for [`write`](Self::write), or `stream` has no progress rows.
    pub(super) async fn load_stream(&mut self, stream: StreamId) -> Result<StoredStream, EarlyEnd> {
        let mut conn = self.connect_reader().await?;
        let target = &self.ownership.target;
        let rows = stream::rows(&mut conn, target, stream).await?;
        let table_defs = table_defs::load(&mut conn, target).await?;
        let intents = intent::read(&mut conn, target).await?;
        let unfinished = table_defs::load_unfinished(&mut conn, target).await?;
        let to_check = table_check::load(&mut conn, target).await?;

        let prepared = if stream == StreamId::MAIN {
            prepared_xa::load(&mut conn, target).await?
        } else {
            Vec::new()
        };
        let _closed = conn.disconnect().await;

        // These reads were not fenced. If another worker had taken over, they would have returned
        // its progress rows, and a stream must never start from those. A takeover claims all rows
        // in one transaction, so a fenced commit after the reads proves that none came before them.
        self.commit(&[]).await?;

        let mut resume = dm_fence::resume(&rows, stream).ok_or_else(|| missing_rows(stream))?;

        // The rows may have GTIDs from an earlier run with `enable-gtid`.
        if !self.ownership.config.enable_gtid {
            resume.location.gtid = None;
        }

        let prepared =
            prepared.into_iter().map(|(xid, events)| (Xid::stored(xid), events)).collect();

        Ok(StoredStream { resume, rows, table_defs, prepared, intents, to_check, unfinished })
    }

    /// Pings the target if the connection has been idle for a while. The caller must call this
    /// regularly.
    ///
    /// Fenced connections have a short idle timeout, so that the target frees the locks of a frozen
    /// owner. This one may have nothing to write for hours.
    pub(super) async fn keep_alive(&mut self) {
        if let Some(writer) = &mut self.writer
            && self.used_at.elapsed() >= Applier::PING_INTERVAL
        {
            writer.ping().await;
            self.used_at = Instant::now();
        }
    }

    /// Closes the connection and removes its registration, so that the next owner has nothing to
    /// kill.
    pub(super) async fn close(self) {
        if let Some(writer) = self.writer {
            writer.close().await;
        }
    }

    /// Commits one fenced transaction, even if it has no statements.
    pub(super) async fn commit(&mut self, statements: &[SqlWrite]) -> Result<(), EarlyEnd> {
        let written = Box::pin(self.writer()?.write(statements)).await;
        written.map(drop).map_err(WriteRefusal::into_early_end)
    }
}

/// The error for a stream without progress rows. It repeats the takeover and the start, which
/// create those that the subtask needs.
fn missing_rows(stream: StreamId) -> EarlyEnd {
    let message = format!("stream {stream} has no progress rows");
    EarlyEnd::TakeOverAgain(Report::new(OWNERSHIP_ENDED, Retry::Backoff, message))
}
