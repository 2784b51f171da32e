//! A task whose target is behind a recording proxy. Ignored values contain `SECRET`, and some
//! others `PUBLIC`.

use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use dm_tests::{Pair, Server, Version};
use mysql_async::{Row, prelude::Queryable};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

pub(crate) const MARIA: Version = Version::MARIADB_10_11;

const USERS: &str = "CREATE TABLE users (id INT PRIMARY KEY, ssn VARCHAR(20) NOT NULL, \
                         name VARCHAR(20), \
                     UNIQUE KEY by_ssn (ssn), KEY both_ (name, ssn), CHECK (ssn <> ''));
                     INSERT INTO users VALUES (1, 'SECRET1', 'PUBLIC'), (2, 'SECRET2', 'b'), \
                         (3, 'SECRET3', 'c')";

/// What each connection has sent.
type Recording = Arc<Mutex<Vec<Vec<u8>>>>;

pub(crate) struct Fixture {
    pub(crate) pair: Pair,
    sent: Recording,
    _proxy: JoinSet<()>,
}

/// The section with one rule for `app.users*`.
pub(crate) fn rule(columns: &str, optional: &str) -> String {
    format!(
        "ignore-columns: [{{schema-pattern: app, table-pattern: 'users*', columns: [{columns}], \
         optional-columns: [{optional}]}}]\n"
    )
}

/// Executes statements, separated by semicolons, in `app`.
pub(crate) async fn script(server: &Server, sql: &str) -> Result<()> {
    server
        .execute(&["USE app"].into_iter().chain(sql.split(';').map(str::trim)).collect::<Vec<_>>())
        .await
}

impl Fixture {
    /// The source has `app.users`, whose `ssn` is ignored.
    pub(crate) async fn start(source: Version, target: Version) -> Result<Self> {
        let mut pair = Pair::start(source, target, true).await?;
        pair.on_source(&["CREATE DATABASE app COLLATE utf8mb4_general_ci"]).await?;
        script(&pair.source, USERS).await?;

        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let sent = Recording::default();
        let mut proxy = JoinSet::new();
        (pair.mode, pair.sections, pair.target_port) =
            ("all", rule("ssn", ""), Some(listener.local_addr()?.port()));

        let port = pair.target.port();
        let recording = Arc::clone(&sent);
        proxy.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                recording.lock().expect("no holder panics").push(Vec::new());
                connections.spawn(forward(client, port, Arc::clone(&recording), connections.len()));
            }
        });

        Ok(Self { pair, sent, _proxy: proxy })
    }

    pub(crate) async fn source(&self, sql: &str) -> Result<()> {
        script(&self.pair.source, sql).await
    }

    /// The target's table consists of exactly these columns of the source's.
    pub(crate) async fn same(&self, table: &str, columns: &str) -> Result<()> {
        self.equals(table, &format!("SELECT {columns} FROM app.{table}")).await
    }

    /// The target's table equals the result of a query in the source, and no ignored value was ever
    /// sent.
    pub(crate) async fn equals(&self, table: &str, query: &str) -> Result<()> {
        let expected = rows(&self.pair.source, query).await?;
        let found = rows(&self.pair.target, &format!("SELECT * FROM app.{table}")).await?;
        ensure!(
            !found.is_empty() && found == expected,
            "{table} has {found:#?} instead of {expected:#?}"
        );
        ensure!(self.was_sent("PUBLIC"), "the proxy cannot read the rows");
        ensure!(!self.was_sent("SECRET"), "an ignored value was sent to the target");

        Ok(())
    }

    pub(crate) async fn fails(&self, code: u32) -> Result<()> {
        let report = self.pair.spawn().await?.failure().await?.report;
        ensure!(report.code == code, "expected {code}: {report:?}");
        ensure!(!self.was_sent("SECRET"), "an ignored value was sent to the target");
        Ok(())
    }

    /// Runs the subtask until it has caught up.
    pub(crate) async fn replicate(&self) -> Result<()> {
        let run = self.pair.begin().await?;
        self.pair.settle(&run).await?;
        run.drain().await
    }

    fn was_sent(&self, text: &str) -> bool {
        let hex: String = text.bytes().map(|byte| format!("{byte:02X}")).collect();
        let sent = self.sent.lock().expect("no holder panics").concat();
        let sent = String::from_utf8_lossy(&sent);
        [text, &hex, &hex.to_lowercase()].iter().any(|form| sent.contains(form))
    }
}

async fn rows(server: &Server, query: &str) -> Result<Vec<String>> {
    let mut rows = server.session().await?.query_map(query, |row: Row| format!("{row:?}")).await?;
    rows.sort();
    Ok(rows)
}

async fn forward(
    mut client: TcpStream,
    port: u16,
    sent: Recording,
    connection_idx: usize,
) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    dm_tests::server::greeting::withhold_tls(&mut server, &mut client).await?;

    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let requests = async {
        let mut buffer = Vec::with_capacity(1 << 16);
        while from_client.read_buf(&mut buffer).await? > 0 {
            sent.lock().expect("no holder panics")[connection_idx].extend(&buffer);
            to_server.write_all(&buffer).await?;
            buffer.clear();
        }
        Ok(())
    };
    tokio::select! {
        ended = requests => ended,
        ended = copy(&mut from_server, &mut to_client) => ended.map(drop),
    }
}
