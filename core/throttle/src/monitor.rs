//! Samples the source and the target's replicas while rows are being copied, and sets the copy's
//! back-off.

use std::time::Duration;

use dm_config::{db::DbConfig, task::throttle::Throttle};
use dm_insight::throttle::{Gauge, Measure};
use dm_mysql::{
    Connector, Purpose,
    connector::background,
    source::load::{LoadMeter, Measurement},
};
use futures::future::join_all;
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::{back_off::BackOff, limiter::Limiter};

/// The time limit of a sample, including the login.
const SAMPLE_LIMIT: Duration = Duration::from_secs(5);
/// Connections and samples outlive a gap of this length between two chunks or tables.
const IDLE_LIMIT: Duration = Duration::from_secs(2);
const WARN_EVERY: Duration = Duration::from_secs(60);

pub(crate) struct Monitor<'a> {
    copy: &'a Limiter,
    /// Replicas come first, because their back-off is stricter.
    servers: Vec<Server>,
    origin: Instant,
    /// When the copy was last seen to have a reader.
    copied_at: Option<Instant>,
    warned_at: Option<Instant>,
}

#[derive(Debug)]
pub(crate) struct Server {
    connector: Connector,
    /// The connection that takes the samples; `None` until it is needed.
    meter: Option<LoadMeter>,
    pub(crate) back_off: BackOff,
}

impl<'a> Monitor<'a> {
    pub(crate) fn new(
        settings: &Throttle,
        source: Option<&DbConfig>,
        target: &DbConfig,
        copy: &'a Limiter,
    ) -> Self {
        Self {
            copy,
            servers: Server::all(settings, source.as_slice(), target),
            origin: Instant::now(),
            copied_at: None,
            warned_at: None,
        }
    }

    /// Takes one sample of each server. Returns nothing unless rows are being copied.
    pub(crate) async fn measure(&mut self) -> Vec<Gauge> {
        self.copied_at = self.copy.take_usage().then(Instant::now).or(self.copied_at);

        let gauges = if self.copied_at.is_some_and(|at| at.elapsed() < IDLE_LIMIT) {
            join_all(self.servers.iter_mut().map(|server| server.measure(self.copy, self.origin)))
                .await
        } else {
            self.servers.iter_mut().for_each(Server::reset);
            Vec::new()
        };

        self.copy.set_back_off(
            self.servers.iter().find_map(|server| server.back_off.rate(self.origin.elapsed())),
        );

        if let Some(gauge) = gauges.iter().find(|gauge| gauge.limiting_for.is_some())
            && self.warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY)
        {
            self.warned_at = Some(Instant::now());
            warn!(reason = %gauge, "the copy is backing off");
        }

        gauges
    }
}

impl Server {
    /// The servers that have a threshold.
    pub(crate) fn all(settings: &Throttle, sources: &[&DbConfig], target: &DbConfig) -> Vec<Self> {
        let replicas = settings.replicas.iter().map(|replica| {
            let db = DbConfig {
                host: replica.host.clone(),
                port: replica.port,
                session: [].into(),
                ..target.clone()
            };
            (db, Measure::ReplicaLag(replica.to_string()), settings.max_replica_lag_seconds)
        });

        let sources = sources
            .iter()
            .map(|&db| (db.clone(), Measure::ThreadsRunning, settings.max_threads_running));
        let servers =
            replicas.chain(sources).filter(|(.., limit)| *limit > 0).map(|(db, measure, limit)| {
                Self {
                    connector: Connector::new(&db, Purpose::Check),
                    meter: None,
                    back_off: BackOff::new(measure, limit),
                }
            });

        servers.collect()
    }

    fn reset(&mut self) {
        self.meter = None;
        self.back_off.reset();
    }

    /// The readers of `own` do not count as load.
    pub(crate) async fn measure(&mut self, own: &Limiter, origin: Instant) -> Gauge {
        let sample = match timeout(SAMPLE_LIMIT, background::run(self.sample(own))).await {
            Ok(Ok(measurement)) => measurement.map_err(str::to_owned),
            Ok(Err(error)) => Err(root_cause(&error)),
            Err(_) => Err("it does not answer".to_owned()),
        };
        self.back_off.record(origin.elapsed(), sample)
    }

    /// An error or a cancellation drops the connection.
    async fn sample(&mut self, own: &Limiter) -> dm_mysql::Result<Measurement> {
        let mut meter = match self.meter.take() {
            Some(meter) => meter,
            None => LoadMeter::connect(&self.connector).await?,
        };
        let measurement = if self.back_off.measure == Measure::ThreadsRunning {
            // DM's own readers are subtracted. Their number may change during the query, so the
            // higher of the counts before and after it is used.
            let n_before = own.n_reading();
            Ok(meter.threads_running().await?.saturating_sub(n_before.max(own.n_reading())))
        } else {
            meter.replica_lag_seconds().await?
        };
        self.meter = Some(meter);

        Ok(measurement)
    }
}

/// The server's or the operating system's own message, without control characters.
fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string().replace(char::is_control, " "), root_cause)
}
