//! One tab of a headless Chromium, driven by the DevTools protocol over a pipe. Chromium exits when
//! the pipe closes.

use std::{fs, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Split},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::timeout,
};

pub(crate) const LIMIT: Duration = Duration::from_secs(150);

/// The protocol uses the file descriptors 3 and 4. The sandbox does not work as root.
const LAUNCH: &str = "exec chromium --headless --no-sandbox --disable-gpu \
                      --hide-scrollbars --no-proxy-server --disable-background-networking \
                      --disable-component-update --disable-extensions --font-render-hinting=none \
                      --disable-features=BackForwardCache --no-startup-window \
                      --user-data-dir=profile --remote-debugging-pipe 3<&0 4>&1 >log 2>&1";

pub(crate) struct Chromium {
    /// The URL of every request of the tab.
    pub(crate) requests: Vec<String>,
    /// Uncaught exceptions, and whatever the Content-Security-Policy has blocked.
    pub(crate) errors: Vec<String>,
    input: ChildStdin,
    output: Split<BufReader<ChildStdout>>,
    session: Option<Value>,
    n_calls: u64,
    process: Child,
    folder: TempDir,
}

impl Chromium {
    pub(crate) async fn start() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let mut command = Command::new("sh");
        command
            .args(["-c", LAUNCH])
            .current_dir(folder.path())
            .env("TMPDIR", folder.path())
            .kill_on_drop(true);

        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (input, output) =
            process.stdin.take().zip(process.stdout.take()).context("open the pipes")?;
        let output = BufReader::new(output).split(0);
        let mut it = Self {
            requests: Vec::new(),
            errors: Vec::new(),
            input,
            output,
            session: None,
            n_calls: 0,
            process,
            folder,
        };

        let tab = it.call("Target.createTarget", json!({"url": "about:blank"})).await?;
        let attach = json!({"targetId": tab["targetId"], "flatten": true});
        it.session = Some(it.call("Target.attachToTarget", attach).await?["sessionId"].take());

        for method in ["Network.enable", "Runtime.enable", "Log.enable"] {
            it.call(method, json!({})).await?;
        }

        Ok(it)
    }

    pub(crate) async fn call(&mut self, method: &str, params: Value) -> Result<Value> {
        self.n_calls += 1;
        let mut request = json!({"id": self.n_calls, "method": method, "params": params});
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }

        self.input.write_all(format!("{request}\0").as_bytes()).await?;
        let mut response = timeout(LIMIT, self.response())
            .await
            .with_context(|| format!("wait for {method}"))??;
        ensure!(response["error"].is_null(), "{method}: {}", response["error"]);
        Ok(response["result"].take())
    }

    pub(crate) async fn close(mut self) -> Result<()> {
        drop(self.input);
        drop(self.output);
        timeout(LIMIT, self.process.wait()).await??;
        Ok(())
    }

    async fn response(&mut self) -> Result<Value> {
        loop {
            let bytes = self.output.next_segment().await?;
            let log = || fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
            let bytes = bytes.with_context(|| {
                format!("Chromium is not running; `make setup` installs it: {}", log())
            })?;
            let message: Value = serde_json::from_slice(&bytes)?;
            let event = &message["params"];

            match message["method"].as_str() {
                None if message["id"] == self.n_calls => return Ok(message.clone()),
                Some("Network.requestWillBeSent") => {
                    self.requests.extend(event["request"]["url"].as_str().map(str::to_owned))
                }
                Some("Runtime.exceptionThrown") => self.errors.push(event.to_string()),
                Some("Log.entryAdded") if event["entry"]["source"] == "security" => {
                    self.errors.push(event.to_string())
                }
                _ => {}
            }
        }
    }
}
