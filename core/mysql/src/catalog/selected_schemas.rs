//! Lists the tables and triggers of the few schemas that concern one task.
//!
//! MariaDB and MySQL 5.7 answer a query of `information_schema` by visiting every table of the
//! server, unless it compares the schema with one constant. On a server with a thousand tenants,
//! each task would pay for all of them. See the MySQL 5.7 manual, "Optimizing `INFORMATION_SCHEMA`
//! Queries".

use std::collections::BTreeSet;

use dm_model::{TableName, quoting};
use mysql_async::Conn;

use super::schema::{self, TableEntry};
use crate::{Error, Reader, Result, query::typed};

/// With more schemas than this, one query for the whole server saves round trips.
const MAX_SEPARATE_QUERIES: usize = 32;

/// The names of some schemas. A listing covers at least these, and may have others.
#[derive(Debug, Clone)]
pub struct SelectedSchemas(BTreeSet<String>);

impl<'a> FromIterator<&'a String> for SelectedSchemas {
    fn from_iter<I: IntoIterator<Item = &'a String>>(names: I) -> Self {
        Self(names.into_iter().cloned().collect())
    }
}

impl SelectedSchemas {
    /// Those of the server's schemas for which `is_wanted` holds. The server opens none of them for
    /// this.
    ///
    /// # Errors
    /// The query fails.
    pub async fn matching(conn: &mut Conn, is_wanted: impl Fn(&str) -> bool) -> Result<Self> {
        let all = schema::schemas(conn).await?;
        Ok(Self(all.into_iter().filter(|name| is_wanted(name)).collect()))
    }

    /// The conditions on `column`, a schema name of `information_schema`, for one query each.
    pub fn conditions(&self, column: &str) -> Vec<String> {
        let condition = |scope: Option<&str>| match scope {
            Some(name) => format!("{column} = {}", quoting::literal(name)),
            None => format!(
                "{column} NOT IN ('mysql', 'information_schema', 'performance_schema', 'sys')"
            ),
        };
        self.scopes().into_iter().map(condition).collect()
    }

    /// As [`schema::tables`].
    ///
    /// # Errors
    /// A query fails.
    pub async fn tables(&self, conn: &mut Conn) -> Result<Vec<TableEntry>> {
        self.list(conn, schema::WITH_DETAILS).await
    }

    /// As [`schema::table_names`].
    ///
    /// # Errors
    /// A query fails.
    pub async fn table_names(&self, conn: &mut Conn) -> Result<Vec<TableEntry>> {
        self.list(conn, schema::WITHOUT_DETAILS).await
    }

    /// The triggers that the user may see, each as its table and its name. They are ordered by
    /// schema and name.
    ///
    /// # Errors
    /// A query fails.
    pub async fn triggers(&self, conn: &mut impl Reader) -> Result<Vec<(TableName, String)>> {
        let query = |condition: &String| {
            format!(
                "SELECT event_object_schema, event_object_table, trigger_name \
                 FROM information_schema.triggers WHERE {condition} ORDER BY 1, 3"
            )
        };
        let queries: Vec<_> = self.conditions("event_object_schema").iter().map(query).collect();
        let rows: Vec<(String, String, String)> =
            typed::rows_of_all(conn, &queries).await.map_err(Error::query("read the triggers"))?;

        let trigger = |(schema, table, name)| (TableName::new(schema, table), name);
        Ok(rows.into_iter().map(trigger).collect())
    }

    async fn list(&self, conn: &mut Conn, details: &str) -> Result<Vec<TableEntry>> {
        let mut entries = Vec::new();
        for scope in self.scopes() {
            entries.extend(schema::list(conn, details, scope).await?);
        }
        Ok(entries)
    }

    /// The schema of each query; `None` stands for the whole server.
    fn scopes(&self) -> Vec<Option<&str>> {
        if self.0.len() > MAX_SEPARATE_QUERIES {
            return vec![None];
        }
        self.0.iter().map(|name| Some(name.as_str())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_schemas_are_queried_by_name_and_many_at_once() {
        let names: Vec<_> = (0..=MAX_SEPARATE_QUERIES).map(|n| format!("s{n}")).collect();
        assert_eq!(SelectedSchemas::from_iter(&names[..0]).scopes(), []);
        assert_eq!(SelectedSchemas::from_iter(&names[..2]).scopes(), [Some("s0"), Some("s1")]);
        assert_eq!(SelectedSchemas::from_iter(&names).scopes(), [None]);
    }
}
