//! Lists the source tables that the validator must compare with the target, and builds a plan for
//! each: the compared columns, the key, and a reader (query builder) for each side.
//!
//! Shards may be in the validator's own source (`OWN`) or in its peers. `Scope::Table` compares an
//! unmerged table, and `Scope::Shard` the rows of one shard. `Scope::AllShards` reads every shard,
//! to find rows that only the target has, or to compare a merged table without a unique key.
//!
//! A `Shard` is here any source table, merged or not, and its group is all source tables with the
//! same target. The group's first shard also answers for the rows that only the target has. To fold
//! is here to convert a name to lower case. Omission has two senses: `Omissions` are the DROPs and
//! TRUNCATEs that replication has not applied, and `omission` is a filter that makes rows differ on
//! purpose.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use dm_config::{SubtaskConfig, subtask::Rules};
use dm_ddl::{
    SqlMode,
    table::{Table, parse_create},
};
use dm_fence::roster::Phase;
use dm_model::{NameRule, SourceId, TableName};
use dm_mysql::{ServerFacts, presence::Presence};
use dm_projection::Projection;
use dm_rules::{
    EventName, event_filter::FilterDecision, other_sources::SourceRules, reachability::Reachability,
};
use dm_store::{
    roster::Roster,
    validation::{OmissionSummary, RecordScope},
};
use dm_validation::{
    ComparisonSide,
    record::{Leftovers, Omissions, TableState},
    table_plan::{Scope, TablePlan},
};

use crate::{
    error::{Error, Result},
    servers::{Connection, Servers},
    subtask::{OWN, Subtask},
};

#[derive(Default)]
pub(crate) struct Catalog {
    pub(crate) tables: BTreeMap<TableName, Arc<Entry>>,
    /// The names by their lower case.
    folded: BTreeMap<TableName, Vec<TableName>>,
    /// Whether the source ignores case.
    folds: bool,
    /// The [`OmissionSummary::version`] that the list reflects.
    pub(crate) version: u64,
    /// The sources for which a table [has unknown shards](Entry::has_unknown_shards).
    pub(crate) unknown_sources: BTreeSet<SourceId>,
    /// The target tables that have leftover rows, but no source table any more. The rows are not
    /// counted yet. Only the task's first source lists these tables.
    pub(crate) abandoned: Vec<Leftovers>,
}

