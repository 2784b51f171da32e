//! An ordinary application, with one account and a view, is ready after `dmctl prepare`. The test
//! program `cutover_checklist` has the single cases.

use std::{os::unix::fs::PermissionsExt, path::Path};

use anyhow::{Result, ensure};
use dm_tests::{Server, ServerKind, ServerOptions, Version, server::printed_grants};
use mysql_async::{Conn, prelude::Queryable};

use crate::cutover::fixture::{Environment, items, source_text};

const PASSWORD: &str = "hush-of-the-application";
const TRIGGER: &str =
    "CREATE TRIGGER desk.stamp BEFORE INSERT ON desk.ticket FOR EACH ROW SET NEW.n = 7";

async fn migrate_desk(
    env: &Environment,
    id: &str,
    source: &Server,
    programs: &[&str],
) -> Result<()> {
    let schema = [
        "CREATE DATABASE desk CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
        "CREATE TABLE desk.ticket (id INT PRIMARY KEY, n INT)",
        "CREATE VIEW desk.total AS SELECT SUM(n) AS n FROM desk.ticket",
    ];
    source.execute(&[&schema[..], programs].concat()).await?;

    let account = format!("CREATE USER app IDENTIFIED BY '{PASSWORD}'");
    source
        .execute_as_root(&[&account, "GRANT SELECT, INSERT, UPDATE, DELETE ON *.* TO app"])
        .await?;
    std::fs::write(env.folder.path().join("passwords"), format!("app={PASSWORD}\n"))?;

    env.migrate("desk", &[id], "", "").await
}

/// Cuts over without accepting anything, and returns the view's value after the application has
/// inserted 1.
async fn cut_over(env: &Environment) -> Result<Option<u64>> {
    env.cutover(
        "desk --block accounts --accounts app --watch 0s --accept-items=substitutes,untried",
        &[],
    )
    .await?;
    let mut app = Conn::new(env.target.opts_as("app", PASSWORD)).await?;
    app.query_drop("INSERT INTO desk.ticket VALUES (1, 1)").await?;
    Ok(app.query_first("SELECT CAST(n AS UNSIGNED) FROM desk.total").await?)
}

