//! Reads the definitions of views and stored programs, and creates objects from them.
//!
//! A definition is *untrusted*: a user of the source has written it, and it could contain a second
//! statement, which would run with DM's privileges. So the server must confirm that the text is one
//! statement before DM executes it (ADR 72).

use dm_cutover_rules::{
    definition::{Definition, Encoding},
    object::{Kind, Object},
};
use dm_ddl::{ParseContext, table::standard_name};
use dm_model::TableName;
use dm_mysql::{
    Result, SingleStatement,
    inspector::{Inspector, Row},
};

const SYNTAX_ERROR: u16 = 1064;
const NOT_PREPARABLE: u16 = 1295;
pub(super) const INVALID_VIEW: u16 = 1356;
const NO_DEFINER: u16 = 1449;
/// Errors for a missing privilege on a database, table, column or the server.
const DENIED: [u16; 4] = [1044, 1142, 1143, 1227];
/// Further errors that say nothing about a definition: `read_only`, privileges for routines, a
/// missing definer.
const CIRCUMSTANTIAL: [u16; 5] = [NOT_PREPARABLE, 1290, 1370, 1419, NO_DEFINER];

/// Each query returns database, name, definer, a trigger's table, and whether the object is active.
const LISTS: [(Kind, &str); 5] = [
    (
        Kind::Function,
        "routine_schema, routine_name, definer, NULL, 0 FROM information_schema.routines \
         WHERE routine_type = 'FUNCTION'",
    ),
    (
        Kind::Procedure,
        "routine_schema, routine_name, definer, NULL, 0 FROM information_schema.routines \
         WHERE routine_type = 'PROCEDURE'",
    ),
    (Kind::View, "table_schema, table_name, definer, NULL, 0 FROM information_schema.views"),
    (
        Kind::Trigger,
        "trigger_schema, trigger_name, definer, event_object_table, \
         1 FROM information_schema.triggers ORDER BY action_order",
    ),
    (
        Kind::Event,
        "event_schema, event_name, definer, NULL, status = 'ENABLED' FROM \
         information_schema.events",
    ),
];

/// Charset and collation, and then the columns of [`LISTS`].
type Listed =
    (Option<String>, Option<String>, String, String, Option<String>, Option<String>, bool);

/// User and host of every account. `None`: DM's user may not read them.
pub(crate) async fn account_names(server: &mut Inspector) -> Result<Option<Vec<(String, String)>>> {
    unless_denied(server.query("SELECT user, host FROM mysql.user ORDER BY user, host").await)
}

/// The views and stored programs that the user may see. Triggers are in firing order.
///
/// # Errors
/// The server does not answer.
pub(crate) async fn stored_objects(server: &mut Inspector) -> Result<Vec<Object>> {
    let mut objects = Vec::new();
    for (kind, list) in LISTS {
        let sql = format!("SELECT character_set_client, collation_connection, {list}");
        for (charset, collation, schema, name, definer, table, is_active) in
            server.query::<Listed>(&sql).await?
        {
            let table = table.map(|table| TableName::new(schema.as_str(), table));
            let definer = definer.unwrap_or_default();
            objects.push(Object {
                kind,
                name: TableName::new(schema, name),
                table,
                definer,
                encoding: Encoding::new(charset.as_deref(), collation.as_deref()),
                is_active,
            });
        }
    }

    Ok(objects)
}

/// SHOW CREATE. The definition is empty if the user may not read it, or if it has no equivalent in
/// UTF-8.
///
/// # Errors
/// The object was dropped, or the server does not answer.
pub(crate) async fn definition(server: &mut Inspector, object: &Object) -> Result<Definition> {
    let sql = format!("SHOW CREATE {} {}", object.kind.keyword(), object.name);
    let Some(row) = unless_denied(server.query::<Row>(&sql).await)?.unwrap_or_default().pop()
    else {
        return Ok(Definition::default());
    };

    let text_idx: usize = match object.kind {
        Kind::View => 1,
        Kind::Function | Kind::Procedure | Kind::Trigger => 2,
        Kind::Event => 3,
    };

    let text = |row: &Row| {
        row.get_opt::<Vec<u8>, _>(text_idx).and_then(std::result::Result::ok).unwrap_or_default()
    };

    let setting = |name: &str| row.get_opt::<String, _>(name)?.ok();
    let charset = setting("character_set_client").unwrap_or_default();
    let converted = String::from_utf8(text(&row));
    let version = Some(server.facts().version_in_comments());
    let mut definition = Definition {
        is_inconvertible: converted.is_err(),
        sql: converted.unwrap_or_default(),
        sql_mode: setting("sql_mode").unwrap_or_default(),
        time_zone: setting("time_zone"),
        encoding: Encoding::new(Some(&charset), setting("collation_connection").as_deref()),
        database_collation: setting("Database Collation").as_deref().map(standard_name),
        server: ParseContext { flavor: server.facts().flavor, version, ..ParseContext::default() },
    };

    // The server has converted the text to UTF-8. That may have changed its meaning if it was
    // written in another charset, or if a `?` replaces a character. Only then is it read again as
    // bytes, and compared. The test is `triggers_are_read_as_by_their_server` in
    // `tests/cases/cutover_checklist/hostile.rs`.
    if definition.sql.is_empty() || (charset.starts_with("utf8") && !definition.sql.contains('?')) {
        return Ok(definition);
    }

    server.execute("SET character_set_results = 'binary'").await?;
    let stored = server.query::<Row>(&sql).await?.first().map(text).unwrap_or_default();
    server.execute("SET character_set_results = 'utf8mb4'").await?;

    // Servers print some names in UTF-8, and then convert them as if they were in the text's
    // charset.
    let mut names = object
        .table
        .iter()
        .chain([&object.name])
        .map(|name| name.table.as_str())
        .chain(object.definer.split('@'));
    let has_names = names.all(|name| name.is_ascii() || definition.sql.contains(name));
    if !has_names || !definition.is_equivalent_to(&stored, &charset) {
        (definition.sql, definition.is_inconvertible) = (String::new(), true);
    }

    Ok(definition)
}

