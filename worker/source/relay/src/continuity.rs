//! Checks that the relay log and the source's binlog have the same history. File names and GTIDs do
//! not prove that: a server uses them again after a reset (`tests/cases/relay/history.rs`).
//!
//! A *reset* is `RESET MASTER` or its like. The check runs against `last`, the newest subdirectory
//! of the relay log; `upstream` is a listing of the source's files.

use dm_binlog::Decoder;
use dm_config::db::DbConfig;
use dm_model::GtidSet;

use crate::{
    error::Result,
    rules::{catalog::Subdir, gtids::may_start_at, layout::start_of},
    state::Shared,
    store::Store,
    upstream::Upstream,
};

/// How the source's binlog relates to the last subdirectory.
#[derive(Debug)]
pub(crate) enum Continuity {
    /// The source continues where the subdirectory ends. The decoder knows the last file's format.
    Intact(Decoder),
    OtherServer,
    /// The files continue with another base name.
    Renamed,
    /// The source has purged the end of the subdirectory, or lost it in a crash.
    EndMissing,
    /// The source has begun a new history, which may reuse file names and GTIDs.
    Reset,
}

/// Classifies the source's binlog. `upstream` must have been read after `last`, or a file that has
/// grown in between would look truncated.
pub(crate) async fn compare(
    store: &Store,
    last: &Subdir,
    upstream: &Upstream,
) -> Result<Continuity> {
    if last.meta.server != upstream.facts.server_uuid {
        return Ok(Continuity::OtherServer);
    }

    let end = &last.end.position;
    let mut decoder = Decoder::new(last.meta.flavor());
    let size =
        |name: &str| upstream.files.iter().find(|file| file.name == name).map(|file| file.n_bytes);

    // If both have the newest file, another creation time proves that its name was reused.
    if let Some(file) = last.files.last().filter(|file| size(&file.name).is_some()) {
        let ours = store.head(last, file).await?;
        let theirs = upstream.head(&file.name).await?;
        if ours.created != theirs.created {
            return Ok(Continuity::Reset);
        }
        decoder = ours.decoder;
    }

    // Either the source still has the end position. Or it lacks that but has later files: then the
    // end was truncated in a crash, or purged, which the GTIDs must confirm. Anything else is a
    // reset.
    Ok(if size(&end.file) >= Some(end.offset) {
        if last.ends_with_rename() { Continuity::Renamed } else { Continuity::Intact(decoder) }
    } else if upstream.files.last().is_some_and(|it| !end.has_reached(&start_of(&it.name))) {
        if size(&end.file).is_some() || has_purged(upstream, last).await? {
            Continuity::EndMissing
        } else {
            Continuity::Reset
        }
    } else {
        Continuity::Reset
    })
}

/// Whether all transactions of `last` precede the source's oldest file.
async fn has_purged(upstream: &Upstream, last: &Subdir) -> Result<bool> {
    let mut purged = upstream.head(&upstream.files[0].name).await?.previous;
    purged.union(&upstream.purged);
    Ok(last.end.gtid.as_ref().is_none_or(|end| purged.contains_set(&end.to_position())))
}

/// Whether the source's binlog was reset after the last subdirectory was written.
pub(crate) async fn is_reset(shared: &Shared, db: &DbConfig) -> Result<bool> {
    let loaded = {
        let state = shared.state.borrow();
        state.store.clone().zip(state.catalog.subdirs.last().cloned())
    };
    let Some((store, mut last)) = loaded else { return Ok(false) };

    // `compare` reads the last file's head from the store, so omit files that are only in memory.
    let n_stored = last.stored_files().len();
    last.files.truncate(n_stored);

    let upstream = Upstream::inspect(db).await?;
    let continuity = Box::pin(compare(&store, &last, &upstream)).await?;
    Ok(matches!(continuity, Continuity::Reset))
}

/// Whether a reader with `gtids` must ignore a former server's files. Unrelated MariaDB servers
/// with one `server_id` assign the same GTIDs, so such files are read only where the current
/// server's do not go back far enough.
pub(crate) async fn is_superseded(
    shared: &Shared,
    store: &Store,
    former: &Subdir,
    upstream: &Upstream,
    gtids: &GtidSet,
) -> Result<bool> {
    let current = &upstream.facts.server_uuid;
    let label = upstream.label().await?;

    // The label in a subdirectory's name is MariaDB's GTID domain and `server_id`, or MySQL's UUID.
    // Only another server with the same label can have assigned the same GTIDs.
    if former.meta.server == *current || !former.name.starts_with(&format!("{label}.")) {
        return Ok(false);
    }

    let subdirs = shared.state.borrow().catalog.split_at_failover(current).1.to_vec();
    for subdir in &subdirs {
        if store.locate(subdir, gtids).await?.is_some() {
            return Ok(true);
        }
    }

    let oldest = upstream.head(&upstream.files[0].name).await?;
    Ok(may_start_at(&oldest.previous, gtids))
}
