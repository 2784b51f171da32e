//! `check-statements`: starts a check on the leader, and waits for its report. A log is condensed
//! here, so it can have any size, and need not be on a master. The exit code is 1 for a finding,
//! and for a lack of evidence.
//!
//! The check finds the application's statements that the target refuses, answers differently or
//! runs without an index.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, IsTerminal, Write},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use dm_proto::{
    pb::{
        CheckStatementsRequest, GetStatementCheckRequest, StatementCheckResponse,
        master_client::MasterClient,
    },
    statements::StatementCheckState,
};
use dm_runtime::{text_file, token::TokenChannel};
use dm_workload::{LogReader, Workload};
use flate2::{Compression, write::GzEncoder};
use indicatif::{ProgressBar, ProgressStyle};

use crate::{
    app::Globals,
    args::statements::StatementsArgs,
    commands::{CommandOutput, Reported, connect, rpc},
    files, out,
    view::{self, cutover::Page},
};

/// A master accepts requests of 1 MiB.
const MAX_WORKLOAD_BYTES: usize = 1_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// A busy leader may miss a request, which a follower then answers without the check.
const LEADER_WAIT: Duration = Duration::from_secs(60);

pub(crate) async fn run(globals: &Globals, args: &StatementsArgs) -> Result<CommandOutput> {
    ensure!(
        globals.sources.is_empty(),
        "check-statements takes no -s: it checks all sources of a task"
    );

    let task = files::task_name(&args.task)?;
    let mut master = connect(globals).await?;
    let log = args
        .log
        .as_deref()
        .map(|path| read_log(path).with_context(|| format!("read {}", path.display())));
    let request = CheckStatementsRequest {
        task: task.clone(),
        workload: log.transpose()?.map(encode).transpose()?.unwrap_or_default().into(),
        forget_log: args.forget_log,
        time_limit_ms: args
            .time_limit
            .map_or(0, |it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX).max(1)),
        cancel: 0,
    };

    let mut response = rpc(master.check_statements(request).await)?;
    if let Some(id) = response.check.as_ref().map(|it| it.id) {
        response = tokio::select! {
            biased;
            Ok(()) = tokio::signal::ctrl_c() => {
                rpc(master
                    .check_statements(CheckStatementsRequest {
                        task,
                        cancel: id,
                        ..Default::default()
                    })
                    .await)?;
                bail!("interrupted; the check is stopped")
            }
            ended = follow(&mut master, &task, id) => ended?,
        };
    }

    conclude(globals, &task, response)
}

fn read_log(path: &Path) -> Result<Workload> {
    let file = File::open(path)?;
    let bar = ProgressBar::no_length()
        .with_style(ProgressStyle::with_template("Reading the log: {bytes}")?);
    let mut input = BufReader::new(text_file::decode(bar.wrap_read(file)));
    let mut reader = LogReader::default();
    while !input.fill_buf()?.is_empty() {
        reader.feed(input.buffer());
        input.consume(input.buffer().len());
    }

    reader.finish().context(
        "it has no entry of a general or slow query log. To record one in the source: \
         SET GLOBAL log_output = 'FILE', GLOBAL general_log = ON",
    )
}

/// Gzipped JSON. The rarest kinds are left out until it fits, and count as not checked.
fn encode(mut workload: Workload) -> Result<Vec<u8>> {
    loop {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&serde_json::to_vec(&workload)?)?;
        let bytes = encoder.finish()?;
        if bytes.len() <= MAX_WORKLOAD_BYTES {
            return Ok(bytes);
        }
        workload.truncate(workload.kinds().len() * 3 / 4);
    }
}

async fn follow(
    master: &mut MasterClient<TokenChannel>,
    task: &str,
    id: u64,
) -> Result<StatementCheckResponse> {
    let mut shown_at = Instant::now();
    let mut heard_at = Instant::now();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let request = GetStatementCheckRequest { task: task.to_owned(), with_statements: true };
        let response = rpc(master.get_statement_check(request).await)?;
        match &response.check {
            Some(check) if check.id != id => {
                bail!("another check of this task has replaced this one")
            }
            Some(check) if check.state() != Some(StatementCheckState::Running) => {
                return Ok(response);
            }
            Some(check) => {
                heard_at = Instant::now();
                if shown_at.elapsed() >= PROGRESS_INTERVAL {
                    out::complain(&format!(
                        "Waiting for {}\n",
                        out::printable_line(&check.summary)
                    ));
                    shown_at = heard_at;
                }
            }
            None if !response.result => return Ok(response),
            None if !response.msg.is_empty() && heard_at.elapsed() < LEADER_WAIT => {}
            None => {
                bail!("the master that ran the check is no longer the leader; repeat the command")
            }
        }
    }
}

/// Prints the report also if the command fails.
fn conclude(
    globals: &Globals,
    task: &str,
    mut response: StatementCheckResponse,
) -> Result<CommandOutput> {
    if let Some(check) = &response.check {
        response.result = check.state() == Some(StatementCheckState::Ok)
            || (check.findings.is_empty() && check.compared.is_some_and(|it| it.kinds > 0));
        response.msg.clone_from(&check.summary);
    }

    let mut output = CommandOutput::json(&response, "pb.StatementCheckResponse", response.result)?;
    if globals.output.is_table() {
        let Some(check) =
            response.check.filter(|it| it.state() != Some(StatementCheckState::Failed))
        else {
            bail!(response.msg)
        };
        output.text = view::statements::render(&Page::new(globals.dmctl(), task), &check);
    }

    if output.ok {
        return Ok(output);
    }

    out::line(&output.text);
    let is_shown = globals.output.is_table() && io::stdout().is_terminal();

    Err(if is_shown { Reported.into() } else { anyhow!(out::printable_line(&response.msg)) })
}

#[cfg(test)]
mod tests {
    use rand::distr::{Alphanumeric, SampleString};

    use super::*;

    #[test]
    fn a_log_that_does_not_compress_loses_kinds_but_no_calls() {
        let mut reader = LogReader::default();
        for idx in 0..400 {
            let value = Alphanumeric.sample_string(&mut rand::rng(), 4000);
            reader.feed(
                format!("\t\t     7 Query\tSELECT c{idx} FROM t WHERE v = '{value}'\n").as_bytes(),
            );
        }

        let bytes = encode(reader.finish().unwrap()).unwrap();
        let sent: Workload =
            serde_json::from_reader(BufReader::new(flate2::read::GzDecoder::new(&bytes[..])))
                .unwrap();
        assert!(bytes.len() < 1 << 20 && sent.n_omitted_calls() > 0);
        assert_eq!(sent.n_calls(), 400);
    }
}
