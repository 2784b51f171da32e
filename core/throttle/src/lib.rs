//! Enforces the `throttle` section of one subtask: its rate limits, its copy's back-off, and
//! validation's [`Headroom`].
//!
//! `bucket` and `back_off` are the pure rules. A [`Limiter`] makes callers wait, and `monitor`
//! measures the servers. Nothing here fails: a server that cannot be measured slows the copy down,
//! and the status says why.
//!
//! ```
//! # async fn copy(throttle: &dm_throttle::Throttle, rows: &[Vec<u8>]) {
//! let mut pacer = throttle.copy.pacer();
//! for row in rows {
//!     pacer.admit(1, row.len() as u64).await;
//! }
//! # }
//! ```

mod back_off;
mod bucket;
mod headroom;
mod limiter;
mod monitor;

use std::time::Duration;

use dm_config::{db::DbConfig, task::throttle};
use dm_insight::throttle::{Gauge, Work};
use tokio::time::sleep;

use self::monitor::Monitor;
pub use self::{
    headroom::Headroom,
    limiter::{Limiter, Pacer},
};

/// The time between two measurements.
const INTERVAL: Duration = Duration::from_millis(500);

/// The limiters of a subtask. Clones share them. They limit nothing until
/// [`enforce`](Self::enforce) is polled.
#[derive(Debug, Clone, Default)]
pub struct Throttle {
    pub copy: Limiter,
    pub replication: Limiter,
    pub validation: Limiter,
    /// Reports to validation whether the servers have capacity to spare.
    pub headroom: Headroom,
}

impl Throttle {
    /// Applies `settings` at the first poll, and then measures the servers whenever the copy has a
    /// [`Pacer`]. To change the settings, drop the future and call this again.
    ///
    /// `source` is `None` if the copy reads files. `publish` gets all limits, the strictest kind
    /// first: twice a second while there are any.
    pub async fn enforce(
        &self,
        settings: &throttle::Throttle,
        source: Option<&DbConfig>,
        target: &DbConfig,
        publish: impl Fn(Vec<Gauge>),
    ) -> ! {
        let limiters = [
            (Work::Copy, &self.copy, settings.copy),
            (Work::Replication, &self.replication, settings.replication),
            (Work::Validation, &self.validation, settings.validation),
        ];
        for (_, limiter, rate) in limiters {
            limiter.set_rate(rate);
        }

        self.headroom.0.send_replace(Some(settings.clone()));
        let mut monitor = Monitor::new(settings, source, target, &self.copy);
        let has_rates = limiters.iter().any(|(.., rate)| rate.rows > 0 || rate.bytes > 0);
        loop {
            let mut gauges = monitor.measure().await;
            gauges.extend(limiters.iter().flat_map(|(work, limiter, _)| limiter.gauges(*work)));

            let is_idle = !has_rates && gauges.is_empty();
            publish(gauges);
            sleep(INTERVAL).await;

            // Nothing needs measuring or publishing until the copy reads rows again.
            if is_idle {
                self.copy.pacer_created().await;
            }
        }
    }
}
