//! What follows from the members' links: how many masters may fail, which member links to name, and
//! which master may succeed the leader.
//!
//! A master *has* the workers whose links to it work. A `u64` is a Raft node id.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::human::{short_list, short_list_of_clauses};

use crate::master_health::Health;

/// The tolerance is found by trying every set of failures, which takes too long with more voters.
const MAX_VOTERS: usize = 11;
const ADVICE: &str = "check the firewall, the certificates and `advertise-addr`";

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
    pub is_evicted: bool,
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

/// What to assume of a master, or of a link, that is not checked.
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
    /// How many voters may fail, whichever they are, so that commands still commit and the
    /// workers still find a leader. `None` while that depends on something that is not checked.
    pub fn failure_tolerance(&self) -> Option<usize> {
        if self.working(Assume::Works).len() > MAX_VOTERS {
            return None;
        }

        // The result is known only if the pessimistic and the optimistic assumption agree.
        let proven = self.tolerance(Assume::Fails);
        (proven == self.tolerance(Assume::Works)).then_some(proven)
    }

    /// The broken links from and to `member`, with their errors. Either end may be the cause,
    /// except that no master is blamed for a worker that reaches none.
    pub fn fault_of(&self, member: &Member) -> Option<String> {
        // Behind NAT only the address in `--join` may work, and one master needs no other.
        if self.masters.len() == 1 && self.online.contains(member) {
            return None;
        }

        let mut clauses = Vec::new();
        for (from, links) in &self.links {
            let is_isolated = matches!(from, Member::Worker(_)) && !self.has_open_link(from);

            let mut by_error: BTreeMap<&str, Vec<String>> = BTreeMap::new();
            for to in &self.masters {
                if let Some(Link::Broken(error)) = links.get(&to.node)
                    && (from == member || (to.member == *member && !is_isolated))
                {
                    let name = if from == member { to.member.name() } else { "this master" };
                    by_error.entry(error).or_default().push(format!("{name} ({})", to.addr));
                }
            }

            let subject = if from == member { String::new() } else { format!("{} ", from.name()) };
            for (error, masters) in by_error {
                let masters = short_list(masters);
                clauses.push(format!("{subject}cannot connect to {masters}: {error}"));
            }
        }

        (!clauses.is_empty()).then(|| format!("{}; {ADVICE}", short_list_of_clauses(clauses)))
    }

    /// The masters that are known to lose a worker that `leader` may have. There are none if
    /// `leader` cannot commit, because it is then of no use to any worker.
    pub fn worse_than(&self, leader: u64) -> BTreeSet<u64> {
        if self.working(Assume::Works).iter().all(|master| master.node != leader) {
            return BTreeSet::new();
        }

        let others = self.masters.iter().map(|master| master.node).filter(|node| *node != leader);
        others.filter(|node| !self.keeps_workers(leader, *node, Assume::Works)).collect()
    }

    /// The voters that may lead, reach a majority, and are reached by every worker that `leader`
    /// may have.
    pub fn no_worse_than(&self, leader: u64) -> BTreeSet<u64> {
        let working = self.working(Assume::Fails);

        working
            .iter()
            .filter(|master| self.may_succeed(leader, master, &working, Assume::Fails))
            .map(|master| master.node)
            .collect()
    }

    /// Of the voters that are [no worse](Self::no_worse_than), those that gain the most workers,
    /// and at least one. While the links stay the same, such a voter does not hand the leadership
    /// back even if its disk is slow, because `leader` is [worse](Self::worse_than) than it.
    pub fn better_than(&self, leader: u64) -> BTreeSet<u64> {
        let mut by_gain: BTreeMap<usize, BTreeSet<u64>> = BTreeMap::new();

        for node in self.no_worse_than(leader) {
            let n_gained = self
                .workers()
                .filter(|worker| self.is_broken(worker, leader))
                .filter(|worker| self.is_open(worker, node, Assume::Fails))
                .count();

            if n_gained > 0 {
                by_gain.entry(n_gained).or_default().insert(node);
            }
        }

        by_gain.into_values().next_back().unwrap_or_default()
    }

    /// Whether `leader` may hand over to `to`. Real handovers and the failure tolerance share this
    /// test, so that the tolerance relies only on handovers that would happen.
    fn may_succeed(&self, leader: u64, to: &Master, voters: &[&Master], assume: Assume) -> bool {
        to.node != leader
            && !to.is_evicted
            && self.is_electable(to, voters, assume)
            && self.keeps_workers(leader, to.node, assume)
    }

    /// Whether every worker that is online, or may reach `leader`, also reaches `to`.
    fn keeps_workers(&self, leader: u64, to: u64, assume: Assume) -> bool {
        self.workers()
            .filter(|worker| self.online.contains(worker) || !self.is_broken(worker, leader))
            .all(|worker| self.is_open(worker, to, assume))
    }

    /// One less than the smallest number of failed voters that stops the cluster. For example,
    /// three voters with all links open survive any one failure but not two, which gives 1.
    fn tolerance(&self, assume: Assume) -> usize {
        let working = self.working(assume);
        let fatal = subsets(&working).filter(|survivors| !self.can_continue(survivors, assume));
        let n_fatal_failures = fatal.map(|survivors| working.len() - survivors.len()).min();

        n_fatal_failures.map_or(0, |n_failures| n_failures.saturating_sub(1))
    }

    /// Whether `survivors` can elect a leader, and end up with one that all workers reach.
    fn can_continue(&self, survivors: &[&Master], assume: Assume) -> bool {
        // One master that reaches a majority is not enough. It gets no votes if its log is the
        // shortest, so each member of the majority must be able to win.
        let has_majority = subsets(survivors).any(|group| {
            group.len() == self.majority()
                && group.iter().all(|master| self.is_electable(master, &group, assume))
        });

        // Whoever wins must have the workers, or hand over to a master that has them. An evicted
        // winner stays only if all are evicted.
        let are_all_evicted = survivors.iter().all(|master| master.is_evicted);
        let has_workers =
            |to: &Master| !self.workers().any(|worker| self.is_broken(worker, to.node));
        let can_stay = |it: &Master| has_workers(it) && (!it.is_evicted || are_all_evicted);
        let can_hand_over = |winner: &Master| {
            survivors.iter().any(|to| {
                self.reaches(winner, to, assume)
                    && self.may_succeed(winner.node, to, survivors, assume)
                    && has_workers(to)
            })
        };

        let mut electable = survivors.iter().filter(|it| self.is_electable(it, survivors, assume));
        has_majority && electable.all(|winner| can_stay(winner) || can_hand_over(winner))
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
        from.node == to.node || self.is_open(&from.member, to.node, assume)
    }

    /// The workers that are online, or could be under another leader.
    fn workers(&self) -> impl Iterator<Item = &Member> {
        let reporting = self.links.keys().filter(|member| matches!(member, Member::Worker(_)));
        let offline = reporting.filter(|worker| !self.online.contains(worker));

        offline.filter(|worker| self.has_open_link(worker)).chain(&self.online)
    }

    fn has_open_link(&self, from: &Member) -> bool {
        self.masters.iter().any(|to| self.is_open(from, to.node, Assume::Fails))
    }

    fn is_open(&self, from: &Member, to: u64, assume: Assume) -> bool {
        match self.link(from, to) {
            Link::Open => true,
            Link::NotChecked => assume == Assume::Works,
            Link::Broken(_) => false,
        }
    }

    fn is_broken(&self, from: &Member, to: u64) -> bool {
        matches!(self.link(from, to), Link::Broken(_))
    }

    fn link(&self, from: &Member, to: u64) -> &Link {
        self.links.get(from).and_then(|links| links.get(&to)).unwrap_or(&Link::NotChecked)
    }
}

/// All subsets of `items`. Bit `idx` of the counter selects the item `idx`.
fn subsets<T: Copy>(items: &[T]) -> impl Iterator<Item = Vec<T>> {
    (0..1_usize << items.len()).map(move |bits| {
        let chosen = items.iter().enumerate().filter(|(idx, _)| bits & (1 << idx) != 0);
        chosen.map(|(_, item)| *item).collect()
    })
}
