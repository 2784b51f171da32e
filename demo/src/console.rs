//! The demo's output: numbered steps, their results, and a status that says what is going on in
//! between.
//!
//! On a terminal the status is a spinner; elsewhere it is printed after `MAX_SILENCE`. Either way a
//! dedicated thread shows it, so neither a slow step nor a blocked async runtime can silence the
//! demo.

use std::{
    io::{self, Write},
    sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// The longest pause between two lines in a pipe. It leaves a loaded machine a margin to the
/// promised 5 s.
const MAX_SILENCE: Duration = Duration::from_secs(3);
const TICK: Duration = Duration::from_millis(120);

/// Prints to standard output. Dropping it flushes the output and removes the spinner.
#[derive(Debug)]
pub struct Console {
    messages: SyncSender<Message>,
    printer: Option<JoinHandle<()>>,
}

#[derive(Debug)]
enum Message {
    Step(String),
    Line(String),
    Status(String),
    Close,
}

impl Console {
    /// Starts the printing thread.
    pub fn start() -> Self {
        let style = ProgressStyle::with_template("{elapsed:>5}  {spinner} {wide_msg}");
        let spinner = ProgressBar::with_draw_target(None, ProgressDrawTarget::stdout())
            .with_style(style.expect("invariant: the template is valid"));
        Self::start_on(io::stdout(), spinner)
    }

    fn start_on(out: impl Write + Send + 'static, spinner: ProgressBar) -> Self {
        let (messages, received) = mpsc::sync_channel(64);
        Self { messages, printer: Some(thread::spawn(move || print(&received, out, &spinner))) }
    }

    /// Prints the heading of the next step.
    pub fn step(&self, title: impl Into<String>) {
        self.send(Message::Step(title.into()));
    }

    /// Prints a result, which may have several lines.
    pub fn line(&self, text: impl Into<String>) {
        self.send(Message::Line(text.into()));
    }

    /// Says what the demo is doing, until the next status or step.
    pub fn status(&self, text: impl Into<String>) {
        self.send(Message::Status(text.into()));
    }

    fn send(&self, message: Message) {
        let _printer_has_panicked = self.messages.send(message);
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        self.send(Message::Close);
        let _printer_has_panicked = self.printer.take().map(JoinHandle::join);
    }
}

fn print(messages: &Receiver<Message>, mut out: impl Write, spinner: &ProgressBar) {
    let begun = Instant::now();
    let stamped = |text: &str| {
        format!("{:>4}s  {}", begun.elapsed().as_secs(), text.replace('\n', "\n       "))
    };
    let mut printed_at = begun;
    let mut n_steps = 0;

    loop {
        let text = match messages.recv_timeout(TICK) {
            Ok(Message::Step(title)) => {
                n_steps += 1;
                spinner.set_message("working");
                Some(format!("\n{n_steps}. {title}"))
            }
            Ok(Message::Line(text)) => Some(stamped(&text)),
            Ok(Message::Status(text)) => {
                spinner.set_message(text);
                None
            }
            Err(RecvTimeoutError::Timeout) => None,
            Ok(Message::Close) | Err(RecvTimeoutError::Disconnected) => {
                return spinner.finish_and_clear();
            }
        };

        spinner.tick();
        let is_silent = spinner.is_hidden() && printed_at.elapsed() >= MAX_SILENCE;
        if let Some(text) =
            text.or_else(|| is_silent.then(|| stamped(&format!("... {}", spinner.message()))))
        {
            // A closed pipe must not keep the demo from cleaning up.
            let _closed = spinner.suspend(|| writeln!(out, "{text}"));
            printed_at = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader},
        os::unix::net::UnixStream,
    };

    use super::*;

    #[test]
    fn the_status_is_printed_while_the_caller_is_blocked() {
        let (reader, writer) = UnixStream::pair().unwrap();
        reader.set_read_timeout(Some(Duration::from_secs(60))).unwrap();

        let console = Console::start_on(writer, ProgressBar::hidden());
        console.status("comparing");
        assert!(
            BufReader::new(reader)
                .lines()
                .take(5)
                .any(|line| line.unwrap().ends_with("... comparing"))
        );
    }
}
