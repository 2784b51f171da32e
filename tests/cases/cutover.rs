//! `dmctl cutover` between MariaDB, MySQL and TiDB.

#[path = "cutover/closed.rs"]
mod closed;
#[path = "cutover/comparison.rs"]
mod comparison;
#[path = "cutover/findings.rs"]
mod findings;
#[path = "cutover/fixture.rs"]
mod fixture;
#[path = "cutover/objects.rs"]
mod objects;
#[path = "cutover/prepare.rs"]
mod prepare;
#[path = "cutover/programs.rs"]
mod programs;
#[path = "cutover/proof.rs"]
mod proof;
#[path = "cutover/reverse.rs"]
mod reverse;
#[path = "cutover/safeguards.rs"]
mod safeguards;
#[path = "cutover/traffic.rs"]
mod traffic;
#[path = "cutover/undo.rs"]
mod undo;
