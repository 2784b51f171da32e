//! Prepares table copies by the product's choice of a method, as `dm_syncer` does in
//! `table_copy.rs`. The first step plans. The second takes the snapshot, and creates the tables.

use std::sync::Arc;

use dm_ddl::table::Table;
use dm_fence::{
    Existence, TableProgress,
    departure::provenance::{Removal, Request, Rows},
};
use dm_model::{
    TableName,
    error::{Report, Retry},
};
use dm_replication::{
    apply::batch::Metadata,
    coordinator::CopyStep,
    table_copy::{CopyConditions, CopyOrder, DueTable, Method, TargetKind, parents},
    table_stream::{TableState, TableStream, TargetRows},
    tables::departure::sweeps,
};
use dm_schema::StoredTableDef;

use super::{Worker, error};
use crate::{
    setup::{Plot, target_of},
    source::read_point,
    world::{Violation, World},
};

pub(super) struct Preparation {
    pub(super) tables: Vec<TableName>,
    order: CopyOrder,
    /// Empty before the first step.
    plans: Vec<Plan>,
}

struct Plan {
    due: DueTable,
    source: Option<Table>,
    kind: TargetKind,
    method: Method,
}

/// Why an attempt has ended early.
enum Interruption {
    NeedsTables(Vec<TableName>),
    NeedsLock(Vec<(TableName, Table)>),
    Failed(Box<Report>),
}

impl Preparation {
    pub(super) fn new(tables: Vec<TableName>, order: CopyOrder) -> Self {
        Self { tables, order, plans: Vec::new() }
    }
}

impl Interruption {
    fn not_now(why: &str) -> Self {
        Self::Failed(Box::new(error(why, Retry::Backoff)))
    }
}

pub(super) fn steer(worker: &mut Worker, world: &mut World) -> Result<(), Violation> {
    if let Some(mut copy) = worker.preparation.take() {
        let outcome = if copy.plans.is_empty() {
            plan(worker, world, &copy).map(|plans| copy.plans = plans)
        } else {
            take_snapshot(worker, world, &copy).map(|()| copy.plans.clear())
        };

        match outcome {
            Ok(()) if copy.plans.is_empty() => {}
            Ok(()) => worker.preparation = Some(copy),
            Err(interruption) => on_interruption(worker, world, &copy.tables, interruption),
        }
        return Ok(());
    }

    let planner = worker.core.copy_planner();
    match planner.copy_step(None, world.now()) {
        Some(CopyStep::Mark(tables)) => {
            let mark = planner.inherited_mark(&tables);
            worker.suspend(world, &tables, |row| row.mark_for(mark.clone()));
        }
        Some(CopyStep::Start(tables)) => match planner.copy_order(&tables) {
            Ok(order) => worker.preparation = Some(Preparation::new(tables, order)),
            Err(error) => worker.core.copy_failed(&tables, &error, world.now()),
        },
        Some(step @ (CopyStep::GiveUp(_) | CopyStep::Postpone(_))) => {
            return Err(format!("{step:?}, although all tables stay in the task"));
        }
        None => {}
    }

    Ok(())
}

fn on_interruption(
    worker: &mut Worker,
    world: &mut World,
    tables: &[TableName],
    why: Interruption,
) {
    let is_join = tables.iter().any(|table| worker.core.is_candidate(table));
    match why {
        Interruption::Failed(error) => worker.core.copy_failed(tables, &error, world.now()),
        Interruption::NeedsLock(_) | Interruption::NeedsTables(_) if is_join => {
            let changed = error("the source has changed a table", Retry::Backoff);
            worker.core.copy_failed(tables, &changed, world.now());
        }
        Interruption::NeedsLock(shards) => worker.core.join(tables, shards, world.now()),
        Interruption::NeedsTables(more) => {
            let mark = worker.core.copy_planner().inherited_mark(tables);
            worker.suspend(world, &more, |row| {
                if !row.is_to_copy() {
                    row.mark_for(mark.clone());
                }
                row.reason.partners.extend(tables.first().cloned());
            });
        }
    }
}

fn plan(
    worker: &mut Worker,
    world: &mut World,
    copy: &Preparation,
) -> Result<Vec<Plan>, Interruption> {
    if world.setup.plot == Plot::Operator && world.fails(4) {
        return Err(Interruption::Failed(Box::new(error(
            "the target has a trigger",
            Retry::Never,
        ))));
    }

    let choose = |due| choose_method(worker, world, &copy.order, DueTable::clone(due));
    let mut plans: Vec<Plan> = copy.order.tables.iter().map(choose).collect::<Result<_, _>>()?;

    let mut missing = Vec::new();
    let mut shards = Vec::new();
    for Plan { due, source, kind, .. } in &mut plans {
        if due.row.is_candidate() && *source != due.joined {
            return Err(Interruption::not_now("the source has changed the table"));
        }
        if let TableState::Copy { can_resume, .. } = &mut due.row.reason.state {
            *can_resume = false;
        }

        let Some(now) = source else { continue };
        if world.store.pending().any(|stored| sweeps(&stored.departure, &due.target)) {
            return Err(Interruption::not_now("its former rows are being deleted"));
        }

        let parents = parents(&worker.config, &due.row.table, now, *kind).into_iter();
        missing.extend(
            parents.filter(|it| !copy.tables.contains(it) && !copy.order.complete.contains(it)),
        );
        if due.joined.as_ref() != Some(now) {
            shards.push((due.row.table.clone(), now.clone()));
        }
    }

    if !missing.is_empty() {
        return Err(Interruption::NeedsTables(missing));
    }
    worker.commit(world, plans.iter().map(|plan| plan.due.row.clone()).collect());
    if !shards.is_empty() {
        return Err(Interruption::NeedsLock(shards));
    }

    Ok(plans)
}

