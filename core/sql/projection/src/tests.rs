//! Rules, refusals, and the property that projecting and executing a statement commute.

use dm_ddl::{ParseContext, Piece, table::Table};
use dm_model::{TableName, error::Coded};
use dm_rules::{CaseSensitivity, Regexes};

use crate::{Error, IgnoredColumns, Rule, ddl::SourceDdl, rule::check_update};

const TABLE: &str = "CREATE TABLE t (ssn INT NOT NULL, id INT PRIMARY KEY, a INT, year INT, b INT, \
                     UNIQUE u (ssn), KEY (a, year), KEY (a), CHECK (ssn > 0)) CHARSET=utf8mb4";

fn rule(table: &str, columns: &str, optional: &str) -> Rule {
    let [columns, optional_columns] =
        [columns, optional].map(|it| it.split_whitespace().map(str::to_owned).collect());
    Rule {
        schema_pattern: "d".into(),
        table_pattern: table.into(),
        columns,
        optional_columns,
        source_ids: Vec::new(),
    }
}

fn compile(rule: Rule) -> Result<IgnoredColumns, Error> {
    IgnoredColumns::compile(&[rule], CaseSensitivity::Insensitive, &mut Regexes::default())
}

fn rules() -> IgnoredColumns {
    compile(rule("t*", "SSN", "year tax")).unwrap()
}

fn piece(sql: &str) -> Piece {
    dm_ddl::pieces(sql, &ParseContext::default(), "d").unwrap().remove(0)
}

fn table() -> Table {
    piece(TABLE).table_def_after(None, None).unwrap().0
}

fn project(sql: &str) -> Result<Option<Piece>, Error> {
    let ddl =
        SourceDdl { rules: &rules(), piece: &piece(sql), before: Some(&table()), schema: None };
    ddl.check_renames(|table| table.schema == "d")?;
    ddl.projected()
}

/// False if the statement is not valid for the table.
fn assert_commutes(sql: &str) -> bool {
    let projection = rules().of(&TableName::new("d", "t"));
    let before = table();
    let Some((after, _)) = piece(sql).table_def_after(Some(&before), None) else { return false };

    let mut expected = projection.table(&after).into_owned();
    let mut found = projection.table(&before).into_owned();
    if let Some(projected) = project(sql).unwrap() {
        let text = projected.text();
        assert!(["ssn", "year", "tax"].iter().all(|name| !text.contains(name)), "{sql}: {text}");
        found = projected
            .table_def_after(Some(&found), None)
            .unwrap_or_else(|| panic!("{sql}: {text}"))
            .0;
    }

    for table in [&mut expected, &mut found] {
        table.indexes.sort_by(|a, b| a.name.cmp(&b.name));
    }

    assert_eq!((found.columns, found.indexes), (expected.columns, expected.indexes), "{sql}");
    true
}

#[test]
fn the_projected_statement_produces_the_projected_table() {
    for sql in
        [TABLE, "CREATE INDEX i ON t (b, ssn)", "CREATE INDEX i ON t (b)", "DROP INDEX u ON t"]
    {
        assert!(assert_commutes(sql), "{sql}");
    }

    let clauses = [
        "ADD tax INT UNIQUE",
        "ADD (c INT, tax INT)",
        "ADD (tax INT)",
        "ADD d INT AFTER ssn",
        "ADD e INT AFTER ssn",
        "MODIFY b BIGINT AFTER year",
        "MODIFY ssn BIGINT",
        "RENAME COLUMN ssn TO tax",
        "ALTER year SET DEFAULT 1",
        "DROP year",
        "DROP INDEX a",
        "DROP INDEX a_2",
        "RENAME INDEX u TO v",
        "ADD UNIQUE (a, b)",
        "ADD KEY f ((ssn + 1))",
        "ADD CHECK (ssn < b)",
    ];

    for first in clauses {
        assert!(assert_commutes(&format!("ALTER TABLE t {first}")), "{first}");
        for second in clauses.iter().filter(|it| **it != first) {
            assert_commutes(&format!("ALTER TABLE t {first}, {second}"));
        }
    }
}

