//! Writes the `dmctl` commands that an error offers when the target cannot execute an ALTER.

pub(crate) mod copy_again;
pub(crate) mod rebuild;
