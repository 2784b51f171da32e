//! Conventions that are checked as tests: allowed dependencies, and what source files may not
//! contain. The sizes of files and functions are printed but not judged.

pub mod citations;
pub mod code_map;
pub mod commands;
pub mod dependencies;
pub mod folders;
pub mod idioms;
pub mod import_cycles;
mod outline;
pub mod selection;
pub mod sizes;
pub mod stored_names;
pub mod terms;
pub mod tree;
pub mod type_sizes;
pub mod unused;
