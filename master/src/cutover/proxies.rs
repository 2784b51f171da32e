//! The leader's side of dm-proxy in a cutover (ADR 81). The proxies get their directives from the
//! replicated state; the steps here ask them for surveys and wait for their reports.
//!
//! An instance is one proxy process. A `route` is the masters' record of a task's proxies and their
//! side. `Run` is the running cutover, and `migration.say` reports what it waits for.

pub(super) mod logins;
pub(super) mod membership;
pub(crate) mod stream;

use std::{collections::BTreeSet, time::Duration};

use dm_cutover::{Migration, Result, Source, checklist, write_block};
use dm_cutover_machine::{
    Event,
    checklist::{Finding, Severity},
};
use dm_model::human::{self, short_list, short_list_of_clauses};
use dm_proto::proxy::{Census, ClientSession, NativeLogin, Survey, answer, question};
use dm_proxy_gate::{Order, Phase};
use dm_proxy_protocol::Programs;
use dm_state::record::Proxy;
use futures::future::join_all;
use prost::bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

use super::{problem::DriverProblem, run::Run};
use crate::leader_state::{LeaderState, proxies::attached};

/// How long after its limit the result of a hold may arrive.
const REPORT_DELAY: Duration = Duration::from_millis(250);
/// How long the application runs between two holds, to work off what has queued up.
const RECOVERY: Duration = Duration::from_secs(1);
/// Each hold pauses all clients, and what has outlasted three will probably outlast more.
const MAX_HOLDS: u32 = 3;
/// The pause between two surveys while a statement is running. Each survey sends queries on the
/// busy sessions.
const STATEMENT_POLL: Duration = Duration::from_millis(500);

type Surveyed = std::result::Result<Census, String>;

/// What the proxies have reported once all of them have stopped.
#[derive(Default)]
struct Stopped {
    instances: BTreeSet<String>,
    /// The source's connection IDs of the held sessions.
    connections: BTreeSet<u64>,
    /// Descriptions of the sessions that could not move and were closed.
    closed: Vec<String>,
    losing_tls: Vec<ClientSession>,
}

/// Lets each attached proxy try its sessions on the target. Returns its name, and its census or why
/// there is none.
pub(super) async fn survey(
    leading: &LeaderState,
    migration: &Migration,
) -> Result<Vec<(String, Surveyed)>> {
    let state = leading.cluster.local();
    let proxies = attached(&state, &migration.task);

    Ok(proxies
        .iter()
        .map(|it| it.name.clone())
        .zip(ask(leading, migration, proxies).await?)
        .collect())
}

/// A finding for each source to which a proxy forwards that is not attached to the task.
pub(super) async fn foreign(leading: &LeaderState, migration: &Migration) -> Result<Vec<Finding>> {
    let state = leading.cluster.local();
    let own: BTreeSet<_> =
        attached(&state, &migration.task).iter().map(|proxy| proxy.instance_uuid.clone()).collect();
    let mut findings = Vec::new();

    for source in &migration.sources {
        let address = source.address().to_string();
        let of_other_tasks: Vec<String> = state
            .routes()
            .filter(|route| route.address(route.side) == address)
            .flat_map(|route| &route.proxies)
            .filter(|proxy| !own.contains(&proxy.instance_uuid))
            .map(|proxy| proxy.address.clone())
            .collect();
        findings.extend(write_block::foreign_proxies(source, &own, of_other_tasks).await?);
    }

    Ok(findings)
}

/// Waits until the proxies have their standby connections, and until no statement is running that
/// would outlast a hold. No client waits meanwhile. Returns the processes that are ready for a
/// hold.
pub(super) async fn prepare(run: &Run<'_>) -> Result<BTreeSet<String>> {
    let options = &run.migration.options;
    let began = Instant::now();
    loop {
        let waited = began.elapsed();
        let (instances, sessions) = standbys(run).await?;
        checklist::require_tls(options, &sessions)?;

        // The end of a statement cannot be predicted. One that was already running when this wait
        // began, or that is older than a hold may last, is assumed to go on. Waiting for younger
        // ones too might never end.
        let min_age = waited.min(Duration::from_millis(options.proxies.max_hold_ms));
        let is_long = |session: &&ClientSession| {
            session.statement_running && Duration::from_millis(session.pinned_ms) >= min_age
        };

        let long = short_list_of_clauses(sessions.iter().filter(is_long).map(describe));
        if long.is_empty() || options.proxies.closes_pinned {
            return Ok(instances);
        }

        if waited >= Duration::from_millis(options.timeout_ms) {
            return Err(DriverProblem::LongStatements {
                waited: human::duration(waited),
                sessions: long,
            }
            .into());
        }

        run.migration
            .say(format!("the end of a statement that runs for longer than --max-hold: {long}"));
        sleep(STATEMENT_POLL).await;
    }
}

