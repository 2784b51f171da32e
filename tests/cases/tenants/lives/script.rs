//! A life as data. Its text has one JSON value on each line, and can be edited and played again.

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

pub(super) struct Script {
    pub(super) setup: Setup,
    pub(super) steps: Vec<Step>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) seed: u64,
    /// With a shard column, all tenants use the same ids.
    pub(super) has_shard_column: bool,
    pub(super) n_masters: usize,
    pub(super) reference_tables: Vec<String>,
    /// DM's account in the sources may read only the databases of [`Step::Grant`].
    #[serde(default)]
    pub(super) has_narrow_grants: bool,
}

/// A tenant's database on one of the servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Shard {
    pub(super) server_idx: usize,
    pub(super) tenant: u32,
}

/// `Migrate` and `AddServer` are the only commands that DM gets.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Step {
    /// Names what the next steps do.
    Event(String),
    /// Starts the task with these further flags.
    Migrate(String),
    /// Repeats `migrate` with the third server.
    AddServer,
    /// Lets DM's narrow account read the database.
    Grant(Shard),
    /// Creates the database, and runs statements in it.
    Create(Shard, String),
    /// The application does not write to this tenant meanwhile.
    Sql(Shard, String),
    /// Makes the tenant's dump from these statements, in a database that DM does not migrate.
    Template(Shard, String),
    /// Makes the tenant's dump from one table, or from all.
    Dump(Shard, Option<String>),
    Load(Shard),
    LoadUnlogged(Shard),
    /// The application writes a few rows, and then keeps writing in the background.
    Open(Shard),
    Close(Shard),
    SleepMs(u64),
    /// Sleeps until the life has lasted this long.
    SleepUntilMs(u64),
    /// Samples what the processes and DM's tables need.
    Measure,
    /// Kills the worker of this server's source.
    KillWorker(usize),
    /// Stops that worker with SIGSTOP, so that the source lags.
    FreezeWorker(usize),
    KillLeader,
    FreezeLeader,
    /// Restarts or continues all processes.
    Heal,
    /// The user adds a table to the target, and a row to a table that this tenant then drops. Each
    /// later check demands both.
    Archive(Shard),
    /// Stops all writes until the target is the union of the shards.
    Check,
    /// Stops all writes until DM's own verdict agrees.
    Checklist,
}

impl Script {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut lines = text.lines();
        let setup = serde_json::from_str(lines.next().context("an empty script")?)?;
        let steps = lines.map(serde_json::from_str).collect::<Result<_, _>>()?;
        Ok(Self { setup, steps })
    }

    pub(super) fn adds_server(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::AddServer))
    }

    pub(super) fn to_text(&self) -> Result<String> {
        let mut lines = vec![serde_json::to_string(&self.setup)?];
        for step in &self.steps {
            lines.push(serde_json::to_string(step)?);
        }
        Ok(lines.join("\n"))
    }
}

impl Setup {
    /// DM's account in the sources.
    pub(super) fn account(&self) -> String {
        if self.has_narrow_grants { format!("narrow{}", self.seed) } else { "dm".to_owned() }
    }

    pub(super) fn first_id(&self, tenant: u32) -> u32 {
        if self.has_shard_column { 1 } else { tenant * 1_000 }
    }
}
