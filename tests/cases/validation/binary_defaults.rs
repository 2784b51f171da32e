//! Tables whose definitions have bytes that are not UTF-8 are copied, replicated and validated. The
//! servers are the oracle: each fills a row with its own defaults, and the rows must be equal.

use anyhow::{Result, ensure};
use dm_model::{TableName, error::Coded, quoting::binary};
use dm_mysql::schema;
use dm_tests::{Pair, Server, ServerOptions, Version, subtask::LIMIT, wait};
use mysql_async::prelude::Queryable;

use super::fixture::{pair, script, start};

const MARIA: Version = Version::MARIADB_10_11;
const MYSQL: Version = Version::MYSQL_8_4;

/// MySQL prints `?` for these strings, and MariaDB stores others if it gets them as they are.
const OF_MYSQL: &str = ", h VARBINARY(20) AS (CONCAT(id, _binary x'ff275c')) STORED, \
                        i VARCHAR(20) AS (CONCAT(id, '😀é\\\\b')) STORED, \
                        n BLOB DEFAULT (_binary x'fe'), k TEXT DEFAULT (_latin1 x'e9'), \
                        l BINARY(1) DEFAULT '?', CHECK (l <> _binary x'ff')";

async fn migrate(source: Version, target: Version, more_columns: &str) -> Result<Pair> {
    let pair = pair(source, target, "validate-interval: 1h").await?;
    let all_bytes = binary(&(0..=u8::MAX).collect::<Vec<_>>());
    let tables = format!(
        "CREATE TABLE t (id INT PRIMARY KEY, a VARBINARY(256) DEFAULT {all_bytes}, \
         b BINARY(4) NOT NULL DEFAULT x'80' COMMENT 'é?', c BLOB DEFAULT (x'ff00'), \
         d BIT(8) DEFAULT x'ff', e ENUM('a', x'c3a9') CHARSET binary DEFAULT x'c3a9', \
         f VARBINARY(4) DEFAULT x'eda080' CHECK (f <> x'ff'), \
         g VARBINARY(20) AS (CONCAT(id, x'ff')) STORED {more_columns});
         CREATE TABLE keyless (id INT); INSERT INTO keyless VALUES (1), (2);
         INSERT INTO t (id) VALUES (1), (2)"
    );
    script(&pair.source, &tables).await?;
    let task = start(&pair, 1).await?;

    // The last ALTER has the byte itself, as a statement from a dump does.
    let changes = b"USE app; SET NAMES utf8mb4; CREATE TABLE selected SELECT id, b FROM t;
        ALTER TABLE t ADD mask VARBINARY(16) DEFAULT x'ffffff00';
        ALTER TABLE keyless ADD mask BINARY(4) NOT NULL DEFAULT x'ffffff00';
        UPDATE keyless SET id = 3 WHERE id = 2;
        ALTER TABLE t ALTER f SET DEFAULT x'fd', ADD m BINARY(2) NOT NULL DEFAULT '\xfe';
        INSERT INTO t (id) VALUES (3)";
    let mut conn = pair.source.session().await?;
    for sql in changes.split(|byte| *byte == b';') {
        conn.query_drop(sql).await?;
    }

    wait::until("equal rows", LIMIT, || async { pair.same(&["app"]).await.map(Some) }).await?;
    task.validated(&pair.source).await?;
    task.ensure_no_panic()?;

    Ok(pair)
}

/// `selected` is left out: MariaDB writes `?` for its default into the binlog.
async fn have_equal_defaults(pair: Pair) -> Result<()> {
    let inserts = ["SET sql_log_bin = 0", "INSERT INTO app.t (id) VALUES (9)"];
    pair.source.execute_as_root(&inserts).await?;
    pair.target.execute_as_root(&inserts).await?;
    pair.same(&["app"]).await
}

#[tokio::test]
async fn arrive_from_mariadb_in_mysql() -> Result<()> {
    have_equal_defaults(migrate(MARIA, MYSQL, "").await?).await
}

#[tokio::test]
async fn arrive_from_mysql_in_mariadb() -> Result<()> {
    have_equal_defaults(migrate(MYSQL, MARIA, OF_MYSQL).await?).await
}

