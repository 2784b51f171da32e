//! Online schema changes: the real pt-online-schema-change under writes, and the statements of
//! gh-ost as a script.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use dm_subtask::assignment::{Operator, OperatorKind};
use dm_tests::{Server, ServerKind, Version, contents, subtask::LIMIT};
use mysql_async::prelude::Queryable;

use crate::sync::{
    fixture::{Pair, Run},
    on_pairs,
};

async fn create_tables(pair: &Pair, tables: &[&str]) -> Result<()> {
    let rows: Vec<String> = (1..=300).map(|id| format!("({id}, {id}, 'row {id}')")).collect();
    pair.on_source(&["CREATE DATABASE app CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci"])
        .await?;

    for table in tables {
        let create = format!(
            "CREATE TABLE app.{table} (id INT AUTO_INCREMENT PRIMARY KEY, v INT, note VARCHAR(20))"
        );
        pair.on_source(&[&create, &format!("INSERT INTO app.{table} VALUES {}", rows.join(","))])
            .await?;
    }

    Ok(())
}

/// The target has the real tables only, with the same columns, indexes and rows.
async fn same(pair: &Pair, run: &Run, schema: &str, tables: &[&str]) -> Result<()> {
    pair.settle(run).await?;
    ensure!(contents::tables(&pair.target, schema).await? == tables);

    for table in tables {
        contents::same_rows((&pair.source, "app"), (&pair.target, schema), table).await?;
        for list in ["columns", "statistics"] {
            let count = |schema| {
                format!(
                    "SELECT COUNT(*) FROM information_schema.{list} \
                     WHERE table_schema = '{schema}' AND table_name = '{table}'"
                )
            };
            ensure!(
                pair.source.number(&count("app")).await?
                    == pair.target.number(&count(schema)).await?,
                "{list} of {table}"
            );
        }
    }

    Ok(())
}

async fn fail_over(pair: &Pair, run: Run) -> Result<Run> {
    pair.settle(&run).await?;
    run.abort().await;
    pair.begin().await
}

pub(crate) async fn run_pt_osc(
    source: &Server,
    table: &str,
    alter: &str,
    options: &[&str],
) -> Result<()> {
    let mut command = tokio::process::Command::new("pt-online-schema-change");
    command.args([
        "--execute",
        "--no-version-check",
        "--recursion-method=none",
        "--no-check-alter",
    ]);
    command.args(["--chunk-size=50", "--alter", alter]).args(options).kill_on_drop(true);
    command.arg(format!("F=/dev/null,h=127.0.0.1,P={},u=root,D=app,t={table}", source.port()));

    let output = tokio::time::timeout(LIMIT, command.output())
        .await?
        .context("run pt-online-schema-change (percona-toolkit)")?;
    ensure!(output.status.success(), "{output:?}");

    Ok(())
}

/// Runs the tool while a client writes to the table.
async fn pt_osc(pair: &Pair, table: &str, alter: &str, options: &[&str]) -> Result<()> {
    let is_done = AtomicBool::new(false);
    let tool = async {
        run_pt_osc(&pair.source, table, alter, options).await?;
        is_done.store(true, Ordering::Relaxed);
        Ok(())
    };

    let writer = async {
        let mut conn = pair.source.session().await?;
        for id in (1..=300).cycle().take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let sql = format!(
                "UPDATE app.{table} SET v = v % 300 + 1 WHERE id = {id}; \
                 INSERT INTO app.{table} (v) VALUES (1), (2); DELETE FROM app.{table} \
                 WHERE id = LAST_INSERT_ID(); DO SLEEP(0.01)"
            );

            for sql in sql.split("; ") {
                match conn.query_drop(sql).await {
                    // a deadlock with the tool, or the moment of the swap
                    Err(mysql_async::Error::Server(error))
                        if matches!(error.code, 1213 | 1467 | 1412 | 1146) => {}
                    other => other?,
                }
            }
        }

        anyhow::Ok(())
    };

    tokio::try_join!(tool, writer).map(drop)
}

