//! The connection on which the subtasks of a source ask about its binlog files.
//!
//! It stays open, so that paused subtasks need no login: an operator pauses them to change the
//! password. If it is lost, they log in at a random time, because simultaneous logins of several
//! workers would all be refused before the first refusal is known.
//!
//! A `Lease` here is one borrower's use of the connection, not the lease of a worker's session.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use dm_config::db::DbConfig;
use dm_model::{Stage, error::Retry};
use dm_mysql::{
    Connector, Error, Purpose, Result, ServerFacts, connector::background, facts, replica_status,
};
use mysql_async::Conn;
use tokio::{
    sync::{Mutex, MutexGuard},
    time::{Instant, sleep},
};

/// The longest wait for a login while there is no connection. It must stay below 30 s: after that
/// time without an attempt, the warning that DM withholds a refused password would disappear.
const RECONNECT: Duration = Duration::from_secs(15);
/// The longest wait for a login while the connected server is demoted, so that its address may lead
/// to another one.
const RELOCATE: Duration = Duration::from_secs(120);
/// Separates workers whose polls began with the same command.
const JITTER: Duration = Duration::from_secs(1);

static ALL: parking_lot::Mutex<Vec<Weak<SourceConnection>>> = parking_lot::Mutex::new(Vec::new());

/// Closes when the last subtask drops it.
#[derive(Debug)]
pub struct SourceConnection {
    connector: Connector,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    conn: Option<Conn>,
    next_login: Option<Instant>,
    was_writable: bool,
    /// The server was writable and has become read-only, as after a failover.
    is_demoted: bool,
    /// The last login has failed permanently. Paused subtasks do not repeat it, because repeated
    /// failures of the handshake may block this host.
    is_rejected: bool,
}

/// The exclusive use of the connection. Dropping it without [`Self::end`] closes the connection.
#[derive(Debug)]
pub struct Lease<'a> {
    pub conn: Conn,
    pub facts: ServerFacts,
    state: MutexGuard<'a, State>,
}

impl SourceConnection {
    /// The one that this process has for `db`.
    pub fn of(db: &DbConfig) -> Arc<Self> {
        let mut all = ALL.lock();
        all.retain(|it| it.strong_count() > 0);
        let known = all.iter().filter_map(Weak::upgrade).find(|it| it.connector.config() == db);
        if let Some(known) = known {
            return known;
        }

        let state = Mutex::new(State {
            conn: None,
            next_login: Some(Instant::now()),
            was_writable: false,
            is_demoted: false,
            is_rejected: false,
        });
        let new = Arc::new(Self { connector: Connector::new(db, Purpose::Check), state });
        all.push(Arc::downgrade(&new));
        new
    }

    /// A running subtask replaces the connection, and so follows a failover at once.
    ///
    /// # Errors
    /// The login or a query fails, or there is no connection and no login is due.
    pub async fn lease(&self, stage: Stage) -> Result<Lease<'_>> {
        let mut state = self.state.lock().await;
        if stage == Stage::Running || state.is_login_due() {
            spread_login(stage).await;
            state.log_in(&self.connector).await?;
        }

        let closed = mysql_async::DriverError::ConnectionClosed;
        let mut conn =
            state.conn.take().ok_or_else(|| Error::query("ask the source")(closed.into()))?;
        let facts = facts(&mut conn).await?;

        let is_writable = replica_status::is_writable(&mut conn, &facts).await?;
        state.was_writable |= is_writable;
        state.is_demoted = state.was_writable && !is_writable;

        Ok(Lease { conn, facts, state })
    }
}

impl State {
    /// Also schedules a login that has become necessary.
    fn is_login_due(&mut self) -> bool {
        if self.is_rejected || (self.conn.is_some() && !self.is_demoted) {
            self.next_login = None;
            return false;
        }

        let now = Instant::now();
        let limit = if self.conn.is_some() { RELOCATE } else { RECONNECT };
        self.next_login.take_if(|at| *at > now + limit);
        now >= *self.next_login.get_or_insert_with(|| now + random_up_to(limit))
    }

    /// The old connection stays in use if the password is refused.
    async fn log_in(&mut self, connector: &Connector) -> Result<()> {
        self.next_login = None;
        let login = background::run(connector.connect()).await;
        self.is_rejected = login.as_ref().is_err_and(is_rejection);

        match login {
            Ok(conn) => self.conn = Some(conn),
            Err(error) if error.is_refused_password() && self.conn.is_some() => {}
            Err(error) => return Err(error),
        }

        Ok(())
    }
}

impl Lease<'_> {
    /// Keeps the connection if the server has answered, even with an error.
    ///
    /// # Errors
    /// That of `answer`.
    pub fn end<T>(mut self, answer: Result<T>) -> Result<T> {
        if answer.as_ref().err().is_none_or(|error| error.number().is_some()) {
            self.state.conn = Some(self.conn);
        }

        answer
    }
}

/// Waits a random time, unless the subtask runs.
pub async fn spread_login(stage: Stage) {
    if stage != Stage::Running {
        sleep(random_up_to(JITTER)).await;
    }
}

pub(crate) fn random_up_to(limit: Duration) -> Duration {
    let (random, ..) = uuid::Uuid::new_v4().as_fields();
    limit * random / u32::MAX
}

/// Whether a login has failed permanently, for another reason than its password.
pub fn is_rejection(error: &Error) -> bool {
    matches!(error, Error::Connect { .. })
        && error.retry() == Retry::Never
        && !error.is_refused_password()
}
