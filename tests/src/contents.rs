//! Compares the tables and rows of two servers. This is for tables that fit into memory;
//! [`crate::rows`] compares larger ones.
//!
//! Rows are compared as the binary protocol returns them, so that floats are compared by their
//! bits. JSON is compared by value, since servers print it differently.

use std::{collections::BTreeMap, fmt::Write as _};

use anyhow::{Context as _, Result, ensure};
use dm_model::{TableName, quoting::quote_identifier};
use mysql_async::{Conn, Row, Value, prelude::Queryable};

use crate::Server;

/// Rows and how often each is there.
pub type Rows = BTreeMap<Vec<String>, usize>;

/// Names and rows of all tables of a schema are the same in the source and, under the schema's name
/// there, in the target.
///
/// # Errors
/// They are not; the text shows the first differences.
pub async fn same(source: (&Server, &str), target: (&Server, &str)) -> Result<()> {
    let there = tables(source.0, source.1).await?;
    let here = tables(target.0, target.1).await?;
    ensure!(there == here, "tables of {}: {there:?}, in the target {here:?}", source.1);

    for table in &there {
        same_rows(source, target, table).await?;
    }

    Ok(())
}

/// A schema in the target has the tables and columns that it has in each shard, and the rows of all
/// shards.
///
/// # Errors
/// As [`same`].
pub async fn same_merged(shards: &[Server], target: &Server, schema: &str) -> Result<()> {
    let names = tables(target, schema).await?;
    let mut sessions = Vec::new();
    for shard in shards {
        let there = tables(shard, schema).await?;
        ensure!(there == names, "tables of {schema}: {there:?}, in the target {names:?}");
        sessions.push(shard.session().await?);
    }

    let mut to = target.session().await?;
    for name in &names {
        let table = [TableName::new(schema, name)];
        let found = columns(&mut to, &table[0]).await?;

        let mut there = Rows::new();
        for from in &mut sessions {
            let wanted = columns(from, &table[0]).await?;
            ensure!(wanted == found, "{name} has the columns {found:?} instead of {wanted:?}");

            for (row, n_copies) in rows(from, &table, &wanted).await? {
                *there.entry(row).or_default() += n_copies;
            }
        }

        let here = rows(&mut to, &table, &found).await?;
        ensure!(there == here, "{schema}.{name} {}", difference(&found, &there, &here));
    }

    Ok(to.disconnect().await?)
}

/// The rows of a table are the same, with the columns in the source's order.
///
/// # Errors
/// As [`same`].
pub async fn same_rows(
    source: (&Server, &str),
    target: (&Server, &str),
    table: &str,
) -> Result<()> {
    let mut from = source.0.session().await?;
    let mut to = target.0.session().await?;
    let there = TableName::new(source.1, table);
    let here = TableName::new(target.1, table);
    let columns = columns(&mut from, &there).await?;
    compare((&mut from, &[there]), (&mut to, &here), &columns).await?;
    from.disconnect().await?;

    Ok(to.disconnect().await?)
}

/// A target table has the columns of its source tables, and the rows of all of them. The
/// connections are [sessions](Server::session).
///
/// # Errors
/// As [`same`].
pub async fn same_table(
    source: (&mut Conn, &[TableName]),
    target: (&mut Conn, &TableName),
) -> Result<()> {
    let there = columns(source.0, source.1.first().context("a source table")?).await?;
    let here = columns(target.0, target.1).await?;
    let [wanted, found] =
        [&there, &here].map(|all| all.iter().map(|(name, _)| name).collect::<Vec<_>>());
    ensure!(wanted == found, "{} has the columns {found:?} instead of {wanted:?}", target.1);

    let columns: Vec<_> =
        there.into_iter().zip(here).map(|((name, one), (_, other))| (name, one || other)).collect();
    compare(source, target, &columns).await
}

async fn compare(
    source: (&mut Conn, &[TableName]),
    target: (&mut Conn, &TableName),
    columns: &[(String, bool)],
) -> Result<()> {
    let there = rows(source.0, source.1, columns).await?;
    let here = rows(target.0, std::slice::from_ref(target.1), columns).await?;
    ensure!(
        there == here,
        "{}.{} {}",
        target.1.schema,
        target.1.table,
        difference(columns, &there, &here)
    );

    Ok(())
}

fn difference(columns: &[(String, bool)], there: &Rows, here: &Rows) -> String {
    let names: Vec<&str> = columns.iter().map(|(name, _)| name.as_str()).collect();
    let mut text = format!("({})", names.join(", "));
    for (side, these, those) in [("source", there, here), ("target", here, there)] {
        for (row, n) in these.iter().filter(|(row, n)| those.get(*row) != Some(n)).take(4) {
            let _infallible = write!(text, "\n {side}: {n} × {row:?}");
        }
    }

    text
}

