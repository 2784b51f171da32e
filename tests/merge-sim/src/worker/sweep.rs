//! Executes the product's plan for the sweeps, as `dm_validator` does in `sweep.rs`. A survey reads
//! the members in one turn, and judges and deletes in a later one. The order of its single reads
//! has an exhaustive model of its own.

use std::collections::{BTreeMap, BTreeSet};

use dm_fence::{
    StreamId,
    departure::{
        State, StoredDeparture,
        provenance::{ExtraRow, Reason},
    },
};
use dm_merge::{
    Merge, Shard,
    sweep::{self, Action, Cascades, Disposal, Method, OtherRows, Sighting, Sweep},
    wait::Wait,
};
use dm_model::TableName;
use dm_validation::sweep::{Evidence, Tally, Verdict};

use super::Worker;
use crate::{
    limit::Limit,
    setup::Kind,
    source::Change,
    target::TargetRow,
    world::{Violation, World},
};

/// The keys of a chunk.
const CHUNK_KEYS: u32 = 12;
/// What the target adds to the key of a row that it has altered.
const ALTERATION: u32 = 100;

#[derive(Default)]
pub(super) struct Sweeper {
    /// The one that has waited longest comes first.
    passes: Vec<Pass>,
    /// Of the last pass.
    survey: Option<Survey>,
    /// A slow statement runs until this time.
    busy_until_ms: u64,
}

struct Pass {
    sweep: Sweep,
    /// The first key of the next chunk; `None` at the end of the table.
    next_key: Option<u32>,
    undecided: BTreeSet<u32>,
}

struct Survey {
    /// Where each source's binlog ended before the members were read.
    ends: Vec<u64>,
    tallies: BTreeMap<u32, Tally>,
}

/// The result of one step. The departures get the state if the pass has ended.
type Outcome = Result<Option<State>, Wait>;

pub(super) fn advance(worker: &mut Worker, world: &mut World) -> Result<(), Violation> {
    let sweeper = &mut worker.sweeper;
    if world.now_ms < sweeper.busy_until_ms {
        return Ok(());
    }
    if !sweeper.passes.is_empty() && world.fails(6) {
        sweeper.busy_until_ms = world.now_ms + world.rng.u64(..30_000);
    }

    if let Some((survey, pass)) = sweeper.survey.take().zip(sweeper.passes.last_mut()) {
        let is_behind = |(idx, end): &(usize, &u64)| {
            world.store.sources[*idx].positions[&StreamId::MAIN] < **end
        };
        let lagging = survey.ends.iter().enumerate().find(is_behind).map(|(idx, _)| idx);

        let outcome = match lagging {
            Some(_) if !world.one_in(8) => {
                sweeper.survey = Some(survey);
                return Ok(());
            }
            Some(idx) => Err(Wait::LaggingSource { source: world.setup.sources[idx].to_string() }),
            None => judge(world, pass, survey)?,
        };
        conclude(worker, world, outcome);
        return Ok(());
    }

    assign(worker, world);
    let sweeper = &mut worker.sweeper;
    if sweeper.passes.is_empty() {
        return Ok(());
    }
    sweeper.passes.rotate_left(1);
    let pass = sweeper.passes.last_mut().expect("invariant: there is a pass");

    let action = next_action(world, &mut pass.sweep);
    world.coverage.sweep(&action);
    let outcome = match action {
        Action::Delete(_) if pass.sweep.method == Method::Mark => {
            delete_marked(worker.idx, world, pass)?
        }
        Action::Delete(_) => match read_members(world, pass) {
            Ok(survey) => {
                sweeper.survey = Some(survey);
                return Ok(());
            }
            Err(wait) => Err(wait),
        },
        Action::Review => review(world, &pass.sweep.merge),
        Action::Wait(wait) => Err(wait),
        Action::Keep(reason) => Ok(kept(&reason)),
    };

    conclude(worker, world, outcome);
    Ok(())
}

fn assign(worker: &mut Worker, world: &World) {
    let mut by_target: BTreeMap<&TableName, Vec<StoredDeparture>> = BTreeMap::new();
    for stored in world.store.pending() {
        by_target.entry(&stored.departure.target).or_default().push(stored.clone());
    }

    let is_own = |stored: &StoredDeparture| stored.source == worker.id.source.as_str();
    let of_target = |(target, pending)| Sweep::plan(&merge(world, target), pending, is_own);
    let mut sweeps: Vec<Sweep> = by_target.into_iter().flat_map(of_target).collect();

    worker.sweeper.passes.retain_mut(|pass| {
        let has_moved = pass.next_key != Some(0);
        let at = sweeps.iter_mut().position(|sweep| sweep.continues(&pass.sweep, has_moved));
        at.map(|at| pass.sweep = sweeps.remove(at)).is_some()
    });
    let new = |sweep| Pass { sweep, next_key: Some(0), undecided: BTreeSet::new() };
    worker.sweeper.passes.extend(sweeps.into_iter().map(new));
}

