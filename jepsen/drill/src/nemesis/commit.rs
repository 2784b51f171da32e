//! Drops COMMITs, or their answers, between worker and target. The effect is proven if the proxy
//! dropped as many as planned.

use std::time::Duration;

use anyhow::Result;
use dm_tests::{server::Loss, wait};

use crate::{environment::Environment, history::Effect, plan::LostPart};

/// Appliers commit several times a second, so this is long enough.
const LIMIT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Lost {
    n: u32,
    n_left: usize,
}

pub(super) async fn lose(env: &Environment, n: u32, part: LostPart) -> Result<Lost> {
    let loss = match part {
        LostPart::Statement => Loss::Statement,
        LostPart::Answer => Loss::Answer,
    };
    env.proxy.play("COMMIT", (0..n).map(|_| loss));

    let all = wait::until("COMMITs to be lost", LIMIT, || async {
        Ok((env.proxy.n_left() == 0).then_some(()))
    });
    let n_left = if all.await.is_ok() { 0 } else { env.proxy.n_left() };
    env.proxy.play("COMMIT", []);
    Ok(Lost { n, n_left })
}

impl Lost {
    pub(super) fn effect(&self) -> Effect {
        let words = format!("the proxy met {} of {}", self.n as usize - self.n_left, self.n);
        if self.n_left == 0 { Effect::Proven(words) } else { Effect::NotSeen(words) }
    }
}