/// Lets the proxies bring their standby connections up to date. Returns their processes and
/// sessions.
async fn standbys(run: &Run<'_>) -> Result<(BTreeSet<String>, Vec<ClientSession>)> {
    let mut sessions = Vec::new();
    let state = run.leading.cluster.local();
    let proxies = attached(&state, &run.migration.task);
    for (proxy, census) in proxies.iter().zip(ask(run.leading, &run.migration, proxies).await?) {
        // One that was drained or restarted meanwhile no longer counts.
        if attached(&run.leading.cluster.local(), &run.migration.task).contains(proxy) {
            let unprepared =
                |reason| DriverProblem::ProxyUnprepared { name: proxy.name.clone(), reason };
            sessions.extend(census.map_err(unprepared)?.sessions);
        }
    }

    Ok((proxies.iter().map(|it| it.instance_uuid.clone()).collect(), sessions))
}

/// Repeats the hold until every proxy completes the same attempt, at most [`MAX_HOLDS`] times.
/// `prepared` are the instances that have standby connections; an attempt with any other instance
/// fails. Returns the step's result, and the source's IDs of the held connections.
pub(super) async fn hold(
    run: &Run<'_>,
    mut prepared: BTreeSet<String>,
) -> Result<(Event, BTreeSet<u64>)> {
    let mut obstacle = None;
    loop {
        let hold =
            run.record().and_then(|it| it.cutover.hold()).ok_or(DriverProblem::Reconfigured)?;
        let attempt = hold.attempt;
        let limit = Duration::from_millis(hold.policy.max_hold_ms).saturating_add(REPORT_DELAY);

        let mut missing = String::new();
        let stopped = stopped(run, Order::Hold(hold), |names| {
            missing = format!("a report of dm-proxy {names}");
            run.migration.say(obstacle.as_ref().unwrap_or(&missing));
        });
        let reason = match timeout(limit, stopped).await {
            Ok(Ok(Stopped { instances, connections, closed, losing_tls }))
                if instances.is_subset(&prepared) =>
            {
                if !closed.is_empty() {
                    let closed =
                        DriverProblem::SessionsClosed { sessions: short_list_of_clauses(closed) };
                    run.propose(Event::Found(vec![Finding::new(Severity::Warning, &closed)]))
                        .await?;
                }

                checklist::require_tls(&run.migration.options, &losing_tls)?;
                return Ok((Event::Held { attempt, instances }, connections));
            }
            Ok(Ok(_)) => "a dm-proxy that has just attached".to_owned(),
            Ok(Err(reason)) => reason,
            Err(_elapsed) => missing,
        };

        run.propose(Event::Release { attempt }).await?;
        info!(task = %run.migration.task, attempt, waited_for = reason, "hold released");
        if attempt >= MAX_HOLDS {
            return Err(DriverProblem::HoldsFailed { n_holds: attempt, waited_for: reason }.into());
        }

        run.migration.say(&*obstacle.insert(reason));
        sleep(RECOVERY).await;
        prepared = prepare(run).await?;
        run.propose(Event::HoldAgain { attempt }).await?;
    }
}

/// Waits until no attached proxy has a session, however long that takes.
pub(super) async fn recall(run: &Run<'_>) -> Result<()> {
    let say = |names| {
        run.migration.say(format!(
            "dm-proxy {names} to leave the target. If it is dead, \
             run `dmctl offline-member --proxy --name NAME`"
        ));
    };

    stopped(run, Order::Close, say)
        .await
        .map_err(|reason| DriverProblem::Task { action: "stop the proxies", reason })?;

    Ok(())
}

