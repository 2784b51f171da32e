//! Query events: they begin and end transactions, are skipped, stop the run, or contain DDL.

use dm_binlog::{
    Header,
    event::{Query, StatusVars},
};
use dm_ddl::{CharsetDefaults, ParseContext, Piece, SqlMode, Statement, StatementKind, Timestamps, Treatment};
use dm_model::{Flavor, TableName};
use dm_rules::event_filter::FilterDecision;

use super::{Blocked, Command, Config, Error, Reader, RunError, Spelling, events::Flow};
use crate::{
    batch::DdlSession,
    binlog_operator::Instead,
    literal::charset,
    query_text::{ambiguity::is_ambiguous, decode, without_values},
    statement_format::Verdict,
    stream::source_time,
};

/// The contents of a query event, independent of its bytes.
#[derive(Debug, Clone)]
pub(in crate::engine) struct Text {
    pub(in crate::engine) sql: String,
    /// The charset in which the text is not valid, so that its meaning is not certain.
    pub(in crate::engine) unreadable: Option<&'static str>,
    pub(in crate::engine) schema: String,
    pub(in crate::engine) context: ParseContext,
    pub(in crate::engine) session: DdlSession,
    pub(in crate::engine) charsets: CharsetDefaults,
    /// Schemas that the statement changes, if the source lists them.
    updated_schemas: Vec<String>,
    /// The session had MariaDB's `sql_if_exists`.
    implies_if_exists: bool,
    /// The source may have read other clauses in it.
    is_ambiguous: bool,
}

/// A DDL event, or another statement for which an operator has set a rule.
#[derive(Debug)]
pub(in crate::engine) struct DdlEvent<'a> {
    pub(in crate::engine) text: &'a Text,
    pub(in crate::engine) parsed: Result<Statement, dm_ddl::Error>,
    /// `binlog inject`: these run first.
    pub(in crate::engine) before: &'a [String],
    /// `binlog skip` and `binlog replace`.
    pub(in crate::engine) instead: Option<&'a Instead>,
    /// The DDL on real tables that takes the place of a statement of an online schema change tool.
    pub(in crate::engine) rewritten: Option<&'a [Piece]>,
}

impl DdlEvent<'_> {
    /// The pieces of the event's statement.
    pub(in crate::engine) fn pieces(&self, statement: &Statement) -> Result<Vec<Piece>, dm_ddl::Error> {
        self.rewritten.map_or_else(|| dm_ddl::split(statement, &self.text.schema), |pieces| Ok(pieces.to_vec()))
    }

    /// The text for messages: the statement, and what takes its place.
    pub(in crate::engine) fn shown(&self) -> String {
        let texts: Vec<&str> = self.rewritten.into_iter().flatten().map(Piece::text).collect();
        if self.parsed.as_ref().is_ok_and(Statement::fills_by_query) {
            without_values(&self.text.sql, &self.text.context)
        } else if texts.is_empty() {
            self.text.sql.clone()
        } else {
            format!("{} (replicated as: {})", self.text.sql, texts.join("; "))
        }
    }
}

impl Reader {
    pub(super) fn query(&mut self, query: &Query<'_>, header: &Header) -> Result<Flow, RunError> {
        let src_ts = source_time(header);
        if query.is_begin() {
            if self.stream.transaction().is_none() || self.stream.is_open() {
                self.begin_transaction(None)?;
            }
            self.stream.open();
            return Ok(Flow::Done);
        }
        if query.is_commit() {
            return self.end_if_begun(header);
        }
        if self.stream.transaction().is_some_and(|transaction| transaction.deferred) {
            return self.skipped_statement(header);
        }
        let text = Text::of(query, header, &self.config);
        let at = self.operators.at(self.stream.event_start(), self.stream.transaction_start());
        let (before, instead) = (at.before.to_vec(), at.instead.cloned());
        let parsed = text.statement(&self.config);
        if let Ok(statement) = &parsed
            && (statement.kind == StatementKind::Dml || statement.fills_by_query())
            && instead.is_none()
            && let Flow::Wait(blocked) = self.check_dml(statement, &text)?
        {
            return Ok(Flow::Wait(blocked));
        }
        self.tracer.follow(parsed.as_ref().ok(), &text.schema, &self.config);
        let is_ddl = parsed.as_ref().map_or(true, |statement| statement.treatment() == Treatment::Ddl);
        if is_ddl || instead.is_some() || !before.is_empty() {
            self.are_savepoints_counted &= !parsed.as_ref().is_ok_and(|it| it.kind == StatementKind::Savepoint);
            let event = DdlEvent { text: &text, parsed, before: &before, instead: instead.as_ref(), rewritten: None };
            return self.ddl_event(event, src_ts);
        }
        match parsed {
            Ok(statement) => self.other_statement(&statement, &text, header),
            Err(cause) => Err(self.ddl_error(&Error::ParseDdl(cause), &text.sql)),
        }
    }

