//! Statements of online schema change tools, and the DDL that the target gets for them.

use dm_rules::{CaseSensitivity::Insensitive, event_filter, online_ddl::OnlineDdl};

use super::*;

const GHOST: &str = "CREATE TABLE _t_gho LIKE t; ALTER TABLE _t_gho ADD KEY k (v); rows _t_gho";
const SWAP: &str = "RENAME TABLE t TO _t_del, _t_gho TO t";
const BACK: &str = "RENAME TABLE t TO _t_gho, _t_del TO t";
const ADD: &str = "ALTER TABLE t ADD KEY k (v)";

/// What the target executes after `t` was created, and the error. `rows x` inserts into `x`. When
/// the source is asked, `t` has these columns.
fn replicated(config: Config, statements: &str, columns_now: &str) -> String {
    let config = Config { online_ddl: Some(OnlineDdl::compile(&[], &[]).unwrap()), ..config };
    let mut binlog = Binlog::new(Shape::MariaDb);
    for sql in std::iter::once(CREATE).chain(statements.split("; ")) {
        match sql.strip_prefix("rows ") {
            Some(table) => one_insert(&mut binlog, &TableName::new("s", table), 1),
            None => binlog.statement("s", sql),
        }
    }

    let start = start(Shape::MariaDb, &config);
    let mut script =
        Script::new(config, start, &format!("CREATE TABLE t (id INT PRIMARY KEY, {columns_now})"));
    let error = script.run(&binlog).err().map(|stop| format!("stop {}", stop.report));
    let executed = script.log.lines().filter_map(|line| match line.split_once("` done") {
        Some((ddl, _)) => Some(ddl.split_once('`')?.1.replace("`s`.", "").replace('`', "")),
        None => line.contains(" run ").then(|| "rows".to_owned()),
    });

    executed.skip(1).chain(error).collect::<Vec<_>>().join("; ")
}

fn plain(statements: &str) -> String {
    replicated(config(Shape::MariaDb), statements, "v INT")
}

#[test]
fn every_kind_of_swap_becomes_one_alter_of_the_real_table() {
    for swap in [
        &format!(
            "ALTER TABLE _t_gho AUTO_INCREMENT=9; CREATE TABLE _t_del (id INT); \
             DROP TABLE _t_del; {SWAP}"
        ),
        &format!("ALTER TABLE _t_gho DROP v; DROP TABLE _t_gho; {GHOST}; {SWAP}"),
        "ALTER TABLE t RENAME _t_del; ALTER TABLE _t_gho RENAME t",
        &format!("RENAME TABLE t TO _t_del; RENAME TABLE _t_del TO t; {SWAP}"),
        "RENAME TABLE _t_gho TO __t_new; DROP TABLE t; RENAME TABLE __t_new TO t",
    ] {
        assert_eq!(
            plain(&format!("{GHOST}; rows _t_ghc; {swap}; DROP TABLE _t_del; rows t")),
            format!("{ADD}; rows"),
            "{swap}"
        );
    }
}

#[test]
fn a_table_that_no_ghost_replaces_is_dropped_or_renamed_in_the_end() {
    const DROP: &str = "DROP TABLE IF EXISTS t";

    assert_eq!(plain("RENAME TABLE t TO _t_old; DROP TABLE _t_old"), DROP);
    assert_eq!(plain(&format!("{GHOST}; DROP TABLE t, _t_gho")), DROP);
    assert_eq!(
        plain("RENAME TABLE t TO _t_old, u TO t; DROP TABLE _t_old"),
        format!("{DROP}; RENAME TABLE u TO t")
    );
    assert_eq!(plain("RENAME TABLE t TO _t_old; RENAME TABLE _t_old TO u"), "RENAME TABLE t TO u");
    assert!(
        plain(&format!("{GHOST}; DROP TABLE t; {CREATE}")).starts_with(&format!("{DROP}; CREATE"))
    );
}

#[test]
fn a_rotation_empties_the_table_if_nothing_else_differs() {
    const ROTATE: &str = "RENAME TABLE t TO _t_old; CREATE TABLE t LIKE _t_old";

    assert_eq!(plain(&format!("{ROTATE}; DROP TABLE _t_old; rows t")), "TRUNCATE TABLE t; rows");

    let rule = event_filter::Rule {
        schema_pattern: "s".into(),
        table_pattern: "t".into(),
        events: vec!["drop table".into()],
        sql_pattern: Vec::new(),
        action: "Ignore".into(),
    };

    let event_filter = event_filter::EventFilter::compile(&[rule], Insensitive).unwrap();
    for result in [
        replicated(Config { event_filter, ..config(Shape::MariaDb) }, ROTATE, "v INT"),
        plain("RENAME TABLE t TO _t_old; ALTER TABLE _t_old ADD w INT; CREATE TABLE t LIKE _t_old"),
    ] {
        assert!(result.starts_with("stop [code=60020"), "{result}");
    }
}

