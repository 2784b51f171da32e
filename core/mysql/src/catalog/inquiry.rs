//! Read-only queries for the precheck: binlog filters, free connections, and whether a binlog
//! position, GTID set or WHERE condition given by the user is valid on the server.

use dm_ddl::Condition;
use dm_model::{
    BinlogPosition, Flavor, GtidSet, TableName,
    gtid::{mariadb, mysql},
    quoting::literal,
    server::BinlogFilter,
};
use mysql_async::{Conn, Row, prelude::Queryable};

use crate::{Error, Result, ServerFacts, error_number, query::typed, schema::parse_gtid};

/// The server has no such binlog file, or no event at the offset.
const WRONG_OFFSET: u16 = 1220;

/// What a binlog file has after a transaction boundary.
#[derive(Debug)]
pub enum Following {
    /// With its GTID, if it has one of MySQL.
    Transaction(Option<mysql::Gtid>),
    EndOfFile,
}

/// A row of `SHOW BINLOG EVENTS`.
struct Event {
    offset: u64,
    end_offset: u64,
    kind: String,
    /// Only its ASCII is exact, because a statement is in its client's charset.
    info: String,
}

impl Event {
    fn parse(row: &Row) -> Result<Self> {
        let info: Option<Vec<u8>> = typed::column(row, "Info")?;
        Ok(Self {
            offset: typed::column(row, "Pos")?,
            end_offset: typed::column(row, "End_log_pos")?,
            kind: typed::column(row, "Event_type")?,
            info: info.map_or_else(String::new, |it| String::from_utf8_lossy(&it).into_owned()),
        })
    }
}

/// The lists of `binlog_do_db` and `binlog_ignore_db`.
pub async fn binlog_filter(conn: &mut Conn, facts: &ServerFacts) -> Result<BinlogFilter> {
    let has_new_words = facts.flavor == Flavor::MySql && facts.is_at_least(8, 2);
    let sql = if has_new_words { "SHOW BINARY LOG STATUS" } else { "SHOW MASTER STATUS" };
    let row: Option<Row> =
        conn.query_first(sql).await.map_err(Error::query("read which schemas are logged"))?;

    // A server without a binlog returns no row.
    let Some(row) = row else { return Ok(BinlogFilter::default()) };

    Ok(BinlogFilter {
        do_db: typed::column(&row, "Binlog_Do_DB")?,
        ignore_db: typed::column(&row, "Binlog_Ignore_DB")?,
        ignores_case: facts.lower_case_table_names > 0,
    })
}

/// How many connections the server allows, and how many of them others use. A limit of 0 means that
/// there is no limit.
pub async fn connections(conn: &mut Conn) -> Result<(u64, u64)> {
    const DOING: &str = "count the connections";

    let limit: u64 =
        typed::one(conn, "SELECT @@GLOBAL.max_connections").await.map_err(Error::query(DOING))?;
    let used: Option<(String, u64)> = conn
        .query_first("SHOW GLOBAL STATUS LIKE 'Threads_connected'")
        .await
        .map_err(Error::query(DOING))?;
    Ok((limit, used.map_or(0, |(_, n_used)| n_used.saturating_sub(1))))
}

/// Whether a variable exists and is ON in this session.
///
/// # Errors
/// The server does not answer.
pub async fn is_on_in_session(conn: &mut Conn, variable: &'static str) -> Result<bool> {
    let row: Option<(String, String)> = conn
        .query_first(format!("SHOW SESSION VARIABLES LIKE '{variable}'"))
        .await
        .map_err(Error::query("read a session variable"))?;
    Ok(row.is_some_and(|(_, value)| value == "ON"))
}

/// Whether an event begins at this offset of a binlog file.
pub async fn is_event_start(conn: &mut Conn, file: &str, offset: u64) -> Result<bool> {
    Ok(event_at(conn, file, offset).await?.is_some())
}

/// What follows a position. `None` if no event begins there, or one within a transaction.
///
/// # Errors
/// The binlog cannot be read.
pub async fn following(conn: &mut Conn, at: &BinlogPosition) -> Result<Option<Following>> {
    let Some(mut event) = event_at(conn, &at.file, at.offset).await? else { return Ok(None) };

    loop {
        match event.kind.as_str() {
            "Gtid" | "Gtid_tagged" | "Anonymous_Gtid" => {
                let set = event.info.split('\'').nth(1).and_then(|it| mysql::Set::parse(it).ok());
                let first = set.as_ref().and_then(|set| set.iter().next());
                let gtid = first.map(|(sid, number, _)| mysql::Gtid { sid: sid.clone(), number });
                return Ok(Some(Following::Transaction(gtid)));
            }
            "Rotate" | "Stop" => return Ok(Some(Following::EndOfFile)),
            // These events belong to no transaction, and are skipped.
            "Format_desc" | "Start_encryption" | "Previous_gtids" | "Gtid_list"
            | "Binlog_checkpoint"
                if event.end_offset > event.offset => {}
            _ => return Ok(None),
        }

        match event_at(conn, &at.file, event.end_offset).await? {
            Some(next) => event = next,
            None => return Ok(Some(Following::EndOfFile)),
        }
    }
}

async fn event_at(conn: &mut Conn, file: &str, offset: u64) -> Result<Option<Event>> {
    // The error comes after the header of the result, so the rows must be read.
    let sql = format!("SHOW BINLOG EVENTS IN {} FROM {offset} LIMIT 1", literal(file));
    match conn.query::<Row, _>(sql).await {
        // If no event begins at the offset, MySQL since 8.0 may return the next one, so its offset
        // is compared. See `binlog_events_skips_to_next_event` in
        // `tests/cases/servers/behaviour.txt`.
        Ok(rows) => {
            Ok(rows.first().map(Event::parse).transpose()?.filter(|it| it.offset == offset))
        }
        Err(error) if error_number::number(&error) == Some(WRONG_OFFSET) => Ok(None),
        Err(source) => Err(Error::Query { doing: "read the binlog", source }),
    }
}

