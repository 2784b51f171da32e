//! Gives each extended foreign key an index in the target, whatever serves it in the source.
//!
//! In the source, an index on `(o, mail)` serves a foreign key on `o`, and may replace the index on
//! `o`. It does not serve the target's key on `(o, shard)`. So the target gets a *support index*
//! whenever none of its other indexes begins with the key's columns. Its name depends only on these
//! columns, because shards may name their foreign keys differently.
//!
//! A plain index stays extended after its foreign key is dropped. It still serves the same queries.

use dm_ddl::{
    Editor, Error, Piece,
    alter::Change,
    statement::Body,
    table::{Index, IndexKind, Table, print},
};
use dm_model::quoting::quote_identifier;

use super::{ForeignKeyRewrite, ShardKeys};
use crate::{
    index::{columns, hash},
    text::table_of,
};

const PREFIX: &str = "dm_fk_";

/// Adds the support indexes to `extended`, which is `source` with its extended keys.
pub(super) fn add_to(keys: ShardKeys<'_>, source: &Table, extended: &mut Table) {
    for key in source
        .foreign_keys
        .iter()
        .filter(|key| keys.foreign_key_rewrite(key) == ForeignKeyRewrite::Extended)
    {
        let mut needed = Index::on_columns(IndexKind::Key, &keys.extended(key).columns);
        if !extended.indexes.iter().any(|index| index.begins_with(&needed)) {
            needed.name = format!("{PREFIX}{:08x}", hash(&columns(&needed).join(",")));
            extended.indexes.push(needed);
        }
    }
}

/// The support indexes of a definition without the shard column.
pub(super) fn of(keys: ShardKeys<'_>, source: &Table) -> Vec<Index> {
    keys.table(source).indexes[source.indexes.len()..].to_vec()
}

/// Adds the clauses to `rewritten` that give the foreign keys their indexes after `piece`. They
/// belong into the same statement, which may also add the columns, or drop the former index.
pub(super) fn complete(
    keys: ShardKeys<'_>,
    piece: &Piece,
    before: &Table,
    rewritten: Piece,
) -> Result<Piece, Error> {
    let clauses = clauses(keys, piece, before).filter(|clauses| !clauses.is_empty());
    let Some((clauses, alter)) = clauses.zip(as_alter(&rewritten)) else { return Ok(rewritten) };
    let Some(first) = alter.clauses().first() else { return Ok(rewritten) };

    let at = first.run.start;
    let text = format!("{}, {}", clauses.join(", "), Editor::new(&alter).raw(at));

    // The source's ALGORITHM and LOCK were chosen for a statement that builds no such index.
    let hints = alter.clauses()[1..].iter().filter(|clause| clause.change == Change::Hint);
    alter.with_edits(hints.map(|clause| clause.run.clone()).collect(), vec![(at..at + 1, text)])
}

/// One statement for each support index that is not needed after `piece`.
pub(super) fn drops(keys: ShardKeys<'_>, piece: &Piece, before: &Table) -> Vec<String> {
    let after = as_alter(piece).and_then(|alter| alter.table_def_after(Some(before), None));
    let Some((after, _)) = after else { return Vec::new() };

    let table = piece.renamed_to().unwrap_or_else(|| table_of(piece));
    let needed = keys.table(&after);
    let obsolete = of(keys, before).into_iter().filter(|it| needed.index(&it.name).is_none());
    obsolete.map(|index| format!("ALTER TABLE {table} {}", drop_clause(&index))).collect()
}

/// `None` if the statement changes no index, or its result is not known.
fn clauses(keys: ShardKeys<'_>, piece: &Piece, before: &Table) -> Option<Vec<String>> {
    let alter = as_alter(piece)?;
    let (after, implicit) = alter.table_def_after(Some(before), None)?;
    let from = keys.table(before);
    let to = keys.table(&after);

    let new = of(keys, &after).into_iter().filter(|index| from.index(&index.name).is_none());
    let mut clauses: Vec<String> = new.map(|index| add_clause(&index)).collect();

    for old in before.indexes.iter().filter(|index| index.kind == IndexKind::Key) {
        if alter.alter_changes().any(|change| frees_name(change, old)) {
            continue;
        }

        let was_extended = keys.extends(old, Some(before));
        if implicit.replaced.iter().any(|index| index.name == old.name) {
            // The translation drops a replaced index only if the target has a replacement too.
            if was_extended != keys.extends(old, Some(&after)) {
                clauses.push(drop_clause(old));
            }
        } else if !was_extended
            && after.index(&old.name).is_some_and(|kept| keys.extends(kept, Some(&after)))
        {
            // A new foreign key uses this index, so it is recreated with the shard column.
            clauses.extend([drop_clause(old), add_clause(to.index(&old.name)?)]);
        }
    }

    Some(clauses)
}

fn frees_name(change: &Change, index: &Index) -> bool {
    matches!(
        change,
        Change::DropIndex { name, .. } | Change::RenameIndex { from: name, .. }
            if name.eq_ignore_ascii_case(&index.name)
    )
}

fn as_alter(piece: &Piece) -> Option<Piece> {
    match &piece.statement().body {
        Body::AlterTable(_) => Some(piece.clone()),
        Body::DropIndex { name, .. } => {
            let name = quote_identifier(name);
            piece.sibling(&format!("ALTER TABLE {} DROP INDEX {name}", table_of(piece))).ok()
        }
        _ => piece.index_as_alter(),
    }
}

fn add_clause(index: &Index) -> String {
    format!("ADD {}", print::index(index))
}

fn drop_clause(index: &Index) -> String {
    format!("DROP INDEX {}", quote_identifier(&index.name))
}
