//! The target: what is committed, and connections with their transactions and locks.
//!
//! A progress row is locked by the transaction that writes it or reads it for update. If a client
//! is gone, its connection may still execute the last request later, or the server notices and
//! rolls back.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_fence::{
    FenceUpdate, Intent, IntentState, Observed, ProgressRow, RegisteredSession, SequenceNumber,
    ServerRun,
};
use dm_model::{ClusterId, Epoch};

/// What took effect in the data, in the order of its commits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Effect {
    Rows(SequenceNumber),
    Ddl(SequenceNumber),
}

/// All that is committed.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Store {
    pub rows: BTreeMap<u16, ProgressRow>,
    pub sessions: BTreeSet<RegisteredSession>,
    pub intents: BTreeMap<(SequenceNumber, u32), Intent>,
    pub effects: Vec<Effect>,
}

impl Store {
    pub fn progress_rows(&self) -> Vec<ProgressRow> {
        self.rows.values().cloned().collect()
    }

    /// What the definition of the one table shows: each DDL changes it.
    pub fn observe(&self) -> Observed {
        let n_ddls = self.effects.iter().filter(|effect| matches!(effect, Effect::Ddl(_))).count();
        Observed { hash: Some(n_ddls.to_string()), table_ids: None }
    }

    pub fn max_low(&self) -> SequenceNumber {
        self.rows.values().map(|row| row.low_watermark).max().unwrap_or_default()
    }
}

/// A change that a transaction makes when it commits.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Write {
    /// The fence's UPDATE, which found its row. `update` is `None` for one that only moves
    /// row_version.
    Fence {
        applier: u16,
        update: Option<FenceUpdate>,
        batch_crc: u32,
    },
    /// The fencing write after a lost COMMIT.
    Fencing {
        applier: u16,
        committed: bool,
    },
    Rows(Vec<SequenceNumber>),
    /// Takeover's UPDATE of these rows.
    Claim {
        appliers: Vec<u16>,
        epoch: Epoch,
    },
    InsertRow(ProgressRow),
    Register(RegisteredSession),
    Forget(RegisteredSession),
    Intent(Intent),
    IntentDone(SequenceNumber, u32),
}

/// Who an applier's transaction says it is: S4 is checked when it commits.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Tag {
    pub applier: u16,
    pub epoch: Epoch,
    pub row_version: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Transaction {
    pub tag: Option<Tag>,
    pub writes: Vec<Write>,
}

/// The packet of a DDL: the fence's UPDATE, its check, `state = sent`, the statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct DdlPacket {
    pub applier: u16,
    pub epoch: Epoch,
    pub row_version: u64,
    pub batch_crc: u32,
    pub transaction: SequenceNumber,
    /// Without its check: the statement runs whatever the UPDATE found.
    pub is_unfenced: bool,
    pub commit: DdlCommit,
}

/// How a statement takes effect after the fence's commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum DdlCommit {
    #[default]
    ByItself,
    /// A step that writes rows: only together with the change of its intent from `sent` to `done`.
    WithIntent,
    /// The same without the condition.
    Unchecked,
}