/// The lock has no record of a table with one shard. So if an operator's copy of that shard skips a
/// DDL, the operator has to add the columns.
fn alter_manually(idx: usize, world: &mut World, shard: &TableName) {
    let is_alone = world
        .store
        .roster()
        .filter(|it| it.1.table == shard.table && it.1 != shard)
        .all(|(.., phase)| !phase.may_own_rows());
    if let Some(table_def) = world.sources[idx].table_def(shard)
        && is_alone
    {
        world.target.add_columns(&target_of(shard), table_def);
    }
}

fn choose_method(
    worker: &Worker,
    world: &World,
    order: &CopyOrder,
    mut due: DueTable,
) -> Result<Plan, Interruption> {
    let shard = (worker.idx, due.row.table.clone());
    let source = world.sources[worker.idx].table_def(&shard.1);
    let rows = world.target.rows(&due.target.table);
    let kind = due.target_kind(&worker.config, &order.known, true);

    // The product has a note if the merged table was empty while the shard was detached.
    let is_new_table =
        worker.lock.outdated.contains(&due.target.table) && !rows.iter().any(|it| it.is_of(&shard));
    if kind == TargetKind::Unmarked && (rows.is_empty() || is_new_table) {
        due.row.reason.rows = TargetRows::None;
    }

    let found = CopyConditions {
        kind,
        source,
        target: world.target.table_def(&due.target.table),
        is_target_empty: rows.is_empty(),
        has_fk_group: order.tables.len() > 1,
    };
    let method = due.method(&worker.config, found);
    let method = method.map_err(|error| Interruption::Failed(Box::new(error.into())))?;

    if method == Method::Refill {
        let rows = Rows::Marked { shard: world.shard(&shard), mark: due.target.extracted.clone() };
        let request =
            Request { target: due.target.table.clone(), removal: Removal::Replaced, rows };
        let refused = |_| Interruption::Failed(Box::new(error("rows must stay", Retry::Never)));
        world.store.permit(request).map_err(refused)?;
    }

    Ok(Plan { source: source.cloned(), due, kind, method })
}

fn take_snapshot(
    worker: &mut Worker,
    world: &mut World,
    copy: &Preparation,
) -> Result<(), Interruption> {
    let idx = worker.idx;
    let source = &world.sources[idx];
    if copy.plans.iter().any(|it| source.table_def(&it.due.row.table) != it.source.as_ref()) {
        return Err(Interruption::not_now("the source has altered the table"));
    }

    let point = read_point(source.end());
    for table in &copy.tables {
        world.ensure_target(&(idx, table.clone()));
        if world.setup.plot == Plot::Operator && !worker.core.is_candidate(table) {
            alter_manually(idx, world, table);
        }
    }

    // Only this plot has no later ALTER, after which such an attempt would need an operator.
    if world.setup.plot == Plot::Vacancy && world.fails(2) {
        return Err(Interruption::not_now("the connection is lost"));
    }

    let is_join = copy.plans.iter().any(|plan| plan.due.row.is_candidate());
    let mut table_defs = Vec::new();
    let mut rows = Vec::new();

    for Plan { due, source, kind, method } in &copy.plans {
        let shard = (idx, due.row.table.clone());
        world.log(|| format!("s{idx}: copies {} by {method:?} at {}", shard.1, point.number));
        match method {
            // The replay of key changes, which finds the old rows of `Overwrite`, is not simulated.
            Method::Refill => world.target.delete_rows_of(&shard),
            Method::Overwrite => {
                let rows = world.target.rows_mut(&due.target.table);
                rows.retain(|row| !row.is_of(&shard) || row.is_leftover);
            }
            Method::Leave => {
                due.departure(&worker.config, *kind)
                    .into_iter()
                    .for_each(|it| world.depart(idx, it));
            }
            Method::Insert => {}
            Method::Upsert | Method::Repair | Method::Resume => unreachable!("no life asks for it"),
        }

        let entry =
            StoredTableDef::new(shard.1.clone(), point.number, source.clone().map(Arc::new));
        let existence =
            if *method == Method::Leave { Existence::RowsLeft } else { entry.existence };
        table_defs.push(StoredTableDef { existence, ..entry });

        let unfinished = &mut world.store.sources[idx].unfinished;
        unfinished.remove(&shard.1);
        unfinished.extend(source.as_ref().map(|_| (shard.1.clone(), 0)));

        let progress = TableProgress::at(point.clone());
        let mut row = TableStream::new(shard.1, progress, TableState::Ready, world.now());
        row.reason.partners.extend(copy.tables.first().cloned());
        row.reason.partners.extend_from_slice(&copy.order.complete);
        rows.push(row);
    }

    table_defs.iter().for_each(|entry| world.store.sources[idx].put_table_def(entry));
    worker.core.committed(Metadata { table_defs, suspended: Vec::new() });
    worker.commit(world, rows);

    if !is_join {
        copy.tables.iter().for_each(|table| worker.end_check(world, table));
        worker.add_checks(world, worker.core.checks_after_copy(&copy.tables));
    }
    Ok(())
}
