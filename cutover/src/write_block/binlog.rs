//! Reads a source's binlog for writes to the task's tables. Each scan begins where the last one
//! ended, so no logged write is missed. A scan that fails or is dropped can be repeated.

use dm_cutover_rules::writes::Scan;
use dm_model::{BinlogPosition, Location, server::check::Violation};
use dm_mysql::{inspector::Inspector, source::event_pages::EventPages};

use crate::{
    Result, Source,
    write_block::{problem::BlockProblem, query::rows},
};

/// How far the binlog has been read.
#[derive(Clone)]
pub(crate) struct Cursor {
    pub(crate) server_uuid: String,
    pub(crate) location: Location,
    scan: Scan,
    /// A scan reads on after a write, and reports the last one.
    wants_last: bool,
}

/// The write that a scan has found: the first one, unless the cursor wants the last.
pub(crate) struct Write {
    pub(crate) what: String,
    /// The start of its transaction.
    pub(crate) position: BinlogPosition,
}

impl Cursor {
    pub(crate) async fn at_end(source: &Source, server: &mut Inspector) -> Result<Self> {
        let no_binlog =
            || BlockProblem::Setting { side: source.side(), violation: Violation::BinlogOff };
        let location = server.binlog_end().await?.ok_or_else(no_binlog)?;

        Ok(Self {
            server_uuid: server.facts().server_uuid.clone(),
            location,
            scan: Scan::default(),
            wants_last: false,
        })
    }

    pub(crate) fn for_first_write(server_uuid: String, location: Location, scan: Scan) -> Self {
        Self { server_uuid, location, scan, wants_last: false }
    }

    pub(crate) fn for_last_write(server_uuid: String, location: Location, scan: Scan) -> Self {
        Self { server_uuid, location, scan, wants_last: true }
    }

    /// Moves to the end of the binlog. The inner error says that the binlog does not continue the
    /// one read so far.
    pub(crate) async fn find_write(
        &mut self,
        source: &Source,
        server: &mut Inspector,
    ) -> dm_mysql::Result<std::result::Result<Option<Write>, BlockProblem>> {
        let from = self.location.position.clone();
        let end = server.binlog_end().await?.unwrap_or_default();
        let mut files = vec![from.file.clone()];
        if from.file != end.position.file && !end.is_empty() {
            files = rows::<1>(server, "SHOW BINARY LOGS").await?.concat();
            files = files.into_iter().skip_while(|file| *file != from.file).collect();
        }

        if server.facts().server_uuid != self.server_uuid
            || files.is_empty()
            || !end.position.has_reached(&from)
        {
            return Ok(Err(BlockProblem::OtherBinlog { side: source.side() }));
        }

        let mut write = None;
        for file in files {
            let offset = if file == from.file { from.offset } else { BinlogPosition::FIRST_OFFSET };
            write = self
                .read_file(source, server, BinlogPosition::new(file, offset), &end.position)
                .await?
                .or(write);

            if write.is_some() && !self.wants_last {
                break;
            }
        }

        self.location = end;

        Ok(Ok(write))
    }

    async fn read_file(
        &mut self,
        source: &Source,
        server: &mut Inspector,
        at: BinlogPosition,
        end: &BinlogPosition,
    ) -> dm_mysql::Result<Option<Write>> {
        let flavor = server.facts().flavor;
        let mut pages = EventPages::new(at.clone(), end);
        let mut start = at;
        let mut write = None;

        while let Some(page) = pages.next(server).await? {
            for event in page {
                // A GTID event, including an anonymous one, begins a transaction.
                if event.kind.ends_with("Gtid") {
                    start.offset = event.offset;
                }

                if let Some(what) = self.scan.next(&event.kind, &event.info, flavor, source) {
                    write = Some(Write { what, position: start.clone() });
                    if !self.wants_last {
                        return Ok(write);
                    }
                }
            }
        }

        Ok(write)
    }
}
