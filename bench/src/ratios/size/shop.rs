//! The database `app` at any size, its application, and the comparison by the servers.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_tests::Server;
use futures::future::try_join_all;
use mysql_async::{Conn, prelude::Queryable};
use tokio::time::{MissedTickBehavior, interval};

/// Without these checks, MariaDB fills an empty table in bulk.
const BULK: &str = "SET sql_log_bin = 0, foreign_key_checks = 0, unique_checks = 0";
const TRANSACTION_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy)]
pub(super) struct Shop {
    /// Of all tables together.
    pub n_rows: u64,
    pub max_cascaded_orders: u64,
    /// The size of document 1. Documents of 1 MiB add half as much again.
    pub largest_mib: u64,
}

struct Table {
    name: &'static str,
    definition: &'static str,
    n_rows: u64,
    /// The columns of row number `seq`, which starts at 1.
    values: String,
    /// All columns, as the checksum reads them.
    compared: &'static str,
}

impl Shop {
    /// The orders of customer 1, and the two items of each.
    pub(super) fn n_cascaded_rows(self) -> u64 {
        3 * self.n_cascaded_orders()
    }

    /// Creates the database without a binlog, and returns its MiB, indexes included.
    pub(super) async fn create(self, source: &Server) -> Result<u64> {
        source.execute(&[BULK, "CREATE DATABASE app"]).await?;
        let execute = async |sql: String| source.execute(&[BULK, "USE app", &sql]).await;

        for Table { name, definition, .. } in self.tables() {
            execute(format!("CREATE TABLE {name} ({definition})")).await?;
        }

        let fills = self.tables().map(|Table { name, values, n_rows, .. }| {
            execute(format!("INSERT INTO {name} SELECT {values} FROM seq_1_to_{n_rows}"))
        });
        try_join_all(fills).await?;

        execute(format!(
            "UPDATE documents SET body = REPEAT(UNHEX(SHA2(id, 512)), IF(id = 1, {0}, 1) << 14) \
             WHERE id <= 1 + {0} DIV 2",
            self.largest_mib
        ))
        .await?;

        execute(format!("ANALYZE TABLE {}", self.tables().map(|it| it.name).join(", "))).await?;
        let size = "SELECT SUM(data_length + index_length) >> 20 FROM information_schema.tables \
                    WHERE table_schema = 'app'";
        source.number(size).await
    }

    /// The application: each transaction changes an account and appends to the log. It ends only
    /// with an error, such as that of a cutover's write block.
    pub(super) async fn write(self, mut conn: Conn) -> Result<!> {
        let mut ticks = interval(TRANSACTION_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);

        loop {
            ticks.tick().await;
            let id = rand::random_range(1..=self.n_accounts());
            let update = format!("UPDATE app.accounts SET balance = balance + 1 WHERE id = {id}");

            for sql in ["BEGIN", &update, "INSERT INTO app.log VALUES (NOW(), UUID())", "COMMIT"] {
                conn.query_drop(sql).await.context("write as the application")?;
            }
        }
    }

    /// Fails unless both servers compute the same checksums. Returns the number of rows.
    pub(super) async fn compare(self, source: &Server, target: &Server) -> Result<u64> {
        let mut n_rows = 0;
        for Table { name, compared, .. } in self.tables() {
            let sql =
                format!("SELECT COUNT(*), SUM(CRC32(CONCAT_WS(',', {compared}))) FROM app.{name}");

            // The cutover has locked the source's other accounts.
            let checksum = async |server: &Server| {
                let row: Option<(u64, Option<String>)> =
                    server.root().await?.query_first(&sql).await?;
                row.context("read a checksum")
            };

            let (expected, found) = tokio::try_join!(checksum(source), checksum(target))?;
            ensure!(found == expected, "{name}: the target has {found:?}, the source {expected:?}");
            n_rows += found.0;
        }

        Ok(n_rows)
    }

    fn n_accounts(self) -> u64 {
        self.n_rows * 32 / 100
    }

    fn n_orders(self) -> u64 {
        self.n_rows / 10
    }

    fn n_cascaded_orders(self) -> u64 {
        self.max_cascaded_orders.min(self.n_orders() / 2)
    }

    fn tables(self) -> [Table; 6] {
        let n_cascaded = self.n_cascaded_orders();

        [
            Table {
                name: "accounts",
                definition: "id INT PRIMARY KEY, balance INT, name VARCHAR(32), KEY (balance)",
                n_rows: self.n_accounts(),
                values: "seq, CRC32(seq) % 1000000, MD5(seq)".to_owned(),
                compared: "id, balance, name",
            },
            Table {
                name: "customers",
                definition: "id INT PRIMARY KEY, name VARCHAR(32)",
                n_rows: self.n_orders().div_ceil(10),
                values: "seq, MD5(seq)".to_owned(),
                compared: "id, name",
            },
            Table {
                name: "orders",
                definition: "id INT PRIMARY KEY, customer_id INT NOT NULL, total INT, \
                             FOREIGN KEY (customer_id) REFERENCES customers (id) ON DELETE CASCADE",
                n_rows: self.n_orders(),
                values: format!("seq, IF(seq <= {n_cascaded}, 1, (seq + 9) DIV 10), seq % 997"),
                compared: "id, customer_id, total",
            },
            Table {
                name: "items",
                definition: "id INT PRIMARY KEY, order_id INT NOT NULL, price INT, \
                             FOREIGN KEY (order_id) REFERENCES orders (id) ON DELETE CASCADE",
                n_rows: 2 * self.n_orders(),
                values: "seq, (seq + 1) DIV 2, seq % 499".to_owned(),
                compared: "id, order_id, price",
            },
            Table {
                name: "log",
                definition: "logged_at DATETIME, message VARCHAR(36)",
                n_rows: self.n_rows * 34 / 100,
                values: "FROM_UNIXTIME(1000000000 + seq), MD5(seq)".to_owned(),
                compared: "logged_at, message",
            },
            Table {
                name: "documents",
                definition: "id INT PRIMARY KEY, version INT, body LONGBLOB",
                n_rows: self.n_rows * 3 / 100,
                values: "seq, 1, MD5(seq)".to_owned(),
                compared: "id, version, MD5(body)",
            },
        ]
    }
}
