//! A task moves between a primary and a replica that has transactions of its own. The table `log`
//! has no key, so it shows every transaction that is applied twice.

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server, ServerKind,
    cluster::Options,
    config_text, contents,
    server::{replica, source_proxy::SourceProxy},
    wait,
};
use serde_json::Value;

use crate::cluster::fixture::{Fixture, SOON, refused, rows, says};

/// The primary is `fixture.source`.
struct Topology {
    fixture: Fixture,
    replica: Server,
    /// More lines of the source file.
    keys: String,
}

impl Topology {
    /// Starts a task on the replica, after the replica has executed `own`.
    async fn start(kind: ServerKind, keys: &str, own: &[&str]) -> Result<Self> {
        let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
        let fixture = Fixture::start(kind, options).await?;
        let replica = replica::start(&fixture.source).await?;
        fixture.make_rows("shop", 3).await?;
        fixture.at_source(&["CREATE TABLE shop.log (v INT)"]).await?;
        replica::caught_up(&fixture.source, &replica).await?;
        replica.execute_as_root(own).await?;

        let set = Self { fixture, replica, keys: keys.to_owned() };
        let file = set.source_file(&[&set.replica])?;
        set.fixture.dmctl().ok(&["operate-source", "create", &file]).await?;
        set.fixture.start_task("shop", "all", &["s1"], "shop").await?;
        set.fixture.wait_stage("shop", "Running", "Sync").await?;
        set.replicates(&set.fixture.source).await?;

        Ok(set)
    }

    fn source_file(&self, servers: &[&Server]) -> Result<String> {
        let hosts: Vec<_> = servers.iter().map(|it| format!("127.0.0.1:{}", it.port())).collect();
        let from = match servers {
            [only] => config_text::database(only.port()),
            _ => config_text::database_at(format!("'{}'", hosts.join(",")), 3306, "dm"),
        };

        self.fixture.file("s1.yaml", &(config_text::source("s1", &from, true) + &self.keys))
    }

    async fn try_move(&self, to: &[&Server]) -> Result<Value> {
        self.fixture.dmctl().json(&["operate-source", "update", &self.source_file(to)?]).await
    }

    async fn move_to(&self, to: &[&Server]) -> Result<Value> {
        self.fixture.dmctl().ok(&["operate-source", "update", &self.source_file(to)?]).await
    }

    /// Expects a refusal that names these GTIDs of the replica, and adds the key that it prints.
    async fn consent_to(&mut self, numbers: &str) -> Result<()> {
        let answer = self.try_move(&[&self.fixture.source]).await?;
        refused(&answer, 63440)?;

        let uuid = rows(&self.replica, "SELECT @@server_uuid").await?.concat();
        let key = answer["msg"].as_str().and_then(|it| it.split('`').nth(1)).context("no key")?;
        ensure!(key == format!("accept-errant-gtids: \"{uuid}:{numbers}\""), "{answer}");
        self.keys.push_str(key);

        Ok(())
    }

    /// Writes twice, because a batch stores the low watermark from before its own commit.
    async fn replicates(&self, primary: &Server) -> Result<()> {
        for _ in 0..2 {
            primary.execute(&["INSERT INTO shop.log VALUES (RAND() * 1e9)"]).await?;
            let compare = || async {
                let target = (&self.fixture.target, "shop");
                contents::same_rows((primary, "shop"), target, "log").await.map(Some)
            };
            let same = wait::until("the same log", SOON, compare).await;
            same.with_context(|| self.fixture.cluster.log_tails())?;
        }

        Ok(())
    }

    async fn wait_in_target(&self, condition: &str) -> Result<()> {
        let sql = format!("SELECT {condition}");
        let look = || async { Ok((self.fixture.target.number(&sql).await? == 1).then_some(())) };

        wait::until(condition, SOON, look).await.with_context(|| self.fixture.cluster.log_tails())
    }

    async fn table(&self, command: &str, n_detached: u32) -> Result<()> {
        let detached = "dm_meta.dm_table_stream WHERE NOT stream <=> 0";
        self.fixture.dmctl().ok(&["table", command, "shop", "shop.t"]).await?;
        self.wait_in_target(&format!("COUNT(*) = {n_detached} FROM {detached}")).await
    }

