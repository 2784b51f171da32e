//! The finding for a route's `shard-column`. An application that does not know the column gets no
//! error in the target: it reads and overwrites the rows of all shards.
//!
//! The sources lack the column, so their statements can never show that the application is ready.
//! Only the user can, by accepting the finding. Its id therefore depends on the column alone.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::checklist::Finding;
use dm_model::{TableName, human::short_list};

use super::problem::ChecklistProblem;
use crate::{Inventory, Migration};

/// The most harmful first.
const VERBS: [&str; 6] = ["update", "delete", "replace", "insert", "select", "with"];
/// Together, these keep the list within the length of a finding.
const MAX_STATEMENTS: usize = 6;
const MAX_STATEMENT_CHARS: usize = 180;

#[derive(Default)]
struct Tables<'a> {
    targets: BTreeSet<&'a TableName>,
    /// The unqualified names of their shards.
    shards: BTreeSet<&'a str>,
}

/// One finding for each column. `digests` are the application's statements without their values.
pub(super) fn review(
    migration: &Migration,
    inventory: &Inventory,
    digests: &[String],
) -> Vec<Finding> {
    let mut by_column: BTreeMap<&str, Tables<'_>> = BTreeMap::new();
    for table in inventory.tables.values() {
        for shard in &table.shards {
            let source = migration.sources.get(shard.source_idx);
            if let Some(column) = source.and_then(|it| it.rules.router.shard_column(&shard.name)) {
                let tables = by_column.entry(&column.name).or_default();
                tables.targets.insert(&table.name);
                tables.shards.insert(&shard.name.table);
            }
        }
    }

    let findings = by_column.into_iter().map(|(column, tables)| {
        let problem = ChecklistProblem::ShardColumn {
            column: column.to_owned(),
            tables: short_list(tables.targets),
            statements: describe(&lacking(column, &tables.shards, digests)),
        };
        problem.blocks([]).about([column])
    });
    findings.collect()
}

/// The distinct digests that name one of `tables`, but not `column`. Words are compared, so that
/// truncated statements count too.
fn lacking<'a>(column: &str, tables: &BTreeSet<&str>, digests: &'a [String]) -> Vec<&'a str> {
    let column = words(column);
    let tables: Vec<String> = tables.iter().map(|table| words(table)).collect();

    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    for digest in digests.iter().filter(|digest| seen.insert(*digest)) {
        let text = words(digest);
        if let Some(rank) = VERBS.iter().position(|verb| text.trim_start().starts_with(verb))
            && !text.contains(&column)
            && tables.iter().any(|table| text.contains(table))
        {
            found.push((rank, digest.as_str()));
        }
    }

    found.sort_by_key(|(rank, _)| *rank);
    found.into_iter().map(|(_, digest)| digest).collect()
}

/// The words of `text` in lower case, each between spaces.
fn words(text: &str) -> String {
    let is_separator = |c: char| !c.is_alphanumeric() && !"_$".contains(c);
    format!(" {} ", text.to_lowercase().replace(is_separator, " "))
}

fn describe(digests: &[&str]) -> String {
    if digests.is_empty() {
        return "DM has no recorded statements to show".to_owned();
    }

    let mut shown: Vec<String> =
        digests.iter().take(MAX_STATEMENTS).map(|it| abridged(it)).collect();
    if digests.len() > shown.len() {
        shown.push(format!("and {} more", digests.len() - shown.len()));
    }
    format!("These recorded statements lack it: {}", shown.join("; "))
}

/// Leaves out the middle, because the table and the condition matter most.
fn abridged(digest: &str) -> String {
    let mut chars: Vec<char> = digest.chars().collect();
    if chars.len() > MAX_STATEMENT_CHARS {
        let n_kept = MAX_STATEMENT_CHARS / 2;
        chars.splice(n_kept..chars.len() - n_kept, ['…']);
    }
    chars.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_without_the_column_come_first() {
        let digests = [
            "SELECT `users`.`shard_key` FROM `Users` WHERE id = ?",
            "UPDATE users SET name = ? WHERE id = ? AND `Shard` = ?",
            "UPDATE users_log SET n = ?",
            "UPDATE t_1.users SET name = ? WHERE id = ?",
            "UPDATE t_1.users SET name = ? WHERE id = ?",
            "SET @users = ?",
        ]
        .map(str::to_owned);

        assert_eq!(lacking("shard", &["users"].into(), &digests), [&digests[3], &digests[0]]);
    }
}
