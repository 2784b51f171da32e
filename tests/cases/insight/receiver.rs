//! An HTTPS server that collects webhook requests. It also answers CONNECT, as a proxy for itself.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use dm_tests::{certificates::Authority, wait};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        ServerConfig,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    },
};

use super::migration::LIMIT;

pub(super) struct Receiver {
    pub(super) port: u16,
    /// The line of `[webhook]` that makes masters trust it.
    pub(super) ssl_ca: String,
    log: watch::Sender<Log>,
    _folder: TempDir,
}

#[derive(Debug, Clone)]
pub(super) struct Received {
    pub(super) head: String,
    pub(super) body: Value,
    status: u16,
}

struct Log {
    status: u16,
    requests: Vec<Received>,
}

impl Receiver {
    pub(super) async fn start() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let authority = Authority::create(folder.path(), "chat")?;
        let signed = authority.sign("chat", &["127.0.0.1", "pager.invalid"])?;
        let config = ServerConfig::builder_with_provider(dm_runtime::tls::crypto_provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(
                vec![CertificateDer::from_pem_file(signed.cert)?],
                PrivateKeyDer::from_pem_file(signed.key)?,
            )?;
        let tls = TlsAcceptor::from(Arc::new(config));

        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        let log = watch::Sender::new(Log { status: 200, requests: Vec::new() });
        let shared = log.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, tls.clone(), shared.clone()));
            }
        });

        Ok(Self {
            port,
            ssl_ca: format!("ssl-ca = '{}'", authority.ca().display()),
            log,
            _folder: folder,
        })
    }

    pub(super) fn answer_with(&self, status: u16) {
        self.log.send_modify(|log| log.status = status);
    }

    /// The events that were answered with this status, in order.
    pub(super) fn events(&self, status: u16) -> Vec<Value> {
        self.log
            .borrow()
            .requests
            .iter()
            .filter(|it| it.status == status)
            .map(|it| it.body["event"].clone())
            .collect()
    }

    pub(super) async fn wait_for(&self, event: &str, status: u16) -> Result<Received> {
        wait::until(event, LIMIT, || async {
            let requests = self.log.borrow().requests.clone();
            let found = requests
                .iter()
                .find(|request| request.status == status && request.body["event"] == event);
            ensure!(found.is_some(), "{requests:?}");
            Ok(found.cloned())
        })
        .await
    }
}

async fn serve(mut stream: TcpStream, tls: TlsAcceptor, log: watch::Sender<Log>) -> Result<()> {
    let mut first = [0];
    let mut head = String::new();
    stream.peek(&mut first).await?;

    if first == *b"C" {
        head = read_head(&mut stream).await?;
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    }

    let mut stream = tls.accept(stream).await?;
    head += &read_head(&mut stream).await?;

    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "))
        .context("find the length")?;
    let mut body = vec![0; length.parse()?];
    stream.read_exact(&mut body).await?;

    let body = serde_json::from_slice(&body)?;
    let status = log.borrow().status;
    log.send_modify(|log| log.requests.push(Received { head, body, status }));
    stream
        .write_all(format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n").as_bytes())
        .await?;

    Ok(stream.flush().await?)
}

async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await?.into());
    }
    Ok(head)
}
