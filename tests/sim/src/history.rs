//! The events of a run, which are checked against every invariant as they happen.
//!
//! The first violation ends the run. The last events are kept as text for the report. All of them
//! are hashed into the trace, so that two runs of one seed can be compared.

mod activity;

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
    io,
    time::Duration,
};

use dm_model::SubtaskId;
use dm_raft::{
    codec,
    parts::AppliedState,
    types::{ApplyResponse, LogEntry, LogId},
};
use dm_state::{Reply, State};
use openraft::EntryPayload;

pub use self::activity::Activity;
use crate::{
    checkers::{self, Checker},
    runtime,
};

/// Events kept for the report of a failure.
const KEPT: usize = 120;

/// Something a checker may care about.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Event {
    /// Nemesis did something; also what heals.
    Fault(String),
    Healed,
    MasterStarted {
        node: u64,
    },
    MasterDied {
        node: u64,
        n_lost: usize,
    },
    VoteSafe {
        node: u64,
        term: u64,
        voted_for: u64,
        committed: bool,
    },
    Installed {
        node: u64,
        index: u64,
        digest: u64,
    },
    /// A node shows itself as leader: everything committed before is applied.
    Leads {
        node: u64,
        term: u64,
    },
    LeadsNoMore {
        node: u64,
        term: u64,
    },
    /// A command is proposed; `id` is in the entry. `leadership`: the only one it may be committed
    /// in.
    Proposed {
        id: u64,
        node: u64,
        leadership: Option<(u64, u64)>,
        command: String,
    },
    /// A client's operation on a register begins.
    Invoked {
        client: u64,
        op: u64,
        what: Op,
    },
    /// It ended: a write with its index, a read with the revision and what was there.
    Returned {
        client: u64,
        op: u64,
        what: Op,
        index: u64,
        seen: Option<Vec<u8>>,
    },
    /// It certainly did not happen.
    Failed {
        client: u64,
        op: u64,
    },
    /// Nobody knows.
    Unknown {
        client: u64,
        op: u64,
    },
    /// A leader is asked to hand over, when no fault is present.
    TransferAsked {
        from: u64,
        to: u64,
    },
    /// An unhealthy leader begins a transfer.
    HandsOver {
        from: u64,
        to: u64,
    },
    /// A leader proposes a step of its plan, for the reason in the text.
    Placing(String),
    /// A leader took a heartbeat in.
    Heard {
        node: u64,
        session: u64,
    },
    /// A leader saw a worker's stream end without a goodbye.
    Broken {
        node: u64,
        session: u64,
    },
    /// A worker's process begins or ends.
    WorkerStarted {
        worker: u64,
    },
    WorkerDied {
        worker: u64,
    },
    TakeoverBegan {
        subtask: SubtaskId,
        epoch: u64,
    },
    TakeoverEnded {
        subtask: SubtaskId,
        epoch: u64,
        result: String,
    },
    /// An applier's owner found a later one.
    Fenced {
        subtask: SubtaskId,
        epoch: u64,
    },
    /// A transaction of the target changed an applier's progress row: (epoch, seq) before and
    /// after, what the row holds, and the transactions whose changes came with it.
    Committed {
        subtask: SubtaskId,
        applier: u16,
        before: Option<(u64, u64)>,
        after: (u64, u64),
        low_watermark: u64,
        done: Vec<u64>,
        transactions: Vec<u64>,
    },
}

impl Event {
    /// Of those that tell the story of a run.
    fn is_landmark(&self) -> bool {
        match self {
            Self::Fault(_)
            | Self::Healed
            | Self::MasterStarted { .. }
            | Self::MasterDied { .. }
            | Self::Leads { .. }
            | Self::LeadsNoMore { .. }
            | Self::TransferAsked { .. }
            | Self::HandsOver { .. }
            | Self::Placing(_)
            | Self::Broken { .. }
            | Self::WorkerStarted { .. }
            | Self::WorkerDied { .. }
            | Self::TakeoverBegan { .. }
            | Self::TakeoverEnded { .. }
            | Self::Fenced { .. } => true,
            Self::VoteSafe { .. }
            | Self::Installed { .. }
            | Self::Proposed { .. }
            | Self::Invoked { .. }
            | Self::Returned { .. }
            | Self::Failed { .. }
            | Self::Unknown { .. }
            | Self::Heard { .. }
            | Self::Committed { .. } => false,
        }
    }
}

/// An operation on a register.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Op {
    Put { key: String, value: Vec<u8>, seq: u64 },
    Read { key: String },
}

/// One entry as one node applied it.
pub struct AppliedEntry<'a> {
    pub node: u64,
    pub log_id: LogId,
    /// `None` for entries without a command.
    pub entry: Option<&'a dm_state::Entry>,
    pub reply: Option<&'a Reply>,
    pub before: &'a State,
    pub after: &'a State,
    /// Of the entry's bytes.
    pub hash: u64,
    pub digest: u64,
    /// No node applied this index before.
    pub is_first: bool,
}

/// A broken invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub invariant: &'static str,
    pub at: Duration,
    pub message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {:?}: {}", self.invariant, self.at, self.message)
    }
}

/// What is left of a run.
#[derive(Debug, Clone, Default)]
pub struct Summary {
    pub violation: Option<Violation>,
    pub last_events: Vec<String>,
    /// Faults, lives and leaderships.
    pub landmarks: Vec<String>,
    pub counts: BTreeMap<&'static str, u64>,
}

