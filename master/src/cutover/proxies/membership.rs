//! Attaches a proxy to the route of its task, and tells it how to reach the servers. It never gets
//! DM's own login.

use std::slice;

use dm_config::{SourceConfig, TaskConfig, db::DbConfig};
use dm_cutover::Failure;
use dm_cutover_machine::{Options, Step};
use dm_cutover_rules::rollback_plan::reverse_name;
use dm_model::{TaskName, error::Report};
use dm_mysql::connector::background;
use dm_proto::proxy::{Hello, Rejected, Server, Verification, Welcome};
use dm_state::{
    Command, Rejection, State,
    command::AttachProxy,
    record::{Direction, Proxy, Route},
};
use tokio::sync::watch;

use crate::{
    context::Context,
    cutover::{outdated, problem::DriverProblem, run},
    error::Error,
    leader_state::{LeaderState, proxies::attached},
};

const MAX_WORD_BYTES: usize = 200;

/// Returns once the proxy is in the log, so that its first directive cannot be a deposed leader's.
pub(super) async fn attach(
    context: &Context,
    leading: &LeaderState,
    hello: &Hello,
) -> Result<(TaskName, Proxy, Welcome), Rejected> {
    let bad =
        |what, text: &str| rejected(Error::BadArgument { what, text: format!("{text:.200}") });
    let word = |what, text: &str| {
        let is_plain = text
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || "-_.:[]".contains(character));
        if is_plain && (1..=MAX_WORD_BYTES).contains(&text.len()) {
            Ok(text.to_owned())
        } else {
            Err(bad(what, text))
        }
    };

    let proxy = Proxy {
        name: word("proxy name", &hello.name)?,
        instance_uuid: word("UUID", &hello.instance_uuid)?,
        address: word("address", &hello.address)?,
    };

    let name = |text: &str| TaskName::parse(text).map_err(|_| bad("task name", text));
    let task = name(&hello.task)?;
    let opposite = name(&reverse_name(&hello.task))?;

    // `x-back-back` would share a route with `x`.
    if reverse_name(opposite.as_str()) != hello.task {
        return Err(bad("name of a task with a proxy", &hello.task));
    }

    let state = leading.read().await.map_err(rejected)?;
    let is_new = hello.cluster_id.is_empty();
    let cluster_id = state.cluster_id().map(ToString::to_string).unwrap_or_default();

    // A proxy of another cluster is attached like any other, because a cutover must not pass it.
    // Whether it obeys this cluster is the proxy's decision. Streams and goodbyes are identified by
    // the UUID alone, so it could be used against another task's proxy.
    let is_foreign = |route: &&Route| route.task != task && route.opposite != task;
    if state
        .routes()
        .filter(is_foreign)
        .flat_map(|route| &route.proxies)
        .any(|it| it.instance_uuid == proxy.instance_uuid)
    {
        return Err(bad("UUID", &hello.instance_uuid));
    }

    let others = attached(&state, &task);
    if is_new && others.iter().any(|it| proxy.succeeds(it) && leading.proxies.hears(it)) {
        return Err(rejected(Error::ProxyRuns { name: proxy.name }));
    }

    Box::pin(check_side(context, leading, [&task, &opposite], hello)).await?;

    // Whatever has become of the task, the proxies that carry its traffic must be able to return.
    let servers = servers(context, &state, [&task, &opposite])
        .or_else(|it| if others.is_empty() { Err(it) } else { Ok(None) })?;

    // A proxy that is attached carries traffic already.
    if let Some(servers) = &servers
        && others.iter().all(|other| other.name != proxy.name)
    {
        match Box::pin(check_source(context, &state, servers)).await {
            Err(rejected) if rejected.permanent || others.is_empty() => return Err(rejected),
            Ok(()) | Err(_) => {}
        }
    }

    let attach =
        AttachProxy { task: task.clone(), opposite, proxy: proxy.clone(), is_new, servers };
    leading.propose(Command::AttachProxy(attach)).await.map_err(rejected)?;

    let state = leading.cluster.local();
    let route = state.route(&task).ok_or_else(|| rejected(Error::LeadershipLost))?;
    let [source, target] =
        databases(context, route).map_err(rejected)?.map(|database| Some(server(database)));

    Ok((
        task,
        proxy,
        Welcome { cluster_id, master_addrs: context.cluster.client_addresses(), source, target },
    ))
}

