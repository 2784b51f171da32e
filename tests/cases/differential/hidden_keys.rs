//! Where a task may stop because later statements have removed all traces of a key
//! (docs/reference/foreign-keys.md).
//!
//! As in [`undecided`](super::undecided), the error alone is no excuse: the history must have such
//! statements.

use dm_tests::Version;

use super::{history::History, step::Step, undecided::statements};

/// Why nothing decides what the error asks for; `None` if something does.
pub(crate) fn why(error: &str, history: &History) -> Option<&'static str> {
    if let Some((_, rest)) = error.split_once(" has a foreign key ") {
        let (names, _) = rest.split_once(" at this position")?;
        return names.split(" or ").any(|name| may_be_foreign_key(name, history)).then_some(
            "a later clause may have dropped or found a foreign key, and the target \
             table shows none",
        );
    }

    let all = statements(&history.steps);
    let at = all.iter().position(|sql| error.contains(&format!("[{sql}]")))?;
    let table = without_schema(all[at].strip_prefix("ALTER TABLE ")?.split(' ').next()?);
    let dropped_as = dropped_as(table, &all[at + 1..])?;
    if error.contains("it adds a key without a name") {
        return (dropped_as != table)
            .then_some("a table that may have had an implicit key was renamed and dropped");
    }

    let may_copy = all[at].contains(" DROP CONSTRAINT ") && all[at].contains(", MODIFY ");
    (may_copy && error.contains("has ignored its DROP CONSTRAINT"))
        .then_some("a table was dropped after an ALTER that may have kept its foreign key")
}

fn may_be_foreign_key(name: &str, history: &History) -> bool {
    let Some(dump) = history.steps.iter().position(|step| *step == Step::Dump) else {
        return false;
    };

    let (before, after) = history.steps.split_at(dump);
    let says = |steps, words: String| {
        statements(steps).iter().any(|sql| format!("{sql} ").replace(',', " ").contains(&words))
    };
    let keeps_checks = [history.servers.source, history.servers.target]
        .iter()
        .all(|it| ![Version::TIDB, Version::MYSQL_5_7].contains(it));
    let is_shown = keeps_checks && says(before, format!("CONSTRAINT {name} CHECK"));

    says(after, format!(" IF EXISTS {name} "))
        || says(after, format!("CONSTRAINT {name} FOREIGN KEY IF NOT EXISTS"))
        || (says(after, format!("DROP CONSTRAINT {name} ")) && !is_shown)
}

/// The name under which the statements drop the table.
fn dropped_as<'a>(mut table: &'a str, later: &[&'a str]) -> Option<&'a str> {
    for sql in later {
        if sql.strip_prefix("DROP TABLE ").is_some_and(|name| without_schema(name) == table) {
            return Some(table);
        }
        let pairs = sql.strip_prefix("RENAME TABLE ").unwrap_or_default().split(", ");
        for (from, to) in pairs.filter_map(|pair| pair.split_once(" TO ")) {
            table = if without_schema(from) == table { without_schema(to) } else { table };
        }
    }
    None
}

/// No two schemas have a table of the same name.
fn without_schema(table: &str) -> &str {
    table.rsplit('.').next().unwrap_or(table)
}

#[test]
fn only_a_history_that_hides_the_key_excuses_a_stop() {
    let is_excused = |target: &str, later: &str, error: &str| {
        let script = format!(
            "-- mariadb-10.11 to {target}\nCREATE TABLE t (CONSTRAINT k CHECK (1))\n\
             -- dump\n{later}"
        );
        why(error, &History::parse(&script.replace("; ", "\n")).unwrap()).is_some()
    };

    let unknown = "whether `t` has a foreign key k at this position";
    assert!(is_excused("tidb", "ALTER TABLE t DROP CONSTRAINT k", unknown));
    assert!(!is_excused("mysql-8.0", "ALTER TABLE t DROP CONSTRAINT k", unknown));
    assert!(!is_excused("tidb", "ALTER TABLE t DROP FOREIGN KEY k", unknown));

    let unnamed = "[ALTER TABLE t ADD KEY (a)]: it adds a key without a name";
    assert!(is_excused(
        "tidb",
        "ALTER TABLE t ADD KEY (a); RENAME TABLE t TO u; DROP TABLE u",
        unnamed
    ));
    assert!(!is_excused(
        "tidb",
        "ALTER TABLE t ADD KEY (a); RENAME TABLE t TO u; DROP TABLE t",
        unnamed
    ));
    assert!(!is_excused("tidb", "ALTER TABLE t ADD KEY (a); DROP TABLE t", unnamed));
}
