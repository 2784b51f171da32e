//! The write block of a cutover: it stops the application's writes to the sources, and proves that they have stopped.
//!
//! [`survey`] plans a block before anything changes, [`impose`] and [`lift`] carry the plan out, and a [`Watch`] collects
//! the evidence: the block is in force, no relevant transaction is open, and the binlog has no further write. The rules
//! are in `dm_cutover_rules::writers` and `dm_cutover_rules::writes`; this module reads and changes the servers.
//!
//! Connections that a dm-proxy holds stay open. They are spared by their IDs, so other sessions of their accounts are not.
//!
//! ```
//! use dm_cutover_machine::plan::{Account, Restriction};
//!
//! let lock = Restriction::LockedAccount(Account { user: "app".into(), host: "%".into() });
//! assert_eq!(dm_cutover::write_block::describe(&lock), "account app@% locked");
//! ```

mod activity;
mod binlog;
mod census;
mod grant_tables;
mod impose;
mod kill;
mod privileges;
mod problem;
mod query;
mod restriction;
mod survey;
mod watch;

pub use self::{
    impose::impose,
    restriction::{admit_reverse, describe, lift, reimpose},
    survey::{Survey, survey, survey_target},
    watch::Watch,
};
