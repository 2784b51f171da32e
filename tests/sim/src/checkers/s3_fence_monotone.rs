//! S3: a progress row's epoch and watermark never decrease.

use std::{collections::BTreeMap, time::Duration};

use dm_model::SubtaskId;

use super::{Checker, ensure};
use crate::history::Event;

#[derive(Default)]
pub(super) struct FenceMonotone {
    lows: BTreeMap<(SubtaskId, u16), u64>,
}

impl Checker for FenceMonotone {
    fn name(&self) -> &'static str {
        "S3 FenceMonotone"
    }

    fn event(&mut self, _: Duration, event: &Event) -> Result<(), String> {
        let Event::Committed { subtask, applier, before, after, low_watermark, .. } = event else {
            return Ok(());
        };

        ensure(before.is_none_or(|before| before.0 <= after.0), || {
            format!("the row of applier {applier} of {subtask} went from {before:?} to {after:?}")
        })?;

        let old = self.lows.insert((subtask.clone(), *applier), *low_watermark).unwrap_or_default();
        ensure(old <= *low_watermark, || {
            format!(
                "the watermark of applier {applier} of {subtask} went from {old} to {low_watermark}"
            )
        })
    }
}
