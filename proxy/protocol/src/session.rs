//! The command phase of one client connection. One command is in flight at a time; pipelined ones
//! wait in the caller's buffer, as they would wait in the server's.
//!
//! The tracker follows a client session's state, so that a cutover can move it: `capture` reads
//! that state from the server, a `Standby` restores it on the other server, and `switch` continues
//! there.

mod capture;
mod command;
mod intent;
mod transaction;

use std::borrow::Cow;
use std::mem;

use crate::diagnostics::Diagnostics;
use crate::handshake::ExtendedFlags;
use crate::packet::code;
use crate::prepared::{Statement, Statements};
use crate::request::{Head, Tail};
use crate::sql::{self, Footprint, Usage, XaStep};
use crate::{Dialect, Pin, Snapshot, Standby, Violation};
use command::Command;
pub use intent::Intent;
pub use transaction::IdleTransactions;
use transaction::Transaction;

/// What the caller of [`SessionTracker::on_client`] does next.
#[derive(PartialEq, Eq)]
pub enum Step {
    /// Write the output to the server.
    Forward,
    /// Call [`SessionTracker::prelude`], then write the output.
    Prelude,
    /// Authenticate with this payload of `COM_CHANGE_USER`, then call
    /// [`SessionTracker::change_user`].
    ChangeUser(Vec<u8>),
    /// Write the output, and close both connections.
    Quit,
}

/// Follows the bytes of a connection in both directions, in pieces of any size.
pub struct SessionTracker {
    capabilities: u32,
    extended: ExtendedFlags,
    dialect: Dialect,
    head: Head,
    phase: Phase,
    /// The current command, or the last one.
    command: Command,
    /// In the client's charset.
    database: Option<Vec<u8>>,
    /// A multi-statement with `USE` has failed at an unknown point.
    is_database_uncertain: bool,
    /// The argument of the last successful `COM_SET_OPTION`.
    option: Option<Vec<u8>>,
    transaction: Transaction,
    statements: Statements,
    footprint: Footprint,
    /// New names of temporary tables and locks since the server was last asked about those.
    n_unchecked: usize,
    diagnostics: Diagnostics,
    /// Valid until the next command.
    snapshot: Option<Snapshot>,
    connection_id: Option<u64>,
}

enum Phase {
    Idle,
    Prelude,
    Sending(Tail),
    Receiving,
}

impl SessionTracker {
    /// Starts after the OK packet of a login. `capabilities` must not include compression or
    /// optional metadata.
    pub fn new(capabilities: u32, dialect: Dialect, database: Option<&[u8]>) -> Self {
        Self {
            capabilities,
            extended: ExtendedFlags::empty(),
            dialect,
            head: Head::default(),
            phase: Phase::Idle,
            command: Command::default(),
            database: database.filter(|name| !name.is_empty()).map(<[u8]>::to_vec),
            is_database_uncertain: false,
            option: None,
            transaction: Transaction::default(),
            statements: Statements::default(),
            footprint: Footprint::default(),
            n_unchecked: 0,
            diagnostics: Diagnostics::default(),
            snapshot: None,
            connection_id: None,
        }
    }

    /// The ID of the connection in the server's process list, once a capture has read it. The
    /// greeting has only its lower 32 bits, whereas TiDB may use 64 (TiDB manual, "KILL").
    pub fn connection_id(&self) -> Option<u64> {
        self.connection_id
    }

    /// Adds the capabilities of MariaDB that the client has negotiated. They must not include
    /// metadata caching.
    #[must_use]
    pub fn with_extended(self, extended: ExtendedFlags) -> Self {
        Self { extended, ..self }
    }

    /// Takes the status flags of a login's OK packet, which determine how the first statement is
    /// read.
    pub fn on_login(&mut self, status: u16) {
        self.transaction.on_status(status);
    }

    /// Starts again after a successful `COM_CHANGE_USER`.
    pub fn change_user(&mut self, database: Option<&[u8]>) {
        let former = mem::replace(
            self,
            Self::new(self.capabilities, self.dialect, database).with_extended(self.extended),
        );
        (self.option, self.statements.last_id) = (former.option, former.statements.last_id);
    }

    /// Takes note that the server has refused `COM_CHANGE_USER`, and returns whether the session
    /// goes on. Only MariaDB continues with the former account and database, as after
    /// `COM_RESET_CONNECTION`. The test is `session_survives_a_refused_change_of_user` in
    /// `tests/cases/proxy_sessions/handle/features.rs`.
    pub fn survives_refused_user(&mut self) -> bool {
        self.on_reset();
        self.dialect == Dialect::MariaDb
    }

    /// Whether the server has answered all that it was sent. The head of the next command may have
    /// arrived in part.
    pub fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    /// Whether [`Self::on_client`] would consume input.
    pub fn wants_client(&self) -> bool {
        matches!(self.phase, Phase::Idle | Phase::Sending(_))
    }

    /// Consumes `input` up to the end of a command, and appends what the server must get to
    /// `to_server`. `kill_id` translates the connection id in a `KILL` to the server's.
    ///
    /// # Errors
    /// If the bytes are no command.
    pub fn on_client(
        &mut self,
        input: &mut &[u8],
        to_server: &mut Vec<u8>,
        kill_id: &dyn Fn(u64) -> u64,
    ) -> Result<Step, Violation> {
        if self.is_idle()
            && let Some((head, packet_bytes)) = self.head.read(input)?
        {
            self.snapshot = None;
            if head[0] == code::CHANGE_USER && head.len() == packet_bytes {
                return Ok(Step::ChangeUser(head));
            }

            let is_quit = head[0] == code::QUIT;
            self.examine(head, packet_bytes, to_server, kill_id)?;

            if self.needs_prelude() {
                self.phase = Phase::Prelude;
                return Ok(Step::Prelude);
            }

            self.dispatch(to_server)?;
            if is_quit {
                return Ok(Step::Quit);
            }
        }

        if let Phase::Sending(tail) = &mut self.phase
            && let Some(n_added) =
                tail.forward(input, to_server, |payload| self.command.on_tail(payload))
        {
            self.command.on_sent(n_added);
            self.phase = Phase::Receiving;
            self.advance()?;
        }

        Ok(Step::Forward)
    }

