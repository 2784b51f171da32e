//! The shards of one simulated subtask. Whatever the lock demands is done at once.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use dm_ddl::{
    SqlMode,
    table::{Table, parse_create},
};
use dm_model::{Epoch, SubtaskId, TableName, UnixMillis};
use dm_proto::{session::Assignment, workload::Subtask};
use dm_shard::{Announcement, LockAnswer, Member, MemberState, MergedTable, ShardReport, Verdict};
use dm_subtask::{assignment, lock_client::LockClient};
use dm_tests::wait;
use tokio::time::{Instant, sleep};

use crate::ha::deployment::RECOVERY_LIMIT;

/// How often a worker asks while a table waits.
const POLL: Duration = Duration::from_millis(200);

pub(super) struct Shards {
    client: LockClient,
    id: SubtaskId,
    epoch: Epoch,
    report: Arc<ShardReport>,
}

/// Ten columns. The last one is named after the repetition.
fn table_def(repetition: usize) -> Result<Table> {
    let columns: String = (0..8).map(|n| format!("value_{n} BIGINT, ")).collect();
    Ok(parse_create(
        &format!("CREATE TABLE t (id INT PRIMARY KEY, {columns}c{repetition} INT)"),
        SqlMode::default(),
    )?
    .2)
}

impl Shards {
    pub(super) fn new(
        client: LockClient,
        assigned: Assignment,
        n_tables: usize,
        n_targets: usize,
    ) -> Result<Self> {
        let (id, assigned) =
            assignment::parse(Subtask { assignment: assigned, ..Subtask::default() })?;
        let first = table_def(0)?;
        let member = |n: usize| Member {
            table: TableName::new("shop", format!("orders_{n:04}")),
            target: TableName::new("merged", format!("orders_{:04}", n % n_targets)),
            table_def: Some(first.hash()),
            state: MemberState::Active,
        };

        let members = (0..n_tables).map(member).collect();
        let report = ShardReport {
            members,
            table_defs: [(first.hash(), first)].into(),
            ..ShardReport::default()
        };

        Ok(Self { client, id, epoch: assigned.epoch, report: Arc::new(report) })
    }

    pub(super) fn rename(&mut self, repetition: usize, tables: Range<usize>) -> Result<()> {
        let report = Arc::make_mut(&mut self.report);
        let after = table_def(repetition + 1)?;
        for member in &mut report.members[tables] {
            member.state = MemberState::Waiting(Announcement {
                number: repetition as u64 + 1,
                statements: vec![format!(
                    "ALTER TABLE {} RENAME COLUMN c{repetition} TO c{}",
                    member.target,
                    repetition + 1
                )],
                sql_mode: 0,
                after: after.hash(),
                since: UnixMillis(0),
                positions: Vec::new(),
            });
        }

        report.table_defs.insert(after.hash(), after);

        Ok(())
    }

    pub(super) async fn ask(&self) -> Result<LockAnswer> {
        let ask = || async { Ok(self.client.exchange(&self.id, self.epoch, &self.report).await) };
        wait::until("an answer of the first leader", RECOVERY_LIMIT, ask).await
    }

    /// Asks until the leader knows that no table waits. Returns how many DDLs this subtask had to
    /// execute.
    pub(super) async fn settle(&mut self) -> Result<usize> {
        let begun = Instant::now();
        let mut n_executed = 0;
        loop {
            let answer = self.ask().await?;
            if answer.executions.is_empty()
                && self.report.members.iter().all(|it| it.state == MemberState::Active)
            {
                return Ok(n_executed);
            }

            ensure!(
                begun.elapsed() < RECOVERY_LIMIT,
                "the lock does not end: {:?}",
                answer.verdicts.first()
            );

            n_executed += answer.executions.iter().filter(|it| !it.statements.is_empty()).count();
            self.follow(answer);
            sleep(POLL).await;
        }
    }

    fn follow(&mut self, answer: LockAnswer) {
        let report = Arc::make_mut(&mut self.report);
        for execution in answer.executions {
            let target = execution.target;
            let record = Some(execution.record);
            report.merged_tables.retain(|it| it.target != target);
            report.merged_tables.push(MergedTable {
                target,
                record,
                executing: None,
                refusal: None,
            });
        }

        let verdicts: BTreeMap<_, _> = answer.verdicts.into_iter().collect();
        for member in &mut report.members {
            if let (MemberState::Waiting(ddl), Some(Verdict::Skip { .. })) =
                (&member.state, verdicts.get(&member.table))
            {
                member.table_def = Some(ddl.after.clone());
                member.state = MemberState::Active;
            }
        }
    }
}
