//! What one iteration of the sweep reads of an unmarked merged table: a chunk of its keys, or those
//! that earlier chunks have left undecided (internals/validation.md, "The sweep").
//!
//! For each key, a *tally* counts the rows in the target and in the members.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
};

use dm_merge::{Shard, wait::Wait};
use dm_model::TableName;
use dm_validation::{
    ComparisonSide,
    reader::{Chunk, Reader},
    row::{Key, Row},
    sweep::{Evidence, KeyTallies, statements},
    table_plan::{Scope, TablePlan},
};

use super::{
    run::{Run, unparsed},
    traversal::Traversal,
};
use crate::{
    catalog::parse,
    error::{Error, Result},
    servers::{Connection, Isolation},
};

/// A chunk costs two queries for each member, and a wait for replication.
const CHUNK_ROWS: u64 = 100_000;
/// So many undecided keys are looked up at once, and before the next chunk.
const MAX_UNDECIDED: usize = 20_000;
pub(super) const LOOKUP_KEYS: usize = 1_000;

pub(super) struct Survey<'a> {
    pub(super) traversal: &'a mut Traversal,
    /// With one source reader for each member.
    pub(super) plan: TablePlan,
    pub(super) rows: Rows,
    /// What the read of the members proves: only the `Presence` of the keys that it finds, also the
    /// `Absence` of the others, or also the `Count` of identical rows.
    pub(super) evidence: Evidence,
    pub(super) key_tallies: KeyTallies,
    /// In a survey of undecided keys: for those that have changed again, the index of a member that
    /// has done that.
    pub(super) changed_by: BTreeMap<Key, usize>,
    /// The window has a change whose effect on the members' keys is not known.
    pub(super) is_void: bool,
    /// Why the rows must stay after all, as a clause for the user.
    pub(super) refusal: Option<String>,
}

pub(super) enum Rows {
    Range(Chunk),
    /// The first of the cursor's undecided keys.
    Keys(Vec<Key>),
}

impl<'a> Survey<'a> {
    /// Reads the current definitions, and chooses the rows. `None` if no leftover row can remain.
    pub(super) async fn prepare(
        run: &mut Run<'_>,
        traversal: &mut Traversal,
    ) -> Result<Option<(TablePlan, Rows)>> {
        let Some(target) = run.target_side(&traversal.sweep.merge.target).await? else {
            return Ok(None);
        };
        let members = member_sides(run, &traversal.sweep.merge.members).await?;
        // A plan needs a source, so without members the target stands in. Its reader is removed
        // below.
        let sources = if members.is_empty() { slice::from_ref(&target) } else { &members };

        // Without a unique key, rows that differ only in a column that is not compared would count
        // as copies of each other.
        let mut plan = TablePlan::new(Scope::AllShards, sources, &target)
            .filter(|plan| plan.has_unique_key || plan.unmatched_columns.is_empty())
            .ok_or(Error::Wait(Wait::Columns))?;

        let cursor = &mut traversal.cursor;
        cursor.adapt(&plan);
        plan.sources.truncate(members.len());

        let n_undecided = cursor.undecided.len().min(MAX_UNDECIDED);
        let rows = match &cursor.rest {
            _ if cursor.is_at_end && n_undecided == 0 => return Ok(None),
            _ if cursor.is_at_end || n_undecided == MAX_UNDECIDED => {
                Rows::Keys(cursor.undecided[..n_undecided].to_vec())
            }
            Some((chunk, _)) => Rows::Range(chunk.clone()),
            None => Rows::Range(cursor.next_chunk(run.target().await?, &plan, CHUNK_ROWS).await?),
        };

        Ok(Some((plan, rows)))
    }

    pub(super) fn new(traversal: &'a mut Traversal, plan: TablePlan, rows: Rows) -> Self {
        let cursor = &traversal.cursor;
        let (key_tallies, evidence) = match &rows {
            Rows::Keys(keys) if plan.has_unique_key => (KeyTallies::of(keys), Evidence::Absence),
            Rows::Keys(keys) => (KeyTallies::of(keys), Evidence::Count),
            Rows::Range(chunk) => (
                KeyTallies::starting_at(
                    cursor.rest.clone().map_or_else(Key::new, |(_, first)| first),
                ),
                statements::evidence_of_range(&plan, &cursor.order, chunk),
            ),
        };

        Self {
            traversal,
            plan,
            rows,
            evidence,
            key_tallies,
            changed_by: BTreeMap::new(),
            is_void: false,
            refusal: None,
        }
    }

