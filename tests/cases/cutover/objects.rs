//! Views, stored programs and accounts: the scripts, and text from a hostile source.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use dm_cutover::{definition::Definition, object::Creation, routes::Routes};
use dm_master::cutover::{Restoration, definitions};
use dm_mysql::inspector::Inspector;
use dm_tests::{Server, ServerKind, ServerOptions, Version};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};

use crate::fixture::{Environment, migrate_library};

const ACCOUNTS: [&str; 3] =
    ["CREATE USER app IDENTIFIED BY 'x'", "GRANT INSERT ON lib.* TO app", "GRANT SELECT ON lib.a_count TO app"];

async fn run_scripts(env: &Environment) -> Result<()> {
    for name in ["lib-accounts.sql", "lib-objects.sql", "lib-object-grants.sql"] {
        ensure!(std::fs::metadata(env.folder.path().join(name))?.permissions().mode() & 0o777 == 0o600);
        env.run_script(name, &env.target).await?;
    }
    Ok(())
}

async fn the_application_works(target: &Server) -> Result<()> {
    // TiDB has no RSA key exchange, so caching_sha2_password needs TLS or a socket.
    let socket = Some(target.dir().join("s")).filter(|it| target.version() == Version::TIDB && it.exists());
    let login = OptsBuilder::from_opts(target.opts_as("app", "x")).socket(socket.map(|it| it.display().to_string()));
    let mut app = Conn::new(login).await?;
    app.query_drop("INSERT INTO moved.book VALUES (2)").await?;
    ensure!(app.query_first("SELECT n FROM moved.a_count").await? == Some(2));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scripts_of_mysql_mark_what_mariadb_cannot_take() -> Result<()> {
    let env = &Environment::start(ServerKind::MariaDb.into(), 1).await?;
    migrate_library(env, "mysql", &env.mysql).await?;
    env.mysql.execute_as_root(&ACCOUNTS).await?;
    let views = [
        "CREATE VIEW lib.own AS SELECT n FROM lib.book, LATERAL (SELECT id AS n) d",
        "CREATE VIEW lib.on_own AS SELECT n FROM lib.own",
    ];
    env.mysql.execute(&views).await?;
    env.cutover("lib --create-objects", &[60962; 2]).await?;
    env.cutover("lib", &[]).await?;
    ensure!(env.file("lib-objects.sql")?.matches("-- SKIPPED").count() == 2);
    run_scripts(env).await?;
    ensure!(Conn::new(env.target.opts_as("app", "")).await.is_err());
    env.target.execute(&["ALTER USER app IDENTIFIED BY 'x' ACCOUNT UNLOCK"]).await?;
    the_application_works(&env.target).await?;
    ensure!(env.target.number("SELECT COUNT(*) FROM moved.audit").await? == 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scripts_of_a_hostile_source_only_create_its_objects() -> Result<()> {
    let env = &Environment::start(ServerKind::MariaDb.into(), 1).await?;
    migrate_library(env, "maria", &env.maria).await?;
    let hostile = [
        "USE lib",
        "CREATE VIEW `v``;\nCREATE DATABASE owned;` AS SELECT ';0;\nCREATE DATABASE owned;' AS a",
        "CREATE VIEW `w\x1b[2J\x1b[32m` AS SELECT 1",
        "CREATE PROCEDURE quoted() DO '\nDELIMITER ;\n;0;\nCREATE DATABASE owned;\n\\\\! touch owned'",
        "CREATE USER `';CREATE DATABASE owned;#`",
        "CREATE PROCEDURE stacked() DO 1",
        "SET sql_mode = 'MSSQL'",
        "CREATE PROCEDURE bracket() SELECT 1 AS ['], ';\nCREATE DATABASE owned;'",
        "UPDATE mysql.proc SET body = 'DO 1; CREATE DATABASE owned' WHERE name = 'stacked'",
    ];
    env.maria.execute_as_root(&[&["SET sql_log_bin = 0"][..], &ACCOUNTS, &hostile].concat()).await?;
    let text = env.shown("cutover lib --quiet-time 200ms").await?;
    ensure!(text.contains("is ready") && !text.contains('\x1b') && text.contains("`bracket` is skipped"), "{text}");
    ensure!(text.contains(r";\nCREATE") && !env.file("lib-objects.sql")?.contains('\x1b'), "{text}");
    run_scripts(env).await?;
    env.target.execute(&["CALL moved.quoted()", "CREATE DATABASE owned"]).await?;
    the_application_works(&env.target).await
}

/// The server is the last defense: these texts have not passed DM's lexer.
async fn a_second_statement_never_runs(version: impl Into<Version>) -> Result<()> {
    let server = Server::start(version, ServerOptions::default()).await?;
    server.execute(&["CREATE DATABASE a", "CREATE TABLE a.t (n INT)"]).await?;
    let mut session = Inspector::connect(&server.config()).await?;
    let creations = [
        "CREATE VIEW v AS SELECT 1",
        "CREATE PROCEDURE p() BEGIN DO 1; END",
        "CREATE FUNCTION f() RETURNS INT DETERMINISTIC RETURN 1",
        "CREATE TRIGGER g AFTER INSERT ON t FOR EACH ROW DO 1",
        "CREATE EVENT e ON SCHEDULE EVERY 1 DAY DO DO 1",
    ];
    let attacks = [
        ("", "; CREATE DATABASE owned"),
        ("", "; CREATE DATABASE owned -- "),
        ("", " /*!; CREATE DATABASE owned */"),
        ("", "\0; CREATE DATABASE owned"),
        ("NO_BACKSLASH_ESCAPES", r" + '\'; CREATE DATABASE owned -- '"),
        ("'; CREATE DATABASE owned -- ", ""),
    ];
    for create in creations.into_iter().take(if session.facts().is_tidb { 1 } else { usize::MAX }) {
        for (sql_mode, tail) in attacks {
            let definition =
                Definition { sql: format!("{create}{tail}"), sql_mode: sql_mode.into(), ..Definition::default() };
            ensure!(definitions::check_object(&mut session, "a", &definition).await?.is_some(), "{definition:?}");
            ensure!(definitions::create_object(&mut session, "a", &definition).await.is_err(), "{definition:?}");
        }
        let definition = Definition { sql: create.into(), ..Definition::default() };
        ensure!(definitions::check_object(&mut session, "a", &definition).await?.is_none(), "{create}");
        definitions::create_object(&mut session, "a", &definition).await?;
    }
    server.execute(&["CREATE DATABASE owned"]).await
}

#[tokio::test]
async fn no_second_statement_runs_in_mariadb() -> Result<()> {
    a_second_statement_never_runs(ServerKind::MariaDb).await
}

#[tokio::test]
async fn no_second_statement_runs_in_mysql() -> Result<()> {
    a_second_statement_never_runs(ServerKind::MySql).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn no_second_statement_runs_in_tidb() -> Result<()> {
    a_second_statement_never_runs(Version::TIDB).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn tidb_takes_only_the_views_of_mysql() -> Result<()> {
    let env = &Environment::start(Version::TIDB, 1).await?;
    migrate_library(env, "mysql", &env.mysql).await?;
    env.mysql.execute_as_root(&ACCOUNTS).await?;
    env.cutover("lib --create-objects", &[60962; 4]).await?;
    env.cutover("lib --create-objects --accept-incomplete", &[]).await?;
    ensure!(env.target.number("SELECT n FROM moved.a_count").await? == 1);
    env.run_script("lib-accounts.sql", &env.target).await?;
    env.run_script("lib-object-grants.sql", &env.target).await?;
    the_application_works(&env.target).await
}

/// A trigger either stores the same value after its restoration, or is not dropped.
async fn triggers_are_read_as_by_their_server(version: Version) -> Result<()> {
    let server = Server::start(version, ServerOptions::default()).await?;
    let mut author = server.session().await?;
    author.query_drop("CREATE DATABASE a; USE a; CREATE TABLE t (v TEXT) CHARSET utf8mb4").await?;
    let cases: [(&str, &[u8], bool); 10] = [
        ("utf8mb4", b"1 /*M!999999 + 100 */ + 0", true),
        ("utf8mb4", b"1 /*M!999999 ; CREATE DATABASE owned; */ + 0", true),
        ("utf8mb4 COLLATE utf8mb4_bin", b"'a?' = 'A?'", true),
        ("latin1", b"COLLATION('a')", true),
        ("latin1", b"'\xe9'", true),
        ("sjis", b"'\x95\\'", true),
        ("sjis", b"'\x81\x5f', @b = '; CREATE DATABASE owned; -- '", false),
        ("latin1", b"HEX(_binary'\xe9')", false),
        ("latin1", b"1 --\xa0; CREATE DATABASE owned\n + 0", false),
        ("utf8mb4", b"HEX(_binary'\xff')", false),
    ];
    for (names, value, is_restorable) in cases {
        author.query_drop(format!("DROP TRIGGER IF EXISTS g; TRUNCATE t; SET NAMES {names}")).await?;
        let create = [b"CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET NEW.v = ", value].concat();
        match author.query_drop(create).await {
            // MySQL 8 cannot store some of these texts in its data dictionary.
            Err(mysql_async::Error::Server(error)) if error.code == 3507 && !is_restorable => continue,
            created => created?,
        }
        let mut session = Inspector::connect(&server.config()).await?;
        let object =
            definitions::stored_objects(&mut session).await?.into_iter().find(|it| it.name.schema == "a").unwrap();
        let definition = definitions::definition(&mut session, &object).await?;
        let mut creation = Creation::new(object, definition, &Routes::default());
        let restoration = Restoration::check(&mut session, &creation).await?;
        ensure!(restoration.suspension().is_ok() == is_restorable, "{restoration:?}");
        ensure!(creation.refusal.is_none() == is_restorable, "{creation:?}");
        let Ok(drop) = restoration.suspension() else { continue };
        server.execute(&["INSERT INTO a.t VALUES ('')", &drop]).await?;
        definitions::create_object(&mut session, "a", &restoration.creation().definition).await?;
        server.execute(&["INSERT INTO a.t VALUES ('')"]).await?;
        ensure!(server.number("SELECT COUNT(DISTINCT HEX(v)) FROM a.t").await? == 1, "{restoration:?}");

        creation.original.sql.push_str("; CREATE DATABASE owned");
        ensure!(Restoration::check(&mut session, &creation).await?.to_section().refusal.is_some());
    }
    server.execute(&["CREATE DATABASE owned"]).await
}

#[tokio::test]
async fn triggers_are_read_as_by_mysql() -> Result<()> {
    triggers_are_read_as_by_their_server(Version::MYSQL_8_4).await
}

#[tokio::test]
async fn triggers_are_read_as_by_mysql_5_7() -> Result<()> {
    triggers_are_read_as_by_their_server(Version::MYSQL_5_7).await
}

#[tokio::test]
async fn triggers_are_read_as_by_mariadb() -> Result<()> {
    triggers_are_read_as_by_their_server(Version::MARIADB_10_11).await
}
