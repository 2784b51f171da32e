//! One master, one worker and two MariaDB servers at fixed addresses, because a recorded store
//! contains them. Each test therefore runs in a network namespace of its own.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server,
    cluster::{
        Dmctl,
        dmctl::{Output, run_program},
    },
    process::Process,
    process::namespaces,
    server::{ServerOptions, Version},
    wait,
};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    net::{TcpListener, TcpStream},
    process::Command,
};

use crate::migrate::fixture::Run;

pub(crate) const LIMIT: Duration = Duration::from_secs(120);
const MASTER: &str =
    "--name=m1 --master-addr=127.0.0.1:8261 --peer-urls=http://127.0.0.1:8291 --data-dir=store";
const WORKER: &str = "--name=w1 --worker-addr=127.0.0.1:8262 --join=127.0.0.1:8261 --ephemeral";

pub(crate) struct Site {
    processes: Vec<Process>,
    /// At port 3306.
    pub(crate) source: Server,
    /// At port 4000.
    pub(crate) target: Server,
    folder: TempDir,
}

/// Runs the current test again in new namespaces, and `test` there.
pub(crate) async fn isolated(test: impl AsyncFnOnce(&mut Site) -> Result<()>) -> Result<()> {
    namespaces::isolated(async || {
        let mut site = Site::start().await?;
        let result = test(&mut site).await;
        result.with_context(|| {
            site.processes.iter().map(|process| process.log_tail(15) + "\n\n").collect::<String>()
        })
    })
    .await
}

/// A source and a target.
pub(crate) async fn servers(target: Version) -> Result<(Server, Server)> {
    let start = |version, id| Server::start(version, ServerOptions::default().with_server_id(id));
    tokio::try_join!(start(Version::MARIADB_10_11, 1), start(target, 2))
}

impl Site {
    async fn start() -> Result<Self> {
        let (source, target) = servers(Version::MARIADB_10_11).await?;
        for (port, server) in [(3306, &source), (4000, &target)] {
            tokio::spawn(forward(TcpListener::bind(("127.0.0.1", port)).await?, server.port()));
        }
        Ok(Self { processes: Vec::new(), source, target, folder: tempfile::tempdir()? })
    }

    pub(crate) async fn start_cluster(&mut self) -> Result<()> {
        for (program, flags, member) in
            [("dm-master", MASTER, "--leader"), ("dm-worker", WORKER, "--worker")]
        {
            let args: Vec<_> = flags
                .split(' ')
                .chain(["--allowed-password-env=DB_*"])
                .map(str::to_owned)
                .collect();
            let env = [("DB_PASSWORD".to_owned(), "dm".to_owned())];
            self.processes.push(Process::start(self.folder.path(), program, program, &args, &env)?);
            self.wait_for(&format!("list-member {member}"), "127.0.0.1").await?;
        }

        Ok(())
    }

    pub(crate) fn kill_cluster(&mut self) -> Result<()> {
        self.processes.drain(..).try_for_each(|mut process| process.kill())
    }

    /// Replaces the store with one from `backup.dmb`.
    pub(crate) async fn restore(&self) -> Result<Output> {
        self.shell("rm -rf store").await?;
        self.restore_with(&format!("--from=backup.dmb {MASTER}")).await
    }

    /// Runs `dm-master restore --resume` with flags that are separated by spaces.
    pub(crate) async fn restore_with(&self, flags: &str) -> Result<Output> {
        let args: Vec<_> = ["restore", "--resume"].into_iter().chain(flags.split(' ')).collect();
        run_program("dm-master", &args, "", self.folder.path()).await
    }

    /// Starts `dmctl migrate`, whose state directories are in `dm/migrate`.
    pub(crate) fn migrate(&self, arguments: &str) -> Result<Run> {
        let args: Vec<_> =
            ["migrate"].into_iter().chain(arguments.split(' ')).map(str::to_owned).collect();
        let env = [("XDG_STATE_HOME".to_owned(), self.folder.path().display().to_string())];
        let name = format!("dmctl-{}", rand::random::<u32>());

        Process::start(self.folder.path(), &name, "dmctl", &args, &env).map(Run)
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.folder.path().join(file)
    }

    /// Runs a script in the folder of the programs.
    pub(crate) async fn shell(&self, script: &str) -> Result<()> {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(&self.folder);
        let output = command.output().await?;
        ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));

        Ok(())
    }

    /// Runs a command that must be accepted. Its arguments are separated by spaces.
    pub(crate) async fn ok(&self, command: &str) -> Result<Value> {
        let answer = self.dmctl().json(&command.split(' ').collect::<Vec<_>>()).await?;
        let is_accepted = |part: &Value| part["result"] == true;
        let mut sources = answer["sources"].as_array().into_iter().flatten();
        ensure!(answer["result"] == true && sources.all(is_accepted), "{command}: {answer:#}");

        Ok(answer)
    }

    /// Runs a command with a file of this content as its last argument.
    pub(crate) async fn submit(&self, command: &str, yaml: &str) -> Result<Value> {
        fs::write(self.path("submitted.yaml"), yaml)?;
        self.ok(&format!("{command} submitted.yaml")).await
    }

    /// Repeats a command until its output contains `text`, and prints that line.
    pub(crate) async fn wait_for(&self, command: &str, text: &str) -> Result<()> {
        wait::until(&format!("{text:?} from {command}"), LIMIT, || async {
            let Output { stdout, stderr, .. } =
                self.dmctl().run(&command.split(' ').collect::<Vec<_>>()).await?;
            let line = stdout
                .lines()
                .find(|line| line.contains(text))
                .with_context(|| format!("{stdout}{stderr}"))?;
            println!("{command}: {}", line.trim());

            Ok(Some(()))
        })
        .await
    }

    /// Waits until the target has a row in `rows`, which is a table with an optional WHERE clause.
    pub(crate) async fn wait_for_row(&self, rows: &str) -> Result<()> {
        let sql = format!("SELECT COUNT(*) FROM {rows}");
        wait::until(rows, LIMIT, || async {
            Ok((self.target.number(&sql).await? > 0).then_some(()))
        })
        .await
    }

    fn dmctl(&self) -> Dmctl {
        Dmctl::new(vec!["127.0.0.1:8261".to_owned()], self.folder.path().to_owned())
    }
}

async fn forward(listener: TcpListener, port: u16) {
    while let Ok((mut client, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
            client.set_nodelay(true).and(server.set_nodelay(true))?;
            tokio::io::copy_bidirectional(&mut client, &mut server).await
        });
    }
}
