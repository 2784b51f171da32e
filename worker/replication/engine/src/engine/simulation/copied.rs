//! Rule 11: a snapshot whose chunks were read at different positions, and the stream that completes it.
//!
//! The copy is written as the snapshot does it: with REPLACE where chunks of different snapshot positions may contain
//! each other's values, with INSERT elsewhere. Before the newest position the target equals no state of the source; at
//! the end it must equal the source. Some copies were read from a server that is gone, and whose replica is the source
//! now.

use std::collections::BTreeSet;

use dm_copy_plan::{
    bound::Bound,
    snapshot_positions::{self, PartiallyCopied},
    timeline::{Rank, SnapshotPosition, Timeline},
};
use dm_ddl::table::Table;
use dm_model::{BinlogPosition, Location, TableName};
use fastrand::Rng;

use super::{
    Plan, SEEDS,
    history::{History, SourceTable, Step},
    mutants::Broken,
    run,
    schema::Datum,
    shrink,
    target::Target,
};
use crate::engine::testbed::{FILE, Shape, table_def};

/// One chunk: keys up to `upper`, read when the binlog ended at `position`.
#[derive(Debug, Clone)]
struct Chunk {
    upper: Option<Datum>,
    position: u64,
    rows: Vec<Vec<Datum>>,
}

/// The copies of all tables.
pub(super) struct SimulatedCopy {
    /// By source table.
    chunks: Vec<Vec<Chunk>>,
}

impl Plan {
    /// A plan whose tables are copied first. It has no DDL, and no shards with rows that may lack a key, which the
    /// snapshot refuses.
    pub(super) fn copied(seed: u64) -> Self {
        let mut plan = Self::random(seed);
        plan.tables.retain(|source| {
            let keys = &source.table.keys;
            source.name == source.target || keys.is_empty() || keys.iter().any(|key| key.primary)
        });
        if plan.tables.is_empty() {
            let target = TableName::new("s", "t9");
            let table = super::schema::Table::random(&mut Rng::with_seed(!seed));
            plan.tables.push(SourceTable { name: target.clone(), target, table });
        }
        plan.steps.retain(|step| matches!(step, Step::Transaction(_) | Step::Other));
        plan.n_wrapped_tables();
        plan.shape = match seed % 6 {
            0 => Shape::MariaDb,
            3 => Shape::MySqlGtid,
            _ => Shape::MySqlPlain,
        };
        plan.copied = true;
        plan
    }
}

impl SimulatedCopy {
    /// Reads each table at one position or at several.
    pub(super) fn of(plan: &Plan, history: &History, rng: &mut Rng, broken: Option<Broken>) -> Self {
        let at = |rng: &mut Rng| rng.usize(..history.ends.len());
        let chunks = plan.tables.iter().enumerate().map(|(table, source)| {
            let key = source.table.keys.first().filter(|key| key.primary);
            let mut uppers: Vec<Option<Datum>> = vec![None];
            if let Some(key) = key {
                let kind = source.table.columns[key.parts[0].0].kind;
                let mut bounds: Vec<Datum> = (0..rng.usize(..3))
                    .filter_map(|_| kind.compared(&kind.value(rng.u8(..), plan.n_values), None))
                    .collect();
                bounds.sort();
                bounds.dedup();
                uppers = bounds.into_iter().map(Some).chain([None]).collect();
            }
            let mut lower: Option<Datum> = None;
            let mut chunks = Vec::new();
            for upper in uppers {
                let read = at(rng);
                let (position, rows) = &history.ends[read];
                let first = key.map(|key| key.parts[0].0);
                let compared =
                    |row: &Vec<Datum>| first.and_then(|at| source.table.columns[at].kind.compared(&row[at], None));
                let is_in = |row: &&Vec<Datum>| {
                    let value = compared(row);
                    (lower.is_none() || value > lower) && (upper.is_none() || value <= upper)
                };
                let mut rows: Vec<Vec<Datum>> = rows[table].iter().filter(is_in).cloned().collect();
                let mut position = *position;
                if broken == Some(Broken::ChunkNotSplit) {
                    // Its first half was read before it was resumed, but the whole chunk counts as read afterwards.
                    let later = (read + 3).min(history.ends.len() - 1);
                    let half = rows.len() / 2;
                    let seen: Vec<Vec<Datum>> = rows.drain(..half).collect();
                    let (end, now) = &history.ends[later];
                    rows = now[table]
                        .iter()
                        .filter(is_in)
                        .filter(|row| !seen.iter().any(|old| source.table.collide(old, row)))
                        .cloned()
                        .collect();
                    rows.extend(seen);
                    position = *end;
                }
                lower = upper.clone();
                chunks.push(Chunk { upper, position, rows });
            }
            chunks
        });
        let mut copied = Self { chunks: chunks.collect() };
        copied.leave_out_uncopied(plan, history);
        copied
    }

    /// In some plans, a shard that was empty when the others were read, and when the stream begins, was created after
    /// planning.
    fn leave_out_uncopied(&mut self, plan: &Plan, history: &History) {
        let is_uncopied = |table: &usize| {
            let others = || (0..plan.tables.len()).filter(|other| other != table);
            let is_shard = |other: &usize| plan.tables[*other].target == plan.tables[*table].target;
            let positions = |of: &mut dyn Iterator<Item = usize>| -> Vec<u64> {
                of.flat_map(|other| &self.chunks[other]).map(|chunk| chunk.position).collect()
            };
            let of_shards = positions(&mut others().filter(is_shard));
            let (Some(begin), Some(oldest)) = (positions(&mut others()).into_iter().min(), of_shards.iter().min())
            else {
                return false;
            };
            let is_empty_at = |at: u64| history.ends.iter().any(|(end, rows)| *end == at && rows[*table].is_empty());
            let n_shards = others().filter(is_shard).count();
            // The chunks of a single table might be distinguishable, and its rows would be refused.
            let is_refused = n_shards == 1 && of_shards.iter().any(|position| position != oldest);
            n_shards > 0 && !is_refused && is_empty_at(begin) && is_empty_at(*oldest)
        };
        if plan.n_values.is_multiple_of(2)
            && let Some(table) = (0..plan.tables.len()).rev().find(is_uncopied)
        {
            self.chunks[table].clear();
        }
    }

