//! Answers as tables and text for people. Scripts get JSON, so the layout here may change at any time.

pub(crate) mod cutover;
mod layout;
pub(crate) mod locks;
pub(crate) mod members;
pub(crate) mod precheck;
pub(crate) mod status;
