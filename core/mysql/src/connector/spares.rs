//! Lets the steps of a subtask's start pass their connections on, and logs in ahead of them.
//!
//! A login with its setup takes up to twelve round trips, and most steps need one or two more.
//! While [`Spares`] are open, [`Connector::borrow`] returns a connection that an earlier step has
//! given back. They are open for a few seconds only, so a running subtask keeps no connection that
//! it does not use; afterwards, borrowing is an ordinary login.
//!
//! No login ahead is sent before another one has succeeded, because servers count refused
//! passwords. If it fails, the spares are closed, and each step logs in and gets its own error.

use std::{
    any::Any,
    ops::{Deref, DerefMut},
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use mysql_async::Conn;
use parking_lot::Mutex;
use tokio::{sync::watch, task::JoinHandle, time::sleep};

use super::{
    Connector, background,
    session_setup::{APPLIER_WAIT_TIMEOUT, ForeignKeyChecks, Purpose},
};
use crate::{
    Result, ServerFacts, facts,
    query::{
        pipeline::Answer,
        reader::{Link, Reader},
    },
};

/// Nobody pings a spare connection, so it must be gone before a target ends it as idle.
const LIFETIME: Duration = Duration::from_secs(APPLIER_WAIT_TIMEOUT as u64 - 2);

/// The unused connections to one server with one account. They are closed at first, and again when
/// this is dropped.
#[derive(Debug, Default)]
pub struct Spares(Arc<Pool>);

/// A connection for one step. Dropping it closes the connection.
#[derive(Debug)]
pub struct Borrowed {
    session: Session,
    connector: Connector,
}

#[derive(Debug, Default)]
pub(super) struct Pool {
    /// `None` while the pool is closed.
    shelves: Mutex<Option<Shelves>>,
    /// A login has succeeded, or will not be waited for any more.
    is_decided: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct Shelves {
    idle: Vec<(Setup, Session)>,
    ahead: Vec<(Setup, JoinHandle<Option<Session>>)>,
    /// With the silence that each tolerates.
    replicas: Vec<(Duration, JoinHandle<Option<Stream>>)>,
    has_logged_in: bool,
}

/// A replica's connection, whose type belongs to a module that builds on this one.
pub(crate) type Stream = Box<dyn Any + Send>;

/// Connections with the same setup are interchangeable.
type Setup = (Purpose, ForeignKeyChecks);

#[derive(Debug)]
struct Session {
    conn: Conn,
    facts: Option<ServerFacts>,
}

impl Spares {
    /// Keeps connections from now on, for a few seconds. It does nothing if they are open.
    pub fn open(&self) {
        let mut shelves = self.0.shelves.lock();
        if shelves.is_none() {
            *shelves = Some(Shelves::default());
            self.0.is_decided.send_replace(false);
            self.close_after(LIFETIME);
        }
    }

    pub fn close(&self) {
        self.0.close();
    }

    pub fn close_after(&self, delay: Duration) {
        let pool = Arc::downgrade(&self.0);
        tokio::spawn(async move {
            sleep(delay).await;
            pool.upgrade().inspect(|pool| pool.close());
        });
    }
}

impl Drop for Spares {
    fn drop(&mut self) {
        self.close();
    }
}

impl Pool {
    pub(super) fn on_login(&self) {
        if let Some(shelves) = &mut *self.shelves.lock() {
            shelves.has_logged_in = true;
            self.is_decided.send_replace(true);
        }
    }

    /// A login that has begun is completed first, because a server blocks a host that abandons too
    /// many handshakes.
    fn close(&self) {
        *self.shelves.lock() = None;
        self.is_decided.send_replace(true);
    }

    /// Runs `login` once the password is known to work.
    fn after_first_login<T: Send + 'static>(
        self: &Arc<Self>,
        login: BoxFuture<'static, Result<T>>,
    ) -> JoinHandle<Option<T>> {
        let pool = Arc::clone(self);
        tokio::spawn(background::inherit(async move {
            let mut is_decided = pool.is_decided.subscribe();
            is_decided.wait_for(|is_decided| *is_decided).await.ok()?;
            let is_wanted = pool.shelves.lock().as_ref().is_some_and(|it| it.has_logged_in);

            if !is_wanted {
                return None;
            }

            // The other spares may be what has exhausted the account's limit of connections.
            login.await.inspect_err(|_| pool.close()).ok()
        }))
    }

    async fn take(&self, setup: Setup) -> Option<Session> {
        let login = {
            let mut shelves = self.shelves.lock();
            let shelves = shelves.as_mut()?;
            if let Some(session) = remove(&mut shelves.idle, &setup) {
                return Some(session);
            }

            // The logins ahead are still waiting for the one that the caller will now make.
            if !shelves.has_logged_in {
                return None;
            }
            remove(&mut shelves.ahead, &setup)?
        };

        login.await.ok()?
    }

    async fn take_replica(&self, silence: Duration) -> Option<Stream> {
        let login = {
            let mut shelves = self.shelves.lock();
            remove(&mut shelves.as_mut().filter(|it| it.has_logged_in)?.replicas, &silence)?
        };

        login.await.ok()?
    }
}

fn remove<K: PartialEq, V>(shelf: &mut Vec<(K, V)>, wanted: &K) -> Option<V> {
    let idx = shelf.iter().position(|(key, _)| key == wanted)?;
    Some(shelf.remove(idx).1)
}

impl Connector {
    /// This connector and those that are derived from it borrow from `spares`, which must serve no
    /// other server or account.
    pub fn with_spares(&self, spares: &Spares) -> Self {
        self.changed(|inner| inner.spares = Some(Arc::clone(&spares.0)))
    }

    /// A spare connection if there is one, and otherwise a new one.
    ///
    /// # Errors
    /// Those of [`Self::connect`].
    pub fn borrow(&self) -> BoxFuture<'_, Result<Borrowed>> {
        Box::pin(async move {
            let spare = match &self.inner.spares {
                Some(pool) => pool.take(self.setup()).await,
                None => None,
            };
            let Some(session) = spare else {
                let session = Session { conn: self.connect().await?, facts: None };
                return Ok(Borrowed { session, connector: self.clone() });
            };

            // The connector that has opened it may not have been bound to a node yet.
            let mut borrowed = Borrowed { session, connector: self.clone() };
            if self.inner.node.is_some() {
                self.admit(&borrowed.facts().await?)?;
            }

            Ok(borrowed)
        })
    }

    /// Opens a connection for a later [`Self::borrow`] in the background, if the spares are open.
    pub fn log_in_ahead(&self) {
        let Some(pool) = &self.inner.spares else { return };
        let connector = self.clone();
        let login = Box::pin(async move {
            let mut conn = connector.connect().await?;
            let facts = facts(&mut connector.link(&mut conn)).await?;
            Ok(Session { conn, facts: Some(facts) })
        });

        if let Some(shelves) = &mut *pool.shelves.lock() {
            shelves.ahead.push((self.setup(), pool.after_first_login(login)));
        }
    }

    /// Runs `login` for a later [`Self::spare_replica`] with the same `silence`.
    pub(crate) fn shelve_replica(
        &self,
        silence: Duration,
        login: BoxFuture<'static, Result<Stream>>,
    ) {
        let Some(pool) = &self.inner.spares else { return };
        if let Some(shelves) = &mut *pool.shelves.lock() {
            shelves.replicas.push((silence, pool.after_first_login(login)));
        }
    }

    pub(crate) async fn spare_replica(&self, silence: Duration) -> Option<Stream> {
        if self.inner.purpose != Purpose::Replication {
            return None;
        }
        self.inner.spares.as_ref()?.take_replica(silence).await
    }

    fn setup(&self) -> Setup {
        (self.inner.purpose, self.inner.foreign_keys)
    }
}