    fn other_statement(&mut self, statement: &Statement, text: &Text, header: &Header) -> Result<Flow, RunError> {
        match statement.kind {
            StatementKind::Begin => self.stream.open(),
            StatementKind::XaStart => {
                self.stream.open();
                self.stream.mark_xa();
            }
            StatementKind::XaEnd => {}
            StatementKind::Rollback => {
                self.roll_back(self.savepoints.point_of(self.savepoints.whole()))?;
                return self.end_if_begun(header);
            }
            StatementKind::XaPrepare => {
                let xid = self.xid(&text.sql)?;
                self.prepare(xid, source_time(header))?;
            }
            StatementKind::Commit => return self.end_if_begun(header),
            StatementKind::Savepoint => {
                self.savepoint(&text.sql)?;
                return self.skipped_statement(header);
            }
            StatementKind::XaCommit => return self.commit_prepared(&text.sql, header),
            StatementKind::XaRollback => return self.roll_back_prepared(&text.sql, header),
            StatementKind::CreateView => {
                for view in &statement.tables {
                    let schema = view.schema.clone().unwrap_or_else(|| text.schema.clone());
                    self.views.created(TableName::new(schema, view.table.clone()));
                }
                return self.skipped_statement(header);
            }
            _ => return self.skipped_statement(header),
        }
        Ok(Flow::Done)
    }

    /// A statement outside a transaction counts as a transaction; inside one it does not.
    pub(super) fn skipped_statement(&mut self, header: &Header) -> Result<Flow, RunError> {
        if !self.stream.is_open() {
            self.end_transaction(source_time(header))?;
        }
        Ok(Flow::Done)
    }

    fn end_if_begun(&mut self, header: &Header) -> Result<Flow, RunError> {
        if self.stream.transaction().is_some() {
            self.end_transaction(source_time(header))?;
        }
        Ok(Flow::Done)
    }

    /// Fails unless a statement-format event can be ignored.
    fn check_dml(&mut self, statement: &Statement, text: &Text) -> Result<Flow, RunError> {
        // MySQL's list includes the databases that triggers, views and routines use.
        let schemas = &text.updated_schemas;
        let is_elsewhere = !schemas.is_empty() && !schemas.iter().any(|it| self.config.block_allow.allows_schema(it));
        let filtered = self.config.event_filter.judge("", "", None, Some(&text.sql));
        if is_elsewhere || filtered == FilterDecision::Drop {
            return Ok(Flow::Done);
        }
        let error = match (self.tracer.trace(statement, &text.schema, &self.config), filtered) {
            (Verdict::Ignore, _) => return Ok(Flow::Done),
            (Verdict::LookUp(effect), _) => {
                let blocked = Blocked::Consequences(effect.object().clone());
                let (from, server_uuid) = (self.stream.transaction_location(), self.stream.server_uuid().to_owned());
                self.ask(Command::ReadConsequences { effect, from, server_uuid });
                return Ok(Flow::Wait(blocked));
            }
            (Verdict::Stop(_), FilterDecision::Error(rule, event)) => Error::Filter { rule: rule.to_owned(), event },
            (Verdict::Stop(refusal), FilterDecision::Keep | FilterDecision::Drop) => Error::StatementFormat(refusal),
        };
        Err(self.ddl_error(&error, &without_values(&text.sql, &text.context)))
    }

    pub(in crate::engine) fn ddl_error(&self, error: &Error, sql: &str) -> RunError {
        RunError::at_ddl(error, self.stream.span(), sql)
    }
}

