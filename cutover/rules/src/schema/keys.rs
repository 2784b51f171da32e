//! Compares the indexes, foreign keys and CHECK constraints of a source table and a target table,
//! by what they do and not by their names.
//!
//! Corrections are taken from the translation. A `Shard` is a source table, merged or not.

use dm_ddl::table::{ForeignKey, Index, IndexKind, IndexOn, IndexPart, print};
use dm_model::quoting::quote_identifier;

use super::{SchemaDifference, Shard, ShownTable, shown::Check};

/// The source's keys and constraints that the target lacks.
pub(super) fn losses(shard: &Shard, target: &ShownTable) -> Vec<SchemaDifference> {
    let source = &shard.table;
    let translation = shard.translation.as_ref();
    let mut found = Vec::new();

    for index in source.def.indexes.iter().filter(|it| !has_index(shard, it, target)) {
        let sql =
            translation.filter(|it| has_index(shard, index, it)).and_then(|it| it.index_sql(index));
        let drop = target.def.index(&index.name).map(drop_index);
        let correction = sql
            .map(|sql| drop.into_iter().chain([format!("ADD {sql}")]).collect())
            .unwrap_or_default();
        let text = format!("lacks {}", print::index(&Index { invisible: false, ..index.clone() }));
        found.push(SchemaDifference { text, correction });
    }

    for key in
        source.def.foreign_keys.iter().filter(|it| find_foreign_key(shard, it, target).is_none())
    {
        // One ALTER cannot drop and add a foreign key of the same name.
        let name = key.name.clone().filter(|name| target.def.foreign_key(name).is_none());
        let add = |key: &ForeignKey| {
            format!("ADD {}", print::foreign_key(&ForeignKey { name, ..key.clone() }))
        };
        let correction: Vec<_> = translation
            .and_then(|it| find_foreign_key(shard, key, it))
            .map(add)
            .into_iter()
            .collect();
        found.push(SchemaDifference {
            text: format!("lacks {}", print::foreign_key(key)),
            correction,
        });
    }

    for check in source.checks.iter().filter(|it| find_check(shard, it, target).is_none()) {
        let translated = translation.and_then(|it| find_check(shard, check, it));
        let is_free = |name: &&String| {
            target.checks.iter().all(|existing| existing.name.as_ref() != Some(name))
        };
        let name = check
            .name
            .as_ref()
            .filter(is_free)
            .map(|it| format!("CONSTRAINT {it} "))
            .unwrap_or_default();

        let correction: Vec<_> = translated
            .map(|it| format!("ADD {name}CHECK ({})", it.condition))
            .into_iter()
            .collect();
        found.push(SchemaDifference {
            text: format!("lacks CHECK ({})", check.condition),
            correction,
        });
    }

    found
}

/// The target's constraints that may refuse a row of the source's columns which the source accepts.
pub(super) fn additions(shard: &Shard, target: &ShownTable) -> Vec<SchemaDifference> {
    let source = &shard.table;
    let is_shared = |part: &IndexPart| match &part.on {
        IndexOn::Column(name) => source.def.column(name).is_some(),
        IndexOn::Expression(_) => true,
    };

    let is_implied =
        |key: &Index| source.def.unique_keys().any(|own| implies(shard, &own.parts, &key.parts));
    let unique =
        target.def.unique_keys().filter(|key| key.parts.iter().all(is_shared) && !is_implied(key));
    let unique = unique.map(|key| (print::index(key), Some(drop_index(key))));

    let foreign = target
        .def
        .foreign_keys
        .iter()
        .filter(|key| find_foreign_key(shard, key, source).is_none())
        .map(|key| {
            (
                print::foreign_key(key),
                key.name
                    .as_deref()
                    .map(|name| format!("DROP FOREIGN KEY {}", quote_identifier(name))),
            )
        });

    let checks =
        target.checks.iter().filter(|check| find_check(shard, check, source).is_none()).map(
            |check| {
                (
                    format!("CHECK ({})", check.condition),
                    check.name.as_ref().map(|name| format!("DROP CONSTRAINT {name}")),
                )
            },
        );

    let difference = |(sql, drop): (_, Option<_>)| SchemaDifference {
        text: format!("has an additional {sql}"),
        correction: drop.into_iter().collect(),
    };

    unique.chain(foreign).chain(checks).map(difference).collect()
}

pub(super) fn uses(index: &Index, column: &str) -> bool {
    index.parts.iter().any(|part| is_column(part, column))
}

/// Whether `other` has an index for the lookups of `own`, and one that refuses its duplicates.
fn has_index(shard: &Shard, own: &Index, other: &ShownTable) -> bool {
    // The extracted columns exist only in the target, so they are left out of its keys.
    let parts = |index: &Index| -> Vec<IndexPart> {
        index
            .parts
            .iter()
            .filter(|part| !shard.extracted.iter().any(|column| is_column(part, column)))
            .cloned()
            .collect()
    };

    let is_special = |index: &Index| matches!(index.kind, IndexKind::Fulltext | IndexKind::Spatial);
    let serves = |index: &Index| {
        let parts = parts(index);
        let begins_alike =
            own.parts.iter().zip(&parts).all(|(one, other)| is_on_same(shard, one, other));
        let is_usable = match is_special(own) || is_special(index) {
            true => own.kind == index.kind && parts.len() == own.parts.len(),
            false => parts.len() >= own.parts.len(),
        };

        begins_alike && is_usable && !index.invisible
    };

    let is_unique = matches!(own.kind, IndexKind::Primary | IndexKind::Unique);
    (own.invisible || other.def.indexes.iter().any(serves))
        && (!is_unique
            || other.def.unique_keys().any(|key| implies(shard, &parts(key), &own.parts)))
}

/// Whether rows that are unique in `key` are also unique in `other`.
fn implies(shard: &Shard, key: &[IndexPart], other: &[IndexPart]) -> bool {
    let length = |part: &IndexPart| part.prefix.unwrap_or(u32::MAX);
    key.iter().all(|part| {
        other.iter().any(|other_part| {
            is_on_same(shard, part, other_part) && length(part) <= length(other_part)
        })
    })
}

fn is_on_same(shard: &Shard, one: &IndexPart, other: &IndexPart) -> bool {
    match (&one.on, &other.on) {
        (IndexOn::Column(name), _) => is_column(other, name),
        (IndexOn::Expression(one), IndexOn::Expression(other)) => shard.dialects.agree(one, other),
        (IndexOn::Expression(_), IndexOn::Column(_)) => false,
    }
}

fn is_column(part: &IndexPart, column: &str) -> bool {
    matches!(&part.on, IndexOn::Column(name) if name.eq_ignore_ascii_case(column))
}

fn drop_index(index: &Index) -> String {
    format!("DROP INDEX {}", quote_identifier(&index.name))
}

fn find_foreign_key<'a>(
    shard: &Shard,
    own: &ForeignKey,
    other: &'a ShownTable,
) -> Option<&'a ForeignKey> {
    let meaning = |key: &ForeignKey| {
        let mut key = ForeignKey { name: None, ..key.clone() };
        for columns in [&mut key.columns, &mut key.parent_columns] {
            columns.retain(|name| {
                !shard.extracted.iter().any(|extracted| extracted.eq_ignore_ascii_case(name))
            });
        }
        print::foreign_key(&key).to_lowercase()
    };
    other.def.foreign_keys.iter().find(|key| meaning(key) == meaning(own))
}

fn find_check<'a>(shard: &Shard, own: &Check, other: &'a ShownTable) -> Option<&'a Check> {
    other.checks.iter().find(|it| shard.dialects.agree(&own.condition, &it.condition))
}
