//! The operator: creates the sources and the task, and sometimes requests a move.

use std::{sync::Arc, time::Duration};

use dm_model::{SourceId, TaskName, WorkerName};
use dm_state::{
    Command,
    command::{BeginMove, CreateTask, Expect, NewSubtask, PutSource},
    record::{ConfigText, DesiredStage},
};

use crate::{
    master::{Outcome, Service},
    network::{self, Addr},
    runtime::{self, sleep, timeout},
    world,
};

pub const SOURCES: u64 = 3;
pub const WORKERS: u64 = 3;

pub(crate) fn source(number: u64) -> SourceId {
    SourceId::parse(format!("s{number}")).expect("invariant: a good name")
}

/// The number in the name of a source or a worker, such as `s1` or `w1`.
pub(crate) fn number_in(name: &str) -> u64 {
    name.trim_start_matches(['s', 'w']).parse().expect("invariant: a name of the simulation")
}

/// Creates the sources and the task.
pub(crate) async fn set_up(n_masters: u64) {
    for number in 1..=SOURCES {
        let put = PutSource {
            source: source(number),
            config: ConfigText::new("source"),
            expect: Expect::Any,
            keeps_rules: false,
        };
        insist(n_masters, Command::PutSource(put)).await;
    }

    let subtasks = (1..=SOURCES).map(|number| NewSubtask::new(source(number))).collect();
    let task = TaskName::parse("t").expect("invariant: a good name");
    let create = CreateTask {
        task,
        config: ConfigText::new("task"),
        subtasks,
        desired_stage: DesiredStage::Running,
        sharding: None,
    };
    insist(n_masters, Command::CreateTask(create)).await;
}

/// Works for as long as the world stands.
pub async fn run(n_masters: u64) {
    set_up(n_masters).await;

    while !world::is_calm() {
        sleep(Duration::from_millis(runtime::draw(|rng| rng.u64(1_000..=6_000)))).await;
        let (from, to) = runtime::draw(|rng| (rng.u64(1..=SOURCES), rng.u64(1..=WORKERS)));
        let to = WorkerName::parse(format!("w{to}")).ok();
        // refused while its worker or source is not there: the next one may be
        ask(n_masters, Command::BeginMove(BeginMove { source: source(from), to })).await;
    }
}

/// Asks everybody until somebody has done it.
async fn insist(n_masters: u64, command: Command) {
    while !ask(n_masters, command.clone()).await {
        sleep(Duration::from_millis(200)).await;
    }
}

async fn ask(n_masters: u64, command: Command) -> bool {
    for master in 1..=n_masters {
        let command = command.clone();
        let act = |service: Arc<Service>| async move { service.propose(None, None, command).await };
        let call = network::call(Addr::Client(50), Addr::Master(master), act);
        if let Ok(Ok(Outcome::Done { reply, .. })) = timeout(Duration::from_secs(3), call).await {
            return reply.rejection().is_none();
        }
    }
    false
}
