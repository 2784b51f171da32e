//! The two servers, from the files of the task or of its reverse task.

use anyhow::{Context, Result};
use dm_config::{
    SecretKey, SourceConfig, TaskConfig,
    db::{DbConfig, TlsConfig},
};
use dm_proto::proxy::Welcome;
use dm_proxy_gate::Side;
use dm_proxy_sessions::login::{Server, ServerTls};

use crate::flags::Flags;

/// Each has DM's own account, which no session uses.
#[derive(Clone)]
pub(crate) struct Servers {
    source: DbConfig,
    target: DbConfig,
}

impl Servers {
    /// `own_key` is used if the masters do not send theirs.
    pub(crate) fn decode(welcome: &Welcome, own_key: Option<&SecretKey>) -> Result<Self> {
        let sent_key = <[u8; 32]>::try_from(&*welcome.secret_key).ok().map(SecretKey::new);
        let key = sent_key.as_ref().or(own_key);
        let from = SourceConfig::parse(&welcome.source_yaml).and_then(|it| it.0.database(key));
        let to = TaskConfig::parse(&welcome.task_yaml).and_then(|it| it.0.target_database(key));
        let (from, to) = (from.context("read the source's file")?, to.context("read the task's file")?);
        Ok(if welcome.reversed { Self { source: to, target: from } } else { Self { source: from, target: to } })
    }

    pub(crate) fn config(&self, side: Side) -> &DbConfig {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }

    /// `host:port`.
    pub(crate) fn address(&self, side: Side) -> String {
        self.config(side).address()
    }

    /// The source and the target. A certificate is verified as the task verifies it.
    pub(crate) fn for_sessions(&self, flags: &Flags) -> Result<[Server; 2]> {
        let server = |side| {
            let (given, unverified) = (&self.config(side).tls, TlsConfig { skip_verify: true, ..TlsConfig::default() });
            let config = dm_mysql::tls::client_config(given.as_ref().unwrap_or(&unverified))?;
            let tls = match given {
                _ if flags.always_encrypt => ServerTls::Always(config),
                Some(_) => ServerTls::Required(config),
                None => ServerTls::Preferred(config),
            };
            anyhow::Ok(Server { address: self.address(side), tls })
        };
        Ok([server(Side::Source)?, server(Side::Target)?])
    }
}
