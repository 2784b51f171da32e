//! Compares the tracker with real servers: after each of some hundred random DDLs, the computed structure must equal
//! the server's. `DM_DDL_HISTORIES` sets the number of histories, `DM_SEED` the first of them; a difference is printed
//! with its seed.

#[path = "structures/compare.rs"]
mod compare;
#[path = "structures/random_ddl.rs"]
mod random_ddl;
#[path = "structures/random_keys.rs"]
mod random_keys;
#[path = "structures/replicated_keys.rs"]
mod replicated_keys;

use std::{collections::BTreeMap, fmt::Write as _};

use anyhow::{Context, Result, bail};
use dm_ddl::{
    ParseContext, SqlMode, pieces,
    table::{SchemaDefaults, Table, parse_create},
    tracker::{Tracked, Tracker},
};
use dm_model::{Flavor, TableName};
use dm_tests::{Server, ServerKind, ServerOptions, Version};
use mysql_async::{Conn, prelude::Queryable};

use self::{
    compare::Collations,
    random_ddl::Dice,
    random_keys::{FORGET_REFUSAL, KeyDice, PARENT, hides_foreign_key},
};

/// The number of DDLs in the history of one table.
const N_STATEMENTS: usize = 12;

fn from_env(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}

/// A table on a server, and its structure according to our tracker.
struct History {
    conn: Conn,
    context: ParseContext,
    collations: Collations,
    tracker: Tracker,
    name: TableName,
}

impl History {
    async fn start(server: &Server) -> Result<Self> {
        let mut conn = server.root().await?;
        let version: String = conn.query_first("SELECT VERSION()").await?.context("a version")?;
        let flavor = match server.kind() {
            ServerKind::MariaDb => Flavor::MariaDb,
            ServerKind::MySql => Flavor::MySql,
        };
        let version = ParseContext::version_number(&version);
        let context = ParseContext { flavor, version, tidb_comments: false, ..ParseContext::default() };
        let collations: BTreeMap<String, String> = conn
            .query("SELECT character_set_name, default_collate_name FROM information_schema.character_sets")
            .await?
            .into_iter()
            .collect();
        let name = TableName::new("d", "t");
        Ok(Self { conn, context, collations: Collations(collations), tracker: Tracker::new(true), name })
    }

    async fn begin(&mut self, schema_charset: &str) -> Result<()> {
        self.conn.query_drop("DROP DATABASE IF EXISTS d").await?;
        self.conn.query_drop(format!("CREATE DATABASE d CHARACTER SET {schema_charset}")).await?;
        self.conn.query_drop("USE d").await?;
        self.conn.query_drop(PARENT).await?;
        self.tracker = Tracker::new(true);
        let defaults = SchemaDefaults { charset: Some(schema_charset.to_owned()), collation: None };
        self.tracker.set_schema_defaults("d", defaults);
        self.name = TableName::new("d", "t");
        Ok(())
    }

    /// Executes the statement on the server and in the tracker. Returns `None` if the server refused it. Otherwise it
    /// returns the server's structure, and the difference if there is one.
    async fn play(&mut self, sql: &str) -> Result<Option<(Table, Option<String>)>> {
        if let Err(error) = self.conn.query_drop(sql).await {
            let mysql_async::Error::Server(_) = error else { return Err(error.into()) };
            self.conn.query_drop(FORGET_REFUSAL).await?;
            return Ok(None);
        }
        for piece in pieces(sql, &self.context, "d").with_context(|| sql.to_owned())? {
            self.tracker.apply(&piece);
            self.name = piece.renamed_to().or_else(|| piece.target()).context("a table")?;
        }
        let row: Option<(String, String)> = self.conn.query_first(format!("SHOW CREATE TABLE {}", self.name)).await?;
        let (_, shown) = row.context("a table")?;
        let (_, _, there) = parse_create(&shown, SqlMode::default()).with_context(|| shown.clone())?;
        let difference = match self.tracker.get(&self.name) {
            Tracked::Known(here) => self.collations.difference(here, &there),
            // `table/altered/columns.rs` explains this case.
            Tracked::Stale if sql.contains("CONVERT TO") && (sql.contains("MODIFY") || sql.contains("CHANGE")) => None,
            Tracked::Stale => Some("not known here any more".to_owned()),
            Tracked::Unknown => Some("never heard of here".to_owned()),
        };
        // From here on, the tracker has the server's structure, so a difference is reported only once. It keeps what it
        // knows of implicit keys.
        let mut known = there.clone();
        for key in &mut known.indexes {
            key.implicit =
                self.tracker.table(&self.name).and_then(|it| it.index(&key.name)).is_some_and(|it| it.implicit);
        }
        self.tracker.put(self.name.clone(), known);
        Ok(Some((there, difference.map(|difference| format!("{difference}\n  shown: {shown}")))))
    }
}

