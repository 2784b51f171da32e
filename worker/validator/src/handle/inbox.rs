//! The validator's end of the channels to replication.
//!
//! After a failure, the validator starts over from what it has stored in the target. Replication's
//! reports and requests are not stored, so the inbox outlives such restarts and remembers which of
//! them have been handled.
//!
//! A *divergence* is replication's report that the target lacked a row which the source has
//! changed. A suspect is here a table with such a report, not a key.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use dm_model::TableName;
use dm_validation::record::{Status, TableState, Urgency};
use tokio::sync::{mpsc, oneshot, watch};

use super::{Progress, ScanRequest, covers};

/// The least time between two scans of a table that divergences cause. Until a missing row is
/// repaired, each update of it is another divergence, so its table would otherwise be scanned
/// continuously.
const SUSPECT_INTERVAL: Duration = Duration::from_secs(600);

/// The validator's end of the channels to replication. [`Handle::new`](super::Handle::new) creates
/// it.
#[derive(Debug)]
pub struct Inbox {
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) requests: mpsc::UnboundedReceiver<ScanRequest>,
    /// The requests that were received and whose scan has not finished, by table.
    pub(crate) unanswered: BTreeMap<TableName, Vec<oneshot::Sender<Option<TableState>>>>,
    pub(crate) status: watch::Sender<Status>,
    pub(crate) urgency: watch::Sender<Urgency>,
    /// A server has refused a connection because of a limit. Scans that use headroom take more
    /// connections, and would fail in the same way after each restart, so they keep to the budget
    /// from then on.
    pub(crate) lacks_connections: bool,
    /// Whether a session has run since the takeover.
    pub(crate) has_had_session: bool,
    /// The counts of detachments at the last call of `take_detachments`.
    seen_detachments: BTreeMap<TableName, u64>,
    divergence_scans: BTreeMap<TableName, DivergenceScan>,
}

/// The last time that divergences caused a scan of a table.
#[derive(Debug)]
struct DivergenceScan {
    n_divergences: u64,
    raised_at: Instant,
}

impl Inbox {
    pub(super) fn new(
        progress: watch::Receiver<Progress>,
        requests: mpsc::UnboundedReceiver<ScanRequest>,
    ) -> Self {
        Self {
            progress,
            requests,
            unanswered: BTreeMap::new(),
            status: watch::Sender::default(),
            urgency: watch::Sender::default(),
            lacks_connections: false,
            has_had_session: false,
            seen_detachments: BTreeMap::new(),
            divergence_scans: BTreeMap::new(),
        }
    }

    /// Waits for replication's first location. Before it, the validator cannot tell what the target
    /// should contain.
    pub(crate) async fn replication_started(&mut self) {
        // The wait fails only if every handle is gone, and then the validator is about to be
        // dropped.
        let _ = self.progress.wait_for(|progress| !progress.applied.location.is_empty()).await;
    }

    /// Whether replication has reported something that a session has to handle, or tables are
    /// detached.
    pub(crate) fn has_updates(&self) -> bool {
        !self.requests.is_empty()
            || is_update(&self.progress.borrow(), &self.seen_detachments, &self.divergence_scans)
    }

    /// Waits until [`has_updates`](Self::has_updates). A request is left to the next session in
    /// `unanswered`. Cancel safe.
    pub(crate) async fn wait_for_updates(&mut self) {
        let Self { progress, requests, unanswered, seen_detachments, divergence_scans, .. } = self;
        let seen_detachments = &*seen_detachments;
        let divergence_scans = &*divergence_scans;
        let reported = async {
            progress
                .wait_for(|progress| is_update(progress, seen_detachments, divergence_scans))
                .await
                .is_ok()
        };

        tokio::select! {
            Some(request) = requests.recv() => {
                unanswered.entry(request.table).or_default().push(request.reply)
            }
            _ = reported => {}
        }
    }

