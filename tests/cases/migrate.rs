//! `dmctl migrate`, `make install` and the cluster without flags, with real servers and processes.

#[path = "migrate/cutover.rs"]
mod cutover;
#[path = "migrate/fixture.rs"]
mod fixture;
#[path = "migrate/grants.rs"]
mod grants;
#[path = "migrate/install.rs"]
mod install;
#[path = "migrate/interruptions.rs"]
mod interruptions;
#[path = "migrate/invoker_functions.rs"]
mod invoker_functions;
#[path = "migrate/options.rs"]
mod options;
#[path = "migrate/passwords.rs"]
mod passwords;
#[path = "migrate/proxy.rs"]
mod proxy;
#[path = "migrate/read_replica.rs"]
mod read_replica;
#[path = "migrate/refusals.rs"]
mod refusals;
#[path = "migrate/shard_column.rs"]
mod shard_column;
#[path = "migrate/signals.rs"]
mod signals;
