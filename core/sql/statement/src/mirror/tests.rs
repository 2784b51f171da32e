//! What is sent for each kind of statement. `tests/cases/proxy_sessions/handle/mirror.rs` sends it
//! to real servers.

use dm_ddl::ParseContext;
use dm_model::TableName;
use dm_workload::Settings;

use super::{Decision, Method, Rules, Trial};
use crate::{Catalog, Relation, STACK_BYTES, Side};

/// `shop.users`, and a view that calls a stored function.
struct Shop([Relation; 2]);

impl Catalog for Shop {
    fn relation(&self, _: Side, name: &TableName) -> Option<&Relation> {
        self.0.get(
            ["users", "trapped"]
                .iter()
                .position(|known| name.schema == "shop" && name.table == *known)?,
        )
    }

    fn route(&self, source: &TableName) -> Option<TableName> {
        Some(source.clone())
    }

    fn has_database(&self, name: &str) -> bool {
        name == "shop"
    }

    fn has_function(&self, _: Side, _: &TableName) -> bool {
        false
    }
}

/// The trial of each of `statements`, which one mirror sees in this order.
fn trials(statements: &[&str]) -> Vec<Option<Trial>> {
    let run = || {
        let table = Relation::Table {
            columns: Vec::new(),
            unique_keys: Vec::new(),
            exact_numbers: Vec::new(),
        };

        let view = Relation::View { definition: "select `shop`.`trap`()".to_owned() };
        let mut rules = Rules::new(ParseContext::default(), Shop([table, view]));
        let decide = |sql: &&str| match rules.decide(sql, "shop", &Settings::default()) {
            Decision::Send(trial) => Some(trial),
            Decision::Unrelated | Decision::Untried(_) => None,
        };

        statements.iter().map(decide).collect::<Vec<_>>()
    };

    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    std::thread::scope(|scope| thread.spawn_scoped(scope, run).unwrap().join().unwrap())
}

#[test]
fn calls_of_one_digest_keep_their_own_values() {
    let calls = trials(&[
        "SELECT id FROM shop.users WHERE login = 'a' LIMIT 1, 2",
        "SELECT id FROM shop.users /* b */ WHERE login = 'it\\'s\0' LIMIT 3, 4",
        "SELECT id FROM shop.users WHERE login = '1e1' LIMIT '5', 1e1",
    ]);

    let calls: Vec<_> = calls.into_iter().flatten().collect();
    let head = "SELECT id FROM `shop`.`users` WHERE login = ";
    let tails: Vec<_> = calls.iter().map(|call| call.sql().strip_prefix(head).unwrap()).collect();
    assert_eq!(tails, ["'a' LIMIT 1, 2", "'it''s\0' LIMIT 3, 4", "'1e1' LIMIT 5, 10"]);
    assert!(
        calls
            .iter()
            .all(|call| call.digest() == calls[0].digest() && *call.method() == Method::Read)
    );
}

#[test]
fn writes_and_locking_reads_are_only_prepared() {
    let statements =
        ["UPDATE users SET login = 'a'", "SELECT id FROM users FOR UPDATE", "SELECT @a FROM users"];
    for trial in trials(&statements) {
        assert_eq!(*trial.unwrap().method(), Method::Prepare { is_inert_on_tidb: true });
    }
}

#[test]
fn the_search_of_a_write_or_a_locking_read_becomes_a_plain_read() {
    for (sql, expected) in [
        (
            "UPDATE IGNORE users SET a = (SELECT 1 LIMIT 2) WHERE b = 3",
            "NULL FROM users WHERE b = 3",
        ),
        ("UPDATE users u, users v SET a = @a", "NULL FROM users u, users v"),
        ("DELETE FROM users ORDER BY a LIMIT 1", "NULL FROM users ORDER BY a LIMIT 1"),
        ("DELETE FROM users WHERE a = 'b' RETURNING a", "NULL FROM users WHERE a = 'b'"),
        ("SELECT a FROM users LIMIT 1 FOR UPDATE SKIP LOCKED", "a FROM users LIMIT 1"),
        ("SELECT 1, (SELECT a FROM users LOCK IN SHARE MODE)", "1, (SELECT a FROM users)"),
        ("INSERT INTO users SELECT a FROM users ON DUPLICATE KEY UPDATE a = 1", "a FROM users"),
        ("INSERT INTO users VALUES (1)", ""),
        ("DELETE FROM users WHERE a = @a", ""),
    ] {
        let trial = trials(&[sql]).remove(0).expect(sql);
        let lookup = trial.lookup().map_or("", Trial::sql).replace("`shop` .\t", "");
        assert_eq!(lookup.trim_start_matches("SELECT "), expected);
    }
}

