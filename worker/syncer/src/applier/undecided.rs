//! Asks the source which changes of a batch concern rows that the copy has already written
//! ([`dm_row::undecided`]). The queries read no table, so their answers do not depend on when they
//! run.
//!
//! Replication applies only the changes whose key is in a covered range (exactly-once.md rule 13).
//! DM compares integers with the bounds of these ranges itself. But whether `'Müller'` sorts before
//! `'Mz'` depends on the collation, so such a change stays undecided until the source has evaluated
//! the comparison.

use std::time::Duration;

use dm_model::error::{Report, Retry, Scope};
use dm_mysql::{Connector, Error};
use dm_replication::apply::batch::Batch;
use dm_row::undecided;
use mysql_async::{Conn, Row, prelude::Queryable};

use crate::config::BUG;

/// A query takes milliseconds, so a source that is silent for this long is unreachable.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Removes the row images that the target must not get. `idle` is opened on first use.
pub(super) async fn decide(
    batch: &mut Batch,
    source: &Connector,
    idle: &mut Option<Conn>,
) -> Result<(), Report> {
    let mut answers: Option<Vec<u8>> = None;
    for sql in undecided::queries(batch.changes()) {
        let was_open = idle.is_some();
        let mut answer = ask(&sql, source, idle).await;

        // The source may have closed an idle connection.
        if answer.is_err() && was_open {
            answer = ask(&sql, source, idle).await;
        }

        let answer = answer.map_err(|error| Report {
            scope: Scope::Upstream,
            ..Report::of(&error, error.retry())
        })?;
        answers.get_or_insert_default().extend(answer);
    }

    let Some(answers) = answers else { return Ok(()) };
    batch.decide(answers).ok_or_else(|| {
        let message = "the source cannot compare a row's key with the copied ranges";
        Report::new(BUG, Retry::Backoff, message)
    })
}

async fn ask(sql: &[u8], source: &Connector, idle: &mut Option<Conn>) -> Result<Vec<u8>, Error> {
    let mut conn = match idle.take() {
        Some(conn) => conn,
        None => Box::pin(source.connect()).await?,
    };

    let row = tokio::time::timeout(TIMEOUT, conn.query_first::<Row, _>(sql)).await;
    let row = row.unwrap_or_else(|elapsed| Err(std::io::Error::from(elapsed).into()));
    let row = row.map_err(Error::query("compare keys with the copied ranges"))?;
    *idle = Some(conn);

    Ok(row.and_then(|row| row.get_opt(0)?.ok()).unwrap_or_default())
}