async fn pt_osc_changes_tables_under_writes(mut pair: Pair) -> Result<()> {
    pair.sections = "shadow-table-rules: ['^_(.+)_new$', '^(.+)_next$']".to_owned();
    let mut run = pair.begin().await?;
    create_tables(&pair, &["child", "t"]).await?;
    pair.on_source(&[
        "ALTER TABLE app.child ADD KEY v (v)",
        "ALTER TABLE app.child ADD CONSTRAINT fk FOREIGN KEY (v) REFERENCES app.t (id)",
    ])
    .await?;

    let changes: [(&str, &str, &[&str]); 4] = [
        ("t", "ADD x INT", &["--alter-foreign-keys-method=drop_swap"]),
        (
            "t",
            "CHANGE note remark VARCHAR(40), ADD w INT NOT NULL DEFAULT 7 AFTER id, ADD KEY w (w)",
            &["--alter-foreign-keys-method=rebuild_constraints"],
        ),
        ("child", "DROP FOREIGN KEY __fk", &[]),
        ("t", "DROP w", &["--new-table-name=%T_next", "--no-drop-old-table"]),
    ];

    // The tool refuses `drop_swap` on newer servers.
    let n_refused = usize::from(pair.source.version() != Version::MYSQL_5_7);
    for (table, alter, options) in changes.into_iter().skip(n_refused) {
        pt_osc(&pair, table, alter, options).await?;
        run.abort().await;
        run = pair.begin().await?;
        same(&pair, &run, "app", &["child", "t"]).await.context(alter)?;
    }

    let keys = "SELECT COUNT(*) FROM information_schema.referential_constraints \
                WHERE constraint_schema = 'app'";
    ensure!(pair.number_on_target(keys).await? == 0);

    run.drain().await
}

on_pairs!(pt_osc_changes_tables_under_writes: mariadb_to_mysql = (MariaDb, MySql, true));

/// Everything that gh-ost does before its cut-over. `values`: what it copies into the ghost.
async fn build_ghost(pair: &Pair, table: &str, alter: &str, values: &str) -> Result<()> {
    let ghost = format!("`app`.`_{table}_gho`");
    let log = format!("`app`.`_{table}_ghc`");
    let statements: [&str; 7] = [
        &format!("drop /* gh-ost */ table if exists {log}, {ghost}, `app`.`_{table}_del`"),
        &format!(
            "create /* gh-ost */ table {log} (id bigint auto_increment primary key, \
             hint varchar(64) charset ascii) auto_increment=256"
        ),
        &format!("create /* gh-ost */ table {ghost} like `app`.`{table}`"),
        &format!("alter /* gh-ost */ table {ghost} {alter}"),
        &format!("alter /* gh-ost */ table {ghost} AUTO_INCREMENT=301"),
        &format!("insert /* gh-ost */ into {log} (hint) values ('heartbeat')"),
        &format!(
            "insert /* gh-ost */ ignore into {ghost} (select {values} from `app`.`{table}` lock \
             in share mode)"
        ),
    ];

    pair.on_source(&statements).await
}

async fn cut_over(pair: &Pair, table: &str) -> Result<()> {
    let real = format!("`app`.`{table}`");
    let old = format!("`app`.`_{table}_del`");
    let statements: [&str; 4] = [
        &format!(
            "create /* gh-ost */ table {old} (id int auto_increment primary key) \
             comment='ghost-cut-over-sentry'"
        ),
        &format!("drop /* gh-ost */ table if exists {old}"),
        &format!("rename /* gh-ost */ table {real} to {old}, `app`.`_{table}_gho` to {real}"),
        &format!("drop /* gh-ost */ table if exists `app`.`_{table}_ghc`"),
    ];

    pair.on_source(&statements).await
}

async fn replace(pair: &Pair, run: Run, sql: &str) -> Result<Run> {
    let failure = run.failure().await?;
    ensure!(failure.report.code == 60550, "{failure:#?}");
    let position = failure.ddl_at.context("the statement's position")?;

    pair.begin_with(vec![Operator {
        id: 1,
        kind: OperatorKind::Replace(vec![sql.to_owned()]),
        position,
    }])
    .await
}

