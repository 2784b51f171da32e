//! Each workaround is tested: the target refuses a change, the message says what to do, exactly
//! that is done, and the task continues.

use anyhow::{Context as _, Result, ensure};
use dm_mysql::workaround;
use dm_subtask::assignment::{Operator, OperatorKind};
use dm_tests::{ServerKind, pair::Pair, subtask::Run};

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
    /// The workaround ends with `binlog skip`.
    is_skipped: bool,
    /// Rows that the table has before it is broken.
    rows: &'static [&'static str],
    /// Session variables of the target.
    session: &'static str,
    /// The table is broken while the task runs, instead of before it starts.
    is_running: bool,
    /// The start of the workaround, if DM detects the fault before the server reports `number`.
    own_advice: Option<&'static str>,
    /// Only this kind of server has the error.
    only: Option<ServerKind>,
}

const PLAIN: Case = Case {
    number: 0,
    table: "id INT PRIMARY KEY, v INT",
    broken: &[],
    change: "INSERT INTO app.t VALUES (1, 1)",
    mended: &[],
    is_skipped: false,
    rows: &[],
    session: "",
    is_running: false,
    own_advice: None,
    only: None,
};

/// It has a test of its own: [`a_statement_that_the_target_does_not_know_is_replaced`].
const SYNTAX: u16 = 1064;
const ACCESS_DENIED: u16 = 1045;
const DUPLICATE_KEY: u16 = 1062;

