//! The report of the last committed cutover or rollback, which stands above that of a later
//! attempt. An attempt that was refused or undone has moved nothing, so it must not hide a late
//! write, or the files of the cutover that is still in force.

use anyhow::Result;
use dm_proto::{
    cutover::{LateWrites, Moves},
    pb::{CutoverResponse, CutoverStatus},
};

use super::{Invocation, scripts};
use crate::view::cutover::Page;

/// The committed cutover's part of an attempt's report.
pub(super) struct Committed {
    pub(super) status: CutoverStatus,
    /// For people; empty if the report leaves it out.
    pub(super) text: String,
}

/// What the user has asked about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interest {
    /// The outcome of one attempt. The committed cutover adds only its late writes.
    Attempt,
    /// The state of the migration.
    Migration,
}

impl Invocation<'_> {
    /// `None` if `attempt` has passed its commit point itself, or none has. `own` has the attempt's
    /// files, which keep their names.
    pub(super) async fn committed_before(
        &mut self,
        attempt: &CutoverStatus,
        own: &CutoverResponse,
        interest: Interest,
    ) -> Result<Option<Committed>> {
        if attempt.decides_primary {
            return Ok(None);
        }

        let listed = self.link.moves().await?;
        let earlier = Moves::of(&listed).decided.filter(|decided| decided.id < attempt.id);
        let Some(status) = earlier.cloned() else { return Ok(None) };

        let page = Page::new(self.globals.dmctl(), &status.task);
        let text = match interest {
            Interest::Attempt if status.late_writes() == Some(LateWrites::Found) => {
                page.late_writes(&status)
            }
            Interest::Attempt => String::new(),
            Interest::Migration => {
                // The attempt's report already warns if the caller may not have files.
                let mut files = self.link.with_files(status.id).await.unwrap_or_default();
                files
                    .scripts
                    .retain(|script| own.scripts.iter().all(|kept| kept.name != script.name));
                let validation = files.validation.as_ref();
                let paths =
                    scripts::write(self.script_dir, &status.task, &mut files.scripts, validation)?;
                page.before_attempt(&status, &paths)
            }
        };

        Ok(Some(Committed { status, text }))
    }
}
