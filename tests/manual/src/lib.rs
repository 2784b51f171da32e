//! Generates the reference pages of the manual, and checks its links and tutorials.
//!
//! The generators read source text and `--help` output, so this crate depends on no product crate (ADR 41).
//! `tests/manual.rs` compares their output with the committed pages, and `make reference` updates those.

pub mod book;
pub mod codes;
pub mod commands;
pub mod keys;
pub mod menu;
pub mod metrics;
pub mod tutorial;

mod markdown;
mod tokens;
