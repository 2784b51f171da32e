//! The web console of a real cluster in a real Chromium, compared with dmctl and checked by axe-core.

#[path = "browser/chromium.rs"]
mod chromium;
#[path = "browser/cutover.rs"]
mod cutover;
#[path = "browser/fixture.rs"]
mod fixture;
#[path = "browser/operations.rs"]
mod operations;
#[path = "browser/page.rs"]
mod page;
#[path = "browser/tour.rs"]
mod tour;
#[path = "browser/wizard.rs"]
mod wizard;
