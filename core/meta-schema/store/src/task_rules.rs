//! Stores the newest rules of a subtask's task file and source file (`dm_task_rules`), with which a
//! takeover recognizes masters that have gone back in time (`internals/control-plane.md`, C8).
//!
//! A worker only replaces older rules, so its write needs no fence.
//!
//! Masters go back in time when they are restored from a backup.

use dm_config::subtask::write_rules::{ConfigFile, SubmittedRules};
use dm_model::{UnixMillis, quoting::literal};
use dm_mysql::{Error, Reader, Result, catalog::schema, facts, query::typed};
use mysql_async::{Conn, Row, prelude::Queryable};

use crate::fence::{
    FenceTarget, ensure_meta_tables,
    row::{column, json_column, json_literal},
    session,
    tables::{PROGRESS, RULES},
};

const STORING: &str = "store the rules of the task";

/// The stored rules of `file`; `None` before the subtask's first run.
///
/// # Errors
/// The target does not answer, or the stored text is not valid.
pub async fn load(
    conn: &mut impl Reader,
    target: &FenceTarget,
    file: ConfigFile,
) -> Result<Option<SubmittedRules>> {
    let sql = format!(
        "SELECT submitted_at, rules FROM {} WHERE {} AND file = '{}'",
        target.table(RULES),
        target.condition(),
        file.as_str()
    );
    let row: Option<Row> =
        typed::first(conn, &sql).await.map_err(Error::query("read the rules of the task"))?;
    let Some(row) = row else { return Ok(None) };

    Ok(Some(SubmittedRules {
        submitted_at: UnixMillis(column(&row, RULES, 0, "submitted_at")?),
        rules: json_column(&row, RULES, 1, "rules")?,
    }))
}

/// Stores the rules with which a worker is about to run, unless the target has later ones.
///
/// # Errors
/// The target refuses the statement, or does not answer.
pub async fn advance(
    conn: &mut Conn,
    target: &FenceTarget,
    file: ConfigFile,
    submitted: &SubmittedRules,
) -> Result<()> {
    let sql = format!(
        "INSERT {} ON DUPLICATE KEY UPDATE \
         rules = IF(submitted_at <= VALUES(submitted_at), VALUES(rules), rules), \
         submitted_at = GREATEST(submitted_at, VALUES(submitted_at))",
        into_values(target, file, submitted)
    );
    conn.query_drop(sql).await.map_err(Error::query(STORING))
}

/// Stores the rules of a file that a user has just submitted, even if a wrong clock makes the
/// stored ones look later. It does nothing if the subtask has never run, or if another cluster or
/// an epoch above that of `target` owns it. Returns the rules that it has replaced.
///
/// # Errors
/// The target does not answer, or a live worker of other masters owns the subtask (63000). Their
/// next takeover would refuse these rules.
pub async fn replace(
    target: &FenceTarget,
    file: ConfigFile,
    submitted: &SubmittedRules,
) -> Result<Option<SubmittedRules>> {
    let mut conn = target.connector().connect().await?;
    let mut former = None;

    if is_ours(&mut conn, target).await? {
        ensure_meta_tables(&mut conn, &target.meta_schema).await?;
        let facts = facts(&mut conn).await?;
        session::owner::refuse_live(&mut conn, &facts, target).await?;
        former = load(&mut conn, target, file).await?;

        let sql = format!(
            "INSERT {} ON DUPLICATE KEY UPDATE \
             rules = VALUES(rules), submitted_at = VALUES(submitted_at)",
            into_values(target, file, submitted)
        );
        conn.query_drop(sql).await.map_err(Error::query(STORING))?;
    }

    let _closed = conn.disconnect().await;

    Ok(former)
}

async fn is_ours(conn: &mut Conn, target: &FenceTarget) -> Result<bool> {
    let sql = format!(
        "SELECT 1 FROM {} WHERE {} AND cluster_id = {} AND epoch <= {} LIMIT 1",
        target.table(PROGRESS),
        target.condition(),
        literal(target.cluster_id.as_str()),
        target.epoch
    );

    let found: Option<u8> = match typed::first(conn, &sql).await {
        Err(error) if schema::is_absent(&error) => None,
        found => found.map_err(Error::query("read the owner of the progress rows"))?,
    };

    Ok(found.is_some())
}

fn into_values(target: &FenceTarget, file: ConfigFile, submitted: &SubmittedRules) -> String {
    format!(
        "INTO {} VALUES ({}, '{}', {}, {})",
        target.table(RULES),
        target.key(),
        file.as_str(),
        submitted.submitted_at.0,
        json_literal(&submitted.rules)
    )
}