#[test]
fn unsafe_statements_are_refused() {
    for (sql, code) in [
        ("CREATE TABLE t2 (id INT, snn INT)", 61401),
        ("CREATE TABLE t2 (ssn INT)", 61402),
        ("CREATE TABLE t2 (a INT, ssn BLOB, PRIMARY KEY (ssn(4)))", 61402),
        ("CREATE TABLE t2 (a BLOB, ssn INT NOT NULL UNIQUE, PRIMARY KEY (a(4)))", 61402),
        ("CREATE TABLE t2 (a INT, ssn INT) PARTITION BY HASH (ssn)", 61402),
        ("CREATE TABLE c (p INT, FOREIGN KEY (p) REFERENCES t (ssn))", 61402),
        ("ALTER TABLE t ADD FOREIGN KEY (ssn) REFERENCES p (id)", 61402),
        ("ALTER TABLE t DROP PRIMARY KEY", 61402),
        ("ALTER TABLE t DROP PRIMARY KEY, ADD PRIMARY KEY (id, year)", 61402),
        ("ALTER TABLE t ADD g INT AS (`SSN` + 1) STORED", 61403),
        ("ALTER TABLE t ADD g INT DEFAULT (ssn)", 61403),
        ("ALTER TABLE t CHANGE ssn x INT", 61404),
        ("ALTER TABLE t RENAME COLUMN ssn TO b, RENAME COLUMN b TO ssn", 61404),
        ("RENAME TABLE t TO x", 61404),
        ("CREATE TABLE x LIKE t", 61404),
        ("ALTER TABLE x EXCHANGE PARTITION p WITH TABLE t", 61404),
        ("RENAME TABLE x TO t", 61405),
        ("ALTER TABLE t RENAME COLUMN b TO tax", 61405),
        ("ALTER IGNORE TABLE t ADD UNIQUE (year)", 61405),
    ] {
        assert_eq!(project(sql).map_err(|error| error.code().number).err(), Some(code), "{sql}");
    }
}

#[test]
fn other_statements_are_unchanged() {
    for sql in [
        "RENAME TABLE t TO t2",
        "CREATE TABLE t2 LIKE t",
        "ALTER TABLE t ADD g INT AS (YEAR(b) + LENGTH('ssn'))",
        "DROP TABLE t",
    ] {
        assert_eq!(project(sql).unwrap().unwrap().text(), piece(sql).text());
    }
}

#[test]
fn a_rule_needs_patterns_columns_and_a_table() {
    for rule in [rule("", "a", ""), rule("~(", "a", ""), rule("t", "", ""), rule("t", "", "a*")] {
        assert!(matches!(compile(rule), Err(Error::Rule { .. })));
    }

    let [t1, t2, x] = ["t1", "t2", "x"].map(|name| TableName::new("d", name));
    assert!(rules().check_list(&[&t1], &[&x]).is_ok());
    assert!(matches!(rules().check_list(&[&x], &[]), Err(Error::NoTable { .. })));
    assert!(matches!(rules().check_list(&[&t1, &x], &[&t2]), Err(Error::TableGone { .. })));
}

#[test]
fn an_update_may_only_add_columns() {
    let old = [rule("t", "a", "b")];
    assert!(check_update(&old, &[rule("t", "c", "A"), rule("t", "b", "")]).is_ok());
    assert!(check_update(&old, &[rule("t", "a", "")]).is_err());
    assert!(check_update(&old, &[rule("u", "a", "b")]).is_err());
}

#[test]
fn a_unique_key_of_the_target_collides_without_its_ignored_column() {
    let table = |rest| {
        piece(&format!("CREATE TABLE t (id INT PRIMARY KEY, a INT, {rest})"))
            .table_def_after(None, None)
            .unwrap()
            .0
    };
    let source = table("ssn INT, UNIQUE (a, ssn), UNIQUE (id, ssn)");

    for (target, n_keys) in [
        ("UNIQUE (a)", 1),
        ("ssn INT DEFAULT 0, UNIQUE (a, ssn)", 1),
        ("ssn INT DEFAULT NULL, UNIQUE (a, ssn)", 0),
        ("UNIQUE (id), KEY (a)", 0),
    ] {
        let projection = rules().of(&TableName::new("d", "t"));
        assert_eq!(projection.colliding_keys(&source, &table(target)).len(), n_keys, "{target}");
    }
}
