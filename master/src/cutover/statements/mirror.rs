//! The requests of `dmctl mirror`, and the leader's part of a mirror. The leader repeats an
//! *order*, the message that starts, continues or ends the mirror, and collects the measurements
//! from the answers. A proxy that gets no more orders ends its mirror by itself.
//!
//! Each answer has the proxy's totals since the mirror began, so a lost message loses no
//! measurement. The report contains values of the application, and therefore stays in the leader's
//! memory. Only the checklist's item is replicated, because a change of leader would otherwise turn
//! "Not ready" into "Ready".

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dm_cutover::{Migration, checklist, proof::TaskStatus, write_block};
use dm_cutover_machine::{EventRefusal, Options, plan::Account};
use dm_model::TaskName;
use dm_proto::{
    pb,
    proxy::{MirrorCatalog, MirrorOrder, MirrorRequest, MirrorResult, answer, question},
    state::State,
};
use dm_runtime::clock;
use dm_state::{Rejection, record::Proxy};
use dm_statement_check::{
    Detail,
    mirror::{Measurements, Mirror},
    mirror_catalog,
};
use futures::future::join_all;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};
use tracing::{info, warn};

use crate::{
    api::{ApiError, StateView},
    context::Context,
    cutover::{
        evaluation::{LocalStatus, mirror::store_verdict},
        proxies::logins,
        requests::existing_task,
        run,
    },
    error::Error,
    leader_state::{LeaderState, proxies::attached},
};

const DEFAULT_DURATION: Duration = Duration::from_secs(600);
const MAX_DURATION: Duration = Duration::from_secs(7 * 86_400);
const ORDER_INTERVAL: Duration = Duration::from_secs(2);
/// A proxy needs up to 10 seconds to finish. One that hangs must not delay the others' orders for
/// 30 seconds.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);
/// How soon the mirror learns of new tables and accounts.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// What the proxies must know about the servers.
struct ServerInfo {
    catalog: MirrorCatalog,
    /// Pairs of a user name and its `mysql_native_password` hash.
    hashes: Vec<(String, String)>,
}

/// Starts a mirror in place of the task's last one, or stops that one.
pub(crate) async fn operate(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: pb::MirrorRequest,
) -> Result<pb::MirrorResponse, ApiError> {
    let state = leading.read().await?;
    let task = existing_task(&state, &request.task)?;
    if request.stop {
        let mirror = leading
            .mirrors
            .last(&task)
            .ok_or_else(|| Error::NoMirror { task: task.to_string() })?;
        mirror.stop.cancel();
        return Ok(response(&mirror));
    }

    let percent = match request.percent {
        0 => 100,
        percent @ 1..=100 => percent as u32,
        other => {
            return Err(Error::BadArgument { what: "percentage", text: other.to_string() }.into());
        }
    };

    let duration = match request.for_ms {
        0 => DEFAULT_DURATION,
        ms => Duration::from_millis(ms).min(MAX_DURATION),
    };

    if state.cutover(&task).is_some_and(|record| !record.cutover.is_settled()) {
        return Err(Rejection::CutoverRefuses { task, refusal: EventRefusal::Unsettled }.into());
    }

    if attached(&state, &task).is_empty() {
        return Err(Error::MirrorWithoutProxy { task: task.to_string() }.into());
    }
    if is_copying(&LocalStatus { context, leading, task: &task }.status().await) {
        return Err(Error::MirrorDuringCopy { task: task.to_string() }.into());
    }

    let files = run::files_of(context, &state, &task)?;
    let migration =
        run::migration(context, &task, &files, Options::default(), watch::Sender::default())?;
    let id = rand::random_range(1..u64::from(u32::MAX));
    let mirror = Arc::new(Mirror::new(id, clock::wall(), duration, leading.cancel.child_token()));
    leading.mirrors.replace(task, Arc::clone(&mirror));

    let started = response(&mirror);
    let leading = Arc::clone(leading);
    context.tasks.spawn("mirror", async move {
        // A mirror without a verdict counts as running until it is cancelled, so a panic must
        // cancel it.
        let _ends = mirror.cancel.drop_guard_ref();
        mirror
            .cancel
            .run_until_cancelled(Box::pin(conduct(&leading, &migration, &mirror, percent)))
            .await;
    });

    Ok(started)
}

/// The task's last mirror. The caller has verified the role for `with_statements`.
pub(crate) fn get(
    _context: &Context,
    view: &StateView,
    request: pb::GetMirrorRequest,
) -> Result<pb::MirrorResponse, ApiError> {
    let task = TaskName::parse(&request.task).ok().filter(|task| view.state().task(task).is_some());
    let task = task.ok_or_else(|| ApiError::task_not_found(&request.task))?;
    let detail = if request.with_statements { Detail::Statements } else { Detail::Causes };
    let mirror = view
        .leading()
        .and_then(|leading| leading.mirrors.last(&task))
        .map(|last| last.to_message(detail));

    Ok(pb::MirrorResponse { result: true, msg: view.note(), mirror })
}

fn response(mirror: &Mirror) -> pb::MirrorResponse {
    pb::MirrorResponse {
        result: true,
        msg: String::new(),
        mirror: Some(mirror.to_message(Detail::Causes)),
    }
}

/// Whether the full copy is unfinished. A mirror is refused then, because latencies on tables that
/// lack rows or indexes would be meaningless.
fn is_copying(status: &pb::QueryStatusListResponse) -> bool {
    let mut subtasks = status.sources.iter().flat_map(|source| &source.sub_task_status);
    subtasks.any(|subtask| {
        matches!(subtask.phase(), State::CheckingDump | State::Copying | State::Indexing)
    })
}

