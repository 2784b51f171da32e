//! What every part of a cutover works with: the task's servers ([`Migration`]), their tables ([`Inventory`]), and the
//! [`Failure`] that ends a step.

mod address;
mod failure;
mod inventory;
mod list;
mod migration;

pub use self::{
    address::Address,
    failure::{Failure, Result},
    inventory::{Inventory, InventoryTable, Sequence, TargetTable},
    list::listed,
    migration::{Migration, Source},
};
