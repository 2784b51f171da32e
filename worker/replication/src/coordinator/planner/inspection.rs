//! The planner's input from the source and the target, and the stored shards with whose table
//! definitions a candidate is compared.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_ddl::table::Table;
use dm_fence::{Mutant, ReadPoint, departure::StoredDeparture, roster::Phase};
use dm_model::{Location, TableName, error::Report};
use dm_schema::history::LaterStatement;

use crate::{config::Config, table_stream::TableState};

/// The state of the source and of the task's other shards at one time.
#[derive(Debug, Default)]
pub struct Inspection {
    /// The source's replicated tables.
    pub tables: BTreeSet<TableName>,
    /// The definition of each candidate that is not `unreadable`; `None` if the source has said
    /// that it has no such table, or the task excludes it.
    pub candidates: BTreeMap<TableName, Option<Table>>,
    /// The candidates that DM's account may not read, each with the error and the GRANT that it
    /// needs. They may or may not exist.
    pub unreadable: BTreeMap<TableName, (Report, String)>,
    /// The end of the binlog after both were read.
    pub end: Location,
    /// The departures of all sources of the task. They are read after the candidates' rows in
    /// `dm_table_stream` were committed.
    pub departures: Vec<StoredDeparture>,
    /// The definitions with which the [returning](Self::returning) shards have left.
    pub former: Vec<(TableName, Table)>,
    /// The candidates' target tables that are vacated, and are being swept or about to be dropped.
    pub vacated: Vec<TableName>,
    /// For each [`Backlog`] that could be read, its statements about the table.
    pub backlogs: BTreeMap<TableName, Vec<LaterStatement>>,
    /// For the candidates' target tables, a member for each definition.
    pub(super) members: BTreeMap<TableName, Vec<MemberDef>>,
    /// For each target table, the first candidate of all sources, after its source.
    pub(super) first_candidates: BTreeMap<TableName, (String, TableName)>,
}

/// The part of the binlog that a detached table has yet to apply.
#[derive(Debug, Clone)]
pub struct Backlog {
    pub table: TableName,
    pub start: ReadPoint,
}

/// How the shard-DDL lock counts a stored shard.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Vote {
    pub target: TableName,
    /// The member waits for the lock, so the target may not have its definition yet.
    is_at_ddl: bool,
}

/// The stored definition of a member, without its ignored columns.
#[derive(Debug, Clone)]
pub(super) struct MemberDef {
    pub(super) table: TableName,
    pub(super) table_def: Arc<Table>,
    pub(super) is_at_ddl: bool,
}

impl Inspection {
    /// Has only the source's replicated `tables`.
    pub fn new(tables: BTreeSet<TableName>) -> Self {
        Self { tables, ..Self::default() }
    }

    /// The target tables of the readable candidates.
    pub fn targets(&self, config: &Config) -> BTreeSet<TableName> {
        let own = config.source.as_str();
        self.candidates.keys().filter_map(|table| target_of(config, own, table)).collect()
    }

    pub fn add_member(&mut self, config: &Config, table: &TableName, vote: Vote, stored: &Table) {
        let table_def = config.ignored_columns.of(table).table(stored).into_owned().into();
        let member = MemberDef { table: table.clone(), table_def, is_at_ddl: vote.is_at_ddl };
        self.members.entry(vote.target).or_default().push(member);
    }

    /// Adds the candidates that the roster has, each after its source. The departures must have
    /// been added.
    pub fn add_candidates<'a>(
        &mut self,
        config: &Config,
        candidates: impl Iterator<Item = (&'a str, &'a TableName)>,
    ) {
        // A tenant that returns fits with its former definitions, but a new one may have to wait
        // for it. The order is the same for all tables, so that no two tenants wait for each other.
        let departed = self.departures.iter().map(|stored| &stored.departure.shard.schema);
        let departed: BTreeSet<&String> = departed.collect();
        let mut candidates: Vec<_> = candidates.collect();
        candidates
            .sort_by_key(|(source, table)| (!departed.contains(&table.schema), *source, *table));

        for (source, table) in candidates {
            if let Some(target) = target_of(config, source, table) {
                self.first_candidates
                    .entry(target)
                    .or_insert_with(|| (source.to_owned(), table.clone()));
            }
        }
    }

    /// The candidate that has to create the target of `table`, if that has no member and it is
    /// another one. The lock takes the table's definition from the first shard that it admits, so
    /// no other may create the table or have it altered.
    pub(super) fn founder(&self, config: &Config, table: &TableName) -> Option<&TableName> {
        let own = config.source.as_str();
        let target = target_of(config, own, table).filter(|it| !self.members.contains_key(it))?;
        let (source, first) = self.first_candidates.get(&target)?;
        ((source.as_str(), first) != (own, table)
            && !Mutant::JoinsATableThatIsNotCreated.is_chosen())
        .then_some(first)
    }

    /// The departures of shards that had the name of a candidate, on any source.
    pub fn returning(&self) -> impl Iterator<Item = &StoredDeparture> {
        self.departures.iter().filter(|it| self.candidates.contains_key(&it.departure.shard))
    }

    /// The candidates' target tables that may be vacated: shards have left them, and no member
    /// counts.
    pub fn without_members(&self, config: &Config) -> BTreeSet<TableName> {
        let mut targets = self.targets(config);
        targets.retain(|target| {
            !self.members.contains_key(target)
                && self.departures.iter().any(|stored| stored.departure.target == *target)
        });
        targets
    }
}

impl Vote {
    /// `None` unless the table of `source` is a member whose definition the lock counts. `state` is
    /// that of a detached table.
    pub fn of(
        config: &Config,
        (source, table): (&str, &TableName),
        phase: Phase,
        state: Option<&TableState>,
    ) -> Option<Self> {
        // The lock ignores the definition of a shard that cannot resume without a new copy.
        let needs_copy = matches!(
            state,
            Some(TableState::NeedsCopy(_) | TableState::Copy { can_resume: false, .. })
        );
        if phase != Phase::Member || needs_copy {
            return None;
        }

        let is_at_ddl = matches!(state, Some(TableState::AtShardDdl(_)));
        Some(Self { target: target_of(config, source, table)?, is_at_ddl })
    }
}

/// `None` if the task does not replicate this table of this source.
fn target_of(config: &Config, source: &str, table: &TableName) -> Option<TableName> {
    let (allowed, router) = if source == config.source.as_str() {
        (&config.block_allow, &config.router)
    } else {
        let mut others = config.merges.others.rules().iter();
        let rules = others.find(|it| it.source.as_str() == source && !it.is_removed())?;
        (&rules.allowed, &rules.router)
    };

    let route = router.route_table(table, source).ok()?;
    allowed.allows_table(table).then_some(route.table)
}