/// Generates defaults and members in which emoji and real question marks are mixed.
async fn keep_their_emoji(source: Version, has_members: bool) -> Result<()> {
    const PIECES: [&str; 6] = ["👍", "?", "é", "''", "\\\\", "𠀀"];
    let text = |n: usize| [n % 6, n / 6 % 6].map(|idx| PIECES[idx]).concat();
    let columns = (0..36).map(|n| {
        let members = format!("('a', 'b{}', 'c{}')", text(n), text(n + 7));
        match (n % 4, has_members) {
            (0, true) => format!("c{n} ENUM{members} NOT NULL DEFAULT 'c{}'", text(n + 7)),
            (1, true) => format!("c{n} SET{members} DEFAULT 'a,b{}'", text(n)),
            (2, _) => format!("c{n} CHAR(2) CHARSET utf16 NOT NULL DEFAULT '{}'", text(n)),
            _ => format!("c{n} VARCHAR(9) DEFAULT '{}'", text(n)),
        }
    });

    let pair = pair(source, MARIA, "validate-interval: 1h").await?;
    let tables = format!(
        "SET NAMES utf8mb4; CREATE TABLE t (id INT PRIMARY KEY, {}) CHARSET utf8mb4; \
         INSERT INTO t (id) VALUES (1)",
        columns.collect::<Vec<_>>().join(", ")
    );
    script(&pair.source, &tables).await?;
    let task = start(&pair, 1).await?;
    script(&pair.source, "INSERT INTO t (id) VALUES (2)").await?;
    task.validated(&pair.source).await?;

    have_equal_defaults(pair).await
}

#[tokio::test]
async fn emoji_that_mariadb_prints_as_question_marks_arrive() -> Result<()> {
    keep_their_emoji(MARIA, true).await
}

#[tokio::test]
async fn emoji_in_the_defaults_of_mysql_arrive() -> Result<()> {
    keep_their_emoji(Version::MYSQL_5_7, false).await?;
    keep_their_emoji(MYSQL, false).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn are_omitted_in_tidb_and_existing_rows_are_repaired() -> Result<()> {
    for (source, more_columns) in [(MARIA, ""), (MYSQL, OF_MYSQL)] {
        let pair = migrate(source, Version::TIDB, more_columns).await?;
        let sql = "SELECT COUNT(column_default) FROM information_schema.columns \
                   WHERE table_schema = 'app' AND table_name IN ('t', 'keyless') \
                   AND column_name IN ('a', 'b', 'f', 'm', 'mask')";
        ensure!(pair.target.number(sql).await? == 0);
    }

    Ok(())
}

#[tokio::test]
async fn members_that_mariadb_does_not_show_need_a_table_in_the_target() -> Result<()> {
    let pair = pair(MARIA, MARIA, "validate-interval: 1h").await?;
    let table = "CREATE TABLE t (id INT PRIMARY KEY, s SET(x'ff', x'fe') CHARSET binary, \
                 e ENUM(x'ff', x'fe') CHARSET binary DEFAULT x'fe')";
    pair.on_target(&["CREATE DATABASE app COLLATE utf8mb4_general_ci", "USE app", table]).await?;
    script(&pair.source, &format!("{table}; INSERT INTO t VALUES (1, 2, 2)")).await?;
    let task = start(&pair, 1).await?;

    let changes = "INSERT INTO t VALUES (2, 2, 2), (3, 3, 1)";
    script(&pair.source, changes).await?;
    task.validated(&pair.source).await?;
    pair.same(&["app"]).await
}

#[tokio::test]
async fn an_unreadable_definition_is_an_error_and_not_a_missing_table() -> Result<()> {
    let server = Server::start(MARIA, ServerOptions::default()).await?;
    let mut conn = server.session().await?;
    let table = TableName::new("app", "t");

    // MariaDB accepts a surrogate, which UTF-8 excludes.
    conn.query_drop("CREATE DATABASE app").await?;
    conn.query_drop(&b"CREATE TABLE app.t (id INT) COMMENT '\xed\xa0\x80'"[..]).await?;
    let shown = schema::create_tables(&mut conn, &[&table]).await;
    ensure!(shown.is_err_and(|error| error.code().number == 60009));

    conn.query_drop("ALTER TABLE app.t COMMENT '?'").await?;
    ensure!(schema::create_table(&mut conn, &table).await?.is_some());
    let charset: Option<String> = conn.query_first("SELECT @@character_set_results").await?;
    ensure!(charset.as_deref() == Some("utf8mb4"));

    Ok(())
}
