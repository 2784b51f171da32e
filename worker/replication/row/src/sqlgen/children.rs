//! Statements for the child rows of foreign keys: those that replay the source's cascades, and the
//! `SET SESSION foreign_key_checks = 0` that keeps safe mode from triggering unwanted cascades in
//! the target.
//!
//! A step of a `Walk` has `reads` if it must select the keys for the next level first.

use super::{Affected, Dml, KeyReuse, WriteMode, stages, statements};
use crate::{
    cascade::{Walk, WalkPurpose},
    change::{RowChange, kinship::owner_walks},
    literal::Dialect,
};

/// As [`statements`], and with the cascades of the changes. The effect equals that of running each
/// cascade right after its parent's change, or else the target refuses a statement.
pub fn with_cascades(changes: &[RowChange], mode: WriteMode, reuse: KeyReuse) -> Vec<Dml> {
    stages::groups(changes, mode, reuse).iter().flat_map(|group| of_group(group, mode)).collect()
}

fn of_group(changes: &[&RowChange], mode: WriteMode) -> Vec<Dml> {
    let Some(first) = changes.first() else { return Vec::new() };
    let is_written = !first.children().is_some_and(|children| children.only);
    let mut rows = if is_written { statements(changes, mode) } else { Vec::new() };

    let children = changes.iter().filter_map(|change| change.children());
    let mut cascade = Walk::merged(children.map(|children| &children.walk));
    if let Some(walk) = &mut cascade {
        walk.follows_parent = is_written && !mode.safe;

        if changes.len() > 1 && walk.needs_row_count() {
            let is_countable = |dml: &Dml| dml.affected.min >= dml.n_rows as u64;
            if !first.mapping().has_row_key() || !rows.iter().all(is_countable) {
                return changes.chunks(1).flat_map(|change| of_group(change, mode)).collect();
            }

            rows = rows.into_iter().flat_map(with_row_count_check).collect();
            walk.is_counted = true;
        }
    }

    let [before, after] = owner_walks(changes);
    let of_walk = |walk| of_walk(walk, first.mapping().dialect());
    let later = cascade.into_iter().chain(after).flat_map(of_walk);

    before.into_iter().flat_map(of_walk).chain(rows).chain(later).collect()
}

/// Adds a statement that fails with error 1242 if a parent row was missing. The batch is then
/// written row by row, which skips only that row's cascade (ADR 139).
fn with_row_count_check(parents: Dml) -> impl Iterator<Item = Dml> {
    let n_rows = parents.affected.min;
    let check = Dml::refusal("missing_parent", &format!("ROW_COUNT() < {n_rows}"));
    std::iter::once(parents).chain((n_rows > 0).then_some(check))
}

/// The statements of a cascade. If it needs no reads, they are plain DML that can share a packet
/// with other statements.
fn of_walk(mut walk: Walk, dialect: Dialect) -> Vec<Dml> {
    walk.set_dialect(dialect);
    let reading = walk.steps().find(|step| !step.reads.is_empty() || step.link.is_unmarked());

    let sql = match reading {
        Some(step) => step.write_sql(),
        None if walk.purpose != WalkPurpose::Cascade => return Vec::new(),
        None if !walk.doubts.is_empty() => b"/* cascade */".to_vec(),
        None => {
            let texts = walk.steps().flat_map(|step| [step.check_sql(), Some(step.write_sql())]);
            return texts.flatten().map(Dml::uncounted).collect();
        }
    };

    vec![Dml { walk: Some(Box::new(walk)), ..Dml::uncounted(sql) }]
}

/// Disables foreign key checks around the statements with which safe mode deletes and reinserts a
/// row, because they would also delete its children. `on` is the value that enables the checks. It
/// is also set first, because a failed attempt may have left them disabled.
pub fn spare_children(statements: Vec<Dml>, on: &str) -> Vec<Dml> {
    // A DELETE with `n_rows == 0` is the first half of an UPDATE; the following REPLACE counts the
    // change.
    let comes_back = |statement: &Dml| {
        crate::mapping::from_verb(&statement.sql).starts_with(b"REPLACE") || statement.n_rows == 0
    };
    if !statements.iter().any(comes_back) {
        return statements;
    }

    let set = |value: &str| {
        let sql = format!("SET SESSION foreign_key_checks = {value}");
        Dml::new(sql.into_bytes(), 0, Affected { min: 0, max: 0 })
    };

    let mut all = vec![set(on)];
    for statement in statements {
        if comes_back(&statement) {
            all.extend([set("0"), statement, set(on)]);
        } else {
            all.push(statement);
        }
    }

    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rows_that_come_back_go_without_checks() {
        let statement = |n_rows, sql: &str| Dml::new(sql.into(), n_rows, Affected::ANY);

        let texts = |statements: Vec<Dml>| -> Vec<String> {
            let text = |statement: Dml| String::from_utf8(statement.sql).unwrap();
            spare_children(statements, "ON").into_iter().map(text).collect()
        };
        assert_eq!(texts(vec![statement(1, "DELETE 1")]), ["DELETE 1"]);

        let off = "SET SESSION foreign_key_checks = 0";
        let on = "SET SESSION foreign_key_checks = ON";
        assert_eq!(
            texts(vec![
                statement(1, "DELETE 1"),
                statement(0, "DELETE 2"),
                statement(1, "REPLACE 2"),
                statement(1, "DELETE 3")
            ]),
            [on, "DELETE 1", off, "DELETE 2", on, off, "REPLACE 2", on, "DELETE 3"]
        );
    }
}
