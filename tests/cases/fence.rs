//! The fence on real servers: every experiment of docs/internals/fence-on-servers.md as a test, on
//! MariaDB 10.11 and on MySQL 8.4.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use dm_fence::{
    Breach, Consistency, DdlEffect, DdlRun, IntentState, Progress, ProgressRow, SequenceNumber,
    Slicing, StreamId, TakeoverError,
};
use dm_model::{
    BinlogPosition, ClusterId, Epoch, Flavor, Location, SourceId, SubtaskId, TableName, TaskName,
    error::Coded,
};
use dm_mysql::{Connector, Error, Purpose, facts};
use dm_store::{
    StoreError,
    fence::{
        Applier, ApplierOutcome, DdlPiece, DdlSettings, FenceTarget, RowColumns, RunningDdl,
        SqlWrite, TakeoverOptions, TakeoverReport, remove_meta, take_over,
    },
};
use dm_tests::{
    Server, ServerKind, ServerOptions, Version,
    server::{Loss, LossyProxy},
};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};

macro_rules! on_both_servers {
    ($($name:ident),* $(,)?) => {
        mod mariadb {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() -> anyhow::Result<()> {
                super::$name(dm_tests::ServerKind::MariaDb).await
            })*
        }
        mod mysql {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() -> anyhow::Result<()> {
                super::$name(dm_tests::ServerKind::MySql).await
            })*
        }
    };
}

macro_rules! on_tidb {
    ($($name:ident),* $(,)?) => {
        mod real_tidb {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs TiDB"]
            async fn $name() -> anyhow::Result<()> {
                super::$name(dm_tests::Version::TIDB).await
            })*
        }
    };
}

mod ddl;
mod owner_watch;
mod records;
mod round_trips;
mod single_statement;
mod tidb;

const SLICING: Slicing = Slicing { consistency: Consistency::Transaction, slice_rows: 10_000 };

const OPTIONS: TakeoverOptions = TakeoverOptions {
    n_appliers: 2,
    slicing: SLICING,
    from_foreign_cluster: false,
    contents: RowColumns::Trusted,
};

/// A server with a table `app.t (id, v)`, and functions for a subtask that writes to it.
struct Fixture {
    server: Server,
}

impl Fixture {
    async fn start(version: impl Into<Version>) -> Result<Self> {
        let server = Server::start(version, ServerOptions::default()).await?;
        let mut conn = server.connect().await?;
        conn.query_drop("CREATE DATABASE app").await?;
        conn.query_drop("CREATE TABLE app.t (id INT PRIMARY KEY, v INT)").await?;
        conn.disconnect().await?;
        Ok(Self { server })
    }

    fn target(&self, epoch: u64) -> FenceTarget {
        self.target_at(self.server.port(), epoch, "cluster-a")
    }

    fn target_at(&self, port: u16, epoch: u64, cluster: &str) -> FenceTarget {
        self.target_as(&dm_config::db::DbConfig { port, ..self.server.config() }, epoch, cluster)
    }

    /// The target as another user connects to it.
    fn target_of(&self, config: &dm_config::db::DbConfig, epoch: u64) -> FenceTarget {
        self.target_as(config, epoch, "cluster-a")
    }

    fn target_as(
        &self,
        config: &dm_config::db::DbConfig,
        epoch: u64,
        cluster: &str,
    ) -> FenceTarget {
        FenceTarget::new(
            &Connector::new(config, Purpose::TargetWrite),
            "dm_meta",
            SubtaskId::new(
                TaskName::parse("task").expect("a name"),
                SourceId::parse("source").expect("a name"),
            ),
            ClusterId(cluster.to_owned()),
            Epoch(epoch),
            "00000000-0000-0000-0000-000000000001",
            Flavor::MySql,
        )
    }

    async fn own(&self, epoch: u64) -> Result<Owner> {
        Owner::take(self.target(epoch)).await
    }

    async fn count(&self) -> Result<u64> {
        let mut conn = self.server.connect().await?;
        let count = conn.query_first("SELECT COUNT(*) FROM app.t").await?.context("a count")?;
        conn.disconnect().await?;
        Ok(count)
    }
}

/// An owner with one applier, and the last progress row that this applier has written.
struct Owner {
    applier: Applier,
    row: ProgressRow,
    report: TakeoverReport,
}

