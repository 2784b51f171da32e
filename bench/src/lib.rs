//! What `dm-bench` and `dm-bench-ha` measure: our code beside what it replaces, in one run. On real
//! servers, or one step alone (decoding, making SQL).

pub mod ha;
pub mod ratios;
pub mod tidb;
