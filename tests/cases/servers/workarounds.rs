//! Each workaround is tested: the target refuses a change, the message says what to do, exactly that is done, and the
//! task continues.

use anyhow::{Context as _, Result, ensure};
use dm_mysql::workaround;
use dm_tests::{ServerKind, pair::Pair};

struct Case {
    number: u16,
    /// The table as it is in source and target.
    table: &'static str,
    /// What somebody has changed in the target.
    broken: &'static [&'static str],
    /// What the source does then.
    change: &'static str,
    /// The statements that the workaround recommends.
    mended: &'static [&'static str],
}

const CASES: [Case; 10] = [
    Case {
        number: 1062,
        table: "id INT PRIMARY KEY, v INT, UNIQUE KEY (v)",
        broken: &["INSERT INTO app.t VALUES (9, 1)"],
        change: "INSERT INTO app.t VALUES (1, 1)",
        mended: &["DELETE FROM app.t WHERE id = 9"],
    },
    Case {
        number: 1146,
        table: "id INT PRIMARY KEY, v INT",
        broken: &["RENAME TABLE app.t TO app.away"],
        change: "INSERT INTO app.t VALUES (1, 1)",
        mended: &["RENAME TABLE app.away TO app.t"],
    },
    Case {
        number: 1406,
        table: "id INT PRIMARY KEY, v VARCHAR(20)",
        broken: &["ALTER TABLE app.t MODIFY v VARCHAR(2)"],
        change: "INSERT INTO app.t VALUES (1, 'much longer')",
        mended: &["ALTER TABLE app.t MODIFY v VARCHAR(20)"],
    },
    Case {
        number: 1264,
        table: "id INT PRIMARY KEY, v BIGINT",
        broken: &["ALTER TABLE app.t MODIFY v TINYINT"],
        change: "INSERT INTO app.t VALUES (1, 100000)",
        mended: &["ALTER TABLE app.t MODIFY v BIGINT"],
    },
    Case {
        number: 1265,
        table: "id INT PRIMARY KEY, v ENUM('a', 'b')",
        broken: &["ALTER TABLE app.t MODIFY v ENUM('a')"],
        change: "INSERT INTO app.t VALUES (1, 'b')",
        mended: &["ALTER TABLE app.t MODIFY v ENUM('a', 'b')"],
    },
    Case {
        number: 1366,
        table: "id INT PRIMARY KEY, v VARCHAR(20) CHARACTER SET utf8mb4",
        broken: &["ALTER TABLE app.t MODIFY v VARCHAR(20) CHARACTER SET latin1"],
        change: "INSERT INTO app.t VALUES (1, '中')",
        mended: &["ALTER TABLE app.t MODIFY v VARCHAR(20) CHARACTER SET utf8mb4"],
    },
    Case {
        number: 1048,
        table: "id INT PRIMARY KEY, v INT",
        broken: &["ALTER TABLE app.t MODIFY v INT NOT NULL"],
        change: "INSERT INTO app.t VALUES (1, NULL)",
        mended: &["ALTER TABLE app.t MODIFY v INT NULL"],
    },
    Case {
        number: 1364,
        table: "id INT PRIMARY KEY, v INT",
        broken: &["ALTER TABLE app.t ADD COLUMN ours INT NOT NULL"],
        change: "INSERT INTO app.t VALUES (1, 1)",
        mended: &["ALTER TABLE app.t ALTER ours SET DEFAULT 0"],
    },
    Case {
        number: 1153,
        table: "id INT PRIMARY KEY, v LONGBLOB",
        broken: &["SET GLOBAL max_allowed_packet = 1048576"],
        change: "INSERT INTO app.t VALUES (1, REPEAT('x', 2000000))",
        mended: &["SET GLOBAL max_allowed_packet = 2001920"],
    },
    Case {
        number: 1142,
        table: "id INT PRIMARY KEY, v INT",
        broken: &["REVOKE DROP ON *.* FROM dm@'%'"],
        change: "TRUNCATE TABLE app.t",
        mended: &["GRANT DROP ON *.* TO dm@'%'"],
    },
];

async fn every_workaround_works(kind: ServerKind) -> Result<()> {
    let pair = Pair::start(kind, kind, true).await?;
    pair.on_source(&["CREATE DATABASE app"]).await?;
    pair.on_target(&["CREATE DATABASE app"]).await?;
    for case in &CASES {
        let number = case.number;
        let run = pair.begin().await.with_context(|| format!("before {number}"))?;
        let table = format!("CREATE TABLE app.t ({})", case.table);
        pair.on_source(&["DROP TABLE IF EXISTS app.t", &table]).await?;
        pair.settle_same(&run, &["app"]).await?;
        run.drain().await?;
        pair.target.execute_as_root(case.broken).await?;
        let run = pair.begin().await?;
        pair.on_source(&[case.change]).await?;
        let report = run.failure().await.with_context(|| format!("{number} did not stop the task"))?.report;
        let known = workaround::of(number).context("no workaround")?;
        ensure!(report.workaround.starts_with(known), "{number}: {report}");
        pair.target.execute_as_root(case.mended).await?;
        let run = pair.begin().await?;
        pair.settle(&run).await.with_context(|| format!("after {number}"))?;
        if number != 1364 {
            pair.same(&["app"]).await?;
        }
        run.drain().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_workaround_works_on_mysql() -> Result<()> {
    every_workaround_works(ServerKind::MySql).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_workaround_works_on_mariadb() -> Result<()> {
    every_workaround_works(ServerKind::MariaDb).await
}
