//! The parts of a node without threads, files and sockets. The simulation runs Raft with them.

pub use crate::{
    entry_codec::{decode as decode_entry, encode as encode_entry},
    log_store::bounds,
    network::reversion::ReversionCheck,
    node::options::config,
    snapshot_store::{decode as decode_snapshot, encode as encode_snapshot},
    state_machine::AppliedState,
};
