//! When a server that asks for `mysql_clear_password` gets the password.

use std::fs;

use anyhow::{Result, ensure};
use dm_config::db::{DbConfig, TlsConfig};
use dm_model::error::Coded;
use dm_mysql::{Connector, Purpose};
use dm_tests::certificates::Authority;

use crate::passwords::{
    fixture::{LIMIT, Shop},
    token_gateway::TokenGateway,
};

#[tokio::test]
async fn a_token_is_sent_only_on_request_to_a_verified_server() -> Result<()> {
    let token = "s3cret&%".repeat(256);
    let shop = Shop::start(&token).await?;
    let mut gateway = TokenGateway::start(shop.folder.path(), shop.pair.source.port()).await?;
    let verified =
        TlsConfig { ca_pem: Some(fs::read(&gateway.ca)?.into()), ..TlsConfig::default() };

    let named =
        |name: &str| TlsConfig { cert_allowed_cn: vec![name.to_owned()], ..verified.clone() };
    let stranger = Some(fs::read(Authority::create(shop.folder.path(), "stranger")?.ca())?.into());
    let cases = [
        (false, None, Some(61363)),
        (false, Some(verified.clone()), Some(61363)),
        (true, None, Some(61363)),
        (true, Some(TlsConfig { skip_verify: true, ..TlsConfig::default() }), Some(61363)),
        (true, Some(TlsConfig { ca_pem: stranger, ..TlsConfig::default() }), Some(10002)),
        (true, Some(named("other")), Some(10002)),
        (true, Some(named("gateway")), None),
        (true, Some(verified.clone()), None),
    ];

    // After the first successful login the client library takes over, so the second round tests
    // that.
    for (idx, (enable_cleartext_plugin, tls, expected)) in
        cases.iter().chain(&cases).cloned().enumerate()
    {
        let account = shop.pair.source.config_as("app", &token);
        let config = DbConfig { port: gateway.port, enable_cleartext_plugin, tls, ..account };
        let connector = Connector::new(&config, Purpose::Check);
        for error in [connector.connect().await.err(), connector.replica(LIMIT).await.err()] {
            ensure!(error.as_ref().map(|it| it.code().number) == expected, "case {idx}: {error:?}");
        }

        let answers = gateway.answers();
        match expected {
            Some(_) => ensure!(!answers.concat().contains("s3cret"), "case {idx}"),
            None => ensure!(
                answers.len() >= 2 && answers.iter().all(|it| *it == format!("{token}\0")),
                "case {idx}"
            ),
        }
    }

    Ok(())
}
