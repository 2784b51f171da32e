//! Compares a command line with an earlier run of its migration: which sources and tables join or
//! leave, and what the stored task file becomes.
//!
//! The difference is computed anew by each run of `dmctl migrate`, so a run may end between any two
//! of its steps.
//!
//! The command line states the whole migration, and each run sends its difference from the stored
//! task as one update. Separate commands to add and remove a shard would leave the command that
//! resumes the migration out of date. Generating the task file again would discard the user's
//! filters.
//!
//! Checkpoints and the shard column depend on stable source IDs. So a URL is the known source that
//! has its address and databases, and a new source gets an ID that was never used. The server's
//! UUID cannot identify a source: a clone keeps it, and a promoted replica does not. If a new
//! address may be a known source, a flag must say which; `--yes` does not decide that.

mod identity;
mod known;
mod task_file;

use std::collections::BTreeSet;

use dm_model::{TableName, error::Report, human::short_list};
use dm_rules::reference;

pub use self::{
    identity::{Answers, Observed},
    known::{Checkpoint, Earlier, Known},
};
use crate::{
    code::{OTHER_ARGUMENTS, refusal},
    migration::{Migration, Source},
    references::covers,
};

/// What a run changes. The default is nothing.
#[derive(Debug, Default)]
pub struct Change {
    /// The IDs of the sources that join.
    pub added: Vec<String>,
    /// The IDs of the sources that have another address.
    pub moved: Vec<String>,
    pub removed: Vec<Known>,
    /// The target tables that no source has written to so far.
    pub new_targets: BTreeSet<TableName>,
    /// Whether the command's block-allow lists and routes replace the stored ones. Otherwise those
    /// stay, with whatever the user has edited.
    pub replaces_rules: bool,
    /// The difference, for the user. Empty if there is nothing to consent to.
    pub lines: Vec<String>,
}

impl Change {
    /// Gives the sources of `migration` their IDs and the reference tables their origins.
    /// `observed` is in the order of the sources.
    ///
    /// # Errors
    /// A server cannot be identified, an answer is invalid, a table would get another target, or
    /// the new selection would be refused in a new migration.
    pub fn of(
        migration: &mut Migration,
        earlier: &Earlier,
        observed: &[Observed],
        answers: &Answers,
    ) -> Result<Self, Report> {
        identity::assign_ids(migration, earlier, observed, answers)?;
        for source in &mut migration.sources {
            if let Some(rules) = earlier.source(&source.id).and_then(|known| known.rules.as_ref()) {
                source.keep_case_of(&rules.patterns)?;
            }
        }

        let sources = migration.sources.iter().zip(observed);
        let selected: Vec<Vec<TableName>> =
            sources.map(|(source, server)| server.selected_by(source).cloned().collect()).collect();

        let mut change = Self::default();
        change.compare_sources(migration, earlier);
        change.replaces_rules =
            !(earlier.has_same_selection && change.added.is_empty() && change.removed.is_empty());

        // The same command leaves a lost origin to the workers, which compare all copies first.
        // They choose only in a task that replicates, and whose copy has begun.
        let references = earlier.reference_tables(migration);
        let has_begun = |rule: &reference::Rule| {
            earlier.source(&rule.source_id).is_some_and(|known| known.checkpoint.rules.is_some())
        };
        let origins =
            if change.replaces_rules || migration.copy_only || !references.iter().all(has_begun) {
                migration.with_present_origins(&selected, &references)?
            } else {
                references.clone()
            };
        migration.choose_origins(&selected, &origins)?;
        migration.check_references(&selected)?;

        // If anything joins, the selection must pass the checks of a new migration.
        if change.replaces_rules && change.compare_tables(migration, earlier, observed)? {
            migration.check_changed_selection(&selected, |it| change.added.contains(&it.id))?;
        }

        let is_new = |rule: &&reference::Rule| !references.contains(rule);
        for rule in migration.reference_tables.iter().filter(is_new) {
            change.lines.push(format!("~ reference table {rule}: the target gets its rows"));
        }

        for target in migration.by_target(&selected)?.into_keys() {
            let was_reference = references.iter().any(|rule| covers(rule, &target));
            if was_reference && !migration.is_reference(&target) {
                change.lines.push(format!(
                    "- reference table {target}: dropped in the target, and merged from all shards"
                ));
            }
        }

        Ok(change)
    }

    fn compare_sources(&mut self, migration: &Migration, earlier: &Earlier) {
        for Source { id, url, .. } in &migration.sources {
            let address = url.address();
            match earlier.source(id) {
                None => {
                    self.added.push(id.clone());
                    self.lines.push(format!("+ source {id} at {address}: its tables are copied"));
                }
                Some(Known { is_member: false, .. }) => {
                    self.added.push(id.clone());
                    self.lines
                        .push(format!("+ source {id} at {address}: resumes at its checkpoint"));
                }
                Some(Known { address: Some(former), .. }) if *former != address => {
                    self.moved.push(id.clone());
                    self.lines.push(format!("~ source {id} moves from {former} to {address}"));
                }
                Some(_) => {}
            }
        }

        for known in earlier.sources.iter().filter(|known| known.is_member) {
            if migration.sources.iter().all(|source| source.id != known.id) {
                self.removed.push(known.clone());
                self.lines.push(format!("- source {known}: its rows stay in the target"));
            }
        }
    }

    /// Returns whether any table or source joins.
    fn compare_tables(
        &mut self,
        migration: &Migration,
        earlier: &Earlier,
        observed: &[Observed],
    ) -> Result<bool, Report> {
        let mut joining = BTreeSet::new();
        let mut leaving = BTreeSet::new();
        let mut written = BTreeSet::new();

        for (source, server) in migration.sources.iter().zip(observed) {
            for table in server.selected_by(source) {
                self.new_targets.insert(source.target_of(table)?);
            }

            let rules = earlier.source(&source.id).and_then(|known| known.rules.as_ref());
            let Some(rules) = rules else { continue };

            for table in &server.tables {
                if !rules.allowed.allows_table(table) {
                    joining.extend(source.selects(table).then_some(table));
                    continue;
                }

                let route = rules.router.route_table(table, &source.id).ok();
                if !source.selects(table) {
                    leaving.insert(table);
                } else if route != source.router.route_table(table, &source.id).ok() {
                    return Err(rerouted(source, table));
                }
                written.extend(route.map(|route| route.table));
            }
        }

        // `written` has the targets under the former rules. If those rules are unknown, it is
        // empty, and no target counts as new, because nothing shows which tables the task has
        // written itself.
        self.new_targets.retain(|target| !written.is_empty() && !written.contains(target));

        if !joining.is_empty() {
            self.lines.push(format!("+ {}: copied", short_list(&joining)));
        }
        if !leaving.is_empty() {
            let names = short_list(&leaving);
            self.lines.push(format!("- {names}: no longer replicated; any copied rows stay"));
        }

        Ok(!(joining.is_empty() && self.added.is_empty()))
    }
}

fn rerouted(source: &Source, table: &TableName) -> Report {
    let text = format!(
        "{table} of source {} has been copied with another target table or shard column",
        source.id
    );
    refusal(OTHER_ARGUMENTS, text).with_workaround(
        "Keep the former --merge, --shard-column and target database. To change them, drop the \
         target tables and add --start-over.",
    )
}

#[cfg(test)]
mod tests;
