//! The parse stage: decodes a query event, splits its statement into pieces, and finds the objects
//! that it names.
//!
//! The event also carries the session settings (`sql_mode`, charsets, time zone) that determine
//! what its text means.

use dm_binlog::{
    Header,
    event::{Query, StatusVars},
};
use dm_ddl::{
    CharsetDefaults, ParseContext, Piece, SqlMode, Statement, StatementKind, Timestamps, Treatment,
    byte_string::to_utf8,
    statement::{Body, TableRole},
    tracker::Tracker,
};
use dm_model::{Flavor, TableName};
use dm_row::literal::charset;
use dm_rules::online_ddl::TableKind;

use crate::{
    apply::batch::DdlSession,
    engine::Config,
    name_case::Spelling,
    source::{
        binlog_operator::Replacement,
        query_text::{ambiguity::is_ambiguous, decode, without_values},
    },
    tables::{catalog::is_replicated, fk_group::connects},
};

/// The contents of a query event, independent of its bytes.
#[derive(Debug, Clone)]
pub(in crate::engine) struct Text {
    pub(in crate::engine) sql: String,
    /// The charset in which the text is not valid, so that its meaning is not certain.
    pub(in crate::engine) unreadable: Option<&'static str>,
    /// The session's default database, for unqualified table names.
    pub(in crate::engine) schema: String,
    pub(in crate::engine) context: ParseContext,
    pub(in crate::engine) session: DdlSession,
    pub(in crate::engine) charsets: CharsetDefaults,
    /// Schemas that the statement changes, if the source lists them.
    pub(in crate::engine) updated_schemas: Vec<String>,
    /// The session had MariaDB's `sql_if_exists`.
    implies_if_exists: bool,
    /// The source may have parsed it in another `sql_mode` or charset, and found other clauses.
    is_ambiguous: bool,
}

impl Text {
    pub(in crate::engine) fn of(query: &Query<'_>, header: &Header, config: &Config) -> Self {
        let status = &query.status;
        let sql_mode = SqlMode(status.sql_mode.unwrap_or_default());
        let context = ParseContext {
            sql_mode,
            flavor: config.flavor,
            version: config.source_version,
            tidb_comments: true,
        };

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

        let (mut sql, mut unreadable) =
            decode(&query.sql, status.charset.map(|triple| triple.client), &context);

        // The server keeps the bytes of a string unless it converts them to another charset.
        let connection = status.charset.and_then(|it| charset::of_collation_number(it.connection));
        if matches!(unreadable, Some("utf8mb3" | "utf8mb4"))
            && unreadable == connection.or(Some("utf8mb4"))
            && let Some(decoded) = to_utf8(&query.sql, &context)
        {
            sql = decoded;
            unreadable = None;
        }

        let updated = status.updated_schemas.iter().flatten();
        let updated_schemas =
            updated.map(|schema| String::from_utf8_lossy(schema).into_owned()).collect();

        let schema = Spelling::new(config).of(query.schema);
        let implies_if_exists = config.flavor == Flavor::MariaDb
            && status.flags2.is_some_and(|it| it & StatusVars::FLAG_IF_EXISTS != 0);

        Self {
            sql,
            unreadable,
            schema,
            context,
            session,
            charsets: charsets(config, status),
            updated_schemas,
            implies_if_exists,
            is_ambiguous: is_ambiguous(
                &query.sql,
                status.charset.map(|triple| triple.client),
                &context,
            ),
        }
    }

    /// Parses the event's own statement. Table names in it are spelled as in rows events.
    pub(in crate::engine) fn statement(&self, config: &Config) -> Result<Statement, dm_ddl::Error> {
        let mut statement = dm_ddl::parse_from_source(&self.sql, &self.context)?;
        Spelling::new(config).correct(&mut statement);

        // Refuse to guess the meaning of an ambiguous DDL, unless it concerns only databases that
        // are not replicated.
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

    /// Parses an operator's statement in the event's session. Unlike the source, an operator may
    /// use `/*T! … */`.
    pub(in crate::engine) fn parse_given(
        &self,
        sql: &str,
        config: &Config,
    ) -> Result<Statement, dm_ddl::Error> {
        let mut statement = dm_ddl::parse(sql, &self.context)?;
        Spelling::new(config).correct(&mut statement);
        Ok(statement)
    }

    /// The statements that replace the event, or the event's own.
    pub(in crate::engine) fn statements<'a>(
        &'a self,
        instead: Option<&'a Replacement>,
    ) -> &'a [String] {
        match instead {
            None => std::slice::from_ref(&self.sql),
            Some(Replacement::Nothing) => &[],
            Some(Replacement::Statements(statements)) => statements,
        }
    }
}