async fn gh_ost_changes_a_routed_table(mut pair: Pair) -> Result<()> {
    const WRITE: &str = "UPDATE app.t SET v = v + 1 WHERE id < 5";
    const BACK: &str = "RENAME TABLE app.t TO app._t_gho, app._t_del TO app.t";

    pair.mode = "all";
    pair.instance = "block-allow-list: b, route-rules: [r]".to_owned();
    pair.sections = "block-allow-list: {b: {do-dbs: [app], do-tables: [{db-name: app, \
                      tbl-name: t}]}}\n\
                      routes: {r: {schema-pattern: app, target-schema: shop}}\n\
                      trash-table-rules: ['^_(.+)_(?:ghc|del)$', '^(.+)_backup$']"
        .to_owned();
    create_tables(&pair, &["t"]).await?;

    build_ghost(
        &pair,
        "t",
        "ADD w INT DEFAULT 7 AFTER id, MODIFY note VARCHAR(40), ADD KEY w (w)",
        "id, 7, v, note",
    )
    .await?;

    let mut run = pair.begin().await?;
    cut_over(&pair, "t").await?;
    pair.on_source(&[WRITE]).await?;
    same(&pair, &run, "shop", &["t"]).await.context("the task began in the middle")?;

    // Only the saved statement shows that this is a rename.
    build_ghost(&pair, "t", "CHANGE note remark VARCHAR(40)", "*").await?;
    for step in [
        "app.t rename app._t_del",
        "app._t_del rename app.t",
        "app.t rename app.t_backup",
        "app._t_gho rename app.t",
    ] {
        run = fail_over(&pair, run).await?;
        pair.on_source(&[&format!("alter /* gh-ost */ table {step}")]).await?;
    }

    pair.on_source(&[WRITE, "DROP TABLE app.t_backup"]).await?;
    same(&pair, &run, "shop", &["t"]).await.context("two steps, with a rollback and failovers")?;

    build_ghost(&pair, "t", "ADD x INT, ADD KEY x (x, v)", "*, NULL").await?;
    cut_over(&pair, "t").await?;
    pair.on_source(&[BACK, WRITE]).await?;
    same(&pair, &run, "shop", &["t"]).await.context("renamed back at once")?;

    build_ghost(&pair, "t", "ADD x INT", "*, NULL").await?;
    cut_over(&pair, "t").await?;
    pair.on_source(&["UPDATE app.t SET x = 1 WHERE id = 1", BACK, WRITE]).await?;

    let run = replace(&pair, run, "ALTER TABLE app.t DROP x").await?;
    same(&pair, &run, "shop", &["t"]).await.context("renamed back after a write")?;
    run.drain().await
}

on_pairs!(gh_ost_changes_a_routed_table: mysql_to_mariadb = (MySql, MariaDb, true));

async fn an_incremental_task_begins_in_the_middle(pair: Pair) -> Result<()> {
    const TABLES: [&str; 3] = ["busy", "idle", "renamed"];

    create_tables(&pair, &TABLES).await?;
    let pair = Pair::between(pair.target, pair.source);
    create_tables(&pair, &TABLES).await?;
    build_ghost(&pair, "busy", "DROP note", "id, v").await?;
    build_ghost(&pair, "idle", "ADD w INT DEFAULT 7", "*, 7").await?;
    build_ghost(&pair, "renamed", "CHANGE note remark VARCHAR(20)", "*").await?;

    pair.begin().await?.drain().await?;
    pair.on_source(&[
        "DELETE FROM app.busy WHERE id = 9",
        "DELETE FROM app._busy_gho WHERE id = 9",
    ])
    .await?;

    for table in TABLES {
        cut_over(&pair, table).await?;
        pair.on_source(&[&format!("UPDATE app.{table} SET v = 0 WHERE id < 5")]).await?;
    }

    let run = replace(
        &pair,
        pair.spawn().await?,
        "ALTER TABLE app.renamed CHANGE note remark VARCHAR(20)",
    )
    .await?;
    same(&pair, &run, "app", &TABLES).await?;

    run.drain().await
}

async fn a_table_without_a_base_table_is_real(mut pair: Pair) -> Result<()> {
    create_tables(&pair, &["users", "_users_old", "_orders_old"]).await?;
    pair.mode = "full";
    let failure = pair.spawn().await?.failure().await?;
    ensure!(failure.report.code == 63602, "{failure:#?}");
    ensure!(failure.report.message.ends_with(": `app`.`_users_old`"), "{failure:#?}");

    pair.mode = "all";
    let run = pair.begin().await?;
    same(&pair, &run, "app", &["_orders_old", "users"]).await?;

    // The choice stays, although it would now be the opposite.
    pair.on_source(&["RENAME TABLE app.users TO app.orders"]).await?;
    let run = fail_over(&pair, run).await?;
    pair.on_source(&[
        "ALTER TABLE app._orders_old ADD n INT",
        "UPDATE app._orders_old SET n = id",
        "UPDATE app._users_old SET v = 0",
    ])
    .await?;
    same(&pair, &run, "app", &["_orders_old", "orders"]).await?;

    run.drain().await
}

on_pairs!(a_table_without_a_base_table_is_real: mariadb_to_mariadb = (MariaDb, MariaDb, true));

on_pairs!(an_incremental_task_begins_in_the_middle: mariadb_to_mariadb = (MariaDb, MariaDb, true));

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn both_tools_work_into_tidb() -> Result<()> {
    gh_ost_changes_a_routed_table(Pair::start(ServerKind::MariaDb, Version::TIDB, false).await?)
        .await?;
    pt_osc_changes_tables_under_writes(Pair::start(Version::MYSQL_5_7, Version::TIDB, true).await?)
        .await
}