impl Owner {
    async fn take(target: FenceTarget) -> Result<Self> {
        let report = take_over(&target, OPTIONS).await?;
        let applier = Applier::new(Arc::new(target), StreamId::MAIN, 0, &report);
        let row = report.taken.rows[0].clone();
        Ok(Self { applier, row, report })
    }

    /// Applies a transaction that inserts a row with the transaction's number.
    async fn insert(&mut self, transaction: u64) -> ApplierOutcome {
        self.apply(transaction, &[format!("INSERT INTO app.t VALUES ({transaction}, 0)")]).await
    }

    async fn apply(&mut self, transaction: u64, statements: &[String]) -> ApplierOutcome {
        let update = self
            .row
            .advance(progress(&self.row, &[transaction]))
            .expect("a transaction that is not done");

        let statements: Vec<SqlWrite> =
            statements.iter().map(|sql| SqlWrite::new(sql.as_str())).collect();
        let outcome = self.applier.execute(&update, &statements).await;
        if let ApplierOutcome::Committed { batch_crc, .. } = &outcome {
            self.row.apply(&update, Some(*batch_crc));
        }

        outcome
    }
}

fn progress(row: &ProgressRow, transactions: &[u64]) -> Progress {
    Progress {
        transactions: transactions.iter().copied().map(SequenceNumber).collect(),
        low_watermark: row.low_watermark,
        low_watermark_location: Location::new(BinlogPosition::new("mysql-bin.000001", 4), None),
        committed_above: dm_fence::CommittedAbove::new(),
        committed_above_gtid: None,
        source_uuid: "source-server".to_owned(),
        src_ts: None,
    }
}

/// The state of an old worker when it is frozen: a transaction that contains the fence's UPDATE and
/// a row, and is not committed.
async fn frozen_transaction(
    fixture: &Fixture,
    epoch: u64,
    settings: &[&str],
    registered: bool,
) -> Result<Conn> {
    let mut conn = fixture.server.connect().await?;
    for sql in settings {
        conn.query_drop(*sql).await?;
    }

    if registered {
        let facts = facts(&mut conn).await?;
        let run = facts.run();
        conn.query_drop(format!(
            "INSERT INTO dm_meta.dm_fence_session (task, source, server_uuid, conn_id, \
             server_start, epoch, applier) VALUES ('task', 'source', '{}', {}, {}, {epoch}, 0)",
            run.uuid, facts.connection_id, run.start
        ))
        .await?;
    }

    conn.query_drop("BEGIN").await?;
    conn.query_drop(format!(
        "UPDATE dm_meta.dm_applier_progress SET row_version = row_version + 1 \
         WHERE applier = 0 AND epoch = {epoch}"
    ))
    .await?;
    ensure!(conn.affected_rows() == 1, "the old worker holds its fence");
    conn.query_drop("INSERT INTO app.t VALUES (1, 0)").await?;

    Ok(conn)
}

async fn an_idle_owner_is_fenced_by_its_successor(kind: ServerKind) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    let mut old = fixture.own(1).await?;
    assert!(old.report.taken.resume.is_fresh());
    assert!(old.insert(1).await.is_committed());
    assert!(old.insert(3).await.is_committed());

    let mut new = fixture.own(2).await?;
    assert_eq!(new.report.taken.resume.committed_above.to_string(), "1,3");
    let outcome = old.insert(4).await;
    // The server ended its registered connection. On the next one it reads who owns the progress
    // row now.
    let outcome = if let ApplierOutcome::NotCommitted { .. } = outcome {
        old.insert(4).await
    } else {
        outcome
    };
    assert!(matches!(outcome, ApplierOutcome::Fenced { owner: Epoch(2) }), "{outcome:?}");
    assert!(new.insert(2).await.is_committed());
    assert_eq!(fixture.count().await?, 3);
    Ok(())
}

async fn a_registered_owner_frozen_in_a_transaction_is_killed(kind: ServerKind) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    fixture.own(1).await?;

    let mut frozen = frozen_transaction(&fixture, 1, &[], true).await?;
    let mut new = fixture.own(2).await?;
    assert!(new.report.taken.n_killed >= 1);

    frozen.query_drop("COMMIT").await.expect_err("the frozen owner is gone");
    assert_eq!(fixture.count().await?, 0);
    assert!(new.insert(1).await.is_committed());
    assert_eq!(fixture.count().await?, 1);

    Ok(())
}