/// A table of the subtask's own source.
pub(crate) struct Entry {
    pub(crate) shard: Shard,
    /// All source tables with the same target, including this one, but no other candidate. Every
    /// subtask has them in the same order.
    pub(crate) group: Arc<[Shard]>,
    /// Whether a source without a subtask may have written to the target table too.
    pub(crate) has_unknown_shards: bool,
    /// The target has rows of a source or a table that has left the task.
    has_removed_shards: bool,
    /// The omitted DDLs of the target table, if it has ever had any.
    pub(crate) omissions: Option<Omissions>,
    /// The source's estimates.
    pub(crate) n_rows: u64,
    pub(crate) n_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Shard {
    pub(crate) source_idx: usize,
    pub(crate) name: TableName,
    pub(crate) target: TableName,
    /// The target columns that the route fills from the source, database or table name, with their
    /// values.
    extracted: Vec<(String, String)>,
    projection: Projection,
    /// Why the task makes rows differ on purpose.
    omission: Option<&'static str>,
    /// An event filter drops the table's DELETEs.
    keeps_deleted_rows: bool,
    /// It has no rows in the target yet.
    is_candidate: bool,
    /// Only the roster has it, because DM's account may not see it. It stays in its group, so that
    /// comparisons fail instead of taking its rows for extra ones.
    is_hidden: bool,
}

/// A plan, and the shard behind each of its source readers.
pub(crate) struct Comparison {
    pub(crate) entry: Arc<Entry>,
    pub(crate) shards: Vec<Shard>,
    pub(crate) plan: TablePlan,
}

/// A comparison, or the state of a table that has none.
pub(crate) type Planned = std::result::Result<Arc<Comparison>, TableState>;

impl Catalog {
    pub(crate) async fn list(subtask: &Subtask, servers: &mut Servers) -> Result<Self> {
        let names = NameRule::of(servers.target.facts());
        let key = |target: &TableName| names.fold_table(target);
        let target_of = |shard: &Shard| key(&shard.target);

        // The roster is read last, so that it is not older than the summary's version.
        let summary = omission_summary(subtask, &mut servers.target).await?;
        let roster = servers.target.roster(&subtask.config).await?;
        let is_first = subtask.peers.iter().all(|peer| peer.id.source > subtask.config.id.source);
        let open: Vec<_> = if is_first { summary.open_omissions().collect() } else { Vec::new() };

        let own =
            list_shards(&subtask.config, OWN, servers.sources.get(OWN).await?, &roster).await?;
        let mut shards: Vec<Shard> = own.iter().map(|(shard, ..)| shard.clone()).collect();

        for (peer, source_idx) in subtask.peers.iter().zip(1..) {
            let rules = peer.rules()?;
            // Connect to a peer only if its rules could route a table to one of our targets
            // (`reachability_of`).
            let own_targets = own.iter().map(|(it, ..)| &it.target);
            if own_targets.chain(open.iter().map(|it| &it.target)).any(|target| {
                rules.router.reachability_of(target, &rules.block_allow) != Reachability::None
            }) {
                let source = servers.sources.get(source_idx).await?;
                let listed = list_shards(peer, source_idx, source, &roster).await?;
                shards.extend(listed.into_iter().map(|(shard, ..)| shard));
            }
        }

        shards.retain(|shard| !shard.is_candidate);
        shards.sort_by_cached_key(|shard| {
            (
                target_of(shard),
                subtask.source(shard.source_idx).id.source.clone(),
                shard.name.clone(),
            )
        });

        let groups: BTreeMap<TableName, Arc<[Shard]>> = shards
            .chunk_by(|a, b| target_of(a) == target_of(b))
            .map(|group| (target_of(&group[0]), group.into()))
            .collect();
        let folds = servers.sources.get(OWN).await?.facts().lower_case_table_names != 0;
        let mut catalog = Self { folds, version: summary.version, ..Self::default() };

        for omissions in open.into_iter().filter(|it| !groups.contains_key(&key(&it.target))) {
            catalog.abandoned.push(uncounted(subtask, omissions, &[]));
        }

        for (shard, n_rows, n_bytes) in own {
            let has_unknown_shards = has_unknown_shards(subtask, &shard.target);
            if has_unknown_shards {
                catalog.unknown_sources.extend(unknown_sources(subtask, &shard.target).cloned());
            }
            let has_removed_shards = has_removed_shards(subtask, &shard.target);

            let name = shard.name.clone();
            let omissions = summary.omissions_of(&shard.target).cloned();
            let members = groups.get(&target_of(&shard)).map_or_else(Arc::default, Arc::clone);
            let group = if shard.is_candidate {
                members.iter().chain([&shard]).cloned().collect()
            } else {
                members
            };

            catalog.folded.entry(fold(&name)).or_default().push(name.clone());
            catalog.tables.insert(
                name,
                Arc::new(Entry {
                    shard,
                    group,
                    has_unknown_shards,
                    has_removed_shards,
                    omissions,
                    n_rows,
                    n_bytes,
                }),
            );
        }

        Ok(catalog)
    }

    pub(crate) fn find(&self, name: &TableName) -> Option<&Arc<Entry>> {
        let exact = self.tables.get(name);
        if exact.is_some() || !self.folds {
            return exact;
        }

        self.tables.get(self.spellings(name).last()?)
    }

    /// The tables that have this name if case is ignored.
    pub(crate) fn spellings(&self, name: &TableName) -> &[TableName] {
        self.folded.get(&fold(name)).map_or(&[], Vec::as_slice)
    }
}

impl Entry {
    pub(crate) fn is_merged(&self) -> bool {
        self.group.len() > 1 || self.has_unknown_shards || self.has_removed_shards
    }

    /// Whether it is merged, and no column identifies its rows.
    pub(crate) fn is_unmarked(&self) -> bool {
        self.is_merged() && self.shard.extracted.is_empty()
    }

    /// The scope that covers this table's own rows.
    pub(crate) fn own_scope(&self) -> Scope {
        if self.is_merged() { Scope::Shard } else { Scope::Table }
    }