/// Refuses to direct a proxy while the masters may lack a cutover. The proxy then keeps its side,
/// or serves nobody if it has none.
async fn check_side(
    context: &Context,
    leading: &LeaderState,
    tasks: [&TaskName; 2],
    hello: &Hello,
) -> Result<(), Rejected> {
    let examination =
        background::run(outdated::examine(context, leading, &hello.task, outdated::SHORT_LIMIT))
            .await;
    let Some(outdated::Examination { answers, assumed, conflict, .. }) = examination else {
        return Ok(());
    };

    let postponed = |report: Report| Rejected {
        message: report.to_string(),
        outdated: true,
        ..Rejected::default()
    };
    if let Some(report) = conflict {
        return Err(postponed(report));
    }

    // The route outlives its task, whose name may have been used again for other servers.
    let state = leading.cluster.local();
    let is_on_route = state.route(tasks[0]).is_some_and(|it| it.address(it.side) == hello.server);
    if hello.is_on_target && !is_on_route && !answers.includes(&hello.server) {
        let problem = DriverProblem::ProxyElsewhere { own: hello.server.clone() };
        return Err(postponed(Failure::from(problem).to_report()));
    }

    let other = assumed.other();
    let would_move =
        hello.server == answers.address(other) && hello.server != answers.address(assumed);
    if !would_move || answers.is_complete(other) {
        return Ok(());
    }

    // Only a discard that is under way, or the proxy's removal, lets the side change without it.
    let is_member = attached(&state, tasks[0]).iter().any(|proxy| proxy.name == hello.name);
    let is_explained = tasks.into_iter().filter_map(|task| state.cutover(task)).any(|record| {
        record.cutover.step == Some(Step::Recall)
            || (record.cutover.commit_point.is_some() && !is_member)
    });
    if is_explained {
        return Ok(());
    }

    let problem = DriverProblem::ProxyAhead {
        own: answers.address(other),
        assumed: answers.address(assumed),
    };
    Err(postponed(Failure::from(problem).to_report()))
}

/// Refuses a source that is a replica, unless the application has left it. The refusal of a source
/// that does not answer is not permanent.
async fn check_source(
    context: &Context,
    state: &State,
    servers: &Direction,
) -> Result<(), Rejected> {
    let Direction { task, files, .. } = servers;
    if state.cutover_in_force(task).is_some() {
        return Ok(());
    }

    let migration = run::migration(
        context,
        task,
        slice::from_ref(files),
        Options::default(),
        watch::Sender::default(),
    )
    .map_err(rejected)?;

    for source in &migration.sources {
        let is_replica =
            background::run(async { source.connect().await?.is_replica().await }).await;
        let unanswered = |error: dm_mysql::Error| Rejected {
            message: Failure::from(error).to_report().to_string(),
            ..Rejected::default()
        };
        if is_replica.map_err(unanswered)? {
            return Err(refused(DriverProblem::ProxyToReplica {
                task: task.to_string(),
                server: files.address.clone(),
            }));
        }
    }

    Ok(())
}

/// The source and the target of the route's first task.
fn databases(context: &Context, route: &Route) -> Result<[DbConfig; 2], Error> {
    let files = &route.servers.files;
    let key = context.secret_key.as_ref();
    let from = SourceConfig::parse(files.source_file.as_str())?.0.database(key)?;
    let to = TaskConfig::parse(files.task_file.as_str())?.0.target_database(key)?;
    Ok(if route.servers.task == route.task { [from, to] } else { [to, from] })
}

