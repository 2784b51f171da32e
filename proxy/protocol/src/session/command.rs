//! The life of a command: it is examined, dispatched with the server's ids, and concluded by its
//! response.
//!
//! The client knows prepared statements and connections by ids that the proxy has given it, so that
//! they stay valid when the session moves to the other server. *Diagnostics* are `ROW_COUNT()`,
//! `FOUND_ROWS()` and the warnings, which the queries of a prelude overwrite.

use std::mem;
use std::sync::Arc;

use super::{Phase, SessionTracker, Transaction};
use crate::diagnostics::Diagnostics;
use crate::link::MAX_EXCHANGE_BYTES;
use crate::packet::{self, Fields, code};
use crate::prepared::{self, Definition, Statements};
use crate::request::{HEAD_BYTES, Tail};
use crate::response::{Response, status};
use crate::sql::{self, Effects, Kind, Scanner, Usage};
use crate::{Untracked, Violation};

/// The longest command that an idle session keeps for [`super::Executed`].
const MAX_SAMPLE_BYTES: usize = 64 << 10;

#[derive(Default)]
pub(super) struct Command {
    /// A bulk execution counts as `COM_STMT_EXECUTE`; `head` keeps its own code.
    pub(super) code: u8,
    /// The payload or its beginning, without the attributes of a query.
    head: Vec<u8>,
    /// Those attributes, unless they are [`packet::NO_ATTRIBUTES`].
    attributes: Vec<u8>,
    /// The length of the first packet, as the client sent it.
    packet_bytes: usize,
    /// The client's id of the prepared statement that the command creates, uses or removes;
    /// otherwise 0.
    pub(super) statement_id: u32,
    has_long_data: bool,
    pub(super) effects: Arc<Effects>,
    /// Reads the tail of a long text.
    scanner: Option<Box<Scanner>>,
    /// The statement that the command prepares.
    definition: Option<Definition>,
    pub(super) response: Response,
}

impl Command {
    /// Whether `head` has the whole command, so that no tail follows.
    fn is_complete(&self) -> bool {
        self.packet_bytes <= HEAD_BYTES
    }

    fn detach_attributes(&mut self) -> Result<(), Violation> {
        let n_bytes = prepared::attribute_bytes(&self.head[1..])
            .ok_or(Violation("the client sent query attributes that are malformed or too long"))?;
        let attributes = self.head.drain(1..=n_bytes);
        if attributes.as_slice() != packet::NO_ATTRIBUTES {
            self.attributes = attributes.collect();
        }

        Ok(())
    }

    /// Scans the next part of a long text. The text of a statement that is being prepared is also
    /// kept for the other server, or left empty if it is too long for that.
    pub(super) fn on_tail(&mut self, payload: &[u8]) {
        let Some(scanner) = &mut self.scanner else { return };
        scanner.feed(payload);

        if let Some(Definition { text, .. }) = &mut self.definition {
            if text.is_empty() || text.len() + payload.len() > MAX_EXCHANGE_BYTES {
                *text = Vec::new();
            } else {
                text.extend_from_slice(payload);
            }
        }
    }

    pub(super) fn on_sent(&mut self, n_added_packets: u8) {
        self.response.n_added_packets = n_added_packets;
        if let Some(scanner) = self.scanner.take() {
            *self.effects_of_text() = Arc::new(scanner.finish(&[]));
        }
    }

    /// Where the effects of the SQL text are stored. Those of a statement that is only being
    /// prepared belong to its definition, because they occur when it is executed.
    fn effects_of_text(&mut self) -> &mut Arc<Effects> {
        self.definition.as_mut().map_or(&mut self.effects, |definition| &mut definition.effects)
    }

    /// The text of a query, or of an execution with its parameters as literals. `None` for other
    /// commands, and if the proxy has not kept all of it.
    pub(super) fn sql(&self, statements: &Statements) -> Option<Vec<u8>> {
        if !self.is_complete() || self.has_long_data {
            return None;
        }

        match self.head.split_first()? {
            (&code::QUERY, text) => Some(text.to_vec()),
            (&code::EXECUTE, _) => statements.by_id.get(&self.statement_id)?.render(&self.head),
            _ => None,
        }
    }
}

