//! The web console of a real cluster, used over HTTP as by a browser without JavaScript.

mod actions;
pub(crate) mod client;
mod fixture;
mod links;
mod outages;
mod roles;
mod second_thoughts;
mod standing;
mod statements;
