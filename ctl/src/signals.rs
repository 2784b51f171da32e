//! The signals that ask a long command to end. `migrate` and `cutover` then leave one side writable
//! before they exit.

use std::{
    fs,
    io::{self, IsTerminal},
};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// The bit of SIGHUP in the signal masks of proc(5).
const SIGHUP_BIT: u64 = 1;

/// SIGINT, SIGTERM, and the SIGHUP of a closed terminal. None of them kills the process any more,
/// even after this is dropped.
pub(crate) struct Interrupts {
    interrupt: Signal,
    terminate: Signal,
    /// `None` under `nohup`, whose user wants the command to outlive the terminal.
    hangup: Option<Signal>,
}

impl Interrupts {
    pub(crate) fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: if ignores_hangup() { None } else { Some(signal(SignalKind::hangup())?) },
        })
    }

    /// Returns at the next of the three signals.
    pub(crate) async fn any(&mut self) {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = hangup => {}
        }
    }

    /// Returns at the next SIGINT. Only a person may cut the cleanup short: a terminal and its
    /// shell each send a SIGHUP, and systemd sends SIGTERM and SIGHUP together.
    pub(crate) async fn ctrl_c(&mut self) {
        self.interrupt.recv().await;
    }
}

/// Without `/proc`, it relies on `nohup` having redirected the output.
fn ignores_hangup() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status
        .lines()
        .find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());

    mask.map_or_else(
        || !io::stdout().is_terminal() && !io::stderr().is_terminal(),
        |mask| mask & SIGHUP_BIT != 0,
    )
}
