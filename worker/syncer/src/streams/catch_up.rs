//! Runs catch-up streams until their tables can return to the main stream.
//!
//! A catch-up stream works in laps: each reads as far as the main stream had read when the lap
//! began. After a short lap the main stream stops reading, and the catch-up stream advances to the
//! same position.
//!
//! Both streams then *meet*, and the tables return. The hold is the time for which the main stream
//! waits for that. `core` is the coordinator.

use std::time::Duration;

use dm_fence::{ReadPoint, SequenceNumber, StreamId};
use dm_replication::engine::{Input, ReaderPause, StreamRole};
use dm_runtime::clock;
use dm_store::fence::{SqlWrite, prepared_xa, stream, table_stream};
use dm_subtask::{config::n_appliers, end::EarlyEnd};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};
use tracing::info;

use super::Streams;

/// How long the main stream waits for a catch-up stream. It grows with every lap, so that tables
/// also return where the target is far away or busy.
const FIRST_HOLD: Duration = Duration::from_millis(200);
const HOLD_PER_LAP: Duration = Duration::from_millis(20);
const LONGEST_HOLD: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Lap {
    /// Counts the laps after which the streams could have met. The hold grows with it.
    number: u32,
    since: Instant,
    /// The last transaction before one that the target has refused. The lap ends there, so that
    /// everything up to it commits first: another shard may be waiting for a DELETE in that range.
    prefix: Option<SequenceNumber>,
    /// Resolves when the reader has paused at the end of the lap.
    held: oneshot::Receiver<ReaderPause>,
}

impl Streams {
    /// Starts, advances or stops one catch-up stream, depending on the tables assigned to it.
    pub(super) async fn steer(&mut self, stream: StreamId) -> Result<(), EarlyEnd> {
        let has_tables = self.core.tables_of(stream).next().is_some();
        match (self.running.get(stream).is_some(), has_tables) {
            (true, true) => self.next_lap(stream).await?,
            (true, false) => self.end(stream).await,
            // The tables are already assigned to this stream, which was stopped, for example by a
            // restart.
            (false, true) => {
                self.open_catch_up(StreamRole { stream, ..StreamRole::default() }, None).await?
            }
            // The stream is free: assign it suspended tables that can resume. With `combines` it
            // applies their backlog as one batch, so that a duplicate-key INSERT and the later
            // DELETE of its row cancel out.
            (false, false) => {
                let Some(catch_up) = self.core.catch_up_planner().catch_up(stream, clock::wall())
                else {
                    return Ok(());
                };

                info!(
                    %stream,
                    n_tables = catch_up.rows.len(),
                    location = %catch_up.start.location,
                    "tables catch up"
                );

                let reset = self.reset(stream, &catch_up.start).await?;
                self.commit(catch_up.rows, reset).await?;
                self.open_catch_up(
                    StreamRole { stream, combines: catch_up.combines, ..StreamRole::default() },
                    catch_up.prefix,
                )
                .await?;
            }
        }

        Ok(())
    }

    /// The statements that reset a stream to `start`. They cover every progress row that the stream
    /// has ever had.
    pub(super) async fn reset(
        &mut self,
        stream: StreamId,
        start: &ReadPoint,
    ) -> Result<Vec<SqlWrite>, EarlyEnd> {
        let mut conn = self.control.connect_reader().await?;
        let target = &self.ownership.target;
        let n_rows =
            stream::rows(&mut conn, target, stream).await?.last().map_or(0, |row| row.applier + 1);
        let _closed = conn.disconnect().await;

        Ok(stream::reset(
            target,
            stream,
            n_rows.max(n_appliers(&self.ownership.config)),
            self.config.slicing,
            start,
        ))
    }

    async fn open_catch_up(
        &mut self,
        role: StreamRole,
        prefix: Option<SequenceNumber>,
    ) -> Result<(), EarlyEnd> {
        let stream = role.stream;
        let stored = self.control.load_stream(role.stream).await?;
        self.open(role, stored);
        self.begin_lap_within(stream, 0, prefix);
        Ok(())
    }

    pub(super) fn begin_lap(&mut self, stream: StreamId, number: u32) {
        let prefix = self.laps.get(&stream).and_then(|lap| lap.prefix);
        self.begin_lap_within(stream, number, prefix);
    }

    fn begin_lap_within(&mut self, stream: StreamId, number: u32, prefix: Option<SequenceNumber>) {
        if let Some((main, handle)) = self.running.main().zip(self.running.get(stream)) {
            // If the main stream has passed the snapshot position of this stream's round, the
            // stream stops there by itself. It gets no limit, because that position may follow
            // events without a sequence number, such as a rotation.
            let stops_earlier = self
                .rounds
                .stop_at(stream)
                .is_some_and(|it| main.status.read.has_reached(&it.location));
            let limit = if stops_earlier { SequenceNumber(u64::MAX) } else { main.last_read() };
            let limit = prefix.map_or(limit, |last| last.min(limit));
            self.laps.insert(
                stream,
                Lap { number, prefix, since: Instant::now(), held: handle.read_until(limit) },
            );
        }
    }

