//! Keeps an applier waiting for its DDL after its binlog reader has stopped. Such an applier is
//! left behind, and never writes again.
//!
//! MariaDB aborts a statement that waits for a metadata lock when its client disconnects
//! (`MDL_context::acquire_lock` in `sql/mdl.cc`). And only the client learns why a statement
//! failed, or whether one ran that leaves the table definition unchanged. So the applier keeps its
//! connection until the response arrives, and stores it for the applier that adopts the DDL. The
//! key is the UUID of the DDL's intent.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use dm_fence::{Intent, ServerRun};
use dm_mysql::error_number;
use parking_lot::Mutex;

/// Whether an applier does nothing but wait for the end of a DDL. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct DdlWaiting {
    is_waiting: Arc<AtomicBool>,
    is_left: Arc<AtomicBool>,
}

impl DdlWaiting {
    /// Leaves the applier behind. Call it while the applier's future is not being polled.
    ///
    /// If the result is true, the applier is waiting for a DDL. Keep polling its future: it writes
    /// nothing more, and returns from [`execute_ddl`](crate::fence::Applier::execute_ddl) when the
    /// statement has ended. If the result is false, drop the future.
    pub fn leave(&self) -> bool {
        self.is_left.store(true, Ordering::SeqCst);
        self.is_waiting.load(Ordering::SeqCst)
    }

    /// Whether [`leave`](Self::leave) was called. The applier must not be used after that.
    pub fn is_left(&self) -> bool {
        self.is_left.load(Ordering::SeqCst)
    }

    pub(in crate::fence) fn set(&self, is_waiting: bool) {
        self.is_waiting.store(is_waiting, Ordering::SeqCst);
    }
}

/// What the server has answered to a statement: nothing, or the number and the text of an error.
pub(in crate::fence) type Answer = Result<(), (u16, String)>;

/// `None` if the error does not show how the statement has ended. A server that closes the
/// connection may have executed it.
pub(in crate::fence) fn answer(error: Option<mysql_async::Error>) -> Option<Answer> {
    match error {
        None => Some(Ok(())),
        Some(mysql_async::Error::Server(error)) if !error_number::ends_connection(error.code) => {
            Some(Err((error.code, error.message)))
        }
        Some(_) => None,
    }
}

/// The answers that such appliers have got, by the uuids of their intents. Clones share them.
#[derive(Debug, Clone, Default)]
pub(in crate::fence) struct LeftAnswers(Arc<Mutex<BTreeMap<String, (ServerRun, Answer)>>>);

impl LeftAnswers {
    pub(in crate::fence) fn put(&self, sent: &Intent, server: ServerRun, answer: Answer) {
        self.0.lock().insert(sent.uuid.clone(), (server, answer));
    }

    /// `None` after a restart of the server, which may have lost the statement's effect.
    pub(in crate::fence) fn of(&self, sent: &Intent, now: &ServerRun) -> Option<Answer> {
        let all = self.0.lock();
        all.get(&sent.uuid)
            .filter(|(server, _)| server.is_same_run(now))
            .map(|(_, answer)| answer.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_connection_does_not_say_that_a_statement_has_failed() {
        let said = |code| {
            let error =
                mysql_async::ServerError { code, message: String::new(), state: String::new() };
            answer(Some(mysql_async::Error::Server(error)))
        };
        assert_eq!([1053, 1927, 3169].map(said), [None, None, None]);
        assert_eq!(said(1062), Some(Err((1062, String::new()))));
        assert_eq!(answer(None), Some(Ok(())));
    }
}
