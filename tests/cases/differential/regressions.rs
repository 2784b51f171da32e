//! Histories that once had a wrong result, as scripts in `regressions/`. A script has the format in which [`History`]
//! is printed. `DM_REGRESSION=NAME` plays only one.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use dm_tests::Version;

use super::{
    history::History,
    play::{Outcome, play},
    random::start,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn histories_that_were_found_end_equal() -> Result<()> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("cases/differential/regressions");
    let mut by_servers: BTreeMap<String, Vec<(String, History)>> = BTreeMap::new();
    for file in fs::read_dir(&folder).with_context(|| format!("read {}", folder.display()))? {
        let path = file?.path();
        let name = path.file_stem().context("a name")?.to_string_lossy().into_owned();
        if std::env::var("DM_REGRESSION").is_ok_and(|only| only != name) {
            continue;
        }
        let history = History::parse(&fs::read_to_string(&path)?).with_context(|| name.clone())?;
        let pair = format!("{} to {}", history.servers.source, history.servers.target);
        by_servers.entry(pair).or_default().push((name, history));
    }
    let mut failures = Vec::new();
    for (pair, histories) in by_servers {
        let servers = histories[0].1.servers;
        // `TIDB_SERVER` names TiDB's program; it is not fetched.
        let has_tidb = servers.target == Version::TIDB && std::env::var("TIDB_SERVER").is_ok();
        if let Err(error) =
            servers.source.get().and_then(|_| if has_tidb { Ok(()) } else { servers.target.get().map(drop) })
        {
            println!("{pair} left out: {error:#}");
            continue;
        }
        let servers = start(servers).await?;
        for (name, history) in histories {
            let outcome = play(&servers, &history).await.with_context(|| name.clone())?;
            if outcome != Outcome::Same {
                failures.push(format!("{name}, {pair}: {outcome:#?}"));
            }
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
