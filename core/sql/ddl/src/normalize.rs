//! Makes a statement independent of the source's session and version: writes out implicit defaults,
//! evaluates `IF [NOT] EXISTS`, and removes what the source has ignored.

pub(crate) mod charset_defaults;
pub(crate) mod create_index;
pub(crate) mod foreign_key;
mod guards;
pub(crate) mod timestamp;
