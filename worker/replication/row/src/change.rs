//! A row change that is ready for the target: its row images as SQL literals, and its conflict
//! [`keys`](crate::keys).
//!
//! A `Mapping` creates changes from binlog rows. `sqlgen` turns them into statements.

pub mod fk_values;
pub mod shard_ownership;
pub mod transient;
pub mod undecided;

use std::sync::Arc;

use dm_binlog::Value;
use dm_model::TableName;
use smallvec::SmallVec;

use self::{fk_values::FkValues, shard_ownership::ShardOwnership, undecided::Undecided};
pub use crate::literal_row::{Edit, Identity, LiteralRow, RowKey};
use crate::{
    cascade::Walk,
    mapping::{Error, Mapping},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ChangeKind {
    Insert,
    Update,
    Delete,
}

/// One row change, routed, rendered and hashed. Holds no borrow of the event it came from.
#[derive(Debug, Clone)]
pub struct RowChange {
    /// The sequence number of its source transaction; 0 until the change is in a batch.
    pub transaction: u64,
    pub(crate) mapping: Arc<Mapping>,
    pub(crate) edit: Edit,
    pub(crate) keys: SmallVec<u64, 2>,
    pub(crate) children: Option<Box<Children>>,
    /// Set during the full copy if the source must be asked whether the images are applied.
    pub(crate) undecided: Option<Box<Undecided>>,
    shard_ownership: Option<Box<ShardOwnership>>,
    pub(crate) fk_values: Option<Box<FkValues>>,
}

/// The foreign key cascade that a parent row's change triggers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Children {
    /// Runs after the parent's change.
    pub walk: Walk,
    /// The parent's own change is not written, and only its cascade runs. This is the case, for
    /// example, if the full copy has not reached the parent's row.
    pub only: bool,
}

impl Mapping {
    /// Renders and hashes a change: `before` alone is a delete, `after` alone an insert, both an
    /// update. Images are complete rows in the order of the source table definition.
    pub fn change(
        self: &Arc<Self>,
        before: Option<&[Value<'_>]>,
        after: Option<&[Value<'_>]>,
    ) -> Result<RowChange, Error> {
        let (edit, keys) = self.edit(before, after)?;
        Ok(RowChange {
            transaction: 0,
            mapping: Arc::clone(self),
            edit,
            keys: SmallVec::from(&keys[..]),
            children: None,
            undecided: None,
            shard_ownership: None,
            fk_values: None,
        })
    }
}

impl RowChange {
    /// Attaches the foreign key cascade that this change triggers.
    pub fn with_children(self, children: Option<Box<Children>>) -> Self {
        Self { children, ..self }
    }

    /// Attaches the conditions under which its images are applied.
    pub fn with_conditions(self, undecided: Option<Box<Undecided>>) -> Self {
        Self { undecided, ..self }
    }

    /// Attaches the additional conflict keys and owner records that a merged table needs if no
    /// column identifies the shard of its rows. See
    /// [`ShardOwnership`].
    pub fn with_shard_ownership(self, shard_ownership: Option<Box<ShardOwnership>>) -> Self {
        Self { shard_ownership, ..self }
    }

    /// Attaches the values of the row's foreign keys, which allows `sqlgen` to reorder the change
    /// with cascades. The caller may do so only if the source has checked foreign keys for this
    /// change, and if the target gets all rows of this table and of its descendant tables.
    pub fn with_fk_values(self, fk_values: Option<Box<FkValues>>) -> Self {
        Self { fk_values, ..self }
    }

    pub fn shard_ownership(&self) -> Option<&ShardOwnership> {
        self.shard_ownership.as_deref()
    }

    pub fn children(&self) -> Option<&Children> {
        self.children.as_deref()
    }

    pub fn mapping(&self) -> &Arc<Mapping> {
        &self.mapping
    }

    pub fn target(&self) -> &TableName {
        self.mapping.target()
    }

    pub fn source(&self) -> &TableName {
        self.mapping.source()
    }

    pub fn edit(&self) -> &Edit {
        &self.edit
    }

    pub fn kind(&self) -> ChangeKind {
        match &self.edit {
            Edit::Insert { .. } => ChangeKind::Insert,
            Edit::Update { .. } => ChangeKind::Update,
            Edit::Delete { .. } => ChangeKind::Delete,
        }
    }

    /// Hashes of everything that the change conflicts with, sorted, without duplicates, never
    /// empty. Two changes without a common hash may be applied in any order.
    pub fn keys(&self) -> &[u64] {
        &self.keys
    }

    /// Memory held, for queues bounded in bytes; the mapping, which is shared, is not counted.
    pub fn n_bytes(&self) -> usize {
        let row = LiteralRow::n_bytes_held;
        let edit = match &self.edit {
            Edit::Insert { after } => row(after),
            Edit::Update { before, after, .. } => row(&before.literals) + row(after),
            Edit::Delete { before } => row(&before.literals),
        };

        let children = self.children().map_or(0, |children| children.walk.n_bytes());
        let conditions: usize =
            self.undecided.iter().flat_map(|it| it.conditions()).map(|it| it.n_bytes()).sum();
        let links = self.shard_ownership().map_or(0, ShardOwnership::n_bytes)
            + self.fk_values.as_deref().map_or(0, FkValues::n_bytes);

        size_of::<Self>() + self.keys.capacity() * 8 + edit + children + conditions + links
    }
}
