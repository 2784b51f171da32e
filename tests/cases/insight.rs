//! `explain`, the timeline and the webhook, with real servers and processes.

mod explain;
pub(crate) mod migration;
mod progress;
mod receiver;
mod slow_link;
mod webhook;
