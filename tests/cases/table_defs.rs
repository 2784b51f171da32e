//! Compares the tracker with real servers: after each DDL of some hundred random histories, the
//! computed table definition must equal the server's. Where the history is about columns, a row
//! follows each DDL, and a task has to bring it to the target. `DM_DDL_HISTORIES` sets the number
//! of histories, `DM_SEED` the first of them; a difference is printed with its seed.

mod compare;
mod history;
mod random_ddl;
mod random_keys;
mod replicated_keys;

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use dm_tests::{Pair, Server, ServerKind, ServerOptions, Version, contents};

use self::history::{History, Source};

/// The number of DDLs that are tried in the history of one table.
const N_STATEMENTS: usize = 12;

fn from_env(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}

fn seeds(n_by_default: u64) -> Range<u64> {
    let first = from_env("DM_SEED", 1);
    first..first + from_env("DM_DDL_HISTORIES", n_by_default)
}

fn judge(version: Version, histories: &[History]) -> Result<()> {
    let n_played: usize = histories.iter().map(History::n_played).sum();
    let wrong: Vec<&str> = histories.iter().filter_map(History::difference).collect();
    ensure!(
        wrong.is_empty(),
        "{} of {n_played} definitions differ on {version}\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    ensure!(
        n_played > 2 * histories.len(),
        "{version} refused nearly everything: {n_played} statements"
    );

    println!("{version}: {n_played} statements in {} histories", histories.len());

    Ok(())
}

/// All histories make one step, and then their rows are compared.
async fn play_columns(kind: ServerKind) -> Result<()> {
    let pair = Pair::start(kind, kind, true).await?;
    let run = pair.begin().await?;
    let mut source = Source::new(&pair.source).await?;
    let mut histories = Vec::new();
    for seed in seeds(150) {
        histories.push(History::of_columns(&mut source, seed).await?);
    }

    let mut from = pair.source.session().await?;
    let mut to = pair.target.session().await?;
    for _ in 0..N_STATEMENTS {
        let mut changed = Vec::new();
        for history in &mut histories {
            if history.advance(&mut source).await? {
                history.insert_row(&mut source).await?;
                changed.push(history);
            }
        }

        pair.settle(&run).await?;
        for history in changed {
            let name = history.name();
            let same =
                contents::same_table((&mut from, std::slice::from_ref(name)), (&mut to, name))
                    .await;
            same.with_context(|| history.to_string())?;
            history.delete_row(&mut source).await?;
        }
    }

    run.drain().await?;
    judge(kind.into(), &histories)
}

async fn play_keys(version: Version) -> Result<()> {
    let server = Server::start(version, ServerOptions::default()).await?;
    let mut source = Source::new(&server).await?;
    let mut histories = Vec::new();
    for seed in seeds(40) {
        let mut history = History::of_keys(&mut source, seed).await?;
        for _ in 0..N_STATEMENTS {
            history.advance(&mut source).await?;
        }
        histories.push(history);
    }

    judge(version, &histories)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn definitions_and_rows_are_those_of_mariadb() -> Result<()> {
    play_columns(ServerKind::MariaDb).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn definitions_and_rows_are_those_of_mysql() -> Result<()> {
    play_columns(ServerKind::MySql).await
}

/// `DM_SERVERS='mysql-5.7 mariadb-11.8'` chooses other versions than those that most tests use.
#[tokio::test]
async fn keys_are_those_of_the_servers() -> Result<()> {
    let versions: Vec<Version> = match std::env::var("DM_SERVERS") {
        Ok(wanted) => {
            Version::ALL.into_iter().filter(|it| wanted.contains(&it.to_string())).collect()
        }
        Err(_) => ServerKind::ALL.map(Version::from).into(),
    };
    ensure!(!versions.is_empty(), "DM_SERVERS names no known server");

    for version in versions {
        play_keys(version).await?;
    }

    Ok(())
}
