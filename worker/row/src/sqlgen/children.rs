//! Statements about child rows: those that change them, and those that keep the target's foreign keys from doing so.

use super::{Affected, Dml};
use crate::cascade::{CascadeStep, Walk};

/// A walk that reads nothing becomes ordinary statements, which share a packet with the others.
pub fn of_walk(walk: &Walk) -> Vec<Dml> {
    let write = |step: &CascadeStep| Dml { sql: step.write_sql(), n_rows: 0, affected: Affected::ANY, walk: None };
    match walk.steps().find(|step| !step.reads.is_empty()) {
        Some(step) => vec![Dml { walk: Some(Box::new(walk.clone())), ..write(step) }],
        None => walk.steps().map(write).collect(),
    }
}

/// In safe mode, a row that changes is deleted and inserted again, which would also delete its children. Such
/// statements run without foreign key checks. `on` switches them on again, also at the beginning, because an earlier
/// try may have left them off.
pub fn spare_children(statements: Vec<Dml>, on: &str) -> Vec<Dml> {
    // a DELETE that counts no change is the first half of an update, whose REPLACE counts it
    let comes_back =
        |statement: &Dml| crate::mapping::from_verb(&statement.sql).starts_with(b"REPLACE") || statement.n_rows == 0;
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
        let statement =
            |n_rows, sql: &str| Dml { sql: sql.into(), n_rows, affected: Affected { min: 1, max: 1 }, walk: None };
        let texts = |statements: Vec<Dml>| -> Vec<String> {
            let text = |statement: Dml| String::from_utf8(statement.sql).unwrap();
            spare_children(statements, "ON").into_iter().map(text).collect()
        };
        assert_eq!(texts(vec![statement(1, "DELETE 1")]), ["DELETE 1"]);
        let (off, on) = ("SET SESSION foreign_key_checks = 0", "SET SESSION foreign_key_checks = ON");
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
