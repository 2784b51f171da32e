//! Finds how the command differs from the migration's earlier run, and asks for consent. A source
//! without a URL is removed only if a flag names it, or if it is proven to have no rows.

mod references;
mod update;

use std::{
    io::{self, IsTerminal},
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use dm_config::SourceConfig;
use dm_migration::{
    Migration,
    change::{Answers, Change, Earlier, Known},
    code::{MISSING_SOURCE, NO_CONSENT, refusal},
    start::Start,
};
use dm_model::{Argument, TableName, error::Report, human};
use dm_preflight::{Server, Servers};
use dm_proto::pb::ListConfigsResponse;
use tokio::time::timeout;

use self::references::Replacement;
use super::screen::Screen;
use crate::{args::migrate::ChangeFlags, out};

/// A source without a URL that takes longer to show its tables counts as not answering.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// How the command line differs from the stored migration; not a difference of validation. The
/// default is no difference.
#[derive(Default)]
pub(super) struct Difference {
    change: Change,
    leaving: Vec<OmittedSource>,
    /// The reference tables whose rows in the target are replaced by those of a new origin.
    replacements: Vec<Replacement>,
}

/// A source without a URL.
struct OmittedSource {
    source: Known,
    contents: Contents,
    /// Whether `--remove-source` names it.
    is_named: bool,
}

/// What the migrated tables of a source without a URL contain.
#[derive(PartialEq, Eq)]
enum Contents {
    /// They have no rows, apart from its copies of the reference tables.
    Empty,
    RowsIn(TableName),
    /// The source could not be read, or what it showed proves nothing.
    NotChecked,
}

impl Difference {
    /// Also gives `migration` its source IDs and the origins of its reference tables.
    pub(super) async fn find(
        migration: &mut Migration,
        servers: &mut Servers,
        stored: &ListConfigsResponse,
        flags: &ChangeFlags,
    ) -> Result<Self> {
        let task = stored.tasks.get(&migration.name).map(String::as_str);
        let checkpoints = servers.target.checkpoints(&migration.name).await?;
        let earlier =
            Earlier::new(migration, task, |id| stored.sources.get(id), checkpoints.clone());
        if earlier.is_empty() {
            return Ok(Self::default());
        }

        let mut observed = Vec::new();
        for server in &mut servers.sources {
            observed.push(server.observe().await?);
        }

        let answers = Answers {
            same: flags.same_source.clone(),
            new: flags.new_source.clone(),
            remove: flags.remove_source.clone(),
        };
        let change = Change::of(migration, &earlier, &observed, &answers)?;
        dm_preflight::check_new_targets(migration, &mut servers.target, &change.new_targets)
            .await?;

        let mut leaving = Vec::new();
        for source in &change.removed {
            let inspected =
                timeout(INSPECTION_TIMEOUT, Box::pin(contents(migration, source, stored))).await;
            leaving.push(OmittedSource {
                source: source.clone(),
                contents: inspected.ok().flatten().unwrap_or(Contents::NotChecked),
                is_named: answers.removes(source),
            });
        }

        let replacements = Replacement::list(migration, task, &checkpoints, &observed)?;
        Ok(Self { change, leaving, replacements })
    }

    /// Fails if the new copy of a reference table would remove a key from the target.
    pub(super) async fn check_replacements(&self, migration: &Migration) -> Result<()> {
        for replacement in &self.replacements {
            replacement.check(migration).await?;
        }

        Ok(())
    }

    /// Shows the difference, and fails unless the user accepts it.
    pub(super) fn agree(&self, start: Start, flags: &ChangeFlags, screen: &Screen) -> Result<()> {
        if self.change.lines.is_empty() {
            return Ok(());
        }
        screen.print("Change", &out::printable(&self.change.lines.join("\n")));

        let mut forgotten = Vec::new();
        for OmittedSource { source, contents, .. } in
            self.leaving.iter().filter(|one| !one.is_named)
        {
            let reason = match contents {
                // Only an existing subtask can still replicate the DELETEs.
                Contents::Empty if start == Start::Resume => continue,
                Contents::Empty => "its last changes may not be in the target".to_owned(),
                Contents::RowsIn(table) => format!("it still has rows in {table}"),
                Contents::NotChecked => "dmctl cannot read its tables".to_owned(),
            };
            forgotten.push((source, reason));
        }
        if !forgotten.is_empty() {
            bail!(missing(&forgotten));
        }

        ensure!(flags.yes || is_confirmed()?, refusal(NO_CONSENT, "nothing was changed"));
        Ok(())
    }
}

/// Reads a source with its stored login. `None` if that proves nothing.
async fn contents(
    migration: &Migration,
    source: &Known,
    stored: &ListConfigsResponse,
) -> Option<Contents> {
    let (config, _) = SourceConfig::parse(stored.sources.get(&source.id)?).ok()?;
    let mut server = Server::connect(source.to_string(), config.database(None).ok()?).await.ok()?;

    let is_sharded = |table: &&TableName| {
        source.target_of(table).is_some_and(|target| !migration.is_reference(&target))
    };
    let all = server.table_names().await.ok()?;
    let tables: Vec<&TableName> = all.iter().filter(is_sharded).collect();

    // The account may have lost its privileges, or the address may lead to another server.
    if tables.is_empty() || !source.has_read(&server.facts().server_uuid) {
        return None;
    }

    let have_rows = server.have_rows(&tables).await.ok()?;
    let filled = tables.into_iter().zip(have_rows).find(|(_, has_rows)| *has_rows);
    Some(filled.map_or(Contents::Empty, |(table, _)| Contents::RowsIn(table.clone())))
}

/// Each source comes with the reason why it cannot simply be removed.
fn missing(sources: &[(&Known, String)]) -> Report {
    let clauses =
        sources.iter().map(|(source, reason)| format!("source {source} has no URL, and {reason}"));
    let flags: Vec<String> = sources
        .iter()
        .map(|(source, _)| format!("--remove-source {}", source.name().quoted()))
        .collect();

    refusal(MISSING_SOURCE, human::short_list_of_clauses(clauses)).with_workaround(format!(
        "Add the URL. To stop replicating from the server, and keep its rows in the target, add {}",
        flags.join(" ")
    ))
}

/// Asks only a user who has seen the difference.
fn is_confirmed() -> Result<bool> {
    if !(io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal()) {
        return Ok(false);
    }

    out::complain("Type yes to apply this change: ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(answer.trim() == "yes")
}
