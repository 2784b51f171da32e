//! Keeps background logins from locking an account, as `max_password_errors` and
//! `FAILED_LOGIN_ATTEMPTS` do after a few refusals.
//!
//! Work that DM repeats on its own initiative runs inside [`run`]. Its logins are serialized, and
//! are withheld if any member has had the password refused. All other logins are sent at once, and
//! only contribute their results. Members exchange what they know through the leader, with
//! [`export`] and [`import`]; without a leader, each continues with what it has.
//!
//! The MySQL manual describes the locking of accounts under "Password Management".
//! `tests/cases/passwords/lockout.rs` uses servers that lock accounts.

mod refusals;

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock, Weak},
    time::Duration,
};

use dm_config::db::DbConfig;
use dm_runtime::clock;
use parking_lot::Mutex;
use tokio::{
    sync::{self, OwnedMutexGuard, watch},
    time::{Instant, timeout},
};
use tracing::{info, warn};

pub use self::refusals::account;
use self::refusals::{Key, Refusals};
use super::password;
use crate::{Result, error::password::PasswordError, error_number};

/// How long a login waits for the login lock. A silent server must not make a queue of them grow.
const LOGIN_LOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// A password counts as in use for so long after a login was withheld. It outlasts the pause
/// between two probes.
const IN_USE: Duration = Duration::from_secs(30);
const MAX_REASON_CHARS: usize = 200;

tokio::task_local! {
    static IS_BACKGROUND: bool;
}

/// Notifies when the result of [`export`] changes.
static REFUSALS: LazyLock<watch::Sender<Refusals>> = LazyLock::new(watch::Sender::default);
/// When each password was last withheld.
static WITHHELD: Mutex<BTreeMap<Key, Instant>> = Mutex::new(BTreeMap::new());
static LOGIN_LOCKS: Mutex<BTreeMap<Key, Weak<sync::Mutex<()>>>> = Mutex::new(BTreeMap::new());

/// Makes the logins of `work` background logins. A task that it spawns needs [`inherit`].
pub fn run<F: Future>(work: F) -> impl Future<Output = F::Output> {
    run_if(true, work)
}

/// Gives `work` the kind of logins that the caller has.
pub fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    run_if(is_active(), work)
}

/// As [`run`] if `is_background`; otherwise no login of `work` is withheld.
pub fn run_if<F: Future>(is_background: bool, work: F) -> impl Future<Output = F::Output> {
    IS_BACKGROUND.scope(is_background, Box::pin(work))
}

/// Whether the caller's logins are background logins.
pub fn is_active() -> bool {
    IS_BACKGROUND.try_with(|is_background| *is_background) == Ok(true)
}

/// For background work that makes another member log in to `db`.
///
/// # Errors
/// A server of `db` has refused the password, or the password cannot be read.
pub async fn check(db: &DbConfig) -> Result<()> {
    for server in password::current(db).await?.servers() {
        permit(&Key::of(&server))?;
    }

    Ok(())
}

/// Allows one more login with a password that is refused only for this member. Call it when another
/// member has just logged in, because that has reset the server's count of failed logins.
pub fn allow_retry(db: &DbConfig) {
    REFUSALS.send_if_modified(|refusals| {
        db.servers().iter().for_each(|server| refusals.allow_retry(&account(server)));
        false
    });
}

/// The server's message for each [`account`] whose logins this process is withholding.
pub fn withheld() -> BTreeMap<String, String> {
    let refusals = REFUSALS.borrow();
    let mut withheld = WITHHELD.lock();
    withheld.retain(|_, at| at.elapsed() < IN_USE);

    withheld
        .keys()
        .filter_map(|key| Some((key.account.clone(), refusals.reason(key)?.to_owned())))
        .collect()
}

/// What this process knows, for [`import`] in another. It is empty if nothing was ever refused.
pub fn export() -> Vec<u8> {
    REFUSALS.borrow().encode()
}

/// Adds what another member knows. The order and repetitions of calls do not matter.
pub fn import(exported: &[u8]) {
    REFUSALS.send_if_modified(|refusals| refusals.merge(exported));
}

/// Observes the result of [`export`].
#[derive(Debug)]
pub struct Changes(watch::Receiver<Refusals>);

impl Changes {
    /// The present state counts as the first change.
    pub fn subscribe() -> Self {
        let mut receiver = REFUSALS.subscribe();
        receiver.mark_changed();
        Self(receiver)
    }

    /// Returns after a change. Cancel safe.
    pub async fn changed(&mut self) {
        self.0.changed().await.expect("invariant: the sender is static");
    }
}

/// The permission to send a password once. Every login of DM needs one.
pub(crate) struct Login {
    /// Has the present password.
    pub(crate) config: DbConfig,
    key: Key,
    /// The state of the password's refusals when the login began. A success cancels only a refusal
    /// that was known by then.
    version: u64,
    is_background: bool,
    _guard: Option<OwnedMutexGuard<()>>,
}

impl Login {
    /// `server` has a single address.
    pub(crate) async fn begin(server: &DbConfig) -> Result<Self> {
        let config = password::current(server).await?;
        let key = Key::of(&config);
        let is_background = is_active();

        let mut guard = None;
        if is_background {
            guard = timeout(LOGIN_LOCK_TIMEOUT, login_lock_of(&key).lock_owned()).await.ok();
            permit(&key)?;
        } else {
            password::check_pause(&config)?;
        }

        let version = REFUSALS.borrow().version(&key);
        Ok(Self { config, key, version, is_background, _guard: guard })
    }

    /// Records the server's answer, and classifies a failure.
    pub(crate) fn end<T>(self, answer: mysql_async::Result<T>) -> Result<T> {
        let Self { config, key, .. } = &self;
        match &answer {
            Ok(_) => {
                if REFUSALS.send_if_modified(|refusals| refusals.on_success(key, self.version)) {
                    info!(account = key.account, "the password works again");
                }
            }
            Err(mysql_async::Error::Server(error))
                if error_number::refuses_password(error.code) =>
            {
                let printable = error.message.chars().filter(|it| !it.is_control());
                let reason: String = printable.take(MAX_REASON_CHARS).collect();
                if REFUSALS.send_if_modified(|all| all.on_refusal(key, &reason, clock::wall().0)) {
                    warn!(
                        account = key.account,
                        reason, "password refused, background logins stop"
                    );
                }

                if self.is_background {
                    WITHHELD.lock().insert(key.clone(), Instant::now());
                } else {
                    password::begin_pause(config);
                }
            }
            Err(_) => {}
        }

        answer.map_err(|error| password::login_failed(config, error))
    }
}

/// Fails if logins with this password must be withheld.
fn permit(key: &Key) -> Result<()> {
    let Some(reason) = REFUSALS.borrow().reason(key).map(str::to_owned) else { return Ok(()) };

    WITHHELD.lock().insert(key.clone(), Instant::now());
    Err(PasswordError::Withheld { account: key.account.clone(), reason }.into())
}

fn login_lock_of(key: &Key) -> Arc<sync::Mutex<()>> {
    let mut all = LOGIN_LOCKS.lock();
    all.retain(|_, login_lock| login_lock.strong_count() > 0);

    let login_lock = all.get(key).and_then(Weak::upgrade).unwrap_or_default();
    all.insert(key.clone(), Arc::downgrade(&login_lock));
    login_lock
}
