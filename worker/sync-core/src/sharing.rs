//! Whether other sources of the task have tables that go to the same place in the target.
//!
//! Rules tell where their tables can go. Where a table of the same name would simply keep its name, they do not tell whether there is
//! one: the target's progress tables do. They are asked for each DDL anew, since other sources get and lose tables at any time.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::TableName;
use dm_rules::{OtherSources, route::Reachability};

/// What a DDL changes in the target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TargetObject {
    Schema(String),
    Table(TableName),
}

/// What is known for the DDL that is being read.
#[derive(Debug, Default)]
pub struct Sharing {
    answers: BTreeMap<TargetObject, bool>,
    asked: BTreeSet<TargetObject>,
}

impl Sharing {
    /// Whether other sources have something that goes there. Not known yet: they may.
    pub fn with_others(&self, others: &OtherSources, object: &TargetObject) -> bool {
        match way(others, object) {
            Reachability::None => false,
            Reachability::SameName => self.answers.get(object).copied().unwrap_or(true),
            Reachability::Route => true,
        }
    }

    /// Whether only an answer tells, and none has come.
    pub fn is_unknown(&self, others: &OtherSources, object: &TargetObject) -> bool {
        way(others, object) == Reachability::SameName && !self.answers.contains_key(object)
    }

    /// Notes that somebody is asked. False when that was so already.
    pub fn ask(&mut self, object: &TargetObject) -> bool {
        self.asked.insert(object.clone())
    }

    pub fn is_asked(&self, object: &TargetObject) -> bool {
        self.asked.contains(object)
    }

    /// Ignored when nobody asked (late, twice).
    pub fn answer(&mut self, object: TargetObject, is_shared: bool) {
        if self.asked.remove(&object) {
            self.answers.insert(object, is_shared);
        }
    }

    /// The DDL is read: for the next one it may be otherwise.
    pub fn forget(&mut self) {
        self.answers.clear();
    }
}

fn way(others: &OtherSources, object: &TargetObject) -> Reachability {
    match object {
        TargetObject::Schema(schema) => others.way_to_schema(schema),
        TargetObject::Table(table) => others.way_to(table),
    }
}
