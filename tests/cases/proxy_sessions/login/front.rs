//! The smallest proxy around `dm_proxy_sessions::login`, and servers with TLS.

use std::{fs, sync::Arc};

use anyhow::Result;
use dm_proxy_sessions::login::{
    self, Authenticator, ClientTls, Comparison, Error, Identity, ServerTls, Stream,
};
use dm_tests::{
    certificates::{Authority, CertificatePaths},
    server::{Server, ServerOptions, Version},
};
use mysql_async::{Conn, OptsBuilder, SslOpts};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    task::JoinHandle,
};
use tokio_rustls::rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};

const COM_CHANGE_USER: u8 = 0x11;

pub(crate) fn plain(user: &str) -> OptsBuilder {
    OptsBuilder::default()
        .ip_or_hostname("127.0.0.1")
        .prefer_socket(false)
        .user(Some(user))
        .pass(Some("secret"))
}

pub(crate) fn tls(user: &str) -> OptsBuilder {
    plain(user).ssl_opts(SslOpts::default().with_danger_accept_invalid_certs(true))
}

pub(crate) struct Certificates {
    folder: TempDir,
    authority: Authority,
    signed: CertificatePaths,
}

impl Certificates {
    pub(crate) fn new() -> Result<Self> {
        let folder = TempDir::new()?;
        let authority = Authority::create(folder.path(), "databases")?;
        Ok(Self { signed: authority.sign("server", &["127.0.0.1"])?, folder, authority })
    }

    pub(crate) async fn start(&self, version: Version) -> Result<Server> {
        let files =
            [("ca", &self.authority.ca()), ("cert", &self.signed.cert), ("key", &self.signed.key)];
        let mut options = ServerOptions::default();

        if version == Version::TIDB {
            let config = self.folder.path().join("tidb.toml");
            fs::write(
                &config,
                files
                    .map(|(name, path)| format!("security.ssl-{name}='{}'\n", path.display()))
                    .concat(),
            )?;
            options.extra.push(format!("--config={}", config.display()));
        } else {
            options
                .extra
                .extend(files.map(|(name, path)| format!("--ssl-{name}={}", path.display())));
            options.extra.push("--loose-mysql-native-password=ON".into());
        }

        Server::start(version, options).await
    }

    /// With a client certificate that the servers would accept.
    pub(crate) fn client(&self) -> Result<Arc<ClientConfig>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.authority.ca())?)?;

        let chain = vec![CertificateDer::from_pem_file(&self.signed.cert)?];
        let key = PrivateKeyDer::from_pem_file(&self.signed.key)?;
        Ok(Arc::new(
            ClientConfig::builder_with_provider(dm_runtime::tls::crypto_provider())
                .with_safe_default_protocol_versions()?
                .with_root_certificates(roots)
                .with_client_auth_cert(chain, key)?,
        ))
    }
}

#[derive(Clone)]
pub(super) struct Front {
    pub(super) authenticator: Authenticator,
    pub(super) source: login::Server,
}

impl Front {
    pub(super) fn new(source: &Server, tls: ServerTls) -> Result<Self> {
        Self::at(source.port(), tls)
    }

    pub(super) fn at(port: u16, tls: ServerTls) -> Result<Self> {
        let source = login::Server { address: format!("127.0.0.1:{port}"), tls };
        Ok(Self { authenticator: Authenticator::new(ClientTls::SelfSigned)?, source })
    }

    pub(super) fn side(&self, server: &Server) -> login::Server {
        login::Server { address: format!("127.0.0.1:{}", server.port()), ..self.source.clone() }
    }

    pub(super) async fn stay(&self, opts: OptsBuilder) -> Result<(Conn, Identity)> {
        let (port, login) = self.listen(None).await?;
        Ok((Conn::new(opts.tcp_port(port)).await?, login.await??))
    }

    pub(super) async fn moved(&self, opts: OptsBuilder, target: &Server) -> Result<Conn> {
        let (port, login) = self.listen(Some(self.side(target))).await?;
        let conn = Conn::new(opts.tcp_port(port)).await;
        login.await??;
        Ok(conn?)
    }

    pub(super) async fn refusal(&self, identity: &Identity, server: &Server) -> Error {
        self.authenticator.connect(identity, &self.side(server)).await.unwrap_err()
    }

    /// Serves one client. The task ends with its login.
    pub(super) async fn listen(
        &self,
        target: Option<login::Server>,
    ) -> Result<(u16, JoinHandle<Result<Identity, Error>>)> {
        let front = self.clone();
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        let login = tokio::spawn(async move {
            if let Some(target) = &target {
                Comparison::start(
                    front.authenticator.clone(),
                    front.source.clone(),
                    target.clone(),
                )
                .await;
            }

            let (socket, _) = listener.accept().await.unwrap();
            let (client, mut server, identity) =
                front.authenticator.accept(socket, &front.source, |id| id, || {}).await?;
            if let Some(target) = target {
                server = front.authenticator.connect(&identity, &target).await?;
            }
            tokio::spawn(front.forward(client, server.stream, identity.clone()));

            Ok(identity)
        });

        Ok((port, login))
    }

    async fn forward(
        self,
        mut client: Stream,
        mut server: Stream,
        mut identity: Identity,
    ) -> Result<()> {
        let mut buffer = vec![0; 4096];
        loop {
            tokio::select! {
                len = server.read(&mut buffer) => match len? {
                    0 => return Ok(()),
                    len => client.write_all(&buffer[..len]).await?,
                },
                first = client.read_u8() => {
                    let mut header = [first?, 0, 0, 0];
                    client.read_exact(&mut header[1..]).await?;
                    let mut payload = vec![0; u32::from_le_bytes(header) as usize & 0xff_ffff];
                    client.read_exact(&mut payload).await?;

                    if payload[0] == COM_CHANGE_USER {
                        self.authenticator
                            .change_user(&mut client, &mut server, &mut identity, &payload)
                            .await?;
                    } else {
                        server.write_all(&[&header[..], &payload].concat()).await?;
                    }
                }
            }

            tokio::try_join!(client.flush(), server.flush())?;
        }
    }
}