struct History {
    checkers: Vec<Box<dyn Checker>>,
    kept: VecDeque<(Duration, Event)>,
    /// The same for faults and what they did, which are few.
    landmarks: VecDeque<(Duration, Event)>,
    violation: Option<Violation>,
    counts: BTreeMap<&'static str, u64>,
    activity: Activity,
    highest: u64,
    next_proposal: u64,
}

thread_local! {
    static HISTORY: RefCell<Option<History>> = const { RefCell::new(None) };
}

fn with<R>(act: impl FnOnce(&mut History) -> R) -> R {
    HISTORY.with(|history| act(history.borrow_mut().as_mut().expect("invariant: inside a run")))
}

pub fn begin() {
    let history = History {
        checkers: checkers::all(),
        kept: VecDeque::new(),
        landmarks: VecDeque::new(),
        violation: None,
        counts: BTreeMap::new(),
        activity: Activity::default(),
        highest: 0,
        next_proposal: 1,
    };
    HISTORY.with(|present| *present.borrow_mut() = Some(history));
}

/// Ends the history and says what came of it.
pub fn end() -> Summary {
    let Some(history) = HISTORY.with(|present| present.borrow_mut().take()) else {
        return Summary::default();
    };

    let text = |events: &VecDeque<(Duration, Event)>| {
        events.iter().map(|(at, event)| format!("{:>9.3} {event:?}", at.as_secs_f64())).collect()
    };
    let last_events = text(&history.kept);
    let landmarks = text(&history.landmarks);
    Summary { violation: history.violation, last_events, landmarks, counts: history.counts }
}

/// What the run has achieved so far.
pub fn activity() -> Activity {
    with(|history| history.activity.clone())
}

pub fn is_broken() -> bool {
    with(|history| history.violation.is_some())
}

/// A number that names one proposal in the whole run.
pub fn next_proposal() -> u64 {
    with(|history| {
        history.next_proposal += 1;
        history.next_proposal
    })
}

/// Counts something for the run's summary.
pub fn count(what: &'static str) {
    with(|history| *history.counts.entry(what).or_default() += 1);
}

pub fn record(event: Event) {
    let at = runtime::world_time();
    runtime::note(hash_of(&event));
    with(|history| {
        let verdicts: Vec<_> = history
            .checkers
            .iter_mut()
            .map(|checker| (checker.name(), checker.event(at, &event)))
            .collect();
        history.judge(at, verdicts);
        history.activity.on_event(&event);

        let is_landmark = event.is_landmark();
        for (ring, is_wanted) in
            [(&mut history.landmarks, is_landmark), (&mut history.kept, !is_landmark)]
        {
            if is_wanted {
                if ring.len() == KEPT {
                    ring.pop_front();
                }
                ring.push_back((at, event.clone()));
            }
        }
    });
}

/// Something of the run has panicked.
pub fn panicked(message: String) {
    let at = runtime::world_time();
    with(|history| history.judge(at, vec![("panic", Err(message))]));
}

/// The run is over: what must have come true by now?
pub fn finish() {
    let at = runtime::world_time();
    with(|history| {
        let verdicts: Vec<_> =
            history.checkers.iter_mut().map(|checker| (checker.name(), checker.end(at))).collect();
        history.judge(at, verdicts);
    });
}

/// Time has passed: what must have come true by now?
pub fn tick() {
    let at = runtime::world_time();
    with(|history| {
        let verdicts: Vec<_> =
            history.checkers.iter_mut().map(|checker| (checker.name(), checker.tick(at))).collect();
        history.judge(at, verdicts);
    });
}

/// Applies an entry with production's machine and shows it to the checkers.
pub fn applying(node: u64, applied: &AppliedState, entry: LogEntry) -> io::Result<ApplyResponse> {
    let before = applied.state();
    let log_id = entry.log_id;
    let (command, hash) = match &entry.payload {
        EntryPayload::Normal(proposal) => {
            (codec::decode_command(&proposal.0).ok(), hash_of(&proposal.0))
        }
        EntryPayload::Blank => (None, 1),
        EntryPayload::Membership(membership) => (None, hash_of(&format!("{membership:?}"))),
    };

    let answer = applied.apply(entry)?;
    let after = applied.state();
    let digest = after.digest();
    let at = runtime::world_time();

    runtime::note(digest);
    with(|history| {
        let is_first = log_id.index > history.highest;
        history.highest = history.highest.max(log_id.index);
        if is_first {
            history.activity.on_state(&after);
        }

        let shown = AppliedEntry {
            node,
            log_id,
            entry: command.as_ref(),
            reply: answer.0.as_ref(),
            before: &before,
            after: &after,
            hash: hash ^ hash_of(&(log_id.leader_id.term, log_id.leader_id.node_id)),
            digest,
            is_first,
        };

        let verdicts: Vec<_> = history
            .checkers
            .iter_mut()
            .map(|checker| (checker.name(), checker.applied(at, &shown)))
            .collect();
        history.judge(at, verdicts);
    });

    Ok(answer)
}

impl History {
    fn judge(&mut self, at: Duration, verdicts: Vec<(&'static str, Result<(), String>)>) {
        for (invariant, verdict) in verdicts {
            if let Err(message) = verdict
                && self.violation.is_none()
            {
                self.violation = Some(Violation { invariant, at, message });
            }
        }
    }
}

/// The same on every machine and in every run: the hasher has fixed keys.
pub fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
