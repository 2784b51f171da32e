//! The default database and the system variables of a session. They determine what a statement
//! means.

use std::collections::BTreeMap;

#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// In the client's charset.
    pub(crate) database: Option<Vec<u8>>,
    /// Names as in MySQL 8, and literals. Other system variables have the server's default.
    pub(crate) variables: BTreeMap<String, String>,
}