fn merge(world: &World, target: &TableName) -> Merge {
    let ids = &world.setup.sources;
    let unstarted = world.store.sources.iter().position(|records| !records.has_begun);
    let mut merge = Merge {
        target: target.clone(),
        members: Vec::new(),
        others: Vec::new(),
        candidates: Vec::new(),
        source_idxs: (0..ids.len()).collect(),
        has_kept_rows: world.store.with_kept_rows.contains(target),
        awaited: unstarted.map(|idx| Wait::TaskFile { source: ids[idx].to_string() }),
        departure_ids: world.store.open(target).map(|stored| stored.id).collect(),
    };

    for (source_idx, table, phase) in world.store.roster().filter(|it| it.1.table == target.table) {
        let is_behind = world.store.sources[source_idx].is_behind(table);
        let shard = Shard { source_idx, name: table.clone(), extracted: Vec::new() };
        merge.add(shard, phase, is_behind.then_some(ids[source_idx].as_str()));
    }
    merge
}

fn next_action(world: &World, sweep: &mut Sweep) -> Action {
    let requests = sweep.requests(world.setup.deletes_departed());
    sweep.next_action(requests.into_iter().map(|request| world.store.permit(request)).collect())
}

fn conclude(worker: &Worker, world: &mut World, outcome: Outcome) {
    let Some(Pass { sweep, .. }) = worker.sweeper.passes.last() else { return };
    let target = &sweep.merge.target;
    let delay = outcome.as_ref().err().map(|wait| wait.to_delay(&worker.id, target));
    if let Err(wait) = &outcome {
        world.coverage.wait(wait);
    }
    if delay.as_ref() != sweep.delay() || matches!(outcome, Ok(Some(_))) {
        world.log(|| format!("the sweep {:?} of {target}: {outcome:?}", sweep.ids()));
    }

    world.store.change(&sweep.ids(), |stored| {
        stored.delay.clone_from(&delay);
        if let Ok(Some(state)) = &outcome {
            stored.departure.state = state.clone();
        }
    });
}

fn kept(reason: &Reason) -> Option<State> {
    Some(State::Kept { reason: reason.to_string() })
}

fn review(world: &mut World, merge: &Merge) -> Outcome {
    let World { store, target, coverage, .. } = world;
    let mut shards = merge.present();
    let cascades = Some(Cascades {
        is_unchecked: shards.any(|it| store.sources[it.source_idx].checks.contains_key(&it.name)),
        is_from_reference: Kind::of(&merge.target) == Some(Kind::Prices),
    });

    let mut is_delayed = false;
    store.differences.retain(|(table, serial), row| {
        if *table != merge.target || *row != ExtraRow::Unexplained {
            return true;
        }

        let sighting = match target.rows(table).iter().find(|found| found.row.serial == *serial) {
            Some(found) if target.is_orphan(table, found) => Sighting::Orphan,
            Some(_) => Sighting::Present,
            None => Sighting::Gone,
        };
        coverage.sighting(&sighting);

        let Some(reviewed) = sweep::review(sighting, merge, cascades) else { return false };
        is_delayed |= reviewed == ExtraRow::Unexplained;
        *row = reviewed;
        true
    });

    if is_delayed { Err(Wait::ExtraRows) } else { Ok(None) }
}

fn delete_marked(idx: usize, world: &mut World, pass: &mut Pass) -> Result<Outcome, Violation> {
    let shards: Vec<_> =
        pass.sweep.departures.iter().map(|it| (idx, it.departure.shard.clone())).collect();
    let rows = world.target.rows_mut(&pass.sweep.merge.target);

    let is_selected = |found: &mut TargetRow| {
        pass.covers(found.row.key) && shards.iter().any(|shard| found.is_of(shard))
    };
    if let Some(own) = rows.extract_if(.., is_selected).find(|found| !found.is_leftover) {
        return Err(format!("lost: the sweep of a mark has deleted {own:?}"));
    }

    pass.finish_chunk(world);
    Ok(Ok(pass.next_key.is_none().then_some(State::Swept)))
}

fn read_members(world: &World, pass: &Pass) -> Result<Survey, Wait> {
    let mut tallies: BTreeMap<u32, Tally> = BTreeMap::new();
    let mut columns = BTreeSet::new();

    for (at, Shard { source_idx, name, .. }) in pass.sweep.merge.members.iter().enumerate() {
        let Some(table) = world.sources[*source_idx].tables.get(name) else {
            let source = world.setup.sources[*source_idx].to_string();
            return Err(Wait::LaggingShard { source, shard: name.clone() });
        };

        columns.insert(table.table_def.columns.iter().map(|it| &it.name).collect::<Vec<_>>());
        for row in table.rows.iter().filter(|row| pass.covers(row.key)) {
            let tally = tallies.entry(row.key).or_default();
            tally.add_uncommitted(at);
            tally.add_committed(at);
        }
    }

    if pass.is_keyless() && columns.len() > 1 {
        return Err(Wait::Columns);
    }
    Ok(Survey { ends: world.sources.iter().map(|source| source.end()).collect(), tallies })
}

