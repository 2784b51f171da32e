//! Builds the catalog from the relay store, without changing it.
//!
//! A subdirectory ends after its last intact transaction. What a killed writer has left beyond that
//! is never read, and the next writer overwrites it.
//!
//! It runs before the relay log is read or written.

use std::collections::BTreeMap;

use dm_binlog::Decoder;
use dm_model::{BinlogPosition, Location};
use tracing::warn;

use crate::{
    error::{Error, Result},
    rules::{
        catalog::{Catalog, File, Subdir},
        events::{FIRST, Tracker},
        layout::number,
    },
    store::Store,
};

pub(crate) async fn load(store: &Store) -> Result<Catalog> {
    let mut listed = BTreeMap::<_, Vec<File>>::new();

    // Subdirectories and binlog files are named like `base.000123`. Other names, such as
    // `relay.meta`, are ignored.
    for (subdir, file) in store.list().await? {
        if let Some(suffix) = number(&subdir) {
            listed.entry((suffix, subdir)).or_default().extend(number(&file.name).map(|_| file));
        }
    }

    let mut catalog = Catalog::default();
    for ((_, name), mut files) in listed {
        files.sort_by_key(|file| number(&file.name));
        let meta = store.meta(&name).await?;
        let start = Location::new(
            BinlogPosition::new(&meta.stored.position.file, FIRST),
            meta.stored.gtid.clone(),
        );
        let mut subdir = Subdir { name, end: start, meta, files };

        find_end(store, &mut subdir).await?;
        subdir.meta.stored.clone_from(&subdir.end);
        catalog.subdirs.push(subdir);
    }

    Ok(catalog)
}

/// Sets the subdirectory's end by scanning its last file. Trailing files whose first events are
/// damaged are removed from the list.
async fn find_end(store: &Store, subdir: &mut Subdir) -> Result<()> {
    while let Some(mut last) = subdir.files.pop() {
        let head = match store.head(subdir, &last).await {
            Err(Error::Damaged { .. }) => continue,
            head => head?,
        };

        // `relay.meta` only shortens the scan. It may be a former writer's.
        let stored = &subdir.meta.stored;
        let is_usable = stored.position.file == last.name
            && (FIRST..=last.end).contains(&stored.position.offset);
        let first = Location::new(BinlogPosition::new(&last.name, FIRST), Some(head.previous));
        let start = if is_usable { stored.clone() } else { first };
        subdir.end = scan(store, &subdir.path(&last.name), &last, head.decoder, start).await?;

        if subdir.end.position.file == last.name {
            last.end = subdir.end.position.offset;
        }

        subdir.files.push(last);
        break;
    }

    Ok(())
}

/// Reads `file` from `start`, and returns the location after its last intact transaction.
async fn scan(
    store: &Store,
    path: &str,
    file: &File,
    decoder: Decoder,
    start: Location,
) -> Result<Location> {
    let mut tracker = Tracker::new(decoder, start);
    while tracker.end().position.file == file.name && tracker.offset() < file.end {
        let read = store.read(path, tracker.offset(), file.end, &tracker.decoder).await;
        match read.and_then(|bytes| tracker.pass_all(&bytes)) {
            Err(error @ (Error::Damaged { .. } | Error::Event { .. })) => {
                warn!(%error, "ignoring the incomplete end of the relay log");
                break;
            }
            passed => passed?,
        }
    }

    Ok(tracker.end().clone())
}