/// Waits until every attached proxy has stopped for `order`, and names the missing ones meanwhile.
/// Fails with what a proxy has waited for in vain.
async fn stopped(
    run: &Run<'_>,
    order: Order,
    mut on_missing: impl FnMut(String),
) -> std::result::Result<Stopped, String> {
    let mut links = run.leading.proxies.0.subscribe();
    let mut applied = run.leading.cluster.node().revision();
    loop {
        let state = run.leading.cluster.local();
        let mut stopped = Stopped::default();
        let mut missing = Vec::new();
        let Some(route) = state.route(&run.migration.task) else { return Ok(stopped) };

        let directive = dm_proxy_gate::Directive { order, ..route.directive(&state) };
        for proxy in &route.proxies {
            match links.borrow().get(&proxy.instance_uuid) {
                Some(link) if link.status.has_stopped_for(&directive) => {
                    stopped.instances.insert(proxy.instance_uuid.clone());
                    stopped.connections.extend(&link.report.held_connections);
                    stopped.closed.extend(link.report.closed.iter().map(describe));
                    stopped.losing_tls.extend_from_slice(&link.report.losing_tls);
                }
                Some(link)
                    if link.status.obeys(&directive) && link.status.phase == Phase::Forwarding =>
                {
                    let sessions =
                        short_list_of_clauses(link.report.obstacles.iter().map(describe));
                    let colon = if sessions.is_empty() { "" } else { ": " };
                    return Err(format!("sessions of dm-proxy {}{colon}{sessions}", proxy.name));
                }
                Some(_) | None => missing.push(&proxy.name),
            }
        }

        if missing.is_empty() {
            return Ok(stopped);
        }

        on_missing(short_list(missing));

        let changed = tokio::select! {
            biased;
            changed = links.changed() => changed,
            changed = applied.changed() => changed,
        };
        changed.map_err(|_| "a leader")?;
    }
}

/// One census for each of `proxies`.
async fn ask(
    leading: &LeaderState,
    migration: &Migration,
    proxies: &[Proxy],
) -> Result<Vec<Surveyed>> {
    if proxies.is_empty() {
        return Ok(Vec::new());
    }
    let Some(source) = migration.sources.first() else {
        return Ok(Vec::new());
    };

    let policy = json(&migration.options.proxies);
    let programs = json(&Box::pin(programs(source)).await?);
    // A proxy needs an account's password hash to repeat a `mysql_native_password` login on the
    // other side. It gets one only for a login that it shows first; see `logins`.
    let shown = join_all(proxies.iter().map(|proxy| logins::ask(leading, proxy))).await;
    let hashes = if shown.iter().flatten().all(Vec::is_empty) {
        Vec::new()
    } else {
        Box::pin(checklist::application_hashes(migration, source)).await?
    };

    let survey = Survey { policy, programs, hashes: Vec::new() };
    let censuses = proxies
        .iter()
        .zip(shown)
        .map(|(proxy, shown)| census(leading, proxy, &survey, &hashes, shown));

    Ok(join_all(censuses).await)
}

/// Sends `survey` with those of `hashes` whose logins the proxy has `shown`.
async fn census(
    leading: &LeaderState,
    proxy: &Proxy,
    survey: &Survey,
    hashes: &[(String, String)],
    shown: std::result::Result<Vec<NativeLogin>, String>,
) -> Surveyed {
    let hashes = logins::hand_out(proxy, hashes, &shown?);
    match leading
        .proxies
        .ask(proxy, question::Body::Survey(Survey { hashes, ..survey.clone() }))
        .await
    {
        answer::Body::Census(census) => Ok(census),
        answer::Body::Error(reason) => Err(reason),
        answer::Body::Logins(_) | answer::Body::Workload(_) | answer::Body::Mirror(_) => {
            Err("it has sent no census".to_owned())
        }
    }
}

/// The session state that stored programs can create. The application's accounts may not read their
/// definitions.
async fn programs(source: &Source) -> Result<Programs> {
    let mut session = source.connect().await?;
    let rows = session.query(Programs::QUERY).await?;
    let variables: Vec<(String, Option<Vec<u8>>)> = session.query("SHOW GLOBAL VARIABLES").await?;
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    let rows = rows
        .into_iter()
        .map(|(kind, database, name, body)| (kind, database, name, Option::map(body, text)));

    Ok(Programs::new(rows, &variables.into_iter().map(|(name, _)| name).collect()))
}

fn describe(session: &ClientSession) -> String {
    let reason = if session.pin.is_empty() { &session.login_error } else { &session.pin };
    format!(
        "{:.100} from {:.100} (connection {}: {reason:.300})",
        session.user, session.address, session.connection
    )
}

fn json(value: &impl serde::Serialize) -> Bytes {
    serde_json::to_vec(value).expect("invariant: all keys are strings").into()
}