/// Reads the target and the windows, and deletes the surplus.
fn judge(world: &mut World, pass: &mut Pass, survey: Survey) -> Result<Outcome, Violation> {
    let Survey { ends, mut tallies } = survey;
    let stale = Ok(Err(Wait::Failure("the table's shards are changing".to_owned())));
    let listed = pass.sweep.merge.clone();
    let target = &listed.target;
    if pass.is_keyless() {
        world.insert_busy_row();
    }

    let is_permitted = matches!(next_action(world, &mut pass.sweep.clone()), Action::Delete(_));
    if !is_permitted || !listed.is_confirmed_by(&merge(world, target)) {
        return stale;
    }

    let altered = world.target.altered;
    let key_of = |found: &TargetRow| {
        found.row.key + if altered == Some(found.row.serial) { ALTERATION } else { 0 }
    };
    for key in world.target.rows(target).iter().map(key_of).filter(|key| pass.covers(*key)) {
        tallies.entry(key).or_default().n_in_target += 1;
    }

    let mut writer = None;
    for Shard { source_idx, name, .. } in &listed.members {
        let window = world.sources[*source_idx].log[ends[*source_idx] as usize..].iter();
        for (_, change) in window.filter(|(table, _)| table == name) {
            let (Change::Insert(row) | Change::Delete(row)) = change else { return stale };
            tallies.entry(row.key).and_modify(|tally| tally.has_changed = true);
            writer = Some((world.setup.sources[*source_idx].to_string(), name.clone()));
        }
    }

    let verdicts = tallies.iter().map(|(key, tally)| (*key, tally.verdict(Evidence::Count)));
    let suspects: Vec<_> = verdicts.filter(|(_, verdict)| *verdict != Verdict::Clean).collect();
    if pass.is_keyless() && !suspects.is_empty() && tallies.values().any(Tally::is_missing) {
        return Ok(Err(Wait::MissingRows));
    }

    // Only the lack of its true values shows that a row is altered, and a change hides that.
    let true_key = world.target.rows(target).iter().find(|found| altered == Some(found.row.serial));
    if true_key.and_then(|found| tallies.get(&found.row.key)).is_some_and(|it| it.has_changed) {
        world.limits.insert(Limit::AlteredRow);
    }

    let mut undecided = BTreeSet::new();
    for (key, verdict) in suspects {
        let Verdict::Surplus(n_rows) = verdict else {
            undecided.insert(key);
            continue;
        };

        match sweep::disposal(other_rows(world, target)) {
            Ok(disposal) => delete(world, target, (n_rows, disposal), |it| key_of(it) == key)?,
            Err(reason) => return Ok(Ok(kept(&reason))),
        }
    }

    if pass.next_key.is_some() {
        pass.undecided.append(&mut undecided);
        pass.finish_chunk(world);
    } else if undecided == pass.undecided {
        return Ok(Err(Wait::BusyKey(writer)));
    } else {
        pass.undecided = undecided;
    }
    Ok(Ok((pass.next_key.is_none() && pass.undecided.is_empty()).then_some(State::Swept)))
}

fn other_rows(world: &World, target: &TableName) -> OtherRows {
    if !world.setup.has_binlog {
        OtherRows::Unknown
    } else if world.unwatched_writes.contains(target) {
        OtherRows::Added
    } else {
        OtherRows::None
    }
}

/// Deletes so many of the identical rows that `has_key` selects.
fn delete(
    world: &mut World,
    target: &TableName,
    (n_rows, disposal): (u64, Disposal),
    has_key: impl Fn(&TargetRow) -> bool,
) -> Result<(), Violation> {
    world.coverage.disposal(&disposal);

    for _ in 0..n_rows {
        let altered = world.target.altered;
        let rows = world.target.rows_mut(target);
        let is_surplus = |found: &TargetRow| found.is_leftover || found.owner.is_none();

        // An altered row may be deleted if a leftover row has its true values, and so replaces it.
        let replaced = rows.iter().find(|it| has_key(it) && altered == Some(it.row.serial));
        let replaced_key = replaced.map(|found| found.row.key);
        let is_selected = |found: &TargetRow| has_key(found) || replaced_key == Some(found.row.key);

        let at = rows.iter().position(|found| is_selected(found) && is_surplus(found));
        let Some(at) = at else {
            return Err(format!("lost: the sweep has deleted a row of a shard from {target}"));
        };

        let deleted = rows.remove(at);
        world.target.altered.take_if(|_| replaced_key.is_some());
        if disposal == Disposal::SaveAndDelete && deleted.owner.is_none() {
            world.target.must_stay.remove(&deleted.row.serial);
        }
    }

    Ok(())
}

impl Pass {
    fn is_keyless(&self) -> bool {
        Kind::of(&self.sweep.merge.target) == Some(Kind::Visits)
    }

    /// Whether the key belongs to the next step. A table without a key has one chunk.
    fn covers(&self, key: u32) -> bool {
        match self.next_key {
            Some(first) => self.is_keyless() || (first..first + CHUNK_KEYS).contains(&key),
            None => self.undecided.contains(&key),
        }
    }

    fn finish_chunk(&mut self, world: &World) {
        let keys = world.target.rows(&self.sweep.merge.target).iter().map(|found| found.row.key);
        self.next_key = keys.filter(|key| Some(*key) > self.next_key && !self.covers(*key)).min();
    }
}
