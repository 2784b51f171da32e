//! The proxy's state machine. A proxy may give up a hold until it is complete; from then on only a
//! newer directive lets it forward again.
//!
//! A directive's `Order` is what the leader demands, an `Action` is what this proxy must do for
//! that, and its `Phase` is the result. A hold is complete when every session has stopped
//! (`Phase::Held`); the leader may then rely on it (ADR 81).

use serde::{Deserialize, Serialize};

use crate::{Directive, Hold, Order, Policy, Side};

/// What the proxy does with its sessions. Every action cancels a hold that is still incomplete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Serves clients on this side. Held sessions resume, and move if they are on the other side.
    /// It names another side than before only after a complete hold or a `Close`. Unless `Prepare`
    /// follows, no hold is expected.
    Forward(Side),
    /// Keeps a standby connection to the other side for every session.
    Prepare(Policy),
    /// Stops new logins, and every session where it can move. Answered by [`Gate::on_held`], or
    /// after [`Policy::max_hold_ms`] by [`Gate::on_hold_failed`].
    Hold(Hold),
    /// Closes every session, and serves nobody.
    Close,
}

/// What the sessions do once all [`Action`]s are executed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// There is no session.
    #[default]
    Closed,
    /// Under [`Order::Hold`], this means that the hold has failed.
    Forwarding,
    Holding,
    Held,
}

/// What a proxy reports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The newest directive that it obeys.
    pub directive: Option<Directive>,
    pub phase: Phase,
    /// The masters were restored from a backup, or replaced, and may lack a cutover. It obeys them
    /// again after a restart.
    pub is_contradicted: bool,
}

impl Status {
    /// Whether the proxy forwards nothing until the replicated state demands something else than
    /// `directive`.
    pub fn has_stopped_for(&self, directive: &Directive) -> bool {
        self.obeys(directive) && matches!(self.phase, Phase::Held | Phase::Closed)
    }

    /// Whether the proxy has received the order of `directive`, at its revision or a later one.
    pub fn obeys(&self, directive: &Directive) -> bool {
        self.directive.is_some_and(|own| {
            own.revision >= directive.revision
                && Directive { revision: directive.revision, ..own } == *directive
        })
    }

    /// The directive with which this proxy may start after a restart if it reaches no master.
    /// `None` if it is held or closed: a cutover may then go on without it, so the restarted proxy
    /// must serve nobody. A status may be reported only after this value is on disk.
    pub fn resumable(&self) -> Option<Directive> {
        if !matches!(self.phase, Phase::Forwarding | Phase::Holding) {
            return None;
        }

        let directive = self.directive?;
        // The successor attaches before it hears a leader, so each directive that it receives is
        // newer than this one.
        Some(Directive { revision: 0, order: Order::Forward, ..directive })
    }

    /// The word in the proxy's log and metrics.
    pub fn as_str(&self) -> &'static str {
        match self.phase {
            _ if self.is_contradicted => "contradicted",
            Phase::Closed => "waiting",
            Phase::Forwarding => "forwarding",
            Phase::Holding => "holding",
            Phase::Held => "held",
        }
    }
}

/// One for each process. It serves nobody before its first directive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gate(Status);

impl Gate {
    /// May be reported only after the actions that were returned so far have taken effect.
    pub fn status(&self) -> Status {
        self.0
    }

    /// Returns the actions in order. A directive that is late, or repeats the last order, causes
    /// none.
    pub fn on_directive(&mut self, new: Directive) -> Vec<Action> {
        let old = self.0.directive;
        if old.is_some_and(|old| (new.incarnation, new.revision) <= (old.incarnation, old.revision))
        {
            return Vec::new();
        }
        let is_of_other_log = old.is_some_and(|old| old.incarnation != new.incarnation);
        self.obey(new, is_of_other_log)
    }

    /// As [`Gate::on_directive`], for another cluster than that of the last directive. Unless the
    /// gate is contradicted afterwards, it belongs to that cluster.
    pub fn on_foreign_directive(&mut self, new: Directive) -> Vec<Action> {
        self.obey(new, self.0.directive.is_some())
    }

    /// `is_of_other_log`: `new` does not continue the log of the last directive.
    fn obey(&mut self, new: Directive, is_of_other_log: bool) -> Vec<Action> {
        let Status { directive: old, phase, .. } = self.0;
        let keeps_side = old.is_none_or(|old| old.side == new.side);
        let is_serving = matches!(phase, Phase::Forwarding | Phase::Holding);

        // A backup or a new cluster does not know all that has happened, so it can only confirm
        // what the proxy does anyway.
        let confirms =
            is_serving && keeps_side && matches!(new.order, Order::Forward | Order::Prepare(_));
        self.0.is_contradicted = is_of_other_log && !confirms;

        if self.0.is_contradicted {
            return Vec::new();
        }

        self.0.directive = Some(new);
        if keeps_side && old.is_some_and(|old| old.order == new.order) {
            return Vec::new();
        }

        let forward = Action::Forward(new.side);
        let (phase, mut actions) = match (new.order, phase) {
            (Order::Forward, _) => (Phase::Forwarding, vec![forward]),
            (Order::Prepare(policy), _) => {
                (Phase::Forwarding, vec![forward, Action::Prepare(policy)])
            }
            // The proxy already forwards nothing.
            (Order::Hold(_) | Order::Wait | Order::Close, Phase::Closed)
            | (Order::Wait, Phase::Held) => (phase, Vec::new()),
            // The last order has already prepared the sessions for this policy.
            (Order::Hold(hold), _)
                if keeps_side
                    && old.is_some_and(|old| old.order == Order::Prepare(hold.policy)) =>
            {
                (Phase::Holding, vec![Action::Hold(hold)])
            }
            // The proxy has missed `Prepare`, or this is a further attempt.
            (Order::Hold(hold), _) => {
                (Phase::Holding, vec![forward, Action::Prepare(hold.policy), Action::Hold(hold)])
            }
            // `Wait` without a complete hold: sessions may be inside transactions, and cannot be
            // kept.
            (Order::Wait | Order::Close, _) => (Phase::Closed, vec![Action::Close]),
        };

        // An operator has removed this proxy, and the application has moved without it.
        if is_serving && !keeps_side && phase != Phase::Closed {
            actions.insert(0, Action::Close);
        }
        self.0.phase = phase;

        actions
    }

    /// Every session is held and can move. The result of an earlier hold is ignored.
    pub fn on_held(&mut self, hold: Hold) {
        if self.holding(hold).is_some() {
            self.0.phase = Phase::Held;
        }
    }

    /// The hold has reached its limit. Releases everybody, unless that hold is complete or over.
    pub fn on_hold_failed(&mut self, hold: Hold) -> Vec<Action> {
        let Some(side) = self.holding(hold) else { return Vec::new() };
        self.0.phase = Phase::Forwarding;
        vec![Action::Forward(side), Action::Prepare(hold.policy)]
    }

    fn holding(&self, hold: Hold) -> Option<Side> {
        let directive = self.0.directive?;
        (self.0.phase == Phase::Holding && directive.order == Order::Hold(hold))
            .then_some(directive.side)
    }
}