    pub(super) async fn read_members(
        &mut self,
        run: &mut Run<'_>,
        isolation: Isolation,
    ) -> Result<()> {
        let Self { traversal, plan, rows, key_tallies, .. } = self;
        let is_committed = isolation == Isolation::Committed;
        // An exact count must wait for the transactions that change those rows.
        let locks = is_committed && self.evidence == Evidence::Count;
        let suffix = if locks { " LOCK IN SHARE MODE" } else { "" };

        for source_idx in &traversal.sweep.merge.source_idxs {
            run.sources.get(*source_idx).await?.set_isolation(isolation).await?;
        }

        for (at, (member, reader)) in
            traversal.sweep.merge.members.iter().zip(&plan.sources).enumerate()
        {
            let take = |row: &Row| {
                key_tallies.note(row.key(), |tally| {
                    if is_committed { tally.add_committed(at) } else { tally.add_uncommitted(at) }
                });
            };

            if !run.is_urgent {
                run.routes.subtask.limiter.ready().await;
            }
            rows.read(run.sources.get(member.source_idx).await?, reader, suffix, take).await?;
        }

        Ok(())
    }

    pub(super) async fn read_target(&mut self, run: &mut Run<'_>) -> Result<()> {
        let take = |row: &Row| self.key_tallies.note(row.key(), |tally| tally.n_in_target += 1);
        self.rows.read(run.target().await?, &self.plan.target, "", take).await?;
        self.key_tallies.fix_keys();
        Ok(())
    }
}

impl Rows {
    /// Passes each row to `take` once. `suffix`, such as a locking clause, is appended to the
    /// queries by key.
    pub(super) async fn read(
        &self,
        server: &mut Connection,
        reader: &Reader,
        suffix: &str,
        mut take: impl FnMut(&Row),
    ) -> Result<()> {
        let mut keys = match self {
            Self::Range(chunk) => {
                return server.read(reader, &reader.chunk_query(chunk), take).await;
            }
            Self::Keys(keys) => keys.as_slice(),
        };

        while let Some((batch, rest)) = keys.split_at_checked(reader.batch_len(keys, LOOKUP_KEYS)) {
            keys = rest;
            let Some(sql) = reader.lookup_query(batch) else { continue };

            // A collation may make the server return rows of another batch, too.
            let wanted: BTreeSet<&[u8]> = batch.iter().map(Vec::as_slice).collect();
            let take_wanted = |row: &Row| {
                if wanted.contains(row.key()) {
                    take(row);
                }
            };
            server.read(reader, &(sql + suffix), take_wanted).await?;
        }

        Ok(())
    }
}

/// The current definitions of these members.
pub(super) async fn member_sides(
    run: &mut Run<'_>,
    shards: &[Shard],
) -> Result<Vec<ComparisonSide>> {
    let mut sides = Vec::new();
    for members in shards.chunk_by(|a, b| a.source_idx == b.source_idx) {
        let source_idx = members[0].source_idx;
        let names: Vec<&TableName> = members.iter().map(|member| &member.name).collect();
        let creates = run.sources.get(source_idx).await?.create_tables(&names).await?;

        for (member, create) in members.iter().zip(creates) {
            let name = &member.name;
            let id = run.routes.id(source_idx);
            let create = create.ok_or_else(|| {
                Error::Wait(Wait::LaggingShard { source: id.to_owned(), shard: name.clone() })
            })?;

            sides.push(ComparisonSide {
                name: name.clone(),
                table_def: parse(name, &create).map_err(|_| unparsed(name))?,
                extracted: member.extracted.clone(),
                projection: run.routes.rules[source_idx].ignored_columns.of(name),
                is_tidb: false,
            });
        }
    }

    Ok(sides)
}
