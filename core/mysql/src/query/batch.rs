//! Lets independent reads share round trips, while each keeps its own SQL and its own errors.
//!
//! [`batch!`](crate::batch) polls the reads together. When all of them wait for the server, their
//! statements are sent in the order of the reads. The server abandons a packet at an error. If the
//! read tolerates that error, the rest is sent again; otherwise the batch fails, and the rest is
//! never executed. So a batch whose reads have one statement each has the effect of executing them
//! one after the other.

use std::{collections::VecDeque, future::poll_fn, task::Poll};

#[doc(hidden)]
pub use futures::try_join;
// Tokio's channel may delay a message to be fair to other tasks, and the statements after a failed
// one would be sent meanwhile.
use futures::{channel::oneshot, future::BoxFuture};
use parking_lot::Mutex;

use super::{pipeline::Answer, reader::Reader};

/// Awaits several reads in as few round trips as `conn` allows, and returns the tuple of their
/// results or the first error. `conn` is a variable of type `&mut impl Reader`; within the reads,
/// that name means the batch.
///
/// ```no_run
/// # use dm_mysql::{Reader, batch, query::typed};
/// # async fn example(conn: &mut impl Reader) -> mysql_async::Result<()> {
/// let (port, names): (u16, Vec<String>) = batch!(conn =>
///     typed::one(conn, "SELECT @@port"),
///     typed::rows(conn, "SHOW DATABASES"),
/// )?;
/// # Ok(()) }
/// ```
#[macro_export]
macro_rules! batch {
    ($conn:ident => $($read:expr),+ $(,)?) => {{
        let batch = $crate::query::batch::Batch::default();
        let reads = Box::pin(async {
            $crate::query::batch::try_join!($(async {
                let $conn = &mut batch.reader();
                $read.await
            }),+)
        });
        batch.run(&mut *$conn, reads).await
    }};
}

/// The statements that the reads of a [`batch!`](crate::batch) wait for.
#[derive(Debug, Default)]
pub struct Batch {
    waiting: Mutex<VecDeque<Request>>,
}

/// Adds its statements to a [`Batch`].
#[derive(Debug)]
pub struct BatchReader<'a>(&'a Batch);

#[derive(Debug)]
struct Request {
    statements: Vec<String>,
    answers: oneshot::Sender<Vec<Answer>>,
}

impl Batch {
    pub fn reader(&self) -> BatchReader<'_> {
        BatchReader(self)
    }

    /// Polls `reads` to their end, and executes on `conn` what they send to [`Self::reader`].
    pub async fn run<T>(&self, conn: &mut impl Reader, mut reads: BoxFuture<'_, T>) -> T {
        loop {
            let result = poll_fn(|cx| match reads.as_mut().poll(cx) {
                Poll::Ready(result) => Poll::Ready(Some(result)),
                Poll::Pending if self.has_requests() => Poll::Ready(None),
                Poll::Pending => Poll::Pending,
            });
            if let Some(result) = result.await {
                return result;
            }

            let statements = self.statements();
            self.deliver(conn.send(&statements).await);
        }
    }

    /// Also forgets the requests of reads that were dropped.
    fn has_requests(&self) -> bool {
        let mut waiting = self.waiting.lock();
        waiting.retain(|request| !request.answers.is_canceled());
        !waiting.is_empty()
    }

    fn statements(&self) -> Vec<String> {
        self.waiting.lock().iter().flat_map(|request| request.statements.clone()).collect()
    }

    fn deliver(&self, answers: Vec<Answer>) {
        let mut answers = answers.into_iter();
        let mut waiting = self.waiting.lock();

        while answers.len() > 0
            && let Some(request) = waiting.pop_front()
        {
            let own = answers.by_ref().take(request.statements.len()).collect();
            let _dropped = request.answers.send(own);
        }
    }
}

impl Reader for BatchReader<'_> {
    fn send<'a>(&'a mut self, statements: &'a [String]) -> BoxFuture<'a, Vec<Answer>> {
        Box::pin(async move {
            let (answers, answered) = oneshot::channel();
            self.0.waiting.lock().push_back(Request { statements: statements.to_vec(), answers });
            answered.await.expect("invariant: a batch keeps a request until it is answered")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::typed;

    /// Records the packets that it gets, and refuses the statement `bad`.
    #[derive(Default)]
    struct Server(Vec<String>);

    impl Reader for Server {
        fn send<'a>(&'a mut self, statements: &'a [String]) -> BoxFuture<'a, Vec<Answer>> {
            self.0.push(statements.join(";"));
            let n_good = statements.iter().take_while(|sql| *sql != "bad").count();
            let mut answers: Vec<Answer> = (0..n_good).map(|_| Ok(Vec::new())).collect();
            if n_good < statements.len() {
                answers.push(Err(mysql_async::Error::Other("refused".into())));
            }

            Box::pin(std::future::ready(answers))
        }
    }

    async fn two_steps(conn: &mut impl Reader, first: &str) -> mysql_async::Result<()> {
        let _tolerated = batch!(conn => typed::execute(conn, first), typed::execute(conn, "c"));
        typed::execute(conn, "d").await
    }

    #[tokio::test]
    async fn reads_share_a_packet_for_each_of_their_steps() {
        let conn = &mut Server::default();
        batch!(conn => typed::execute(conn, "a"), two_steps(conn, "b")).unwrap();
        assert_eq!(conn.0, ["a;b;c", "d"]);
    }

    #[tokio::test]
    async fn only_a_tolerated_error_lets_the_rest_be_sent_again() {
        let conn = &mut Server::default();
        batch!(conn => two_steps(conn, "bad"), typed::execute(conn, "e")).unwrap();
        assert_eq!(conn.0, ["bad;c;e", "e;d"]);

        let conn = &mut Server::default();
        batch!(conn => typed::execute(conn, "bad"), typed::execute(conn, "e")).unwrap_err();
        assert_eq!(conn.0, ["bad;e"]);
    }
}