/// Runs the mirror to its end, and publishes the verdict or the error.
async fn conduct(leading: &LeaderState, migration: &Migration, mirror: &Mirror, percent: u32) {
    let read = tokio::try_join!(
        Box::pin(read_server_info(migration)),
        Box::pin(own_locks(leading, migration))
    );
    let (server_info, measurements) = match read {
        Ok((server_info, locks)) => {
            (watch::Sender::new(Arc::new(server_info)), Measurements::new(locks))
        }
        Err(failure) => return mirror.fail(failure.to_report().to_string()),
    };
    info!(task = %migration.task, percent, "mirror started");

    let server_infos = server_info.subscribe();
    let collected = collect(leading, migration, mirror, percent, server_infos, measurements);
    tokio::select! {
        biased;
        () = Box::pin(collected) => {}
        never = Box::pin(refresh(migration, &server_info)) => match never {},
    }

    info!(task = %migration.task, "mirror ended");
}

/// The accounts that the write block of a rollback still keeps locked in the target.
async fn own_locks(
    leading: &LeaderState,
    migration: &Migration,
) -> dm_cutover::Result<Vec<Account>> {
    let imposed = run::locked_accounts(&leading.cluster.local(), &migration.target.address());
    if imposed.is_empty() {
        return Ok(imposed);
    }

    write_block::still_locked(&mut migration.connect_target().await?, &imposed).await
}

async fn read_server_info(migration: &Migration) -> dm_cutover::Result<ServerInfo> {
    let source = migration.sources.first().expect("invariant: a migration has a source");
    let catalog = Box::pin(mirror_catalog(migration, source)).await?;
    Ok(ServerInfo {
        catalog,
        hashes: Box::pin(checklist::application_hashes(migration, source)).await?,
    })
}

/// Reads the tables and accounts again periodically. This runs concurrently with the orders,
/// because reading thousands of tables can take longer than a proxy waits for the next order.
async fn refresh(migration: &Migration, server_info: &watch::Sender<Arc<ServerInfo>>) -> ! {
    loop {
        sleep(REFRESH_INTERVAL).await;
        match Box::pin(read_server_info(migration)).await {
            Ok(fresh) => drop(server_info.send_replace(Arc::new(fresh))),
            Err(failure) => {
                warn!(
                    task = %migration.task,
                    error = %failure.to_report(),
                    "mirror keeps its list of tables"
                );
            }
        }
    }
}

/// Orders the attached proxies until the time is over, an operator stops the mirror, a cutover
/// begins, or DM's own account locks leave nothing to measure.
async fn collect(
    leading: &LeaderState,
    migration: &Migration,
    mirror: &Mirror,
    percent: u32,
    mut server_infos: watch::Receiver<Arc<ServerInfo>>,
    mut measurements: Measurements,
) {
    let task = &migration.task;
    let began = Instant::now();

    // The processes that have the current catalog.
    let mut informed = BTreeSet::new();
    let mut has_begun = false;
    loop {
        if server_infos.has_changed().unwrap_or(false) {
            informed.clear();
        }

        let server_info = Arc::clone(&server_infos.borrow_and_update());
        let state = leading.cluster.local();
        let is_cutting_over =
            state.cutover(task).is_some_and(|record| !record.cutover.is_settled());
        let finish = is_cutting_over
            || mirror.stop.is_cancelled()
            || began.elapsed() >= mirror.duration
            || measurements.is_locked_out();

        let proxies = attached(&state, task);
        let orders = proxies.iter().map(|proxy| {
            let catalog =
                (!informed.contains(&proxy.instance_uuid)).then(|| server_info.catalog.clone());
            send(
                leading,
                proxy,
                MirrorOrder { id: mirror.id, percent, catalog, finish },
                &server_info.hashes,
            )
        });

        let answers = join_all(orders).await;
        let have_ended = !answers.is_empty()
            && answers.iter().all(|answer| matches!(answer, Ok(it) if it.ended));

        for (proxy, answer) in proxies.iter().zip(answers) {
            if answer.is_ok() {
                informed.insert(proxy.instance_uuid.clone());
            }
            measurements.record(&proxy.instance_uuid, &proxy.name, answer);
        }

        has_begun |= !informed.is_empty();

        // The verdict for the checklist is also stored in the last iteration, so that a refused
        // statement is stored before dmctl reports it.
        mirror.update(&measurements, began.elapsed());
        Box::pin(store_verdict(leading, migration, mirror)).await;

        // If no proxy can start, the operator learns why at once.
        if finish || have_ended || !has_begun {
            mirror.finish(&measurements);
            return Box::pin(store_verdict(leading, migration, mirror)).await;
        }

        let next_at = (Instant::now() + ORDER_INTERVAL).min(began + mirror.duration);
        mirror.stop.run_until_cancelled(sleep_until(next_at)).await;
    }
}

/// Sends `order` to one proxy, and returns its measurements or why there are none. The proxy is
/// first asked for its clients' logins, and gets only the password hashes of the accounts for which
/// it can show one.
async fn send(
    leading: &LeaderState,
    proxy: &Proxy,
    order: MirrorOrder,
    hashes: &[(String, String)],
) -> Result<MirrorResult, String> {
    let exchange = async {
        let hashes = logins::hand_out(proxy, hashes, &logins::ask(leading, proxy).await?);
        match leading
            .proxies
            .ask(proxy, question::Body::Mirror(MirrorRequest { order: Some(order), hashes }))
            .await
        {
            answer::Body::Mirror(result) => Ok(result),
            answer::Body::Error(reason) => Err(reason),
            answer::Body::Census(_) | answer::Body::Logins(_) | answer::Body::Workload(_) => {
                Err("it has sent another answer".to_owned())
            }
        }
    };

    timeout(ANSWER_LIMIT, exchange)
        .await
        .unwrap_or_else(|_elapsed| Err("it does not answer".to_owned()))
}
