//! The names of the reverse task.

use dm_model::command;
pub use dm_model::name::reverse_name;
use sha2::{Digest, Sha256};

/// The first line of every reverse task's file.
pub const HEADER: &str = "# A reverse task, written by dmctl cutover.";

/// The limit of a `SourceId`.
const MAX_SOURCE_ID_BYTES: usize = 32;

/// The dmctl command that moves the application to the target of `task`. In a rollback, `task` is
/// the reverse task.
pub fn command(task: &str, is_rollback: bool) -> String {
    if is_rollback {
        command!("dmctl rollback {}", reverse_name(task)).to_string()
    } else {
        command!("dmctl cutover {}", task).to_string()
    }
}

/// The ID of the source that the cutover of `task` creates for the reverse task, such as
/// `dm-target-of-shop`. DM replaces and deletes that source, so the prefix keeps it apart from the
/// user's. A name that is too long for an ID is cut, and gets a hash.
pub fn reverse_source_id(task: &str) -> String {
    // The reverse task of `shop` is `shop-back`, and its target is the source of `shop`.
    let (side, name) = task.strip_suffix("-back").map_or(("target", task), |name| ("source", name));
    let id = format!("dm-{side}-of-{name}");
    if id.len() <= MAX_SOURCE_ID_BYTES {
        return id;
    }

    let suffix = format!("-{}", &short_hash(task)[..8]);
    let end = (0..=MAX_SOURCE_ID_BYTES - suffix.len())
        .rfind(|end| id.is_char_boundary(*end))
        .unwrap_or_default();
    format!("{}{suffix}", &id[..end])
}

/// The name of the user-level lock that fences a cutover's sessions on `side`. MySQL allows 64
/// characters (MySQL manual, "Locking Functions").
pub fn lock_name(side: &str) -> String {
    format!("dm-cutover-{}", short_hash(side))
}

fn short_hash(text: &str) -> String {
    hex::encode(&Sha256::digest(text.as_bytes())[..6])
}

#[cfg(test)]
mod tests {
    use dm_model::SourceId;

    use super::*;

    #[test]
    fn the_reverse_source_is_named_after_its_server_and_task() {
        assert_eq!(
            ["shop", "shop-back"].map(reverse_source_id),
            ["dm-target-of-shop", "dm-source-of-shop"]
        );

        let [first, second] =
            [1, 2].map(|number| reverse_source_id(&format!("a{}{number}", "ü".repeat(20))));
        assert!(first.starts_with("dm-target-of-aüü") && first != second, "{first}");
        assert!(SourceId::parse(first).is_ok());
    }
}