    async fn shows(&self, line: &str, text: &str) -> Result<()> {
        let command: Vec<_> = line.split(' ').chain(["--output=table"]).collect();
        let look = || async {
            let output = self.fixture.dmctl().run(&command).await?.stdout;
            ensure!(output.contains(text), "{output}");
            Ok(Some(()))
        };

        wait::until(text, SOON, look).await
    }
}

#[tokio::test]
async fn harmless_gtids_are_ignored_and_others_need_a_consent() -> Result<()> {
    let mut set = Topology::start(ServerKind::MySql, "", &[]).await?;

    // The stream of the suspended table would not count these transactions on the primary.
    set.table("suspend", 1).await?;
    let harmless = [
        "ANALYZE TABLE shop.t",
        "OPTIMIZE TABLE shop.log",
        "FLUSH PRIVILEGES",
        "CREATE USER analyst",
        "CREATE DATABASE reports",
        "CREATE TABLE reports.t SELECT * FROM shop.t",
        "UPDATE reports.t SET v = 'x'",
    ];
    set.replica.execute_as_root(&harmless).await?;
    set.replicates(&set.fixture.source).await?;
    refused(&set.try_move(&[&set.fixture.source]).await?, 63441)?;

    set.fixture.cluster.process("worker1")?.kill()?;
    set.fixture.cluster.start_worker("worker1")?;
    set.replicates(&set.fixture.source).await?;
    set.table("resume", 0).await?;
    set.replicates(&set.fixture.source).await?;

    // A table that has passed them catches up on the primary.
    set.table("suspend", 1).await?;
    set.fixture.add_rows("shop", 10, 1).await?;
    set.move_to(&[&set.fixture.source]).await?;
    set.replicates(&set.fixture.source).await?;
    set.table("resume", 0).await?;
    set.fixture.same_rows("shop").await?;

    replica::caught_up(&set.fixture.source, &set.replica).await?;
    set.move_to(&[&set.replica]).await?;
    let own = [
        "INSERT INTO shop.t VALUES (90, 'errant')",
        "ANALYZE TABLE shop.t",
        "CREATE INDEX report ON shop.t (v)",
        "DROP INDEX report ON shop.t",
        "SET binlog_transaction_compression = ON",
        "UPDATE reports.t AS r, shop.t AS s SET r.v = 'y', s.v = 'y' WHERE s.id = 90",
        "DELETE FROM reports.t",
        "XA START 'x'",
        "UPDATE shop.t SET v = 'z' WHERE id = 90",
        "XA END 'x'",
        "XA PREPARE 'x'",
        "XA COMMIT 'x'",
    ];
    set.replica.execute_as_root(&own).await?;
    set.replicates(&set.fixture.source).await?;
    set.fixture.dmctl().ok(&["validation", "start", "shop"]).await?;
    set.shows("validation report shop", "No difference is open").await?;

    // The comparison with the replica no longer counts.
    set.consent_to("8:10-12:14-15").await?;
    set.move_to(&[&set.fixture.source]).await?;
    let cutover = [
        "cutover",
        "shop",
        "--no-reverse",
        "--accept-items=readers,substitutes,settings",
        "--output=table",
    ];
    let blocked = set.fixture.dmctl().run(&cutover).await?;
    ensure!(blocked.code != Some(0) && blocked.stdout.contains("differ"), "{blocked:?}");
    set.shows("validation report shop", "Row differences: 1 open").await?;

    set.fixture.dmctl().ok(&["validation", "repair", "shop", "--all"]).await?;
    set.fixture.same_rows("shop").await?;
    set.replicates(&set.fixture.source).await
}

#[tokio::test]
async fn a_relayed_task_follows_the_promotion_and_demotion_of_its_replica() -> Result<()> {
    let own = ["INSERT INTO shop.t VALUES (90, 'errant')"];
    let mut set = Topology::start(ServerKind::MySql, "enable-relay: true\n", &own).await?;
    set.consent_to("1").await?;

    let Topology { fixture, replica, .. } = &set;
    let primary = &fixture.source;
    set.move_to(&[primary, replica]).await?;
    set.replicates(primary).await?;

    // The INSERT would fail if the promoted replica sent it again.
    primary.execute_as_root(&["SET GLOBAL read_only = ON"]).await?;
    replica::caught_up(primary, replica).await?;
    replica::promote(replica).await?;
    set.replicates(replica).await?;

    // Transactions of a primary are not errant.
    refused(&set.try_move(&[primary]).await?, 60663)?;

    set.move_to(&[replica]).await?;
    replica::follow(replica, primary).await?;
    set.replicates(replica).await?;
    replica::caught_up(replica, primary).await?;
    replica::promote(primary).await?;
    primary.execute_as_root(&["SET GLOBAL read_only = OFF"]).await?;
    replica::follow(primary, replica).await?;

    let is_noticed = || async {
        set.replicates(primary).await?;
        let sql = "SELECT JSON_LENGTH(errant_gtids, '$[0].replicas') FROM dm_meta.dm_task_fact";
        Ok((fixture.target.number(sql).await? == 1).then_some(()))
    };
    wait::until("the demotion", SOON, is_noticed).await?;

    replica.execute_as_root(&["ANALYZE TABLE shop.t"]).await?;
    set.replicates(primary).await?;
    set.move_to(&[primary]).await?;
    set.replicates(primary).await?;
    fixture.same_rows("shop").await
}

