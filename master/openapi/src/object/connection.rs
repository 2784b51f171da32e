//! The connection fields that source objects and `target_config` share.

use base64::{Engine, engine::general_purpose::STANDARD};
use dm_config::db::raw::Db;
use serde_json::{Value, json};

use super::non_empty;
use crate::schema::text;

/// Converts the fields of a JSON object of the HTTP API to the section `from` of a source file, or
/// `target-database` of a task file.
pub(super) fn to_section(object: &Value) -> Value {
    let security = &object["security"];
    let pem = |key: &str| non_empty(text(&security[key])).map(|pem| STANDARD.encode(pem));

    json!({
        "host": object["host"],
        "port": object["port"],
        "user": object["user"],
        "password": object["password"],
        "password-env": object["password_env"],
        "password-file": object["password_file"],
        "enable-cleartext-plugin": object["enable_cleartext_plugin"],
        "accept-invoker-functions": object["accept_invoker_functions"],
        "accept-unencrypted-tables": object["accept_unencrypted_tables"],
        "ssl-mode": object["ssl_mode"],
        "session": object["session"],
        "security": {
            "ssl-ca-base64": pem("ssl_ca_content"),
            "ssl-cert-base64": pem("ssl_cert_content"),
            "ssl-key-base64": pem("ssl_key_content"),
            "cert-allowed-cn": security["cert_allowed_cn"],
        },
    })
}

/// The fields for a section of a parsed file. An encrypted password stays encrypted.
pub(super) fn from_section(section: &Db, default_port: u16) -> Value {
    // This cannot fail for a section that was checked when the file was parsed. Only the target of
    // a task that just dumps is not checked, and gets the defaults.
    let absent = |_| dm_config::db::DbConfig { port: default_port, ..Default::default() };
    let db = section.resolve("", default_port, None, None).unwrap_or_else(absent);
    let pem =
        |bytes: Option<Vec<u8>>| String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned();
    let security = db.tls.map(|tls| {
        json!({
            "ssl_ca_content": pem(tls.ca_pem.map(|ca| ca.to_vec())),
            "ssl_cert_content": pem(tls.cert_pem),
            "ssl_key_content": pem(tls.key_pem.map(|key| key.0)),
            "cert_allowed_cn": tls.cert_allowed_cn,
        })
    });

    json!({
        "host": db.host,
        "port": db.port,
        "user": db.user,
        "password": db.password.0,
        "password_env": section.password_env,
        "password_file": section.password_file,
        "enable_cleartext_plugin": section.enable_cleartext_plugin,
        "accept_invoker_functions": section.accept_invoker_functions,
        "accept_unencrypted_tables": section.accept_unencrypted_tables,
        "ssl_mode": section.ssl_mode,
        "security": security,
    })
}
