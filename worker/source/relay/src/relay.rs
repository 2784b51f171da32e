//! The handle of one source's relay log. A *server* is the `server_uuid` of `ServerFacts`.
//!
//! After a failover, a subtask first reads what it lacks from the former server's files
//! (`open_former`), and then continues in those of the current server (`open_after`).

use std::{sync::Arc, time::Duration};

use dm_model::{BinlogPosition, GtidSet, Location};
use dm_mysql::schema::BinlogFile;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::{
    continuity,
    error::Error,
    feed::Feed,
    needs::Consumer,
    purge::{self, Purged},
    reader::Reader,
    rules::{
        catalog::Subdir,
        events::FIRST,
        gtids::Filter,
        layout::{number, start_of},
    },
    service,
    state::{Counters, Settings, Shared, Status},
    store::Store,
    upstream::Upstream,
};

/// How long a task waits for the catalog before it turns to the source.
const LOAD_LIMIT: Duration = Duration::from_secs(10);

/// Clones refer to the same relay log. The default is disabled, and has no events.
#[derive(Clone, Default)]
pub struct Relay {
    shared: Arc<Shared>,
}

/// The state contains rows and passwords.
impl std::fmt::Debug for Relay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Relay")
    }
}

impl Relay {
    /// Sets the desired state, which [`run`](Self::run) puts into effect. `None` disables the relay
    /// log and keeps its files.
    pub fn configure(&self, settings: Option<Settings>, consumers: Vec<Consumer>) {
        // A purge may still be running when the relay log is disabled.
        if settings.is_some() {
            self.shared.consumers.send_replace(consumers);
        }
        if self.shared.desired.borrow().as_deref() != settings.as_ref() {
            self.shared.desired.send_replace(settings.map(Arc::new));
        }
    }

    /// Writes and purges until `stop` is cancelled. Errors appear in the status, and are retried.
    pub async fn run(self, stop: CancellationToken) {
        Box::pin(service::run(&self.shared, &stop)).await;
    }

    /// `None` while the relay log is disabled.
    pub fn status(&self) -> Option<Status> {
        let settings = self.shared.desired.borrow().clone()?;
        Some(self.shared.state.borrow().status(&settings))
    }

    /// The relay log's metrics.
    pub fn counters(&self) -> &Counters {
        &self.shared.counters
    }

    /// Whether the relay log is being written, and has stored the file of this position and
    /// received the position.
    pub fn is_serving(&self, at: &BinlogPosition) -> bool {
        let state = self.shared.state.borrow();
        let has = |last: &Subdir| {
            last.stored_files().iter().any(|file| file.name == at.file && at.offset <= file.end)
        };
        state.is_writing() && state.catalog.subdirs.last().is_some_and(has)
    }

    /// Whether the writer is connected to the source, and has no error.
    pub fn is_writing(&self) -> bool {
        self.shared.state.borrow().is_writing()
    }

    /// The end of the relay log, if that has no known gap after the beginning of `file`.
    pub fn end_after(&self, file: &str) -> Option<Location> {
        let state = self.shared.state.borrow();
        let last = state.catalog.subdirs.last()?;
        let (former, own) = state.catalog.split_at_failover(&last.meta.server);

        // Earlier subdirectories of this server count only while they connect to the last one by a
        // change of the files' base name, which loses no event.
        let renamed = own.windows(2).rev().take_while(|pair| {
            pair[0].ends_with_rename() && pair[1].file(&pair[0].end.position.file).is_some()
        });

        let has = renamed
            .map(|pair| &pair[0])
            .chain([last])
            .chain(former)
            .any(|it| it.file(file).is_some());

        has.then(|| last.meta.stored.clone())
    }

    /// Adds the relay log's files of `server` to those of the source. Oldest first.
    pub fn add_files(&self, server: &str, files: &mut Vec<BinlogFile>) {
        let state = self.shared.state.borrow();
        let own = state
            .catalog
            .readable()
            .iter()
            .filter(|it| it.meta.server == server)
            .flat_map(|it| &it.files);

        // The relay log's files before the first one that the source also lists go in front of the
        // source's, and the remaining ones behind them. No name is added twice.
        let mut older: Vec<_> =
            own.map(|file| BinlogFile { name: file.name.clone(), n_bytes: file.end }).collect();
        let mut names: std::collections::BTreeSet<_> =
            files.iter().map(|file| file.name.clone()).collect();
        let mut newer =
            older.split_off(older.iter().take_while(|file| !names.contains(&file.name)).count());

        older.retain(|file| names.insert(file.name.clone()));
        newer.retain(|file| names.insert(file.name.clone()));
        *files = older.into_iter().chain(std::mem::take(files)).chain(newer).collect();

        // Numbers order only the files with one base name.
        for series in
            files.chunk_by_mut(|a, b| start_of(&a.name).try_cmp(&start_of(&b.name)).is_some())
        {
            series.sort_by_key(|file| number(&file.name));
        }
    }

    /// A value of `gtid_purged` from when the source still had `file`, if the relay log has that
    /// file.
    pub fn purged_before(&self, server: &str, file: &str) -> Option<GtidSet> {
        Some(self.shared.state.borrow().catalog.find(server, file)?.0.meta.purged.clone())
    }