    /// Whether this table's scan includes [`Scope::AllShards`].
    pub(crate) fn leads_group(&self) -> bool {
        self.is_merged() && self.group[0] == self.shard
    }

    /// Why rows that only the target has are no difference, if so.
    pub(crate) fn reason_for_extra_rows(&self, subtask: &Subtask) -> Option<&'static str> {
        let leftovers = self.has_leftovers().then_some("a DROP or TRUNCATE has left rows");
        self.reason_for_other_rows(subtask).or(leftovers)
    }

    /// Why the target may have rows that DM must never delete, if so.
    pub(crate) fn reason_for_other_rows(&self, subtask: &Subtask) -> Option<&'static str> {
        reason_for_other_rows(subtask, &self.shard.target, &self.group)
    }

    /// Whether an omitted DROP or TRUNCATE may have left rows in the target.
    pub(crate) fn has_leftovers(&self) -> bool {
        self.omissions.as_ref().is_some_and(Omissions::are_open)
    }

    /// The record of the target table's leftover rows, without their count. Only the group's first
    /// shard has it, and only while an omission is open.
    pub(crate) fn leftovers(&self, subtask: &Subtask) -> Option<Leftovers> {
        let omissions = self.omissions.as_ref().filter(|it| it.are_open())?;
        (self.group[0] == self.shard).then(|| uncounted(subtask, omissions, &self.group))
    }

    /// A checksum of the shards and omissions on which this table's result depends. The result is
    /// discarded when it changes. `None` unless this is the first shard of a target table that is
    /// merged or has omissions, or DM's account may not see it.
    pub(crate) fn basis(&self, subtask: &Subtask) -> Option<u64> {
        if self.group[0] != self.shard || (!self.is_merged() && self.omissions.is_none()) {
            return self.shard.is_hidden.then_some(0);
        }

        let mut hasher = DefaultHasher::new();
        (&self.omissions, self.leftovers(subtask)).hash(&mut hasher);
        for shard in self.group.iter() {
            (subtask.source(shard.source_idx).id.source.as_str(), &shard.name).hash(&mut hasher);
            if shard.is_hidden {
                "hidden".hash(&mut hasher);
            }
        }

        // A scan that has ignored extra rows must not count once that source is known, even if it
        // has no shard of this table.
        if self.has_unknown_shards {
            "unknown shards".hash(&mut hasher);
        }

        Some(hasher.finish())
    }

    /// Reads the current definitions, and builds the comparison for `scope`. The outer error is a
    /// failure that may pass; the inner one is the table's result.
    pub(crate) async fn plan(
        self: &Arc<Self>,
        scope: Scope,
        subtask: &Subtask,
        servers: &mut Servers,
    ) -> Result<Planned> {
        let shards =
            if scope == Scope::AllShards { self.group.to_vec() } else { vec![self.shard.clone()] };
        self.plan_of(scope, shards, subtask, servers).await
    }

    /// As [`plan`](Self::plan), for the given shards.
    pub(crate) async fn plan_of(
        self: &Arc<Self>,
        scope: Scope,
        shards: Vec<Shard>,
        subtask: &Subtask,
        servers: &mut Servers,
    ) -> Result<Planned> {
        let mut creates = Vec::new();
        for Shard { source_idx, name, .. } in &shards {
            creates.push(
                servers
                    .sources
                    .get(*source_idx)
                    .await?
                    .create_table(name)
                    .await?
                    .ok_or(Error::Stale)?,
            );
        }

        let of_target = servers.target.create_table(&self.shard.target).await?;

        Ok(self.plan_from(
            scope,
            (shards, &creates),
            (servers.target.facts(), of_target.as_deref()),
            subtask,
        ))
    }

    /// The plan for these CREATE TABLE statements: one for each shard, and the target's if it has
    /// the table.
    pub(crate) fn plan_from(
        self: &Arc<Self>,
        scope: Scope,
        (shards, creates): (Vec<Shard>, &[String]),
        (target, of_target): (&ServerFacts, Option<&str>),
        subtask: &Subtask,
    ) -> Planned {
        let mut sources = Vec::new();
        for (Shard { name, extracted, projection, .. }, sql) in shards.iter().cloned().zip(creates)
        {
            sources.push(ComparisonSide {
                table_def: parse(&name, sql)?,
                name,
                extracted,
                projection,
                is_tidb: false,
            });
        }

        let name = self.shard.target.clone();
        let is_tidb = target.is_tidb;
        let sql = of_target
            .ok_or_else(|| TableState::Different("the target has no such table".to_owned()))?;
        let table_def = parse(&name, sql)?;

        let (extracted, projection) = Default::default();
        let plan = TablePlan::new(
            scope,
            &sources,
            &ComparisonSide { name, table_def, extracted, projection, is_tidb },
        );

        let mut plan = plan.ok_or_else(|| {
            TableState::NotCompared("the tables have no column in common".to_owned())
        })?;
        plan.ignores_extra_rows |= self.reason_for_extra_rows(subtask).is_some();

        Ok(Arc::new(Comparison { entry: Arc::clone(self), shards, plan }))
    }
}

