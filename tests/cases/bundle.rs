//! `dmctl support-bundle`, with real servers and processes.

mod outages;
mod redaction;
mod unpacked;
