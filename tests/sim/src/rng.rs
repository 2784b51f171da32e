//! Raft's source of randomness.
//!
//! All random numbers of a run come from one generator in one thread, in the order of events, so
//! the seed determines everything.

use crate::runtime::draw;

/// Handed to Raft: draws from the run's generator, never from the operating system.
#[derive(Debug, Clone, Copy)]
pub struct Shared;

impl rand_core::TryRng for Shared {
    type Error = !;

    fn try_next_u32(&mut self) -> Result<u32, !> {
        Ok(draw(|rng| rng.u32(..)))
    }

    fn try_next_u64(&mut self) -> Result<u64, !> {
        Ok(draw(|rng| rng.u64(..)))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), !> {
        draw(|rng| rng.fill(bytes));
        Ok(())
    }
}
