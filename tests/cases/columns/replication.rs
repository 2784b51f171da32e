//! The copy, row changes and DDL, with a subtask that runs in the test's process.

use anyhow::{Result, ensure};
use dm_model::TableName;
use dm_subtask::assignment::TableAction;
use dm_tests::{Version, subtask::LIMIT, wait};

use crate::columns::fixture::{Fixture, MARIA, rule, script};

const MORE_TABLES: &str = "
    CREATE TABLE users_log (ssn VARCHAR(20), n INT);
    INSERT INTO users_log VALUES ('SECRET1', 1), ('SECRET2', 1), ('SECRET3', 1);
    CREATE TABLE teams (id INT PRIMARY KEY);
    CREATE TABLE users_teams (id INT PRIMARY KEY, ssn TIMESTAMP NULL \
        ON UPDATE CURRENT_TIMESTAMP, team INT,
        FOREIGN KEY (team) REFERENCES teams (id) ON DELETE SET NULL);
    INSERT INTO teams VALUES (1);
    INSERT INTO users_teams VALUES (1, NULL, 1)";

const CHANGES: &str = "
    UPDATE users SET ssn = 'SECRET9' WHERE id = 1;
    UPDATE users SET id = 4, ssn = 'SECRET1' WHERE id = 2;
    DELETE FROM users WHERE id = 3;
    UPDATE users_log SET ssn = 'SECRET4' WHERE ssn = 'SECRET1';
    UPDATE users_log SET n = 2 WHERE ssn = 'SECRET2';
    DELETE FROM users_log WHERE ssn = 'SECRET3';
    DELETE FROM teams;
    ALTER TABLE users ADD phone VARCHAR(20) FIRST, ADD age INT AFTER ssn, ADD KEY (phone);
    INSERT INTO users VALUES ('SECRET', 5, 'SECRET5', 50, 'e');
    ALTER TABLE users MODIFY ssn VARCHAR(40) NOT NULL;
    DROP INDEX by_ssn ON users;
    CREATE TABLE _users_gho LIKE users;
    ALTER TABLE _users_gho MODIFY phone VARCHAR(30), ADD city INT;
    INSERT INTO _users_gho SELECT users.*, NULL FROM users;
    RENAME TABLE users TO _users_del, _users_gho TO users;
    UPDATE users SET city = id, phone = 'SECRET7';
    CREATE TABLE users_new (id INT PRIMARY KEY, ssn CHAR(9), a INT, KEY k (a, ssn));
    CREATE TABLE users_like LIKE users_new;
    INSERT INTO users_like VALUES (1, 'SECRET', 1);
    RENAME TABLE users_like TO users_old;
    ALTER TABLE users_old DROP ssn;
    ALTER TABLE users_old RENAME INDEX k TO l;
    INSERT INTO users_old VALUES (2, 2)";

async fn rows_and_ddl(source: Version, target: Version) -> Result<()> {
    let mut it = Fixture::start(source, target).await?;
    it.pair.sections = rule("SSN", "phone");
    it.source(MORE_TABLES).await?;

    let run = it.pair.begin().await?;
    it.same("users", "id, name").await?;
    it.source(CHANGES).await?;
    it.pair.settle(&run).await?;
    it.same("users", "id, age, name, city").await?;
    it.same("users_log", "n").await?;
    it.same("users_teams", "id, team").await?;
    it.same("users_old", "id, a").await?;

    let indexes = "SELECT COUNT(*) FROM information_schema.statistics \
                   WHERE table_name = 'users_old' AND index_name = 'l'";
    ensure!(it.pair.number_on_target(indexes).await? == 1);

    run.drain().await
}

#[tokio::test]
async fn rows_and_ddl_of_mariadb() -> Result<()> {
    rows_and_ddl(MARIA, MARIA).await
}

