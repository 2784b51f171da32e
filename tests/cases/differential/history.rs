//! A history: the statements in a source, and the events of the workers that replicate it. It can
//! be printed as a script, edited, and executed again.

use std::fmt;

use anyhow::{Context as _, Result};
use dm_tests::{ServerKind, Version};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{
    column::pick,
    ddl,
    fk_group::FkGroup,
    fk_group_ddl,
    layout::Layout,
    shards::Shards,
    step::{Start, Step},
    switches::{FOREIGN_KEYS, Switches},
    world::{Servers, World},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct History {
    pub(crate) servers: Servers,
    pub(crate) steps: Vec<Step>,
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "-- {} to {}", self.servers.source, self.servers.target)?;
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

const SESSIONS: &[&str] = &[
    "SET sql_mode = ''",
    "SET sql_mode = 'ALLOW_INVALID_DATES'",
    "SET sql_mode = 'STRICT_TRANS_TABLES,NO_ZERO_IN_DATE,NO_ZERO_DATE'",
    "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'",
    "SET sql_mode = 'NO_BACKSLASH_ESCAPES'",
    "SET sql_mode = 'PIPES_AS_CONCAT,PAD_CHAR_TO_FULL_LENGTH'",
    "SET time_zone = '+05:30'",
    "SET time_zone = '-08:00'",
    "SET NAMES latin1",
    "SET NAMES utf8mb4",
    "SET NAMES utf8mb4",
    // With both off, MariaDB logs rows that INSERT IGNORE has left out.
    "SET foreign_key_checks = 0, unique_checks = 1",
    "SET foreign_key_checks = 1, unique_checks = 0",
];

impl History {
    /// Creates the history for a seed. Every third one is about foreign keys.
    pub(crate) fn new(seed: u64, servers: Servers, switches: &Switches) -> Self {
        if switches.is_only(FOREIGN_KEYS) || seed.is_multiple_of(3) && switches.is_on(FOREIGN_KEYS)
        {
            return Self {
                servers,
                steps: of_fk_group(&mut StdRng::seed_from_u64(seed), servers.source, switches),
            };
        }
        Self { servers, steps: of_world(World::new(seed, servers), switches) }
    }

    /// Reads a history from its text.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let first = lines
            .next()
            .and_then(|line| line.strip_prefix("-- "))
            .context("begin with `-- SOURCE to TARGET`")?;
        let (source, target) =
            first.split_once(" to ").context("begin with `-- SOURCE to TARGET`")?;

        let version = |name: &str| {
            let found = Version::ALL
                .into_iter()
                .chain([Version::TIDB, Version::MARIADB_10_5])
                .find(|version| version.to_string() == name);
            found.with_context(|| format!("find a server called {name}"))
        };
        let servers = Servers { source: version(source)?, target: version(target)? };

        Ok(Self { servers, steps: lines.map(Step::parse).collect::<Result<_>>()? })
    }
}

fn of_world(mut world: World, switches: &Switches) -> Vec<Step> {
    const N_STEPS: usize = 50;

    let layout = Layout::new(&mut world.rng, switches);
    let copies = world.rng.random_bool(0.6);
    let starts_at = world.rng.random_range(0..if copies { 20 } else { N_STEPS });
    let dumps_at =
        (!copies && world.rng.random_bool(0.5)).then(|| world.rng.random_range(0..=starts_at));

    // The task would not know all tables that go with a schema (docs/special/shard-merge.md).
    world.may_drop_schemas = dumps_at.is_none() || layout == Layout::Plain;

    let mut first = vec!["SET sql_mode = 'ALLOW_INVALID_DATES'".to_owned()];
    first.extend(two_phases(&mut world.rng, world.servers.source));
    for (schemas, n_tables) in layout.schemas().iter().zip([3, 2]).rev() {
        first.extend(world.add_source(schemas, n_tables));
    }

    let (mut shards, statements) = Shards::new(&mut world.rng, layout.schemas_of_shards());
    let mut steps: Vec<Step> = first.into_iter().chain(statements).map(Step::Sql).collect();
    for n in 0..N_STEPS {
        if dumps_at == Some(n) {
            steps.push(Step::Dump);
        }
        if n == starts_at {
            steps.push(Step::Start(if copies { Start::Copy } else { Start::Follow }));
        }

        let has_started = n > starts_at;
        match world.rng.random_range(0..100) {
            0..3 if has_started => steps.push(Step::Kill),
            3..5 if has_started => steps.push(Step::Move),
            5..7 if has_started => steps.push(Step::Compare),
            7..12 => steps.push(Step::Sql(pick(&mut world.rng, SESSIONS).to_owned())),
            12..45 => {
                let (name, make) = pick(&mut world.rng, ddl::KINDS);
                if !switches.is_on(name) {
                    continue;
                }

                if has_started && world.rng.random_bool(0.08) {
                    steps.push(Step::LoseAnswer);
                }
                steps.extend(make(&mut world).unwrap_or_default().into_iter().map(Step::Sql));

                // a table without rows would not show whether its definition is right
                let at = world.some_table();
                steps.extend(world.insert(at).map(Step::Sql));
            }
            45..60 => steps.extend(transaction(&mut world)),
            60..76 if layout == Layout::TwoSources => {
                steps.extend(
                    shards
                        .statements(&mut world.rng)
                        .into_iter()
                        .chain([world.change_source()])
                        .map(Step::Sql),
                );
            }
            _ => steps.extend(row(&mut world)),
        }
    }

    steps.splice(0..0, layout.rules(&mut world.rng, &world.table_names));
    steps
}

