//! The control connection, which commits the moves of tables between streams and loads the stored state that a stream
//! starts from. It has its own progress row, so its writes are fenced like those of an applier.

use std::sync::Arc;

use dm_copy_plan::coverage::Unfinished;
use dm_fence::{Intent, ProgressRow, Resume, StreamId};
use dm_model::error::{Report, Retry};
use dm_mysql::Purpose;
use dm_replication::{source::xa::Xid, table_check::TablesToCheck};
use dm_schema::StoredTableDef;
use dm_store::fence::{Applier, SqlWrite, intent, outcome::OWNERSHIP_ENDED, prepared_xa, stream, table_check};
use dm_subtask::{
    end::EarlyEnd,
    ownership::Ownership,
    target::writer::{WriteRefusal, Writer},
};
use mysql_async::Conn;
use tokio::time::Instant;

use super::table_defs;

/// The state of a stopped stream, as stored in the target.
#[derive(Debug)]
pub(super) struct StoredStream {
    pub(super) resume: Resume,
    pub(super) rows: Vec<ProgressRow>,
    pub(super) table_defs: Vec<StoredTableDef>,
    pub(super) prepared: Vec<(Xid, Vec<u8>)>,
    pub(super) intents: Vec<Intent>,
    pub(super) to_check: TablesToCheck,
    pub(super) unfinished: Unfinished,
}

#[derive(Debug)]
pub(super) struct Control {
    ownership: Arc<Ownership>,
    /// `None` while the control stream has no progress rows.
    writer: Option<Writer>,
    used_at: Instant,
}

impl Control {
    pub(super) fn new(ownership: Arc<Ownership>, row: Option<ProgressRow>) -> Self {
        Self { writer: row.map(|row| ownership.writer(row)), ownership, used_at: Instant::now() }
    }

    pub(super) fn has_row(&self) -> bool {
        self.writer.is_some()
    }

    /// Commits the statements under the fence, if there are any.
    pub(super) async fn write(&mut self, statements: &[SqlWrite]) -> Result<(), EarlyEnd> {
        if statements.is_empty() { Ok(()) } else { self.transact(statements).await }
    }

    async fn transact(&mut self, statements: &[SqlWrite]) -> Result<(), EarlyEnd> {
        Box::pin(self.writer()?.write(statements)).await.map(drop).map_err(WriteRefusal::into_early_end)
    }

    pub(super) fn writer(&mut self) -> Result<&mut Writer, EarlyEnd> {
        self.used_at = Instant::now();
        self.writer.as_mut().ok_or_else(|| without_rows(StreamId::CONTROL))
    }

    /// A connection for queries.
    pub(super) async fn connect(&self) -> Result<Conn, EarlyEnd> {
        Ok(self.ownership.target.connector().for_purpose(Purpose::Check).connect().await?)
    }

    pub(super) async fn load(&mut self, stream: StreamId) -> Result<StoredStream, EarlyEnd> {
        let (mut conn, target) = (self.connect().await?, &self.ownership.target);
        let rows = stream::rows(&mut conn, target, stream).await?;
        let table_defs = table_defs::load(&mut conn, target).await?;
        let intents = intent::read(&mut conn, target).await?;
        let unfinished = table_defs::load_unfinished(&mut conn, target).await?;
        let to_check = table_check::load(&mut conn, target).await?;
        let prepared = if stream == StreamId::MAIN { prepared_xa::load(&mut conn, target).await? } else { Vec::new() };
        let _closed = conn.disconnect().await;
        // An empty fenced transaction proves that no other owner took over before the rows were read.
        self.transact(&[]).await?;
        let mut resume = dm_fence::resume(&rows, stream).ok_or_else(|| without_rows(stream))?;
        if !self.ownership.config.enable_gtid {
            resume.location.gtid = None;
        }
        let prepared = prepared.into_iter().map(|(xid, events)| (Xid::stored(xid), events)).collect();
        Ok(StoredStream { resume, rows, table_defs, prepared, intents, to_check, unfinished })
    }

    pub(super) async fn keep_alive(&mut self) {
        if let Some(writer) = self.writer.as_mut().filter(|_| self.used_at.elapsed() >= Applier::PING_INTERVAL) {
            writer.ping().await;
            self.used_at = Instant::now();
        }
    }

    pub(super) async fn close(self) {
        if let Some(writer) = self.writer {
            writer.close().await;
        }
    }
}

/// The error for a stream without progress rows. It causes a restart, which creates the control stream's rows.
fn without_rows(stream: StreamId) -> EarlyEnd {
    EarlyEnd::TakeOverAgain(Report::new(
        OWNERSHIP_ENDED,
        Retry::Backoff,
        format!("stream {stream} has no progress rows"),
    ))
}