#[test]
fn what_drivers_set_is_sent() {
    let statements = [
        "SET NAMES 'utf8mb4' COLLATE 'utf8mb4_unicode_520_ci'",
        "SET NAMES utf8mb4, @@SESSION.sql_mode = CONCAT(@@sql_mode, ',STRICT_ALL_TABLES'), \
         @@wait_timeout = 60",
        "SET SESSION sql_mode = (SELECT REPLACE(@@sql_mode, 'ONLY_FULL_GROUP_BY', ''))",
        "SET CHARACTER SET latin1",
        "SET @a := 1, autocommit = 0",
        "SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY",
        "SET ROLE `clerk`",
        "START TRANSACTION READ ONLY",
        "BEGIN",
        "COMMIT",
        "SAVEPOINT `s1`",
        "ROLLBACK TO SAVEPOINT s1",
        "RELEASE SAVEPOINT s1",
        "XA START 'a', 'b'",
    ];

    for (sql, trial) in statements.iter().zip(trials(&statements)) {
        assert!(trial.is_some(), "{sql}");
    }
}

#[test]
fn nothing_is_sent_that_has_an_effect_outside_the_session() {
    let statements = [
        "SET GLOBAL max_allowed_packet = 1",
        "SET @a = 1, GLOBAL read_only = 1",
        "SET @a = 1, @@global.read_only = 1",
        "SET @@`global`.read_only = 1",
        "SET @@persist.read_only = 1",
        "SET GLOBAL TRANSACTION READ ONLY",
        "SET PASSWORD = 'a'",
        "SET @a = 1, `password` = 'a'",
        "SET PASSWORD FOR app = 'a'",
        "SET DEFAULT ROLE ALL TO app",
        "SET ROLE clerk, DEFAULT ROLE clerk",
        "SET SESSION AUTHORIZATION root",
        "SET SESSION gtid_next = 'ANONYMOUS'",
        "SET STATEMENT max_statement_time = 0 FOR DELETE FROM users",
        "SET @a = trap()",
        "SET @a = shop.abs(1)",
        "SET @a = GET_LOCK('a', 0)",
        "SET @a = NEXT VALUE FOR numbers",
        "SET @a = (SELECT id FROM shop.users FOR UPDATE)",
        "SET @a = '縗'",
        "SET @a = 1; DELETE FROM users",
        "SET",
        "BEGIN NOT ATOMIC DELETE FROM users; END",
        "START SLAVE",
        "COMMIT RELEASE",
        "XA COMMIT 'a'",
        "LOCK TABLES users WRITE",
        "DROP TABLE users",
        "DO trap()",
        "CALL refund()",
        "EXPLAIN ANALYZE DELETE FROM users",
        "SELECT * FROM trapped",
        "SELECT SLEEP(1) FROM users",
        "DELETE a FROM users a",
    ];

    for (sql, trial) in statements.iter().zip(trials(&statements)) {
        assert!(trial.is_none(), "{sql}");
    }
}

#[test]
fn a_statement_with_a_key_is_marked() {
    let calls =
        trials(&["SELECT AES_DECRYPT(login, 'key') FROM users", "SELECT HEX('key') FROM users"]);
    let marks: Vec<_> = calls.iter().flatten().map(|call| call.digest().has_secrets).collect();
    assert_eq!(marks, [true, false]);
}
