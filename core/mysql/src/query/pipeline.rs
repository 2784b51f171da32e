//! Sends many independent requests in few round trips, for work that is repeated for each table.
//!
//! A *request* is a list of statements that ends at its first error. The server abandons a packet
//! at an error, so the requests after a refused one are sent again: each refusal costs one round
//! trip, and nothing is executed twice. See the MySQL C API manual, "Multiple Statement Execution
//! Support".

use mysql_async::{Conn, DriverError, Error, Row, ServerError, prelude::Queryable};

use crate::error_number;

/// Far below the default `max_allowed_packet` of every supported server. A larger request travels
/// alone.
const PACKET_BYTES: usize = 256 << 10;

/// The rows of all statements of a request, or the error that ended it.
pub type Reply = Result<Vec<Row>, StatementError>;

/// The rows of one statement, or its error.
pub type Answer = mysql_async::Result<Vec<Row>>;

/// A server's error that leaves the connection usable.
#[derive(Debug)]
pub struct StatementError {
    /// The statement's index in its request.
    pub statement_idx: usize,
    pub error: ServerError,
}

impl From<StatementError> for Error {
    fn from(refusal: StatementError) -> Self {
        Self::Server(refusal.error)
    }
}

/// Executes the requests in order, and returns one reply for each.
///
/// Each text must be exactly one syntactically valid statement, because TiDB parses a packet as a
/// whole (`handleQuery` in `pkg/server/conn.go`). Text from a source must come from
/// [`SingleStatement::request`](crate::SingleStatement::request).
///
/// # Errors
/// The connection is lost. It is then unknown which requests were executed.
pub async fn run(conn: &mut Conn, requests: &[Vec<String>]) -> Result<Vec<Reply>, Error> {
    let mut replies = Vec::with_capacity(requests.len());
    while replies.len() < requests.len() {
        let packet = next_packet(&requests[replies.len()..]);
        let mut statement_idx = 0;
        let sent = send(conn, packet, &mut replies, &mut statement_idx).await;
        match sent {
            Err(Error::Server(error)) if !error_number::ends_connection(error.code) => {
                replies.push(Err(StatementError { statement_idx, error }));
            }
            sent => sent?,
        }
    }

    Ok(replies)
}

/// [`Reader::send`](super::reader::Reader::send) with several statements in the packet.
pub(super) async fn first_packet(conn: &mut Conn, statements: &[String]) -> Vec<Answer> {
    let requests: Vec<_> = statements.iter().map(|sql| vec![sql.clone()]).collect();
    let mut replies = Vec::new();
    let sent = send(conn, next_packet(&requests), &mut replies, &mut 0).await;

    let answers = replies.into_iter().map(|reply| reply.map_err(Error::from));
    answers.chain(sent.err().map(Err)).collect()
}

fn next_packet(requests: &[Vec<String>]) -> &[Vec<String>] {
    let mut n_bytes = 0;
    let fitting = requests.iter().take_while(|request| {
        n_bytes += request.iter().map(|sql| sql.len() + 1).sum::<usize>();
        n_bytes <= PACKET_BYTES
    });
    &requests[..fitting.count().max(1)]
}

/// Adds the replies up to the first error, at which `statement_idx` is the index within the failed
/// request.
async fn send(
    conn: &mut Conn,
    requests: &[Vec<String>],
    replies: &mut Vec<Reply>,
    statement_idx: &mut usize,
) -> Result<(), Error> {
    let mut results = conn.query_iter(requests.concat().join(";")).await?;
    for request in requests {
        let mut rows = Vec::new();
        for idx in 0..request.len() {
            *statement_idx = idx;
            // An error of this statement is only reported by `next`, so a missing result is
            // evaluated after that call.
            let has_result = results.columns().is_some();

            while let Some(row) = results.next().await? {
                rows.push(row);
            }

            if !has_result {
                return Err(DriverError::PacketOutOfOrder.into());
            }
        }

        replies.push(Ok(rows));
    }

    Ok(())
}
