//! Watches the sources for writes to the task's tables. Each look reads the binlog from where the last one ended, so no
//! logged write between the first and the last look is missed. Each look has its own connection: hours may lie between.
//!
//! `dmctl cutover` uses this to verify that the application has stopped writing. A *look* samples each source's binlog
//! end and open transactions.

use std::time::Duration;

use dm_cutover::writes::written;
use dm_model::Location;
use dm_mysql::{inspector::Inspector, replica_status::ReplicaLag};
use dm_proto::pb;
use tokio::time::{Instant, sleep};

use super::{
    job::{CutoverJob, JobSource},
    obstacle::Obstacle,
};
use crate::error::Error;

pub(super) struct Watch<'a> {
    job: &'a CutoverJob,
    /// In the order of the job's sources.
    last: Vec<BinlogScan>,
}

struct BinlogScan {
    at: Instant,
    server_uuid: String,
    /// Empty if there is no binlog.
    end: Location,
    is_read_only: bool,
    is_super_read_only: bool,
    transactions: Option<Vec<(String, u64)>>,
}

impl<'a> Watch<'a> {
    pub(super) async fn begin(job: &'a CutoverJob) -> Result<Self, Error> {
        let mut last = Vec::new();
        for source in &job.sources {
            last.push(BinlogScan::read(&mut source.connect().await?).await?);
        }
        Ok(Self { job, last })
    }

    /// What was written since the last look, and which transactions were open all that time.
    pub(super) async fn look(&mut self) -> Result<Vec<Obstacle>, Error> {
        let mut obstacles = Vec::new();
        for (source, last) in self.job.sources.iter().zip(&mut self.last) {
            let mut server = source.connect().await?;
            // First, so that the scan includes what a replica applies meanwhile.
            obstacles.extend(server.replica_lag().await?.map(|lag| Obstacle::Replica { id: source.id().clone(), lag }));
            let now = BinlogScan::read(&mut server).await?;
            let (id, flavor) = (source.id().clone(), server.facts().flavor);
            let (from, until) = (&last.end.position, &now.end.position);
            if now.server_uuid != last.server_uuid || until.is_empty() || !until.has_reached(from) {
                obstacles.push(Obstacle::OtherBinlog { id });
            } else if let Some(what) =
                server.find_event(from, until, |kind, info| written(kind, info, flavor, source)).await?
            {
                obstacles.push(Obstacle::Written { id, what });
            } else if let Some(connection) = now.open_since(last).filter(|_| now.at - last.at >= self.job.quiet_time())
            {
                obstacles.push(Obstacle::Uncommitted { id, whose: format!("connection {connection}") });
            }
            *last = now;
        }
        Ok(obstacles)
    }

    /// Where each source's binlog ended at the last look.
    pub(super) fn ends(&self) -> impl Iterator<Item = (&JobSource, &Location)> {
        self.job.sources.iter().zip(self.last.iter().map(|look| &look.end))
    }

    /// The server to which each of [`ends`](Self::ends) belongs.
    pub(super) fn servers(&self) -> Vec<&str> {
        self.last.iter().map(|look| look.server_uuid.as_str()).collect()
    }

    pub(super) fn positions(&self) -> Vec<pb::CutoverSource> {
        let position = |(source, end): (&JobSource, &Location)| pb::CutoverSource {
            source: source.id().to_string(),
            binlog: end.position.to_string(),
            binlog_gtid: end.gtid.as_ref().map(ToString::to_string).unwrap_or_default(),
            ..Default::default()
        };
        self.ends().map(position).collect()
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (source, look) in self.job.sources.iter().zip(&self.last) {
            let id = source.id();
            if !look.is_read_only {
                warnings.push(format!(
                    "source {id} is not `read_only`: a write after the cutover would not reach the target"
                ));
            } else if !look.is_super_read_only || self.job.request.reverse {
                warnings.push(format!("`read_only` in source {id} does not stop users with ALL PRIVILEGES ON *.*"));
            }
            if look.transactions.is_none() {
                warnings.push(format!("open transactions of source {id} were not checked: its user lacks PROCESS"));
            }
        }
        warnings
    }
}

/// A transaction of `source` that has uncommitted changes now, and still has them half a second later.
pub(super) async fn open_transaction(source: &JobSource) -> Result<Option<Obstacle>, Error> {
    let mut server = source.connect().await?;
    let first = BinlogScan::read(&mut server).await?;
    // InnoDB refreshes INNODB_TRX only after nobody has read it for 0.1 s.
    sleep(Duration::from_millis(500)).await;
    let connection = BinlogScan::read(&mut server).await?.open_since(&first);
    Ok(connection.map(|it| Obstacle::Uncommitted { id: source.id().clone(), whose: format!("connection {it}") }))
}

/// The sources that are replicas and need an operator. Mere lag is normal while the application writes.
pub(super) async fn stuck_replicas(job: &CutoverJob) -> Result<Vec<Obstacle>, Error> {
    let mut obstacles = Vec::new();
    for source in &job.sources {
        let lag = source.connect().await?.replica_lag().await?.filter(|it| !matches!(it, ReplicaLag::Behind { .. }));
        obstacles.extend(lag.map(|lag| Obstacle::Replica { id: source.id().clone(), lag }));
    }
    Ok(obstacles)
}

impl BinlogScan {
    async fn read(server: &mut Inspector) -> Result<Self, Error> {
        // In this order, a transaction that commits in between is seen at least once.
        let transactions = server.writing_transactions().await?;
        let end = server.binlog_end().await?.unwrap_or_default();
        let is_super_read_only = server.read_only_variables().await?.contains(&("super_read_only", true));
        let facts = server.facts();
        Ok(Self {
            at: Instant::now(),
            server_uuid: facts.server_uuid.clone(),
            end,
            is_read_only: facts.read_only,
            is_super_read_only,
            transactions,
        })
    }

    /// The connection of a transaction that had uncommitted changes at both looks.
    fn open_since(&self, earlier: &Self) -> Option<u64> {
        let earlier = earlier.transactions.as_ref()?;
        self.transactions.as_ref()?.iter().find(|open| earlier.contains(open)).map(|(_, connection)| *connection)
    }
}
