//! Executes a history on a pair of servers and returns the result.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use dm_model::{BinlogPosition, error::Retry};
use dm_tests::{Pair, Version, contents, gate::Gate, pair::end_of_log, subtask::Run, wait};
use dm_worker::{
    status::UnitView,
    unit::{Failure, UnitEnd},
};
use mysql_async::{Conn, prelude::Queryable};

use super::history::{History, Step};

/// How long some dozens of rows may take, on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

const MAX_RETRIES: u32 = 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Source and target are equal.
    Same,
    /// The task stopped with this error.
    Refused { code: u32, error: String },
    /// Source and target both have data, but it is not equal.
    Differs(String),
    /// The task neither finishes nor stops with an error.
    Stuck(String),
}

impl Outcome {
    fn refused(Failure { report, .. }: &Failure) -> Self {
        Self::Refused { code: report.code, error: format!("{} | {}", report.message, report.raw_cause) }
    }

    /// The same fault without doubt: a second difference may be another one.
    pub(crate) fn is_certainly_like(&self, other: &Self) -> bool {
        matches!(self, Self::Refused { .. }) && self.is_like(other)
    }

    /// Whether this is probably the same error.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Refused { code, error }, Self::Refused { code: other_code, error: other_error }) => {
                code == other_code && server_error(error) == server_error(other_error)
            }
            (Self::Same, Self::Same) | (Self::Differs(_), Self::Differs(_)) | (Self::Stuck(_), Self::Stuck(_)) => true,
            (Self::Same | Self::Refused { .. } | Self::Differs(_) | Self::Stuck(_), _) => false,
        }
    }
}

/// The server's error number in the text of our error.
fn server_error(text: &str) -> Option<&str> {
    let (_, after) = text.split_once("Error ").or_else(|| text.split_once("ERROR "))?;
    after.split([' ', ':']).next()
}

struct Play<'a> {
    pair: &'a mut Pair,
    /// The session of the history's statements.
    conn: Conn,
    run: Option<Run>,
    /// Former owners, which may not know yet that they were replaced.
    former: Vec<Run>,
    /// How often the task was started again after errors that may be temporary.
    n_retries: u32,
}

/// Executes a history on servers that may have executed others before.
///
/// # Errors
/// A server fails in another way than by refusing a statement.
pub(crate) async fn play(pair: &mut Pair, history: &History) -> Result<Outcome> {
    clean(pair).await?;
    let place = end_of_log(&pair.source).await?.position;
    begin(pair, &place, history.steps.contains(&Step::Follow));
    pair.sections = "block-allow-list: {b: {do-dbs: [app]}}".to_owned();
    let conn = pair.source.session().await?;
    let mut play = Play { pair, conn, run: None, former: Vec::new(), n_retries: 0 };
    let outcome = play.steps(history).await?;
    play.conn.disconnect().await?;
    for run in play.run.into_iter().chain(play.former) {
        run.abort().await;
    }
    Ok(outcome)
}

/// The task begins with a copy, or replicates from a place.
fn begin(pair: &mut Pair, from: &BinlogPosition, follows: bool) {
    pair.gtid = !follows;
    pair.mode = if follows { "incremental" } else { "all" };
    let meta = if follows {
        format!(", meta: {{binlog-name: {}, binlog-pos: {}}}", from.file, from.offset)
    } else {
        String::new()
    };
    pair.instance = format!("block-allow-list: b{meta}");
}

/// Removes everything that the last history created.
async fn clean(pair: &Pair) -> Result<()> {
    for server in [&pair.source, &pair.target] {
        let mut conn = server.root().await?;
        if server.version() != Version::TIDB {
            conn.query_drop("SET SESSION sql_log_bin = 0").await?;
        }
        conn.query_drop("SET SESSION foreign_key_checks = 0").await?;
        conn.query_drop("DROP DATABASE IF EXISTS app").await?;
        conn.query_drop("DROP DATABASE IF EXISTS dm_meta").await?;
        conn.disconnect().await?;
    }
    Ok(())
}