    /// The tables that need a scan because of new divergences. The caller must request those scans.
    ///
    /// A request restarts the scan of its table, and a table that diverges often would never be
    /// finished. So the result is empty while any request is unanswered. The counts remain, and a
    /// later call returns the tables.
    pub(crate) fn take_suspects(&mut self) -> Vec<TableName> {
        if !self.unanswered.is_empty() {
            return Vec::new();
        }

        let mut suspects = Vec::new();
        for (table, &n_divergences) in &self.progress.borrow().divergences {
            let is_due = self.divergence_scans.get(table).is_none_or(|last| {
                last.n_divergences != n_divergences && last.raised_at.elapsed() > SUSPECT_INTERVAL
            });
            if is_due {
                self.divergence_scans.insert(
                    table.clone(),
                    DivergenceScan { n_divergences, raised_at: Instant::now() },
                );
                suspects.push(table.clone());
            }
        }

        suspects
    }

    /// Whether the table has diverged since [`take_suspects`](Self::take_suspects) last named it.
    pub(crate) fn has_unscanned_divergence(&self, table: &TableName) -> bool {
        self.progress.borrow().divergences.iter().any(|(name, count)| {
            covers(name, table)
                && self.divergence_scans.get(name).is_none_or(|last| last.n_divergences != *count)
        })
    }

    /// The tables and databases that have left the main stream since the last call, even if they
    /// are back by now.
    pub(crate) fn take_detachments(&mut self) -> Vec<TableName> {
        let progress = self.progress.borrow();
        let new = progress
            .detachments
            .iter()
            .filter(|(table, count)| self.seen_detachments.get(table) != Some(count));
        let tables: Vec<TableName> = new.map(|(table, _)| table.clone()).collect();
        if !tables.is_empty() {
            self.seen_detachments.clone_from(&progress.detachments);
        }

        tables
    }
}

fn is_update(
    progress: &Progress,
    seen_detachments: &BTreeMap<TableName, u64>,
    divergence_scans: &BTreeMap<TableName, DivergenceScan>,
) -> bool {
    let is_handled = |table: &TableName, count: u64| {
        divergence_scans.get(table).is_some_and(|last| last.n_divergences == count)
    };
    !progress.applied.detached.is_empty()
        || progress.detachments != *seen_detachments
        || progress.divergences.iter().any(|(table, count)| !is_handled(table, *count))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::handle::{Applied, Handle};

    #[test]
    fn a_waiting_validator_is_woken_by_work_and_not_by_progress() {
        let (handle, mut inbox) = Handle::new();
        let table = TableName::new("shop", "orders");
        let is_woken = |inbox: &mut Inbox| inbox.wait_for_updates().now_or_never().is_some();
        handle.set_applied(Applied { prepared: vec!["xid".to_owned()], ..Applied::default() });
        assert!(!is_woken(&mut inbox));

        handle.suspect(table.clone());
        assert!(is_woken(&mut inbox));
        assert_eq!(inbox.take_suspects().len(), 1);
        assert!(!is_woken(&mut inbox));

        handle.set_applied(Applied { detached: [table.clone()].into(), ..Applied::default() });
        handle.set_applied(Applied::default());
        assert!(is_woken(&mut inbox));
        assert_eq!(inbox.take_detachments().len(), 1);
        assert!(!is_woken(&mut inbox));

        let _answer = handle.compare(table.clone());
        assert!(is_woken(&mut inbox));
        assert!(inbox.unanswered.contains_key(&table));
    }

    #[test]
    fn a_divergence_that_gets_no_scan_yet_stays_known() {
        let (handle, mut inbox) = Handle::new();
        let table = TableName::new("shop", "log");

        for is_repeated in [false, true] {
            handle.suspect(table.clone());
            assert_eq!(inbox.take_suspects().is_empty(), is_repeated);
            assert_eq!(inbox.has_unscanned_divergence(&table), is_repeated);
        }
    }
}