/// Names of a schema's tables, without its views.
///
/// # Errors
/// The server does not answer.
pub async fn tables(server: &Server, schema: &str) -> Result<Vec<String>> {
    let mut conn = server.session().await?;
    let sql = "SELECT table_name AS n FROM information_schema.tables WHERE table_schema = ? \
               AND table_type = 'BASE TABLE' ORDER BY CAST(table_name AS BINARY)";
    let tables = conn.exec(sql, (schema,)).await?;
    conn.disconnect().await?;
    Ok(tables)
}

/// Names of the columns, and whether they hold JSON. MariaDB does not tell: its JSON is a LONGTEXT,
/// so tests call every JSON column `j`, `j1` and so on.
async fn columns(conn: &mut Conn, table: &TableName) -> Result<Vec<(String, bool)>> {
    let sql = "SELECT column_name AS n, data_type = 'json' \
               OR column_name REGEXP '^j[0-9]*$' AS is_json FROM information_schema.columns \
               WHERE table_schema = ? AND table_name = ? ORDER BY ordinal_position";
    Ok(conn.exec(sql, (&table.schema, &table.table)).await?)
}

async fn rows(conn: &mut Conn, tables: &[TableName], columns: &[(String, bool)]) -> Result<Rows> {
    let list: Vec<String> = columns.iter().map(|(name, _)| quote_identifier(name)).collect();
    let mut rows: Vec<Row> = Vec::new();
    for table in tables {
        let sql = format!("SELECT {} FROM {table}", list.join(", "));
        rows.extend(conn.exec::<Row, _, _>(&sql, ()).await.context(sql)?);
    }

    let mut counted = BTreeMap::new();
    for row in rows {
        let image = row
            .unwrap()
            .into_iter()
            .zip(columns)
            .map(|(value, (_, json))| text(value, *json))
            .collect();
        *counted.entry(image).or_default() += 1;
    }

    Ok(counted)
}

fn text(value: Value, json: bool) -> String {
    match value {
        Value::Bytes(bytes) if json => match serde_json::from_slice::<serde_json::Value>(&bytes) {
            Ok(value) => sorted(value).to_string(),
            Err(_) => bytes.escape_ascii().to_string(),
        },
        Value::Bytes(bytes) => bytes.escape_ascii().to_string(),
        Value::Float(value) => format!("f32 {:08x} {value}", value.to_bits()),
        Value::Double(value) => format!("f64 {:016x} {value}", value.to_bits()),
        other => format!("{other:?}"),
    }
}

fn sorted(value: serde_json::Value) -> serde_json::Value {
    match value {
        serde_json::Value::Object(members) => {
            let members: BTreeMap<String, serde_json::Value> =
                members.into_iter().map(|(name, value)| (name, sorted(value))).collect();
            serde_json::Value::Object(members.into_iter().collect())
        }
        serde_json::Value::Array(items) => {
            serde_json::Value::Array(items.into_iter().map(sorted).collect())
        }
        serde_json::Value::Number(number) => by_value(&number),
        other => other,
    }
}

/// A DECIMAL inside JSON is written as its digits and becomes a double again: 1.10 and 1.1 are one
/// value. MySQL 5.7 shows the doubles 1.0 and -0.0 as 1 and -0, and equals them to 1 and 0.
/// TiDB 8.5.8 shows every whole double below 1e21 as an integer.
fn by_value(number: &serde_json::Number) -> serde_json::Value {
    let is_whole = number.is_i64() || number.is_u64();
    match number.as_f64() {
        Some(0.0) => serde_json::Value::from(0),
        Some(value) if !is_whole && value.fract() == 0.0 && value.abs() < 1e21 => {
            value.to_string().parse().expect("invariant: a finite double prints as a JSON number")
        }
        Some(value) if !is_whole => serde_json::Value::from(value),
        Some(_) | None => serde_json::Value::Number(number.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_compared_by_value() {
        let same = |a: &str, b: &str| text(Value::from(a), true) == text(Value::from(b), true);
        assert!(
            same("[1, 1.0, -0.0]", "[1, 1, -0]")
                && same("[1.4411518807585587e17, 1e20]", "[144115188075855870, 1.0e20]")
                && same("{\"a\": 1.10, \"b\": []}", "{\"b\":[],\"a\":1.1}")
        );
        assert!(
            !same("18446744073709551615", "18446744073709551614")
                && !same("1.5", "1")
                && !same("\"1\"", "1")
        );
    }
}
