//! Puts the target near a contender or, with a proxy that delays packets, far from it.

use std::time::Duration;

use anyhow::Result;
use dm_tests::{Server, server::delay_proxy::DelayProxy};

/// The round-trip time between a contender and the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Distance {
    /// Loopback.
    Near,
    /// 30 ms.
    Far,
}

impl Distance {
    /// The writer threads of peers. DM always has its defaults.
    pub(super) fn n_threads(self) -> u32 {
        if self == Self::Near { 4 } else { 16 }
    }

    pub(super) fn title(self, case: &str) -> String {
        if self == Self::Near { case.to_owned() } else { format!("{case}, target 30 ms away") }
    }

    /// The port at which the server has this distance for as long as the proxy is kept.
    pub(super) async fn link(self, server: &Server) -> Result<(u16, Option<DelayProxy>)> {
        if self == Self::Near {
            return Ok((server.port(), None));
        }
        let proxy = DelayProxy::start(server.port(), Duration::from_millis(30)).await?;
        Ok((proxy.port(), Some(proxy)))
    }
}
