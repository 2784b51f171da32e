//! A task with two sources. A DDL of one source changes the target table, unless the other source
//! writes to it, too.

use anyhow::{Result, ensure};
use dm_model::TableName;
use dm_subtask::assignment::TableAction;
use dm_tests::{
    Server, ServerKind, ServerOptions,
    pair::end_of_log,
    subtask::{Run, Subtask},
};

/// Both sources have the schema `app`. A route merges the tables `orders_*`; the others keep their
/// names.
fn subtask(source: &Server, id: &str, target: &Server) -> Subtask {
    let task = format!(
        "name: t\ntask-mode: all\nmeta-schema: dm_meta\n\
         target-database: {{host: 127.0.0.1, port: {}, user: dm, password: dm}}\n\
         mysql-instances:\n  - {{source-id: one, block-allow-list: b, route-rules: [r]}}\n  \
         - {{source-id: two, block-allow-list: b, route-rules: [r]}}\n\
         block-allow-list: {{b: {{do-dbs: [app]}}}}\n\
         routes: {{r: {{schema-pattern: app, table-pattern: \"orders_*\", target-schema: app, \
         target-table: orders}}}}\n",
        target.port()
    );
    of_task(task, source, id)
}

fn of_task(task: String, source: &Server, id: &str) -> Subtask {
    let from = format!(
        "source-id: {id}\nfrom: {{host: 127.0.0.1, port: {}, user: dm, password: dm}}\n",
        source.port()
    );
    Subtask::new(task, from)
}

