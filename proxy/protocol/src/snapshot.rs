//! The state of a session, and the queries that read its variables, temporary tables and locks.
//!
//! A capture runs these queries on the client's own connection, between two of its commands, for
//! the names in the session's footprint. Values become SQL literals, with which the standby
//! connection is given the same state. This snapshot has nothing to do with a read view.

use std::collections::BTreeMap;
use std::sync::Arc;

use dm_model::quoting;
use mysql_common::constants::ColumnType as Type;

use crate::link::{Client, Value};
use crate::prepared::Definition;
use crate::settings::Settings;
use crate::sql::{self, Escapes, Footprint, Usage};
use crate::{Error, Link, Pin, Untracked};

/// Variables that every capture reads.
const ALWAYS_READ: [&str; 7] = [
    "autocommit",
    "character_set_results",
    "collation_connection",
    "identity",
    "last_insert_id",
    "transaction_isolation",
    "transaction_read_only",
];

/// All state of a session between two commands. It contains the application's data, which `Debug`
/// does not print.
#[derive(Clone)]
pub struct Snapshot(pub(crate) Arc<State>);

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Snapshot")
    }
}

pub(crate) struct State {
    pub(crate) capabilities: u32,
    /// The names that were examined.
    pub(crate) footprint: Footprint,
    pub(crate) settings: Settings,
    /// Names in the client's charset, and literals.
    pub(crate) user_variables: BTreeMap<Vec<u8>, String>,
    /// The argument of `SET ROLE`.
    pub(crate) role: Option<Vec<u8>>,
    /// The argument of the last `COM_SET_OPTION`.
    pub(crate) option: Option<Vec<u8>>,
    pub(crate) last_insert_id: u64,
    /// By the client's id, with the settings under which they were prepared if those have changed
    /// since.
    pub(crate) statements: BTreeMap<u32, (Arc<Definition>, Option<Arc<Settings>>)>,
}

/// The literal for the value of a system variable.
pub(crate) fn setting(value: &Value) -> String {
    let is_number =
        Type::try_from(value.column_type).is_ok_and(|column_type| column_type.is_numeric_type());
    match &value.bytes {
        None => "NULL".to_owned(),
        Some(_) if is_number => word(value),
        Some(_) => quoting::portable_literal(value.to_text().replace("utf8mb3", "utf8").as_bytes()),
    }
}

/// A number, charset or collation, safe to use without quotes. Every server knows `utf8`, but not
/// `utf8mb3`.
pub(crate) fn word(value: &Value) -> String {
    value
        .to_text()
        .replace(|letter: char| !letter.is_ascii_alphanumeric() && !"_.+-".contains(letter), "")
        .replace("utf8mb3", "utf8")
}

/// Reads the system variables that the client has set (`own`), and those that a stored program may
/// have set (the rest of `all`). The latter count only if they differ from their global values.
/// Names that the server does not know are removed from `own`.
pub(crate) async fn variables(
    client: &mut Client<'_, impl Link>,
    all: &Footprint,
    own: &mut Footprint,
) -> Result<BTreeMap<String, String>, Error> {
    let mut names = Vec::new();
    let mut groups = Vec::new();
    for usage in &all.0 {
        if let Usage::Variable(name) = usage
            && !ALWAYS_READ.contains(&name.as_str())
        {
            let is_unset = match name.as_str() {
                "insert_id" => "(@@insert_id=0)".to_owned(),
                _ if own.has(usage) => "0".to_owned(),
                _ => format!("(@@session.{name}<=>@@global.{name})"),
            };
            names.push(name);
            groups.push([format!("@@session.{name}").into_bytes(), is_unset.into_bytes()]);
        }
    }

    let mut variables = BTreeMap::new();
    for (name, values) in names.into_iter().zip(evaluate_valid(client, &groups).await?) {
        match values {
            None => drop(own.0.remove(&Usage::Variable(name.clone()))),
            Some([_, is_unset]) if is_unset.to_text() == "1" => {}
            // No statement can undo a pending `SET insert_id`, so a standby must not get it.
            Some(_) if name == "insert_id" => return Err(Pin::InsertId.into()),
            // After `SET timestamp = DEFAULT`, the variable shows the running clock.
            Some([value, _])
                if name == "timestamp" && client.values(["@@timestamp"]).await?[0] != value => {}
            Some([value, _]) => drop(variables.insert(name.clone(), setting(&value))),
        }
    }

    Ok(variables)
}

/// Reads the user variables that are not NULL, as literals of the same type.
pub(crate) async fn user_variables(
    client: &mut Client<'_, impl Link>,
    footprint: &Footprint,
) -> Result<BTreeMap<Vec<u8>, String>, Error> {
    let mut names = Vec::new();
    let mut groups = Vec::new();
    for usage in &footprint.0 {
        if let Usage::UserVariable(name) = usage {
            names.push(name);
            groups.push(
                ["(@", "CHARSET(@", "COLLATION(@"].map(|call| {
                    [call.as_bytes(), &quoting::client_identifier(name), b")"].concat()
                }),
            );
        }
    }

    let values = evaluate_valid(client, &groups).await?;
    Ok(names
        .into_iter()
        .zip(values)
        .filter_map(|(name, values)| Some((name.clone(), typed_literal(&values?)?)))
        .collect())
}