    /// A table with an unfinished copy returns only during the task's full copy. Otherwise its
    /// rounds would stop all tables of the main stream.
    fn may_return(&self, stream: StreamId) -> bool {
        self.rounds.is_first_copy()
            || !self.core.tables_of(stream).any(|row| self.rounds.is_unfinished(&row.table))
    }

    /// Once a lap has finished, tries to return the tables if it was short, and otherwise starts
    /// the next lap.
    async fn next_lap(&mut self, stream: StreamId) -> Result<(), EarlyEnd> {
        let Some(lap) = self.laps.get_mut(&stream) else { return Ok(()) };
        let Ok(held) = lap.held.try_recv() else { return Ok(()) };
        let was_prefix = lap.prefix.take_if(|last| *last <= held.point.number).is_some();
        let number = lap.number;
        let hold = (FIRST_HOLD + HOLD_PER_LAP * lap.number).min(LONGEST_HOLD);
        let is_near = !was_prefix && lap.since.elapsed() <= hold;
        let Some(main) = self.running.main() else { return Ok(()) };

        // The stream has stopped at a DDL that the main stream must pass first, so send it the main
        // stream's progress.
        if held.waits_for_main
            && let Some(handle) = self.running.get(stream)
        {
            // Sharded tasks with foreign keys also need to know which other tables lag, and how
            // far.
            if let Some(behind) = self.core.behind(&main.status) {
                handle.feed(behind);
            }
            handle.feed(self.core.main_watermark(main.status.reached.clone()));
        }

        // After a restart the main stream may be behind.
        let can_meet = main.last_read() >= held.point.number
            && !held.waits_for_main
            && self.may_return(stream);
        if is_near && can_meet {
            self.meet(stream, hold).await?;
            // Let the main stream read again.
            self.running.feed_main(Input::ReadUntil(None));
        }

        if self.core.tables_of(stream).next().is_some() {
            self.begin_lap(stream, number.saturating_add(u32::from(can_meet)));
        }

        Ok(())
    }

    /// Pauses both streams at the same position and returns the tables to the main stream. The main
    /// stream stays paused, whether that succeeds or not.
    async fn meet(&mut self, stream: StreamId, hold: Duration) -> Result<(), EarlyEnd> {
        let running = &self.running;
        let meeting = async {
            // A limit of 0 pauses the main stream at its next transaction boundary.
            let main = running.main()?.read_until(SequenceNumber(0)).await.ok()?;
            let catch_up = running.get(stream)?.read_until(main.point.number).await.ok()?;
            Some((main, catch_up))
        };
        let Ok(Some((main, catch_up))) = timeout(hold, meeting).await else { return Ok(()) };

        // The stream may have suspended tables in the meantime.
        self.note_all();

        // `None` unless both readers are at the same position and nothing after it is committed.
        if let Some(rows) = self.core.returned(stream, &main, &catch_up) {
            let n_tables = rows.len();
            self.commit(rows, Vec::new()).await?;
            self.running.feed_main(Input::Returned(catch_up.table_defs));
            info!(
                %stream,
                n_tables,
                location = %main.point.location,
                "tables are back in the main stream"
            );

            if self.rounds.is_first_copy() {
                // Restart the main stream, so that it loads the covered ranges of these tables.
                self.close_stream(StreamId::MAIN).await?;
                self.open_main().await?;
            }
        }

        Ok(())
    }

    /// Deletes the metadata that only returned tables needed, and marks as `NeedsCopy` the tables
    /// that can never resume.
    pub(super) async fn clean_up(&mut self) -> Result<(), EarlyEnd> {
        let Some(main) = self.running.main() else { return Ok(()) };
        let watermark = main.status.reached.low_watermark;
        let target = &self.ownership.target;
        let mut statements = Vec::new();

        if self.core.forget_returned(watermark) {
            // No stream will reread anything before `oldest`, so the XA events and the records of
            // begun DDLs (intents) that were saved for that purpose can be deleted.
            let oldest = self
                .running
                .oldest_detached(&self.core)
                .map_or(watermark, |(number, _)| number.min(watermark));
            statements.push(table_stream::remove_returned(target, watermark));
            statements.push(prepared_xa::prune_archive(target, oldest));
            statements.push(stream::remove_intents(target, SequenceNumber(1), oldest));
        }

        // A table is left behind if it waits at `RENAME TABLE a TO b, c TO d`, while another table
        // of that DDL was copied again and is already past it.
        self.commit(self.core.catch_up_planner().left_behind(watermark), statements).await
    }
}
