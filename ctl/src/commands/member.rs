//! Commands for cluster membership and leadership.

pub(super) mod list_member;
pub(super) mod offline_member;
pub(super) mod operate_leader;
pub(super) mod transfer_leader;
