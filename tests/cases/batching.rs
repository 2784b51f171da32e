//! The target's work grows with the batches, not with the rows, and no guarantee pays for that.

mod blame;
mod cascades;
mod counts;
mod cutover;
mod differential;
mod key_types;
mod keyless;
mod limits;
mod scheduling;
