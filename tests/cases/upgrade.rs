//! Upgrades: from the frozen files of each release, and from other programs under writes. Newer
//! formats are refused.

mod archive;
mod migrations;
mod record;
mod refusals;
mod releases;
mod rolling;
mod site;
