//! Whether other sources of the task have tables of a name: asked by the engine before a DDL, answered from the target's progress tables.

use std::{sync::Arc, time::Duration};

use dm_model::{
    Pauses,
    error::{Report, Retry},
};
use dm_mysql::{
    Purpose,
    fence::{FenceTarget, structure},
};
use dm_sync_core::sharing::TargetObject;
use tokio::sync::mpsc;

/// How often a question is repeated after a lost connection.
const TRIES: u32 = 5;
const PAUSES: Pauses = Pauses::new(Duration::from_millis(100), Duration::from_secs(1));

#[derive(Debug)]
pub(super) struct SharingAnswer {
    pub(super) object: TargetObject,
    pub(super) is_shared: Result<bool, Report>,
}

/// Answers until a channel closes. DDL is rare: each question has a connection of its own.
pub(super) async fn serve(
    target: Arc<FenceTarget>,
    mut questions: mpsc::UnboundedReceiver<TargetObject>,
    answers: mpsc::Sender<SharingAnswer>,
) {
    while let Some(object) = questions.recv().await {
        let is_shared = tokio::select! {
            biased;
            () = answers.closed() => return,
            is_shared = read(&target, &object) => is_shared,
        };
        if answers.send(SharingAnswer { object, is_shared }).await.is_err() {
            return;
        }
    }
}

async fn read(target: &FenceTarget, object: &TargetObject) -> Result<bool, Report> {
    let (mut tries, mut pauses) = (0, PAUSES);
    loop {
        tries += 1;
        match ask(target, object).await {
            Ok(is_shared) => return Ok(is_shared),
            Err(error) if tries < TRIES && error.retry() == Retry::Backoff => {
                tokio::time::sleep(pauses.after_failure()).await;
            }
            Err(error) => return Err(Report::of(&error, error.retry())),
        }
    }
}

async fn ask(target: &FenceTarget, object: &TargetObject) -> dm_mysql::Result<bool> {
    let (schema, table) = match object {
        TargetObject::Schema(schema) => (schema, None),
        TargetObject::Table(name) => (&name.schema, Some(name.table.as_str())),
    };
    let mut conn = target.connector().for_purpose(Purpose::Check).connect().await?;
    let answer = structure::others_have(&mut conn, target, schema, table).await;
    // if the connection does not close, the server ends it
    let _ = conn.disconnect().await;
    answer
}