impl SessionTracker {
    /// Makes `head` the current command, and determines its effects. `kill_id` translates the
    /// connection id in a `KILL` to the server's.
    pub(super) fn examine(
        &mut self,
        head: Vec<u8>,
        packet_bytes: usize,
        to_server: &mut Vec<u8>,
        kill_id: &dyn Fn(u64) -> u64,
    ) -> Result<(), Violation> {
        let id = Fields(&head[1..])
            .integer(4)
            .ok_or(Violation("the client sent a command without its id"));
        let mut command = Command { code: head[0], head, packet_bytes, ..Command::default() };
        match command.code {
            code::BULK_EXECUTE => command.code = code::EXECUTE,
            code::QUERY if packet::has_attributes(self.capabilities) => {
                command.detach_attributes()?
            }
            _ => {}
        }

        match command.code {
            code::QUERY | code::PREPARE => self.examine_text(&mut command),
            code::EXECUTE | code::LONG_DATA | code::CLOSE | code::RESET_STATEMENT | code::FETCH => {
                // The id `u32::MAX` stands for the statement that was prepared last.
                command.statement_id = Some(id? as u32)
                    .filter(|id| *id != u32::MAX)
                    .unwrap_or(self.statements.last_id);
                self.examine_prepared(&mut command, to_server);
            }
            code::INIT_DB => {
                let database =
                    Some(packet::take(&mut &command.head[1..], sql::MAX_NAME_BYTES).to_vec());
                command.effects =
                    Arc::new(Effects { database, changes_context: true, ..Effects::default() });
            }
            code::PROCESS_KILL => command.head[1..]
                .iter_mut()
                .zip(u32::try_from(kill_id(id?)).unwrap_or(0).to_le_bytes())
                .for_each(|(byte, new)| *byte = new),
            code::QUIT
            | code::FIELD_LIST
            | code::REFRESH
            | code::STATISTICS
            | code::PROCESS_INFO
            | code::DEBUG
            | code::PING
            | code::SET_OPTION
            | code::RESET_CONNECTION => {}
            // Any other command is replaced by one that the server refuses. An example is
            // replication, whose response never ends.
            _ => (command.code, command.head[0]) = (code::UNKNOWN, code::UNKNOWN),
        }

        // A prepared KILL runs as text so that its connection id can be translated, and a prepared
        // BEGIN because MySQL cannot prepare it (`a_prepared_begin_leaves_mariadb` in
        // `tests/cases/proxy_sessions/state/moves.rs`). The response is the same.
        let statement = self.statements.by_id.get(&command.statement_id);

        // In GBK, the tokens of this statement may be others, and a parameter could end up inside a
        // string.
        let is_ambiguous =
            statement.is_some() && command.effects.footprint.has(&Usage::DependsOnCharset);
        if !is_ambiguous
            && (command.effects.kills
                || statement.is_some_and(|statement| statement.definition.is_begin()))
            && let Some(text) = command.sql(&self.statements)
        {
            if let Some(statement) =
                self.statements.by_id.get_mut(&mem::take(&mut command.statement_id))
            {
                statement.bind(&mut command.head);
            }

            command.head = [
                &[code::QUERY],
                &sql::redirect_kill(&text, self.transaction.escapes(), kill_id)[..],
            ]
            .concat();
            command.code = code::QUERY;
        }

        self.command = command;

        Ok(())
    }

    pub(super) fn scanner(&self) -> Scanner {
        Scanner::new(self.database().unwrap_or_default(), self.transaction.escapes())
    }

