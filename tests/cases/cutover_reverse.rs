//! The plan of the reverse task, with real servers and without a cluster.

use anyhow::{Context, Result, anyhow, ensure};
use dm_config::{SourceConfig, SubtaskConfig, TaskConfig};
use dm_cutover::{
    Inventory, Migration,
    reverse::{self, RollbackPlan},
};
use dm_cutover_machine::{
    CommitPoint, Options,
    checklist::Severity::{self, Blocks, Fatal, Warning},
    options::Reverse,
};
use dm_model::TableName;
use dm_tests::{Server, ServerKind, ServerOptions, config_text};

const RULES: &str =
    "block-allow-list: {b: {do-dbs: ['app*'], except-tables: [{db-name: '*', tbl-name: history}]}}";

struct Pair {
    source: Server,
    target: Server,
}

impl Pair {
    /// The user `mover` has what a task without a reverse task needs.
    async fn start(kind: ServerKind) -> Result<Self> {
        let options = ServerOptions::default();
        let (source, target) = tokio::try_join!(
            Server::start(kind, options.clone()),
            Server::start(kind, options.with_server_id(2))
        )?;

        for server in [&source, &target] {
            let user = "CREATE USER mover IDENTIFIED BY 'dm'";
            server
                .execute_as_root(&[
                    user,
                    "CREATE DATABASE app",
                    "CREATE TABLE app.t (id INT PRIMARY KEY)",
                ])
                .await?;
        }

        source
            .execute_as_root(&[
                "CREATE TABLE app.history (id INT PRIMARY KEY)",
                "CREATE TRIGGER app.g BEFORE INSERT ON app.t FOR EACH ROW SET NEW.id = NEW.id",
                "GRANT SELECT ON app.* TO mover",
                "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO mover",
            ])
            .await?;
        target
            .execute_as_root(&[
                "CREATE DATABASE app_other",
                "GRANT ALL ON `app%`.* TO mover",
                "GRANT ALL ON dm_meta.* TO mover",
            ])
            .await?;

        Ok(Self { source, target })
    }

    fn migration(&self, instance: &str, sections: &str, reverse: Reverse) -> Result<Migration> {
        let login = |server: &Server| config_text::database_at("127.0.0.1", server.port(), "mover");
        let head = config_text::task_head("app", "all", &login(&self.target));
        let task = format!(
            "{head}mysql-instances: [{{source-id: s, block-allow-list: b, {instance}}}]\n\
             {RULES}\n{sections}"
        );

        let subtask = resolve(&task, &config_text::source("s", &login(&self.source), true))?;
        let options = Options { reverse, ..Options::default() };
        Migration::new(vec![subtask], options, tokio::sync::watch::channel(String::new()).0)?
            .context("a migration")
    }

    async fn plan(&self, reverse: Reverse) -> Result<RollbackPlan> {
        plan(&self.migration("", "", reverse)?, &[]).await
    }

    /// Runs the commands of the findings: that of `source_idx` on the source, the others on the
    /// target.
    async fn fix(&self, way: &RollbackPlan, source_idx: Option<usize>) -> Result<()> {
        for (idx, finding) in way.item.findings.iter().enumerate() {
            let server = if Some(idx) == source_idx { &self.source } else { &self.target };
            let label = format!("-- on 127.0.0.1:{}\n", server.port());
            ensure!(
                finding.command.is_empty() || finding.command.starts_with(&label),
                "{finding:?}"
            );
            server.execute_as_root(&finding.command.lines().collect::<Vec<_>>()).await?;
        }
        Ok(())
    }
}

fn resolve(task: &str, source: &str) -> Result<SubtaskConfig> {
    Ok(SubtaskConfig::resolve(&TaskConfig::parse(task)?.0, &SourceConfig::parse(source)?.0, None)?)
}

async fn plan(migration: &Migration, irreversible: &[String]) -> Result<RollbackPlan> {
    let planned = async {
        reverse::plan(migration, &Inventory::read(migration).await?, irreversible, None).await
    };
    Box::pin(planned).await.map_err(|failure| anyhow!("{failure}"))
}

fn expect(way: &RollbackPlan, findings: &[(Severity, u32)], has_task: bool) -> Result<()> {
    let found: Vec<_> = way.item.findings.iter().map(|it| (it.severity, it.code)).collect();
    ensure!(found == findings && way.task.is_some() == has_task, "{way:#?}");
    Ok(())
}

