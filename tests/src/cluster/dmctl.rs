//! dmctl as a user runs it: the binary, its text, its exit code.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Error, Result, bail};
use dm_proto::{json, pb};
use serde_json::Value;
use tokio::{io::AsyncWriteExt, process::Command};

use crate::process::binary;

/// Longest wait for one command: start-task waits ten seconds for workers.
const LIMIT: Duration = Duration::from_secs(90);
/// Not a flag of dmctl; see [`Dmctl::with_finding_ids`].
const ACCEPT_ITEMS: &str = "--accept-items=";
/// Names besides those of items, for the findings that a change of product brings with it. A test
/// that accepts only these still notices any other difference of the tables or settings.
const GROUPS: [(&str, &[u64]); 2] =
    [("substitutes", &[61567, 61953, 62380, 62382]), ("untried", &[61723, 61724, 63620])];
/// The flags of a cutover that a dry run for its findings omits. Each has a value.
const NOT_FOR_DRY_RUN: [&str; 5] =
    ["--output", "--pause-command", "--switch-command", "--resume-command", "--command-timeout"];

#[derive(Debug, Clone)]
pub struct Dmctl {
    program: String,
    masters: Vec<String>,
    flags: Vec<String>,
    folder: PathBuf,
    limit: Duration,
}

/// What a command printed and how it ended.
#[derive(Debug, Clone)]
pub struct Output {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Output {
    /// # Errors
    /// Standard output is not one JSON answer.
    pub fn answer(&self) -> Result<Value> {
        parse(&self.stdout).with_context(|| format!("no JSON: {self:?}"))
    }
}

impl Dmctl {
    pub fn new(masters: Vec<String>, folder: PathBuf) -> Self {
        Self { program: "dmctl".to_owned(), masters, flags: Vec::new(), folder, limit: LIMIT }
    }

    /// Waits this long for each command.
    pub fn with_limit(&self, limit: Duration) -> Self {
        Self { limit, ..self.clone() }
    }

    /// Flags that come before every command.
    pub fn with_flags(&self, flags: Vec<String>) -> Self {
        Self { flags, ..self.clone() }
    }

    /// Runs the dmctl in a folder with an absolute path; an empty path means that of this build.
    pub fn with_programs(&self, folder: &Path) -> Self {
        Self { program: folder.join("dmctl").display().to_string(), ..self.clone() }
    }

    /// Asks only one master.
    pub fn at(&self, master: impl Into<String>) -> Self {
        Self { masters: vec![master.into()], ..self.clone() }
    }

    /// Runs a command, after [`Dmctl::with_finding_ids`].
    ///
    /// # Errors
    /// The binary is missing, or it does not end in time.
    pub async fn run(&self, args: &[&str]) -> Result<Output> {
        let args = Box::pin(self.with_finding_ids(args)).await?;
        self.run_unchanged(&args).await
    }

    /// Replaces `--accept-items=settings,schema` in the arguments of a cutover by `--accept` with
    /// the ids that a dry run shows for these items, as an operator would. Ids depend on the
    /// servers, so a test cannot know them beforehand.
    ///
    /// # Errors
    /// As [`Dmctl::run`].
    pub async fn with_finding_ids(&self, args: &[&str]) -> Result<Vec<String>> {
        let lists = args.iter().filter_map(|word| word.strip_prefix(ACCEPT_ITEMS));
        let names: Vec<String> =
            lists.flat_map(|list| list.split(',')).map(str::to_owned).collect();

        let mut args: Vec<String> = args
            .iter()
            .filter(|word| !word.starts_with(ACCEPT_ITEMS))
            .map(ToString::to_string)
            .collect();
        if !names.is_empty() {
            let dry_run = self.run_unchanged(&dry_run_of(&args, &names)).await?;
            // If the dry run is refused, the command itself shows why.
            args.extend(accept_flag(&dry_run.answer().unwrap_or_default(), &names));
        }

        Ok(args)
    }

    async fn run_unchanged(&self, args: &[String]) -> Result<Output> {
        let addr = format!("--master-addr={}", self.masters.join(","));
        let flags = self.flags.iter().map(String::as_str);
        let words: Vec<&str> = std::iter::once(addr.as_str())
            .chain(flags)
            .chain(args.iter().map(String::as_str))
            .collect();

        run_within(self.limit, &self.program, &words, "", &self.folder).await
    }

    /// Runs a command that prints JSON; the answer's `result` may be false.
    ///
    /// # Errors
    /// It failed to run or printed no JSON.
    pub async fn json(&self, args: &[&str]) -> Result<Value> {
        let Output { code, stdout, stderr } = self.run(args).await?;
        // `offline-member` ends with 1 when it is refused, and has its answer all the same
        parse(&stdout).with_context(|| {
            format!("dmctl {args:?} ended with {code:?} and no JSON: {stdout}{stderr}")
        })
    }

    /// Like [`Dmctl::json`], and `result` is true everywhere.
    ///
    /// # Errors
    /// As `json`, or some `result` is false.
    pub async fn ok(&self, args: &[&str]) -> Result<Value> {
        let answer = self.json(args).await?;
        let parts_ok = answer["sources"]
            .as_array()
            .is_none_or(|parts| parts.iter().all(|part| part["result"] == true));
        if answer["result"] != true || !parts_ok {
            bail!("dmctl {args:?} was refused: {answer:#}");
        }

        Ok(answer)
    }

