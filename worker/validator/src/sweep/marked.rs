//! Deletes the rows that have a departed shard's mark. No source is read.
//!
//! The mark rarely has an index. So the table is cut into chunks by its key, and each DELETE
//! examines one chunk instead of all rows before it.

use std::{slice, time::Duration};

use dm_fence::departure::{State, provenance::Rows};
use dm_validation::{
    sweep::statements,
    table_plan::{Scope, TablePlan},
};
use tokio::time::Instant;

use super::{
    run::Run,
    traversal::{Progress, Traversal},
};
use crate::error::{Error, Result};

const CHUNK_ROWS: u64 = 10_000;
/// Limits the transactions of a table that cannot be cut. A chunk rarely reaches it.
const MAX_DELETED_ROWS: u64 = 2 * CHUNK_ROWS;
/// After this time the sweep continues with the other tables.
const TIME_SLICE: Duration = Duration::from_secs(2);

/// Deletes chunk by chunk, until the table ends or the time slice is over.
pub(super) async fn advance(run: &mut Run<'_>, traversal: &mut Traversal) -> Result<Progress> {
    let began = Instant::now();
    let swept = Progress::Finished(State::Swept);
    let Some(side) = run.target_side(&traversal.sweep.merge.target).await? else {
        return Ok(swept);
    };
    // The plan serves only to cut the target table into chunks, so the table stands for both sides.
    let plan =
        TablePlan::new(Scope::AllShards, slice::from_ref(&side), &side).ok_or(Error::Stale)?;
    traversal.cursor.adapt(&plan);

    let marks = traversal.permits.iter().map(|permit| match permit.rows() {
        Rows::Marked { mark, .. } => Ok(mark.as_slice()),
        Rows::Any => Err(Error::Stale),
    });
    let marks: Vec<_> = marks.collect::<Result<_>>()?;
    while !traversal.cursor.is_at_end {
        let chunk = traversal.cursor.next_chunk(run.target().await?, &plan, CHUNK_ROWS).await?;
        let sql = statements::delete_marked(&plan.target, &chunk, &marks, MAX_DELETED_ROWS);

        let mut deleter = run.begin(traversal).await?;
        let sent_at = Instant::now();
        let deleted = deleter.delete(traversal.permit()?, &sql).await;
        let n_rows = deleted.map_err(|error| Error::of_server("target", error))?;
        let busy = sent_at.elapsed();

        // A new shard may have taken the mark of a kept departure just before an operator's
        // consent made that pending.
        if n_rows > 0 && traversal.sweep.departures.iter().any(|stored| stored.has_consent) {
            let merge = run.merge(&side.name).await?;
            if !traversal.sweep.departures.iter().all(|stored| merge.is_marked(stored)) {
                return Err(Error::Stale);
            }
        }
        run.commit(deleter).await?;

        // If the DELETE has reached its limit, the same chunk is repeated.
        if n_rows < MAX_DELETED_ROWS {
            traversal.cursor.finish(&chunk);
        }

        run.rest(busy).await;
        if began.elapsed() > TIME_SLICE {
            return Ok(Progress::Advanced);
        }
    }

    Ok(swept)
}
