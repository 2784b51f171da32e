//! The records of the state: plain values that include their own key.
//!
//! Readers see them, and snapshots contain them. Only `apply` changes the state; changing a copy of
//! a record has no effect.

pub mod cutover;
pub mod member;
pub mod route;
pub mod source;
pub mod task;
pub mod worker;

pub use cutover::{CutoverRecord, SubtaskFiles};
pub use member::{ClusterRecord, Master, MasterAddresses};
pub use route::{Direction, Proxy, Route};
pub use source::{ConfigText, Placement, Source};
pub use task::{
    Chunks, DesiredStage, Operator, OperatorAction, OperatorAt, OperatorId, OwnershipRecord,
    ReportedProgress, StartArguments, Subtask, TableAction, TableCommand, Task, WatermarkRecord,
};
pub use worker::{Worker, WorkerSession};
