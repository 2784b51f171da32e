//! Records `ignore-columns` in the target, so that `stop-task` and `start-task` with an older file
//! cannot drop a rule.

use dm_model::error::{Report, Retry};
use dm_mysql::Purpose;
use dm_projection::rule::check_update;
use dm_store::fence::{task_fact, task_fact::Fact};
use dm_subtask::{end::EarlyEnd, ownership::Ownership, target::writer::WriteRefusal};

/// Stores the subtask's rules before any row is written. Fails if they ignore less than the stored
/// ones.
pub(super) async fn record(ownership: &mut Ownership) -> Result<(), EarlyEnd> {
    let mut conn = ownership.target.connector().for_purpose(Purpose::Check).connect().await?;
    let stored = task_fact::ignored_columns(&mut conn, &ownership.target).await?;
    let _closed = conn.disconnect().await;
    let rules = &ownership.config.ignore_columns;
    check_update(&stored, rules).map_err(|error| Report::of(&error, Retry::Never))?;

    let mut rows = ownership.takeover.taken.rows.clone();
    let Some(row) = rows.first_mut().filter(|_| stored != *rules) else { return Ok(()) };

    let mut writer = ownership.writer(row.clone());
    let written = writer
        .write(&[task_fact::put(&ownership.target, &Fact::IgnoredColumns(rules.clone()))])
        .await;
    *row = writer.close().await;
    written.map_err(WriteRefusal::into_early_end)?;
    ownership.know_rows(&rows);

    Ok(())
}
