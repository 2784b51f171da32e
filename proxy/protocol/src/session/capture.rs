//! The proxy's own queries on the connection that the client uses. The client must not notice them.
//!
//! A capture lets a cutover restore the session's state on the other server (ADR 83). A prelude
//! runs before a client's command: it begins a moved transaction again, saves settings that the
//! command would change, or prepares a statement with saved values of `ROW_COUNT()` and the like. A
//! resource check asks the server whether the session still has a temporary table or a lock.

use std::collections::BTreeMap;
use std::sync::Arc;

use dm_model::quoting;

use super::{IdleTransactions, Phase, SessionTracker};
use crate::link::Client;
use crate::packet::code;
use crate::request::HEAD_BYTES;
use crate::settings::Settings;
use crate::snapshot::{self, State, setting, word};
use crate::sql::{Footprint, Usage};
use crate::{Dialect, Error, Link, Pin, Programs, Snapshot, Untracked, Violation};

/// Names of temporary tables and locks that may accumulate. Each costs a query in a capture.
const MAX_UNCHECKED: usize = 64;
/// Charsets in which the second byte of a character may be ASCII.
const AMBIGUOUS_CHARSETS: [&str; 5] = ["'big5'", "'cp932'", "'gb18030'", "'gbk'", "'sjis'"];

impl SessionTracker {
    /// Reads the whole state of the session from its server. Without a command since the last
    /// capture, it sends nothing.
    ///
    /// # Errors
    /// [`Error::Pinned`] if the session cannot move now; it continues unharmed.
    pub async fn capture(
        &mut self,
        link: &mut impl Link,
        programs: &Programs,
        idle_transactions: IdleTransactions,
    ) -> Result<Snapshot, Error> {
        self.pin(idle_transactions).map_or(Ok(()), Err)?;
        let footprint = programs.state(&self.footprint);
        footprint.untracked().map(Pin::Untracked).map_or(Ok(()), Err)?;

        let snapshot =
            match self.snapshot.take().filter(|snapshot| snapshot.0.footprint == footprint) {
                Some(snapshot) => snapshot,
                None => Snapshot(Arc::new(
                    self.read_state(
                        &mut Client::new(link, self.capabilities),
                        footprint,
                        idle_transactions,
                    )
                    .await?,
                )),
            };

        self.snapshot = Some(snapshot.clone());
        // Under SERIALIZABLE even a plain SELECT locks rows, and a stored program may have written.
        // In both cases, a transaction that seems to have only read cannot move.
        let reads_lock = snapshot.0.settings.variables["transaction_isolation"] == "'SERIALIZABLE'";
        if self.transaction.is_open() && (reads_lock || programs.may_write(&self.footprint)) {
            return Err(Pin::Transaction.into());
        }

        Ok(snapshot)
    }

    async fn read_state(
        &mut self,
        client: &mut Client<'_, impl Link>,
        footprint: Footprint,
        idle_transactions: IdleTransactions,
    ) -> Result<State, Error> {
        let (mut settings, last_insert_id) = self.read_settings(client).await?;
        self.pin(idle_transactions).map_or(Ok(()), Err)?;
        if footprint.has(&Usage::DependsOnCharset) && self.diagnostics.has_ambiguous_charset {
            return Err(Pin::Untracked(Untracked::Charset).into());
        }

        self.check_resources(client, &footprint).await?.map_or(Ok(()), Err)?;
        settings
            .variables
            .extend(snapshot::variables(client, &footprint, &mut self.footprint).await?);

        let user_variables = snapshot::user_variables(client, &footprint).await?;
        let mut role = None;
        if footprint.has(&Usage::Role) && self.dialect != Dialect::MySql5 {
            let [current] = client.values(["CURRENT_ROLE()"]).await?;

            // MySQL returns a quoted list, MariaDB one name.
            let quote = |name: Vec<u8>| {
                if self.dialect == Dialect::MariaDb {
                    quoting::client_identifier(&name)
                } else {
                    name
                }
            };
            role = Some(current.bytes.map_or(b"NONE".to_vec(), quote));
        }

        let mut statements = BTreeMap::new();
        for (id, statement) in &self.statements.by_id {
            if statement.definition.text.is_empty() {
                return Err(Pin::Untracked(Untracked::Size).into());
            }
            statements.insert(*id, (statement.definition.clone(), statement.context.clone()));
        }

        let capabilities = self.capabilities;
        let option = self.option.clone();

        Ok(State {
            capabilities,
            footprint,
            settings,
            user_variables,
            role,
            option,
            last_insert_id,
            statements,
        })
    }