/// Leaves the servers ready for a reverse task.
async fn printed_grants_are_enough(pair: &Pair) -> Result<()> {
    pair.source.execute_as_root(&["SET GLOBAL read_only = ON"]).await?;
    expect(&pair.plan(Reverse::Never).await?, &[(Warning, 62611), (Warning, 62611)], true)?;
    expect(&pair.plan(Reverse::Required).await?, &[(Fatal, 61575), (Fatal, 61575)], false)?;
    let way = pair.plan(Reverse::IfPossible).await?;
    expect(&way, &[(Blocks, 61575), (Blocks, 61575)], false)?;
    pair.fix(&way, Some(0)).await?;
    let way = pair.plan(Reverse::IfPossible).await?;
    expect(&way, &[(Warning, 61580)], true)?;
    pair.fix(&way, None).await?;
    expect(&pair.plan(Reverse::Required).await?, &[], true)?;

    let mut mover = mysql_async::Conn::new(pair.source.opts_as("mover", "dm")).await?;
    for sql in
        ["INSERT INTO app.t VALUES (1)", "CREATE DATABASE app_new", "CREATE DATABASE dm_meta"]
    {
        mysql_async::prelude::Queryable::query_drop(&mut mover, sql).await.context(sql)?;
    }
    let is_refused =
        mysql_async::prelude::Queryable::query_drop(&mut mover, "CREATE DATABASE other")
            .await
            .is_err();
    ensure!(is_refused, "the grants are too wide");
    Ok(())
}

#[tokio::test]
async fn printed_grants_are_enough_for_mysql() -> Result<()> {
    printed_grants_are_enough(&Pair::start(ServerKind::MySql).await?).await
}

#[tokio::test]
async fn reverse_replication_of_mariadb() -> Result<()> {
    let mut pair = Pair::start(ServerKind::MariaDb).await?;
    printed_grants_are_enough(&pair).await?;
    the_task_inherits_rules_and_settings(&pair).await?;
    a_late_start_is_checked(&pair).await?;
    what_a_worker_would_refuse_is_found(&pair).await?;
    obstacles_are_named(&pair).await?;

    let migration = pair.migration("", "", Reverse::Never)?;
    let (target, _) = reverse::target_position(&mut migration.connect_target().await?)
        .await
        .map_err(|it| anyhow!("{it}"))?;
    let point = CommitPoint { target, ..CommitPoint::default() };
    let loss = || reverse::possible_loss(&migration, &point, None);
    pair.target.execute(&["INSERT INTO app.t VALUES (2)"]).await?;
    let alive = loss().await;
    ensure!(alive.is_target_alive && alive.text.contains("is lost"), "{alive:?}");
    pair.target.kill();
    ensure!(!loss().await.is_target_alive);
    Ok(())
}

async fn the_task_inherits_rules_and_settings(pair: &Pair) -> Result<()> {
    let migration = pair.migration(
        "",
        "timezone: '+09:00'\ncase-sensitive: true\nonline-ddl: false",
        Reverse::Required,
    )?;
    let way = plan(&migration, &[]).await?;
    ensure!(way.item.summary.ends_with("`app_other`."), "{way:?}");

    let files = way.task.context("a task")?;
    let end = migration.connect_target().await?.binlog_end().await?.context("a binlog")?;
    let back = resolve(&reverse::task_file(&files, &end), &files.source_file)?;
    let there = &migration.sources[0].config;
    ensure!(
        (&back.timezone, back.case, &back.online_ddl)
            == (&there.timezone, there.case, &there.online_ddl)
    );
    ensure!((back.from.port, back.target.port) == (pair.target.port(), pair.source.port()));
    ensure!(back.meta.as_ref().is_some_and(|meta| meta.binlog_name == *end.position.file));

    let list = back.rules()?.block_allow;
    for (schema, table, is_covered) in [
        ("app", "t", true),
        ("app", "history", false),
        ("app_later", "t", true),
        ("app_other", "t", false),
    ] {
        ensure!(
            list.allows_table(&TableName::new(schema, table)) == is_covered,
            "{schema}.{table}"
        );
    }

    Ok(())
}

