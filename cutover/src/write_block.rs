//! The write block of a cutover: it stops the application's writes to the sources, and proves that
//! they have stopped.
//!
//! # The problem
//!
//! A cutover notes where each source's binlog ends, waits until the target has everything before
//! that location, and then makes the target the primary. A transaction that commits in the source
//! after that location is never replicated. Its client was told that it had committed, so the write
//! is lost and nobody notices. The location must therefore be final. DM has to ensure this without
//! the application's help, on a server that may serve other applications too, and quickly, because
//! the application is down in the meantime.
//!
//! # Simple solutions that fail
//!
//! *Ask the operator to stop the application.* It takes only one forgotten cron job, or an event
//! inside the server.
//!
//! *Take `FLUSH TABLES WITH READ LOCK`.* The lock ends with the connection that holds it. If the
//! leader dies, the writers that were waiting for it commit, possibly after the target has become
//! the primary.
//!
//! *Set `read_only`.* It does not apply to accounts with SUPER or its successors, nor to the events
//! that they have defined (MySQL manual, "Server System Variables", `read_only`). It also stops
//! every other database of the server. `super_read_only` stops administrators too, but MariaDB
//! lacks it, and it would stop the reverse task, which writes to the former source.
//!
//! *Lock the application's accounts.* A lock is checked only at login (MySQL manual, "Account
//! Locking"), so a connection pool continues to write.
//!
//! *Kill the application's sessions.* The application reconnects at once.
//!
//! # The solution
//!
//! No single measure suffices, so DM combines them. And because it cannot be sure that it has found
//! every writer, it does not trust the result, but verifies it.
//!
//! **Plan.** Before the outage, [`assess`] reads from the grant tables who can write to the
//! migrated tables, and from the process list who is using them. It proposes account locks, and
//! also `read_only` for a server that moves as a whole. DM does not lock an administrator unless
//! `--accounts` names it, so the checklist reports an administrator that may be the application.
//! The plan is in the Raft log before anything changes. Any later leader can therefore [`lift`]
//! exactly the restrictions that DM has imposed, and leaves alone an account that was locked
//! before.
//!
//! **Impose.** [`impose`] first prevents new writers, and then ends the existing ones:
//!
//! 1. It disables the events that write to migrated tables, and waits for those that are running. A
//!    killed event would leave work undone that nothing repeats.
//! 2. It locks the accounts. If the plan says so, it sets `read_only`, and `super_read_only` where
//!    the server has it. From now on, a new session of the application cannot write.
//! 3. It kills the application's sessions, after a short grace period for open transactions, and
//!    waits until they have ended. KILL only marks a session, whose COMMIT may still succeed
//!    (MySQL manual, "KILL Statement").
//! 4. It fails if a prepared XA transaction remains, because that survives its session and can be
//!    committed by another (MySQL manual, "XA Transaction States").
//!
//! The restrictions are state of the server, not of a connection, so they outlast the leader. Each
//! is changed only if it differs from what is wanted, so an attempt that was cut off anywhere can
//! be repeated or undone.
//!
//! **Verify.** A [`Watch`] marks the end of each binlog. Just before the commit point it checks
//! that the restrictions are still in force, that no transaction which may have changed a migrated
//! table is open or prepared, that no session which passes the block uses those tables, and that
//! the binlog has no write to them after the mark. It looks at the transactions before the binlog,
//! so one that commits in between is seen in at least one of the two. If a check fails, the cutover
//! is undone. The source is then still the primary, so a writer that is discovered here costs an
//! attempt, but no data.
//!
//! With `--block external`, the operator stops the application. DM disables the events, waits until
//! the binlog has been quiet for a while, and checks the transactions and the binlog in the same
//! way.
//!
//! TiDB, which a rollback blocks, has no binlog. Its statement summary is read instead. A
//! tidb-server that does not answer keeps its sessions; see [`AbsentServers`].
//!
//! # Limits
//!
//! Unless `super_read_only` is on, an administrator can still write to the former source after the
//! commit point. The [`Watch`] reads the binlog for a while longer and reports such a write, but
//! cannot prevent it. It does not see a write that bypasses the binlog. `read_only` does not
//! survive a restart of the server, so every block locks the application's accounts, and the
//! checklist names one that only `read_only` stops. The block is in force on one server only; the
//! checklist names the other members of its group.
//!
//! The connections that a dm-proxy holds are not killed, because the proxy forwards nothing on
//! them. They are spared by their connection IDs, so a client that bypasses the proxy with the same
//! account is still stopped.
//!
//! The rules are in [`dm_cutover_rules::writers`] and [`dm_cutover_rules::writes`]. This module
//! reads and changes the servers.
//!
//! ```
//! use dm_cutover_machine::plan::{Account, Restriction};
//!
//! let lock = Restriction::LockedAccount(Account { user: "app".into(), host: "%".into() });
//! assert_eq!(dm_cutover::write_block::describe(&lock), "account app@% locked");
//! ```
//!
//! # Terms of the submodules
//!
//! - A `Footprint` has the migrated tables, and the views and stored programs through which a
//!   client can write to them.
//! - A login is an account together with what its privileges allow in the footprint.
//! - An account or session passes the block if it can still write to migrated tables.
//! - The *quiet time* is `--quiet-time`: how long the binlog must be free of writes.

mod absent_servers;
mod activity;
mod assessment;
mod binlog;
mod foreign_proxies;
mod impose;
mod kill;
mod late_writes;
mod problem;
mod query;
mod readers;
mod restriction;
mod server_info;
mod shared_locks;
mod user;
mod watch;
mod write_log;

pub(crate) use self::late_writes::{LateWriteScanner, LateWrites};
pub use self::{
    absent_servers::{AbsentServers, CleanupResult},
    assessment::{Assessment, assess, assess_target},
    foreign_proxies::foreign_proxies,
    impose::impose,
    readers::readers,
    restriction::{admit_reverse, describe, lift, reimpose, still_locked},
    shared_locks::shared_locks,
    watch::Watch,
};
