//! The names under which a session may have state. Too many names are harmless: the server is asked
//! about each.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::Untracked;

/// About 2 MB with names of the greatest length.
const MAX_TRACES: usize = 4096;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Trace {
    Untracked(Untracked),
    /// Database and name.
    TemporaryTable(Vec<u8>, Vec<u8>),
    /// The argument of `GET_LOCK`, in the client's charset; from a stored program, in UTF-8.
    Lock(Vec<u8>),
    UserVariable(Vec<u8>),
    /// A system variable that was assigned, by its name in MySQL 8.
    Variable(String),
    Role,
    /// A name that was called, in lower case and without its database.
    Routine(String),
    /// A stored program writes or locks rows.
    Write,
    DependsOnCharset,
    /// Database and name of a table that was used. This is no state.
    Table(Vec<u8>, Vec<u8>),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Footprint(pub(crate) BTreeSet<Trace>);

impl Footprint {
    pub(crate) fn add(&mut self, trace: Trace) {
        match trace {
            Trace::Table(..) if self.0.len() >= MAX_TRACES / 2 => false,
            _ if self.0.len() >= MAX_TRACES => self.0.insert(Trace::Untracked(Untracked::Size)),
            _ => self.0.insert(trace),
        };
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for trace in &other.0 {
            if !self.has(trace) {
                self.add(trace.clone());
            }
        }
    }

    pub(crate) fn has(&self, trace: &Trace) -> bool {
        self.0.contains(trace)
    }

    pub(crate) fn has_variable(&self, name: &str) -> bool {
        self.has(&Trace::Variable(name.to_owned()))
    }

    pub(crate) fn untracked(&self) -> Option<Untracked> {
        if let Some(Trace::Untracked(cause)) = self.0.first() { Some(*cause) } else { None }
    }

    /// The temporary tables and locks.
    pub(crate) fn resources(&self) -> impl Iterator<Item = &Trace> {
        self.0.range(Trace::TemporaryTable(Vec::new(), Vec::new())..Trace::UserVariable(Vec::new()))
    }

    /// Whether it has a temporary table or lock whose name means something else in another charset.
    pub(crate) fn has_non_ascii_resource(&self) -> bool {
        self.resources().any(|resource| {
            matches!(resource, Trace::Lock(name) if !name.is_ascii())
                || matches!(
                    resource,
                    Trace::TemporaryTable(database, name)
                        if !database.is_ascii() || !name.is_ascii()
                )
        })
    }
}
