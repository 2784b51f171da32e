//! What an applier is given to do, and the transactions it becomes.

use dm_fence::{
    Attempt, DdlEffect, DdlRun, DdlStep, FenceUpdate, Intent, IntentState, SequenceNumber, StreamId,
};
use dm_model::{BinlogPosition, Epoch, TableName};

use crate::{
    rules::{Mutant, Rules},
    target::{Target, Write},
};

/// What the applier was given to do.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[allow(clippy::large_enum_variant, reason = "states are copied whole, a box would only cost")]
pub enum Task {
    Batch { update: FenceUpdate, transactions: Vec<SequenceNumber> },
    Idle { update: FenceUpdate },
    Ddl { update: FenceUpdate, transaction: SequenceNumber, run: DdlRun },
}

/// How far the task's transaction is.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Stage {
    Ready,
    /// The fence held; COMMIT comes next.
    Sent,
    /// The target has committed; its answer is on the way.
    Answered,
    /// COMMIT was sent and not answered.
    Resolving {
        attempt: Attempt,
        n_lost_writes: u64,
    },
    /// The target executes the DDL.
    Executing(Attempt),
}

impl Task {
    /// What a DDL does next; `None` for other tasks.
    pub fn ddl_step(&self) -> Option<DdlStep<'_>> {
        match self {
            Self::Batch { .. } | Self::Idle { .. } => None,
            Self::Ddl { run, .. } => Some(run.step()),
        }
    }

    pub(crate) fn update(&self) -> &FenceUpdate {
        match self {
            Self::Batch { update, .. } | Self::Idle { update } | Self::Ddl { update, .. } => update,
        }
    }

    /// What the transaction leaves in `batch_crc`: a function of its statements, and 0 without any.
    pub(crate) fn batch_crc(&self) -> u32 {
        match self {
            Self::Batch { transactions, .. } => {
                100 + transactions.first().map_or(0, |transaction| transaction.0 as u32)
            }
            Self::Idle { .. } => 0,
            Self::Ddl { transaction, run, .. } if run.step() == DdlStep::Complete => {
                300 + transaction.0 as u32
            }
            Self::Ddl { transaction, run, .. } if matches!(run.step(), DdlStep::Execute { .. }) => {
                400 + transaction.0 as u32
            }
            Self::Ddl { transaction, .. } => 200 + transaction.0 as u32,
        }
    }

    pub(crate) fn writes(&self, rules: Rules, epoch: Epoch, target: &Target) -> Vec<Write> {
        let applier = self.update().applier;
        let batch_crc = self.batch_crc();
        let moves = Write::Fence { applier, update: Some(self.update().clone()), batch_crc };

        match self {
            Self::Batch { transactions, .. } => vec![moves, Write::Rows(transactions.clone())],
            Self::Idle { .. } => vec![moves],
            Self::Ddl { transaction, run, .. } if run.step() == DdlStep::Complete => {
                vec![moves, Write::IntentDone(*transaction, 0)]
            }
            Self::Ddl { transaction, .. } => {
                let touch = Write::Fence { applier, update: None, batch_crc };
                let fence = if rules.is(Mutant::IntentIsDone) { moves } else { touch };
                vec![fence, Write::Intent(intent(*transaction, rules, epoch, target))]
            }
        }
    }
}

fn intent(transaction: SequenceNumber, rules: Rules, epoch: Epoch, target: &Target) -> Intent {
    Intent {
        transaction,
        piece: 0,
        stream: StreamId::MAIN,
        epoch,
        uuid: String::new(),
        state: IntentState::Open,
        statement: if rules.has_steps { "DELETE; COMMIT" } else { "" }.to_owned(),
        target: TableName::new("s", "t"),
        effect: DdlEffect::TableDef,
        before: target.store.observe(),
        job_floor: 0,
        gtid: None,
        position: BinlogPosition::default(),
    }
}