fn of_fk_group(rng: &mut StdRng, source: Version, switches: &Switches) -> Vec<Step> {
    const N_STEPS: usize = 60;

    let sql = |text: &str| Step::Sql(text.to_owned());
    let layout = Layout::new(rng, switches).min(Layout::Routed);
    let (mut fk_group, statements) = FkGroup::new(rng, layout.schemas()[0]);
    let mut steps: Vec<Step> =
        two_phases(rng, source).into_iter().chain(statements).map(Step::Sql).collect();
    let start = if rng.random_bool(0.5) { Start::Copy } else { Start::Follow };
    if start == Start::Follow && rng.random_bool(0.7) {
        steps.push(Step::Dump);
    }

    let starts_at = rng.random_range(0..N_STEPS / 3);
    for n in 0..N_STEPS {
        match rng.random_range(0..100) {
            _ if n == starts_at => steps.push(Step::Start(start)),
            0..3 if n > starts_at => steps.push(Step::Kill),
            3..5 if n > starts_at => steps.push(Step::Move),
            5..10 if n > starts_at => steps.push(Step::Compare),
            10..22 => steps
                .extend(fk_group_ddl::any(&mut fk_group, rng, source).into_iter().map(Step::Sql)),
            _ => {
                steps.push(sql("BEGIN"));
                steps.extend(
                    (0..rng.random_range(1..4)).flat_map(|_| fk_group.rows(rng)).map(Step::Sql),
                );
                steps.push(sql("COMMIT"));
            }
        }
    }

    steps.splice(0..0, layout.rules(rng, &fk_group.table_names));
    steps
}

/// MariaDB then logs an ALTER twice: when it begins, and when it ends or fails.
fn two_phases(rng: &mut StdRng, source: Version) -> Option<String> {
    (source.kind == ServerKind::MariaDb && rng.random_bool(0.3))
        .then(|| "SET binlog_alter_two_phase = ON".to_owned())
}

fn row(world: &mut World) -> Option<Step> {
    let at = world.some_table();
    let sql = if world.rng.random_bool(0.5) { world.insert(at) } else { world.change(at) };
    sql.map(Step::Sql)
}

fn transaction(world: &mut World) -> Vec<Step> {
    let mut steps = vec![Step::Sql("BEGIN".to_owned())];
    for _ in 0..world.rng.random_range(1..7) {
        match world.rng.random_range(0..12) {
            0 => steps.push(Step::Sql("SAVEPOINT s".to_owned())),
            1 => steps.push(Step::Sql("ROLLBACK TO SAVEPOINT s".to_owned())),
            _ => steps.extend(row(world)),
        }
    }

    let end = if world.rng.random_bool(0.1) { "ROLLBACK" } else { "COMMIT" };
    steps.push(Step::Sql(end.to_owned()));
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_is_its_text_and_its_seed() {
        let servers = Servers { source: Version::MYSQL_5_7, target: Version::MARIADB_10_11 };
        for seed in 0..50 {
            let history = History::new(seed, servers, &Switches::default());
            assert_eq!(history, History::new(seed, servers, &Switches::default()));
            assert_eq!(History::parse(&history.to_string()).unwrap(), history, "seed {seed}");
        }
    }
}
