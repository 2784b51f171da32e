//! The statements before and after a whole ALTER (ADR 17), and its fallback.

use anyhow::{Result, ensure};
use dm_tests::{
    Pair, ServerKind, Version,
    server::{Loss, LossyProxy},
};

use super::setup::{TABLES, n_finished, pair, same_table_def, stops_with};

/// Each owner dies when one more statement is done. The task has not seen the table definition
/// before the first ALTER.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn owners_die_and_answers_get_lost_between_an_alter_and_its_corrections() -> Result<()> {
    let mut pair = Pair::start(ServerKind::MariaDb, Version::TIDB, false).await?;
    pair.on_source(&TABLES).await?;
    pair.on_target(&TABLES).await?;

    let proxy = LossyProxy::start(pair.target.port()).await?;
    pair.target_port = Some(proxy.port());
    pair.begin().await?.drain().await?;

    let refers = |name, column| {
        format!(
            "ADD CONSTRAINT {name} FOREIGN KEY ({column}) REFERENCES app.other (id), \
             ADD KEY k{name} ({column}, id)"
        )
    };

    for (clauses, n_deaths) in [
        ("DROP v, ADD v INT, ADD KEY (v), ADD p INT, ADD q INT".to_owned(), 5),
        (format!("DROP KEY v, ADD UNIQUE (v), {}", refers("f", "p")), 3),
        (format!("DROP KEY v, ADD KEY (v), {}", refers("g", "q")), 0),
    ] {
        pair.on_source(&[&format!("ALTER TABLE app.t {clauses}")]).await?;
        for n_done in 0..n_deaths {
            // An owner also records the statements of earlier owners as done.
            proxy.play(
                "SET state = 'done'",
                std::iter::repeat_n(Loss::Pass, n_done).chain([Loss::Hang]),
            );

            let run = pair.spawn().await?;
            proxy.hung().await?;
            run.abort().await;
            proxy.wake();
        }

        proxy.play(
            "ALTER TABLE",
            [Loss::Answer, Loss::Pass].repeat(if n_deaths == 0 { 6 } else { 0 }),
        );

        let run = pair.begin().await?;
        pair.settle_same(&run, &["app"]).await?;
        run.drain().await?;
        same_table_def(&pair, &clauses).await?;
    }

    assert_eq!(n_finished(&pair.target, "DROP KEY v, ").await?, 2);

    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn an_alter_that_drops_the_key_itself_needs_no_definition() -> Result<()> {
    let pair = pair(Version::TIDB).await?;
    let key = ["ALTER TABLE app.t ADD KEY k (v)"];
    tokio::try_join!(pair.on_source(&key), pair.on_target(&key))?;

    let run = pair.begin().await?;
    pair.on_source(&["ALTER TABLE app.t DROP KEY k, DROP v, ADD v INT, ADD KEY k (v)"]).await?;
    pair.settle_same(&run, &["app"]).await?;
    same_table_def(&pair, "the new column").await?;

    run.drain().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn a_duplicate_starts_the_steps_only_after_a_conversion() -> Result<()> {
    let pair = pair(Version::TIDB).await?;
    let run = pair.begin().await?;
    pair.on_source(&["ALTER TABLE app.t ADD s CHAR(1), ADD c INT, ADD KEY k (v)"]).await?;
    pair.settle(&run).await?;
    pair.on_source(&[
        "UPDATE app.t SET s = ELT(id, 'a', 'A')",
        "ALTER TABLE app.t CONVERT TO CHARSET utf8mb4 COLLATE utf8mb4_bin, ADD UNIQUE (s)",
    ])
    .await?;

    pair.settle_same(&run, &["app"]).await?;
    pair.on_target(&["INSERT INTO app.t (id, v) VALUES (9, 1)"]).await?;
    pair.on_source(&["ALTER TABLE app.t DROP c, DROP KEY k, ADD UNIQUE u (v)"]).await?;
    stops_with(run, 1062).await?;
    ensure!(pair.number_on_target("SELECT COUNT(c) FROM app.t FORCE INDEX (k)").await? == 0);

    pair.on_target(&["DELETE FROM app.t WHERE id = 9"]).await?;
    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;
    same_table_def(&pair, "the duplicate").await?;

    run.drain().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn implicit_keys_and_default_collations_follow_the_source() -> Result<()> {
    for source in [ServerKind::MariaDb.into(), Version::MYSQL_9_7] {
        let pair = Pair::start(source, Version::TIDB, true).await?;
        let run = pair.begin().await?;
        pair.on_source(&[TABLES[0], TABLES[2]]).await?;

        for script in [
            "CONSTRAINT f FOREIGN KEY (p) REFERENCES other (id)); ALTER TABLE t ADD UNIQUE f (p)",
            "CONSTRAINT f FOREIGN KEY (p) REFERENCES other (id)); CREATE INDEX k ON t (p, q)",
            "FOREIGN KEY (p) REFERENCES other (id)); ALTER TABLE t ADD UNIQUE (p)",
            "FOREIGN KEY (p) REFERENCES other (id)); ALTER TABLE t DROP \
             FOREIGN KEY t_ibfk_1, ADD KEY k (p)",
            "FOREIGN KEY (p) REFERENCES other (id)); ALTER TABLE t DROP FOREIGN KEY t_ibfk_1; \
             ALTER TABLE t DROP KEY p; ALTER TABLE t ADD FOREIGN KEY (q) REFERENCES other (id); \
             ALTER TABLE t ADD KEY k (q), DROP p",
            "s CHAR(1)) COLLATE utf8mb4_bin, CHARSET utf8mb4",
            "s CHAR(1)); ALTER TABLE t COLLATE utf8mb4_bin, CHARSET utf8mb4, ADD x CHAR(1)",
            "s CHAR(1)); ALTER TABLE t CONVERT TO CHARSET utf8mb4 COLLATE utf8mb4_bin, \
             CHARSET utf8mb4",
        ] {
            let all = format!(
                "USE app; DROP TABLE IF EXISTS t; \
                 CREATE TABLE t (id INT PRIMARY KEY, p INT, q INT, {script}"
            );
            pair.on_source(&all.split("; ").collect::<Vec<_>>()).await?;
            pair.settle(&run).await?;
            same_table_def(&pair, script).await?;
        }

        run.drain().await?;
    }

    Ok(())
}

/// A new TEXT with a default in TiDB, and a conversion of a table with JSON in MariaDB, need a
/// later statement.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn a_later_statement_does_not_take_the_rename_out_of_the_alter() -> Result<()> {
    for target in [Version::TIDB, ServerKind::MariaDb.into()] {
        let pair = Pair::start(Version::MYSQL_9_7, target, true).await?;
        let run = pair.begin().await?;
        pair.on_source(&[
            TABLES[0],
            "CREATE TABLE app.a (id INT PRIMARY KEY, j JSON)",
            "INSERT INTO app.a VALUES (1, '1')",
            "ALTER TABLE app.a ADD w TEXT DEFAULT ('x'), RENAME TO app.b",
            "ALTER TABLE app.b CONVERT TO CHARSET utf8mb4 COLLATE utf8mb4_bin, RENAME TO app.c",
            "INSERT INTO app.c VALUES (2, '2', REPEAT('y', 300))",
        ])
        .await?;

        pair.settle(&run).await?;
        ensure!(
            pair.number_on_target("SELECT SUM(LENGTH(w) + LENGTH(j)) FROM app.c").await? == 303
        );
        run.drain().await?;
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn tables_without_a_key_take_rows_after_a_ring_over_schemas() -> Result<()> {
    let pair = Pair::start(ServerKind::MariaDb, Version::TIDB, true).await?;
    let run = pair.begin().await?;
    pair.on_source(&["CREATE DATABASE a; CREATE DATABASE b; CREATE DATABASE c"]).await?;

    for table in ["a.x", "c.y"] {
        pair.on_source(&[&format!(
            "CREATE TABLE {table} (v INT); INSERT INTO {table} VALUES (1), (2)"
        )])
        .await?;
    }

    pair.on_source(&[
        "RENAME TABLE a.x TO b.t, c.y TO a.x, b.t TO a.z",
        "INSERT INTO a.x VALUES (3); INSERT INTO a.z VALUES (4)",
    ])
    .await?;
    pair.settle_same(&run, &["a", "b", "c"]).await?;

    run.drain().await
}