    /// Saves the diagnostics, so it precedes every other query. Also returns `LAST_INSERT_ID()`.
    async fn read_settings(
        &mut self,
        client: &mut Client<'_, impl Link>,
    ) -> Result<(Settings, u64), Error> {
        let conditions = if self.diagnostics.begin_saving() {
            client.rows(b"SHOW WARNINGS").await?
        } else {
            Vec::new()
        };

        let [isolation, read_only] = ["transaction_isolation", "transaction_read_only"]
            .map(|name| format!("@@session.{}", self.dialect.variable(name)));

        // A login changes it without a statement, by `CLIENT_IGNORE_SPACE` or `init_connect`.
        let sql_mode = if self.footprint.has_variable("sql_mode") {
            "@@sql_mode"
        } else {
            "NULLIF(@@sql_mode,@@global.sql_mode)"
        };

        let [
            found_rows,
            last_insert_id,
            database,
            charset,
            results,
            collation,
            autocommit,
            sql_mode,
            isolation,
            read_only,
            connection_id,
        ] = client
            .values([
                "FOUND_ROWS()",
                "LAST_INSERT_ID()",
                "DATABASE()",
                "@@character_set_client",
                "@@character_set_results",
                "@@collation_connection",
                "(@@autocommit+0)",
                sql_mode,
                &isolation,
                &format!("({read_only}+0)"),
                "CONNECTION_ID()",
            ])
            .await?;

        self.connection_id = connection_id.to_text().parse().ok();
        self.transaction.on_status(client.status);
        let results_charset = Some(word(&results)).filter(|name| !name.is_empty());
        self.diagnostics.save(
            &found_rows,
            &conditions,
            results_charset.as_deref().unwrap_or("utf8"),
        );
        self.diagnostics.has_ambiguous_charset =
            AMBIGUOUS_CHARSETS.contains(&setting(&charset).as_str());
        (self.database, self.is_database_uncertain) = (database.bytes, false);

        if self.database.as_ref().is_some_and(|name| !name.is_ascii()) {
            let [converted] =
                client.values([&format!("CONVERT(DATABASE() USING {})", word(&charset))]).await?;
            self.database = converted.bytes;
        }

        let mut variables = BTreeMap::new();
        let mut keep = |name: &str, literal| variables.insert(name.to_owned(), literal);
        keep("character_set_client", setting(&charset));
        keep(
            "character_set_results",
            results_charset.map_or("NULL".to_owned(), |name| format!("'{name}'")),
        );
        keep("collation_connection", setting(&collation));
        keep("autocommit", setting(&autocommit));
        keep("transaction_isolation", setting(&isolation));

        if sql_mode.bytes.is_some() {
            keep("sql_mode", setting(&sql_mode));
        }
        if read_only.to_text() == "1" {
            keep("transaction_read_only", setting(&read_only));
        }

        let last_insert_id = last_insert_id
            .to_text()
            .parse::<i128>()
            .map_err(|_| Violation("LAST_INSERT_ID() is no integer"))?;

        Ok((Settings { database: self.database.clone(), variables }, last_insert_id as u64))
    }

    /// Forgets the temporary tables and locks that the session no longer has, and returns one that
    /// it has.
    async fn check_resources(
        &mut self,
        client: &mut Client<'_, impl Link>,
        footprint: &Footprint,
    ) -> Result<Option<Pin>, Error> {
        let mut found = None;
        self.n_unchecked = 0;

        for resource in footprint.resources() {
            match snapshot::check_resource(client, resource, self.transaction.escapes()).await? {
                None => drop(self.footprint.0.remove(resource)),
                pin => found = found.or(pin),
            }
        }

        Ok(found)
    }