async fn settle(source: &Server, run: &Run) -> Result<()> {
    let end = end_of_log(source).await?;
    run.until("all is there", |view| view.is_synced && view.source.position >= end.position).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_what_another_source_shares_is_kept_from_ddl() -> Result<()> {
    let start =
        |id| Server::start(ServerKind::MariaDb, ServerOptions::default().with_server_id(id));
    let (one, two, target) = tokio::try_join!(start(1), start(2), start(3))?;
    for (server, first) in [(&one, 1), (&two, 101)] {
        let fill =
            |table: &str| format!("INSERT INTO app.{table} VALUES ({first}), ({})", first + 1);
        server
            .execute(&["CREATE DATABASE app", "CREATE TABLE app.orders_1 (id INT PRIMARY KEY)"])
            .await?;
        server.execute(&["CREATE TABLE app.both_have (id INT PRIMARY KEY)"]).await?;
        server.execute(&[&fill("orders_1"), &fill("both_have")]).await?;
    }

    one.execute(&[
        "CREATE TABLE app.emptied (id INT PRIMARY KEY)",
        "CREATE TABLE app.changed LIKE app.emptied",
        "CREATE TABLE app.dropped LIKE app.emptied",
        "INSERT INTO app.emptied VALUES (1)",
        "INSERT INTO app.changed VALUES (1)",
    ])
    .await?;

    let first = subtask(&one, "one", &target).run(1)?;
    settle(&one, &first).await?;
    let second = subtask(&two, "two", &target).run(1)?;
    settle(&two, &second).await?;

    one.execute(&[
        "TRUNCATE TABLE app.emptied",
        "ALTER TABLE app.changed ADD COLUMN v INT",
        "INSERT INTO app.changed VALUES (2, 2)",
        "DROP TABLE app.dropped",
        // the rows of the other source stay
        "TRUNCATE TABLE app.both_have",
        "TRUNCATE TABLE app.orders_1",
        // a route leads both names to the same target table
        "CREATE TABLE app.orders_3 LIKE app.orders_1",
        "RENAME TABLE app.orders_3 TO app.orders_4",
        "INSERT INTO app.orders_4 VALUES (7)",
    ])
    .await?;

    settle(&one, &first).await?;
    for (what, expected) in [
        ("COUNT(*) FROM app.emptied", 0),
        ("COUNT(*) FROM app.changed WHERE v = 2", 1),
        ("COUNT(*) FROM information_schema.tables WHERE table_name = 'dropped'", 0),
        ("COUNT(*) FROM app.both_have WHERE id > 100", 2),
        ("COUNT(*) FROM app.orders WHERE id > 100", 2),
        ("COUNT(*) FROM app.orders WHERE id = 7", 1),
    ] {
        let found = target.number(&format!("SELECT {what}")).await?;
        ensure!(found == expected, "{what}: {found} instead of {expected}");
    }

    // when the other source has dropped its table, only this source uses the target table
    two.execute(&["DROP TABLE app.both_have"]).await?;
    settle(&two, &second).await?;
    one.execute(&[
        "ALTER TABLE app.both_have ADD COLUMN v INT",
        "INSERT INTO app.both_have VALUES (3, 3)",
    ])
    .await?;

    settle(&one, &first).await?;
    ensure!(
        target.number("SELECT COUNT(*) FROM app.both_have WHERE v = 3").await? == 1,
        "the ALTER is there"
    );

    one.execute(&["ALTER TABLE app.orders_1 ADD COLUMN v INT"]).await?;
    let failure = first.failure().await?;
    ensure!(failure.report.code == 60021, "{failure:?}");

    second.drain().await?;
    schemas_with_one_target(&one, &two, &target).await
}

/// An incremental task: the schemas `a` of one source and `b` of the other go to `ab`. Only the
/// table `quiet` is in both.
async fn schemas_with_one_target(one: &Server, two: &Server, target: &Server) -> Result<()> {
    let fill = |table: &str, id: u32| {
        format!("CREATE TABLE {table} (id INT PRIMARY KEY) SELECT {id} AS id")
    };

    for (server, schema, tables) in [
        (one, "a", &["a.emptied", "a.changed", "a.unseen", "a.quiet", "a.moved"][..]),
        (two, "b", &["b.own", "b.quiet"]),
        (
            target,
            "ab",
            &["ab.emptied", "ab.changed", "ab.unseen", "ab.own", "ab.quiet", "app.moved"],
        ),
    ] {
        server.execute(&[&format!("CREATE DATABASE {schema}")]).await?;
        for table in tables {
            server.execute(&[&fill(table, 1)]).await?;
        }
    }

    let mut instances = String::new();
    for (server, id) in [(one, "one"), (two, "two")] {
        let end = end_of_log(server).await?.position;
        let meta = format!("{{binlog-name: {}, binlog-pos: {}}}", end.file, end.offset);
        instances += &format!(
            "  - {{source-id: {id}, block-allow-list: b, route-rules: [a, b, m, o], \
             meta: {meta}}}\n"
        );
    }

    let task = format!(
        "name: i\ntask-mode: incremental\nmeta-schema: dm_meta\n\
         target-database: {{host: 127.0.0.1, port: {}, user: dm, password: dm}}\n\
         mysql-instances:\n{instances}block-allow-list: {{b: {{do-dbs: [a, b]}}}}\n\
         routes:\n  a: {{schema-pattern: a, target-schema: ab}}\n  \
         b: {{schema-pattern: b, target-schema: ab}}\n  \
         m: {{schema-pattern: a, table-pattern: moved, target-schema: app}}\n  \
         o: {{schema-pattern: b, table-pattern: 'own*', target-schema: ab, target-table: own}}\n",
        target.port()
    );

    let check = async |expected: &[(&str, u64)]| {
        for (what, expected) in expected {
            let found = target.number(&format!("SELECT {what}")).await?;
            ensure!(found == *expected, "{what}: {found} instead of {expected}");
        }
        Ok(())
    };

    // The other source has not begun, so nobody knows its tables. It never writes.
    one.execute(&[
        "TRUNCATE a.quiet",
        "TRUNCATE a.emptied",
        "ALTER TABLE a.changed ADD COLUMN v INT",
        "INSERT INTO a.changed VALUES (2, 2)",
    ])
    .await?;

    let failure = of_task(task.clone(), one, "one").run(1)?.failure().await?;
    ensure!(
        failure.report.code == 60037 && failure.report.message.contains("source two"),
        "{failure:?}"
    );

    let first = of_task(task.clone(), one, "one").run(2)?;
    let second = of_task(task.clone(), two, "two").run(1)?;
    settle(one, &first).await?;
    check(&[
        ("COUNT(*) FROM ab.quiet", 1),
        ("COUNT(*) FROM ab.emptied", 0),
        ("SUM(v) FROM ab.changed", 2),
    ])
    .await?;

    // The next owner has seen no row of these tables.
    first.drain().await?;
    one.execute(&[
        "DROP DATABASE a",
        "CREATE DATABASE a",
        &fill("a.unseen", 7),
        &fill("a.moved", 7),
    ])
    .await?;

    let first = of_task(task, one, "one").run(3)?;
    settle(one, &first).await?;
    check(&[
        ("SUM(id) FROM ab.unseen", 7),
        ("SUM(id) FROM app.moved", 7),
        (
            "COUNT(*) FROM information_schema.tables WHERE table_schema = 'ab' \
             AND table_name = 'changed'",
            0,
        ),
        ("COUNT(*) FROM ab.quiet", 1),
        ("COUNT(*) FROM ab.own", 1),
    ])
    .await?;

    // A table whose target was dropped shares nothing any more, under none of its names.
    two.execute(&["RENAME TABLE b.own TO b.own_2", "DROP TABLE b.own_2"]).await?;
    settle(two, &second).await?;
    one.execute(&[&fill("a.own", 8), "TRUNCATE a.own", "ALTER TABLE a.own ADD v INT"]).await?;
    settle(one, &first).await?;
    check(&[("COUNT(*) FROM ab.own WHERE v IS NULL", 0)]).await?;
    first.drain().await?;

    second.drain().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rows_of_a_dropped_shard_stay() -> Result<()> {
    let start =
        |id| Server::start(ServerKind::MariaDb, ServerOptions::default().with_server_id(id));
    let (one, two, target) = tokio::try_join!(start(1), start(2), start(3))?;
    let mut lost = Vec::new();

    for is_renamed in [true, false] {
        target.execute(&["DROP DATABASE IF EXISTS app", "DROP DATABASE IF EXISTS dm_meta"]).await?;
        for (server, id) in [(&one, 1), (&two, 2)] {
            let fill = format!("CREATE TABLE app.orders_1 (id INT PRIMARY KEY) SELECT {id} AS id");
            server.execute(&["DROP DATABASE IF EXISTS app", "CREATE DATABASE app", &fill]).await?;
        }

        let first = subtask(&one, "one", &target).run(1)?;
        let second = subtask(&two, "two", &target).run(1)?;
        tokio::try_join!(settle(&one, &first), settle(&two, &second))?;

        if is_renamed {
            two.execute(&[
                "RENAME TABLE app.orders_1 TO app.orders_old",
                "DROP TABLE app.orders_old",
            ])
            .await?;
        } else {
            // The copy finds that the shard is gone.
            let shard = TableName::new("app", "orders_1");
            second.command(shard.clone(), TableAction::Suspend).await?;
            two.execute(&["DROP TABLE app.orders_1"]).await?;
            second.command(shard, TableAction::Copy).await?;
        }

        settle(&two, &second).await?;

        // Later transactions delete the table definitions that nobody needs.
        for sql in [
            "CREATE TABLE app.t (v INT)",
            "INSERT INTO app.t VALUES (1)",
            "INSERT INTO app.t VALUES (2)",
        ] {
            two.execute(&[sql]).await?;
            settle(&two, &second).await?;
        }

        one.execute(&["TRUNCATE app.orders_1"]).await?;
        settle(&one, &first).await?;
        tokio::try_join!(first.drain(), second.drain())?;

        if target.number("SELECT COUNT(*) FROM app.orders WHERE id = 2").await? == 0 {
            lost.push(if is_renamed { "renamed" } else { "copied" });
        }
    }

    ensure!(lost.is_empty(), "the row of the shard is lost: {lost:?}");

    Ok(())
}
