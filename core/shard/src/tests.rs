//! Tests of the lock, through the messages that workers and operators send.

mod advice;
mod explore;
mod interleavings;
mod join;
mod large;
mod random;
mod scripts;
mod world;
