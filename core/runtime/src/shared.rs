//! Work that all subtasks of a process share, because they ask the same server the same question
//! (ADR 95).
//!
//! [`Answers`] lets callers share one execution of a query, and [`Watches`] lets them share a task
//! that keeps a connection open. Both are meant to be statics, and work across runtimes. A key must
//! contain everything on which the result depends, including the account, so that nobody gets a
//! result that its own login would not give.

mod answers;
mod watches;

pub use self::{
    answers::Answers,
    watches::{Publisher, Subscription, Watches},
};
