//! The behaviour of servers on which we rely: how they compare texts, how users log in, and what they refuse.

#[path = "servers/charsets.rs"]
mod charsets;
#[path = "servers/collations.rs"]
mod collations;
#[path = "servers/conversions.rs"]
mod conversions;
#[path = "servers/dump_threads.rs"]
mod dump_threads;
#[path = "servers/join.rs"]
mod join;
#[path = "servers/login.rs"]
mod login;
#[path = "servers/plain_reads.rs"]
mod plain_reads;
#[path = "servers/reserved.rs"]
mod reserved;
#[path = "servers/settings.rs"]
mod settings;
#[path = "servers/substitutes.rs"]
mod substitutes;
#[path = "servers/translation.rs"]
mod translation;
#[path = "servers/workarounds.rs"]
mod workarounds;
