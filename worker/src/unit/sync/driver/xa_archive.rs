//! Reads the events of committed XA transactions, which the main stream keeps for catch-up streams.

use std::{sync::Arc, time::Duration};

use dm_fence::SequenceNumber;
use dm_model::{Pauses, error::Report};
use dm_mysql::{
    Purpose,
    fence::{
        FenceTarget,
        prepared_xa::{self, Archived},
    },
};
use dm_sync_core::{engine::Input, xa::Xid};
use mysql_async::Conn;
use tokio::sync::mpsc;

/// Between looks at a transaction that the main stream has read, but not committed.
const PAUSES: Pauses = Pauses::new(Duration::from_millis(5), Duration::from_secs(1));

/// Answers until a channel closes.
pub(super) async fn serve(
    target: Arc<FenceTarget>,
    mut questions: mpsc::UnboundedReceiver<(SequenceNumber, Xid)>,
    answers: mpsc::Sender<Result<Input, Report>>,
) {
    let mut conn = None;
    while let Some((number, xid)) = questions.recv().await {
        let events = tokio::select! {
            biased;
            () = answers.closed() => return,
            events = read(&target, &mut conn, number, &xid) => events,
        };
        let answer = events.map(|events| Input::Archived { number, events });
        if answers.send(answer.map_err(|error| Report::of(&error, error.retry()))).await.is_err() {
            return;
        }
    }
}

async fn read(
    target: &FenceTarget,
    conn: &mut Option<Conn>,
    number: SequenceNumber,
    xid: &Xid,
) -> dm_mysql::Result<Option<Vec<u8>>> {
    dm_mysql::liveness::drop_if_dead(conn).await;
    let conn = match conn {
        Some(conn) => conn,
        none => none.insert(target.connector().for_purpose(Purpose::Check).connect().await?),
    };
    let mut pauses = PAUSES;
    loop {
        match prepared_xa::archived(conn, target, number, xid.as_str()).await? {
            Archived::Events(events) => return Ok(Some(events)),
            Archived::Never => return Ok(None),
            Archived::NotYet => tokio::time::sleep(pauses.after_failure()).await,
        }
    }
}
