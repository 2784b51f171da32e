//! Reads one binlog file with SHOW BINLOG EVENTS, a page at a time. The server unpacks compressed
//! transactions, and an event may be returned twice.

use dm_model::{BinlogPosition, quoting::literal};

use crate::{Result, inspector::Inspector};

/// Events in one statement. Some servers let no transaction commit while it runs.
const PAGE_EVENTS: usize = 500;

/// File, offset, type, server id, end and description.
type EventLine = (String, u64, String, u64, u64, Option<Vec<u8>>);

/// A row of SHOW BINLOG EVENTS.
#[derive(Debug)]
pub struct Event {
    pub offset: u64,
    pub kind: String,
    /// A statement is in its client's charset, so only its ASCII is exact.
    pub info: String,
}

/// The unread part of a file.
#[derive(Debug)]
pub struct EventPages {
    /// `None` after the last page.
    at: Option<BinlogPosition>,
    end: BinlogPosition,
    n_events: usize,
}

impl EventPages {
    /// The events from `start` to the end of its file, but not beyond the one at `end`.
    pub fn new(start: BinlogPosition, end: &BinlogPosition) -> Self {
        Self { at: Some(start), end: end.clone(), n_events: PAGE_EVENTS }
    }

    /// `None` after the last page.
    ///
    /// # Errors
    /// The server does not answer, or no longer has the file.
    pub async fn next(&mut self, server: &mut Inspector) -> Result<Option<Vec<Event>>> {
        let Some(mut at) = self.at.take().filter(|at| at.is_before(&self.end)) else {
            return Ok(None);
        };

        let file = literal(&at.file);
        let sql =
            format!("SHOW BINLOG EVENTS IN {file} FROM {} LIMIT {}", at.offset, self.n_events);
        let mut page: Vec<EventLine> = server.query(&sql).await?;

        // MySQL 8.4 shows the events of a compressed transaction at the offset of its end.
        page.retain(|(_, offset, ..)| at.file != self.end.file || *offset <= self.end.offset);

        if page.len() >= self.n_events {
            // If one compressed transaction fills the whole page, the offset cannot advance, so the
            // page is read again with twice the limit.
            match next_page(&page).filter(|offset| *offset > at.offset) {
                Some(offset) => (at.offset, self.n_events) = (offset, PAGE_EVENTS),
                None => self.n_events *= 2,
            }
            self.at = Some(at);
        }

        let event = |(_, offset, kind, _, _, info): EventLine| {
            let info = String::from_utf8_lossy(info.as_deref().unwrap_or_default()).into_owned();
            Event { offset, kind, info }
        };
        Ok(Some(page.into_iter().map(event).collect()))
    }
}

/// The offset at which the next page begins. Events inside a compressed transaction have no offsets
/// of their own, so a page that ends in one is followed by a page that begins with it.
fn next_page(page: &[EventLine]) -> Option<u64> {
    let (_, offset, _, _, end, _) = page.last()?;
    let mut transaction = page.iter().rev().take_while(|(_, _, kind, ..)| !kind.contains("Gtid"));
    if let Some((_, at, ..)) = transaction.find(|(_, _, kind, ..)| kind == "Transaction_payload") {
        return Some(*at);
    }

    // The event's header has only 32 bits for its end, which wraps around in a file above 4 GiB.
    // The last event is then read again.
    Some(if end <= offset { *offset } else { *end })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compressed_transaction_that_a_page_cuts_is_read_again() {
        let next = |events: &[(u64, &str, u64)]| {
            let line = |&(offset, kind, end): &(u64, &str, u64)| {
                (String::new(), offset, kind.to_owned(), 1, end, None)
            };
            next_page(&events.iter().map(line).collect::<Vec<_>>())
        };
        let payload = (275, "Transaction_payload", 434);

        assert_eq!(next(&[payload, (434, "Table_map", 434)]), Some(275));
        assert_eq!(next(&[payload, (275, "Table_map", 434)]), Some(275));
        assert_eq!(next(&[payload, (434, "Xid", 434), (434, "Gtid", 511)]), Some(511));
    }
}
