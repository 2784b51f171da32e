//! Reads the general and slow query logs of MySQL and MariaDB, and follows each client session's
//! database and settings.
//!
//! Neither format escapes statements, so a value with line breaks can forge an entry. That adds a
//! statement to the workload, which is untrusted anyway.
//!
//! DM's own sessions are left out. They are recognized by their statements, because DM may share
//! the application's account.
//!
//! The result is the workload that `dmctl check-statements --log` tries in the target.

use std::collections::BTreeMap;
use std::mem::take;

use dm_ddl::ParseContext;
use dm_ddl::lexer::unquote_name;

use crate::sample::{Form, Sample, Sql};
use crate::settings::Settings;
use crate::workload::Workload;

/// The rest of a longer entry is skipped.
const MAX_ENTRY_BYTES: usize = 2 << 20;
/// So much longer that a line which was cut is recognized as too long, even without its header.
const MAX_LINE_BYTES: usize = 2 * MAX_ENTRY_BYTES;
/// A log does not show every disconnect. Beyond this number, the oldest session is forgotten.
const MAX_SESSIONS: usize = 50_000;
/// The servers' limit for the name of a database.
const MAX_NAME_CHARS: usize = 64;

/// How DM begins the setup of each of its sessions.
const OWN_SETUP: &str =
    "SET SESSION sql_big_selects = 1, SESSION sql_select_limit = 18446744073709551615";
/// Ends the SET statements that the validator repeats in sessions that may be older than the log.
const OWN_MARK: &str = "/* dm */";
/// DM sends none of these to a source.
const WRITE_VERBS: [&str; 5] = ["INSERT", "UPDATE", "DELETE", "REPLACE", "CALL"];

/// Builds a [`Workload`] from a log of any size. The first entry determines the format.
#[derive(Default)]
pub struct LogReader {
    workload: Workload,
    format: Option<Format>,
    sessions: BTreeMap<u64, ConnectionState>,
    /// The connection of the current entry.
    session_id: u64,
    /// A slow log prints `use` only when the database differs from that of the previous entry, of
    /// whichever session.
    slow_database: String,
    line: Vec<u8>,
    entry: Entry,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    General,
    Slow,
}

#[derive(Default)]
struct ConnectionState {
    database: String,
    settings: Settings,
    client: Client,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Client {
    /// The log lacks the session's beginning, and the session has not written.
    #[default]
    Unknown,
    Application,
    Dm,
}

impl ConnectionState {
    /// Notes what `sql`, whose first word is `verb`, reveals about the client, and returns whether
    /// DM has sent it.
    fn is_from_dm(&mut self, verb: &str, sql: &str) -> bool {
        if sql.starts_with(OWN_SETUP) || sql.ends_with(OWN_MARK) {
            self.client = Client::Dm;
        } else if self.client == Client::Unknown
            && WRITE_VERBS.iter().any(|write| write.eq_ignore_ascii_case(verb))
        {
            self.client = Client::Application;
        }

        match self.client {
            // DM selects no default database.
            Client::Unknown => self.database.is_empty() && has_own_names(sql),
            Client::Application => false,
            Client::Dm => true,
        }
    }
}

#[derive(Default)]
enum Entry {
    #[default]
    Ignored,
    /// The lines of a slow log before `SET timestamp`.
    Header,
    Statement(String),
}

impl LogReader {
    /// Reads the next bytes of the log, which may end anywhere.
    pub fn feed(&mut self, bytes: &[u8]) {
        for part in bytes.split_inclusive(|it| *it == b'\n') {
            self.line.extend_from_slice(&part[..part.len().min(MAX_LINE_BYTES - self.line.len())]);
            if part.ends_with(b"\n") {
                self.end_line();
            }
        }
    }

    /// `None` if the input had no entry of either format.
    pub fn finish(mut self) -> Option<Workload> {
        self.end_line();
        self.end_entry();
        self.format.map(|_| self.workload)
    }

    fn end_line(&mut self) {
        let bytes = take(&mut self.line);
        let line = String::from_utf8_lossy(&bytes);
        let may_be_slow = self.format != Some(Format::General);

        if self.format != Some(Format::Slow)
            && let Some((id, command, argument)) = general_entry(&line)
        {
            self.begin_entry(Format::General, id);
            self.on_command(command, argument);
        } else if may_be_slow && line.starts_with("# User@Host: ") {
            self.begin_entry(Format::Slow, number_after(&line, " Id:").unwrap_or_default());
            self.entry = Entry::Header;
        } else if is_banner(&line) || (may_be_slow && line.starts_with("# Time: ")) {
            self.end_entry();
        } else {
            match &mut self.entry {
                Entry::Header => self.on_slow_header(line.trim_end()),
                Entry::Statement(text) if text.len() < MAX_ENTRY_BYTES => text.push_str(&line),
                Entry::Statement(_) | Entry::Ignored => {}
            }
        }
    }