impl Play<'_> {
    async fn steps(&mut self, history: &History) -> Result<Outcome> {
        for step in history.steps.iter().chain([&Step::Compare]) {
            match step {
                Step::Sql(sql) => self.execute(sql).await?,
                Step::Copy | Step::Follow => self.run = Some(self.pair.spawn().await?),
                Step::OnTarget(sql) => self.pair.on_target(&[sql.as_str()]).await?,
                Step::CopyPartly => self.copy_partly().await?,
                Step::Dump => {
                    if let Some(outcome) = self.dump().await? {
                        return Ok(outcome);
                    }
                }
                Step::Kill => {
                    if let Some(run) = self.run.take() {
                        if !run.ended.is_finished() {
                            run.abort().await;
                            self.run = Some(self.pair.spawn().await?);
                        } else if let Some(outcome) = self.ended(run).await? {
                            return Ok(outcome);
                        }
                    }
                }
                Step::Move => {
                    if let Some(run) = self.run.replace(self.pair.spawn().await?) {
                        self.former.push(run);
                    }
                }
                Step::Compare => {
                    let outcome = self.compare().await?;
                    if outcome != Outcome::Same {
                        return Ok(outcome);
                    }
                }
            }
        }
        Ok(Outcome::Same)
    }

    async fn copy_partly(&self) -> Result<()> {
        const ONLY_LATE: &str =
            "SELECT COUNT(DISTINCT src_table) = 1 FROM dm_meta.dm_snapshot_chunk WHERE state <> 'done'";
        let gate = Gate::close_to_table(&self.pair.target, "t", "late").await?;
        let run = self.pair.spawn().await?;
        wait::until("the other tables", LIMIT, || async {
            Ok((self.pair.number_on_target(ONLY_LATE).await? == 1).then_some(()))
        })
        .await?;
        run.abort().await;
        gate.open().await
    }

    /// Gives how the history ends when the dump fails.
    async fn dump(&mut self) -> Result<Option<Outcome>> {
        self.conn.query_drop("COMMIT").await?;
        let place = end_of_log(&self.pair.source).await?.position;
        self.pair.mode = "full";
        match self.pair.spawn().await?.end().await? {
            UnitEnd::Finished => {}
            UnitEnd::Failed(failure) => return Ok(Some(Outcome::refused(&failure))),
            end => bail!("the dump ended as {end:#?}"),
        }
        self.pair.target.execute(&["DROP DATABASE dm_meta"]).await?;
        begin(self.pair, &place, true);
        Ok(None)
    }

    async fn execute(&mut self, sql: &str) -> Result<()> {
        match self.conn.query_drop(sql).await {
            Ok(()) | Err(mysql_async::Error::Server(_)) => Ok(()),
            Err(error) => Err(error).with_context(|| sql.to_owned()),
        }
    }

    /// Decides what the end of a run means. Returns `None` if the next run continues, as a worker's supervisor would
    /// decide.
    async fn ended(&mut self, run: Run) -> Result<Option<Outcome>> {
        match run.end().await? {
            UnitEnd::Failed(failure) if failure.report.retry == Retry::Backoff && self.n_retries < MAX_RETRIES => {
                self.n_retries += 1;
                self.run = Some(self.pair.spawn().await?);
                Ok(None)
            }
            UnitEnd::Failed(failure) => Ok(Some(Outcome::refused(&failure))),
            end => bail!("the task ended as {end:#?}"),
        }
    }

    async fn compare(&mut self) -> Result<Outcome> {
        // if a transaction were open, the comparison would wait for its end
        self.conn.query_drop("COMMIT").await?;
        let end = end_of_log(&self.pair.source).await?;
        while let Some(run) = &self.run {
            let arrived = wait::until("everything to arrive", LIMIT, || async {
                let is_synced = match &run.view().unit_view {
                    UnitView::Sync(view) => view.is_synced && view.source.position >= end.position,
                    UnitView::Load(_) | UnitView::Message(_) | UnitView::None => false,
                };
                Ok((is_synced || run.ended.is_finished()).then_some(()))
            })
            .await;
            if let Err(error) = arrived {
                return Ok(Outcome::Stuck(format!("{error:#}: {:#?}", run.view())));
            }
            if !run.ended.is_finished() {
                return self.same().await;
            }
            if let Some(run) = self.run.take()
                && let Some(outcome) = self.ended(run).await?
            {
                return Ok(outcome);
            }
        }
        Ok(Outcome::Same)
    }

    async fn same(&self) -> Result<Outcome> {
        Ok(match contents::same((&self.pair.source, "app"), (&self.pair.target, "app")).await {
            Ok(()) => Outcome::Same,
            Err(error) => Outcome::Differs(format!("{error:#}")),
        })
    }
}
