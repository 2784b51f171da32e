//! `task-mode: dump`: writes one consistent snapshot of the source to files. It never connects to a
//! target.
//!
//! The snapshot and the chunks are those of the direct copy. Other loaders cannot reconcile several
//! snapshot positions, so an interrupted dump starts over. `dm_dump::directory` keeps the attempts
//! apart.
//!
//! An attempt first stages its files under temporary names, and publishes them when it commits.

mod chunks;
mod tables;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_dump::{
    directory::{self, Attempt, Opened, Owner, Summary},
    files::File,
};
use dm_model::{
    Stage, UnitKind,
    error::{Chain, Report, Retry},
};
use dm_storage::Storage;
use dm_subtask::{
    config::ResolvedSubtask,
    context::UnitContext,
    end::{Stop, UnitEnd},
    status::{LoadView, UnitView},
};
use futures::future::BoxFuture;
use tokio::{task::JoinSet, time::timeout};
use tracing::{info, warn};

use self::{chunks::ChunkQueue, tables::Snapshot};
use crate::{REPORT_EVERY, error::Error, options::CopyOptions, progress::CopyMeter, show};

/// How long an interrupted attempt may take to delete its files. The next attempt deletes the rest.
const DISCARD_LIMIT: Duration = Duration::from_secs(5);

/// Writes the dump, unless an earlier owner has completed it.
pub fn run<'a>(
    context: &'a UnitContext,
    resolved: &'a ResolvedSubtask,
    stop: &'a Stop,
) -> BoxFuture<'a, UnitEnd> {
    Box::pin(async move {
        context.cell.announce(|view| {
            view.unit = Some(UnitKind::Dump);
            view.unit_view = UnitView::Load(LoadView::default());
        });

        let address = match resolved.config.load.address() {
            Ok(address) => address,
            Err(error) => return UnitEnd::Failed(Report::of(&error, Retry::Never).into()),
        };

        let mut uncommitted = None;
        let dump = async {
            let storage = Storage::open(&address).map_err(dm_dump::Error::from)?;
            Box::pin(dump(context, resolved, storage, &mut uncommitted)).await
        };
        let end = tokio::select! {
            biased;
            () = stop.requested() => UnitEnd::Drained,
            dumped = dump => match dumped {
                Ok(()) => UnitEnd::Finished,
                Err(error) => UnitEnd::Failed(Report::of(&error, error.retry()).into()),
            },
        };

        if let Some(attempt) = uncommitted
            && let Ok(Err(error)) = timeout(DISCARD_LIMIT, attempt.discard()).await
        {
            warn!(error = %Chain(&error), "cannot delete the files of the interrupted dump");
        }

        end
    })
}

/// `uncommitted` holds the attempt for as long as its files may be discarded.
async fn dump(
    context: &UnitContext,
    resolved: &ResolvedSubtask,
    storage: Storage,
    uncommitted: &mut Option<Arc<Attempt>>,
) -> Result<(), Error> {
    let owner = Owner {
        cluster: context.cluster_id.clone(),
        task: context.id.task.to_string(),
        source: context.id.source.to_string(),
        created: context.assignment.created,
        epoch: context.assignment.epoch,
    };

    match directory::open(storage.clone(), owner).await? {
        Opened::Complete(summary) => show(&context.cell, view_of(summary)),
        Opened::Begun(attempt) => {
            info!(dir = %storage, "dump started");
            context.cell.announce(|view| view.stage = Stage::Running);
            let attempt = Arc::clone(uncommitted.insert(Arc::new(attempt)));
            let summary = Box::pin(stage(context, resolved, &attempt)).await?;
            *uncommitted = None;
            info!(location = %summary.location, n_rows = summary.n_rows, "publishing the dump");
            attempt.commit(summary).await?;
        }
    }

    Ok(())
}

/// Stages all files of one snapshot, and reports the progress.
async fn stage(
    context: &UnitContext,
    resolved: &ResolvedSubtask,
    attempt: &Arc<Attempt>,
) -> Result<Summary, Error> {
    let started_at = now();
    let options = CopyOptions::of(&resolved.config)?;
    let files = resolved.config.dump.files();
    let Snapshot { mut view, databases, tables } =
        Box::pin(Snapshot::open(context, resolved, files.n_threads, options.consistency)).await?;
    let location = view.location;

    let estimated = tables
        .iter()
        .map(|it| (it.entry.name.clone(), (it.entry.rows, it.entry.data_bytes)))
        .collect();
    let options = CopyOptions { chunk_bytes: files.file_bytes as u64, ..options };
    let queue = Arc::new(
        ChunkQueue::plan(&mut view.readers[0], tables, &options, files, Arc::clone(attempt))
            .await?,
    );

    for (name, create_sql) in &databases {
        queue.store(File::database(name, create_sql)).await?;
    }

    let mut readers = JoinSet::new();
    for reader in view.readers {
        readers.spawn(Arc::clone(&queue).work(reader, context.cell.clone()));
    }

    let begun = Instant::now();
    let mut meter = CopyMeter::default();
    while !readers.is_empty() {
        if let Ok(Some(ended)) = timeout(REPORT_EVERY, readers.join_next()).await {
            chunks::joined(ended).await?;
        }
        let now_ms = dm_subtask::log_field::millis(begun.elapsed());
        show(&context.cell, meter.view(now_ms, &queue.counts(), &estimated, location.clone()));
    }

    let metadata = File::metadata(&location, &queue.manifest(), &started_at, &now());
    attempt.write(metadata).await?;
    let counts = queue.counts();

    Ok(Summary {
        location,
        n_tables: counts.n_tables,
        n_rows: counts.n_rows,
        n_bytes: counts.n_bytes,
    })
}

fn view_of(Summary { location, n_tables, n_rows, n_bytes }: Summary) -> LoadView {
    LoadView {
        finished_bytes: n_bytes,
        total_bytes: n_bytes,
        finished_rows: n_rows,
        total_rows: n_rows,
        finished_tables: n_tables,
        total_tables: n_tables,
        location,
        ..LoadView::default()
    }
}

fn now() -> String {
    jiff::Timestamp::now().strftime("%F %T").to_string()
}
