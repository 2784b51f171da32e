//! Messages as JSON, for dmctl and the HTTP gateway.

mod parse;
mod render;

use std::sync::LazyLock;

use prost_reflect::DescriptorPool;

pub use self::{
    parse::{UnknownFields, parse, parse_bool},
    render::render,
};

/// The descriptors of all messages and services, with their comments.
pub fn descriptors() -> &'static DescriptorPool {
    static POOL: LazyLock<DescriptorPool> =
        LazyLock::new(|| DescriptorPool::decode(crate::DESCRIPTORS).expect("invariant: the build script wrote them"));
    &POOL
}