async fn an_unregistered_owner_blocks_until_its_own_session_timeout(
    kind: ServerKind,
) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    fixture.own(1).await?;

    let timeout = match kind {
        ServerKind::MariaDb => "SET SESSION idle_write_transaction_timeout = 5",
        ServerKind::MySql => "SET SESSION wait_timeout = 5",
    };
    let mut frozen = frozen_transaction(&fixture, 1, &[timeout], false).await?;

    let target = fixture.target(2);
    let mut taking = Box::pin(take_over(&target, OPTIONS));
    tokio::time::timeout(Duration::from_secs(2), &mut taking)
        .await
        .expect_err("nobody can see whom to kill, so the takeover waits");
    taking.await?;
    frozen.query_drop("COMMIT").await.expect_err("the server ended the frozen owner");
    assert_eq!(fixture.count().await?, 0);

    Ok(())
}

async fn an_update_that_changes_nothing_counts_no_row_and_proves_nothing(
    kind: ServerKind,
) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    fixture.own(1).await?;

    let same =
        "UPDATE dm_meta.dm_applier_progress SET epoch = epoch WHERE applier = 0 AND epoch = 1";
    let mut conn = fixture.server.connect().await?;
    conn.query_drop(same).await?;
    assert_eq!(conn.affected_rows(), 0);

    let found_rows = OptsBuilder::from_opts(fixture.server.opts_as("dm", Server::DM_PASSWORD))
        .client_found_rows(true);
    let mut conn = Conn::new(found_rows).await?;
    conn.query_drop(same).await?;
    assert_eq!(conn.affected_rows(), 1);

    Ok(())
}

async fn a_plain_read_of_the_epoch_lets_a_stale_write_through(kind: ServerKind) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    fixture.own(1).await?;

    let mut stale = fixture.server.connect().await?;
    stale.query_drop("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
    stale.query_drop("BEGIN").await?;
    let read = "SELECT epoch FROM dm_meta.dm_applier_progress WHERE applier = 0";
    assert_eq!(stale.query_first::<u64, _>(read).await?, Some(1));

    fixture.own(2).await?;
    assert_eq!(
        stale.query_first::<u64, _>(read).await?,
        Some(1),
        "the snapshot shows the old epoch still"
    );

    stale.query_drop("INSERT INTO app.t VALUES (1, 0)").await?;
    stale
        .query_drop(
            "UPDATE dm_meta.dm_applier_progress SET row_version = row_version + 1 \
             WHERE applier = 0 AND epoch = 1",
        )
        .await?;
    assert_eq!(stale.affected_rows(), 0, "an UPDATE sees what is there");

    stale.query_drop("COMMIT").await?;
    assert_eq!(fixture.count().await?, 1, "which is why a read is no fence");

    Ok(())
}

async fn a_lost_commit_is_resolved_both_ways(kind: ServerKind) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    let proxy = LossyProxy::start(fixture.server.port()).await?;
    let heard = Arc::new(Mutex::new(Vec::new()));
    let notify = Arc::clone(&heard);
    let target = fixture.target_at(proxy.port(), 1, "cluster-a");
    let target = target
        .on_lost_commit(move |outcome| notify.lock().expect("a list").push(outcome.is_committed()));
    let mut owner = Owner::take(target).await?;
    assert!(owner.insert(1).await.is_committed());

    proxy.play("COMMIT", [Loss::Answer]);
    let outcome = owner.insert(2).await;
    assert!(matches!(outcome, ApplierOutcome::Committed { resolved: true, .. }), "{outcome:?}");

    proxy.play("COMMIT", [Loss::Statement]);
    let outcome = owner.insert(3).await;
    assert!(matches!(outcome, ApplierOutcome::NotCommitted { .. }), "{outcome:?}");
    assert!(owner.insert(3).await.is_committed());
    assert_eq!(
        *heard.lock().expect("a list"),
        [true, false],
        "who counts them hears of both, and of no other"
    );

    // Three COMMITs can be lost: that of the batch, that of the registration, and that of the write
    // that finds out the result. For each one, either the statement or the answer is lost.
    let losses = [Loss::Statement, Loss::Answer];
    let mut transaction = 3;
    for batch in losses {
        for register in losses {
            for fencing_write in losses {
                transaction += 1;
                proxy.play(
                    "COMMIT",
                    [batch, register, Loss::Pass, fencing_write, Loss::Pass, fencing_write],
                );

                match owner.insert(transaction).await {
                    ApplierOutcome::Committed { resolved: true, .. } => {
                        assert_eq!(batch, Loss::Answer)
                    }
                    ApplierOutcome::NotCommitted { .. } => {
                        assert_eq!(batch, Loss::Statement);
                        assert!(owner.insert(transaction).await.is_committed());
                    }
                    outcome => panic!("{outcome:?}"),
                }

                assert_eq!(proxy.n_left(), 0, "every loss was met");
                assert_eq!(fixture.count().await?, transaction, "each transaction once");
            }
        }
    }

    let next = fixture.own(2).await?;
    assert_eq!(next.report.taken.resume.committed_above.to_string(), format!("1-{transaction}"));

    Ok(())
}