    /// Scans the SQL of `COM_QUERY` or `COM_STMT_PREPARE`. Dynamic SQL pins the session, except for
    /// the three forms that are tracked here: `PREPARE name FROM 'text'`, `EXECUTE name` and
    /// `DEALLOCATE PREPARE name`.
    fn examine_text(&mut self, command: &mut Command) {
        let text = &command.head[1..];
        let escapes = self.transaction.escapes();
        let mut scanner = self.scanner();
        let has_attributes = packet::has_attributes(self.capabilities);
        let definition =
            || Definition { text: text.to_vec(), escapes, has_attributes, ..Definition::default() };

        if command.code == code::PREPARE {
            (command.statement_id, command.definition) =
                (self.statements.next_id(), Some(definition()));
        }

        if !command.is_complete() {
            *command.effects_of_text() = Arc::new(scanner.feed(text).clone());
            command.scanner = Some(Box::new(scanner));
            return;
        }

        let mut effects = scanner.finish(text);
        let dynamic = Usage::Untracked(Untracked::DynamicSql);
        if command.code == code::QUERY
            && effects.n_statements == 1
            && effects.footprint.has(&dynamic)
        {
            match &sql::tokens(text, escapes)[..] {
                [verb, name, _, body] if verb.is("prepare") && body.kind == Kind::String => {
                    // The server drops the former statement of that name even if the new one is
                    // invalid (MySQL manual, "PREPARE Statement").
                    self.statements.remove(self.statements.id_of(&name.text));
                    command.statement_id = self.statements.next_id();
                    command.definition =
                        Some(Definition { name: Some(name.text.clone()), ..definition() });
                    effects = self.scanner().finish(&body.text);
                }
                [verb, name, ..] if verb.is("execute") && !name.is("immediate") => {
                    let mut arguments = mem::take(&mut effects.footprint);
                    arguments.0.remove(&dynamic);

                    if let Some(statement) =
                        self.statements.by_id.get(&self.statements.id_of(&name.text))
                    {
                        effects = Effects::clone(&statement.definition.effects);
                    }

                    effects.footprint.merge(&arguments);
                }
                [verb, _, name] if verb.is("deallocate") || verb.is("drop") => {
                    self.statements.remove(self.statements.id_of(&name.text));
                    effects = Effects::default();
                }
                _ => {}
            }
        }

        *command.effects_of_text() = Arc::new(effects);
    }

    fn examine_prepared(&mut self, command: &mut Command, to_server: &mut Vec<u8>) {
        let Some(statement) = self.statements.by_id.get_mut(&command.statement_id) else { return };

        // The substitute is a copy of the statement with saved diagnostics written into it. It
        // serves one execution, and the fetches from that execution's cursor.
        if let Some(id) = statement.substitute_id.take_if(|_| command.code != code::FETCH) {
            packet::command(code::CLOSE, &id.to_le_bytes(), to_server);
        }

        if command.code == code::EXECUTE {
            (command.effects, command.has_long_data) =
                (statement.definition.effects.clone(), statement.has_long_data);

            // The name in `GET_LOCK(?, 10)` is known now.
            let computed = Usage::Untracked(Untracked::ComputedLock);
            if command.effects.footprint.has(&computed)
                && let Some(text) = command.sql(&self.statements)
            {
                let footprint = &mut Arc::make_mut(&mut command.effects).footprint;
                footprint.0.remove(&computed);
                footprint.merge(&self.scanner().finish(&text).footprint);
            }
        }
    }

    /// Appends the examined command to `to_server`, with the server's id of its statement.
    pub(super) fn dispatch(&mut self, to_server: &mut Vec<u8>) -> Result<(), Violation> {
        let command = &mut self.command;
        if matches!(
            command.code,
            code::EXECUTE | code::LONG_DATA | code::CLOSE | code::RESET_STATEMENT | code::FETCH
        ) {
            // For an unknown statement, the server reports the error about id 0.
            let mut server_id = 0;
            if let Some(statement) = self.statements.by_id.get_mut(&command.statement_id) {
                server_id = statement.substitute_id.unwrap_or(statement.server_id);
                if command.code == code::EXECUTE {
                    statement.bind(&mut command.head);
                }
            }

            command.head[1..5].copy_from_slice(&server_id.to_le_bytes());
        }

        let body = &command.head[1..];
        command.response = Response::to(command.code, body, self.capabilities);
        command.response.client_statement_id = command.statement_id;
        self.phase = Phase::Receiving;

        let own_attributes = mem::take(&mut command.attributes);
        // With `CLIENT_QUERY_ATTRIBUTES`, every query begins with the count of its attributes.
        let is_counted = command.code == code::QUERY && packet::has_attributes(self.capabilities);
        let attributes = if is_counted && own_attributes.is_empty() {
            packet::NO_ATTRIBUTES
        } else {
            &own_attributes[..]
        };

        if !command.is_complete() {
            let head = [&command.head[..1], attributes, body].concat();
            self.phase = Phase::Sending(Tail::after(&head, command.packet_bytes, to_server));
        } else if command.code != code::QUERY {
            packet::command(command.head[0], body, to_server);
        } else if self.diagnostics.concern(&command.effects) {
            let text =
                self.diagnostics.substitute(body, &command.effects, self.transaction.escapes());
            packet::query(attributes, &text, to_server);
        } else {
            packet::query(attributes, body, to_server);
        }

        self.advance()
    }