    /// Reads bytes from the server, and returns what goes to the client. Usually it patches them in
    /// place.
    ///
    /// # Errors
    /// If they are no response to the command.
    pub fn on_server<'a>(&mut self, bytes: &'a mut [u8]) -> Result<Cow<'a, [u8]>, Violation> {
        let expects_metadata =
            self.extended.contains(ExtendedFlags::MARIADB_CLIENT_EXTENDED_METADATA);
        let to_client = if expects_metadata && self.dialect != Dialect::MariaDb {
            Cow::Owned(self.command.response.feed_and_extend(bytes)?)
        } else {
            self.command.response.feed(bytes)?;
            Cow::Borrowed(&*bytes)
        };

        self.advance()?;
        Ok(to_client)
    }

    fn advance(&mut self) -> Result<(), Violation> {
        if matches!(self.phase, Phase::Receiving) {
            if mem::take(&mut self.command.response.wants_file) {
                self.phase = Phase::Sending(Tail::file());
            } else if self.command.response.is_done() {
                self.phase = Phase::Idle;
                return self.conclude();
            }
        }
        Ok(())
    }

    /// What is known to pin the session without asking the server. Only [`Self::capture`] proves
    /// that nothing does.
    pub fn pin(&self, idle_transactions: IdleTransactions) -> Option<Pin> {
        let of_statement = |statement: &Statement| {
            statement
                .has_cursor
                .then_some(Pin::Cursor)
                .or(statement.has_long_data.then_some(Pin::LongData))
        };
        (self.footprint.untracked().map(Pin::Untracked))
            .or_else(|| (!self.is_idle()).then_some(Pin::Command))
            .or_else(|| self.transaction.pin(idle_transactions))
            .or_else(|| self.statements.by_id.values().find_map(of_statement))
    }

    /// Continues on the connection of `standby`, which has restored the latest capture, and returns
    /// the state of the former connection. No command may have been forwarded since that capture.
    pub fn switch(&mut self, standby: Standby) -> Standby {
        for (id, statement) in &mut self.statements.by_id {
            statement.server_id = standby.statements.get(id).map_or(0, |(_, server_id)| *server_id);
            (statement.substitute_id, statement.server_has_types) = (None, false);
        }

        // The other server may lack the program that has set a variable.
        if let Some(Snapshot(state)) = self.snapshot.take() {
            state
                .user_variables
                .keys()
                .for_each(|name| self.footprint.add(Usage::UserVariable(name.clone())));
            for name in
                state.settings.variables.keys().filter(|name| state.footprint.has_variable(name))
            {
                self.footprint.add(Usage::Variable(name.clone()));
            }
        }

        self.connection_id = None;
        self.transaction.on_switch(standby.status);
        // The previous values of MariaDB's sequences stay on the former server.
        self.diagnostics.has_lost_sequences |= self.dialect == Dialect::MariaDb;
        Standby::former(mem::replace(&mut self.dialect, standby.dialect), self.database.clone())
    }

    /// The default database, in the client's charset.
    pub fn database(&self) -> Option<&[u8]> {
        self.database.as_deref()
    }

    /// Database and name of up to 2,048 tables that the session's statements have named. Some may
    /// be no tables.
    pub fn tables(&self) -> impl Iterator<Item = (String, String)> {
        self.footprint.0.iter().filter_map(|usage| {
            let Usage::Table(database, name) = usage else { return None };
            Some((sql::printable(database), sql::printable(name)))
        })
    }

    /// Whether the last command has called `CONNECTION_ID()`.
    pub fn has_read_connection_id(&self) -> bool {
        self.command.effects.reads_connection_id
    }

    /// The XA transactions that the last command has prepared or ended, if it has succeeded.
    pub fn xa_steps(&self) -> &[XaStep] {
        &self.command.effects.xa_steps
    }

    /// The last command, if it was a statement or a reset and has succeeded.
    pub fn last_statement(&self) -> Option<Executed<'_>> {
        let Command { code, effects, response, .. } = &self.command;
        let is_prepared = *code == code::EXECUTE;
        let is_reset = *code == code::RESET_CONNECTION;
        let has_succeeded = self.is_idle() && response.outcome.error.is_none();

        (has_succeeded && (is_prepared || is_reset || *code == code::QUERY)).then_some(Executed {
            session: self,
            is_prepared,
            is_set: effects.is_set,
            is_reset,
        })
    }
}

/// A statement that the server has executed.
pub struct Executed<'a> {
    session: &'a SessionTracker,
    pub is_prepared: bool,
    /// It contains a `SET` statement.
    pub is_set: bool,
    /// It is `COM_RESET_CONNECTION`, and has no text.
    pub is_reset: bool,
}

impl Executed<'_> {
    /// The text, with parameters as literals. `None` above 64 KiB, for a bulk execution, or with
    /// long data.
    pub fn sql(&self) -> Option<Vec<u8>> {
        self.session.command.sql(&self.session.statements)
    }
}