    fn on_command(&mut self, command: &str, argument: &str) {
        match command {
            // `Execute` has the text of a prepared statement with the values of its parameters.
            "Query" | "Execute" => self.entry = Entry::Statement(argument.to_owned()),
            "Init DB" => self.session().database = database_name(argument),
            "Connect" | "Change user" => {
                let rest = argument.split_once(" on ").map_or("", |it| it.1);
                let database = database_name(rest.rsplit_once(" using ").map_or(rest, |it| it.0));
                *self.session() = ConnectionState {
                    database,
                    settings: Settings::default(),
                    client: Client::Application,
                };
            }
            "Quit" => drop(self.sessions.remove(&self.session_id)),
            _ => {}
        }
    }

    fn on_slow_header(&mut self, line: &str) {
        if let Some(id) = number_after(line, "# Thread_id:") {
            self.session_id = id;
        }
        if let Some((_, rest)) = line.split_once(" Schema: ") {
            self.slow_database = database_name(rest.split("  ").next().unwrap_or_default());
        } else if let Some(name) = line.strip_prefix("use ") {
            self.slow_database = database_name(name.trim_end_matches(';').trim_matches('`'));
        } else if line.starts_with("SET ") && line.contains("timestamp=") {
            self.session().database = self.slow_database.clone();
            self.entry = Entry::Statement(String::new());
        }
    }

    fn begin_entry(&mut self, format: Format, session_id: u64) {
        self.end_entry();
        self.format = Some(format);
        self.session_id = session_id;
    }

    fn end_entry(&mut self) {
        let Entry::Statement(text) = take(&mut self.entry) else { return };
        let form = if text.len() < MAX_ENTRY_BYTES { Form::Complete } else { Form::Truncated };
        let sql = Sql::new(text.trim_ascii().trim_end_matches(';'));
        let session = self.session();

        let tokens = sql.tokens(&session.settings.context(&ParseContext::default()));
        let words: Vec<_> =
            tokens.iter().map(|it| &sql.reveal()[it.span.start..it.span.end]).collect();
        match words.as_slice() {
            // `# administrator command: Quit`
            [] => return,
            [verb, ..] if session.is_from_dm(verb, sql.reveal()) => return,
            [verb, name] if verb.eq_ignore_ascii_case("use") => {
                session.database = database_name(&unquote_name(name));
            }
            [verb, rest @ ..] if verb.eq_ignore_ascii_case("set") => session.settings.assign(rest),
            _ => {}
        }

        let sample = Sample { sql, form, settings: session.settings.clone() };
        let database = session.database.clone();
        self.workload.record(&database, sample, 1);
    }

    fn session(&mut self) -> &mut ConnectionState {
        if self.sessions.len() > MAX_SESSIONS {
            self.sessions.pop_first();
        }
        self.sessions.entry(self.session_id).or_default()
    }
}

/// Whether the first qualified name is a quoted table with its database, as in DM's queries. ORMs
/// qualify their columns.
fn has_own_names(sql: &str) -> bool {
    let before_name = sql.split_once("`.`").and_then(|(head, _)| head.rsplit_once('`'));
    before_name.is_some_and(|(head, _)| head.ends_with(" FROM "))
}

/// Splits `TIME \t ID COMMAND \t ARGUMENT`. MariaDB prints a tab instead of a time that has not
/// changed. See `MYSQL_QUERY_LOG::write` in MariaDB's `log.cc`.
fn general_entry(line: &str) -> Option<(u64, &str, &str)> {
    let is_time = |text: &str| {
        text.len() >= 15
            && text.bytes().all(|byte| byte.is_ascii_digit() || b"-:.+TZ ".contains(&byte))
    };

    let rest = line.strip_prefix("\t\t").or_else(|| {
        line.split_once('\t').filter(|fields| is_time(fields.0)).map(|fields| fields.1)
    })?;
    let (head, argument) = rest.split_once('\t')?;
    let (id, command) = head.trim_start().split_once(' ')?;
    let is_command = matches!(command.as_bytes(), [b'A'..=b'Z', b'a'..=b'z', ..]);
    is_command.then_some((id.parse().ok()?, command, argument))
}

/// Whether this is the first line that a server writes when it opens the log.
fn is_banner(line: &str) -> bool {
    line.trim_end().ends_with("started with:") && line.contains(", Version: ")
}

fn number_after(line: &str, label: &str) -> Option<u64> {
    line.rsplit_once(label)?.1.split_whitespace().next()?.parse().ok()
}

fn database_name(text: &str) -> String {
    text.trim().chars().take(MAX_NAME_CHARS).collect()
}