#[tokio::test]
async fn one_address_leads_to_the_primary_and_back() -> Result<()> {
    let own = ["INSERT INTO shop.t VALUES (90, 'errant')"];
    let mut set = Topology::start(ServerKind::MySql, "", &own).await?;
    set.consent_to("1").await?;

    let Topology { fixture, replica, keys } = &set;
    let primary = &fixture.source;
    let address = SourceProxy::start(replica.port()).await?;
    let update = async |keys: &str| {
        let text = config_text::source("s1", &config_text::database(address.port()), true) + keys;
        fixture.dmctl().json(&["operate-source", "update", &fixture.file("s1.yaml", &text)?]).await
    };
    let pauses_with = async |text: &str| {
        fixture.wait_error_where("shop", |error| error.to_string().contains(text)).await
    };

    update("").await?;
    set.replicates(primary).await?;
    address.switch(primary.port());
    says(&pauses_with("accept-errant-gtids").await?, &["60032"])?;

    // The adjustment is interrupted between the progress rows and its last write.
    let obstacle = "CREATE TRIGGER dm_meta.obstacle BEFORE UPDATE ON dm_meta.dm_task_fact \
                    FOR EACH ROW IF OLD.errant_gtids LIKE '%restored%' \
                    AND NEW.errant_gtids NOT LIKE '%restored%' \
                    THEN SIGNAL SQLSTATE '45000'; END IF";
    fixture.target.execute_as_root(&[obstacle]).await?;
    update(keys).await?;
    pauses_with("error 1644").await?;
    fixture.target.execute_as_root(&["DROP TRIGGER dm_meta.obstacle"]).await?;
    fixture.dmctl().json(&["resume-task", "shop"]).await?;
    set.replicates(primary).await?;

    // The INSERT would fail if the replica sent it again.
    replica::caught_up(primary, replica).await?;
    address.switch(replica.port());
    set.replicates(primary).await?;

    // The workaround for a detached table whose replica is lost.
    set.table("suspend", 1).await?;
    replica.execute_as_root(&["ANALYZE TABLE shop.t"]).await?;
    fixture.add_rows("shop", 10, 1).await?;
    set.replicates(primary).await?;
    refused(&set.try_move(&[primary]).await?, 63441)?;

    let uuid = rows(replica, "SELECT @@server_uuid").await?.concat();
    primary.execute_as_root(&[&format!("SET gtid_next = '{uuid}:2'"), "BEGIN", "COMMIT"]).await?;
    set.move_to(&[primary]).await?;
    set.table("resume", 0).await?;
    set.wait_in_target("COUNT(*) = 5 FROM shop.t").await?;
    set.replicates(primary).await
}

#[tokio::test]
async fn a_mariadb_task_moves_after_the_next_transaction_of_the_domain() -> Result<()> {
    let own = ["SET GLOBAL gtid_strict_mode = OFF, SESSION gtid_domain_id = 7", "FLUSH PRIVILEGES"];
    let set = Topology::start(ServerKind::MariaDb, "", &own).await?;
    let primary = &set.fixture.source;
    says(&set.try_move(&[primary]).await?, &["60663", "7-3-1", "gtid_domain_id"])?;

    set.replica.execute_as_root(&["ANALYZE TABLE shop.t"]).await?;
    primary.execute_as_root(&["SET gtid_domain_id = 7", "FLUSH PRIVILEGES"]).await?;
    set.replicates(primary).await?;
    set.move_to(&[primary]).await?;
    set.replicates(primary).await
}
