//! The model checks, as one program, so that the generic code which they share is compiled once.

mod batches;
mod cascades;
mod exhaustive;
mod mutants;
