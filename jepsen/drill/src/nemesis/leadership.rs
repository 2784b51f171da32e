//! Transfers the leadership again and again. The effect is proven if it moved at least twice, and
//! more than one master had it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::task::JoinHandle;

use crate::{environment::Environment, history::Effect};

/// On a slow machine the planned time may be over after one move. Then the storm goes on up to this
/// many tries.
const MIN_TRIES: usize = 6;

#[derive(Debug)]
pub(super) struct Storm {
    stop: Arc<AtomicBool>,
    /// The task returns the new leaders in their order.
    task: JoinHandle<Vec<String>>,
}

pub(super) fn begin(env: &Arc<Environment>, pause: Duration) -> Storm {
    let stop = Arc::new(AtomicBool::new(false));
    let env = Arc::clone(env);
    let stopped = Arc::clone(&stop);
    let task = tokio::spawn(async move {
        let names = env.nodes().master_names();
        let mut moved = Vec::new();
        for (n_tries, name) in names.iter().cycle().enumerate() {
            if stopped.load(Ordering::Relaxed) && (moved.len() >= 2 || n_tries >= MIN_TRIES) {
                break;
            }

            let dmctl = env.dmctl();
            // The storm spares no cutover, and does not let the workers attach in between.
            let command = ["transfer-leader", name.as_str(), "--force", "--timeout=100ms"];
            let answer = tokio::time::timeout(Duration::from_secs(5), dmctl.json(&command)).await;
            if let Ok(Ok(answer)) = answer
                && answer["newLeader"] == name.as_str()
                && moved.last() != Some(name)
            {
                moved.push(name.clone());
            }

            tokio::time::sleep(pause).await;
        }

        moved
    });

    Storm { stop, task }
}

impl Storm {
    pub(super) async fn end(self) -> Effect {
        self.stop.store(true, Ordering::Relaxed);
        let moved = self.task.await.unwrap_or_default();
        let words = format!("{} moves: {}", moved.len(), moved.join(" → "));
        if moved.len() >= 2 { Effect::Proven(words) } else { Effect::NotSeen(words) }
    }
}
