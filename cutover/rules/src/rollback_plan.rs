//! The names of the *reverse task*, which replicates from the target back to the former source after a cutover.

use sha2::{Digest, Sha256};

/// The first line of every reverse task's file.
pub const HEADER: &str = "# A reverse task, written by dmctl cutover.";

/// The name of the task for the other direction. Reversing twice gives the first name again.
pub fn reverse_name(task: &str) -> String {
    task.strip_suffix("-back").map_or_else(|| format!("{task}-back"), str::to_owned)
}

/// The id of the source that the cutover of `task` creates for the reverse task.
pub fn reverse_source_id(task: &str) -> String {
    format!("cutover-{}", hex::encode(&Sha256::digest(task.as_bytes())[..6]))
}
