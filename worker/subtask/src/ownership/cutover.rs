//! Refuses the takeover of a subtask that a cutover or rollback has ended.
//!
//! Only masters that have lost the cutover, for example by a restore from an older backup, still
//! assign such a subtask. Its target is now the primary, so it would replay old changes over the
//! application's writes. No flag overrides the refusal.

use std::time::Duration;

use dm_config::SubtaskConfig;
use dm_fence::primary::{ServerAnswers, Side};
use dm_model::error::Report;
use dm_mysql::Reader;
use dm_store::primary::{Row, has_ended};

/// How long the refusal waits for a server, in order to name the primary.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// `None` if the subtask may write to the target, to which `conn` is connected. Only reads.
pub(super) async fn refusal(
    conn: &mut impl Reader,
    config: &SubtaskConfig,
) -> dm_mysql::Result<Option<Report>> {
    if !has_ended(conn, &config.meta_schema, &config.id).await? {
        return Ok(None);
    }

    let ask = |side| Box::pin(Row::of(config, side).ask(QUERY_TIMEOUT));
    let (source, target) = tokio::join!(ask(Side::Source), ask(Side::Target));
    let answers = ServerAnswers { task: config.id.task.clone(), sources: vec![source], target };

    Ok(Some(answers.to_report(None)))
}
