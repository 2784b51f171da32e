//! Attaches a proxy to the route of its task.

use dm_cutover::Failure;
use dm_cutover_machine::Options;
use dm_cutover_rules::rollback_plan::reverse_name;
use dm_model::TaskName;
use dm_proto::proxy::{Hello, Rejected, Welcome};
use dm_state::{
    Command, Rejection, State,
    command::AttachProxy,
    record::{Direction, Proxy},
};
use tokio::sync::watch;

use crate::{
    context::Context,
    cutover::{problem::DriverProblem, run},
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
    let bad = |what, text: &str| rejected(Error::BadArgument { what, text: format!("{text:.200}") });
    let word = |what, text: &str| {
        let is_plain = text.chars().all(|it| it.is_ascii_alphanumeric() || "-_.:[]".contains(it));
        if is_plain && (1..=MAX_WORD_BYTES).contains(&text.len()) { Ok(text.to_owned()) } else { Err(bad(what, text)) }
    };
    let proxy = Proxy {
        name: word("proxy name", &hello.name)?,
        instance_uuid: word("UUID", &hello.instance_uuid)?,
        address: word("address", &hello.address)?,
    };
    let name = |text: &str| TaskName::parse(text).map_err(|_| bad("task name", text));
    let (task, opposite) = (name(&hello.task)?, name(&reverse_name(&hello.task))?);
    // `x-back-back` would share a route with `x`.
    if reverse_name(opposite.as_str()) != hello.task {
        return Err(bad("name of a task with a proxy", &hello.task));
    }
    let (state, is_new) = (leading.read().await.map_err(rejected)?, hello.cluster_id.is_empty());
    let cluster_id = state.cluster_id().map(ToString::to_string).unwrap_or_default();
    if !is_new && hello.cluster_id != cluster_id {
        return Err(bad("ID of this cluster", &hello.cluster_id));
    }
    let others = attached(&state, &task);
    if is_new && others.iter().any(|it| proxy.succeeds(it) && leading.proxies.hears(it)) {
        return Err(rejected(Error::ProxyRuns { name: proxy.name }));
    }
    // Whatever has become of the task, the proxies that carry its traffic must be able to return.
    let servers = servers(context, &state, [&task, &opposite])
        .or_else(|it| if others.is_empty() { Err(it) } else { Ok(None) })?;
    let attach = AttachProxy { task: task.clone(), opposite, proxy: proxy.clone(), is_new, servers };
    leading.propose(Command::AttachProxy(attach)).await.map_err(rejected)?;

    let state = leading.cluster.local();
    let route = state.route(&task).ok_or_else(|| rejected(Error::LeadershipLost))?;
    let key = context.secret_key.as_ref();
    let welcome = Welcome {
        cluster_id,
        master_addrs: context.cluster.client_addresses(),
        source_yaml: route.servers.files.source_file.as_str().to_owned(),
        task_yaml: route.servers.files.task_file.as_str().to_owned(),
        reversed: route.servers.task != route.task,
        secret_key: key.filter(|_| context.is_encrypted).map(|key| key.as_bytes().to_vec().into()).unwrap_or_default(),
        secret_key_kept: key.is_some() && !context.is_encrypted,
    };
    Ok((task, proxy, welcome))
}

pub(super) fn rejected(error: Error) -> Rejected {
    let permanent = matches!(
        error,
        Error::BadArgument { .. } | Error::NoTarget { .. } | Error::Rejected(Rejection::TaskUnknown { .. })
    );
    Rejected { message: error.text(), permanent, ..Rejected::default() }
}

fn refused(problem: DriverProblem) -> Rejected {
    Rejected { message: Failure::from(problem).to_report().to_string(), permanent: true, ..Rejected::default() }
}

/// From the task that exists, or else from the cutover that has ended it.
fn servers(context: &Context, state: &State, tasks: [&TaskName; 2]) -> Result<Option<Direction>, Rejected> {
    let (task, files) = if let Some(task) = tasks.into_iter().find(|task| state.task(task).is_some()) {
        (task, run::files_of(context, state, task).map_err(rejected)?)
    } else if let Some(record) = tasks.into_iter().find_map(|task| state.cutover_in_force(task)) {
        (&record.cutover.task, record.subtasks.clone())
    } else {
        return Ok(None);
    };
    let target =
        run::migration(context, task, &files, Options::default(), watch::Sender::default()).map_err(rejected)?.target;
    let [files] = <[_; 1]>::try_from(files)
        .map_err(|all| refused(DriverProblem::SeveralSources { task: task.to_string(), n_sources: all.len() }))?;
    let source = dm_config::SourceConfig::parse(files.source_file.as_str()).and_then(|it| it.0.database(None));
    if target.has_several_addresses() || source.is_ok_and(|it| it.has_several_addresses()) {
        return Err(refused(DriverProblem::SeveralAddresses { task: task.to_string() }));
    }
    Ok(Some(Direction { task: task.clone(), files, target_address: target.address() }))
}