async fn of_two_first_owners_the_later_epoch_wins(kind: ServerKind) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    let mut conn = fixture.server.connect().await?;
    for _ in 0..8 {
        conn.query_drop("DROP DATABASE IF EXISTS dm_meta").await?;
        let (older, newer) = tokio::join!(fixture.own(1), fixture.own(2));
        let mut newer = newer.context("the later owner takes over")?;

        match older {
            Ok(mut older) => {
                let outcome = older.insert(99).await;
                assert!(
                    matches!(outcome, ApplierOutcome::Fenced { owner: Epoch(2) }),
                    "{outcome:?}"
                );
            }
            Err(error) => {
                match error.downcast_ref::<Error>().and_then(Error::downcast_ref::<StoreError>) {
                    Some(StoreError::Takeover(TakeoverError::Superseded { seen: Epoch(2) })) => {}
                    Some(_) | None => return Err(error),
                }
            }
        }

        assert!(
            newer.apply(1, &["REPLACE INTO app.t VALUES (1, 0)".to_owned()]).await.is_committed()
        );

        let epochs: Vec<u64> =
            conn.query("SELECT epoch FROM dm_meta.dm_applier_progress ORDER BY applier").await?;
        assert_eq!(epochs, [2, 2]);
    }

    assert_eq!(fixture.count().await?, 1);

    Ok(())
}

async fn many_new_subtasks_take_an_empty_target_over_at_once(kind: ServerKind) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    fixture.own(1).await?;
    let take = async |task_idx: u32| {
        let mut target = fixture.target(1);
        target.subtask.task = TaskName::parse(format!("tenant-{task_idx:02}"))?;
        anyhow::Ok(take_over(&target, OPTIONS).await?.taken.rows.len())
    };
    assert_eq!(futures::future::try_join_all((0..32).map(take)).await?, [2; 32]);

    Ok(())
}

async fn rows_behind_a_failed_fence_in_one_packet_are_not_committed(
    kind: ServerKind,
) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    let mut old = fixture.own(1).await?;
    fixture.own(2).await?;
    let outcome = old.insert(1).await;
    assert!(matches!(outcome, ApplierOutcome::Fenced { owner: Epoch(2) }), "{outcome:?}");
    assert_eq!(fixture.count().await?, 0);

    // If the packet contained COMMIT, the rows would be committed, because the server does not
    // check how many rows the UPDATE changed.
    let mut conn = fixture.server.connect().await?;
    conn.query_drop(
        "BEGIN; UPDATE dm_meta.dm_applier_progress SET row_version = row_version + 1 \
         WHERE applier = 0 AND epoch = 1; INSERT INTO app.t VALUES (1, 0); COMMIT",
    )
    .await?;
    assert_eq!(fixture.count().await?, 1);
    Ok(())
}