/// `None` for NULL. Plain digits would be read as a signed integer, so a DECIMAL, a DOUBLE or an
/// unsigned value gets a form that keeps its type.
fn typed_literal([value, charset, collation]: &[Value; 3]) -> Option<String> {
    let bytes = value.bytes.as_ref()?;
    Some(match Type::try_from(value.column_type) {
        Ok(Type::MYSQL_TYPE_NEWDECIMAL) if !bytes.contains(&b'.') => {
            format!("CAST({} AS DECIMAL(65))", word(value))
        }
        Ok(Type::MYSQL_TYPE_DOUBLE) if !bytes.contains(&b'e') => format!("{}e0", word(value)),
        Ok(Type::MYSQL_TYPE_LONGLONG) if value.is_unsigned => {
            format!("CAST({} AS UNSIGNED)", word(value))
        }
        Ok(number) if number.is_numeric_type() => word(value),
        _ => format!(
            "_{} {} COLLATE `{}`",
            word(charset),
            quoting::standard_binary(bytes),
            word(collation)
        ),
    })
}

/// Evaluates the expressions; each group belongs to one variable. A name that no variable can have
/// fails the whole query, so the batch is halved until that group is alone, and gives `None`.
async fn evaluate_valid<const N: usize>(
    client: &mut Client<'_, impl Link>,
    groups: &[[Vec<u8>; N]],
) -> Result<Vec<Option<[Value; N]>>, Error> {
    /// Stays below the servers' limit of 4,096 columns.
    const GROUPS_PER_QUERY: usize = 256;

    let mut values = Vec::new();
    let mut pending: Vec<_> = groups.chunks(GROUPS_PER_QUERY).rev().collect();
    while let Some(batch) = pending.pop() {
        match client.evaluate(batch).await {
            // Bad syntax, unknown variable, global variable, invalid character, illegal name.
            Err(Error::Pinned(Pin::Unreadable(1064 | 1193 | 1238 | 1300 | 3061))) => {
                match batch.len() {
                    1 => values.push(None),
                    n_groups => pending.extend(batch.rchunks(n_groups / 2)),
                }
            }
            result => values.extend(result?.into_iter().map(Some)),
        }
    }

    Ok(values)
}

/// Asks the server whether the session has a temporary table or a lock.
pub(crate) async fn check_resource(
    client: &mut Client<'_, impl Link>,
    resource: &Usage,
    escapes: Escapes,
) -> Result<Option<Pin>, Error> {
    if let Usage::TemporaryTable(database, name) = resource {
        let query = [
            &b"SHOW CREATE TABLE "[..],
            &quoting::client_identifier(database),
            b".",
            &quoting::client_identifier(name),
        ]
        .concat();

        let is_temporary = |[_, definition]: &[Value; 2]| {
            definition.to_text().replace('\0', "").starts_with("CREATE TEMPORARY")
        };
        let pin =
            Pin::TemporaryTable(format!("{}.{}", sql::printable(database), sql::printable(name)));

        Ok(or_absent(client.rows(&query).await.map(|rows| rows.iter().any(is_temporary)))?
            .then_some(pin))
    } else if let Usage::Lock(name) = resource {
        check_lock(client, name, escapes).await
    } else {
        Ok(None)
    }
}

/// MySQL converts a lock's name to UTF-8, and MariaDB compares its bytes in
/// `character_set_connection`. So the check repeats the client's literal. A binary one finds the
/// lock of a stored program, whose text DM has read in UTF-8. The test is "a lock with a name in
/// latin1" in `tests/cases/proxy_sessions/state/stories.txt`.
async fn check_lock(
    client: &mut Client<'_, impl Link>,
    name: &[u8],
    escapes: Escapes,
) -> Result<Option<Pin>, Error> {
    let mut literals: Vec<_> = quoting::client_literal(name, escapes).into_iter().collect();
    if literals.is_empty() && str::from_utf8(name).is_err() {
        return Ok(Some(Pin::Untracked(Untracked::Charset)));
    }

    if !name.is_ascii() {
        literals.push(quoting::standard_binary(name).into_bytes());
    }

    for literal in literals {
        let groups = [[[&b"(IS_USED_LOCK("[..], &literal, b")=CONNECTION_ID())"].concat()]];
        let rows = client.evaluate(&groups).await;
        if or_absent(rows.map(|rows| rows.iter().any(|[is_held]| is_held.to_text() == "1")))? {
            return Ok(Some(Pin::UserLock));
        }
    }

    Ok(None)
}

/// Takes an error by which a check shows that the object does not exist for the answer `false`.
fn or_absent(is_present: Result<bool, Error>) -> Result<bool, Error> {
    match is_present {
        // No such object, an impossible name, or no privilege, which a session's own temporary
        // table does not need.
        Err(Error::Pinned(Pin::Unreadable(
            1044 | 1046 | 1049 | 1059 | 1102 | 1103 | 1109 | 1142 | 1146 | 3057 | 4163,
        ))) => Ok(false),
        result => result,
    }
}