/// A DDL event, or another statement for which an operator has set a rule.
#[derive(Debug)]
pub(in crate::engine) struct DdlEvent<'a> {
    pub(in crate::engine) text: &'a Text,
    pub(in crate::engine) parsed: Result<Statement, dm_ddl::Error>,
    /// The pieces of `parsed`.
    pub(super) split: Result<Vec<Piece>, dm_ddl::Error>,
    /// `binlog inject`: these run first.
    pub(in crate::engine) before: &'a [String],
    /// `binlog skip` and `binlog replace`.
    pub(in crate::engine) instead: Option<&'a Replacement>,
    /// The DDL on real tables that replaces a statement of an online schema change tool.
    pub(in crate::engine) rewritten: Option<&'a [Piece]>,
}

impl<'a> DdlEvent<'a> {
    pub(in crate::engine) fn new(
        text: &'a Text,
        parsed: Result<Statement, dm_ddl::Error>,
        before: &'a [String],
        instead: Option<&'a Replacement>,
    ) -> Self {
        let split = parsed
            .as_ref()
            .map_err(Clone::clone)
            .and_then(|statement| dm_ddl::split(statement, &text.schema));
        Self { text, parsed, split, before, instead, rewritten: None }
    }

    /// The pieces of the event's statement, or of its replacement.
    pub(super) fn pieces(&self) -> Result<&[Piece], dm_ddl::Error> {
        self.rewritten.map_or_else(|| self.split.as_deref().map_err(Clone::clone), Ok)
    }

    /// Like `pieces`, but empty if the statement is not DDL or cannot be parsed. The planner
    /// reports parse errors.
    pub(super) fn ddl_pieces(&self) -> &[Piece] {
        let is_ddl =
            self.parsed.as_ref().is_ok_and(|statement| statement.treatment() == Treatment::Ddl);
        if is_ddl { self.pieces().unwrap_or_default() } else { &[] }
    }

    /// The session in which the target executes the DDL. ALTER IGNORE truncates values, so strict
    /// mode is turned off for it.
    pub(super) fn session(&self) -> DdlSession {
        let mut session = self.text.session.clone();
        if self.parsed.as_ref().is_ok_and(
            |statement| matches!(&statement.body, Body::AlterTable(alter) if alter.ignore),
        ) {
            session.sql_mode = session.sql_mode.map(|mode| mode & !SqlMode::STRICT.0);
        }

        session
    }

    /// The statement for messages, followed by its replacement if it has one.
    pub(in crate::engine) fn shown(&self) -> String {
        let texts: Vec<&str> = self.rewritten.into_iter().flatten().map(Piece::text).collect();
        // CREATE TABLE … SELECT may contain user data, so its literals are hidden.
        if self.parsed.as_ref().is_ok_and(Statement::fills_by_query) {
            without_values(&self.text.sql, &self.text.context)
        } else if texts.is_empty() {
            self.text.sql.clone()
        } else {
            format!("{} (replicated as: {})", self.text.sql, texts.join("; "))
        }
    }
}

/// The source tables or the schema that a DDL names.
#[derive(Debug, Default)]
pub(super) struct DdlObjects {
    /// Replicated tables and those of online schema change tools. It includes the parents of new
    /// foreign keys.
    pub(super) tables: Vec<TableName>,
    /// Those of `tables` that are named only as parents of new foreign keys.
    pub(super) parents: Vec<TableName>,
    /// The parents of new foreign keys that the target does not check and whose cascades DM does
    /// not replay. The target resolves a parent by name, so the DDL must still keep its order with
    /// the parent's DDLs. For shards, see `assign::parent_names`.
    pub(super) loose_parents: Vec<TableName>,
    pub(super) is_rename: bool,
    pub(super) adds_foreign_key: bool,
    /// For CREATE, ALTER or DROP DATABASE: the kind of statement and the database.
    pub(super) schema: Option<(StatementKind, String)>,
}

impl DdlObjects {
    pub(super) fn includes(&self, table: &TableName) -> bool {
        self.tables.contains(table)
            || self.schema.as_ref().is_some_and(|(_, schema)| *schema == table.schema)
    }
}