fn server(database: DbConfig) -> Server {
    let address = database.address();
    let tls = database.tls.map(|tls| Verification {
        ca_pem: tls.ca_pem.map(|pem| certificates(&pem).into()),
        cert_allowed_cn: tls.cert_allowed_cn,
        verify_identity: tls.verify_identity,
        skip_verify: tls.skip_verify,
    });

    Server { address, tls }
}

/// Only the certificates of a PEM file. `ssl-ca` may name a bundle that also contains a private
/// key.
fn certificates(pem: &[u8]) -> String {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----\n";
    let text = String::from_utf8_lossy(pem);
    let bodies = text.split(BEGIN).skip(1).filter_map(|rest| rest.split("-----").next());
    bodies.flat_map(|body| [BEGIN, body, END]).collect()
}

pub(super) fn rejected(error: Error) -> Rejected {
    let permanent = matches!(
        error,
        Error::BadArgument { .. }
            | Error::Denied(_)
            | Error::NoTarget { .. }
            | Error::Rejected(Rejection::TaskUnknown { .. })
    );
    Rejected { message: error.text(), permanent, ..Rejected::default() }
}

fn refused(problem: DriverProblem) -> Rejected {
    Rejected {
        message: Failure::from(problem).to_report().to_string(),
        permanent: true,
        ..Rejected::default()
    }
}

/// From the task that exists, or else from the cutover that has ended it.
pub(in crate::cutover) fn servers(
    context: &Context,
    state: &State,
    tasks: [&TaskName; 2],
) -> Result<Option<Direction>, Rejected> {
    let (task, files) = if let Some(task) =
        tasks.into_iter().find(|task| state.task(task).is_some())
    {
        (task, run::files_of(context, state, task).map_err(rejected)?)
    } else if let Some(record) = tasks.into_iter().find_map(|task| state.cutover_in_force(task)) {
        let record = state.cutover_of_several(record).unwrap_or(record);
        (&record.cutover.task, record.subtasks.clone())
    } else {
        return Ok(None);
    };

    let target =
        run::migration(context, task, &files, Options::default(), watch::Sender::default())
            .map_err(rejected)?
            .target;

    let [files] = <[_; 1]>::try_from(files).map_err(|all| {
        refused(DriverProblem::SeveralSources { task: task.to_string(), n_sources: all.len() })
    })?;
    let source = SourceConfig::parse(files.source_file.as_str()).and_then(|it| it.0.database(None));
    if target.has_several_addresses() || source.is_ok_and(|it| it.has_several_addresses()) {
        return Err(refused(DriverProblem::SeveralAddresses { task: task.to_string() }));
    }

    Ok(Some(Direction { task: task.clone(), files, target_address: target.address() }))
}

#[cfg(test)]
mod tests {
    use dm_config::db::{PrivateKey, TlsConfig};

    use super::*;

    #[test]
    fn a_proxy_gets_the_authorities_of_a_bundle_and_no_key() {
        let block = |kind: &str, body: &str| {
            format!("-----BEGIN {kind}-----\n{body}\n-----END {kind}-----\n")
        };
        let [first, key, second] =
            [block("CERTIFICATE", "AA"), block("PRIVATE KEY", "BB"), block("CERTIFICATE", "CC")];
        let tls = TlsConfig {
            ca_pem: Some(format!("{key}{first}{key}{second}").into_bytes().into()),
            key_pem: Some(PrivateKey(key.into())),
            verify_identity: true,
            ..TlsConfig::default()
        };

        let sent =
            server(DbConfig { host: "db".into(), port: 7, tls: Some(tls), ..DbConfig::default() });
        let ca_pem = Some(format!("{first}{second}").into());
        let expected = Verification { ca_pem, verify_identity: true, ..Verification::default() };
        assert_eq!(sent, Server { address: "db:7".into(), tls: Some(expected) });
    }
}
