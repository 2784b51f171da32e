//! Who waits for a validator, and the lease through which the masters say so.
//!
//! The lease is one timestamp in the target. It expires unless it is renewed, so the validator's
//! load limit returns even if the leader dies. Its remaining time tells a cutover from a dry run.

use std::time::Duration;

/// With any urgency, a validator runs in mode `full` without a budget, whatever its other settings
/// are, and does not scan tables that already have a result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    #[default]
    None,
    /// A checklist waits for results, but the application is not affected.
    Checklist,
    /// A cutover or a rehearsal is running, and every delay may add to the outage. The validator
    /// then polls its servers and saves its status about a hundred times a second.
    Cutover,
}

impl Urgency {
    /// The interval between the renewals of a lease.
    pub const RENEWAL: Duration = Duration::from_secs(2);

    /// How long the lease lasts after a renewal.
    pub const fn lease(self) -> Duration {
        Duration::from_secs(match self {
            Self::None => 0,
            Self::Checklist => 10,
            Self::Cutover => 15,
        })
    }

    /// The urgency of a lease that expires after `remaining`.
    pub fn of_lease(remaining: Duration) -> Self {
        if remaining > Self::Checklist.lease() {
            Self::Cutover
        } else if remaining.is_zero() {
            Self::None
        } else {
            Self::Checklist
        }
    }

    pub fn is_urgent(self) -> bool {
        self != Self::None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_keeps_its_urgency_although_one_renewal_is_missed() {
        for urgency in [Urgency::None, Urgency::Checklist, Urgency::Cutover] {
            for age in [Duration::ZERO, Urgency::RENEWAL, 2 * Urgency::RENEWAL] {
                assert_eq!(Urgency::of_lease(urgency.lease().saturating_sub(age)), urgency);
            }
        }
    }
}
