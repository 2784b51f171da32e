//! The subtask's record of errant GTIDs in memory. Streams add to it, and whoever stores a binlog
//! position stores the record first, so that a crash loses nothing that is not read again.
//!
//! The record lets a later start remove errant GTIDs from the stored positions, so that the subtask
//! can switch to the primary.

use dm_fence::errant::Record;
use dm_model::Location;
use parking_lot::Mutex;

/// The current record, and the one that the target has.
#[derive(Debug, Default)]
pub struct ErrantGtids {
    current: Mutex<Record>,
    stored: Mutex<Record>,
    /// Held during a write, so that an older record cannot overwrite a newer one.
    write_lock: tokio::sync::Mutex<()>,
}

/// The exclusive right to write the record. If it is dropped, the record remains due.
#[derive(Debug)]
pub struct DueRecord<'a> {
    pub record: Record,
    stored: &'a Mutex<Record>,
    _guard: tokio::sync::MutexGuard<'a, ()>,
}

impl ErrantGtids {
    /// Begins with the record that the target has.
    pub fn begin(&self, stored: Record) {
        self.current.lock().clone_from(&stored);
        *self.stored.lock() = stored;
    }

    pub fn update(&self, change: impl FnOnce(&mut Record)) {
        change(&mut self.current.lock());
    }

    /// See [`Record::only_server`].
    pub fn only_server(&self) -> Option<String> {
        self.current.lock().only_server().map(str::to_owned)
    }

    /// The record, if it must be committed before `location` or together with it.
    pub async fn due_at(&self, location: &Location) -> Option<DueRecord<'_>> {
        self.unstored_at(location)?;
        let guard = self.write_lock.lock().await;

        Some(DueRecord { record: self.unstored_at(location)?, stored: &self.stored, _guard: guard })
    }

    fn unstored_at(&self, location: &Location) -> Option<Record> {
        let current = self.current.lock();
        current.is_due(&self.stored.lock(), location.gtid.as_ref()).then(|| current.clone())
    }
}

impl DueRecord<'_> {
    /// The target has acknowledged the write.
    pub fn acknowledge(self) {
        *self.stored.lock() = self.record;
    }
}