/// What a client sent before it went away.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum InFlight {
    Nothing,
    Commit,
    Ddl(DdlPacket),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Connection {
    pub locks: BTreeSet<u16>,
    pub transaction: Transaction,
    /// The DDL that it executes, and whose user lock it holds.
    pub ddl: Option<SequenceNumber>,
    pub commit: DdlCommit,
    /// The client is gone.
    pub orphan: Option<InFlight>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Target {
    pub run: ServerRun,
    pub n_restarts: u8,
    pub store: Arc<Store>,
    /// What a loss of power may bring back, the oldest first.
    pub earlier: Vec<Arc<Store>>,
    /// How many of `earlier` are kept.
    pub n_undurable: u8,
    pub connections: BTreeMap<u64, Arc<Connection>>,
    /// How many connections an epoch's slot had.
    n_opened: BTreeMap<(Epoch, u16), u8>,
}

impl Target {
    pub fn new(n_undurable: u8) -> Self {
        Self {
            run: ServerRun { uuid: "t".to_owned(), start: 0 },
            n_restarts: 0,
            store: Arc::new(Store::default()),
            earlier: Vec::new(),
            n_undurable,
            connections: BTreeMap::new(),
            n_opened: BTreeMap::new(),
        }
    }

    /// A new connection. Its id says who opened it, so that equal histories of different order have
    /// equal ids; within a slot and from slot 0 (takeover) to the appliers' slots they grow, and
    /// start lower after a restart.
    pub fn connect(&mut self, epoch: Epoch, slot: u16) -> u64 {
        let n = self.n_opened.entry((epoch, slot)).or_default();
        *n += 1;
        let base = 1_000_000_u64.saturating_sub(u64::from(self.n_restarts) * 400_000);
        let id = base + epoch.0 * 10_000 + u64::from(slot) * 1_000 + u64::from(*n);
        self.connections.insert(id, Arc::default());
        id
    }

    pub fn is_alive(&self, id: u64) -> bool {
        self.connections.get(&id).is_some_and(|connection| connection.orphan.is_none())
    }

    pub fn holds_locks(&self, id: u64) -> bool {
        self.connections.get(&id).is_some_and(|connection| !connection.locks.is_empty())
    }

    /// True when another connection has one of these rows locked.
    pub fn is_locked(
        &self,
        appliers: impl IntoIterator<Item = u16>,
        by_other_than: Option<u64>,
    ) -> bool {
        let appliers: Vec<u16> = appliers.into_iter().collect();
        self.connections.iter().filter(|(id, _)| Some(**id) != by_other_than).any(
            |(_, connection)| appliers.iter().any(|applier| connection.locks.contains(applier)),
        )
    }

    /// Ends a connection of this run; what it had open is rolled back and what was under way to it
    /// is lost.
    pub fn kill(&mut self, session: &RegisteredSession) {
        if session.server.is_same_run(&self.run) {
            self.connections.remove(&session.connection);
        }
    }

    /// The client is gone.
    pub fn abandon(&mut self, id: u64, in_flight: InFlight) {
        let Some(connection) = self.connections.get_mut(&id).map(Arc::make_mut) else { return };
        match in_flight {
            // The server notices at once; nothing that others could see depends on when, but for
            // locks.
            InFlight::Nothing if connection.locks.is_empty() && connection.ddl.is_none() => {
                self.connections.remove(&id);
            }
            InFlight::Nothing | InFlight::Commit | InFlight::Ddl(_) => {
                connection.orphan = Some(in_flight)
            }
        }
    }

    /// Commits what a connection has open. An error is a broken S4.
    pub fn commit(&mut self, id: u64) -> Result<(), String> {
        let Some(connection) = self.connections.get_mut(&id).map(Arc::make_mut) else {
            return Ok(());
        };
        connection.locks.clear();
        let transaction = std::mem::take(&mut connection.transaction);
        self.commit_writes(transaction)
    }

    /// One transaction that begins and commits in one step.
    pub fn commit_writes(&mut self, transaction: Transaction) -> Result<(), String> {
        if transaction.writes.is_empty() {
            return Ok(());
        }

        let mut store = (*self.store).clone();
        if let Some(Tag { applier, epoch, row_version }) = &transaction.tag {
            let row = store.rows.get(applier).map(|row| (row.epoch, row.row_version));
            if row != Some((*epoch, *row_version)) {
                return Err(format!(
                    "S4: a transaction of epoch {epoch}, row_version {row_version} commits \
                     over {row:?}"
                ));
            }
        }

        for write in transaction.writes {
            apply(&mut store, write);
        }

        if let Some(Tag { applier, epoch, row_version }) = &transaction.tag {
            let row = store.rows.get(applier).map(|row| (row.epoch, row.row_version));
            if row != Some((*epoch, row_version + 1)) {
                return Err(format!(
                    "S4: a transaction of epoch {epoch}, row_version {row_version} leaves {row:?}"
                ));
            }
        }

        self.replace(store);

        Ok(())
    }

    /// A DDL's packet arrives: the fence is committed and the statement begins, or nothing of it
    /// happens. True when it began.
    pub fn begin_ddl(&mut self, id: u64, packet: DdlPacket) -> bool {
        let row = self.store.rows.get(&packet.applier);
        let is_held = row
            .is_some_and(|row| row.epoch == packet.epoch && row.row_version == packet.row_version);
        if !is_held && !packet.is_unfenced {
            return false;
        }

        let mut store = (*self.store).clone();
        if is_held {
            apply(
                &mut store,
                Write::Fence { applier: packet.applier, update: None, batch_crc: packet.batch_crc },
            );
        }

        if let Some(intent) = store.intents.get_mut(&(packet.transaction, 0)) {
            intent.state = IntentState::Sent;
        }

        self.replace(store);
        if let Some(connection) = self.connections.get_mut(&id).map(Arc::make_mut) {
            (connection.ddl, connection.commit) = (Some(packet.transaction), packet.commit);
        }

        true
    }

    /// The DDL that a connection executes is over, whole or not at all. True when it took effect.
    pub fn end_ddl(&mut self, id: u64, succeeds: bool) -> bool {
        let Some(connection) = self.connections.get_mut(&id).map(Arc::make_mut) else {
            return false;
        };
        let Some(transaction) = connection.ddl.take() else { return false };
        let commit = std::mem::take(&mut connection.commit);
        if !succeeds
            || commit == DdlCommit::WithIntent && !self.has_intent(transaction, IntentState::Sent)
        {
            return false;
        }

        let mut store = (*self.store).clone();
        store.effects.push(Effect::Ddl(transaction));
        if commit != DdlCommit::ByItself {
            apply(&mut store, Write::IntentDone(transaction, 0));
        }
        self.replace(store);

        true
    }

    pub fn has_intent(&self, transaction: SequenceNumber, state: IntentState) -> bool {
        self.store.intents.get(&(transaction, 0)).is_some_and(|intent| intent.state == state)
    }

    /// Turns the intent of a step back to `open`, unless it is done.
    pub fn revoke(&mut self, transaction: SequenceNumber) {
        let mut store = (*self.store).clone();
        if let Some(intent) =
            store.intents.get_mut(&(transaction, 0)).filter(|it| it.state == IntentState::Sent)
        {
            intent.state = IntentState::Open;
            self.replace(store);
        }
    }

    /// Does a connection hold the user lock of this DDL? That of a step may be lost at any time.
    pub fn runs_ddl(&self, transaction: SequenceNumber) -> bool {
        self.connections
            .values()
            .any(|it| it.ddl == Some(transaction) && it.commit == DdlCommit::ByItself)
    }

    pub fn executors(&self) -> Vec<u64> {
        self.connections
            .iter()
            .filter(|(_, connection)| connection.ddl.is_some())
            .map(|(id, _)| *id)
            .collect()
    }

    /// The server goes on with what a gone client sent, or notices that it is gone.
    pub fn settle_orphan(&mut self, id: u64, executes: bool) -> Result<(), String> {
        if self.connections.get(&id).is_some_and(|connection| connection.ddl.is_some()) {
            self.end_ddl(id, executes);
            self.connections.remove(&id);
            return Ok(());
        }

        match self.connections.get(&id).and_then(|connection| connection.orphan) {
            Some(InFlight::Commit) if executes => self.commit(id)?,
            // It runs on without its client.
            Some(InFlight::Ddl(packet)) if executes && self.begin_ddl(id, packet) => {
                if let Some(connection) = self.connections.get_mut(&id).map(Arc::make_mut) {
                    connection.orphan = Some(InFlight::Nothing);
                }
                return Ok(());
            }
            Some(InFlight::Nothing | InFlight::Commit | InFlight::Ddl(_)) | None => {}
        }

        self.connections.remove(&id);

        Ok(())
    }

    /// The server comes back without its last `n_lost` commits. `seen`: its start is far enough
    /// from the last one to tell.
    pub fn lose_power(&mut self, n_lost: usize, seen: bool) {
        self.connections.clear();
        for _ in 0..n_lost {
            if let Some(store) = self.earlier.pop() {
                self.store = store;
            }
        }

        self.earlier.clear();
        self.n_restarts += 1;
        self.run.start += if seen { 1_000 } else { 1 };
    }

    fn replace(&mut self, store: Store) {
        let old = std::mem::replace(&mut self.store, Arc::new(store));
        if self.n_undurable > 0 {
            if self.earlier.len() >= usize::from(self.n_undurable) {
                self.earlier.remove(0);
            }
            self.earlier.push(old);
        }
    }
}

fn apply(store: &mut Store, write: Write) {
    match write {
        Write::Fence { applier, update, batch_crc } => {
            if let Some(row) = store.rows.get_mut(&applier) {
                let row_version = row.row_version + 1;
                if let Some(update) = &update {
                    row.apply(update, None);
                }
                (row.row_version, row.batch_crc) = (row_version, Some(batch_crc));
            }
        }
        Write::Fencing { applier, committed } => {
            if let Some(row) = store.rows.get_mut(&applier) {
                row.row_version += 1;
                if !committed {
                    row.batch_crc = None;
                }
            }
        }
        Write::Rows(transactions) => {
            store.effects.extend(transactions.into_iter().map(Effect::Rows))
        }
        Write::Claim { appliers, epoch } => {
            for row in store.rows.values_mut().filter(|row| appliers.contains(&row.applier)) {
                (row.epoch, row.row_version, row.batch_crc) = (epoch, row.row_version + 1, None);
            }
        }
        Write::InsertRow(row) => {
            store.rows.insert(row.applier, row);
        }
        Write::Register(session) => {
            store.sessions.insert(session);
        }
        Write::Forget(session) => {
            store.sessions.remove(&session);
        }
        Write::Intent(intent) => {
            store.intents.insert((intent.transaction, intent.piece), intent);
        }
        Write::IntentDone(transaction, piece) => {
            if let Some(intent) = store.intents.get_mut(&(transaction, piece)) {
                intent.state = IntentState::Done;
            }
        }
    }
}

pub fn cluster() -> ClusterId {
    ClusterId("c".to_owned())
}
