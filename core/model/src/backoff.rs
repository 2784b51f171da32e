//! How long to wait between tries of an operation that fails temporarily. The caller sleeps; this
//! module only computes.

use std::time::Duration;

/// Pauses that double from the first to the longest.
#[derive(Debug, Clone)]
pub struct Pauses {
    first: Duration,
    longest: Duration,
    next: Duration,
}

impl Pauses {
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, next: first }
    }

    /// The pause before the next try.
    pub fn after_failure(&mut self) -> Duration {
        let pause = self.next.min(self.longest);
        self.next = pause.saturating_mul(2);
        pause
    }

    /// After a success: the next failure starts with the first pause again.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_begin_again_after_a_success() {
        let mut pauses = Pauses::new(Duration::from_millis(100), Duration::from_millis(350));
        let next: Vec<_> = (0..4).map(|_| pauses.after_failure().as_millis()).collect();
        assert_eq!(next, [100, 200, 350, 350]);
        pauses.reset();
        assert_eq!(pauses.after_failure().as_millis(), 100);
    }
}
