//! Sends one HTTP request to a process.

use std::{net::SocketAddrV4, time::Duration};

use anyhow::{Context, Result};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

const LIMIT: Duration = Duration::from_secs(1);

/// The head and the body of an answer.
#[derive(Debug, Clone)]
pub struct Answer {
    pub head: String,
    pub body: String,
}

impl Answer {
    /// Whether the status is 200.
    pub fn is_ok(&self) -> bool {
        self.head.split(' ').nth(1) == Some("200")
    }

    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        let of = |line: &'_ str| {
            line.split_once(':').is_some_and(|(found, _)| found.trim().eq_ignore_ascii_case(name))
        };
        let line = self.head.lines().find(|line| of(line))?;
        line.split_once(':').map(|(_, value)| value.trim())
    }

    /// The value of a metric that has no labels.
    pub fn metric(&self, name: &str) -> Option<f64> {
        let line = self
            .body
            .lines()
            .find(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(' ')))?;
        line.rsplit(' ').next()?.parse().ok()
    }
}

/// # Errors
/// No answer within a second.
pub async fn get(address: SocketAddrV4, path: &str) -> Result<Answer> {
    get_within(LIMIT, &address.to_string(), path).await
}

/// # Errors
/// No answer within the limit.
pub async fn get_within(limit: Duration, address: &str, path: &str) -> Result<Answer> {
    tokio::time::timeout(limit, ask(address, path)).await.context("wait for an answer")?
}

async fn ask(address: &str, path: &str) -> Result<Answer> {
    let mut stream = TcpStream::connect(address).await.context("connect")?;

    // With this version, the body does not come in chunks.
    let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.context("ask")?;
    let mut text = Vec::new();
    stream.read_to_end(&mut text).await.context("read an answer")?;

    let text = String::from_utf8_lossy(&text).into_owned();
    let (head, body) = text.split_once("\r\n\r\n").context("read an answer's head")?;
    Ok(Answer { head: head.to_owned(), body: body.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_and_metrics_are_found_by_their_whole_name() {
        let answer = Answer {
            head: "HTTP/1.1 200 OK\r\ndate: Tue, 24 Nov 2026 02:48:12 GMT".to_owned(),
            body: "# HELP dm_raft_term t\ndm_raft_term_x 9\ndm_raft_term 3\n".to_owned(),
        };
        assert_eq!(answer.header("Date"), Some("Tue, 24 Nov 2026 02:48:12 GMT"));
        assert_eq!(answer.metric("dm_raft_term"), Some(3.0));
        assert_eq!(answer.metric("dm_raft"), None);
    }
}
