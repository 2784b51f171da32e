//! Turns a binlog stream back into the bytes of the source's files. The result does not depend on
//! where the stream began.
//!
//! There are two differences from the source. An ignorable event replaces MariaDB's encryption
//! header. And a file that a shutdown or crash has ended gets an artificial rotate event, so a
//! closed file without one is known to be truncated.
//!
//! The relay log's writer stores these bytes. `Mirror` is unrelated to dm-proxy's mirror, and
//! `Chunk` to the chunks of a full copy.

use bytes::Bytes;
use dm_binlog::{Body, Decoder, EventType, Header};
use dm_model::{BinlogPosition, Flavor};

use super::{
    events::{self, FIRST, invalid},
    layout::number,
};
use crate::error::Result;

/// Only a file's header may have events that the server does not send.
const MAX_HEADER_BYTES: u64 = 512;

/// Complete, consecutive events of one file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Chunk {
    pub(crate) start: BinlogPosition,
    pub(crate) bytes: Bytes,
}

impl Chunk {
    pub(crate) fn end(&self) -> u64 {
        self.start.offset + self.bytes.len() as u64
    }

    /// Its bytes from `at` on, if it has any.
    pub(crate) fn bytes_from(&self, at: &BinlogPosition) -> Option<Bytes> {
        let has =
            self.start.file == at.file && (self.start.offset..self.end()).contains(&at.offset);
        has.then(|| self.bytes.slice((at.offset - self.start.offset) as usize..))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Continue,
    FileEnded,
    /// The source has nothing more to send.
    Heartbeat,
}

#[derive(Debug)]
pub(crate) struct Mirror {
    decoder: Decoder,
    /// Where the next event belongs.
    pub(crate) at: BinlogPosition,
}

impl Mirror {
    pub(crate) fn new(flavor: Flavor, at: BinlogPosition) -> Self {
        Self { decoder: Decoder::new(flavor), at }
    }

    /// Verifies the next event of the stream, and appends to `file` what it stands for.
    pub(crate) fn push(&mut self, raw: &[u8], file: &mut Vec<u8>) -> Result<Step> {
        let header = Header::read(raw).map_err(|error| invalid(&self.at, error))?;
        match header.event_type {
            EventType::HEARTBEAT | EventType::HEARTBEAT_V2 => return Ok(Step::Heartbeat),
            EventType::START_ENCRYPTION => return Ok(Step::Continue),
            EventType::ROTATE => return self.rotate(raw, file),
            _ => self.decoder.verify(&header, raw).map_err(|error| invalid(&self.at, error))?,
        }

        // A stream that begins inside a file still starts with the file's format description.
        let is_repeated =
            header.event_type == EventType::FORMAT_DESCRIPTION && self.at.offset != FIRST;
        if !is_repeated && !header.is_artificial() {
            self.append(&header, raw, file)?;
        }

        Ok(Step::Continue)
    }

    fn rotate(&mut self, raw: &[u8], file: &mut Vec<u8>) -> Result<Step> {
        let event = self.decoder.decode(raw).map_err(|error| invalid(&self.at, error))?;
        let Body::Rotate(rotate) = event.body else { return Ok(Step::Continue) };
        let next = BinlogPosition::new(rotate.file_name().unwrap_or_default(), FIRST);
        // This event only names the file that the stream is already in.
        if rotate.artificial && next.file == self.at.file {
            return Ok(Step::Continue);
        }

        if number(&next.file).is_none() || self.at.has_reached(&next) {
            return Err(invalid(&self.at, format!("it rotates to {:?}", next.file)));
        }

        if rotate.artificial {
            file.extend(events::artificial_rotate(&self.decoder, &next));
        } else {
            self.append(&event.header, raw, file)?;
        }

        self.at = next;

        Ok(Step::FileEnded)
    }

    /// Appends an event. If the server has left out bytes before it, an ignorable event fills the
    /// gap, so that all offsets remain those of the source's file.
    fn append(&mut self, header: &Header, raw: &[u8], file: &mut Vec<u8>) -> Result<()> {
        let gap = events::gap_before(header, self.at.offset);
        let start = self.at.offset + u64::from(gap);
        if gap > 0 {
            let body = match (gap as usize).checked_sub(events::overhead(&self.decoder)) {
                Some(n_bytes) if start <= MAX_HEADER_BYTES => vec![0; n_bytes],
                Some(_) | None => return Err(invalid(&self.at, "its header has another position")),
            };

            file.extend(events::build(
                &self.decoder,
                EventType::IGNORABLE,
                start as u32,
                Header::FLAG_IGNORABLE,
                &body,
            ));
        }

        file.extend_from_slice(raw);
        self.at.offset = start + raw.len() as u64;

        Ok(())
    }
}
