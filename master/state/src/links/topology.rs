//! What follows from the members' links: how many masters may fail, which links to name, and which
//! master may succeed the leader.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::human::{short_list, short_list_of_clauses};

use crate::master_health::Health;

/// The tolerance is found by trying every set of failures, which takes too long with more voters.
const MAX_VOTERS: usize = 11;

/// A process that connects to the masters, by its name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Member {
    Master(String),
    Worker(String),
}

impl Member {
    pub fn name(&self) -> &str {
        let (Self::Master(name) | Self::Worker(name)) = self;
        name
    }
}

/// A member of the Raft group, as this master sees it.
#[derive(Debug, Clone)]
pub struct Master {
    pub node: u64,
    pub member: Member,
    /// For clients and workers.
    pub addr: String,
    pub is_voter: bool,
    pub health: Health,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Link {
    Open,
    /// There is no report, or the failure has not lasted yet.
    NotChecked,
    /// With the last error.
    Broken(String),
}

/// What to assume of a master, or of a link between masters, that is not checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Assume {
    Works,
    Fails,
}

/// The masters, and all links to them, at one time.
#[derive(Debug)]
pub struct Topology {
    pub(super) masters: Vec<Master>,
    /// The workers that have a session.
    pub(super) online: BTreeSet<Member>,
    pub(super) links: BTreeMap<Member, BTreeMap<u64, Link>>,
}

impl Topology {
    /// How many voters may fail, whichever they are, so that commands still commit and the online
    /// workers still find a leader. `None` while that depends on something that is not checked.
    pub fn failure_tolerance(&self) -> Option<usize> {
        if self.working(Assume::Works).len() > MAX_VOTERS {
            return None;
        }

        let proven = self.tolerance(Assume::Fails);
        (proven == self.tolerance(Assume::Works)).then_some(proven)
    }

    /// The broken links from and to `member`, with their errors. Either end may be the cause,
    /// except that no master is blamed for a worker that reaches none.
    pub fn fault_of(&self, member: &Member) -> Option<String> {
        let mut clauses = Vec::new();

        for (from, links) in &self.links {
            let is_isolated = matches!(from, Member::Worker(_))
                && links.values().all(|link| *link != Link::Open);

            let mut by_error: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
            for to in &self.masters {
                if let Some(Link::Broken(error)) = links.get(&to.node)
                    && (from == member || (to.member == *member && !is_isolated))
                {
                    by_error.entry(error).or_default().push(to.member.name());
                }
            }

            for (error, masters) in by_error {
                let masters = short_list(masters);
                clauses.push(format!("{} cannot connect to {masters}: {error}", from.name()));
            }
        }

        (!clauses.is_empty()).then(|| short_list_of_clauses(clauses))
    }

    /// The voters that reach a majority, and are reached by every worker that `leader` may have.
    pub fn no_worse_than(&self, leader: u64) -> BTreeSet<u64> {
        let working = self.working(Assume::Fails);
        let loses_no_worker = |master: &Master| {
            self.reporting_workers().chain(&self.online).all(|worker| {
                *self.link(worker, master.node) == Link::Open
                    || (self.is_broken(worker, leader) && !self.online.contains(worker))
            })
        };

        working
            .iter()
            .filter(|master| master.node != leader && loses_no_worker(master))
            .filter(|master| self.is_electable(master, &working, Assume::Fails))
            .map(|master| master.node)
            .collect()
    }

    /// Of the voters that are [no worse](Self::no_worse_than), those that gain the most workers,
    /// and at least one. So the leadership never moves back for the same links. For the same
    /// reason, a master with a bad disk qualifies only if no disk is healthy.
    pub fn better_than(&self, leader: u64, evicted: &BTreeSet<u64>) -> BTreeSet<u64> {
        let no_worse = &self.no_worse_than(leader) - evicted;
        let is_any_healthy = self.masters.iter().any(|master| master.health.is_healthy());
        let mut by_gain: BTreeMap<usize, BTreeSet<u64>> = BTreeMap::new();

        for master in self.masters.iter().filter(|master| no_worse.contains(&master.node)) {
            let n_gained = self
                .reporting_workers()
                .filter(|worker| self.is_broken(worker, leader))
                .filter(|worker| *self.link(worker, master.node) == Link::Open)
                .count();

            if n_gained > 0 && (master.health.is_healthy() || !is_any_healthy) {
                by_gain.entry(n_gained).or_default().insert(master.node);
            }
        }

        by_gain.into_values().next_back().unwrap_or_default()
    }

    fn tolerance(&self, assume: Assume) -> usize {
        let working = self.working(assume);
        let fatal = subsets(&working).filter(|survivors| !self.can_continue(survivors, assume));
        let n_fatal_failures = fatal.map(|survivors| working.len() - survivors.len()).min();

        n_fatal_failures.map_or(0, |n_failures| n_failures.saturating_sub(1))
    }

    fn can_continue(&self, survivors: &[&Master], assume: Assume) -> bool {
        // One master that reaches a majority is not enough. It gets no votes if its log is the
        // shortest, so each member of the majority must be able to win.
        let has_majority = subsets(survivors).any(|group| {
            group.len() == self.majority()
                && group.iter().all(|master| self.is_electable(master, &group, assume))
        });

        // Whoever wins must have the workers, or be able to hand over to a master that has them.
        let electable = survivors.iter().filter(|it| self.is_electable(it, survivors, assume));
        let has_workers =
            |master: &Master| !self.online.iter().any(|worker| self.is_broken(worker, master.node));

        has_majority
            && electable.clone().all(|winner| {
                electable.clone().any(|to| self.reaches(winner, to, assume) && has_workers(to))
            })
    }

    /// The voters that store new entries. A slow or nearly full disk still does.
    fn working(&self, assume: Assume) -> Vec<&Master> {
        let works = |health: Health| {
            health.can_commit() || (health == Health::NotChecked && assume == Assume::Works)
        };

        self.masters.iter().filter(|master| master.is_voter && works(master.health)).collect()
    }

    fn majority(&self) -> usize {
        self.masters.iter().filter(|master| master.is_voter).count() / 2 + 1
    }

    fn is_electable(&self, master: &Master, voters: &[&Master], assume: Assume) -> bool {
        voters.iter().filter(|voter| self.reaches(master, voter, assume)).count() >= self.majority()
    }

    fn reaches(&self, from: &Master, to: &Master, assume: Assume) -> bool {
        from.node == to.node
            || match self.link(&from.member, to.node) {
                Link::Open => true,
                Link::NotChecked => assume == Assume::Works,
                Link::Broken(_) => false,
            }
    }

    fn reporting_workers(&self) -> impl Iterator<Item = &Member> {
        self.links.keys().filter(|member| matches!(member, Member::Worker(_)))
    }

    fn is_broken(&self, from: &Member, to: u64) -> bool {
        matches!(self.link(from, to), Link::Broken(_))
    }

    fn link(&self, from: &Member, to: u64) -> &Link {
        self.links.get(from).and_then(|links| links.get(&to)).unwrap_or(&Link::NotChecked)
    }
}

fn subsets<T: Copy>(items: &[T]) -> impl Iterator<Item = Vec<T>> {
    (0..1_usize << items.len()).map(move |bits| {
        let chosen = items.iter().enumerate().filter(|(idx, _)| bits & (1 << idx) != 0);
        chosen.map(|(_, item)| *item).collect()
    })
}