impl Comparison {
    /// The same comparison, with those deterministic virtual columns that `are_wanted`.
    pub(crate) fn with_virtual_columns(
        self: Arc<Self>,
        are_wanted: impl Fn(&str) -> bool,
    ) -> Arc<Self> {
        if !self.plan.ignores_virtual_columns() {
            return self;
        }

        let plan = self.plan.clone().with_virtual_columns(are_wanted);
        Arc::new(Self { entry: Arc::clone(&self.entry), shards: self.shards.clone(), plan })
    }

    pub(crate) fn name(&self) -> &TableName {
        &self.entry.shard.name
    }

    pub(crate) fn source_idxs(&self) -> BTreeSet<usize> {
        self.shards.iter().map(|shard| shard.source_idx).collect()
    }

    /// Why the task makes these rows differ on purpose, if it does.
    pub(crate) fn omission(&self) -> Option<&'static str> {
        self.shards.iter().find_map(|shard| shard.omission)
    }
}

/// `None` if there is no such table.
pub(crate) async fn definition(
    server: &mut Connection,
    name: &TableName,
) -> Result<Option<std::result::Result<Table, TableState>>> {
    Ok(server.create_table(name).await?.map(|sql| parse(name, &sql)))
}

pub(crate) fn parse(name: &TableName, sql: &str) -> std::result::Result<Table, TableState> {
    match parse_create(sql, SqlMode::default()) {
        // Table options do not matter here, and some are counters.
        Ok((_, _, table)) => Ok(Table { tail: String::new(), ..table }),
        Err(error) => {
            Err(TableState::NotCompared(format!("cannot parse the definition of {name}: {error}")))
        }
    }
}

/// Reads the task's omissions from the meta schema.
pub(crate) async fn omission_summary(
    subtask: &Subtask,
    target: &mut Connection,
) -> Result<OmissionSummary> {
    let config = &subtask.config;
    let scope = RecordScope { meta_schema: config.meta_schema.clone(), subtask: config.id.clone() };

    let mut summary = OmissionSummary::default();
    let add = |row: &[Option<&[u8]>]| {
        let texts: Vec<String> =
            row.iter().flatten().map(|value| String::from_utf8_lossy(value).into()).collect();
        if let Ok(texts) = texts.try_into() {
            summary.add(texts);
        }
    };
    target.query(&OmissionSummary::query(&scope), add).await?;

    Ok(summary)
}

fn uncounted(subtask: &Subtask, omissions: &Omissions, shards: &[Shard]) -> Leftovers {
    Leftovers {
        is_intended: subtask.config.keeps_leftover_rows()
            || shards.iter().any(|it| it.keeps_deleted_rows),
        other_rows: reason_for_other_rows(subtask, &omissions.target, shards).map(str::to_owned),
        ..Leftovers::uncounted(omissions.clone())
    }
}

fn reason_for_other_rows(
    subtask: &Subtask,
    target: &TableName,
    shards: &[Shard],
) -> Option<&'static str> {
    let reasons = [
        (subtask.config.validate.ignores_extra_rows, "`extra-rows` is `ignore`"),
        (shards.iter().any(|shard| shard.keeps_deleted_rows), "an event filter drops deletes"),
        (has_unknown_shards(subtask, target), "the task is not started on all of its sources"),
        (has_removed_shards(subtask, target), "the target keeps the rows of a removed shard"),
    ];

    reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
}