#[tokio::test]
async fn rows_and_ddl_of_mysql() -> Result<()> {
    rows_and_ddl(Version::MYSQL_8_4, Version::MYSQL_8_4).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn rows_and_ddl_from_mysql_into_tidb() -> Result<()> {
    rows_and_ddl(Version::MYSQL_8_4, Version::TIDB).await
}

#[tokio::test]
async fn xa_transactions_survive_a_restart_and_a_suspension_without_stored_events() -> Result<()> {
    let it = Fixture::start(MARIA, MARIA).await?;
    let prepare = |id| {
        format!(
            "XA START 'x'; INSERT INTO users VALUES ({id}, 'SECRET{id}', 'x'); XA END 'x'; \
             XA PREPARE 'x'"
        )
    };

    it.replicate().await?;
    it.source(&prepare(7)).await?;
    it.replicate().await?;
    it.source("XA COMMIT 'x'").await?;

    let run = it.pair.begin().await?;
    let users = TableName::new("app", "users");
    it.pair.settle(&run).await?;

    run.command(users.clone(), TableAction::Suspend).await?;
    it.source(&format!("{}; XA COMMIT 'x'", prepare(8))).await?;
    it.source("CREATE TABLE later (id INT PRIMARY KEY); INSERT INTO later VALUES (1)").await?;
    wait::until("the main stream to pass the commit", LIMIT, || async {
        it.same("later", "id").await.map(Some)
    })
    .await?;

    run.command(users, TableAction::Resume).await?;
    it.pair.settle(&run).await?;
    it.same("users", "id, name").await
}

#[tokio::test]
async fn an_incremental_task_does_not_fill_a_column_that_the_target_has() -> Result<()> {
    let mut it = Fixture::start(MARIA, MARIA).await?;
    (it.pair.mode, it.pair.syncer) = ("incremental", "safe-mode: true".to_owned());
    it.pair.on_target(&["CREATE DATABASE app"]).await?;
    script(
        &it.pair.target,
        "CREATE TABLE users (id INT PRIMARY KEY, ssn VARCHAR(20), name VARCHAR(20))",
    )
    .await?;

    it.replicate().await?;
    it.source(
        "UPDATE users SET name = 'PUBLIC2'; ALTER TABLE users ADD a INT; UPDATE users SET a = 1",
    )
    .await?;
    it.replicate().await?;

    it.equals("users", "SELECT id, NULL AS ssn, name, a FROM app.users").await
}

#[tokio::test]
async fn changes_that_would_expose_a_column_stop_the_task() -> Result<()> {
    let mut it = Fixture::start(MARIA, MARIA).await?;
    it.source("ALTER TABLE users RENAME COLUMN ssn TO early").await?;
    it.fails(61401).await?;
    it.pair.sections = rule("early", "ssn");
    it.replicate().await?;
    it.pair.sections.clear();
    it.fails(61406).await?;

    it.pair.sections = rule("early", "ssn");
    it.source(
        "CREATE TABLE _users_new LIKE users; \
             ALTER TABLE _users_new CHANGE early tax VARCHAR(20) NOT NULL;
         INSERT INTO _users_new SELECT * FROM users; \
             RENAME TABLE users TO _users_old, _users_new TO users;
         UPDATE users SET name = 'x'; ALTER TABLE users ADD twin VARCHAR(20) AS (tax) STORED;
         RENAME TABLE users TO people; UPDATE people SET name = 'y'",
    )
    .await?;

    it.fails(61404).await?;
    it.pair.sections = rule("", "ssn, early, tax");
    it.fails(61403).await?;
    it.pair.sections = rule("", "ssn, early, tax, twin");
    it.fails(61404).await?;

    let people = "}, {schema-pattern: app, table-pattern: people, optional-columns: [tax, twin]}]";
    it.pair.sections = it.pair.sections.replace("}]", people);
    it.replicate().await?;
    it.same("people", "id, name").await?;

    it.source("ALTER TABLE people DROP PRIMARY KEY, ADD PRIMARY KEY (id, tax); DELETE FROM people")
        .await?;
    it.fails(61402).await?;
    it.pair.instance = "block-allow-list: b".to_owned();
    it.pair.sections +=
        "block-allow-list: {b: {ignore-tables: [{db-name: app, tbl-name: people}]}}";

    it.replicate().await
}
