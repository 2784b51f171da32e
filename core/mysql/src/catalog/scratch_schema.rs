//! A temporary database in the target, in which the *precheck* (the validation before a task starts) tries CREATE TABLE
//! statements to learn whether the target accepts them.
//!
//! Its name has the time of its creation. If the dm-master process dies during a check, a later check drops what it has
//! left.

use dm_model::{TableName, name::quote_identifier};
use mysql_async::{Conn, ServerError, prelude::Queryable};
use tracing::{instrument::WithSubscriber as _, subscriber::NoSubscriber};

use super::schema;
use crate::{Connector, Error, Purpose, Result, SingleStatement, error_number};

const DOING: &str = "try tables in a scratch schema";
const PREFIX: &str = "dm_precheck_";
/// Twice as long as a precheck may take.
const ABANDONED_AFTER_SECS: u64 = 3600;
/// TiDB's warning for a clause that it accepts and ignores.
const IGNORED_CLAUSE: u16 = 8200;
/// Without strict mode, TiDB cuts a primary key that is too long and only warns. Keys of the source could become equal.
const KEY_TOO_LONG: u16 = 1071;

/// What the target has answered to a CREATE TABLE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CreateAnswer {
    /// `ignored`: its warnings about clauses without effect.
    Created {
        ignored: Vec<String>,
    },
    Refused {
        number: u16,
        message: String,
    },
}

#[derive(Debug)]
pub struct Scratch {
    conn: Conn,
    schema: String,
}

impl Scratch {
    /// Creates the schema, in a session like that in which the full copy creates tables.
    pub async fn create(target: &Connector) -> Result<Self> {
        let mut conn = target.for_purpose(Purpose::TargetWrite).connect().await?;
        conn.query_drop("SET SESSION foreign_key_checks = 0").await.map_err(Error::query(DOING))?;
        // Replicas of the target need not repeat the trials. Without the privilege for this, they do.
        answer(conn.query_drop("SET SESSION sql_log_bin = 0")).await?.ok();
        let now: u64 = conn.query_first("SELECT UNIX_TIMESTAMP()").await.map_err(Error::query(DOING))?.unwrap_or(0);
        for name in schema::schemas(&mut conn).await?.iter().filter(|name| is_abandoned(name, now)) {
            answer(conn.query_drop(format!("DROP DATABASE IF EXISTS {}", quote_identifier(name)))).await?.ok();
        }
        let schema = format!("{PREFIX}{now}_{}", uuid::Uuid::new_v4().simple());
        conn.query_drop(format!("CREATE DATABASE {schema}")).await.map_err(Error::query(DOING))?;
        Ok(Self { conn, schema })
    }

    /// The table that each statement has to create.
    pub fn table(&self) -> TableName {
        TableName::new(self.schema.as_str(), "trial")
    }

    /// Creates [`table`](Self::table) with the statement, and drops it again.
    pub async fn try_create(&mut self, sql: &str) -> Result<CreateAnswer> {
        let warnings = match answer(SingleStatement::new(sql).execute(&mut self.conn)).await? {
            Ok(warnings) => warnings,
            Err(error) => return Ok(CreateAnswer::Refused { number: error.code, message: error.message }),
        };
        self.conn.query_drop(format!("DROP TABLE {}", self.table())).await.map_err(Error::query(DOING))?;
        if let Some((_, number, message)) = warnings.iter().find(|(level, n, _)| *n == KEY_TOO_LONG && level != "Note")
        {
            return Ok(CreateAnswer::Refused { number: *number, message: message.clone() });
        }
        let ignored = warnings.into_iter().filter(|(_, number, _)| *number == IGNORED_CLAUSE);
        Ok(CreateAnswer::Created { ignored: ignored.map(|(_, _, message)| message).collect() })
    }

    /// Drops the schema.
    pub async fn remove(mut self) -> Result<()> {
        self.conn.query_drop(format!("DROP DATABASE {}", self.schema)).await.map_err(Error::query(DOING))?;
        self.conn.disconnect().await.map_err(Error::query(DOING))
    }
}

/// Executes a statement that the server may refuse. The client library would log that as an error.
async fn answer<T>(
    statement: impl Future<Output = mysql_async::Result<T>>,
) -> Result<std::result::Result<T, ServerError>> {
    match statement.with_subscriber(NoSubscriber::default()).await {
        Ok(result) => Ok(Ok(result)),
        Err(mysql_async::Error::Server(error)) if !error_number::ends_connection(error.code) => Ok(Err(error)),
        Err(error) => Err(Error::query(DOING)(error)),
    }
}

fn is_abandoned(schema: &str, now_secs: u64) -> bool {
    let Some((created, id)) = schema.strip_prefix(PREFIX).and_then(|rest| rest.split_once('_')) else { return false };
    uuid::Uuid::try_parse(id).is_ok()
        && created.parse().is_ok_and(|at| now_secs.saturating_sub(at) > ABANDONED_AFTER_SECS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_scratch_schemas_are_abandoned() {
        let ours = "dm_precheck_1000_0123456789abcdef0123456789abcdef";
        assert!(is_abandoned(ours, 5000));
        assert!(!is_abandoned(ours, 2000));
        assert!(!is_abandoned("dm_precheck_1000_results", 5000));
    }
}
