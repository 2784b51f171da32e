//! Proves that a server has stayed up while another member could not log in to it.
//!
//! Logins alone cannot prove that, because a server in a crash loop may be up for each login of one
//! member, and down for each of another. So a witness keeps one connection open, and pings it.
//!
//! A member is a master or a worker.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    num::NonZeroU64,
    time::Duration,
};

use dm_config::db::DbConfig;
use mysql_async::prelude::Queryable;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout},
};

use super::background;
use crate::{Connector, Purpose};

const PING_PAUSE: Duration = Duration::from_millis(500);
/// With the pause, this is less than any probe waits for a login. So a server that hangs for long
/// enough to fail a probe also ends the connection.
const PING_LIMIT: Duration = Duration::from_secs(2);
/// The connection is closed if nobody asks for it. This outlasts the pause between two probes.
const IDLE_LIMIT: Duration = Duration::from_secs(30);

type Request = oneshot::Sender<NonZeroU64>;

/// The tasks that keep the connections, by [`key`].
static CONNECTION_TASKS: Mutex<BTreeMap<String, mpsc::Sender<Request>>> =
    Mutex::new(BTreeMap::new());

/// The ID of this process's connection to `db`, which is opened if there is none. If two calls
/// return the same ID, the server has answered all the time between them.
///
/// Call it only after a successful probe, because it may send the password.
pub async fn connection(db: &DbConfig) -> Option<NonZeroU64> {
    let (request, answer) = oneshot::channel();
    connection_task(db).send(request).await.ok()?;
    answer.await.ok()
}

/// Closes the connection to `db`, if there is one.
pub fn release(db: &DbConfig) {
    CONNECTION_TASKS.lock().remove(&key(db));
}

fn key(db: &DbConfig) -> String {
    format!("{}@{}", db.user, db.address())
}

fn connection_task(db: &DbConfig) -> mpsc::Sender<Request> {
    let mut connection_tasks = CONNECTION_TASKS.lock();
    connection_tasks.retain(|_, connection_task| !connection_task.is_closed());

    let connection_task = connection_tasks.entry(key(db)).or_insert_with(|| {
        let (tx, rx) = mpsc::channel(1);
        tokio::spawn(keep(Connector::new(db, Purpose::Check).without_function_check(), rx));
        tx
    });
    connection_task.clone()
}

/// Answers each request after a ping. It never connects a second time.
async fn keep(connector: Connector, mut requests: mpsc::Receiver<Request>) {
    let Ok(mut conn) = background::run(connector.connect()).await else { return };

    // The ID is random, because a counter would repeat after a restart of the process or server.
    let id = NonZeroU64::MIN | RandomState::new().hash_one(conn.id());
    let mut asked_at = Instant::now();

    while asked_at.elapsed() < IDLE_LIMIT {
        let request = match timeout(PING_PAUSE, requests.recv()).await {
            Ok(None) => break,
            Ok(request) => request,
            Err(_) => None,
        };

        if !matches!(timeout(PING_LIMIT, conn.ping()).await, Ok(Ok(()))) {
            return;
        }

        if let Some(request) = request {
            asked_at = Instant::now();
            let _abandoned = request.send(id);
        }
    }

    let _closed = timeout(PING_LIMIT, conn.disconnect()).await;
}
