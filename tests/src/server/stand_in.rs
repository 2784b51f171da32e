//! A stand-in for TiDB: a proxy in front of a MySQL that gives answers which were recorded from a
//! real TiDB.
//!
//! MySQL stores the rows and executes everything for which no rule is set. It refuses TiDB's
//! session variables as unknown, like an old release. For a query with a rule, the proxy sends
//! MySQL a SELECT or SIGNAL that has the recorded answer.

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc};

use anyhow::{Context, Result};
use dm_model::quoting::{literal, literal_or_null};
use mysql_async::{Conn, Row, prelude::Queryable};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

use super::lossy_proxy::take_packet;

/// The file with the recorded answers, by name. `cases/tidb/recording.rs` writes and checks it.
pub const RECORDING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cases/tidb/answers.json");

const COM_QUERY: u8 = 3;

/// What a server answered to a statement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Answer {
    Rows(Vec<Vec<Option<String>>>),
    Error(u16, String),
}

impl Answer {
    /// Executes a statement on a real server.
    pub async fn of(conn: &mut Conn, sql: &str) -> Result<Self> {
        let texts = |row: &Row| {
            (0..row.len()).map(|at| row.get::<Option<String>, _>(at).flatten()).collect()
        };
        match conn.query::<Row, _>(sql).await {
            Ok(rows) => Ok(Self::Rows(rows.iter().map(texts).collect())),
            Err(mysql_async::Error::Server(error)) => Ok(Self::Error(error.code, error.message)),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads one from [`RECORDING`].
    pub fn recorded(name: &str) -> Result<Self> {
        let mut all: BTreeMap<String, Self> =
            serde_json::from_str(&std::fs::read_to_string(RECORDING)?)?;
        all.remove(name).with_context(|| format!("find the recorded answer `{name}`"))
    }

    /// A statement to which MySQL gives this answer.
    fn sql(&self) -> String {
        let select = |row: &Vec<Option<String>>| {
            let values: Vec<String> =
                row.iter().map(|value| literal_or_null(value.as_deref())).collect();
            format!("SELECT {}", values.join(", "))
        };

        match self {
            Self::Rows(rows) if rows.is_empty() => "DO 0".to_owned(),
            Self::Rows(rows) => rows.iter().map(select).collect::<Vec<_>>().join(" UNION ALL "),
            Self::Error(number, message) => {
                // SIGNAL takes no longer text.
                let message = literal(&message.chars().take(128).collect::<String>());
                format!(
                    "SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = {number}, MESSAGE_TEXT = {message}"
                )
            }
        }
    }
}

#[derive(Debug, Default)]
struct Script {
    /// By the beginning of a statement.
    rules: BTreeMap<String, Rule>,
    /// The clients' packets, each behind a semicolon.
    received: String,
}

#[derive(Debug)]
struct Rule {
    /// What MySQL gets.
    instead: String,
    /// Otherwise the statement ends at the next semicolon.
    ends_packet: bool,
    n_left: usize,
}

/// See the module. It ends when it is dropped.
#[derive(Debug)]
pub struct StandIn {
    port: u16,
    script: Arc<Mutex<Script>>,
    accepting: JoinHandle<()>,
}

impl StandIn {
    /// How a fenced DDL begins.
    pub const DDL: &str = "/* dm:";

    /// Begins as a TiDB that hides behind the version of a MySQL, and on which KILL has no effect.
    pub async fn start(mysql_port: u16) -> Result<Self> {
        let stand_in = Self::plain(mysql_port).await?;
        stand_in.replay("SELECT VERSION(), @@version_comment", "version")?;
        stand_in.replay("SHOW GLOBAL VARIABLES", "variables")?;
        stand_in.replay("SELECT MAX(job_id)", "newest job")?;
        stand_in.replay("KILL", "kill without effect")?;

        Ok(stand_in)
    }

    /// Begins without any rule, so that clients see the server behind it.
    pub async fn plain(mysql_port: u16) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let port = listener.local_addr()?.port();
        let script = Arc::default();
        let shared = Arc::clone(&script);
        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, mysql_port, Arc::clone(&shared)));
            }
        });

        Ok(Self { port, script, accepting })
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// From now on, statements that begin with `start` get the recorded answer of this name.
    pub fn replay(&self, start: &str, name: &str) -> Result<()> {
        self.answer(start, &Answer::recorded(name)?, usize::MAX);
        Ok(())
    }

    /// The next `n_times` statements that begin with `start` get this answer. After an error or a
    /// DDL, the rest of their packet is dropped.
    pub fn answer(&self, start: &str, answer: &Answer, n_times: usize) {
        // A DDL commits the open transaction first.
        let commit = if start == Self::DDL { "COMMIT;" } else { "" };
        let rule = Rule {
            instead: format!("{commit}{}", answer.sql()),
            ends_packet: start == Self::DDL || matches!(answer, Answer::Error(..)),
            n_left: n_times,
        };
        self.script.lock().rules.insert(format!(";{start}"), rule);
    }

    /// How many statements that begin with `start` the clients have sent.
    pub fn count(&self, start: &str) -> usize {
        self.script.lock().received.matches(&format!(";{start}")).count()
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn relay(mut client: TcpStream, mysql_port: u16, script: Arc<Mutex<Script>>) -> Result<()> {
    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, mysql_port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    super::greeting::withhold_tls(&mut server, &mut client).await?;

    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let requests = async {
        let mut pending = Vec::new();
        while from_client.read_buf(&mut pending).await? > 0 {
            while let Some(packet) = take_packet(&mut pending) {
                to_server.write_all(&rewritten(&script, &packet).unwrap_or(packet)).await?;
            }
        }
        Ok(())
    };
    tokio::select! {
        ended = requests => ended,
        copied = tokio::io::copy(&mut from_server, &mut to_client) => Ok(copied.map(drop)?),
    }
}

fn rewritten(script: &Mutex<Script>, packet: &[u8]) -> Option<Vec<u8>> {
    let [_, _, _, 0, COM_QUERY, sql @ ..] = packet else { return None };
    let sql = format!(";{}", String::from_utf8_lossy(sql));
    let mut script = script.lock();
    script.received.push_str(&sql);

    let mut replaced = String::new();
    let mut rest = sql.as_str();
    loop {
        let active = script.rules.iter_mut().filter(|(_, rule)| rule.n_left > 0);
        let found = active.filter_map(|(start, rule)| Some((rest.find(start.as_str())?, rule)));
        let Some((at, rule)) = found.min_by_key(|(at, _)| *at) else { break };
        rule.n_left -= 1;

        replaced.push_str(&rest[..=at]);
        replaced.push_str(&rule.instead);
        let statement = &rest[at + 1..];
        rest = match statement.find(';') {
            Some(end) if !rule.ends_packet => &statement[end..],
            Some(_) | None => "",
        };
    }

    let sql = format!("{}{rest}", replaced.strip_prefix(';')?);
    let [low, middle, high, ..] = (sql.len() + 1).to_le_bytes();
    Some([&[low, middle, high, 0, COM_QUERY], sql.as_bytes()].concat())
}
