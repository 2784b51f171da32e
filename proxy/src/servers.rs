//! The two servers, as the leader describes them. The proxy has no account of its own in either.

use std::{net::IpAddr, time::Duration};

use anyhow::{Context, Result};
use dm_config::db::TlsConfig;
use dm_proto::proxy::{self as wire, Verification, Welcome};
use dm_proxy_gate::Side;
use dm_proxy_sessions::login::{Server, ServerTls};
use tokio::{
    net::{UdpSocket, lookup_host},
    time::timeout,
};

use crate::flags::Flags;

/// For resolving a server's name, which delays a survey.
const LOOKUP_LIMIT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Servers {
    source: wire::Server,
    target: wire::Server,
}

impl Servers {
    pub(crate) fn decode(welcome: Welcome) -> Result<Self> {
        let servers = welcome.source.zip(welcome.target);
        let (source, target) =
            servers.context("the leader is older than this dm-proxy; upgrade the masters first")?;
        Ok(Self { source, target })
    }

    /// `host:port`.
    pub(crate) fn address(&self, side: Side) -> &str {
        &self.server(side).address
    }

    /// The source and the target. A certificate is verified as the task verifies it.
    pub(crate) fn for_sessions(&self, flags: &Flags) -> Result<[Server; 2]> {
        let server = |side| {
            let given = &self.server(side).tls;
            let unverified = TlsConfig::unverified();
            let config =
                dm_mysql::tls::client_config(&given.as_ref().map_or(unverified, tls_config))?;
            let tls = match given {
                _ if flags.always_encrypt => ServerTls::Always(config),
                Some(_) => ServerTls::Required(config),
                None => ServerTls::Preferred(config),
            };

            anyhow::Ok(Server { address: self.address(side).to_owned(), tls })
        };

        Ok([server(Side::Source)?, server(Side::Target)?])
    }

    /// The addresses from which this host reaches the servers. A server that it cannot reach is
    /// left out.
    pub(crate) async fn local_ips(&self) -> Vec<String> {
        let mut ips = Vec::new();
        for side in [Side::Source, Side::Target] {
            if let Ok(Ok(ip)) = timeout(LOOKUP_LIMIT, local_ip(self.address(side))).await {
                ips.push(ip.to_string());
            }
        }

        ips
    }

    fn server(&self, side: Side) -> &wire::Server {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }
}

fn tls_config(verification: &Verification) -> TlsConfig {
    TlsConfig {
        ca_pem: verification.ca_pem.as_ref().map(|pem| pem.to_vec().into()),
        cert_pem: None,
        key_pem: None,
        cert_allowed_cn: verification.cert_allowed_cn.clone(),
        verify_identity: verification.verify_identity,
        skip_verify: verification.skip_verify,
    }
}

/// No packet is sent.
async fn local_ip(server: &str) -> Result<IpAddr> {
    let server = lookup_host(server).await?.min().context("the server's name has no address")?;
    let socket = UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
    socket.connect(server).await?;
    Ok(socket.local_addr()?.ip())
}