async fn a_late_start_is_checked(pair: &Pair) -> Result<()> {
    let migration = pair.migration("", "ignore-checking-items: [all]", Reverse::Never)?;
    let task = plan(&migration, &[]).await?.task.context("a task")?;
    let start = migration.connect_target().await?.binlog_end().await?.context("a binlog")?;
    let codes = || async {
        let failure =
            Box::pin(reverse::check_late_start(&migration, &task, &start, None)).await.err();
        failure
            .into_iter()
            .flat_map(|failure| failure.0)
            .map(|finding| finding.code)
            .collect::<Vec<_>>()
    };

    pair.target.execute_as_root(&["REVOKE REPLICATION SLAVE ON *.* FROM mover"]).await?;
    ensure!(codes().await == [61575]);

    pair.target
        .execute_as_root(&["GRANT REPLICATION SLAVE ON *.* TO mover", "FLUSH BINARY LOGS"])
        .await?;
    ensure!(codes().await.is_empty());

    let end = migration.connect_target().await?.binlog_end().await?.context("a binlog")?;
    pair.target.purge_binlogs_to(&end.position.file).await?;
    ensure!(codes().await == [61581]);

    Ok(())
}

/// Also with the precheck switched off.
async fn what_a_worker_would_refuse_is_found(pair: &Pair) -> Result<()> {
    let migration = pair.migration("", "ignore-checking-items: [all]", Reverse::IfPossible)?;
    pair.source
        .execute_as_root(&[
            "ALTER TABLE app.t ENGINE=MyISAM",
            "ALTER TABLE app.history ENGINE=MyISAM",
        ])
        .await?;
    expect(&pair.plan(Reverse::Required).await?, &[(Fatal, 62610)], false)?;

    let way = plan(&migration, &[]).await?;
    expect(&way, &[(Warning, 62610), (Warning, 62611)], false)?;
    ensure!(way.item.summary.contains("`compare`"), "{way:?}");

    // The excluded table stays MyISAM.
    let conversion: Vec<&str> = way.item.findings[0].command.lines().collect();
    pair.source.execute_as_root(&conversion).await?;
    let way = plan(&migration, &[]).await?;
    expect(&way, &[], true)?;
    ensure!(way.item.summary.contains("`reverse`"), "{way:?}");

    pair.target.execute_as_root(&["ALTER TABLE app.t ADD twice INT AS (2 * id)"]).await?;
    expect(&plan(&migration, &[]).await?, &[], true)?;

    pair.target.execute_as_root(&["ALTER TABLE app.t DROP twice, ADD note INT"]).await?;
    expect(&plan(&migration, &[]).await?, &[(Blocks, 62612)], false)?;
    pair.target.execute_as_root(&["ALTER TABLE app.t DROP note"]).await
}

async fn obstacles_are_named(pair: &Pair) -> Result<()> {
    let filter = "filters: {f: {schema-pattern: app, events: [delete], action: Ignore}}";
    let merge = "routes: {r: {schema-pattern: 'app*', target-schema: app}}";
    for (instance, section) in [("filter-rules: [f]", filter), ("route-rules: [r]", merge)] {
        for (reverse, findings) in [
            (Reverse::IfPossible, &[(Warning, 61572)][..]),
            (Reverse::Required, &[(Fatal, 61572)]),
            (Reverse::Never, &[]),
        ] {
            expect(
                &plan(&pair.migration(instance, section, reverse)?, &[]).await?,
                findings,
                false,
            )?;
        }
    }

    let filtered =
        plan(&pair.migration("filter-rules: [f]", filter, Reverse::IfPossible)?, &[]).await?;
    ensure!(filtered.item.summary.contains("only the method `discard`"), "{filtered:?}");

    let migration = pair.migration("", "", Reverse::IfPossible)?;
    expect(&plan(&migration, &["a reason".to_owned()]).await?, &[(Blocks, 61576)], false)?;
    expect(&plan(&migration, &[]).await?.with_name_taken(&migration), &[(Blocks, 61578)], false)?;

    pair.target.execute_as_root(&["SET GLOBAL binlog_row_image = MINIMAL"]).await?;
    let way = plan(&migration, &[]).await?;
    expect(&way, &[(Blocks, 60324)], false)?;
    pair.fix(&way, None).await?;

    pair.target.execute_as_root(&["ALTER TABLE app.t ADD SYSTEM VERSIONING"]).await?;
    pair.source
        .execute_as_root(&[
            "GRANT SLAVE MONITOR ON *.* TO mover",
            "CHANGE MASTER TO MASTER_HOST = 'primary'",
        ])
        .await?;
    expect(&plan(&migration, &[]).await?, &[(Blocks, 61577)], false)?;

    pair.source.execute_as_root(&["RESET SLAVE ALL"]).await?;
    expect(&plan(&migration, &[]).await?, &[(Blocks, 61579)], false)
}
