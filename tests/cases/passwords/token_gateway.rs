//! Imitates IAM authentication: a proxy that terminates TLS and switches every login to
//! `mysql_clear_password`.
//!
//! It records the answer, and lets the server behind it decide by the hash in the client's first
//! response.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, Result};
use dm_tests::certificates::Authority;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        ServerConfig,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    },
};

/// `CLIENT_SSL`, in the second byte of the capability flags.
const SSL: u8 = 0x08;

pub(crate) struct TokenGateway {
    pub(crate) port: u16,
    pub(crate) ca: PathBuf,
    answers: UnboundedReceiver<Vec<u8>>,
}

impl TokenGateway {
    pub(crate) async fn start(folder: &Path, server_port: u16) -> Result<Self> {
        let authority = Authority::create(folder, "ca")?;
        let signed = authority.sign("gateway", &["127.0.0.1"])?;
        let cert = CertificateDer::from_pem_file(signed.cert)?;
        let key = PrivateKeyDer::from_pem_file(signed.key)?;
        let tls = Arc::new(
            ServerConfig::builder_with_provider(dm_runtime::tls::crypto_provider())
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_single_cert(vec![cert], key)?,
        );

        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        let (tx, answers) = unbounded_channel();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(greet(client, server_port, Arc::clone(&tls).into(), tx.clone()));
            }
        });

        Ok(Self { port, ca: authority.ca(), answers })
    }

    /// What clients have sent in cleartext since the last call.
    pub(crate) fn answers(&mut self) -> Vec<String> {
        std::iter::from_fn(|| self.answers.try_recv().ok())
            .map(|it| String::from_utf8_lossy(&it).into())
            .collect()
    }
}

async fn greet(
    mut client: TcpStream,
    port: u16,
    tls: TlsAcceptor,
    tx: UnboundedSender<Vec<u8>>,
) -> Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;

    let (_, mut greeting) = read(&mut server).await?;
    let version_end = greeting.iter().position(|byte| *byte == 0).context("find the version")?;
    greeting[version_end + 15] |= SSL;
    write(&mut client, 0, &greeting).await?;

    let response = read(&mut client).await?;
    if response.1[1] & SSL == 0 {
        return switch(client, server, response, tx).await;
    }

    let mut client = tls.accept(client).await?;
    let response = read(&mut client).await?;
    switch(client, server, response, tx).await
}

async fn switch(
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    mut server: TcpStream,
    (sequence, mut response): (u8, Vec<u8>),
    tx: UnboundedSender<Vec<u8>>,
) -> Result<()> {
    write(&mut client, sequence + 1, b"\xfemysql_clear_password\0").await?;
    tx.send(read(&mut client).await?.1)?;
    response[1] &= !SSL;
    write(&mut server, 1, &response).await?;
    write(&mut client, sequence + 3, &read(&mut server).await?.1).await?;
    copy_bidirectional(&mut client, &mut server).await?;

    Ok(())
}

async fn read(stream: &mut (impl AsyncRead + Unpin)) -> Result<(u8, Vec<u8>)> {
    let header = stream.read_u32_le().await?;
    let mut body = vec![0; (header & 0xff_ffff) as usize];
    stream.read_exact(&mut body).await?;
    Ok(((header >> 24) as u8, body))
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), sequence: u8, body: &[u8]) -> Result<()> {
    stream.write_all(&[&body.len().to_le_bytes()[..3], &[sequence], body].concat()).await?;
    Ok(stream.flush().await?)
}
