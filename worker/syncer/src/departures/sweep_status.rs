//! Shows the sweeps of this source's departures in its status. Any source may run them, so their
//! state is read from the target. A failed read leaves the status as it is.
//!
//! A sweep is shown as refused if DM keeps the rows (`State::Kept`) although the task file or an
//! operator's consent asks to delete them.

use std::{collections::BTreeMap, time::Duration};

use dm_config::{SubtaskConfig, task::DepartedShards};
use dm_fence::departure::{Departure, State, StoredDeparture};
use dm_model::TableName;
use dm_mysql::Purpose;
use dm_runtime::clock;
use dm_store::fence::departure::swept_row;
use dm_subtask::{
    ownership::Ownership,
    status::{ShardChange, StatusCell, SweepState, SweepView},
};
use tokio::time::sleep;

use super::{POLL, load};

/// A refusal also ends without a sweep, if validation finds that no row is left.
const REFUSAL_POLL: Duration = Duration::from_secs(5);

/// Shows a stored departure at once, so that the status never has its DDL as applied without it.
pub(crate) fn add(cell: &StatusCell, departure: &Departure) {
    if departure.state != State::Pending {
        return;
    }

    let sweep = view(departure.clone(), SweepState::Running);
    cell.update(|view| {
        view.progress.sweeps.retain(|shown| shown.target != sweep.target);
        view.progress.sweeps.push(sweep);
        cell.departed().send_replace(());
    });
}

/// Keeps the status current until the future is dropped.
pub async fn show_sweeps(ownership: &Ownership) -> ! {
    let cell = &ownership.context.cell;
    let mut departed = cell.departed().subscribe();
    // While a sweep is pending or a read has failed, the target is polled. Otherwise the loop waits
    // for a new departure.
    let mut is_due = ownership.config.is_sharded() || !cell.read().progress.sweeps.is_empty();

    loop {
        if !is_due {
            let shows_any = !cell.read().progress.sweeps.is_empty();
            tokio::select! {
                biased;
                _ = departed.changed() => {}
                _ = dm_validator::wait_for_departures(&ownership.config) => {}
                () = sleep(REFUSAL_POLL), if shows_any => {}
            }
        }

        departed.mark_unchanged();
        is_due = true;
        if let Ok(stored) = Box::pin(load(ownership)).await {
            let mut sweeps = views(&ownership.config, stored);
            is_due = sweeps.iter().any(|it| !matches!(it.state, SweepState::Refused(_)));

            let shown: Vec<SweepView> = cell.read().progress.sweeps.clone();
            for sweep in &mut sweeps {
                let earlier = shown.iter().find(|earlier| earlier.target == sweep.target);
                sweep.since = earlier.map_or(sweep.since, |earlier| earlier.since);
            }

            let has_ended = |sweep: &SweepView| {
                !matches!(sweep.state, SweepState::Refused(_))
                    && sweeps.iter().all(|later| later.target != sweep.target)
            };
            let ended: Vec<TableName> =
                shown.into_iter().filter(has_ended).map(|it| it.target).collect();
            if Box::pin(announce_saved_rows(ownership, &ended)).await.is_err() {
                is_due = true;
                sleep(POLL).await;
                continue;
            }

            // The read may have missed a departure that was added meanwhile.
            cell.update(|view| {
                if matches!(departed.has_changed(), Ok(false)) {
                    view.progress.sweeps = sweeps;
                }
            });
        }

        sleep(POLL).await;
    }
}

/// Says where the rows are, for those of the swept tables whose rows were saved.
async fn announce_saved_rows(ownership: &Ownership, swept: &[TableName]) -> dm_mysql::Result<()> {
    if swept.is_empty() {
        return Ok(());
    }

    let fence = &ownership.target;
    let mut conn = fence.connector().for_purpose(Purpose::Check).borrow().await?;
    for target in swept {
        if swept_row::has_rows(&mut conn, fence, target).await? {
            let change = ShardChange::RowsSaved(swept_row::table(fence));
            ownership.context.cell.recent_ddls().shard_changed(change, target);
        }
    }
    conn.give_back().await;

    Ok(())
}

/// One for each target table. Kept rows are a refusal only if somebody has asked to delete them.
fn views(config: &SubtaskConfig, stored: Vec<StoredDeparture>) -> Vec<SweepView> {
    let deletes = config.departed_shards == DepartedShards::Delete;

    let mut views: BTreeMap<TableName, SweepView> = BTreeMap::new();
    for own in stored.into_iter().filter(|it| it.source == config.id.source.as_str()) {
        let state = match &own.departure.state {
            State::Pending => own.delay.map_or(SweepState::Running, SweepState::Delayed),
            State::Kept { reason } if deletes || own.has_consent => {
                SweepState::Refused(reason.clone())
            }
            State::Kept { .. } | State::Swept => continue,
        };

        // Of several departures from one table, show the state that sorts first: delayed, then
        // running, then refused.
        if views.get(&own.departure.target).is_none_or(|shown| state < shown.state) {
            views.insert(own.departure.target.clone(), view(own.departure, state));
        }
    }

    views.into_values().collect()
}

fn view(Departure { shard, target, .. }: Departure, state: SweepState) -> SweepView {
    SweepView { target, shard, state, since: clock::wall() }
}
