//! Which actions of the planner, and which causes of a wait, some lives have reached.

use std::collections::BTreeSet;

use dm_merge::{sweep, wait::Wait};
use dm_replication::coordinator::{Action, RejoinCause};

/// Defines `ALL` and the functions that name the variants. Their matches are exhaustive, so a new
/// variant does not compile until it is listed, and then has to be reached.
macro_rules! names {
    ($($function:ident($type:ty) { $($variant:ident)* })*) => {
        const ALL: &[&str] = &[$($(concat!(stringify!($function), " ", stringify!($variant)),)*)*];

        impl Coverage {
            $(pub(crate) fn $function(&mut self, value: &$type) {
                type Enum = $type;
                self.reached.insert(match value {
                    $(Enum::$variant { .. } => {
                        concat!(stringify!($function), " ", stringify!($variant))
                    })*
                });
            })*
        }
    };
}

/// What no life can reach: the simulated sources log nothing but rows.
const NOT_MODELLED: [&str; 1] = ["wait CopyObstacle"];

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    reached: BTreeSet<&'static str>,
}

names! {
    action(Action) { Nominate Rejoin RemoveGone Join }
    rejoin(RejoinCause) { Leftover Orphan ExtraRow DdlInBacklog UnknownRows Excluded }
    sweep(sweep::Action) { Delete Review Wait Keep }
    disposal(sweep::Disposal) { Delete SaveAndDelete }
    sighting(sweep::Sighting) { Gone Orphan Present }
    wait(Wait) {
        Quiet Replication Gone Inspection Unreadable Mismatch Sibling Rollout Sweep Drop FirstShard
        Copy LockAnswer Rejected CopyRetry CopyFailed CopyObstacle RunningCopy
        Stream RunningStream Partner Ddl Lock MovingKey OverdueKey DuplicateKey KeptRow Refusal
        NeedsCopy Paused Comparison
        LaggingSource LaggingShard TaskFile Columns ExtraRows MissingRows BusyKey Failure
    }
}

impl Coverage {
    pub fn add(&mut self, other: Self) {
        self.reached.extend(other.reached);
    }

    pub fn missing(&self) -> Vec<&'static str> {
        let names = ALL.iter().copied().filter(|name| !NOT_MODELLED.contains(name));
        names.filter(|name| !self.reached.contains(name)).collect()
    }
}