    pub(super) fn needs_prelude(&self) -> bool {
        let is_substituted =
            self.command.code == code::EXECUTE && self.diagnostics.concern(&self.command.effects);
        !matches!(self.command.code, code::QUIT | code::RESET_CONNECTION)
            && (self.transaction.restart.is_some() || self.needs_settings() || is_substituted)
    }

    /// Whether the settings must be read before the command: the default database is unknown, a
    /// check is due, or the command changes the settings under which a statement was prepared.
    fn needs_settings(&self) -> bool {
        self.is_database_uncertain
            || self.needs_resource_check()
            || (self.command.effects.changes_context && self.statements.use_current_context())
    }

    fn needs_resource_check(&self) -> bool {
        // Names are kept in the client's charset. After a change of that charset, no query could
        // find a temporary table or lock whose name is not ASCII.
        let loses_names =
            self.command.effects.changes_charset && self.footprint.has_non_ascii_resource();
        (self.n_unchecked > MAX_UNCHECKED || loses_names)
            && self.transaction.pin(IdleTransactions::Wait).is_none()
    }

    /// Runs the queries that must precede the client's command, and appends the command to
    /// `to_server`.
    ///
    /// # Errors
    /// After any error, the session must be closed.
    pub async fn prelude(
        &mut self,
        link: &mut impl Link,
        to_server: &mut Vec<u8>,
    ) -> Result<(), Error> {
        if !matches!(self.phase, Phase::Prelude) {
            return Ok(());
        }

        let client = &mut Client::new(link, self.capabilities);
        if let Some(restart) = self.transaction.restart.take() {
            client.run(code::QUERY, restart.as_bytes()).await?.accepted(|| restart.to_owned())?;
            self.transaction.on_status(client.status);
        }

        if self.needs_settings() {
            match self.refresh(client).await {
                // The client's command does not depend on it. A context that is lost pins the
                // session.
                Ok(()) | Err(Error::Pinned(_)) => {}
                Err(error) => return Err(error),
            }
        }

        if self.command.code == code::EXECUTE
            && self.diagnostics.concern(&self.command.effects)
            && let Some(statement) = self.statements.by_id.get_mut(&self.command.statement_id)
        {
            let definition = &statement.definition;
            let text = &definition.text[..definition.text.len().min(HEAD_BYTES)];
            let substitute =
                self.diagnostics.substitute(text, &definition.effects, definition.escapes);
            if substitute != text {
                // Under another default database, the copy would use other tables than the
                // original.
                let is_elsewhere = definition.effects.uses_tables
                    && statement
                        .context
                        .as_ref()
                        .is_some_and(|context| context.database != self.database);

                // A copy needs the whole text, and would lack long data that was sent to the
                // original. Without a copy, id 0 gives the client an error instead of a wrong
                // value.
                let is_possible =
                    text == definition.text && !statement.has_long_data && !is_elsewhere;
                let id = if is_possible {
                    client.run(code::PREPARE, &substitute).await?.outcome.statement_id
                } else {
                    0
                };
                (statement.substitute_id, statement.server_has_types) = (Some(id), false);
            }
        }

        Ok(self.dispatch(to_server)?)
    }

    /// Reads the settings, records them for the statements that were prepared under them, and
    /// checks the resources if that is due.
    async fn refresh(&mut self, client: &mut Client<'_, impl Link>) -> Result<(), Error> {
        let assumed_database = self.database.clone();
        let context = Arc::new(self.read_settings(client).await?.0);
        for statement in self.statements.by_id.values_mut() {
            statement.context.get_or_insert_with(|| context.clone());
        }

        if self.needs_resource_check() {
            self.check_resources(client, &self.footprint.clone()).await?;
        }

        // The command was examined with the assumed database.
        if self.database != assumed_database
            && let Some(database) = &self.database
        {
            for resource in self.command.effects.footprint.resources() {
                if let Usage::TemporaryTable(_, name) = resource {
                    self.footprint.add(Usage::TemporaryTable(database.clone(), name.clone()));
                }
            }
        }

        Ok(())
    }
}
