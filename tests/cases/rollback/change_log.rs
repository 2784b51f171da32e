//! The masters' log against the servers' own general logs.

use anyhow::{Result, ensure};
use dm_tests::{Server, Version};
use mysql_async::{Conn, prelude::Queryable};

use super::schema::{ACCEPTED, succeeds};
use crate::cutover::fixture::{Environment, UTF8};

/// Every password, row value and literal of a definition contains it.
const SECRET: &str = "hush";

const ACCOUNT: [&str; 2] =
    ["CREATE USER app IDENTIFIED BY 'hush-password'", "GRANT SELECT, INSERT ON app.* TO app"];

const APPLICATION: [&str; 7] = [
    "CREATE TABLE app.t (id INT AUTO_INCREMENT PRIMARY KEY, v TEXT)",
    "INSERT INTO app.t VALUES (1, 'hush-row')",
    "CREATE VIEW app.v AS SELECT 'hush-view' AS c",
    "CREATE PROCEDURE app.p() DO 'hush-procedure'",
    "CREATE TRIGGER app.g BEFORE UPDATE ON app.t FOR EACH ROW DO 'hush-trigger'",
    "CREATE EVENT app.e ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DO 'hush-event'",
    "SET GLOBAL group_concat_max_len = 4096",
];

/// How the statements begin that change at most their session.
const HARMLESS: [&str; 14] = [
    "SELECT",
    "(SELECT",
    "SHOW",
    "SET",
    "USE",
    "DO",
    "BEGIN",
    "START",
    "COMMIT",
    "ROLLBACK",
    "PREPARE",
    "EXECUTE",
    "DEALLOCATE",
    "EXPLAIN",
];

/// What the workers write: rows, checkpoints and the results of validation, whose budget the
/// leader lifts for seconds at a time.
const OF_WORKERS: [&str; 9] = [
    "INSERT INTO `app`.",
    "`_dm_trial`",
    "n_transactions + 1",
    "_syncer_checkpoint`",
    "`dm_fence_session`",
    "`dm_validation_table`",
    "`dm_validation` SET status",
    "`dm_validation` (task, source, epoch)",
    "`dm_validation` (task, source, urgent_until)",
];

#[tokio::test(flavor = "multi_thread")]
async fn every_change_is_logged_without_its_secrets() -> Result<()> {
    let env = &Environment::start(Version::MYSQL_8_4, 1).await?;
    env.mysql().await?.execute(&[&format!("CREATE DATABASE app {UTF8}")]).await?;
    env.mysql().await?.execute_as_root(&ACCOUNT).await?;
    env.mysql().await?.execute(&APPLICATION).await?;
    env.migrate("app", &["mysql"], "", "").await?;
    for server in [env.mysql().await?, &env.target] {
        server.execute_as_root(&["SET GLOBAL log_output = 'TABLE', general_log = ON"]).await?;
    }

    env.cluster.dmctl().ok(&["prepare", "app", "--yes", "--admin=root"]).await?;
    let session = Conn::new(env.mysql().await?.opts_as("app", "hush-password")).await?;
    succeeds(env, &format!("cutover app --no-reverse {ACCEPTED}")).await?;

    let release = [
        "SET sql_log_off = ON",
        "ALTER TABLE app.t ADD n INT",
        "INSERT INTO app.t VALUES (2, 'hush-new', 1), (9, '', 1)",
        "DELETE FROM app.t WHERE id = 9",
    ];
    env.target.execute_as_root(&release).await?;
    succeeds(env, "rollback app --yes").await?;

    let log = env.cluster.log_lines_with("server change");
    let mut unlogged = Vec::new();
    for server in [env.mysql().await?, &env.target] {
        let address = format!("127.0.0.1:{}", server.port());
        let mut lines: Vec<_> = log.iter().filter(|line| line.contains(&address)).collect();
        let changes = changes(server).await?;
        ensure!(changes.len() > 10, "{changes:#?}");

        for sql in changes {
            let parts = public_parts(&sql);
            let logs = |line: &&String| parts.iter().all(|part| unquoted(line).contains(part));
            match lines.iter().position(logs) {
                Some(idx) => _ = lines.remove(idx),
                None => unlogged.push(sql),
            }
        }
    }
    ensure!(unlogged.is_empty(), "{unlogged:#?}\n{log:#?}");

    let killed = format!("KILL {0} -- connection {0} of app", session.id());
    ensure!(log.iter().any(|line| line.contains(&killed) && line.contains("[result=ok]")));
    ensure!(log.iter().all(|line| line.contains("[duration_ms=") && line.contains("[result=")));

    let of_app = |column: &str| format!("SELECT {column} FROM mysql.user WHERE user = 'app'");
    let hash = env.mysql().await?.text(&of_app("RIGHT(authentication_string, 20)")).await?;
    let in_hex = env.mysql().await?.text(&of_app("HEX(RIGHT(authentication_string, 20))")).await?;
    for secret in [SECRET, &hash, &in_hex, &in_hex.to_lowercase()] {
        assert_eq!(env.cluster.log_lines_with(secret), [""; 0]);
    }

    Ok(())
}

/// What the server has executed, except for reads and for the work of the workers.
async fn changes(server: &Server) -> Result<Vec<String>> {
    let sql = "SELECT argument FROM mysql.general_log WHERE command_type IN ('Query', 'Execute')";
    let all: Vec<Vec<u8>> = server.root().await?.query(sql).await?;
    let all = all.iter().map(|sql| String::from_utf8_lossy(sql).replace("/* dm:rollback */ ", ""));

    let is_change = |sql: &String| {
        sql.starts_with("SET GLOBAL")
            || sql.starts_with("SET PERSIST")
            || !HARMLESS.iter().any(|verb| sql.starts_with(verb))
    };
    let is_of_leader = |sql: &String| !OF_WORKERS.iter().any(|part| sql.contains(part));

    Ok(all.filter(is_change).filter(is_of_leader).collect())
}

/// What the log must have of a statement. The server quotes accounts in its own way.
fn public_parts(sql: &str) -> Vec<String> {
    let sql = unquoted(sql.trim_end_matches(';'));
    if sql.contains(SECRET) {
        let kinds = ["VIEW", "PROCEDURE", "TRIGGER", "EVENT"].into_iter();
        let kind = kinds.filter(|kind| sql.contains(kind)).collect::<String>();
        return vec![format!("CREATE {kind} app.")];
    }

    let end = [" IDENTIFIED", " VALUES"].iter().find_map(|word| sql.find(word));
    vec![sql[..end.unwrap_or(sql.len())].to_owned()]
}

fn unquoted(text: &str) -> String {
    text.replace(['`', '\'', '\\'], "")
}
