//! Compares a target table with its source tables for the cutover's checklist, as the application
//! would notice the difference.
//!
//! The target must accept what the source accepts, refuse what it refuses, and have an index for
//! the same lookups. Spellings, names of keys, wider types and optional additions are no
//! difference.
//!
//! Corrections are taken from the translation. So there is no correction for what the target cannot
//! have.

pub mod alteration;
mod columns;
mod keys;
pub mod masked;
mod shown;
#[cfg(test)]
mod tests;

use dm_model::{TableName, human::list, quoting::quote_identifier};

pub use self::shown::ShownTable;
use crate::tokens::Dialects;

/// A source table, merged or not, with the names that the target uses and without its ignored
/// columns.
pub struct Shard {
    pub table: ShownTable,
    /// `None`: differences get no correction, and no substitute of a type or collation is accepted.
    pub translation: Option<ShownTable>,
    pub dialects: Dialects,
    /// The columns that routes add in the target. Its keys may contain them.
    pub extracted: Vec<String>,
}

/// One way in which the target table may break the application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaDifference {
    /// Continues "the target's table …", such as ``lacks KEY `a` (`a`)``.
    pub text: String,
    /// Clauses of ALTER TABLE. Empty if the target cannot be corrected.
    pub correction: Vec<String>,
}

/// What `target` lacks of any shard, and the restrictions that it has beyond every shard.
pub fn differences(shards: &[Shard], target: &ShownTable) -> Vec<SchemaDifference> {
    let additions =
        |shard| [columns::additions(shard, target), keys::additions(shard, target)].concat();
    let mut found = shards.first().map(additions).unwrap_or_default();
    for shard in shards.iter().skip(1) {
        let own = additions(shard);
        found.retain(|it| own.contains(it));
    }

    for shard in shards {
        let order = if shards.len() == 1 { columns::Order::Kept } else { columns::Order::Free };
        for loss in [
            columns::losses(shard, target, order),
            keys::losses(shard, target),
            options(shard, target),
            numbering(shard, target).into_iter().collect(),
        ]
        .concat()
        {
            if !found
                .iter()
                .any(|known| known.text == loss.text && known.correction == loss.correction)
            {
                found.push(loss);
            }
        }
    }

    found
}

/// The ALTER TABLE with all corrections, on one line. `None` if there is none.
pub fn correction(table: &TableName, differences: &[SchemaDifference]) -> Option<String> {
    let mut clauses: Vec<&str> = Vec::new();
    for clause in differences.iter().flat_map(|it| &it.correction) {
        if !clauses.contains(&clause.as_str()) {
            clauses.push(clause);
        }
    }

    let sql = format!("ALTER TABLE {table} {}", clauses.join(", "));

    // The `mysql` client reads these differently from the server.
    let is_safe = !sql.contains(char::is_control) && !sql.contains("\\`");
    (!clauses.is_empty() && is_safe).then_some(sql)
}

fn options(shard: &Shard, target: &ShownTable) -> Vec<SchemaDifference> {
    let lost = [
        ("is not partitioned", shard.table.is_partitioned() && !target.is_partitioned()),
        (
            "has no system versioning",
            shard.table.def.is_system_versioned() && !target.def.is_system_versioned(),
        ),
    ];
    lost.into_iter()
        .filter(|it| it.1)
        .map(|(text, _)| SchemaDifference { text: text.to_owned(), correction: Vec::new() })
        .collect()
}

/// The difference if AUTO_INCREMENT does not count within the same groups of rows.
fn numbering(shard: &Shard, target: &ShownTable) -> Option<SchemaDifference> {
    let (column, own) = shard.table.counted_groups()?;
    let (_, other) = target.counted_groups()?;
    let describe = |groups: &[String]| match groups {
        [] => "across the whole table".to_owned(),
        _ => format!("from 1 for each {}", list(groups.iter().map(|name| quote_identifier(name)))),
    };

    (own != other).then(|| SchemaDifference {
        text: format!(
            "numbers {} {} instead of {}, so new rows get other numbers",
            quote_identifier(column),
            describe(&other),
            describe(&own)
        ),
        correction: Vec::new(),
    })
}
