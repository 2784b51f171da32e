//! Marks a `QueryStatus` request that the workers' last reports may answer (ADR 6).
//!
//! Without the mark, a master has the workers confirm each `synced` of a named task. So a client
//! that does not know the mark, such as an older dmctl, gets the safe answer.

use tonic::{
    Request,
    metadata::{MetadataMap, MetadataValue},
};

const HEADER: &str = "dm-cached-status";

/// Adds the mark. It is for DM's own polls, which must not wait for a worker or load a source.
pub fn allow<T>(mut request: Request<T>) -> Request<T> {
    request.metadata_mut().insert(HEADER, MetadataValue::from_static("1"));
    request
}

/// Whether a request has the mark.
pub fn is_allowed(metadata: &MetadataMap) -> bool {
    metadata.contains_key(HEADER)
}
