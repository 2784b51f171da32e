//! A merge whose source files together exceed the largest message, with a real worker.

use anyhow::{Result, ensure};
use dm_model::TaskName;
use dm_proto::{MAX_ANSWER_BYTES, MAX_MESSAGE_BYTES, pb};
use dm_state::{
    Command,
    command::{CreateTask, Expect, NewSubtask, PutSource},
    record::{ConfigText, DesiredStage},
};
use dm_tests::{
    process::{Process, free_port},
    wait,
};

use super::{LIMIT, fixture::Masters, source};

/// Few large files need less time than many bundles of 170 KB.
const FILE_BYTES: usize = 900_000;
const N_SOURCES: usize = MAX_MESSAGE_BYTES / FILE_BYTES + 2;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_worker_gets_all_subtasks_and_a_client_all_files() -> Result<()> {
    let mut masters = Masters::start(1, LIMIT).await;
    masters.wait_leader().await;
    let addr = masters.addresses()[0].clone();
    let mut client = masters.client(&addr).await.max_decoding_message_size(MAX_ANSWER_BYTES);

    // The subtasks are paused, so they need no databases.
    let ids: Vec<_> = (0..N_SOURCES).map(|idx| source(&format!("s{idx}"))).collect();
    for id in &ids {
        let file = format!("source-id: {id}\nflavor: mysql\n# {}\n", "x".repeat(FILE_BYTES));
        let config = ConfigText::new(file);
        let put =
            PutSource { source: id.clone(), config, expect: Expect::Absent, keeps_rules: false };
        masters.propose(Command::PutSource(put)).await;
    }
    let create = CreateTask {
        task: TaskName::parse("t")?,
        config: ConfigText::new("name: t\n"),
        subtasks: ids.into_iter().map(NewSubtask::new).collect(),
        desired_stage: DesiredStage::Paused,
        sharding: None,
    };
    masters.propose(Command::CreateTask(create)).await;

    let folder = tempfile::tempdir()?;
    let flags = [format!("--worker-addr=127.0.0.1:{}", free_port()?), format!("--join={addr}")];
    let worker = Process::start(folder.path(), "worker", "dm-worker", &flags, &[])?;
    wait::until("the worker to start all subtasks", LIMIT, || async {
        let log = std::fs::read_to_string(&worker.log)?;
        Ok((log.matches("starting subtask").count() == N_SOURCES).then_some(()))
    })
    .await?;

    let configs = client.list_configs(pb::ListConfigsRequest::default()).await?.into_inner();
    ensure!(configs.sources.len() == N_SOURCES, "{}", configs.msg);
    masters.stop_all().await;

    Ok(())
}