    /// Updates the session's state once the response is complete.
    pub(super) fn conclude(&mut self) -> Result<(), Violation> {
        let command = self.command.code;
        let outcome = self.command.response.outcome;
        let has_succeeded = outcome.error.is_none();
        match command {
            code::SET_OPTION if has_succeeded => {
                self.option = self.command.head.get(1..3).map(<[u8]>::to_vec)
            }
            code::RESET_CONNECTION if has_succeeded => self.on_reset(),
            _ => {}
        }

        if matches!(command, code::QUERY | code::EXECUTE) || !has_succeeded {
            self.diagnostics.on_statement(&self.command.effects, &outcome, self.dialect);
        }

        self.transaction.on_command(&self.command.effects, &outcome);
        self.record_effects();
        if self.command.head.len() > MAX_SAMPLE_BYTES {
            self.command.head = Vec::new();
        }

        self.record_statement()
    }

    pub(super) fn on_reset(&mut self) {
        (self.transaction, self.diagnostics) = (Transaction::default(), Diagnostics::default());
        self.statements.clear();
        self.footprint.0.retain(|usage| matches!(usage, Usage::Table(..) | Usage::Role));
    }

    fn record_effects(&mut self) {
        let effects = &*self.command.effects;
        let has_succeeded = self.command.response.outcome.error.is_none();

        // A refused SET assigns no system variable, and the other server would refuse it, too.
        let is_refused = !has_succeeded && effects.is_set && effects.n_statements == 1;
        for usage in &effects.footprint.0 {
            if !(self.footprint.has(usage) || (is_refused && matches!(usage, Usage::Variable(_)))) {
                self.n_unchecked +=
                    usize::from(matches!(usage, Usage::TemporaryTable(..) | Usage::Lock(_)));
                self.footprint.add(usage.clone());
            }
        }

        if effects.database.is_some() && has_succeeded {
            self.database.clone_from(&effects.database);
        }

        self.is_database_uncertain |=
            effects.database.is_some() && !has_succeeded && effects.n_statements > 1;
        // In the new charset, the proxy could no longer ask the server about these names.
        if effects.changes_charset && self.footprint.has_non_ascii_resource() {
            self.footprint.add(Usage::Untracked(Untracked::Reencoded));
        }

        // The prelude should have saved the settings under which the statements were prepared. It
        // has not if the change was in the tail of a long command, or if it has failed.
        if effects.changes_context && self.statements.use_current_context() {
            self.footprint.add(Usage::Untracked(Untracked::Size));
        }
    }

    fn record_statement(&mut self) -> Result<(), Violation> {
        let id = self.command.statement_id;
        let outcome = self.command.response.outcome;
        let has_succeeded = outcome.error.is_none();
        if let Some(definition) = self.command.definition.take()
            && has_succeeded
        {
            return self.statements.add(
                id,
                outcome.statement_id,
                Definition { n_parameters: outcome.n_parameters, ..definition },
            );
        }

        let Some(statement) = self.statements.by_id.get_mut(&id) else { return Ok(()) };
        let cursor_flags =
            outcome.status.unwrap_or(0) & (status::CURSOR_EXISTS | status::LAST_ROW_SENT);
        let has_cursor = cursor_flags == status::CURSOR_EXISTS;

        match self.command.code {
            code::EXECUTE => {
                (statement.has_cursor, statement.has_long_data) = (has_cursor, false);
                statement.server_has_types = has_succeeded && statement.substitute_id.is_none();
            }
            code::FETCH if has_succeeded => statement.has_cursor = has_cursor,
            code::RESET_STATEMENT if has_succeeded => {
                (statement.has_cursor, statement.has_long_data) = (false, false)
            }
            code::LONG_DATA => statement.has_long_data = true,
            code::CLOSE if statement.definition.name.is_none() => self.statements.remove(id),
            _ => {}
        }

        Ok(())
    }
}