impl Borrowed {
    /// The server as this connection has first seen it, a few seconds ago at most.
    ///
    /// # Errors
    /// A query fails.
    pub async fn facts(&mut self) -> Result<ServerFacts> {
        if let Some(known) = &self.session.facts {
            return Ok(known.clone());
        }

        let found = facts(self).await?;
        Ok(self.session.facts.insert(found).clone())
    }

    /// Keeps the connection for another step, or closes it. It must have answered its last
    /// statement, be outside a transaction, and have the settings of its purpose.
    pub async fn give_back(self) {
        let Self { session, connector } = self;
        if let Some(pool) = &connector.inner.spares
            && let Some(shelves) = &mut *pool.shelves.lock()
        {
            shelves.idle.push((connector.setup(), session));
            return;
        }

        let _closed = session.conn.disconnect().await;
    }

    /// For a caller that keeps the connection.
    pub fn into_conn(self) -> Conn {
        self.session.conn
    }
}

impl Deref for Borrowed {
    type Target = Conn;

    fn deref(&self) -> &Conn {
        &self.session.conn
    }
}

impl DerefMut for Borrowed {
    fn deref_mut(&mut self) -> &mut Conn {
        &mut self.session.conn
    }
}

impl Reader for Borrowed {
    fn send<'a>(&'a mut self, statements: &'a [String]) -> BoxFuture<'a, Vec<Answer>> {
        let mut link: Link<'a> = self.connector.link(&mut self.session.conn);
        Box::pin(async move { link.send(statements).await })
    }
}
