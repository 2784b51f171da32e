//! Judges the samples, and lists the user's choices. DM never chooses: equal rows may also be each
//! tenant's own defaults. Pure.
//!
//! `collisions` has sampled unique keys in all shards of each merged table, with a checksum of each
//! value. A `Tally` counts the sampled keys that several shards have, and how many of those rows
//! differ. From it, this file guesses a `Kind`: copies of a reference table, a real collision, or a
//! move, in which the application moves a tenant's rows from one shard to another, so that both
//! have them for a while.

use std::collections::BTreeSet;

use dm_ddl::table::{Column, IndexOn};
use dm_model::{human, quoting::quote_identifier};
use dm_validation::copies::is_time;

use super::{merged::Merged, sample::Tally};
use crate::verdict::{CheckState, Choice, Finding};

/// Which shared keys do not refuse the task.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tolerance {
    Nothing,
    /// The copy waits until a key is free.
    Moves,
    All,
}

/// Why shards share keys. The order matters: the first two kinds may be declared as reference
/// tables, the more certain one first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// The same keys and, in nine of ten rows, the same values; or only times differ.
    Copies,
    /// The same keys with other values, such as the time at which each shard was set up.
    Similar,
    Collision,
    /// Some rows are on two shards, mostly with equal values.
    Move,
}

/// A table whose shards share keys.
pub(super) struct Suspect<'a> {
    pub(super) table: &'a Merged<'a>,
    kind: Kind,
    /// The key to which the tally belongs.
    columns: String,
    tally: Tally,
    /// The columns in which rows with the same key differ.
    different: Vec<&'a Column>,
}

impl<'a> Suspect<'a> {
    /// Classifies each key whose values are shared, and returns the first kind in the order of
    /// `Kind`. `tallies` are those of the table's keys.
    pub(super) fn of(table: &'a Merged<'a>, tallies: &[Tally]) -> Option<Self> {
        let keys = || table.keys.iter().zip(tallies);
        let has_same_names = keys().any(|(key, tally)| key.has_text() && tally.has_same_keys);

        let shared = keys().enumerate().filter(|(_, (_, tally))| tally.n_shared > 0);
        let suspects = shared.map(|(key_idx, (key, tally))| {
            let is_mostly_equal = tally.n_different * 2 <= tally.n_shared;

            let different: Vec<&Column> =
                tally.different_columns.iter().filter_map(|idx| key.compared.get(*idx)).collect();

            // Rows that differ only in times count as copies, but only if the table has a text
            // column. Equal numbers alone prove little, because all shards generate the same IDs.
            let differs_in_time = different.iter().all(|column| is_time(&column.data_type))
                && key.compared.iter().any(|column| column.data_type.has_charset());
            let is_equal = differs_in_time || tally.n_different * 10 <= tally.n_shared;

            // Children reference the first key, so copies must agree in that one.
            let may_be_copies = tally.has_same_keys && key_idx == 0 && table.pattern.is_some();
            let kind = if may_be_copies && is_equal {
                Kind::Copies
            } else if may_be_copies && (has_same_names || is_mostly_equal) {
                Kind::Similar
            } else if is_mostly_equal && !tally.has_same_keys && tally.n_repeated == 0 {
                Kind::Move
            } else {
                Kind::Collision
            };

            Self { table, kind, columns: key.columns(), tally: tally.clone(), different }
        });

        suspects.min_by_key(|suspect| suspect.kind).filter(Self::matters)
    }

    pub(super) fn may_be_reference(&self) -> bool {
        self.kind <= Kind::Similar
    }

    /// Whether shards give one id different values in another unique key.
    fn reassigns_ids(&self) -> bool {
        let mut parts = self.table.shards[0].table_def.unique_keys().flat_map(|key| &key.parts);
        parts.any(|part| {
            let IndexOn::Column(name) = &part.on else { return false };
            self.different.iter().any(|column| column.name.eq_ignore_ascii_case(name))
        })
    }

    /// Whether to report the table. If the key is not unique in the target, nothing collides, and
    /// only copies are worth a warning.
    fn matters(&self) -> bool {
        self.table.is_unique || self.kind == Kind::Copies
    }

    fn stops_copy(&self, tolerance: Tolerance) -> bool {
        self.table.is_unique && !(self.kind == Kind::Move && tolerance == Tolerance::Moves)
    }

