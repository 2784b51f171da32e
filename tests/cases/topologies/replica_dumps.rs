//! `load&sync` with real dumps of a replica, in generated topologies. The table has no key, so a
//! start that is too early or too late changes its rows. The source is the oracle.
//!
//! `DM_SEED` and `DM_SEEDS` select the histories, and `DM_MYDUMPER` another mydumper command.

mod topology;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use dm_model::error::Report;
use dm_tests::{
    Server, ServerKind, Version,
    cluster::{Cluster, Options},
    contents,
    pair::end_of_log,
    server::mysqldump,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::process::Command;

use self::topology::{History, Role, Topology};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tool {
    Mydumper,
    /// Imitated by mydumper: Dumpling has the same format, but omits `gtid_slave_pos`.
    Dumpling,
    MasterData,
    DumpSlave,
    /// Only mariadb-dump records the positions of both options.
    BothOptions,
}

#[tokio::test]
async fn a_former_primary_without_log_slave_updates() -> Result<()> {
    let mut topology = Topology::start(Version::MARIADB_10_11, true).await?;
    let history = History { was_primary: true, has_other_primary: true, ..History::default() };
    let mut rng = StdRng::seed_from_u64(0);
    let dir = tempfile::tempdir()?;

    topology.create(&history, &mut rng).await?;
    let complete = dump(&topology.dumped, Tool::Mydumper, dir.path()).await?;
    let outdated = dump(&topology.dumped, Tool::MasterData, dir.path()).await?;
    topology.write(&history, &mut rng).await?;

    for by_gtid in [false, true] {
        topology.pair.gtid = by_gtid;
        let refusal = load(&mut topology, Role::Primary, &complete).await?;
        ensure!(refusal.is_none(), "{refusal:?}");
    }
    let refusal = load(&mut topology, Role::Primary, &outdated).await?.context("no refusal")?;

    let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
    let cluster = Cluster::start(dir.path(), options).await?;
    let file = dir.path().join("file.yaml").display().to_string();
    std::fs::write(&file, topology.pair.source_yaml())?;
    cluster.dmctl().ok(&["operate-source", "create", &file]).await?;

    for (loader, expected) in [
        (complete, ["\"result\": true", "the source does not have: 9-14-1"]),
        (outdated, ["\"result\": false", &refusal.message]),
    ] {
        topology.pair.instance = loader;
        std::fs::write(&file, topology.pair.task_yaml())?;
        let output = cluster.dmctl().run(&["check-task", &file]).await?.stdout;
        ensure!(expected.iter().all(|text| output.contains(text)), "{output}");
    }

    Ok(())
}

#[tokio::test]
async fn generated_on_mariadb() -> Result<()> {
    generate(Topology::start(Version::MARIADB_10_11, true).await?).await
}

/// mydumper 0.10 records no position of MySQL 8.4.
#[tokio::test]
async fn generated_on_mysql_with_gtids() -> Result<()> {
    generate(Topology::start(Version::MYSQL_8_0, true).await?).await
}

#[tokio::test]
async fn generated_on_mysql_without_gtids() -> Result<()> {
    generate(Topology::start(Version::MYSQL_8_0, false).await?).await
}

async fn generate(mut topology: Topology) -> Result<()> {
    let number =
        |name, default| std::env::var(name).map_or(Ok(default), |text| text.parse::<u64>());
    let first = number("DM_SEED", 0)?;
    let mut tools = vec![Tool::Mydumper, Tool::MasterData, Tool::DumpSlave];
    if topology.dumped.kind() == ServerKind::MariaDb {
        tools.extend([Tool::Dumpling, Tool::BothOptions]);
    }

    for seed in first..first + number("DM_SEEDS", 4)? {
        let mut rng = StdRng::seed_from_u64(seed);
        let history = History {
            logs_updates: seed % 2 == 1,
            was_primary: seed % 4 >= 2,
            has_other_primary: rng.random_bool(0.4),
            has_errant: rng.random_bool(0.4),
            n_extra_domains: rng.random_range(0..3),
        };
        eprintln!("seed {seed}: {history:?}");
        topology.create(&history, &mut rng).await?;

        let dir = tempfile::tempdir()?;
        let mut loaders = Vec::new();
        for &tool in &tools {
            loaders.push((tool, dump(&topology.dumped, tool, dir.path()).await?));
        }
        topology.write(&history, &mut rng).await?;

        for (tool, loader) in loaders {
            for (role, by_gtid) in topology.sources(&history) {
                // A known limit: nothing in such a dump shows that it is another server's.
                if !topology.has_gtids && tool == Tool::MasterData && role != Role::Dumped {
                    continue;
                }

                topology.pair.gtid = by_gtid;
                let case = format!("seed {seed}, {tool:?}, {role:?}, by GTID: {by_gtid}");
                let checked = check(&mut topology, &history, tool, role, &loader).await;
                eprintln!("{case}: {}", checked.context(case.clone())?);
            }
        }
    }

    Ok(())
}

/// A load may only be refused if the dump lacks evidence. If one of the listed positions is right,
/// the load then succeeds with its `meta`. Returns the outcome for the log.
async fn check(
    topology: &mut Topology,
    history: &History,
    tool: Tool,
    role: Role,
    loader: &str,
) -> Result<String> {
    let Some(Report { code, message, .. }) = load(topology, role, loader).await? else {
        return Ok("loaded".to_owned());
    };

    let has_all_positions = matches!(tool, Tool::Mydumper | Tool::BothOptions);
    let is_plain =
        !history.has_errant && !history.has_other_primary && history.n_extra_domains == 0;
    let is_clear = match role {
        Role::Dumped => true,
        // A former primary's errant transaction looks like one that the failover has lost.
        Role::Primary => !(history.was_primary && history.has_errant),
        Role::Sibling => topology.pair.gtid && is_plain,
    };
    ensure!(!(topology.has_gtids && has_all_positions && is_clear), "{message}");
    ensure!([63420, 63421].contains(&code), "{code}: {message}");

    let label = match role {
        _ if message.contains("without them") => "`. The dump",
        Role::Dumped if has_all_positions => "` for the dumped server",
        Role::Primary if has_all_positions => "` for the primary",
        Role::Dumped | Role::Primary | Role::Sibling => return Ok(format!("refused: {message}")),
    };
    let meta = message.split_once(label).and_then(|(before, _)| before.rsplit('`').next());
    let meta = meta.context(message.clone())?;

    let refusal = load(topology, role, &format!("{loader}, {meta}")).await?;
    ensure!(refusal.is_none(), "{refusal:?}");

    Ok(format!("chosen: {message}"))
}

/// Runs a new task until it fails, or has caught up. In that case the rows must equal the source's.
async fn load(topology: &mut Topology, role: Role, instance: &str) -> Result<Option<Report>> {
    topology.pair.source_port = Some(topology.server(role).port());
    topology.pair.instance = format!("{instance}, block-allow-list: b");

    let pair = &topology.pair;
    let source = topology.server(role);
    pair.on_target(&["DROP DATABASE IF EXISTS shop", "DROP DATABASE IF EXISTS dm_meta"]).await?;

    let end = end_of_log(source).await?.position;
    let run = pair.spawn().await?;
    let waited = run.until("it catches up", |it| it.is_synced && it.source.position >= end).await;
    if run.ended.is_finished() {
        return Ok(Some(run.failure().await?.report));
    }

    waited?;
    run.drain().await?;
    contents::same((source, "shop"), (&pair.target, "shop")).await?;

    Ok(None)
}

/// Returns the task's `loader` key.
async fn dump(server: &Server, tool: Tool, parent: &Path) -> Result<String> {
    let dir = parent.join(format!("{tool:?}"));
    let file = dir.join("shop.sql");
    std::fs::create_dir(&dir)?;

    let program = std::env::var("DM_MYDUMPER").unwrap_or_else(|_| "mydumper".to_owned());
    let mydumper = format!("{program} -h 127.0.0.1 -P {} -u dm -p dm -B shop -o .", server.port());
    match tool {
        Tool::Mydumper => shell(&dir, &mydumper).await?,
        Tool::Dumpling => {
            shell(&dir, &mydumper).await?;
            shell(&dir, "sed -i '/SHOW SLAVE/,$s/GTID:.*/GTID:/' metadata").await?;
        }
        Tool::MasterData => mysqldump::run(server, &file, &["--master-data=2", "shop"]).await?,
        Tool::DumpSlave => mysqldump::run(server, &file, &["--dump-slave=2", "shop"]).await?,
        Tool::BothOptions => {
            mysqldump::run(server, &file, &["--master-data=2", "--dump-slave=2", "shop"]).await?;
        }
    }

    Ok(format!("loader: {{dir: '{}'}}", dir.display()))
}

async fn shell(dir: &Path, script: &str) -> Result<()> {
    let output = Command::new("sh").args(["-c", script]).current_dir(dir).output().await?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