async fn a_refused_statement_is_named_and_nothing_of_its_batch_stays(
    kind: ServerKind,
) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    let mut owner = fixture.own(1).await?;
    let insert = |id: u64| format!("INSERT INTO app.t VALUES ({id}, 0)");
    assert!(owner.insert(1).await.is_committed());

    let outcome = owner.apply(2, &[insert(5), insert(1), insert(6)]).await;
    assert!(
        matches!(outcome, ApplierOutcome::Data { number: 1062, statement: 1, .. }),
        "{outcome:?}"
    );
    assert_eq!(fixture.count().await?, 1);

    match owner.apply(2, &[insert(5), "UPDATE app.t SET v = v + 1".to_owned()]).await {
        ApplierOutcome::Committed { affected, resolved: false, .. } => assert_eq!(affected, [1, 2]),
        outcome => panic!("{outcome:?}"),
    }
    owner.applier.close().await;

    let mut conn = fixture.server.connect().await?;
    let n_sessions: Option<u64> =
        conn.query_first("SELECT COUNT(*) FROM dm_meta.dm_fence_session").await?;
    assert_eq!(n_sessions, Some(0), "a closed applier leaves nothing to kill");

    Ok(())
}

async fn a_transaction_may_take_longer_than_an_answer(kind: ServerKind) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    let mut owner = fixture.own(1).await?;
    owner.applier = owner.applier.with_answer_timeout(Duration::from_secs(2));

    let slow = vec!["DO SLEEP(1)".to_owned(); 5];
    let outcome = owner.apply(1, &slow).await;
    assert!(matches!(outcome, ApplierOutcome::Committed { .. }), "{outcome:?}");

    let outcome = owner.apply(2, &["DO 1".to_owned(), "DO SLEEP(20)".to_owned()]).await;
    assert!(
        matches!(outcome, ApplierOutcome::NotCommitted { .. }),
        "one answer is too late: {outcome:?}"
    );

    Ok(())
}

/// The packet is larger than all buffers on the way, so the client still sends it when the server
/// stops reading.
async fn a_frozen_target_is_given_up_while_it_is_sent_to(kind: ServerKind) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    let mut owner = fixture.own(1).await?;
    assert!(owner.insert(1).await.is_committed());

    owner.applier = owner.applier.with_answer_timeout(Duration::from_secs(2));
    let large = format!("DO LENGTH('{}')", "x".repeat(7 << 20));
    for statement in [large, "DO 1".to_owned()] {
        fixture.server.freeze()?;
        let outcome =
            tokio::time::timeout(Duration::from_secs(20), owner.apply(2, &[statement])).await;
        fixture.server.thaw()?;
        let outcome = outcome.context("the applier waits for a frozen server")?;
        assert!(matches!(outcome, ApplierOutcome::NotCommitted { .. }), "{outcome:?}");
        owner.applier.open().await.map_err(|outcome| anyhow::anyhow!("{outcome:?}"))?;
    }

    assert!(owner.insert(2).await.is_committed());

    Ok(())
}

async fn a_restarted_target_that_has_everything_goes_on(kind: ServerKind) -> Result<()> {
    let mut fixture = Fixture::start(kind).await?;
    let mut owner = fixture.own(1).await?;
    assert!(owner.insert(1).await.is_committed());

    fixture.server.kill();
    fixture.server.start_again().await?;
    let outcome = owner.insert(2).await;
    assert!(
        matches!(outcome, ApplierOutcome::NotCommitted { .. }),
        "the connection broke: {outcome:?}"
    );
    assert!(owner.insert(2).await.is_committed());
    assert_eq!(fixture.own(2).await?.report.taken.resume.committed_above.to_string(), "1-2");

    Ok(())
}

