//! The web console of a real cluster, used over HTTP as by a browser without JavaScript.

#[path = "console/actions.rs"]
mod actions;
#[path = "console/client.rs"]
mod client;
#[path = "console/fixture.rs"]
mod fixture;
#[path = "console/outages.rs"]
mod outages;
#[path = "console/roles.rs"]
mod roles;
#[path = "console/statements.rs"]
mod statements;
