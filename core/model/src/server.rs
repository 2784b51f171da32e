//! What DM knows about a database server: its settings, its identity and the managed service that runs it, and which
//! settings DM requires.

pub mod check;
mod facts;
mod provider;
mod run;

pub use self::{
    facts::{Platform, ServerFacts, ServerIdentity},
    provider::Provider,
    run::ServerRun,
};
