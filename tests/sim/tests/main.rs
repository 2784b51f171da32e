//! The simulations, as one program, so that the generic code which they share is compiled once.

mod cutover_seeds;
mod elections;
mod lasting_faults;
mod meta;
mod mutants;
mod seeds;
mod slow_elections;
