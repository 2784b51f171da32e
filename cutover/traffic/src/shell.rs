//! A shell in a process group of its own, so that Ctrl-C does not reach it, and a kill reaches all
//! of its children.

use std::{
    io,
    process::{ExitStatus, Stdio},
};

use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use tokio::{
    io::AsyncReadExt,
    net::unix::pipe,
    process::{Child, Command},
};

/// How much of the end of the output is kept. It becomes a part of a finding in the Raft log.
const MAX_OUTPUT_BYTES: usize = 500;
/// The capacity of a pipe on Linux and macOS, so that one read empties it.
const PIPE_BYTES: usize = 65_536;

/// Dropping it kills the process group, unless the shell has exited.
pub(crate) struct Shell {
    child: Child,
    /// Standard output and standard error.
    pipe: pipe::Receiver,
    output: Vec<u8>,
}

impl Shell {
    pub(crate) fn spawn<'a>(
        text: &str,
        variables: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> io::Result<Self> {
        let (sender, pipe) = pipe::pipe()?;
        let sender = sender.into_blocking_fd()?;
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(text).envs(variables).process_group(0);

        let child =
            shell.stdin(Stdio::null()).stdout(sender.try_clone()?).stderr(sender).spawn()?;
        Ok(Self { child, pipe, output: Vec::new() })
    }

    /// Waits for the shell, and not for the end of its output, which a background process may keep
    /// open. Cancel-safe.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        let mut buffer = vec![0; PIPE_BYTES];
        let mut is_open = true;
        loop {
            tokio::select! {
                biased;
                status = self.child.wait() => {
                    // The runtime may not have noticed the last output yet, so ask the kernel.
                    let n_bytes = nix::unistd::read(&self.pipe, &mut buffer).unwrap_or(0);
                    self.keep(&buffer[..n_bytes]);
                    return status;
                }
                read = self.pipe.read(&mut buffer), if is_open => {
                    let n_bytes = read.unwrap_or(0);
                    is_open = n_bytes > 0;
                    self.keep(&buffer[..n_bytes]);
                }
            }
        }
    }

    /// The end of the output so far, on one line and without control characters.
    pub(crate) fn output(&self) -> String {
        let text = String::from_utf8_lossy(&self.output).replace(char::is_control, " ");
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn keep(&mut self, bytes: &[u8]) {
        self.output.extend_from_slice(bytes);
        self.output.drain(..self.output.len().saturating_sub(MAX_OUTPUT_BYTES));
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // The child has an ID until it is reaped, so the ID cannot belong to another group yet.
        if let Some(group) = self.child.id().and_then(|id| i32::try_from(id).ok()) {
            let _already_gone = killpg(Pid::from_raw(group), Signal::SIGKILL);
        }
    }
}