/// Whether a view fails for every user, because its definer or something that it uses is gone. SHOW
/// CREATE VIEW warns of that, but not of privileges that DM's user lacks. The test is
/// `old_views_do_not_block` in `tests/cases/readiness/object_findings.rs`.
///
/// # Errors
/// The server does not answer.
pub(crate) async fn is_broken(server: &mut Inspector, view: &TableName) -> Result<bool> {
    const DOING: &str = "check a view";

    if server.try_execute(&format!("SHOW CREATE VIEW {view}"), DOING).await?.is_some() {
        return Ok(false);
    }

    let warnings: Vec<(String, u16, String)> = server.query("SHOW WARNINGS").await?;
    let warns = |number| warnings.iter().any(|warning| warning.1 == number);
    let columns = format!("SHOW COLUMNS FROM {view}");

    Ok(warns(NO_DEFINER)
        || (warns(INVALID_VIEW) && server.try_execute(&columns, DOING).await?.is_some()))
}

/// Executes the statements of [`Definition::statements`]. The last one is untrusted, and runs only
/// if it is exactly one statement. Changes the session's database, `sql_mode`, collation and time
/// zone.
pub(crate) async fn execute_definition(
    server: &mut Inspector,
    statements: &[String],
) -> Result<()> {
    let Some((sql, setup)) = statements.split_last() else { return Ok(()) };

    for statement in setup {
        server.execute(statement).await?;
    }

    // PREPARE accepts only one statement.
    match server.execute_prepared(sql).await {
        // MySQL cannot prepare stored programs, but parses them first. The second attempt verifies
        // that: it must notice an appended statement, so it would have noticed one in the text. The
        // test is `a_second_statement_never_runs` in `tests/cases/cutover_checklist/hostile.rs`.
        Err(error) if error.number() == Some(NOT_PREPARABLE) => {
            match server.execute_prepared(&format!("{sql}\n;DO 0")).await {
                Err(rejection) if rejection.number() == Some(SYNTAX_ERROR) => {
                    server.execute(sql).await
                }
                Ok(()) | Err(_) => Err(error),
            }
        }
        outcome => outcome,
    }
}

/// Prepares a definition without executing it, and returns the number and message of the server's
/// objection, such as unknown syntax or a second statement. Changes the session's database,
/// `sql_mode` and time zone.
///
/// # Errors
/// The server does not answer.
pub async fn check_object(
    server: &mut Inspector,
    database: &str,
    definition: &Definition,
) -> Result<Option<(u16, String)>> {
    let mut statements = definition.statements(database);
    let create = SingleStatement::verbatim(&statements.pop().unwrap_or_default());
    statements.extend(create.preparation().map(str::to_owned));

    let mut objection = None;
    for sql in &statements {
        if let Some((number, message)) = server.try_execute(sql, "check a definition").await? {
            // Only the last statement prepares the definition. An error about privileges or
            // circumstances is harmless there, because the text has been parsed. An earlier error
            // leaves the text unchecked.
            let is_parsed = Some(sql) == statements.last();
            let is_harmless =
                is_parsed && (DENIED.contains(&number) || CIRCUMSTANTIAL.contains(&number));
            objection = (!is_harmless).then_some((number, message));
            break;
        }
    }

    server.execute("SET NAMES utf8mb4").await?;

    Ok(objection)
}

/// `None`: the user lacks a privilege.
pub(crate) fn unless_denied<T>(answer: Result<T>) -> Result<Option<T>> {
    match answer {
        Err(error) if error.number().is_some_and(|number| DENIED.contains(&number)) => Ok(None),
        answer => answer.map(Some),
    }
}
