//! The part of one source's binlog that was written since an iteration began. All its surveys share
//! the window, and each read continues where the last has ended.
//!
//! The sweep may delete a key only if no member has inserted or deleted it in the window
//! (internals/validation.md, "The sweep"). A read therefore marks such keys as changed. A change
//! whose keys are unknown, such as a DDL or a cascade, makes the whole survey *void*, and its chunk
//! is repeated.

use std::{collections::BTreeMap, time::Duration};

use dm_merge::wait::Wait;
use dm_model::{BinlogPosition, Location, TableName};
use dm_validation::{rule::Unlogged, sweep::statements::rekeying_cascade};
use tokio::time::{Instant, sleep};

use super::{
    routes::Routes,
    run::Run,
    survey::{Rows, Survey},
};
use crate::{
    binlog::{Binlog, ImageReader, Images, Item, RowsEvent},
    catalog::fold,
    compare::window::{Ancestor, ancestors},
    error::{Error, Result},
};

/// A source may be paused. The wait for it fails if it does not advance for this long.
const STALL_LIMIT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);

pub(super) struct Window {
    source_idx: usize,
    read_until: BinlogPosition,
    binlog: Option<Binlog>,
    /// A read has failed, so changes may have been lost.
    is_broken: bool,
    /// The source tables that matter, by name in lower case: the index of each survey that they
    /// concern, and their role in it.
    watched: BTreeMap<TableName, Vec<(usize, Role)>>,
}

struct Applied {
    location: Location,
    /// Replication has read it from another server than the one that the sweep reads.
    is_from_another_server: bool,
}

/// What a source table is to a survey.
enum Role {
    /// A member, with its index among the survey's members.
    Member(usize),
    /// A candidate or a departed shard. Its changes do not reach the target.
    Other,
    /// A change of at least this kind can cascade to a member's key.
    Ancestor(Box<Ancestor>, Unlogged),
}

impl Window {
    pub(super) async fn open(run: &mut Run<'_>, source_idx: usize) -> Result<Self> {
        let read_until = run.sources.get(source_idx).await?.binlog_end().await?.position;
        Ok(Self {
            source_idx,
            read_until,
            binlog: None,
            is_broken: false,
            watched: BTreeMap::new(),
        })
    }