/// Data and progress rows go back to an earlier state together, as after FLASHBACK or a restored
/// backup. The server is not restarted.
async fn a_target_that_lost_commits_of_another_applier_ends_the_ownership(
    kind: ServerKind,
) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    let target = Arc::new(fixture.target(1));
    let report = take_over(&target, OPTIONS).await?;
    let mut owners = Vec::new();
    for (number, row) in (0..).zip(report.taken.rows.clone()) {
        owners.push((Applier::new(Arc::clone(&target), StreamId::MAIN, number, &report), row));
    }

    let mut conn = fixture.server.connect().await?;
    conn.query_drop("CREATE TABLE app.kept AS SELECT * FROM dm_meta.dm_applier_progress").await?;

    for (transaction, (applier, row)) in (1..).zip(&mut owners) {
        let update = row.advance(progress(row, &[transaction])).expect("a new transaction");
        let insert = SqlWrite::new(format!("INSERT INTO app.t VALUES ({transaction}, 0)"));
        let ApplierOutcome::Committed { batch_crc, .. } = applier.execute(&update, &[insert]).await
        else {
            panic!("not committed")
        };
        row.apply(&update, Some(batch_crc));
    }

    // only the commit of the second applier is lost
    conn.query_drop(
        "DELETE FROM app.t WHERE id = 2; DELETE FROM dm_meta.dm_applier_progress WHERE applier = \
         1; INSERT INTO dm_meta.dm_applier_progress SELECT * FROM app.kept WHERE applier = 1",
    )
    .await?;

    let (first, row) = &mut owners[0];
    conn.query_drop(format!("KILL {}", first.connection_id().context("a connection")?)).await?;

    let update = row.advance(progress(row, &[3])).expect("a new transaction");
    let insert = [SqlWrite::new("INSERT INTO app.t VALUES (3, 0)")];
    let mut outcome = first.execute(&update, &insert).await;
    if let ApplierOutcome::NotCommitted { .. } = outcome {
        outcome = first.execute(&update, &insert).await;
    }

    assert!(
        matches!(&outcome, ApplierOutcome::CommitLost(lost) if lost.applier == 1),
        "{outcome:?}"
    );
    assert!(outcome.ends_ownership());
    assert_eq!(fixture.count().await?, 1);
    assert_eq!(
        fixture.own(1).await?.report.taken.resume.committed_above.to_string(),
        "1",
        "the second comes again"
    );

    Ok(())
}

async fn rows_of_another_cluster_are_not_taken_and_name_their_owner(
    kind: ServerKind,
) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    let mut theirs = fixture.own(5).await?;
    let target = fixture.target_at(fixture.server.port(), 9, "cluster-b");
    let error = take_over(&target, OPTIONS).await.expect_err("the rows are cluster-a's");
    assert_eq!(error.code().number, 60001);
    assert!(matches!(
        error.downcast_ref(),
        Some(StoreError::Takeover(TakeoverError::ForeignCluster { owner }))
            if owner.as_str() == "cluster-a"
    ));
    assert!(theirs.insert(1).await.is_committed());

    take_over(&target, TakeoverOptions { from_foreign_cluster: true, ..OPTIONS }).await?;
    let mut outcome = theirs.insert(2).await;
    if let ApplierOutcome::NotCommitted { .. } = outcome {
        outcome = theirs.insert(2).await;
    }
    assert!(
        matches!(outcome, ApplierOutcome::Broken(Breach::ForeignCluster { .. })),
        "{outcome:?}"
    );
    Ok(())
}

async fn removed_meta_leaves_a_former_owner_nothing_to_write_through(
    kind: ServerKind,
) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    let mut old = fixture.own(1).await?;
    assert!(old.insert(1).await.is_committed());

    take_over(&fixture.target(2), OPTIONS).await?;
    let error = remove_meta(&fixture.target(1)).await.expect_err("an older epoch may not remove");
    assert!(matches!(
        error.downcast_ref(),
        Some(StoreError::Takeover(TakeoverError::Superseded { seen: Epoch(2) }))
    ));

    remove_meta(&fixture.target(2)).await?;
    let mut outcome = old.insert(2).await;
    if let ApplierOutcome::NotCommitted { .. } = outcome {
        outcome = old.insert(2).await;
    }

    assert!(matches!(outcome, ApplierOutcome::RowMissing), "{outcome:?}");
    assert_eq!(fixture.count().await?, 1);

    Ok(())
}

/// Changes of each column in a progress row that says what is committed.
const EDITS: [&str; 10] = [
    "low_watermark = low_watermark + 1",
    "low_watermark_file = 'mysql-bin.000002'",
    "low_watermark_off = low_watermark_off + 1",
    "low_watermark_gtid = ''",
    "committed_above = x'0107'",
    "committed_above_gtid = ''",
    "source_uuid = 'another'",
    "src_ts = 1",
    "consistency = 'row'",
    "slice_rows = slice_rows + 1",
];

