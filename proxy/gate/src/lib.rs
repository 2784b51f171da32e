//! Decides where a dm-proxy may send its clients' commands (ADR 81).
//!
//! The leader derives a [`Directive`] from the replicated state. The proxy passes it to its
//! [`Gate`], executes the [`Action`]s, and then reports the gate's [`Status`]. No rule depends on a
//! clock.
//!
//! ```
//! use dm_proxy_gate::{Action, Directive, Gate, Order, Side};
//!
//! let mut gate = Gate::default();
//! let directive =
//!     Directive { incarnation: 1, revision: 7, side: Side::Target, order: Order::Forward };
//! assert_eq!(gate.on_directive(directive), [Action::Forward(Side::Target)]);
//! // A deposed leader still believes in the source.
//! assert_eq!(gate.on_directive(Directive { revision: 5, side: Side::Source, ..directive }), []);
//! ```

mod directive;
mod gate;
#[cfg(test)]
mod tests;

pub use self::{
    directive::{Directive, Hold, Order, Policy, Side},
    gate::{Action, Gate, Phase, Status},
};