    fn describe(&self) -> String {
        let Tally { n_sampled, n_shared, n_different, .. } = self.tally;
        let target = self.table.target;
        let sampled = human::plural(n_sampled, "sampled row");

        if self.may_be_reference() {
            let names = self.different.iter().map(|column| quote_identifier(&column.name));
            let mut others = human::short_list(names);
            if !others.is_empty() {
                others.insert_str(0, ", with differences only in ");
            }

            format!("{target} ({} of {sampled} equal{others})", n_shared - n_different)
        } else {
            format!("{} of {target} ({n_shared} of {sampled})", self.columns)
        }
    }
}

/// Reclassifies suspects that look like reference tables, but cannot be migrated from one shard:
///
/// - a parent table whose IDs stand for something else on another shard, because the children of
///   that shard would reference the wrong rows;
/// - a child of a sharded table, because its rows belong to their shard even if they are equal.
///   This is repeated, since it makes the child's own children sharded.
pub(super) fn rule_out_children(suspects: &mut Vec<Suspect<'_>>, tables: &[Merged<'_>]) {
    for parent in suspects.iter_mut().filter(|one| one.may_be_reference() && one.reassigns_ids()) {
        if tables.iter().any(|child| child.references(parent.table)) {
            parent.kind = Kind::Collision;
        }
    }

    loop {
        let is_sharded = |table: &Merged<'_>| {
            !suspects.iter().any(|one| one.may_be_reference() && one.table.target == table.target)
        };
        let child_idx = suspects.iter().position(|child| {
            child.may_be_reference()
                && tables.iter().any(|parent| child.table.references(parent) && is_sharded(parent))
        });
        let Some(child_idx) = child_idx else { break };

        // The only rows of a table may be those of a tenant that is moving.
        let follows_move = suspects.iter().any(|parent| {
            parent.kind == Kind::Move && suspects[child_idx].table.references(parent.table)
        });
        suspects[child_idx].kind = if follows_move { Kind::Move } else { Kind::Collision };
    }

    suspects.retain(Suspect::matters);
}

