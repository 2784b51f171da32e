//! `dmctl cutover` between MariaDB, MySQL and TiDB.

mod closed;
mod comparison;
mod findings;
pub(crate) mod fixture;
mod objects;
mod prepare;
mod programs;
mod proof;
mod rescans;
mod restored;
mod reverse;
mod safeguards;
mod sick_leader;
mod traffic;
mod undo;
mod unindexed;