/// MySQL includes this setting in statements that define a TIMESTAMP, since 8.0. MariaDB has a flag, reliably since
/// 10.10; before that, it was a setting of the whole server.
fn timestamps(config: &Config, status: &StatusVars<'_>) -> Timestamps {
    const WITH_FLAG: u32 = 101_000;
    let has_flag = config.flavor == Flavor::MariaDb && config.source_version >= Some(WITH_FLAG);
    let is_explicit = match status.explicit_defaults_for_timestamp {
        None if has_flag => status.flags2.map(|flags| flags & StatusVars::FLAG_EXPLICIT_TIMESTAMP != 0),
        said => said,
    };
    match is_explicit {
        Some(true) => Timestamps::Plain,
        Some(false) => Timestamps::Automatic,
        None => config.timestamps,
    }
}

/// The defaults of the event's session, where it had others than the server.
fn charsets(config: &Config, status: &StatusVars<'_>) -> CharsetDefaults {
    let name = |number: u16| config.charsets.collations.get(&number).cloned();
    let of_session = status.default_collation_for_utf8mb4.or_else(|| {
        let pairs = status.character_set_collations.as_ref()?;
        let is_utf8mb4 = |(of, _): &&(u16, u16)| charset::of_collation_number(*of) == Some("utf8mb4");
        pairs.iter().find(is_utf8mb4).map(|(_, collation)| *collation)
    });
    CharsetDefaults {
        server: status.charset.and_then(|triple| name(triple.server)),
        utf8mb4: of_session.and_then(name).or_else(|| config.charsets.utf8mb4.clone()),
    }
}

impl Text {
    pub(in crate::engine) fn of(query: &Query<'_>, header: &Header, config: &Config) -> Self {
        let status = &query.status;
        let sql_mode = SqlMode(status.sql_mode.unwrap_or_default());
        let context =
            ParseContext { sql_mode, flavor: config.flavor, version: config.source_version, tidb_comments: true };
        let session = DdlSession {
            sql_mode: status.sql_mode,
            time_zone: status.time_zone.map(|zone| String::from_utf8_lossy(zone).into_owned()),
            timestamp_secs: header.timestamp,
            timestamp_micros: status.microseconds.unwrap_or_default(),
            charset: status.charset.map(|triple| [triple.client, triple.connection, triple.server]),
            timestamps: timestamps(config, status),
            auto_increment: status.auto_increment,
            lc_time_names: status.lc_time_names,
        };
        let (sql, unreadable) = decode(&query.sql, status.charset.map(|triple| triple.client), &context);
        let updated = status.updated_schemas.iter().flatten();
        let updated_schemas = updated.map(|schema| String::from_utf8_lossy(schema).into_owned()).collect();
        let schema = Spelling::new(config).of(query.schema);
        let implies_if_exists =
            config.flavor == Flavor::MariaDb && status.flags2.is_some_and(|it| it & StatusVars::FLAG_IF_EXISTS != 0);
        Self {
            sql,
            unreadable,
            schema,
            context,
            session,
            charsets: charsets(config, status),
            updated_schemas,
            implies_if_exists,
            is_ambiguous: is_ambiguous(&query.sql, status.charset.map(|triple| triple.client), &context),
        }
    }

    /// Parses the event's own statement. Table names in it are spelled as in rows events.
    pub(in crate::engine) fn statement(&self, config: &Config) -> Result<Statement, dm_ddl::Error> {
        let mut statement = dm_ddl::parse_from_source(&self.sql, &self.context)?;
        Spelling::new(config).correct(&mut statement);
        if self.is_ambiguous && statement.treatment() == Treatment::Ddl {
            let mut schemas = statement.tables.iter().map(|it| it.qualified(&self.schema).schema);
            if schemas.any(|it| config.block_allow.allows_schema(&it)) {
                return Err(dm_ddl::Error::Ambiguous);
            }
        }
        if self.implies_if_exists {
            statement.imply_if_exists();
        }
        Ok(statement)
    }

    /// Parses an operator's statement in the event's session. Unlike the source, an operator may use `/*T! … */`.
    pub(in crate::engine) fn parse_given(&self, sql: &str, config: &Config) -> Result<Statement, dm_ddl::Error> {
        let mut statement = dm_ddl::parse(sql, &self.context)?;
        Spelling::new(config).correct(&mut statement);
        Ok(statement)
    }

    /// The statements that replace the event, or the event's own.
    pub(in crate::engine) fn statements<'a>(&'a self, instead: Option<&'a Instead>) -> &'a [String] {
        match instead {
            None => std::slice::from_ref(&self.sql),
            Some(Instead::Nothing) => &[],
            Some(Instead::Statements(statements)) => statements,
        }
    }
}
