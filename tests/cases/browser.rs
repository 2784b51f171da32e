//! The web console of a real cluster in a real Chromium, compared with dmctl and checked by
//! axe-core.

mod chromium;
mod cutover;
mod fixture;
mod operations;
mod page;
mod tour;
mod variants;
mod wizard;
