//! One life that lasts `DM_SOAK` seconds, and prints what DM's processes and tables have needed
//! over time. It fails if the rows differ, and leaves it to the reader to judge any growth.

use std::{fs, time::Duration};

use anyhow::Result;
use dm_tests::{Server, ServerOptions, Version, process::copy_programs};

use super::{
    application::Application,
    generator, measurements, number,
    player::{self, Site},
};
use crate::tenants::shards::Shards;

#[tokio::test]
#[ignore = "takes hours: make soak-merge"]
async fn measure_a_long_life() -> Result<()> {
    let app = Application::read()?;
    let duration_ms = number("DM_SOAK", 7200)? * 1000;
    let script = generator::long_life::generate(&app, number("DM_SEED", 1)?, duration_ms);

    let folder = tempfile::Builder::new().prefix("soak-merge-").tempdir()?.keep();
    fs::write(folder.join("script"), script.to_text()?)?;
    println!("script, logs and {}: {}", measurements::FILE, folder.display());

    let programs = tempfile::tempdir()?;
    copy_programs(programs.path())?;

    let options = |server_id| ServerOptions::default().with_server_id(server_id);
    let first = Server::start(Version::MARIADB_10_11, options(1)).await?;
    let second = Server::start(Version::MARIADB_10_11, options(2)).await?;
    let target = Server::start(Version::MARIADB_10_11, options(3)).await?;
    let site = Site {
        app: &app,
        shards: Shards { servers: [&first, &second], added: None, prefix: "t_" },
        target: &target,
        programs: programs.path(),
        limit: Duration::from_secs(number("DM_LIFE_WAIT", 300)?),
    };

    let outcome = Box::pin(player::play(&site, &script, &folder)).await;
    if let Ok(table) = fs::read_to_string(folder.join(measurements::FILE)) {
        println!("{table}");
    }

    println!("{}\nthe target is the union of the shards", outcome?);
    Ok(())
}