const CASES: &[Case] = &[
    Case {
        number: DUPLICATE_KEY,
        table: "id INT PRIMARY KEY, v INT, UNIQUE KEY (v)",
        broken: &["INSERT INTO app.t VALUES (9, 1)"],
        mended: &["DELETE FROM app.t WHERE id = 9"],
        ..PLAIN
    },
    Case {
        number: 1146,
        broken: &["RENAME TABLE app.t TO app.away"],
        mended: &["RENAME TABLE app.away TO app.t"],
        own_advice: Some("The table was dropped or renamed in the target"),
        ..PLAIN
    },
    Case {
        number: 1146,
        rows: &["INSERT INTO app.t VALUES (2, 2)"],
        broken: &["RENAME TABLE app.t TO app.away"],
        mended: &["RENAME TABLE app.away TO app.t"],
        is_running: true,
        ..PLAIN
    },
    Case {
        number: 1406,
        table: "id INT PRIMARY KEY, v VARCHAR(20)",
        broken: &["ALTER TABLE app.t MODIFY v VARCHAR(2)"],
        change: "INSERT INTO app.t VALUES (1, 'much longer')",
        mended: &["ALTER TABLE app.t MODIFY v VARCHAR(20)"],
        ..PLAIN
    },
    Case {
        number: 1264,
        table: "id INT PRIMARY KEY, v BIGINT",
        broken: &["ALTER TABLE app.t MODIFY v TINYINT"],
        change: "INSERT INTO app.t VALUES (1, 100000)",
        mended: &["ALTER TABLE app.t MODIFY v BIGINT"],
        ..PLAIN
    },
    Case {
        number: 1265,
        table: "id INT PRIMARY KEY, v ENUM('a', 'b')",
        broken: &["ALTER TABLE app.t MODIFY v ENUM('a')"],
        change: "INSERT INTO app.t VALUES (1, 'b')",
        mended: &["ALTER TABLE app.t MODIFY v ENUM('a', 'b')"],
        ..PLAIN
    },
    Case {
        number: 1366,
        table: "id INT PRIMARY KEY, v VARCHAR(20) CHARACTER SET utf8mb4",
        broken: &["ALTER TABLE app.t MODIFY v VARCHAR(20) CHARACTER SET latin1"],
        change: "INSERT INTO app.t VALUES (1, '中')",
        mended: &["ALTER TABLE app.t MODIFY v VARCHAR(20) CHARACTER SET utf8mb4"],
        ..PLAIN
    },
    Case {
        number: 1048,
        broken: &["ALTER TABLE app.t MODIFY v INT NOT NULL"],
        change: "INSERT INTO app.t VALUES (1, NULL)",
        mended: &["ALTER TABLE app.t MODIFY v INT NULL"],
        ..PLAIN
    },
    Case {
        number: 1364,
        broken: &["ALTER TABLE app.t ADD COLUMN ours INT NOT NULL"],
        mended: &["ALTER TABLE app.t ALTER ours SET DEFAULT 0"],
        ..PLAIN
    },
    Case {
        number: 1153,
        table: "id INT PRIMARY KEY, v LONGBLOB",
        broken: &["SET GLOBAL max_allowed_packet = 1048576"],
        change: "INSERT INTO app.t VALUES (1, REPEAT('x', 2000000))",
        mended: &["SET GLOBAL max_allowed_packet = 2001920"],
        ..PLAIN
    },
    Case {
        number: 1142,
        broken: &["REVOKE DROP ON *.* FROM dm@'%'"],
        change: "TRUNCATE TABLE app.t",
        mended: &["GRANT DROP ON *.* TO dm@'%'"],
        ..PLAIN
    },
    Case {
        number: ACCESS_DENIED,
        broken: &["ALTER USER dm@'%' IDENTIFIED BY 'other'"],
        mended: &["ALTER USER dm@'%' IDENTIFIED BY 'dm'"],
        ..PLAIN
    },
    Case {
        number: 1049,
        broken: &["DROP DATABASE app"],
        change: "CREATE TABLE app.u (id INT PRIMARY KEY)",
        mended: &["CREATE DATABASE app", "CREATE TABLE app.t (id INT PRIMARY KEY, v INT)"],
        ..PLAIN
    },
    Case {
        number: 1054,
        broken: &["ALTER TABLE app.t DROP COLUMN v"],
        change: "ALTER TABLE app.t ADD COLUMN w INT AFTER v",
        mended: &["ALTER TABLE app.t ADD COLUMN v INT"],
        ..PLAIN
    },
    Case {
        number: 3819,
        broken: &["ALTER TABLE app.t ADD CONSTRAINT large CHECK (v > 5)"],
        mended: &["ALTER TABLE app.t DROP CONSTRAINT large"],
        only: Some(ServerKind::MySql),
        ..PLAIN
    },
    Case {
        number: 4025,
        broken: &["ALTER TABLE app.t ADD CONSTRAINT large CHECK (v > 5)"],
        mended: &["ALTER TABLE app.t DROP CONSTRAINT large"],
        session: "check_constraint_checks: 1",
        only: Some(ServerKind::MariaDb),
        ..PLAIN
    },
    Case {
        number: 1451,
        rows: &["INSERT INTO app.t VALUES (1, 1)"],
        broken: &[
            "CREATE TABLE ours.child (t INT, CONSTRAINT up FOREIGN KEY (t) REFERENCES app.t (id))",
            "INSERT INTO ours.child VALUES (1)",
        ],
        change: "DELETE FROM app.t",
        mended: &["ALTER TABLE ours.child DROP FOREIGN KEY up"],
        session: "foreign_key_checks: 1",
        ..PLAIN
    },
    Case {
        number: 1452,
        broken: &[
            "CREATE TABLE ours.parent (id INT PRIMARY KEY)",
            "ALTER TABLE app.t ADD FOREIGN KEY (v) REFERENCES ours.parent (id)",
        ],
        mended: &["INSERT INTO ours.parent VALUES (1)"],
        session: "foreign_key_checks: 1",
        ..PLAIN
    },
    Case {
        number: 1075,
        table: "id INT NOT NULL, v INT, KEY k (id)",
        broken: &["ALTER TABLE app.t DROP KEY k"],
        change: "ALTER TABLE app.t MODIFY id INT NOT NULL AUTO_INCREMENT",
        mended: &["ALTER TABLE app.t MODIFY id INT NOT NULL AUTO_INCREMENT, ADD PRIMARY KEY (id)"],
        is_skipped: true,
        ..PLAIN
    },
    Case {
        number: 3109,
        broken: &["ALTER TABLE app.t MODIFY id INT AUTO_INCREMENT"],
        change: "ALTER TABLE app.t ADD g INT AS (id + 1)",
        mended: &["ALTER TABLE app.t MODIFY id INT"],
        only: Some(ServerKind::MySql),
        ..PLAIN
    },
    Case {
        number: 1050,
        broken: &["CREATE TABLE app.u (other INT)"],
        change: "RENAME TABLE app.t TO app.u",
        mended: &["DROP TABLE app.u", "RENAME TABLE app.t TO app.u"],
        is_skipped: true,
        ..PLAIN
    },
    Case {
        number: 3750,
        broken: &["SET GLOBAL sql_require_primary_key = ON"],
        change: "CREATE TABLE app.u SELECT 1 AS v",
        mended: &["CREATE TABLE app.u (v INT, row_id BIGINT AUTO_INCREMENT PRIMARY KEY INVISIBLE)"],
        only: Some(ServerKind::MySql),
        ..PLAIN
    },
    Case {
        number: 3750,
        broken: &["SET GLOBAL sql_require_primary_key = ON"],
        change: "CREATE TABLE app.u (v INT)",
        mended: &["SET GLOBAL sql_require_primary_key = OFF"],
        only: Some(ServerKind::MySql),
        ..PLAIN
    },
    Case {
        number: 4109,
        broken: &[
            "SET GLOBAL sql_generate_invisible_primary_key = ON",
            "REVOKE SUPER, SYSTEM_VARIABLES_ADMIN, SESSION_VARIABLES_ADMIN ON *.* FROM dm",
        ],
        change: "CREATE TABLE app.u (id INT NOT NULL AUTO_INCREMENT, KEY (id))",
        mended: &["GRANT SESSION_VARIABLES_ADMIN ON *.* TO dm"],
        only: Some(ServerKind::MySql),
        ..PLAIN
    },
    Case {
        number: 1173,
        broken: &["SET GLOBAL innodb_force_primary_key = ON"],
        change: "CREATE TABLE app.u (v INT)",
        mended: &["SET GLOBAL innodb_force_primary_key = OFF"],
        only: Some(ServerKind::MariaDb),
        ..PLAIN
    },
];