/// No log, store or script of the cluster or of dmctl has the password.
fn expect_no_password(folder: &Path) -> Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            expect_no_password(&path)?;
        } else if let Ok(bytes) = std::fs::read(&path) {
            let has_password =
                bytes.windows(PASSWORD.len()).any(|window| window == PASSWORD.as_bytes());
            ensure!(!has_password || path.ends_with("passwords"), "{}", path.display());
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn from_mysql_8_0_to_8_4_a_script_can_replace_the_administrator() -> Result<()> {
    let (env, old) = tokio::try_join!(
        Environment::start(ServerKind::MySql.into(), 1),
        Server::start(Version::MYSQL_8_0, ServerOptions::default())
    )?;
    env.with_file(&["operate-source", "create"], &source_text("old", &old)).await?;
    printed_grants::for_source(&old, &["desk"]).await?;
    for server in [&old, &env.target] {
        printed_grants::for_objects(server).await?;
    }
    migrate_desk(&env, "old", &old, &[TRIGGER]).await?;
    let n_accounts = "SELECT COUNT(*) FROM mysql.user WHERE user = 'app'";

    let plan = env.json("prepare desk --dry-run").await?;
    ensure!(
        plan["needsAdministrator"] == true && items(&plan["objectChanges"]).count() == 1,
        "{plan}"
    );
    ensure!(
        items(&plan["neededPasswords"]).chain(items(&plan["settingChanges"])).next().is_none(),
        "{plan}"
    );

    let unconfirmed = env.cluster.dmctl().run(&["prepare", "desk", "--admin", "root"]).await?;
    ensure!(unconfirmed.stderr.contains("add --yes") && env.target.number(n_accounts).await? == 0);

    // While another item blocks, a cutover waits only briefly for the comparison, so it may also
    // report rows as pending.
    env.cutover("desk --accounts app --dry-run --accept-items=substitutes,untried", &[61555])
        .await?;
    let refused = env.json("cutover desk --accounts app --quiet-time 200ms").await?;
    ensure!(
        refused["cutover"]["cause"] == "not-ready" && refused.to_string().contains("61555"),
        "{refused}"
    );

    let text = env.shown("prepare desk --yes").await?;
    ensure!(text.contains("--admin USER") && env.target.number(n_accounts).await? == 0, "{text}");
    ensure!(
        std::fs::metadata(env.folder.path().join("desk-accounts.sql"))?.permissions().mode()
            & 0o777
            == 0o600
    );

    env.run_script("desk-accounts.sql", &env.target).await?;
    ensure!(env.json("prepare desk --yes").await?["complete"] == true);
    ensure!(cut_over(&env).await? == Some(7));

    ensure!(env.json("prepare desk --dry-run").await?["complete"] == true);
    env.target.execute_as_root(&["GRANT CREATE TEMPORARY TABLES ON desk.* TO app"]).await?;
    ensure!(env.json("prepare desk --yes --admin root").await?["complete"] == true);

    let granted =
        "SELECT COUNT(*) FROM mysql.db WHERE user = 'app' AND create_tmp_table_priv = 'Y'";
    ensure!(old.number(granted).await? == 1);
    ensure!(Conn::new(old.opts_as("app", PASSWORD)).await.is_err(), "the write block is lifted");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn from_mariadb_to_mysql_the_password_and_one_consent_suffice() -> Result<()> {
    let env = &Environment::start(ServerKind::MySql.into(), 1).await?;
    migrate_desk(env, "maria", &env.maria, &[TRIGGER]).await?;
    let sql_mode = env.target.text("SELECT @@global.sql_mode").await?;

    let report = env.json("prepare desk --yes --admin root").await?;
    ensure!(report["complete"] != true && report["neededPasswords"][0] == "app@%", "{report}");
    ensure!(Conn::new(env.target.opts_as("app", "")).await.is_err());
    ensure!(env.target.text("SELECT @@global.sql_mode").await? == sql_mode);
    let report =
        env.json("prepare desk --yes --admin root --passwords passwords --change-settings").await?;
    ensure!(report["complete"] == true, "{report}");
    ensure!(env.target.text("SELECT @@global.sql_mode").await? != sql_mode);
    ensure!(cut_over(env).await? == Some(7));

    let audit = env.cluster.dmctl().run(&["audit"]).await?.stdout;
    ensure!(audit.contains("--admin root") && !audit.contains(PASSWORD), "{audit}");
    expect_no_password(env.folder.path())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn from_mysql_to_tidb_the_password_and_one_consent_suffice() -> Result<()> {
    let env = &Environment::start(Version::TIDB, 1).await?;
    migrate_desk(env, "mysql", env.mysql().await?, &[]).await?;
    let report =
        env.json("prepare desk --yes --admin root --passwords passwords --change-settings").await?;
    ensure!(report["complete"] == true, "{report}");
    ensure!(cut_over(env).await? == Some(1));
    ensure!(env.json("prepare desk --dry-run").await?["complete"] == true);

    expect_no_password(env.folder.path())
}

/// MariaDB records no digests by default, so DM knows only the privileges until it gets a log.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn an_updatable_view_blocks_a_cutover_to_tidb_until_a_log_shows_that_it_is_only_read()
-> Result<()> {
    let env = &Environment::start(Version::TIDB, 1).await?;
    migrate_desk(
        env,
        "maria",
        &env.maria,
        &["CREATE VIEW desk.fresh AS SELECT id, n FROM desk.ticket"],
    )
    .await?;

    let report =
        env.json("prepare desk --yes --admin root --passwords passwords --change-settings").await?;
    ensure!(report["complete"] == true, "{report}");

    let checklist =
        async || anyhow::Ok(env.json("cutover desk --accounts app --dry-run").await?.to_string());
    let unrecorded = checklist().await?;
    ensure!(
        unrecorded.contains("whether the application writes to `desk`.`fresh`\""),
        "{unrecorded}"
    );

    for (sql, is_refused) in
        [("UPDATE fresh SET n = 1 WHERE id = 1", true), ("SELECT n FROM fresh", false)]
    {
        std::fs::write(
            env.folder.path().join("general.log"),
            format!("\t\t     7 Init DB\tdesk\n\t\t     7 Query\t{sql}\n"),
        )?;
        env.shown("check-statements desk --log general.log").await?;

        let recorded = checklist().await?;
        ensure!(
            !recorded.contains("writes to views") && recorded.contains("error 1288") == is_refused,
            "{recorded}"
        );
    }

    Ok(())
}
