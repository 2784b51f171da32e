//! `task-mode: dump` and the storage under it, with real servers, workers, SeaweedFS and myloader.

#[path = "dump/faults.rs"]
mod faults;
#[path = "dump/fixture.rs"]
mod fixture;
#[path = "dump/round_trip.rs"]
mod round_trip;
#[path = "dump/storage.rs"]
mod storage;
