//! "Ready" means that the application works in the target as it did in the source.

mod accounts;
mod behaviour;
mod charsets;
mod differential;
mod hindrances;
mod later_databases;
mod mirror;
mod object_findings;
mod objects;
mod passwords;
mod recorded;
mod tls;