/// One finding for each kind of table. The first has the choices.
pub(super) fn before_copy(
    suspects: &[Suspect<'_>],
    tables: &[Merged<'_>],
    tolerance: Tolerance,
) -> Vec<Finding> {
    let has_column = tables.iter().any(|table| table.shards[0].table.shard_column.is_some());
    // Whether the copy still needs a shard column after the tables up to the kind `declared` have
    // become reference tables. `None` declares no table.
    let needs_column = |declared: Option<Kind>| {
        suspects.iter().any(|one| Some(one.kind) > declared && one.stops_copy(tolerance))
    };

    let keeps_databases = !has_column
        && tolerance != Tolerance::All
        && needs_column(Some(Kind::Copies))
        && have_distinct_databases(tables);

    let mut choices = Vec::new();
    if keeps_databases {
        let effect = "Keep each database under its own name, and merge nothing. \
                      The application's statements work unchanged.";
        let choice = Choice { effect: effect.to_owned(), keeps_databases, ..Choice::default() };
        choices.push(from_the_start(choice, tables));
    }

    // Up to three more choices: declare the copies, declare the similar tables too, or declare
    // nothing. Each is combined with a shard column if collisions remain.
    for declared in [Some(Kind::Copies), Some(Kind::Similar), None] {
        let references = declared.and_then(|kind| reference_choice(suspects, kind));
        if declared.is_some() && references.is_none() {
            continue;
        }

        if !needs_column(declared) {
            choices.extend(references);
        } else if !has_column && tolerance != Tolerance::All {
            choices.push(with_shard_column(references, suspects, tables));
        }
    }

    let mut findings = Vec::new();
    for kind in [Kind::Copies, Kind::Similar, Kind::Collision, Kind::Move] {
        let Some(text) = summary(suspects, kind) else { continue };
        let stops = suspects.iter().any(|one| one.kind == kind && one.stops_copy(tolerance));
        let fails = stops && tolerance != Tolerance::All;

        let instruction = match kind {
            Kind::Copies | Kind::Similar if !stops => {
                "The target gets these rows once for each shard, which multiplies the rows of a \
                 join. To migrate them once, declare reference tables (`reference-tables`)."
            }
            Kind::Copies | Kind::Similar => {
                "To migrate them from one shard, declare reference tables (`reference-tables`)."
            }
            Kind::Move if !stops => "DM waits until one shard has deleted these rows.",
            Kind::Collision | Kind::Move if has_column => {
                "Add the shard column to the target table's unique keys, or drop the table so \
                 that DM creates it."
            }
            Kind::Collision if keeps_databases => {
                "Keep each database, without a merge. Or add the shard's name to the keys \
                 (`shard-column`), which every statement of the application must then use."
            }
            Kind::Collision | Kind::Move => {
                "To keep all rows, add the shard's name to the keys (`shard-column`). \
                 If a tenant is moving, start when it has arrived."
            }
        };

        let severity = if fails { CheckState::Fail } else { CheckState::Warn };
        let finding = Finding::new(severity, text).with_instruction(instruction);
        findings.push(Finding { choices: std::mem::take(&mut choices), ..finding });
    }

    findings
}

/// For a running task, which can get reference tables but no shard column.
pub(super) fn while_running(suspects: &[Suspect<'_>]) -> Option<Finding> {
    let kinds = [Kind::Copies, Kind::Similar];
    let texts: Vec<String> = kinds.iter().filter_map(|kind| summary(suspects, *kind)).collect();
    let choices = kinds.iter().filter_map(|kind| reference_choice(suspects, *kind)).collect();

    (!texts.is_empty()).then(|| Finding { choices, ..Finding::warn(texts.join("\n")) })
}

fn summary(suspects: &[Suspect<'_>], kind: Kind) -> Option<String> {
    let text = match kind {
        Kind::Copies => "the shards' tables look like copies of each other",
        Kind::Similar => "the shards' tables have the same keys, but not the same values",
        Kind::Collision => "shards collide, and the target can keep only one row for each key",
        Kind::Move => "two shards have some equal rows, as while a tenant moves",
    };

    let tables = suspects.iter().filter(|one| one.kind == kind).map(Suspect::describe);
    let tables = human::short_list_of_clauses(tables);
    (!tables.is_empty()).then(|| format!("{text}: {tables}"))
}

/// Declares the tables of `kind` and of the more certain kinds. `None` if no table is of `kind`.
fn reference_choice(suspects: &[Suspect<'_>], kind: Kind) -> Option<Choice> {
    suspects.iter().find(|one| one.kind == kind)?;
    let declared = || suspects.iter().filter(|one| one.kind <= kind);
    let patterns: Vec<&str> = declared().filter_map(|one| one.table.pattern.as_deref()).collect();

    let n_different: usize = declared().map(|one| one.tally.n_different).sum();
    let n_missing: usize = declared().map(|one| one.tally.n_missing).sum();
    let loss = if n_different + n_missing == 0 {
        "the sampled rows are equal".to_owned()
    } else {
        format!(
            "of the sampled rows, {} and {} missing on some shard",
            human::inflected(n_different, "differs", "differ"),
            human::inflected(n_missing, "is", "are")
        )
    };

    Some(Choice {
        effect: format!(
            "Migrate {} from one shard. This discards the rows of the other shards; {loss}.",
            human::short_list(&patterns)
        ),
        arguments: vec!["--reference-tables".to_owned(), patterns.join(",")],
        keeps_databases: false,
    })
}

fn with_shard_column(
    references: Option<Choice>,
    suspects: &[Suspect<'_>],
    tables: &[Merged<'_>],
) -> Choice {
    let has_copies = suspects.iter().any(Suspect::may_be_reference);
    let ending = match (&references, has_copies) {
        (Some(_), _) => " Keep all rows of the other tables, with the shard's name in their keys.",
        (None, true) => {
            "Add the shard's name to all keys. A join with one of the copies must compare the \
             shard too, or it multiplies its rows."
        }
        (None, false) => "Add the shard's name to all keys.",
    };

    let shards = || tables.iter().flat_map(|table| &table.shards);
    let mut column = "shard".to_owned();
    while shards().any(|shard| shard.table_def.column(&column).is_some()) {
        column.insert_str(0, "dm_");
    }

    let mut choice = references.unwrap_or_default();
    choice.effect += ending;
    choice.effect += &format!(
        " The application must change: a statement without `{column}` reads or overwrites the \
         rows of all shards."
    );
    choice.arguments.extend(["--shard-column".to_owned(), column]);

    from_the_start(choice, tables)
}

/// Whether the shards are in several databases, and no two servers use one name.
fn have_distinct_databases(tables: &[Merged<'_>]) -> bool {
    let shards = tables.iter().flat_map(|table| &table.shards);
    let databases: BTreeSet<_> = shards.map(|it| (it.source_idx, &it.table.name.schema)).collect();
    let names: BTreeSet<_> = databases.iter().map(|(_, name)| name.to_lowercase()).collect();
    names.len() > 1 && names.len() == databases.len()
}

/// Completes a choice that no existing task can adopt: if target tables exist, the migration must
/// start over.
fn from_the_start(mut choice: Choice, tables: &[Merged<'_>]) -> Choice {
    if tables.iter().any(|table| table.exists) {
        choice.effect += " First drop the migrated tables in the target.";
        choice.arguments.push("--start-over".to_owned());
    }
    choice
}
