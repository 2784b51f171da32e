//! Derives a stream of random numbers for each part of a run, so that one part's draws do not shift
//! those of another.

use fastrand::Rng;

/// The stream of `seed` that has the name `purpose`.
pub fn stream(seed: u64, purpose: &str) -> Rng {
    purpose
        .bytes()
        .fold(Rng::with_seed(seed), |mut rng, byte| Rng::with_seed(rng.u64(..) ^ u64::from(byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If an upgrade of `fastrand` changed the numbers, the seeds in reports and in
    /// docs/development/proofs.md would be useless.
    #[test]
    fn a_seed_means_the_same_stream_for_ever() {
        let mut rng = stream(1, "plan");
        assert_eq!(
            [rng.u64(..), rng.u64(..)],
            [4_679_828_670_592_166_916, 14_562_204_147_360_552_381]
        );
        assert_ne!(stream(1, "plan").u64(..), stream(1, "bank").u64(..));
    }
}