#[test]
fn a_swap_is_undone_if_nothing_was_written_since() {
    assert_eq!(
        plain(&format!("{GHOST}; {SWAP}; {BACK}; DROP TABLE _t_gho")),
        format!("{ADD}; ALTER TABLE t DROP INDEX k")
    );
}

#[test]
fn a_swap_that_may_leave_other_rows_in_the_target_stops() {
    let with =
        |clauses: &str| format!("CREATE TABLE _t_gho LIKE t; ALTER TABLE _t_gho {clauses}; {SWAP}");
    for (statements, why) in [
        (format!("{GHOST}; {SWAP}; rows t; {BACK}"), "renamed back"),
        (format!("{GHOST}; {SWAP}; TRUNCATE _t_del; {BACK}"), "renamed back"),
        (format!("{}; {BACK}", with("DROP v")), "renamed back"),
        (
            "RENAME TABLE t TO _t_del; rows _t_del; RENAME TABLE _t_del TO t".to_owned(),
            "renamed back",
        ),
        (format!("{GHOST}; RENAME TABLE t TO t_backup, _t_gho TO t"), "trash-table-rules"),
        (format!("CREATE TABLE _t_gho LIKE t; {SWAP}"), "no change"),
        (SWAP.to_owned(), "no change"),
        (with("ADD w INT").replace("LIKE t", "LIKE u"), "not created as a copy"),
        (with("ADD w INT").replace("LIKE t", "(id INT)"), "not created as a copy"),
        (with("ADD w DATETIME DEFAULT NOW()"), "other values"),
        (with("ADD (w CHAR(36) DEFAULT (UUID()))"), "other values"),
        (with("DROP v, ADD v BIGINT"), "other values"),
        (with("DROP PARTITION p0"), "other values"),
    ] {
        let result = plain(&statements);
        assert!(
            result.contains("code=60550") && result.contains(why) && !result.contains("DROP TABLE"),
            "{statements}: {result}"
        );
    }
}

#[test]
fn without_the_statements_the_ddl_comes_from_the_definitions() {
    let derived =
        |statements: &str, columns| replicated(config(Shape::MariaDb), statements, columns);
    for swap in [SWAP, "rows _t_new; DROP TABLE t; RENAME TABLE _t_new TO t"] {
        assert_eq!(derived(swap, "w INT, v INT"), "ALTER TABLE t ADD COLUMN w int NULL AFTER id");
    }

    assert!(derived(SWAP, "w INT").contains("renamed, replaced or moved"));
    let overtaken =
        derived(&format!("{GHOST}; ALTER TABLE t ADD w INT; {SWAP}"), "v INT, KEY k (v)");
    assert_eq!(overtaken, "ALTER TABLE t ADD w INT; ALTER TABLE t DROP COLUMN w, ADD KEY k (v)");
}

#[test]
fn filters_and_merges_see_an_alter_of_the_real_table() {
    let rule = event_filter::Rule {
        schema_pattern: "s".into(),
        table_pattern: "t".into(),
        events: vec!["drop column".into(), "rename table".into()],
        sql_pattern: vec!["^ALTER.*COMMENT".into()],
        action: "Ignore".into(),
    };

    let event_filter = event_filter::EventFilter::compile(&[rule], Insensitive).unwrap();
    let statements =
        format!("{GHOST}; ALTER TABLE _t_gho DROP v; ALTER TABLE _t_gho COMMENT 'a'; {SWAP}");
    assert_eq!(
        replicated(Config { event_filter, ..config(Shape::MariaDb) }, &statements, "v INT"),
        ADD
    );

    let merges = Merges { targets: [t()].into(), ..Merges::default() };
    let result = replicated(
        Config { merges, ..config(Shape::MariaDb) },
        &format!("{GHOST}; {SWAP}"),
        "v INT",
    );
    assert!(
        result.starts_with("stop [code=60021") && result.contains("ALTER TABLE `s`.`t` ADD KEY"),
        "{result}"
    );
}
