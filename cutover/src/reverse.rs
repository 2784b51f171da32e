//! Reverse replication: plans the reverse task, and says what a rollback without it would lose (ADR
//! 47).
//!
//! The reverse task starts at the target's binlog position of the commit point, after the last
//! write of the task. So no change returns to its origin. This module only reads; the master starts
//! the task.

mod advice;
mod connections;
mod cost;
mod files;
mod health;
mod plan;
mod problem;
mod readiness;
mod swap;

pub use self::{
    advice::{Loss, changefeed_advice, possible_loss, target_position},
    files::task_file,
    health::HealthProblem,
    plan::{RollbackPlan, check_late_start, plan},
    swap::{incomparability, parts, swap_sides},
};