/// Collects the objects that the DDL names. They determine which binlog reader executes it, and
/// what it waits for.
pub(super) fn named_tables(config: &Config, event: &DdlEvent<'_>) -> DdlObjects {
    let mut named = DdlObjects::default();
    for piece in event.ddl_pieces() {
        // CREATE OR REPLACE DATABASE counts as its first piece, the DROP.
        named.schema = named.schema.or_else(|| Some((piece.kind(), piece.database()?.to_owned())));
        named.tables.extend(
            piece
                .tables()
                .filter(|(role, _)| *role != TableRole::ForeignKeyParent)
                .map(|(_, it)| it),
        );
        named.is_rename |= renames_table(config, piece);

        let Some(child) = piece.target().filter(|child| is_followed(config, child)) else {
            continue;
        };

        // To get the foreign keys of a CREATE TABLE, apply it to an empty in-memory schema (`true`:
        // case-sensitive).
        let mut created = Tracker::new(true);
        created.apply(piece);

        let of_create = created.table(&child).into_iter().flat_map(|table| &table.foreign_keys);
        for key in of_create.chain(piece.added_foreign_keys()) {
            let parent = Spelling::new(config).of_table(&key.parent(&child));
            named.adds_foreign_key = true;

            // `connects`: the target checks the key or DM replays its cascades, so both tables'
            // rows must stay in order.
            if connects(config, &child, key) {
                named.parents.push(parent);
            } else if is_replicated(config, &child) {
                named.loose_parents.push(parent);
            }
        }
    }

    named.parents.retain(|parent| is_replicated(config, parent) && !named.tables.contains(parent));
    named.tables.retain(|table| is_followed(config, table));
    named.tables.extend(named.parents.iter().cloned());
    named.tables.sort();

    named.tables.dedup();
    named
        .loose_parents
        .retain(|parent| is_replicated(config, parent) && !named.tables.contains(parent));
    named.loose_parents.sort();
    named.loose_parents.dedup();

    named
}

/// Whether DM tracks the table's DDL: it is in the allow list, or belongs to an online schema
/// change in an allowed schema.
pub(in crate::engine) fn is_followed(config: &Config, table: &TableName) -> bool {
    let rules = &config.block_allow;
    let is_tool = config.online_ddl.as_ref().is_some_and(|it| it.kind_of(table) != TableKind::Real);
    rules.allows_table(table) || (is_tool && rules.allows_schema(&table.schema))
}

/// Whether the piece renames a table in the target. The cut-over of an online schema change does
/// not.
fn renames_table(config: &Config, piece: &Piece) -> bool {
    let Some(names) = piece.target().zip(piece.renamed_to()).map(<[TableName; 2]>::from) else {
        return false;
    };

    let is_tool = |table: &TableName| {
        config
            .online_ddl
            .as_ref()
            .is_some_and(|patterns| patterns.kind_of(table) != TableKind::Real)
    };

    !names.iter().any(is_tool) && names.iter().any(|table| is_replicated(config, table))
}

/// The session's `explicit_defaults_for_timestamp`: `Plain` for ON, `Automatic` for OFF. Since 8.0,
/// MySQL logs it with statements that define a TIMESTAMP. MariaDB has a flag, reliably since 10.10.
/// Otherwise the server's global setting applies. See
/// `a_timestamp_that_says_little_means_what_it_meant` in `tests/cases/sync/ddl.rs`.
fn timestamps(config: &Config, status: &StatusVars<'_>) -> Timestamps {
    // MariaDB 10.10.0, in the notation of version comments.
    const WITH_FLAG: u32 = 101_000;

    let has_flag = config.flavor == Flavor::MariaDb && config.source_version >= Some(WITH_FLAG);
    let is_explicit = match status.explicit_defaults_for_timestamp {
        None if has_flag => {
            status.flags2.map(|flags| flags & StatusVars::FLAG_EXPLICIT_TIMESTAMP != 0)
        }
        logged => logged,
    };

    match is_explicit {
        Some(true) => Timestamps::Plain,
        Some(false) => Timestamps::Automatic,
        None => config.timestamps,
    }
}

/// The session's `collation_server` and its default collation for utf8mb4, which apply where a DDL
/// names none. MySQL logs the latter as `default_collation_for_utf8mb4`, and MariaDB in
/// `character_set_collations`. See these variables in each manual's "Server System Variables".
fn charsets(config: &Config, status: &StatusVars<'_>) -> CharsetDefaults {
    let name = |number: u16| config.charsets.collations.get(&number).cloned();
    let of_session = status.default_collation_for_utf8mb4.or_else(|| {
        let pairs = status.character_set_collations.as_ref()?;
        let is_utf8mb4 =
            |(of, _): &&(u16, u16)| charset::of_collation_number(*of) == Some("utf8mb4");
        pairs.iter().find(is_utf8mb4).map(|(_, collation)| *collation)
    });

    CharsetDefaults {
        server: status.charset.and_then(|triple| name(triple.server)),
        utf8mb4: of_session.and_then(name).or_else(|| config.charsets.utf8mb4.clone()),
    }
}