/// TiDB's own errors begin at 8000; `cases/tidb` has them.
#[test]
fn every_workaround_has_a_case() {
    // `sync/dead_servers.rs` makes a read-only target writable, and `fence/single_statement.rs`
    // raises the limit of 1461. `batching/splits.rs` raises those of 1197 and 1969, and
    // `migrate/connection_limits.rs` those of 1040 and 1226. `migrate/encryption.rs` gives a
    // target the keyring that 3185 asks for.
    let elsewhere = [SYNTAX, 1015, 1461, 1197, 1969, 1040, 1226, 3185];
    let tried: Vec<_> =
        CASES.iter().map(|case| case.number).chain(elsewhere).map(workaround::of).collect();
    for number in (0..8000).filter(|number| workaround::of(*number).is_some()) {
        assert!(tried.contains(&workaround::of(number)), "{number}");
    }
}

async fn every_workaround_works(kind: ServerKind) -> Result<()> {
    let mut pair = Pair::start(kind, kind, true).await?;
    pair.on_source(&["CREATE DATABASE app"]).await?;
    pair.on_target(&["CREATE DATABASE app", "CREATE DATABASE ours"]).await?;

    for case in CASES.iter().filter(|case| case.only.is_none_or(|only| only == kind)) {
        pair.session = case.session.to_owned();
        follow(&pair, case).await.with_context(|| format!("the case of {}", case.number))?;
    }

    a_statement_that_the_target_does_not_know_is_replaced(&pair).await
}

/// Makes the table again in both servers, and breaks it in the target. Returns the task if it still
/// runs.
async fn prepare(pair: &Pair, case: &Case) -> Result<Option<Run>> {
    let run = pair.begin().await?;
    pair.on_source(&[
        "DROP TABLE IF EXISTS app.t, app.u",
        &format!("CREATE TABLE app.t ({})", case.table),
    ])
    .await?;
    pair.on_source(case.rows).await?;
    pair.settle_same(&run, &["app"]).await?;

    let run = if case.is_running { Some(run) } else { run.drain().await.map(|()| None)? };
    pair.target.execute_as_root(case.broken).await?;
    Ok(run)
}

async fn follow(pair: &Pair, case: &Case) -> Result<()> {
    let run = match prepare(pair, case).await? {
        Some(run) => run,
        None if case.number == ACCESS_DENIED => pair.spawn().await?,
        None => pair.begin().await?,
    };

    pair.on_source(&[case.change]).await?;
    let failure = run.failure().await.context("the task did not stop")?;
    let known = case.own_advice.or(workaround::of(case.number)).context("no workaround")?;

    // For a row that blocks the change, `validation repair` is offered first.
    // `cases/validation` runs it.
    let mut advice = failure.report.workaround.as_str();
    if case.number == DUPLICATE_KEY {
        advice = advice
            .split_once("run `dmctl validation repair t 1`. ")
            .context("no repair is offered")?
            .1;
    }

    ensure!(advice.starts_with(known) && !advice.contains("shard"), "{}", failure.report);
    pair.target.execute_as_root(case.mended).await?;

    let skip = |position| Operator { id: case.number.into(), kind: OperatorKind::Skip, position };
    let operators = match failure.ddl_at {
        Some(position) if case.is_skipped => vec![skip(position)],
        _ => Vec::new(),
    };
    let run = pair.begin_with(operators).await?;
    pair.settle_same(&run, &["app"]).await.context("after the workaround")?;

    run.drain().await
}

/// Servers of one version know the same syntax, so the unknown statement comes from an operator, in
/// TiDB's words.
async fn a_statement_that_the_target_does_not_know_is_replaced(pair: &Pair) -> Result<()> {
    prepare(pair, &Case { broken: &["ALTER TABLE app.t DROP COLUMN v"], ..PLAIN }).await?;
    pair.on_source(&[
        "ALTER TABLE app.t ADD w BIGINT AFTER v",
        "INSERT INTO app.t VALUES (1, 2, 3)",
    ])
    .await?;

    let position = pair.spawn().await?.failure().await?.ddl_at.context("a position")?;
    let replace = |id, sql: &str| {
        vec![Operator {
            id,
            kind: OperatorKind::Replace(vec![sql.to_owned()]),
            position: position.clone(),
        }]
    };

    let run = pair
        .spawn_with(replace(2000, "ALTER TABLE app.t ADD v INT, ADD w BIGINT AUTO_RANDOM"))
        .await?;
    let report = run.failure().await?.report;
    ensure!(
        report.workaround.starts_with(workaround::of(SYNTAX).context("no workaround")?),
        "{report}"
    );

    let run = pair.begin_with(replace(2001, "ALTER TABLE app.t ADD v INT, ADD w BIGINT")).await?;
    pair.settle_same(&run, &["app"]).await?;
    run.drain().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_workaround_works_on_mysql() -> Result<()> {
    every_workaround_works(ServerKind::MySql).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_workaround_works_on_mariadb() -> Result<()> {
    every_workaround_works(ServerKind::MariaDb).await
}
