//! Commands that check, start, update, inspect, pause, resume and stop a task.

pub(super) mod check_statements;
pub(super) mod check_task;
pub(super) mod mirror;
pub(super) mod operate_task;
pub(super) mod refused_row;
pub(super) mod start_task;
pub(super) mod throttle;
pub(super) mod update_task;
