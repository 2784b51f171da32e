//! Statements for the child rows of foreign keys: those that replay the source's cascades, and the
//! `SET SESSION foreign_key_checks = 0` that keeps safe mode from triggering unwanted cascades in
//! the target.
//!
//! A step of a `Walk` has `reads` if it must select the keys for the next level first.

use super::{Affected, Dml};
use crate::cascade::{Walk, WalkPurpose};

/// The statements of a cascade. If it needs no reads, they are plain DML that can share a packet
/// with other statements.
pub fn of_walk(walk: &Walk) -> Vec<Dml> {
    let write = |sql| Dml { sql, n_rows: 0, affected: Affected::ANY, walk: None };
    match walk.steps().find(|step| !step.reads.is_empty() || step.link.is_unmarked()) {
        Some(step) => vec![Dml { walk: Some(Box::new(walk.clone())), ..write(step.write_sql()) }],
        None if walk.purpose != WalkPurpose::Cascade => Vec::new(),
        None if !walk.doubts.is_empty() => {
            vec![Dml { walk: Some(Box::new(walk.clone())), ..write(b"/* cascade */".to_vec()) }]
        }
        None => walk
            .steps()
            .flat_map(|step| step.check_sql().into_iter().chain([step.write_sql()]))
            .map(write)
            .collect(),
    }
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

    let set = |value: &str| Dml {
        sql: format!("SET SESSION foreign_key_checks = {value}").into_bytes(),
        n_rows: 0,
        affected: Affected { min: 0, max: 0 },
        walk: None,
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
        let statement = |n_rows, sql: &str| Dml {
            sql: sql.into(),
            n_rows,
            affected: Affected { min: 1, max: 1 },
            walk: None,
        };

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
