//! Rate limits and the back-off of the full copy, with real servers and processes. The benchmark
//! measures the accuracy.

mod back_off;
mod limits;
mod task;
