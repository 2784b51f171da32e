//! `task-mode: dump` and the storage under it, with real servers, workers, SeaweedFS and myloader.

mod faults;
mod fixture;
mod round_trip;
mod storage;