    /// Waits until the files of an enabled relay log are known.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn ready(&self) -> Result<(), Error> {
        self.loaded().await.map(drop)
    }

    /// Opens a stream at a position of `server`. `None` if the relay log does not have it.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn open_at(
        &self,
        server: &str,
        at: &BinlogPosition,
    ) -> Result<Option<Reader>, Error> {
        let Some((settings, _)) = self.loaded().await? else { return Ok(None) };

        let flavor = {
            let state = self.shared.state.borrow();
            if !state.catalog.has(server, at) && !state.expects(server, at) {
                return Ok(None);
            }
            let Some((subdir, _)) = state.catalog.find(server, &at.file) else {
                return Ok(None);
            };
            subdir.meta.flavor()
        };

        let mut reader = Reader::new(
            Feed::new(&self.shared, settings.db.clone(), server),
            flavor,
            &at.file,
            None,
            None,
        );

        if self.is_obsolete(&settings).await? {
            return Ok(None);
        }

        reader.seek(at.offset).await?;

        Ok(Some(reader))
    }

    /// Opens a stream of the transactions after `gtids` that the relay log has of the `current`
    /// server. `None` if it does not have that location.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn open_after(
        &self,
        current: &str,
        gtids: &GtidSet,
    ) -> Result<Option<Reader>, Error> {
        let Some(loaded) = self.loaded().await? else { return Ok(None) };
        let subdirs = self.shared.state.borrow().catalog.split_at_failover(current).1.to_vec();
        let mut is_growing = self.shared.state.borrow().is_writing();

        // Newest first. A subdirectory is useful if it has transactions beyond `gtids`, or will get
        // some: `is_growing` is true only for the first one tried, which the writer appends to.
        for subdir in subdirs.iter().rev() {
            if (std::mem::take(&mut is_growing) || subdir.has_more_than(gtids))
                && subdir.reaches(gtids)
                && let Some(reader) = self.open_in(&loaded, subdir, gtids, None).await?
            {
                return Ok(Some(reader));
            }
        }

        Ok(None)
    }

    /// Opens a stream of the transactions after `gtids` in a former server's files. It ends with
    /// these files, or at the first transaction that the `current` server lacks. `None` if it would
    /// be empty.
    ///
    /// # Errors
    /// The store cannot be read, or the source does not answer.
    pub async fn open_former(
        &self,
        current: &str,
        gtids: &GtidSet,
    ) -> Result<Option<Reader>, Error> {
        let Some(loaded) = self.loaded().await? else { return Ok(None) };
        let mut subdirs = self.shared.state.borrow().catalog.split_at_failover(current).0.to_vec();
        subdirs.retain(|it| it.reaches(gtids) && it.has_more_than(gtids));

        for subdir in &subdirs {
            let upstream = Upstream::inspect(&loaded.0.db).await?;
            if Box::pin(continuity::is_superseded(
                &self.shared,
                &loaded.1,
                subdir,
                &upstream,
                gtids,
            ))
            .await?
            {
                continue;
            }

            if let Some(mut reader) =
                self.open_in(&loaded, subdir, gtids, Some(upstream.executed)).await?
                && reader.has_transaction().await?
            {
                return Ok(Some(reader));
            }
        }

        Ok(None)
    }

    /// Deletes the files before `file`. `subdir` is a name, a suffix, or empty for the last
    /// subdirectory.
    ///
    /// # Errors
    /// A task or validator needs one of them, there is no such file, or the store fails.
    pub async fn purge_before(&self, subdir: &str, file: &str) -> Result<Purged, Error> {
        let (settings, _) = self.loaded().await?.ok_or(Error::Disabled)?;
        Box::pin(purge::before(&self.shared, &settings, subdir, file)).await
    }

    /// Opens a stream of the transactions after `gtids` in `subdir`. For a former server's files,
    /// `survivors` is the GTID set of the current server; the stream then ends at the first
    /// transaction outside that set, or with the subdirectory.
    async fn open_in(
        &self,
        (settings, store): &(Arc<Settings>, Store),
        subdir: &Subdir,
        gtids: &GtidSet,
        survivors: Option<GtidSet>,
    ) -> Result<Option<Reader>, Error> {
        let feed = Feed::new(&self.shared, settings.db.clone(), &subdir.meta.server);
        let Some(file) = store.locate(subdir, gtids).await? else { return Ok(None) };
        if self.is_obsolete(settings).await?
            || self.shared.state.borrow().catalog.precedes_reset(&subdir.name)
        {
            return Ok(None);
        }

        let head = store.head(subdir, file).await?;
        let until = survivors.is_some().then(|| subdir.end.position.clone());
        let filter = Filter::new(
            BinlogPosition::new(&file.name, FIRST),
            &head.previous,
            gtids.clone(),
            survivors,
        );

        Ok(Some(Reader::new(feed, subdir.meta.flavor(), &file.name, Some(filter), until)))
    }

    /// Whether the files are from before a reset of the source's binlog. A connected writer notices
    /// a reset itself, so the source is asked only if the writer is paused, failing or still
    /// connecting.
    async fn is_obsolete(&self, settings: &Settings) -> Result<bool, Error> {
        Ok(!self.is_writing() && Box::pin(continuity::is_reset(&self.shared, &settings.db)).await?)
    }

    /// `None` while the relay log is disabled.
    async fn loaded(&self) -> Result<Option<(Arc<Settings>, Store)>, Error> {
        let mut state = self.shared.state.subscribe();
        let applied = state.wait_for(|state| state.settings == *self.shared.desired.borrow());
        let Ok(Ok(state)) = timeout(LOAD_LIMIT, applied).await else {
            return Err(Error::Unavailable("its storage has not answered yet".to_owned()));
        };

        match (&state.store, &state.error) {
            (None, Some(error)) => Err(Error::Unavailable(error.message.clone())),
            (store, _) => Ok(state.settings.clone().zip(store.clone())),
        }
    }
}