/// What the statements of a history are about.
enum Theme {
    Columns(Dice),
    Keys(KeyDice),
}

impl Theme {
    fn next(&mut self, name: &str, table: Option<&Table>) -> String {
        match (self, table) {
            (Self::Columns(dice), None) => dice.create(name),
            (Self::Columns(dice), Some(table)) => dice.change(name, table),
            (Self::Keys(dice), None) => dice.create(name),
            (Self::Keys(dice), Some(table)) => dice.change(name, if name == "t" { "u" } else { "t" }, table),
        }
    }
}

async fn play_random_histories(version: impl Into<Version>) -> Result<()> {
    let version = version.into();
    let server = Server::start(version, ServerOptions::default()).await?;
    let mut history = History::start(&server).await?;
    let first = from_env("DM_SEED", 1);
    let (mut n_played, mut report, mut n_wrong) = (0, String::new(), 0);
    for seed in first..first + from_env("DM_DDL_HISTORIES", 40) {
        let mut dice = Dice::new(seed, server.kind());
        let mut themes = vec![("latin1", Theme::Keys(KeyDice::new(seed)))];
        // Other versions spell some charsets and defaults in other ways.
        themes.extend((version == server.kind().into()).then(|| (dice.charset(), Theme::Columns(dice))));
        for (charset, mut theme) in themes {
            history.begin(charset).await?;
            let (mut table, mut played) = (None::<Table>, String::new());
            for _ in 0..N_STATEMENTS {
                let sql = theme.next(&history.name.table, table.as_ref());
                let Some((there, difference)) = history.play(&sql).await? else { continue };
                if table.is_some_and(|before| hides_foreign_key(&sql, &before, &there)) {
                    break;
                }
                n_played += 1;
                writeln!(played, "  {sql};")?;
                if let Some(difference) = difference {
                    n_wrong += 1;
                    writeln!(report, "seed {seed}:\n{played}  {difference}")?;
                }
                table = Some(there);
            }
        }
    }
    if n_wrong > 0 {
        bail!("{n_wrong} of {n_played} structures differ on {version}\n{report}");
    }
    anyhow::ensure!(n_played > 50, "the server refused nearly everything: {n_played} statements");
    println!("{version}: {n_played} statements");
    Ok(())
}

#[tokio::test]
async fn structures_are_those_of_mariadb() -> Result<()> {
    play_random_histories(ServerKind::MariaDb).await
}

#[tokio::test]
async fn structures_are_those_of_mysql() -> Result<()> {
    play_random_histories(ServerKind::MySql).await
}

/// `DM_SERVERS='mysql-5.7 mariadb-11.8'` chooses the servers. Without it, MySQL 5.7 is tried.
#[tokio::test]
async fn keys_are_those_of_other_versions() -> Result<()> {
    let wanted = std::env::var("DM_SERVERS").unwrap_or_else(|_| Version::MYSQL_5_7.to_string());
    let mut failures = Vec::new();
    for version in Version::ALL.into_iter().filter(|it| wanted.contains(&it.to_string())) {
        failures.extend(play_random_histories(version).await.err().map(|error| format!("{error:#}")));
    }
    anyhow::ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
