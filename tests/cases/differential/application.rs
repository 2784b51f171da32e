//! The history of a real application's schema: a folder of SQL files, with random rows between
//! their statements.
//!
//! The files are executed once without a task, so that the source can tell which columns the rows
//! need. The result is an ordinary history, which is played, made smaller and printed like any
//! other.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use dm_tests::Server;
use mysql_async::{Conn, prelude::Queryable};
use rand::RngExt as _;

use super::{
    column::{Class, pick},
    history::History,
    play::clean,
    sql_file,
    step::{Start, Step},
    task::Route,
    world::{Column, Servers, Table, World},
};

/// The statements of the folder's `.sql` files. Numbers in their names count by value: `1.9.sql` is
/// before `1.10.sql`.
pub(crate) fn read(folder: &Path) -> Result<Vec<String>> {
    let entries = fs::read_dir(folder).with_context(|| format!("read {}", folder.display()))?;
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "sql"));
    ensure!(!files.is_empty(), "{} has no .sql files", folder.display());

    files.sort_by_cached_key(|file| {
        let name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        (
            name.split(|character: char| !character.is_ascii_digit())
                .filter_map(|digits| digits.parse().ok())
                .collect::<Vec<u64>>(),
            name,
        )
    });

    let mut all = Vec::new();
    for file in files {
        all.extend(sql_file::statements(&String::from_utf8_lossy(&fs::read(&file)?)));
    }

    // Everything happens in `app`.
    all.retain(|sql| {
        !["USE ", "CREATE DATABASE ", "DROP DATABASE "]
            .iter()
            .any(|prefix| sql.to_uppercase().starts_with(prefix))
    });

    Ok(all)
}

struct DryRun {
    conn: Conn,
    world: World,
    steps: Vec<Step>,
}

/// The seed chooses the rows and the events of the workers. Three seeds in a row begin in three
/// ways: with a copy, with a dump from which the task follows when all has happened, and with the
/// first statement.
pub(crate) async fn history(
    source: &Server,
    statements: &[String],
    seed: u64,
    servers: Servers,
) -> Result<History> {
    clean(source).await?;

    let mut it = DryRun {
        conn: source.session().await?,
        world: World::new(seed, servers),
        steps: vec![Step::AutoCopy],
    };
    if seed.is_multiple_of(2) {
        it.steps.push(Step::Route(Route::parse("app to shop")?));
    }

    for sql in ["CREATE DATABASE app", "USE app"] {
        it.execute(sql).await?;
    }

    let first_at = it.world.rng.random_range(0..=statements.len() / 2);
    let first = [Step::Start(Start::Follow), Step::Start(Start::Copy), Step::Dump]
        [(seed % 3) as usize]
        .clone();
    let mut n_refused = 0;

    for (n, sql) in statements.iter().enumerate() {
        if n == first_at {
            it.steps.push(first.clone());
        } else if n > first_at && it.world.rng.random_ratio(1, 25) {
            it.steps.push(
                pick(&mut it.world.rng, &[&Step::Kill, &Step::Move, &Step::LoseAnswer]).clone(),
            );
        }
        if !it.migrate(sql).await? {
            n_refused += 1;
        }
    }

    if first == Step::Dump {
        it.steps.push(Step::Start(Start::Follow));
    }

    it.conn.disconnect().await?;
    println!(
        "seed {seed}: the source refuses {n_refused} of {} statements; {} steps",
        statements.len(),
        it.steps.len()
    );
    ensure!(
        n_refused * 2 < statements.len(),
        "the files do not begin with a whole schema, or are for another server"
    );

    Ok(History { servers, steps: it.steps })
}

impl DryRun {
    /// Executes a statement of the application, and then changes rows of the tables that it names.
    async fn migrate(&mut self, sql: &str) -> Result<bool> {
        if !self.execute(sql).await? {
            // The application's own rows would have allowed it.
            self.read_tables(sql).await?;
            let deletes: Vec<String> =
                self.world.tables.iter().map(|it| format!("DELETE FROM {}", it.name)).collect();
            self.change_rows(deletes).await?;
            if !self.execute(sql).await? {
                return Ok(false);
            }
        }

        if ["CREATE", "ALTER", "RENAME", "DROP", "TRUNCATE"]
            .iter()
            .any(|verb| sql.to_uppercase().starts_with(verb))
        {
            self.read_tables(sql).await?;
            let world = &mut self.world;
            let rows = (0..world.tables.len())
                .flat_map(|at| [world.insert(at), world.change(at)])
                .flatten()
                .collect();
            self.change_rows(rows).await?;
        }

        Ok(true)
    }

    /// Random rows seldom have parents, so some are written without the check.
    async fn change_rows(&mut self, statements: Vec<String>) -> Result<()> {
        for sql in statements {
            if !self.execute(&sql).await?
                || self.conn.affected_rows() == 0 && sql.starts_with("INSERT")
            {
                self.execute("SET @checks = @@foreign_key_checks, foreign_key_checks = 0").await?;
                self.execute(&sql).await?;
                self.execute("SET foreign_key_checks = @checks").await?;
            }
        }
        Ok(())
    }

    /// What the source takes becomes a step.
    async fn execute(&mut self, sql: &str) -> Result<bool> {
        match self.conn.query_drop(sql).await {
            Ok(()) => self.steps.push(Step::Sql(sql.to_owned())),
            Err(mysql_async::Error::Server(_)) => return Ok(false),
            Err(error) => return Err(error).with_context(|| sql.to_owned()),
        }
        Ok(true)
    }

    /// Gives the world the tables that the statement names.
    async fn read_tables(&mut self, sql: &str) -> Result<()> {
        const TABLES: &str = "SHOW FULL TABLES FROM app WHERE table_type = 'BASE TABLE'";
        const COLUMNS: &str = "SELECT column_name, data_type, collation_name <=> 'utf8mb4_bin', \
                               extra REGEXP 'VIRTUAL|STORED' FROM information_schema.columns WHERE \
                               table_schema = 'app' AND table_name = ? ORDER BY ordinal_position";

        let words: Vec<&str> = sql.split(|it: char| !it.is_alphanumeric() && it != '_').collect();
        let tables: Vec<(String, String)> = self.conn.query(TABLES).await?;
        self.world.tables.clear();

        for (table, _) in tables.into_iter().filter(|(table, _)| words.contains(&table.as_str())) {
            let column =
                |(name, kind, is_bin, is_generated): (String, String, bool, bool)| Column {
                    name: format!("`{name}`"),
                    // MariaDB's JSON
                    class: if kind == "longtext" && is_bin { Class::Json } else { class_of(&kind) },
                    is_generated,
                };
            let columns = self.conn.exec_map(COLUMNS, (&table,), column).await?;
            self.world.tables.push(Table::new(format!("`{table}`"), columns));
        }

        Ok(())
    }
}

fn class_of(data_type: &str) -> Class {
    match data_type {
        "point" | "geometry" => Class::Geometry,
        _ if data_type.ends_with("int") => Class::Integer,
        _ if data_type.ends_with("blob") || data_type.ends_with("binary") => Class::Binary,
        "decimal" => Class::Decimal,
        "float" | "double" => Class::Float,
        "bit" => Class::Bit,
        "year" => Class::Year,
        "date" => Class::Date,
        "time" => Class::Time,
        "datetime" => Class::DateTime,
        "timestamp" => Class::CommonTimestamp,
        "enum" | "set" => Class::Member,
        "json" => Class::Json,
        "uuid" => Class::Uuid,
        "inet4" => Class::Inet4,
        "inet6" => Class::Inet6,
        _ => Class::Text,
    }
}