    /// Writes the chunks in any order.
    pub(super) fn write(&self, plan: &Plan, target: &mut Target, rng: &mut Rng) -> Result<(), String> {
        let mut all: Vec<(usize, &Chunk)> = self
            .chunks
            .iter()
            .enumerate()
            .flat_map(|(table, chunks)| chunks.iter().map(move |chunk| (table, chunk)))
            .collect();
        while !all.is_empty() {
            let (table, chunk) = all.remove(rng.usize(..all.len()));
            let source = &plan.tables[table];
            let is_later = |shard: usize| self.chunks[shard].iter().any(|other| other.position != chunk.position);
            let is_shard = |shard: &usize| plan.tables[*shard].target == source.target;
            let shards: Vec<usize> = (0..plan.tables.len()).filter(is_shard).collect();
            let of_shards = shards.len() > 1 && shards.into_iter().any(is_later);
            let begun = PartiallyCopied { own: is_later(table), of_shards };
            let (here, there) = self.table_defs(plan, source);
            let replaces = snapshot_positions::must_replace(&here, &there, begun);
            target.insert_rows(&source.target, &source.table, &chunk.rows, replaces)?;
        }
        Ok(())
    }

    /// Of the source and of the target.
    fn table_defs(&self, plan: &Plan, source: &SourceTable) -> (Table, Table) {
        let n_keys = if plan.fewer_keys { 1 } else { usize::MAX };
        let there = table_def(&source.table.create(&source.target.table, n_keys));
        (table_def(&source.table.create(&source.name.table, usize::MAX)), there)
    }

    /// Where the stream begins.
    pub(super) fn start(&self, broken: Option<Broken>) -> BinlogPosition {
        let positions = || self.chunks.iter().flatten().map(|chunk| chunk.position);
        let at = if broken == Some(Broken::StartsAtNewest) { positions().max() } else { positions().min() };
        BinlogPosition::new(FILE, at.unwrap_or(4))
    }

    pub(super) fn filters(
        &self,
        plan: &Plan,
        history: &History,
        broken: Option<Broken>,
    ) -> dm_copy_plan::overlap_filter::Copied {
        let bound = |value: &Datum| match value {
            Datum::Int(number) => Bound::of_integer(i128::from(*number)),
            // Never evaluated: only the server knows the order of texts.
            Datum::Text(_) | Datum::Null => Bound::of_integer(0),
        };
        let by_chunk = broken == Some(Broken::CoupledByChunk);
        let n_keys = if by_chunk { 1 } else { usize::MAX };
        let table_defs: Vec<Table> =
            plan.tables.iter().map(|source| table_def(&source.table.create(&source.name.table, n_keys))).collect();
        let mut groups: Vec<Vec<usize>> = Vec::new();
        for (table, source) in plan.tables.iter().enumerate() {
            let is_apart = broken == Some(Broken::ShardsApart);
            match groups.iter_mut().find(|group| !is_apart && plan.tables[group[0]].target == source.target) {
                Some(group) => group.push(table),
                None => groups.push(vec![table]),
            }
        }
        let ends: BTreeSet<u64> = self.chunks.iter().flatten().map(|chunk| chunk.position).collect();
        let mut filters = Vec::new();
        for group in groups {
            let first = &plan.tables[group[0]];
            let n_keys = if by_chunk || plan.fewer_keys { 1 } else { usize::MAX };
            let there = table_def(&first.table.create(&first.target.table, n_keys));
            let copied = group.iter().map(|table| {
                let at = |chunk: &Chunk| Rank(ends.iter().take_while(|end| **end < chunk.position).count());
                let chunks = self.chunks[*table].iter().map(|chunk| (chunk.upper.as_ref().map(bound), at(chunk)));
                snapshot_positions::CopiedChunks { table_def: &table_defs[*table], chunks: chunks.collect() }
            });
            let found = snapshot_positions::filters(&there, false, copied.collect()).expect("a key for what is mixed");
            let names = group.iter().map(|table| plan.tables[*table].name.clone());
            filters.extend(names.zip(found).filter_map(|(name, test)| Some((name, test?))));
        }
        let snapshot_positions = ends.into_iter().map(|end| match history.binlog.gtids(end) {
            None => SnapshotPosition {
                server: "source".into(),
                location: Location::new(BinlogPosition::new(FILE, end), None),
            },
            // Its positions are all lower, or all higher, than those of its replica.
            Some(set) => {
                let file = if plan.n_values.is_multiple_of(2) { "gone.000000" } else { "gone.000002" };
                let position = BinlogPosition::new(file, end);
                SnapshotPosition { server: "gone".into(), location: Location::new(position, Some(set)) }
            }
        });
        dm_copy_plan::overlap_filter::Copied {
            timeline: Timeline::new(snapshot_positions).expect("one server"),
            filters,
        }
    }
}

#[test]
fn a_copy_of_many_snapshot_positions_becomes_the_source() {
    for seed in 0..u64::from(SEEDS) {
        let plan = Plan::copied(seed);
        if let Err(what) = run(&plan, seed, None) {
            panic!("seed {seed}: {what}\n{}", shrink::shrink(plan, seed, None));
        }
    }
}
