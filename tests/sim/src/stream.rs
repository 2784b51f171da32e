//! One direction of a connection: messages arrive in order, late when the connection is
//! interrupted, never twice. If one end is gone, the other notices it as soon as messages get
//! through.

use std::time::Duration;

use tokio::sync::mpsc;

use crate::{
    network::{self, Addr},
    runtime::{ProcessId, sleep, spawn_in},
};

/// How often a lost segment is sent again.
const AGAIN: Duration = Duration::from_millis(60);

/// A pipe from one machine to another. The sender's process must hold the sender, and nobody else.
pub fn pipe<T: Send + 'static>(
    from: Addr,
    to: Addr,
) -> (mpsc::UnboundedSender<T>, mpsc::UnboundedReceiver<T>) {
    let (sender, mut leaving) = mpsc::unbounded_channel::<T>();
    let (arriving, receiver) = mpsc::unbounded_channel();
    spawn_in(ProcessId(0), async move {
        loop {
            let message = leaving.recv().await;
            while !network::travel(from, to).await {
                if arriving.is_closed() && !network::is_cut(to, from) {
                    return;
                }
                sleep(AGAIN).await;
            }

            let Some(message) = message else { return };
            if arriving.send(message).is_err() {
                return;
            }
        }
    });

    (sender, receiver)
}
