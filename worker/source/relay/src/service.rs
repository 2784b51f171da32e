//! Keeps a relay log in its desired state: loads it, restarts the writer after errors, purges, and
//! polls the source.
//!
//! Readers use the relay catalog, and wait for the writer while `heard_at` shows that it is
//! connected.

use std::{future::pending, sync::Arc, time::Duration};

use dm_model::{
    ExponentialBackoff, Location,
    error::{Chain, Retry},
};
use dm_mysql::{Connector, Purpose, addresses, connector::background, facts, schema};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use crate::{
    error::{Error, Result},
    purge, recovery,
    rules::layout::folder_name,
    state::{Settings, Shared, State},
    store::Store,
    upstream::SILENCE,
    writer,
};

const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// After an error that needs an operator, such as a wrong password.
const LONG_PAUSE: Duration = Duration::from_secs(60);
/// A worker's shutdown must not wait for a slow store.
const LAST_FLUSH_LIMIT: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_secs(1);

pub(crate) async fn run(shared: &Shared, stop: &CancellationToken) {
    let mut desired = shared.desired.subscribe();
    while !stop.is_cancelled() {
        let settings = desired.borrow_and_update().clone();
        let serve = async {
            let Some(settings) = &settings else {
                shared.state.send_replace(State::default());
                return pending().await;
            };

            // If the source has several addresses, everything restarts when another one must be
            // used. An error is ignored here, because the writer reports it.
            let in_use = addresses::locate(&settings.db).await.ok().map(|server| server.address());
            tokio::select! {
                never = Box::pin(keep_writing(shared, settings)) => match never {},
                never = background::run(keep_purging(shared, settings)) => match never {},
                never = background::run(keep_polling(shared, settings)) => match never {},
                () = Box::pin(addresses::moved(&settings.db, in_use.as_deref())) => {}
            }
        };

        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            _ = desired.changed() => {}
            () = serve => {}
        }

        close(shared).await;
    }
}

/// Tells the readers that the writer has stopped, and stores what it has received.
async fn close(shared: &Shared) {
    shared.state.send_modify(|state| state.heard_at = None);
    let store = shared.state.borrow().store.clone();
    if let Some(store) = store {
        // What is not stored now is fetched from the source again by the next writer.
        let _fetched_again = timeout(LAST_FLUSH_LIMIT, writer::flush(shared, &store)).await;
    }
}

async fn keep_writing(shared: &Shared, settings: &Arc<Settings>) -> ! {
    let mut backoff = BACKOFF;
    let mut store = None;
    shared.update(|state| state.error = None);

    loop {
        let Err(error) = attempt(shared, settings, &mut store).await;
        let report = error.to_report();
        let has_received = shared.state.borrow().heard_at.is_some();

        shared.state.send_modify(|state| {
            if state.error.is_none() {
                error!(error = %report, "the relay log is not being written");
                backoff.reset();
            }

            // Readers keep the catalog of an earlier attempt, but not that of other settings.
            if state.settings.as_ref() != Some(settings) {
                *state = State { settings: Some(Arc::clone(settings)), ..State::default() };
            }
            state.error = Some(report);
        });

        count(shared, &error);
        close(shared).await;

        // The disk may be full, so purge without waiting for the interval.
        let is_local = matches!(error, Error::Folder { .. });
        if is_local && settings.source.purge.interval_s > 0 {
            let _reported_above = background::run(purge::automatically(shared, settings)).await;
        }

        // Without a store, the next attempt loads the catalog again. That discards an incomplete
        // transaction, and finds what an operator has repaired. It is not needed if the source has
        // failed before sending anything.
        store.take_if(|_| has_received || !matches!(error, Error::Source(_)));
        let is_permanent = error.retry() == Retry::Never && !matches!(error, Error::Missing { .. });
        sleep(if is_permanent { LONG_PAUSE } else { backoff.after_failure() }).await;
    }
}

/// Loads the catalog unless `store` is set, and then runs the writer until it fails.
async fn attempt(
    shared: &Shared,
    settings: &Arc<Settings>,
    store: &mut Option<Store>,
) -> Result<!> {
    let store = match store {
        Some(store) => store,
        None => store.insert(load(shared, settings).await?),
    };

    if settings.is_paused {
        shared.update(|state| state.error = None);
        return pending().await;
    }

    Box::pin(writer::run(shared, settings, store)).await
}

async fn load(shared: &Shared, settings: &Arc<Settings>) -> Result<Store> {
    let _exclusive = shared.maintenance.lock().await;
    let store = Store::open(&settings.address, &folder_name(settings.source.source_id.as_str()))?;
    let catalog = recovery::load(&store).await?;
    shared.state.send_modify(|state| {
        (state.settings, state.store, state.catalog) =
            (Some(Arc::clone(settings)), Some(store.clone()), catalog);
        state.tail.clear();
    });

    Ok(store)
}

fn count(shared: &Shared, error: &Error) {
    let counters = &shared.counters;
    match error {
        Error::Folder { .. } | Error::Bucket(_) => counters.write_errors.inc(),
        Error::Damaged { .. } | Error::Event { .. } => counters.corruptions.inc(),
        _ => counters.read_errors.inc(),
    };

    match error.retry() {
        Retry::Backoff => counters.transient_exits.inc(),
        Retry::Never => counters.permanent_exits.inc(),
    };
}

async fn keep_purging(shared: &Shared, settings: &Settings) -> ! {
    let Ok(seconds @ 1..) = u64::try_from(settings.source.purge.interval_s) else {
        pending().await
    };
    loop {
        sleep(Duration::from_secs(seconds)).await;
        if let Err(error) = purge::automatically(shared, settings).await {
            warn!(error = %Chain(&error), "cannot purge the relay log");
        }
    }
}

async fn keep_polling(shared: &Shared, settings: &Settings) -> ! {
    loop {
        let Err(error) = poll(shared, settings).await;
        shared.update(|state| state.source_end = Location::default());
        sleep(if error.retry() == Retry::Never { LONG_PAUSE } else { POLL }).await;
    }
}

/// Refreshes the parts of the status that the writer does not know.
async fn poll(shared: &Shared, settings: &Settings) -> dm_mysql::Result<!> {
    let silent = |_| dm_mysql::Error::Timeout { seconds: SILENCE.as_secs() };
    let mut conn = Connector::new(&settings.db, Purpose::Check).connect().await?;
    let facts = timeout(SILENCE, facts(&mut conn)).await.map_err(silent)??;

    loop {
        let end =
            timeout(SILENCE, schema::binlog_status(&mut conn, &facts)).await.map_err(silent)??;
        let store = shared.state.borrow().store.clone();
        let space = if let Some(store) = store { store.space().await } else { None };
        shared.update(|state| (state.source_end, state.space) = (end.unwrap_or_default(), space));
        sleep(POLL).await;
    }
}
