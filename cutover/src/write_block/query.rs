//! Reads results as text, and writes account names as SQL.

use dm_cutover_machine::plan::Account;
use dm_model::quoting::account_identifier;
use dm_mysql::{Result, inspector::Inspector};

/// Access to the database, table, column or command is denied, or the table does not exist in this
/// version.
const UNAVAILABLE: [u16; 5] = [1044, 1142, 1143, 1227, 1146];

/// The first `N` columns of each row. NULL is empty.
pub(crate) async fn rows<const N: usize>(
    server: &mut Inspector,
    sql: &str,
) -> Result<Vec<[String; N]>> {
    let mut rows = Vec::new();
    let text = |value: Option<&Option<&[u8]>>| {
        String::from_utf8_lossy(value.copied().flatten().unwrap_or(b"")).into()
    };
    server.read_rows(sql, |row| rows.push(std::array::from_fn(|idx| text(row.get(idx))))).await?;
    Ok(rows)
}

/// As [`rows`]. `None`: the user lacks the privilege, or the server the table.
pub(crate) async fn rows_if_allowed<const N: usize>(
    server: &mut Inspector,
    sql: &str,
) -> Result<Option<Vec<[String; N]>>> {
    if_allowed(rows(server, sql).await)
}

pub(crate) fn if_allowed<T>(answer: Result<T>) -> Result<Option<T>> {
    match answer {
        Err(error) if error.number().is_some_and(|number| UNAVAILABLE.contains(&number)) => {
            Ok(None)
        }
        answer => answer.map(Some),
    }
}

/// Splits `user@host`. Only the user may contain `@`.
pub(crate) fn parse_account(text: &str) -> Account {
    let (user, host) = text.rsplit_once('@').unwrap_or((text, "%"));
    Account { user: user.to_owned(), host: host.to_owned() }
}

pub(crate) fn quote_account(account: &Account) -> String {
    account_identifier(&account.user, &account.host)
}
