//! Keeps a subtask on the Galera node whose GTIDs it has stored.
//!
//! [`dm_model::server::galera`] has the rule. The target records the node before any position, so
//! that every later owner applies the rule too.

use dm_fence::source_position::SourcePosition;
use dm_model::{
    error::{Report, Retry},
    server::galera::Node,
};
use dm_store::{
    fence::task_fact::{self, Fact},
    source_position,
};
use mysql_async::Conn;

use crate::{end::EarlyEnd, ownership::Ownership};

/// Binds the source's connections to the subtask's node, if it has one. Returns the fact that must
/// be stored before anything is read. `conn` leads to the target, which has `stored`.
///
/// # Errors
/// 63740 if another node answers.
pub async fn bind(
    conn: &mut Conn,
    ownership: &mut Ownership,
    stored: Option<Node>,
) -> Result<Option<Fact>, EarlyEnd> {
    let found = ownership.source.facts.node();
    if (stored.is_none() && !found.has_own_gtids) || !ownership.config.mode.has_source() {
        return Ok(None);
    }

    let positions = source_position::read(conn, &ownership.target).await?;
    if !positions.is_empty() && starts_elsewhere(conn, ownership).await? {
        return Ok(None);
    }

    let read: Vec<&str> = positions.iter().map(SourcePosition::server).collect();
    let bound =
        found.bind(stored.clone(), &read).map_err(|other| Report::of(&other, Retry::Never))?;
    if let Some(node) = &bound {
        ownership.source.bind_to(node.clone());
    }

    Ok((bound != stored).then_some(Fact::GaleraNode(bound)))
}

/// Whether a `--start-time` is about to replace the stored positions. The transaction that does so
/// also records the node. An unfinished copy ignores the start time.
async fn starts_elsewhere(conn: &mut Conn, ownership: &Ownership) -> dm_mysql::Result<bool> {
    let Some(note) = ownership.context.assignment.start_time_note() else { return Ok(false) };

    Ok(task_fact::load(conn, &ownership.target).await?.start_time != Some(note)
        && source_position::copy_plan(conn, &ownership.target).await?.is_none())
}
