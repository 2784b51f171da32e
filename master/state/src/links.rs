//! The table of which member can open a new, authenticated connection to which master.
//!
//! Every master keeps one, from the members' reports; it is never in the Raft log. A [`Topology`]
//! draws the conclusions. Each `now` is the time since an origin of the caller's choice.
//!
//! The table determines how many masters may fail, and which master should succeed the leader. A
//! leader also transfers its leadership to a master that more workers can reach, if no worker loses
//! its connection by that. Counting the masters that answer the leader would not suffice, because
//! the next election needs the member links between the followers.

#[cfg(test)]
mod tests;
mod topology;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_model::WorkerName;

use self::topology::Link;
pub use self::topology::{Master, Member, Topology};
use crate::master_health::Health;

/// A link is broken when all attempts have failed for so long. That takes at least three attempts.
const BROKEN_AFTER: Duration = Duration::from_secs(8);
/// An older report is no evidence. While packets vanish, a member reports only every five seconds,
/// and another master may need as long to pass the report on.
const MAX_AGE: Duration = Duration::from_secs(15);
/// With so many rows, a table accepts no further worker. The masters exchange it in one message.
const MAX_ROWS: usize = 2000;
const MAX_ERROR_BYTES: usize = 256;

/// The results of one member's last attempts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    pub member: Member,
    /// By the master's client address. The error is empty after a success.
    pub errors: BTreeMap<String, String>,
    pub age: Duration,
}

impl Report {
    /// What may be stored of a report from the network: short, printable errors for the addresses
    /// of `masters`. `None` unless it is from one of them, or from a registered worker.
    pub fn sanitized(
        mut self,
        masters: &[Master],
        is_registered: impl Fn(&WorkerName) -> bool,
    ) -> Option<Self> {
        let is_member = match &self.member {
            Member::Master(_) => masters.iter().any(|master| master.member == self.member),
            Member::Worker(name) => WorkerName::parse(name).is_ok_and(|it| is_registered(&it)),
        };
        if !is_member {
            return None;
        }

        self.errors.retain(|addr, _| masters.iter().any(|master| master.addr == *addr));
        for error in self.errors.values_mut() {
            // Control characters are replaced, because an empty error would mean success.
            let kept = error.char_indices().take_while(|(idx, _)| *idx < MAX_ERROR_BYTES);
            *error = kept.map(|(_, it)| if it.is_control() { ' ' } else { it }).collect();
        }

        Some(self)
    }
}

/// The newest report of each member.
#[derive(Debug, Default)]
pub struct Table {
    rows: BTreeMap<Member, Row>,
}

#[derive(Debug, Default)]
struct Row {
    /// When the member made its report.
    at: Duration,
    errors: BTreeMap<String, String>,
    /// For each address whose last attempt has failed, when the series of failures began.
    failing_since: BTreeMap<String, Duration>,
}

impl Table {
    /// Ignores a report that is older than the known one. For a report in a response, `now` is the
    /// time of the request, so that a report which circulates among the masters still expires.
    pub fn on_report(&mut self, report: Report, now: Duration) {
        let has_room = self.rows.len() < MAX_ROWS || self.rows.contains_key(&report.member);
        if !has_room && matches!(report.member, Member::Worker(_)) {
            return;
        }

        let Some(at) = now.checked_sub(report.age) else { return };
        let row = self.rows.entry(report.member).or_default();
        if at < row.at {
            return;
        }

        let mut failing_since = BTreeMap::new();
        for (addr, _) in report.errors.iter().filter(|(_, error)| !error.is_empty()) {
            failing_since.insert(addr.clone(), row.failing_since.get(addr).copied().unwrap_or(at));
        }

        *row = Row { at, errors: report.errors, failing_since };
    }

    /// To be called every second. It drops old reports, and the failures to reach a master that is
    /// down, which would make its links look broken when it returns.
    pub fn on_tick(&mut self, masters: &[Master], now: Duration) {
        self.rows.retain(|_, row| now <= row.at + MAX_AGE);

        for master in masters.iter().filter(|master| master.health == Health::Unreachable) {
            for row in self.rows.values_mut() {
                row.failing_since.entry(master.addr.clone()).and_modify(|since| *since = now);
            }
        }
    }

    /// All reports, for another master.
    pub fn reports(&self, now: Duration) -> Vec<Report> {
        let reports = self.rows.iter().map(|(member, row)| Report {
            member: member.clone(),
            errors: row.errors.clone(),
            age: now.saturating_sub(row.at),
        });

        reports.collect()
    }

    /// The links to `masters`. `online` has the workers with a session.
    pub fn topology(&self, masters: Vec<Master>, online: BTreeSet<Member>) -> Topology {
        let rows = self.rows.iter().map(|(member, row)| {
            let links = masters.iter().map(|master| (master.node, row.link(&master.addr)));
            (member.clone(), links.collect())
        });

        Topology { links: rows.collect(), masters, online }
    }
}

impl Row {
    fn link(&self, addr: &str) -> Link {
        match (self.errors.get(addr), self.failing_since.get(addr)) {
            (Some(_), None) => Link::Open,
            (Some(error), Some(since)) if self.at >= *since + BROKEN_AFTER => {
                Link::Broken(error.clone())
            }
            (Some(_), Some(_)) | (None, _) => Link::NotChecked,
        }
    }
}
