//! Who writes to a source's migrated tables, which kind of write block stops them, and whom else it
//! stops.
//!
//! Grant tables show who *can* write, and the process list who is seen using the tables. A block
//! stops the application's accounts whether or not they are seen. Accounts that DM does not lock
//! (administrators, and its own) pass the block; that prevents a cutover if they are seen, if
//! nobody else can be the application, or until `--accounts` says whether an administrator is the
//! application.

mod access;
mod footprint;
mod proposal;
mod session;
pub(crate) mod statement;

pub use self::{
    access::Login,
    footprint::{Code, CodeKind, Effect, Footprint},
    proposal::{Proposal, Situation},
    session::{ServerSession, Transaction},
};
pub use crate::account::Class;
