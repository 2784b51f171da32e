//! S10: registers are linearizable. Every write returns its index and every read the revision it
//! was served at, so the order is known: it must agree with real time, and values must replay.

use std::{collections::BTreeMap, time::Duration};

use super::{Checker, ensure};
use crate::history::{AppliedEntry, Event, Op};

#[derive(Default)]
pub(super) struct Linearizable {
    /// Largest index that any returned operation has seen.
    seen: u64,
    /// `seen` when an operation began.
    began: BTreeMap<u64, u64>,
    /// Key → index → value, as first applied.
    values: BTreeMap<String, BTreeMap<u64, Vec<u8>>>,
}

impl Checker for Linearizable {
    fn name(&self) -> &'static str {
        "S10 Linearizable"
    }

    fn event(&mut self, _: Duration, event: &Event) -> Result<(), String> {
        match event {
            Event::Invoked { op, .. } => {
                self.began.insert(*op, self.seen);
            }
            Event::Returned { op, what, index, seen, .. } => {
                let began = self.began.remove(op).unwrap_or_default();
                match what {
                    Op::Put { .. } => ensure(*index > began, || {
                        format!(
                            "write {op} was put at {index}, but when it began {began} had \
                             been returned"
                        )
                    })?,
                    Op::Read { key } => {
                        ensure(*index >= began, || {
                            format!(
                                "read {op} saw revision {index}, but when it began {began} had \
                                 been returned"
                            )
                        })?;

                        let was =
                            self.values.get(key).and_then(|of| of.range(..=*index).next_back());
                        ensure(was.map(|(_, value)| value) == seen.as_ref(), || {
                            format!(
                                "read {op} of {key} at revision {index} saw {seen:?}, \
                                 the log says {was:?}"
                            )
                        })?;
                    }
                }

                self.seen = self.seen.max(*index);
            }
            _ => {}
        }

        Ok(())
    }

    fn applied(&mut self, _: Duration, applied: &AppliedEntry<'_>) -> Result<(), String> {
        if applied.is_first {
            let index = applied.log_id.index;
            for (key, value) in
                applied.after.meta_keys().filter(|(_, value)| value.revision.0 == index)
            {
                self.values.entry(key.clone()).or_default().insert(index, value.value.clone());
            }
        }
        Ok(())
    }
}
