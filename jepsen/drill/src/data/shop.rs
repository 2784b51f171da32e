//! The shop: an application with one source and no routes, so that its cutover starts reverse
//! replication.
//!
//! A trigger copies each row of `orders` to `audit`. That table has a generated key, so a trigger
//! that fires twice leaves two rows, and a counter that is behind refuses writes.

use std::net::Ipv4Addr;

use dm_tests::config_text;

use super::source_id;

/// The task, and its reverse task.
pub const TASKS: [&str; 2] = ["shop", "shop-back"];
pub const USER: &str = "shop";

/// Creates the application's account, outside the binlog.
pub fn account() -> Vec<String> {
    vec![
        "SET sql_log_bin = 0".to_owned(),
        format!("CREATE USER {USER}"),
        format!("GRANT SELECT, INSERT ON shop.* TO {USER}"),
        "SET sql_log_bin = 1".to_owned(),
    ]
}

pub fn schema() -> Vec<String> {
    let columns = "side BIGINT NOT NULL, writer BIGINT NOT NULL, n BIGINT NOT NULL";
    vec![
        "CREATE DATABASE shop CHARACTER SET utf8mb4".to_owned(),
        format!("CREATE TABLE shop.orders ({columns}, PRIMARY KEY (writer, n))"),
        format!("CREATE TABLE shop.audit (id BIGINT PRIMARY KEY AUTO_INCREMENT, {columns})"),
        "CREATE TRIGGER shop.audited AFTER INSERT ON shop.orders FOR EACH ROW \
         INSERT INTO shop.audit (side, writer, n) VALUES (NEW.side, NEW.writer, NEW.n)"
            .to_owned(),
    ]
}

/// Lets the application write to a server behind DM's back.
pub fn lift_block() -> Vec<String> {
    vec!["SET GLOBAL read_only = OFF".to_owned(), format!("ALTER USER {USER} ACCOUNT UNLOCK")]
}

pub fn task_yaml(host: Ipv4Addr, port: u16) -> String {
    format!(
        "{}mysql-instances:\n  - {{source-id: {}, block-allow-list: shop, \
         validator-config-name: full, syncer-thread: 2}}\n\
         block-allow-list: {{shop: {{do-dbs: [shop]}}}}\nvalidators: {{full: {{mode: full}}}}\n",
        config_text::task_head(TASKS[0], "all", &config_text::database_at(host, port, "dm")),
        source_id(1),
    )
}
