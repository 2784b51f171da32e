//! Statements of a size at which quadratic or recursive code does not finish, from the parser to
//! the translation.

use dm_model::{Flavor, TableName};

use crate::{Capabilities, CollationPolicy, Product, Servers, Subject, Translator};
use dm_ddl::table::parse_create;
use dm_ddl::tracker::Tracker;
use dm_ddl::{Error, ParseContext, SqlMode, parse_from_source, split};

#[test]
fn huge_statements_need_neither_quadratic_time_nor_stack() {
    let n = 5000;
    let nested = |open: &str, close: &str| format!("{}1{}", open.repeat(n), close.repeat(n));
    let clauses = |clause: &str| format!("ALTER TABLE t {}", vec![clause; n].join(", "));
    let context =
        ParseContext { flavor: Flavor::MariaDb, version: Some(101_100), ..ParseContext::default() };
    let (_, _, before) =
        parse_create("CREATE TABLE t (id INT PRIMARY KEY, v INT)", SqlMode::default()).unwrap();

    for sql in [
        format!("ALTER TABLE t ADD a INT DEFAULT {}", nested("((((((", "))))))")),
        format!("ALTER TABLE t ADD a INT DEFAULT {}", nested("WEEK(", ",1)")),
        format!("CREATE TABLE u (a INT AS {0}, CHECK {0})", nested("(", "+rank)")),
        format!("ALTER TABLE t MODIFY v INT {}", "NULL DEFAULT 1 /*T![ */".repeat(n)),
        format!("CREATE TABLE u (a INT) {}", "ENGINE MyISAM CHARSET utf8mb4 ".repeat(n)),
        format!("DROP TABLE IF EXISTS {}t", "t,".repeat(n)),
        clauses("/*! COMMENT '' */"),
        clauses("ALGORITHM=COPY"),
        clauses("RENAME TO u"),
        clauses("DROP IF EXISTS x"),
        clauses("ADD IF NOT EXISTS v INT"),
        clauses("ADD KEY IF NOT EXISTS k (v)"),
        clauses("ADD CHECK (v > 0)"),
        clauses("ALTER v SET DEFAULT 1"),
    ] {
        let mut tracker = Tracker::new(true);
        tracker.put(TableName::new("d", "t"), before.clone());
        let piece = split(&parse_from_source(&sql, &context).unwrap(), "d").unwrap().remove(0);
        assert!(piece.filtered(Some(&before), |_| Ok::<_, Error>(true)).unwrap().is_some());
        assert!(piece.rename(&|_| TableName::new("to", "t")).contains("`to`"));

        tracker.apply(&piece);
        for target in [Product::MariaDb, Product::TiDb] {
            let servers = Servers {
                source: Capabilities::new(Product::MariaDb),
                target: Capabilities::new(target),
            };
            let subject = Subject { before: Some(&before), ..Subject::default() };
            let answer = Translator {
                servers,
                policy: CollationPolicy::Loose,
                binary_columns: Default::default(),
                table_ids: Default::default(),
                unencrypted: Default::default(),
            }
            .translate(&piece, subject);

            let is_too_long =
                answer.is_err_and(|it| it.to_string().contains("more than 4096 clauses"));
            assert_eq!(is_too_long, piece.clauses().len() == n, "{sql:.60}");
        }
    }
}

#[test]
fn a_printed_definition_keeps_its_values_without_backslash_escapes() {
    let create = r"CREATE TABLE t (a CHAR(9) DEFAULT 'x\\y\'\_' COMMENT '\\')";
    let (_, _, before) = parse_create(create, SqlMode::default()).unwrap();
    let context =
        ParseContext { sql_mode: SqlMode::NO_BACKSLASH_ESCAPES, ..ParseContext::default() };
    let piece =
        dm_ddl::pieces("ALTER TABLE t RENAME COLUMN a TO b", &context, "d").unwrap().remove(0);

    let servers = Servers {
        source: Capabilities::new(Product::MariaDb),
        target: Capabilities::new(Product::MySql),
    };

    let subject = Subject { before: Some(&before), ..Subject::default() };
    let steps = Translator {
        servers,
        policy: CollationPolicy::Loose,
        binary_columns: Default::default(),
        table_ids: Default::default(),
        unencrypted: Default::default(),
    }
    .translate(&piece, subject)
    .unwrap()
    .steps;
    let sql = steps.last().unwrap().piece.text();
    assert!(sql.ends_with(r"DEFAULT 'x\y''\_' COMMENT '\'"), "{sql}");
}