    /// The answer of `query-status` about one task; its `result` may be false.
    ///
    /// # Errors
    /// As [`Dmctl::json`].
    pub async fn status(&self, task: &str) -> Result<pb::QueryStatusListResponse> {
        json::read("pb.QueryStatusListResponse", &self.json(&["query-status", task]).await?)
            .map_err(Error::msg)
    }

    /// The answer of `list-member`; its `result` may be false.
    ///
    /// # Errors
    /// As [`Dmctl::json`].
    pub async fn members(&self) -> Result<pb::ListMemberResponse> {
        json::read("pb.ListMemberResponse", &self.json(&["list-member"]).await?).map_err(Error::msg)
    }

    /// The answer of `validation status`.
    ///
    /// # Errors
    /// As [`Dmctl::ok`].
    pub async fn validation_status(&self, task: &str) -> Result<pb::GetValidationStatusResponse> {
        let answer = self.ok(&["validation", "status", task]).await?;
        json::read("pb.GetValidationStatusResponse", &answer).map_err(Error::msg)
    }
}

/// The dry run that shows the findings of the items `names` for a cutover or rehearsal with `args`.
fn dry_run_of(args: &[String], names: &[String]) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = args.iter();
    while let Some(word) = rest.next() {
        let flag = word.split('=').next().unwrap_or_default();

        // Only the findings of Data need a comparison.
        let is_needless = flag == "--recompare" && !names.iter().any(|name| name == "data");
        if NOT_FOR_DRY_RUN.contains(&word.as_str()) {
            rest.next();
        } else if !is_needless
            && !NOT_FOR_DRY_RUN.contains(&flag)
            && !["rehearse", "--dry-run"].contains(&flag)
        {
            words.push(word.clone());
        }
    }

    words.push("--dry-run".to_owned());
    words
}

fn accept_flag(dry_run: &Value, names: &[String]) -> Option<String> {
    let items = dry_run["checklist"]["items"].as_array()?.iter();
    let is_named = |name: &str| names.iter().any(|named| named == name);
    let groups = GROUPS.into_iter().filter(|(name, _)| is_named(name));
    let codes: Vec<u64> = groups.flat_map(|(_, codes)| codes).copied().collect();

    let mut ids = Vec::new();
    for item in items {
        for finding in item["findings"].as_array().into_iter().flatten() {
            if is_named(item["name"].as_str()?) || codes.iter().any(|code| finding["code"] == *code)
            {
                ids.extend(finding["id"].as_str().filter(|id| !id.is_empty()));
            }
        }
    }

    (!ids.is_empty()).then(|| format!("--accept={}", ids.join(",")))
}

/// An answer with findings of the precheck is JSON but for its last string, which stands there raw,
/// as in DM.
fn parse(answer: &str) -> serde_json::Result<Value> {
    serde_json::from_str(answer).or_else(|error| {
        let last = ["\"checkResult\": \"", "\"msg\": \""]
            .iter()
            .find_map(|key| Some(answer.find(key)? + key.len()));
        let report = last.and_then(|at| Some((at, answer[at..].trim_end().strip_suffix("\"\n}")?)));
        let Some((at, report)) = report else { return Err(error) };
        serde_json::from_str(&format!("{}{}}}", &answer[..at - 1], Value::from(report)))
    })
}

/// Runs a program of this build to its end, with a text on its standard input.
///
/// # Errors
/// The binary is missing, or it does not end in time.
pub async fn run_program(
    program: &str,
    args: &[&str],
    input: &str,
    folder: &Path,
) -> Result<Output> {
    run_within(LIMIT, program, args, input, folder).await
}

async fn run_within(
    limit: Duration,
    program: &str,
    args: &[&str],
    input: &str,
    folder: &Path,
) -> Result<Output> {
    let mut child = Command::new(binary(program)?)
        .args(args)
        .env_remove("DM_MASTER_ADDR")
        .env_remove("DM_TOKEN")
        .env("XDG_STATE_HOME", folder)
        .current_dir(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("start {program}"))?;
    if let Some(mut stdin) = child.stdin.take() {
        // a program that reads nothing may have ended already
        let _ = stdin.write_all(input.as_bytes()).await;
    }

    let output = tokio::time::timeout(limit, child.wait_with_output())
        .await
        .with_context(|| format!("{program} {args:?} did not end within {limit:?}"))??;

    Ok(Output {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_raw_report_is_read_as_a_string() {
        let check = parse(
            "{\n    \"result\": false,\n    \"msg\": \"no\n\tdetail: {\n\t\t\"a\": 1\n\t}\"\n}\n",
        )
        .unwrap();
        assert_eq!(
            (&check["result"], &check["msg"]),
            (&false.into(), &"no\n\tdetail: {\n\t\t\"a\": 1\n\t}".into())
        );

        let start = parse("{\n    \"msg\": \"\",\n    \"checkResult\": \"a \"b\"\"\n}").unwrap();
        assert_eq!((&start["msg"], &start["checkResult"]), (&"".into(), &"a \"b\"".into()));
        assert!(parse("Usage: dmctl").is_err());
    }
}
