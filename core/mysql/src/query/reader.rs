//! Where a query goes: to a connection, or into a [`batch!`](crate::batch) with other queries.
//!
//! A function that takes a [`Reader`] does not decide how many round trips it costs. On a bare
//! connection each statement travels alone, because a proxy in front of a source may accept no
//! packet of several statements. [`Packets`] sends them together.

use futures::future::BoxFuture;
use mysql_async::{Conn, prelude::Queryable};

use super::pipeline::{self, Answer};

/// Executes statements in one session.
pub trait Reader: Send {
    /// Executes the first of `statements`, which must not be empty, and as many of the following
    /// ones as fit into the same round trip. Returns their answers; only the last can be an error.
    /// The statements without an answer were not executed, unless the connection is lost.
    fn send<'a>(&'a mut self, statements: &'a [String]) -> BoxFuture<'a, Vec<Answer>>;
}

/// A connection to a server that accepts several statements in a packet, as every target does.
#[derive(Debug)]
pub struct Packets<'a>(pub &'a mut Conn);

impl Reader for Conn {
    fn send<'a>(&'a mut self, statements: &'a [String]) -> BoxFuture<'a, Vec<Answer>> {
        Box::pin(async move { vec![self.query(statements[0].as_str()).await] })
    }
}

impl Reader for Packets<'_> {
    fn send<'a>(&'a mut self, statements: &'a [String]) -> BoxFuture<'a, Vec<Answer>> {
        Box::pin(pipeline::first_packet(self.0, statements))
    }
}

/// A connection that is known to accept packets of several statements, or is not.
#[derive(Debug)]
pub(crate) enum Link<'a> {
    Target(&'a mut Conn),
    Other(&'a mut Conn),
}

impl Reader for Link<'_> {
    fn send<'a>(&'a mut self, statements: &'a [String]) -> BoxFuture<'a, Vec<Answer>> {
        match self {
            Self::Target(conn) => Box::pin(pipeline::first_packet(conn, statements)),
            Self::Other(conn) => conn.send(statements),
        }
    }
}
