//! What happens when a catch-up stream has reached the main stream, and both stand still.

use dm_fence::{SequenceNumber, StreamId, TableProgress};
use dm_model::{TableName, UnixMillis};

use super::{Coordinator, includes};
use crate::{
    engine::{DdlId, ReaderPause},
    table_stream::{TableState, TableStream},
};

/// What the shell has to do.
#[derive(Debug)]
pub enum Meeting {
    /// Write these rows, which give the stream's tables back to the main stream.
    Return(Vec<TableStream>),
    /// Tell the main stream that these tables have reached its DROP DATABASE.
    Arrive { ddl: DdlId, tables: Vec<TableName> },
    /// Suspend these tables. They cannot return while the main stream waits for another one, which needs their stream.
    FreeStream(Vec<TableName>),
}

impl Coordinator {
    /// How far a catch-up stream reads to meet the main stream. `last_read` is its own.
    pub fn meeting_point(&self, stream: StreamId, main: &ReaderPause, last_read: SequenceNumber) -> SequenceNumber {
        match &main.waits_at {
            // It stops at that DDL by itself. After a failover it may get there under a later number.
            Some((_, table)) if self.stream_of(table) == Some(stream) => main.point.number.max(last_read).next(),
            Some(_) | None => main.point.number,
        }
    }

    /// `None`: both streams go on, and meet again later.
    pub fn meet(
        &self,
        stream: StreamId,
        main: &ReaderPause,
        catch_up: &ReaderPause,
        now: UnixMillis,
    ) -> Option<Meeting> {
        let tables = || self.tables_of(stream).map(|row| row.table.clone()).collect();
        if let (Some((ddl, _)), Some((reached, _))) = (&main.waits_at, &catch_up.waits_at)
            && ddl == reached
            && !self.is_stream_needed(main, now)
        {
            return Some(Meeting::Arrive { ddl: ddl.clone(), tables: tables() });
        }
        let returned = self.returned(stream, main, catch_up).map(Meeting::Return);
        returned.or_else(|| self.is_stream_needed(main, now).then(|| Meeting::FreeStream(tables())))
    }

    /// The main stream waits for a suspended table, and tables that are ready find no free stream.
    fn is_stream_needed(&self, main: &ReaderPause, now: UnixMillis) -> bool {
        main.waits_at.as_ref().is_some_and(|(_, table)| self.stream_of(table).is_none())
            && StreamId::CATCH_UP.iter().all(|stream| self.tables_of(*stream).next().is_some())
            && self.catch_up(StreamId::CATCH_UP[0], now).is_some()
    }

    /// `None` unless both streams stand at the same place, and nothing after it is committed.
    fn returned(&self, stream: StreamId, main: &ReaderPause, catch_up: &ReaderPause) -> Option<Vec<TableStream>> {
        let (here, there) = (&main.point, &catch_up.point);
        let gtids = here.location.gtid.as_ref().zip(there.location.gtid.as_ref());
        let is_same_place = here.number == there.number && gtids.is_none_or(|(here, there)| here == there);
        let has_nothing_later = main.resumed.last().max(catch_up.resumed.last()) <= Some(here.number);
        let fits = |TableStream { progress, .. }: &TableStream| {
            progress.last() <= here.number
                && (!progress.may_disagree_with(&here.source_uuid)
                    || includes(here.location.gtid.as_ref(), progress.gtids.as_ref()))
        };
        let back = |row: &TableStream| {
            let state = TableState::Applied(StreamId::MAIN);
            TableStream::new(row.table.clone(), TableProgress::at(here.clone()), state, row.reason.since)
        };
        (is_same_place && has_nothing_later && self.tables_of(stream).all(fits))
            .then(|| self.tables_of(stream).map(back).collect())
    }
}
