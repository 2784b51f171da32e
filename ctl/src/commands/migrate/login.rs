//! Finds the password of each server and connects to it: from the URL, else the environment, else a prompt.

use std::io::IsTerminal;

use anyhow::Result;
use console::Term;
use dm_config::{
    SourceConfig, TaskConfig,
    db::{DbConfig, Password},
};
use dm_migration::{
    DatabaseUrl, Migration, Passwords,
    code::{LOGIN_REFUSED, UNREACHABLE, refusal},
};
use dm_model::{
    TableName,
    error::{Report, Retry},
};
use dm_mysql::{
    Connector, Purpose,
    inspector::Inspector,
    privileges::{self, Grants},
    schema::TableEntry,
};

use crate::files::inline_tls;

/// With `_2` appended, it applies to the second source only.
pub(super) const SOURCE_PASSWORD_ENV: &str = "DM_SOURCE_PASSWORD";
pub(super) const TARGET_PASSWORD_ENV: &str = "DM_TARGET_PASSWORD";

/// `ER_ACCESS_DENIED_ERROR` and `ER_ACCESS_DENIED_NO_PASSWORD_ERROR`.
const ACCESS_DENIED: [u16; 2] = [1045, 1698];

pub(super) struct Server {
    /// For messages: `the source db1:3306`.
    pub(super) title: String,
    pub(super) inspector: Inspector,
    config: DbConfig,
}

pub(super) struct Servers {
    pub(super) sources: Vec<Server>,
    pub(super) target: Server,
}

/// Connects to every server, and completes `migration` with the passwords and with each source's support for GTIDs.
pub(super) async fn connect(migration: &mut Migration) -> Result<Servers> {
    let files = migration.files(Passwords::Omit);
    let mut sources = Vec::new();
    for ((source, file), number) in migration.sources.iter_mut().zip(&files.sources).zip(1..) {
        let config = SourceConfig::parse(&inline_tls(file)?)?.0.database(None)?;
        let variables = [&format!("{SOURCE_PASSWORD_ENV}_{number}"), SOURCE_PASSWORD_ENV];
        let server = log_in("source", &mut source.url, config, &variables).await?;
        source.enable_gtid = server.inspector.facts().has_gtid();
        sources.push(server);
    }
    let config = TaskConfig::parse(&inline_tls(&files.task)?)?.0.target_database(None)?;
    let target = log_in("target", &mut migration.target, config, &[TARGET_PASSWORD_ENV]).await?;
    Ok(Servers { sources, target })
}

async fn log_in(role: &str, url: &mut DatabaseUrl, mut config: DbConfig, variables: &[&str]) -> Result<Server> {
    let title = format!("the {role} {}", url.address());
    url.password = url.password.take().or_else(|| variables.iter().find_map(|it| std::env::var(it).ok()).map(Password));
    let terminal = Term::stderr();
    loop {
        config.password = url.password.clone().unwrap_or_default();
        let error = match Inspector::connect(&config).await {
            Ok(inspector) => return Ok(Server { title, inspector, config }),
            Err(error) => error,
        };
        if !error.number().is_some_and(|number| ACCESS_DENIED.contains(&number)) {
            return Err(refusal(UNREACHABLE, format!("cannot connect to {title}: {}", cause(&error))).into());
        }
        if url.password.is_some() || !terminal.is_term() || !std::io::stdin().is_terminal() {
            return Err(refusal(LOGIN_REFUSED, format!("{title} refused the login: {}", cause(&error))).into());
        }
        terminal.write_str(&format!("Password for {}@{}: ", url.user, url.address()))?;
        url.password = Some(Password(terminal.read_secure_line()?));
    }
}

impl Server {
    /// The first column of a query's result, without NULLs.
    pub(super) async fn column(&mut self, sql: &str) -> Result<Vec<String>, Report> {
        let mut values = Vec::new();
        let first = |row: &[Option<&[u8]>]| {
            values.extend(row.first().copied().flatten().map(|value| String::from_utf8_lossy(value).into_owned()));
        };
        self.inspector.read_rows(sql, first).await.map_err(|error| self.failed(&error))?;
        Ok(values)
    }

    pub(super) async fn has_rows(&mut self, table: &TableName) -> Result<bool, Report> {
        Ok(!self.column(&format!("SELECT 1 FROM {table} LIMIT 1")).await?.is_empty())
    }

    /// The base tables that the user can see.
    pub(super) async fn tables(&mut self) -> Result<Vec<TableEntry>, Report> {
        let entries = self.inspector.tables().await.map_err(|error| self.failed(&error))?;
        Ok(entries.into_iter().filter(TableEntry::is_table).collect())
    }

    pub(super) async fn grants(&self) -> Result<Grants, Report> {
        let read =
            async { privileges::grants(&mut Connector::new(&self.config, Purpose::Check).connect().await?).await };
        read.await.map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &dm_mysql::Error) -> Report {
        refusal(UNREACHABLE, format!("a query failed on {}: {}", self.title, cause(error)))
    }
}

fn cause(error: &dm_mysql::Error) -> String {
    let report = Report::of(error, Retry::Never);
    let text = if report.raw_cause.is_empty() { report.message } else { report.raw_cause };
    text.split(" (os error").next().unwrap_or_default().to_owned()
}