    /// Fills `watched`. Must precede the first [`read`](Self::read), which must get the same
    /// surveys.
    pub(super) async fn watch(&mut self, run: &mut Run<'_>, surveys: &[Survey<'_>]) -> Result<()> {
        let source = run.sources.get(self.source_idx).await?;
        for (survey_idx, Survey { traversal, plan, .. }) in surveys.iter().enumerate() {
            let mut add =
                |name, role| self.watched.entry(name).or_default().push((survey_idx, role));

            for (at, (member, reader)) in
                traversal.sweep.merge.members.iter().zip(&plan.sources).enumerate()
            {
                if member.source_idx != self.source_idx {
                    continue;
                }

                add(fold(&member.name), Role::Member(at));
                if let Some(least) = rekeying_cascade(reader) {
                    for (name, it) in ancestors(source, &[(fold(&member.name), reader)]).await? {
                        add(name, Role::Ancestor(Box::new(it), least));
                    }
                }
            }

            for other in
                traversal.sweep.merge.others.iter().filter(|it| it.source_idx == self.source_idx)
            {
                add(fold(&other.name), Role::Other);
            }
        }

        Ok(())
    }

    /// Waits until the source's main stream has applied all that is logged by now.
    pub(super) async fn await_replication(&self, run: &mut Run<'_>) -> Result<()> {
        let end = run.sources.get(self.source_idx).await?.binlog_end().await?;

        // The GTIDs of `end` may lack the last transactions before its position. Later ones do not.
        if !self.reach(run, &end).await?.position.has_reached(&end.position) {
            sleep(POLL).await;
            let later = run.sources.get(self.source_idx).await?.binlog_end().await?;
            self.reach(run, &later).await?;
        }

        Ok(())
    }

    /// Passes the changes up to the present end of the binlog to the surveys.
    pub(super) async fn read(
        &mut self,
        run: &mut Run<'_>,
        surveys: &mut [Survey<'_>],
    ) -> Result<()> {
        if std::mem::replace(&mut self.is_broken, true) {
            return Err(Error::StreamClosed);
        }

        // After a failover, this connection may still lead to the former primary. Replication is
        // then beyond the end of its binlog.
        let applied = self.applied(run).await?;
        let source = run.sources.get(self.source_idx).await?;
        let end = source.binlog_end().await?;
        if applied.is_from_another_server
            && !(end.gtid.is_some() && end.has_reached(&applied.location))
        {
            return Err(Error::Failover);
        }

        if end.position != self.read_until {
            let from = self.read_until.clone();
            let mut binlog = match self.binlog.take() {
                Some(binlog) => binlog,
                None => {
                    Binlog::open(run.routes.subtask, self.source_idx, source.facts(), from).await?
                }
            };

            while let Some(item) = binlog.next(&end.position).await? {
                match item {
                    Item::Rows(event) => self.on_rows(&run.routes, &mut binlog, &event, surveys),
                    Item::Ddl(ddl) => {
                        let changed = self.watched.iter().filter(|(name, _)| ddl.may_change(name));
                        for (survey_idx, role) in changed.flat_map(|(_, roles)| roles) {
                            surveys[*survey_idx].is_void |= !matches!(role, Role::Other);
                        }
                    }
                }
            }

            self.binlog = Some(binlog);
            self.read_until = end.position;
        }

        self.is_broken = false;
        Ok(())
    }

    fn on_rows(
        &self,
        routes: &Routes<'_>,
        binlog: &mut Binlog,
        event: &RowsEvent,
        surveys: &mut [Survey<'_>],
    ) {
        let Some(roles) = self.watched.get(&fold(&event.table)) else {
            // A table that was created without the binlog may become a member with its first row.
            if let Some((target, _)) = routes.route(self.source_idx, &event.table) {
                for survey in surveys {
                    survey.is_void |= fold(&survey.traversal.sweep.merge.target) == target;
                }
            }
            return;
        };

        for (survey_idx, role) in roles {
            let Survey { plan, rows, key_tallies, changed_by, is_void, .. } =
                &mut surveys[*survey_idx];
            *is_void |= match role {
                Role::Other => false,
                Role::Ancestor(ancestor, least) => ancestor.cascade(binlog, event) >= *least,
                Role::Member(at) => {
                    let reader = &plan.sources[*at];
                    let note = |images: Images<'_>| {
                        let keys = images
                            .into_iter()
                            .flatten()
                            .map(|image| ImageReader(reader).key(image));
                        let keys: Vec<_> = keys.collect::<Option<_>>()?;
                        // An UPDATE that keeps its key does not change which keys the member has.
                        if matches!(keys.as_slice(), [before, after] if before == after) {
                            return Some(());
                        }

                        for key in keys {
                            key_tallies.note(&key, |state| state.has_changed = true);
                            if matches!(rows, Rows::Keys(_))
                                && key_tallies.tallies().contains_key(&key)
                            {
                                changed_by.insert(key, *at);
                            }
                        }
                        Some(())
                    };
                    binlog.changes(event, &reader.side.table_def, note).is_none()
                }
            };
        }
    }

    /// Waits until the source's replication has applied `end`, and returns its location. Positions
    /// of different servers cannot be compared, so after a failover only GTIDs count.
    async fn reach(&self, run: &mut Run<'_>, end: &Location) -> Result<Location> {
        let mut last = Location::default();
        let mut advanced_at = Instant::now();

        while advanced_at.elapsed() < STALL_LIMIT {
            let Applied { location, is_from_another_server } = self.applied(run).await?;
            let is_comparable = !is_from_another_server || location.gtid.is_some();
            if is_comparable && location.has_reached(end) {
                return Ok(location);
            }

            if location != last {
                last = location;
                advanced_at = Instant::now();
            }
            sleep(POLL).await;
        }

        Err(self.lag(run))
    }

    async fn applied(&self, run: &mut Run<'_>) -> Result<Applied> {
        let id = &run.routes.subtask.source(self.source_idx).id.source;
        let facts = run.sources.get(self.source_idx).await?.facts();
        let Some((location, uuid)) = run.store.applied(id, facts.flavor).await? else {
            return Err(self.lag(run));
        };

        Ok(Applied {
            location,
            is_from_another_server: !uuid.is_empty() && uuid != facts.server_uuid,
        })
    }

    fn lag(&self, run: &Run<'_>) -> Error {
        Error::Wait(Wait::LaggingSource { source: run.routes.id(self.source_idx).to_owned() })
    }
}