fn has_unknown_shards(subtask: &Subtask, target: &TableName) -> bool {
    unknown_sources(subtask, target).next().is_some()
}

fn unknown_sources<'a>(
    subtask: &'a Subtask,
    target: &'a TableName,
) -> impl Iterator<Item = &'a SourceId> {
    absent_sources(subtask, target).filter(|rules| !rules.is_removed()).map(|rules| &rules.source)
}

fn has_removed_shards(subtask: &Subtask, target: &TableName) -> bool {
    absent_sources(subtask, target).any(SourceRules::is_removed)
        || subtask.others.has_excluded(target)
}

/// The sources that may have written to `target`, and whose tables cannot be listed, because the
/// task does not run on them.
fn absent_sources<'a>(
    subtask: &'a Subtask,
    target: &'a TableName,
) -> impl Iterator<Item = &'a SourceRules> {
    subtask.others.rules().iter().filter(|rules| {
        subtask.peers.iter().all(|peer| peer.id.source != rules.source)
            && rules.reachability_of(target) != Reachability::None
    })
}

pub(crate) fn fold(name: &TableName) -> TableName {
    TableName::new(name.schema.to_lowercase(), name.table.to_lowercase())
}

/// The tables of one source that the task migrates (`taken_in`), each with its estimated rows and
/// bytes. They are those that the source lists, and those of the roster that it only hides.
async fn list_shards(
    config: &SubtaskConfig,
    source_idx: usize,
    source: &mut Connection,
    roster: &Roster,
) -> Result<Vec<(Shard, u64, u64)>> {
    let id = config.id.source.as_str();
    let rules = config.rules()?;
    let is_migrated = config.table_filter()?;
    let names = NameRule::of(source.facts());
    let listed = source.tables(&rules).await?;

    let mut unlisted = roster.unlisted(id, names, listed.iter().map(|entry| &entry.name));
    unlisted.retain(|table| is_migrated(table));
    let answers = source.presence(&unlisted).await?.into_iter().zip(unlisted);
    let hidden = answers.filter(|(found, _)| *found == Presence::Unreadable);

    let candidates = roster.shards_of(id).filter(|(_, phase)| *phase == Phase::Candidate);
    let candidates: BTreeSet<_> = candidates.map(|(table, _)| names.fold_table(table)).collect();
    let shard_of = |name: &TableName| {
        let route = rules.router.route_table(name, id).map_err(dm_config::Error::from)?;
        Ok::<_, Error>(Shard {
            source_idx,
            omission: omission(config, &rules, name),
            keeps_deleted_rows: drops(&rules, name, EventName::Delete),
            projection: rules.ignored_columns.of(name),
            name: name.clone(),
            target: route.table,
            extracted: route.extracted,
            is_candidate: candidates.contains(&names.fold_table(name)),
            is_hidden: false,
        })
    };

    let mut shards = Vec::new();
    for table in listed.iter().filter(|it| it.is_table() && is_migrated(&it.name)) {
        shards.push((shard_of(&table.name)?, table.rows, table.data_bytes));
    }
    for (_, name) in hidden {
        shards.push((Shard { is_hidden: true, ..shard_of(name)? }, 0, 0));
    }

    Ok(shards)
}

fn omission(config: &SubtaskConfig, rules: &Rules, table: &TableName) -> Option<&'static str> {
    if drops(rules, table, EventName::Insert) || drops(rules, table, EventName::Update) {
        Some("an event filter drops changes of rows")
    } else if config
        .expression_filters
        .iter()
        .any(|it| fold(&TableName::new(&it.schema, &it.table)) == fold(table))
    {
        Some("an expression filter drops changes of rows")
    } else {
        let has_condition =
            !config.dump.condition.is_empty() || config.dump.extra_args.contains("--where");
        has_condition.then_some("the full copy had a `where` condition")
    }
}

fn drops(rules: &Rules, table: &TableName, event: EventName) -> bool {
    rules.event_filter.evaluate_dml(table, event) == FilterDecision::Drop
}