/// False if the binlog shows that neither a statement nor a transaction with a statement begins at
/// the position. True also for a position that is purged or not written yet, and for a long
/// transaction.
///
/// # Errors
/// The binlog cannot be read.
pub async fn may_start_statement(conn: &mut Conn, at: &BinlogPosition) -> Result<bool> {
    let facts = crate::facts(conn).await?;
    let is_written = crate::schema::binlog_status(conn, &facts)
        .await?
        .is_some_and(|end| !at.has_reached(&end.position));
    if !is_written
        || !crate::schema::binary_logs(conn).await?.iter().any(|file| *file.name == *at.file)
    {
        return Ok(true);
    }

    if !is_event_start(conn, &at.file, at.offset).await? {
        return Ok(false);
    }

    let sql = format!("SHOW BINLOG EVENTS IN {} FROM {} LIMIT 100", literal(&at.file), at.offset);
    let events: Vec<Row> = conn.query(sql).await.map_err(Error::query("read the binlog"))?;
    for (idx, event) in events.iter().enumerate() {
        let event = Event::parse(event)?;
        match (event.kind.as_str(), event.info.as_str()) {
            ("Gtid" | "Gtid_tagged" | "Anonymous_Gtid" | "Transaction_payload", _)
            | ("Query", "BEGIN") => {}
            ("Xid", _) | ("Query", "COMMIT") => return Ok(false),
            ("Query" | "Query_compressed" | "Execute_load_query", _) => break,
            // Any other first event is within a transaction, or belongs to none.
            _ if idx == 0 => return Ok(false),
            _ => {}
        }
    }

    Ok(true)
}

/// GTIDs that a complete set for this position must have. MariaDB reports all of them. For MySQL
/// these are the ones before the file, and the first one in it. Empty if the server has no such
/// position.
pub async fn gtids_before(
    conn: &mut Conn,
    flavor: Flavor,
    position: &BinlogPosition,
) -> Result<GtidSet> {
    const DOING: &str = "read the GTIDs before a position";

    let file = literal(&position.file);
    let offset = position.offset;
    let texts: Vec<String> = match flavor {
        _ if position.file.is_empty() => Vec::new(),
        Flavor::MariaDb => {
            let sql = format!("SELECT BINLOG_GTID_POS({file}, {offset})");
            let text: Option<Option<String>> =
                conn.query_first(sql).await.map_err(Error::query(DOING))?;
            text.flatten().into_iter().collect()
        }
        Flavor::MySql => {
            let events =
                match conn.query::<Row, _>(format!("SHOW BINLOG EVENTS IN {file} LIMIT 3")).await {
                    Err(error) if error_number::number(&error) == Some(WRONG_OFFSET) => Vec::new(),
                    events => events.map_err(Error::query(DOING))?,
                };
            let events: Vec<Event> = events.iter().map(Event::parse).collect::<Result<_>>()?;
            events.iter().filter_map(|event| gtids_of(event, offset)).collect()
        }
    };

    let mut all = GtidSet::empty(flavor);
    for text in texts {
        all.union(&parse_gtid(flavor, &text.replace('\n', ""))?);
    }

    Ok(all)
}

/// The last transaction of each server id in each domain of MariaDB, before a position. It reads
/// the file up to there.
pub async fn earlier_gtids(
    conn: &mut Conn,
    position: &BinlogPosition,
) -> Result<Vec<mariadb::Gtid>> {
    const PAGE: usize = 10_000;

    let file = literal(&position.file);
    let mut from = BinlogPosition::FIRST_OFFSET;
    let mut set = mariadb::Set::default();

    loop {
        let sql = format!("SHOW BINLOG EVENTS IN {file} FROM {from} LIMIT {PAGE}");
        let events: Vec<Row> =
            conn.query(sql).await.map_err(Error::query("read the GTIDs before a position"))?;
        for event in &events {
            let Event { offset, kind, info, .. } = Event::parse(event)?;
            from = offset;

            // `[0-1-5,0-2-9]`, or `BEGIN GTID 0-1-6 cid=7`
            if from < position.offset && matches!(kind.as_str(), "Gtid_list" | "Gtid") {
                info.split(['[', ']', ',', ' '])
                    .filter_map(mariadb::parse_gtid)
                    .for_each(|gtid| set.insert(&gtid));
            }
        }

        if events.len() < PAGE || from >= position.offset {
            return Ok(set.known().collect());
        }
    }
}

/// What a row of `SHOW BINLOG EVENTS` shows about the GTIDs before an offset.
fn gtids_of(event: &Event, offset: u64) -> Option<String> {
    match event.kind.as_str() {
        "Previous_gtids" => Some(event.info.clone()),
        "Gtid" if event.offset < offset => event.info.split('\'').nth(1).map(str::to_owned),
        _ => None,
    }
}

/// The server's error message for a WHERE condition on a table, if it refuses it. The query is only
/// prepared, never executed.
pub async fn condition_error(
    conn: &mut Conn,
    table: &TableName,
    condition: &Condition,
) -> Result<Option<String>> {
    const DOING: &str = "try the task's `where`";
    match conn.prep(format!("SELECT 1 FROM {table} WHERE {condition}")).await {
        Ok(statement) => conn.close(statement).await.map(|()| None).map_err(Error::query(DOING)),
        Err(mysql_async::Error::Server(error)) => Ok(Some(error.message)),
        Err(source) => Err(Error::Query { doing: DOING, source }),
    }
}
