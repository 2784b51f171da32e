//! The drafts of this master: what users have entered so far in the web console's wizard for a new
//! migration. They contain passwords, so they exist only in memory, only for the caller who began
//! them, and only for a limited time.

use std::time::{Duration, Instant};

use dm_web::wizard::Wizard;
use parking_lot::Mutex;

use super::failure::Failure;
use crate::authorization::Caller;

/// Long enough to ask a DBA for a privilege.
const MAX_IDLE: Duration = Duration::from_secs(2 * 3600);
/// A further draft replaces the least recently used one.
const MAX_DRAFTS: usize = 32;

#[derive(Default)]
pub(super) struct Drafts(Mutex<Vec<Entry>>);

struct Entry {
    wizard: Wizard,
    owner: Option<String>,
    used: Instant,
}

impl Drafts {
    /// Returns the unguessable ID of a new wizard.
    pub(super) fn create(&self, caller: &Caller) -> String {
        let id = format!("{:032x}", rand::random::<u128>());
        let mut entries = self.0.lock();
        entries.sort_by_key(|entry| std::cmp::Reverse(entry.used));
        entries.truncate(MAX_DRAFTS - 1);
        entries.push(Entry {
            wizard: Wizard::new(id.clone()),
            owner: caller.name().map(str::to_owned),
            used: Instant::now(),
        });

        id
    }

    pub(super) fn with<T>(
        &self,
        id: &str,
        caller: &Caller,
        act: impl FnOnce(&mut Wizard) -> T,
    ) -> Result<T, Failure> {
        let mut entries = self.0.lock();
        let entry = entries
            .iter_mut()
            .find(|it| it.wizard.id == id && it.owner.as_deref() == caller.name());
        let entry = entry.ok_or_else(Failure::unknown_draft)?;
        entry.used = Instant::now();

        Ok(act(&mut entry.wizard))
    }

    pub(super) fn forget_idle(&self) {
        self.0.lock().retain(|entry| entry.used.elapsed() < MAX_IDLE);
    }
}
