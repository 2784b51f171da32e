//! The cutovers that were started in this master's console.
//!
//! The API undoes a cutover when its client goes away. The console is that client, so closing the page changes nothing.

use std::collections::HashMap;

use dm_proto::pb::{self, master_server::Master};
use dm_runtime::clock;
use dm_web::{action::Action, page::task::cutover::Run};
use futures::{Stream, StreamExt};
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;

use super::failure::Failure;
use crate::grpc::ApiService;

/// Beyond this number, the oldest finished run is forgotten.
const MAX_RUNS: usize = 64;

/// The last run of each task.
#[derive(Default)]
pub(super) struct Cutovers {
    runs: watch::Sender<HashMap<String, (Run, CancellationToken)>>,
    /// Keeps a double click from starting two cutovers.
    starting: Mutex<()>,
}

impl Cutovers {
    pub(super) async fn start(
        &self,
        api: &ApiService,
        action: &Action,
        request: tonic::Request<pb::CutoverRequest>,
    ) -> Result<(), Failure> {
        let (task, cancel) = (request.get_ref().task.clone(), CancellationToken::new());
        let _starting = self.starting.lock().await;
        if self.get(&task).is_some_and(|run| run.end.is_none()) {
            return Err(Failure::cutover_running());
        }
        let events = api.cutover(request).await?.into_inner().take_until(cancel.clone().cancelled_owned());
        self.runs.send_modify(|runs| {
            if runs.len() >= MAX_RUNS {
                let oldest = runs.values().filter(|(run, _)| run.end.is_some()).map(|(run, _)| run.started_ms).min();
                runs.retain(|_, (run, _)| run.end.is_none() || Some(run.started_ms) != oldest);
            }
            runs.insert(task.clone(), (Run::new(action.clone(), clock::wall().0), cancel));
        });
        let runs = self.runs.clone();
        let update = move |change: &dyn Fn(&mut Run)| {
            runs.send_modify(|runs| runs.get_mut(&task).into_iter().for_each(|(run, _)| change(run)));
        };
        api.context.tasks.spawn("console cutover", follow(events, update));
        Ok(())
    }

    pub(super) fn get(&self, task: &str) -> Option<Run> {
        self.runs.borrow().get(task).map(|(run, _)| run.clone())
    }

    /// Has the effect of interrupting `dmctl cutover`. Returns whether one was running.
    pub(super) fn cancel(&self, task: &str) -> bool {
        let runs = self.runs.borrow();
        let Some((run, cancel)) = runs.get(task) else { return false };
        cancel.cancel();
        run.end.is_none()
    }
}

async fn follow(events: impl Stream<Item = tonic::Result<pb::CutoverEvent>>, update: impl Fn(&dyn Fn(&mut Run))) {
    let mut events = std::pin::pin!(events);
    while let Some(Ok(event)) = events.next().await {
        update(&|run: &mut Run| run.push(event.clone()));
        if event.report.is_some() {
            return;
        }
    }
    update(&|run: &mut Run| run.end = Some(Err(Failure::cutover_interrupted().text)));
}
