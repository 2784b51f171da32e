//! Generated lives of tenants, which must each end as the union of the shards without a command.
//! A failed life stops no other. docs/development/proofs.md lists the environment variables.

mod application;
mod archive;
mod generator;
mod measurements;
mod player;
mod script;
mod soak;
mod traffic;

use std::{env, fs, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, ServerOptions, Version};
use futures::future::try_join_all;
use parking_lot::Mutex;

use self::{application::Application, player::Site, script::Script};
use super::shards::Shards;

#[tokio::test]
async fn lives_end_merged_in_mariadb() -> Result<()> {
    Box::pin(play_all(Version::MARIADB_10_11, Version::MARIADB_10_11, scripts()?)).await
}

#[tokio::test]
async fn lives_end_merged_in_mysql() -> Result<()> {
    Box::pin(play_all(Version::MYSQL_8_4, Version::MYSQL_8_4, scripts()?)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn lives_end_merged_in_tidb() -> Result<()> {
    Box::pin(play_all(Version::MARIADB_10_11, Version::TIDB, scripts()?)).await
}

/// Each of these has failed once. Whether it meets the same race again depends on its timing.
#[tokio::test]
async fn lives_that_have_found_bugs_end_merged() -> Result<()> {
    let mut scripts = Vec::new();
    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/cases/tenants/lives/found"))? {
        scripts.push(Script::parse(&fs::read_to_string(entry?.path())?)?);
    }

    Box::pin(play_all(Version::MARIADB_10_11, Version::MARIADB_10_11, scripts)).await
}

async fn play_all(source: Version, target: Version, mut scripts: Vec<Script>) -> Result<()> {
    let app = Application::read()?;
    let n_lives = scripts.len();
    let adds_server = scripts.iter().any(Script::adds_server);
    scripts.reverse();
    let queue = Mutex::new(scripts);

    let mut options = ServerOptions::default().with_server_id(3);
    if target != Version::TIDB {
        options = options.with("--max-connections=2000");
    }
    let target = Server::start(target, options).await?;
    let lanes = (0..number("DM_LIVES_AT_ONCE", 3)?).take(n_lives);
    let lanes = lanes.map(|_| Box::pin(play_in_turn(&app, (source, adds_server), &target, &queue)));

    let failed = try_join_all(lanes).await?.concat();
    ensure!(failed.is_empty(), "{} of {n_lives} lives failed: {failed:?}", failed.len());
    Ok(())
}

fn scripts() -> Result<Vec<Script>> {
    if let Ok(paths) = env::var("DM_LIFE") {
        return paths.split(',').map(|path| Script::parse(&fs::read_to_string(path)?)).collect();
    }

    let app = Application::read()?;
    let first = number("DM_SEED", 1)?;
    let seeds = first..first + number("DM_LIVES", 3)?;
    let n_events = number("DM_LIFE_EVENTS", 6)?.try_into()?;
    let without = env::var("DM_WITHOUT").unwrap_or_default();
    let without: Vec<&str> = without.split(',').collect();
    Ok(seeds.map(|seed| generator::generate(&app, seed, n_events, &without)).collect())
}

/// Plays scripts of the queue on two sources, or three if one of them `adds_server`, and returns
/// the seeds that failed. Concurrent lives share no source, because each task would read the binlog
/// events of all.
async fn play_in_turn(
    app: &Application,
    (source, adds_server): (Version, bool),
    target: &Server,
    queue: &Mutex<Vec<Script>>,
) -> Result<Vec<u64>> {
    let first = Server::start(source, ServerOptions::default()).await?;
    let second = Server::start(source, ServerOptions::default().with_server_id(2)).await?;
    let mut third = None;
    if adds_server {
        third = Some(Server::start(source, ServerOptions::default().with_server_id(4)).await?);
    }
    let shards = Shards { servers: [&first, &second], added: third.as_ref(), prefix: "t_" };
    let limit = Duration::from_secs(number("DM_LIFE_WAIT", 300)?);
    let site = Site { app, shards, target, programs: Path::new(""), limit };

    let mut failed = Vec::new();
    for script in std::iter::from_fn(|| queue.lock().pop()) {
        let seed = script.setup.seed;
        let folder = tempfile::Builder::new().prefix(&format!("life-{seed}-")).tempdir()?;
        fs::write(folder.path().join("script"), script.to_text()?)?;

        match Box::pin(player::play(&site, &script, folder.path())).await {
            Ok(history) => println!("life {seed} passed: {history}"),
            Err(error) => {
                let folder = folder.keep();
                println!("life {seed} FAILED: {error:#}\nscript and logs: {}", folder.display());
                failed.push(seed);
            }
        }

        for (server_idx, tenant) in shards.present().await? {
            shards.on(server_idx, tenant, "DROP DATABASE t_{t}").await?;
        }
        target.execute(&[&format!("DROP DATABASE IF EXISTS app{seed}")]).await?;
    }
    Ok(failed)
}

fn number(variable: &'static str, default: u64) -> Result<u64> {
    env::var(variable).map_or(Ok(default), |text| text.parse().context(variable))
}
