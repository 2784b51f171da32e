//! Accounts as the three products show them.

use dm_model::TableName;

use super::*;
use crate::script;

const HASH: &str = "'*B69027D44F6E5EDC07F1AEAD1477967B16F28227'";
const SHA2: &str = "IDENTIFIED WITH 'caching_sha2_password' AS 0x2441 REQUIRE NONE PASSWORD EXPIRE DEFAULT";

fn app(options: &str, grants: &[&str]) -> Account {
    let grants = grants.iter().map(|it| format!("GRANT {it} TO `app`@`%`")).collect();
    Account { user: "app".into(), host: "%".into(), create_sql: format!("CREATE USER `app`@`%` {options}"), grants }
}

fn routes() -> Routes {
    let table = (TableName::new("shop", "t"), TableName::new("my_shop", "t"));
    let routine = (TableName::new("shop", "Buy"), TableName::new("my_shop", "Buy"));
    Routes { databases: [("shop".into(), "my_shop".into())].into(), objects: [table, routine].into() }
}

fn destination(product: Product, is_foreign: bool, plugin: &str) -> Destination {
    Destination {
        product,
        is_foreign,
        plugins: [plugin.to_owned()].into(),
        has_partial_revokes: false,
        refused: BTreeSet::new(),
    }
}

fn statements(accounts: &[Account], destination: &Destination) -> Vec<String> {
    let mut scripts = Scripts::default();
    scripts.add(accounts, destination, &routes(), &BTreeSet::new(), &BTreeSet::new());
    script::render(&scripts.accounts).lines().skip(2).filter(|it| it.ends_with(';')).map(str::to_owned).collect()
}

#[test]
fn a_mariadb_account_keeps_its_hash_tls_and_the_privileges_of_its_roles() {
    let grants = vec!["GRANT SELECT, DELETE HISTORY ON `shop`.* TO `r`".to_owned()];
    let role = Account { user: "r".into(), host: String::new(), create_sql: "CREATE ROLE `r`".into(), grants };
    let options = format!("IDENTIFIED BY PASSWORD {HASH} REQUIRE SSL WITH MAX_STATEMENT_TIME 1");
    let accounts = [app(&options, &["`r`", "UPDATE (`a`, `b`) ON `shop`.`t`"]), role];
    assert_eq!(
        statements(&accounts, &destination(Product::MySql, true, "mysql_native_password")),
        [
            &format!(
                "CREATE USER IF NOT EXISTS `app`@`%` IDENTIFIED WITH mysql_native_password AS {HASH} REQUIRE SSL;"
            ),
            "GRANT UPDATE (`a`), UPDATE (`b`) ON `my_shop`.`t` TO `app`@`%`;",
            r"GRANT SELECT ON `my\_shop`.* TO `app`@`%`;",
        ]
    );
    let without_native = statements(&accounts, &destination(Product::MySql, true, "caching_sha2_password"));
    assert_eq!(without_native[0], "CREATE USER IF NOT EXISTS `app`@`%` REQUIRE SSL ACCOUNT LOCK;");
}

#[test]
fn a_tidb_without_tls_cannot_serve_caching_sha2_password() {
    let (account, tidb) =
        (app(SHA2, &["SELECT ON `shop`.*"]), destination(Product::TiDb, false, "mysql_native_password"));
    let (name, plugin) = (account.name(), "caching_sha2_password".to_owned());
    assert_eq!(account.login_fault(None, &tidb), Some(Fault::NeedsPassword(name.clone())));
    assert_eq!(account.login_fault(Some(&account), &tidb), Some(Fault::UnusablePlugin { name, plugin }));
    assert_eq!(statements(&[account], &tidb)[0], "CREATE USER IF NOT EXISTS `app`@`%` ACCOUNT LOCK;");
}

#[test]
fn an_account_without_its_password_is_not_merely_unlocked() {
    let mysql = destination(Product::MySql, false, "caching_sha2_password");
    let fault = |options: &str| app(SHA2, &[]).login_fault(Some(&app(options, &[])), &mysql);
    let name = app("", &[]).name();
    assert_eq!(fault(SHA2), None);
    assert_eq!(fault(&format!("{SHA2} ACCOUNT LOCK")), Some(Fault::Locked(name.clone())));
    assert_eq!(fault("IDENTIFIED WITH 'caching_sha2_password' ACCOUNT LOCK"), Some(Fault::NeedsPassword(name)));
}

#[test]
fn privileges_are_compared_by_what_they_allow() {
    for (source, target, missing) in [
        ("ALL PRIVILEGES ON `shop`.*", "ALL PRIVILEGES ON *.*", None),
        ("SELECT, PROCESS ON *.*", "SELECT ON `my%`.*", None),
        ("UPDATE (`a`) ON `shop`.`t`", "SELECT,UPDATE ON my_shop.t", None),
        ("SELECT ON `other`.*", "USAGE ON *.*", None),
        ("SELECT ON `shop`.*", "SELECT ON `My_Shop`.*", None),
        ("SELECT, INSERT ON `shop`.*", "SELECT ON `my_shop`.*", Some(r"INSERT ON `my\_shop`.*")),
        ("UPDATE ON `shop`.`t`", "UPDATE (`a`) ON `my_shop`.`t`", Some("UPDATE ON `my_shop`.`t`")),
    ] {
        let fault = app("", &[source]).access_fault(
            &[],
            &routes(),
            &[app("", &[target])],
            &destination(Product::MySql, false, ""),
        );
        assert_eq!(fault, missing.map(|it| Fault::LacksPrivileges(it.to_owned())), "{source}");
    }
}

#[test]
fn global_privileges_do_not_show_that_an_account_uses_the_databases() {
    let reach = |grant| app("", &[grant]).reach(&[], &routes());
    assert_eq!(reach("ALL PRIVILEGES ON *.*"), Reach::Global);
    assert_eq!(reach("SELECT ON `sh%`.*"), Reach::Granted);
    assert_eq!(reach("SELECT ON `shop`.`t`"), Reach::Granted);
    assert_eq!(reach("REPLICATION SLAVE ON *.*"), Reach::None);
    assert_eq!(reach("SELECT ON `other`.*"), Reach::None);
}

#[test]
fn partial_revokes_switch_patterns_off() {
    let mysql =
        Destination { has_partial_revokes: true, ..destination(Product::MySql, false, "caching_sha2_password") };
    let account = app(SHA2, &["SELECT ON `shop`.*"]);
    let fault = |grant| account.access_fault(&[], &routes(), &[app("", &[grant])], &mysql);
    assert!(fault(r"SELECT ON `my\_shop`.*").is_some() && fault("SELECT ON `my_shop`.*").is_none());
    assert_eq!(statements(&[account], &mysql)[1], "GRANT SELECT ON `my_shop`.* TO `app`@`%`;");
}

#[test]
fn a_routine_needs_its_grant_unless_the_target_cannot_take_it() {
    let account = app("", &["EXECUTE ON PROCEDURE `shop`.`buy`"]);
    let fault = |target: &Destination| account.access_fault(&[], &routes(), &[app("", &[])], target);
    let mut target = destination(Product::MySql, false, "");
    assert_eq!(fault(&target), Some(Fault::LacksPrivileges("EXECUTE ON PROCEDURE `my_shop`.`Buy`".to_owned())));
    target.refused.insert(TableName::new("my_shop", "Buy"));
    assert_eq!(fault(&target), None);
}