async fn an_edited_row_is_refused_but_can_be_removed(kind: ServerKind) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    let mut old = fixture.own(1).await?;
    assert!(old.insert(1).await.is_committed());

    let mut conn = fixture.server.connect().await?;
    conn.query_drop("CREATE TABLE app.kept AS SELECT * FROM dm_meta.dm_applier_progress").await?;

    for edit in EDITS {
        conn.query_drop(format!("UPDATE dm_meta.dm_applier_progress SET {edit} WHERE applier = 0"))
            .await?;
        let error = take_over(&fixture.target(2), OPTIONS).await.expect_err(edit);
        assert!(
            matches!(error.downcast_ref(), Some(StoreError::EditedRow { applier: 0, .. })),
            "{edit}: {error:?}"
        );

        conn.query_drop("DELETE FROM dm_meta.dm_applier_progress").await?;
        conn.query_drop("INSERT INTO dm_meta.dm_applier_progress SELECT * FROM app.kept").await?;
    }

    // the connection was ended, but nobody has raised the epoch
    let mut outcome = old.insert(2).await;
    if let ApplierOutcome::NotCommitted { .. } = outcome {
        outcome = old.insert(2).await;
    }
    assert!(outcome.is_committed(), "{outcome:?}");
    assert_eq!(fixture.own(2).await?.report.taken.resume.committed_above.to_string(), "1-2");

    // ending an owner or removing its rows works in spite of the edited row
    conn.query_drop(
        "UPDATE dm_meta.dm_applier_progress SET committed_above = x'07ffff' WHERE applier = 0",
    )
    .await?;
    take_over(&fixture.target(3), TakeoverOptions { contents: RowColumns::Ignored, ..OPTIONS })
        .await?;

    let error =
        take_over(&fixture.target(4), OPTIONS).await.expect_err("the row stays as it was edited");
    assert!(
        matches!(error.downcast_ref(), Some(StoreError::EditedRow { applier: 0, .. })),
        "{error:?}"
    );

    remove_meta(&fixture.target(4)).await?;
    assert!(fixture.own(4).await?.report.taken.resume.is_fresh());

    Ok(())
}

async fn rows_whose_checksum_was_removed_get_a_new_one(kind: ServerKind) -> Result<()> {
    let fixture = Fixture::start(kind).await?;
    assert!(fixture.own(1).await?.insert(1).await.is_committed());

    let mut conn = fixture.server.connect().await?;
    conn.query_drop("UPDATE dm_meta.dm_applier_progress SET row_crc = NULL").await?;

    let earlier = fixture.target(2);
    let later = fixture.target(3);
    let (_, later) = tokio::join!(take_over(&earlier, OPTIONS), take_over(&later, OPTIONS));
    assert_eq!(later?.taken.resume.committed_above.to_string(), "1");

    let mut owner = fixture.own(4).await?;
    assert_eq!(owner.report.taken.resume.committed_above.to_string(), "1");

    let unsummed: Option<u64> = conn
        .query_first("SELECT COUNT(*) FROM dm_meta.dm_applier_progress WHERE row_crc IS NULL")
        .await?;
    assert_eq!(unsummed, Some(0), "also rows that nothing was written through");
    assert!(owner.insert(2).await.is_committed());

    conn.query_drop("UPDATE dm_meta.dm_applier_progress SET low_watermark = 1 WHERE applier = 1")
        .await?;
    let error = take_over(&fixture.target(5), OPTIONS).await.expect_err("accepted once");
    assert!(
        matches!(error.downcast_ref(), Some(StoreError::EditedRow { applier: 1, .. })),
        "{error:?}"
    );

    Ok(())
}

on_both_servers!(
    an_idle_owner_is_fenced_by_its_successor,
    a_registered_owner_frozen_in_a_transaction_is_killed,
    an_unregistered_owner_blocks_until_its_own_session_timeout,
    an_update_that_changes_nothing_counts_no_row_and_proves_nothing,
    a_plain_read_of_the_epoch_lets_a_stale_write_through,
    a_lost_commit_is_resolved_both_ways,
    of_two_first_owners_the_later_epoch_wins,
    many_new_subtasks_take_an_empty_target_over_at_once,
    rows_behind_a_failed_fence_in_one_packet_are_not_committed,
    a_refused_statement_is_named_and_nothing_of_its_batch_stays,
    a_transaction_may_take_longer_than_an_answer,
    a_frozen_target_is_given_up_while_it_is_sent_to,
    a_restarted_target_that_has_everything_goes_on,
    a_target_that_lost_commits_of_another_applier_ends_the_ownership,
    rows_of_another_cluster_are_not_taken_and_name_their_owner,
    removed_meta_leaves_a_former_owner_nothing_to_write_through,
    an_edited_row_is_refused_but_can_be_removed,
    rows_whose_checksum_was_removed_get_a_new_one,
);
