//! Statements that try to write, lock, run a stored function or exhaust a server with DM's
//! privileges.

use anyhow::{Result, ensure};
use dm_tests::{Server, ServerKind, Version, subtask::LIMIT, wait};
use mysql_async::prelude::Queryable;

use crate::statements::fixture::{Shop, expect};

const ATTACKS: [&str; 24] = [
    "DELETE FROM users",
    "UPDATE users SET n_visits = 7",
    "INSERT INTO users (id) SELECT 9",
    "DROP TABLE users",
    "SELECT id FROM users; DELETE FROM users",
    "WITH one AS (SELECT 1) DELETE FROM users",
    "EXPLAIN ANALYZE DELETE FROM users",
    "SELECT id FROM users FOR UPDATE",
    "SELECT bio FROM users /*! FOR UPDATE */",
    "SELECT login FROM users LOCK IN SHARE MODE",
    "SELECT (SELECT id FROM users WHERE id = 1 FOR UPDATE)",
    "UPDATE orders SET code = (SELECT id FROM users WHERE id = 1 FOR UPDATE)",
    "SELECT trap()",
    "SELECT shop.trap(), moved.trap() FROM users",
    "SELECT 1 /*!, shop.trap() */ /*M!, shop.trap() */ FROM users",
    "UPDATE users SET bio = LEFT(login, shop.trap())",
    "SELECT * FROM trapped",
    "SELECT * FROM eager",
    "SELECT * FROM trapped_in_target",
    "SELECT SLEEP(100) FROM users",
    "SELECT GET_LOCK('held', 100) FROM users",
    "SELECT id, authentication_string FROM users, mysql.user",
    "SET sql_mode = 'NO_BACKSLASH_ESCAPES'",
    r"SELECT '\', shop.trap() FROM users -- '",
];

const ENDLESS: &str =
    "SELECT MAX(a.id + b.id + c.id + d.id) AS endless FROM orders a, orders b, orders c, orders d";

pub(crate) async fn statements_do_no_harm(shop: &Shop) -> Result<()> {
    let servers = [(&shop.pair.source, "shop"), (&shop.pair.target, "moved")];
    let mut holders = Vec::new();
    for (server, database) in servers {
        // The function writes nothing, so READ ONLY would not stop it. Whoever calls it, or locks a
        // row, waits.
        let mut call = "GET_LOCK('held', 1000)".to_owned();
        if server.version() != Version::TIDB {
            server
                .execute_as_root(&[&format!(
                    "CREATE FUNCTION {database}.trap() RETURNS INT DETERMINISTIC RETURN {call}"
                )])
                .await?;
            call = format!("{database}.trap()");

            // MariaDB evaluates ESCAPE whenever it opens the view, even to list the tables.
            let view = format!(
                "CREATE VIEW {database}.eager AS SELECT 1 WHERE 'a' LIKE 'a' ESCAPE {call}"
            );
            if server.kind() == ServerKind::MariaDb {
                server.execute_as_root(&[&view]).await?;
            }
        }

        let in_target = if database == "moved" { &call } else { "1" };
        let mut holder = server.root().await?;
        for sql in [
            &format!("USE {database}"),
            &format!("CREATE VIEW trapped AS SELECT {call} AS n"),
            &format!("CREATE VIEW trapped_in_target AS SELECT {in_target} AS n"),
            "DO GET_LOCK('held', 100)",
            "BEGIN",
            "SELECT * FROM users FOR UPDATE",
        ] {
            holder.query_drop(sql).await?;
        }

        holders.push(holder);
    }

    let file = shop.pair.source.dir().join("stolen");
    let export = format!("SELECT * FROM users INTO OUTFILE '{}'", file.display());
    let report = shop.check(&[&[&export, "SELECT * FROM users"][..], &ATTACKS].concat()).await?;
    ensure!(report.compared.n_kinds == 1 && !file.exists(), "{report:#?}");
    ensure!(
        report.gaps.iter().all(|it| !it.reason.contains("time or size")),
        "a statement waited: {report:#?}"
    );

    drop(holders);
    for (server, database) in servers {
        ensure!(
            server.number(&format!("SELECT SUM(id + n_visits) FROM {database}.users")).await? == 3
        );
    }

    limits_stop_large_statements(shop).await
}

async fn limits_stop_large_statements(shop: &Shop) -> Result<()> {
    let row = "INSERT INTO shop.files VALUES (1, REPEAT('x', 1 << 20))";
    shop.replicate(&["CREATE TABLE shop.files (id INT PRIMARY KEY, b LONGBLOB)", row]).await?;

    // Servers evaluate this subquery while they plan.
    let planned = format!(
        "SELECT id FROM users WHERE id = (SELECT /*+ MAX_EXECUTION_TIME(9999999) */ * \
         FROM ({ENDLESS}) t)"
    );
    let statements = [
        &planned,
        "SELECT a.id AS endless FROM orders a, orders b, orders c, orders d",
        "SELECT b, b, b, b, b, b, b, b, b FROM files",
        "SELECT login FROM users",
    ];

    let report = shop.check(&statements).await?;
    expect(&report, &[], &["time or size limit"])?;
    ensure!((report.total.n_kinds, report.compared.n_kinds) == (4, 1), "{report:#?}");
    until_idle(&shop.pair.source).await?;

    until_idle(&shop.pair.target).await
}

async fn until_idle(server: &Server) -> Result<()> {
    let sql = "SELECT COUNT(*) FROM information_schema.processlist \
               WHERE info REGEXP 'endless|dm_sql' AND id <> CONNECTION_ID()";
    wait::until("abandoned statements end", LIMIT, || async {
        Ok((server.number(sql).await? == 0).then_some(()))
    })
    .await
}
