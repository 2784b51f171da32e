//! The JSON objects by which the original DM's `/api/v1` describes sources and tasks. The cluster
//! stores YAML configuration files, so objects are converted both ways.
//!
//! Conversions keep passwords and private keys. [`mask`] hides them before an object leaves the
//! leader, and `unmask` restores them when a client sends the object back.

mod connection;
mod rules;
pub mod source;
pub mod task;
mod yaml;

use dm_config::redact::url_credentials;
use serde_json::Value;

use crate::{Error, schema};

pub(crate) const MASK: &str = "******";

/// Where source and task objects have secrets, as JSON pointers.
const SECRETS: [&str; 5] = [
    "/password",
    "/security/ssl_key_content",
    "/target_config/password",
    "/target_config/security/ssl_key_content",
    "/source_config/full_migrate_conf/security/ssl_key_content",
];

/// May be an S3 URL with credentials.
const DATA_DIR: &str = "/source_config/full_migrate_conf/data_dir";

/// Parses an object of a schema in the OpenAPI document, such as `Task`, and fills in its defaults.
///
/// # Errors
/// 49001 if the text does not match the schema.
pub fn parse(schema_name: &str, json: &[u8]) -> Result<Value, Error> {
    let value = serde_json::from_slice(json)
        .map_err(|error| Error::Invalid(format!("invalid JSON: {error}")))?;
    schema::conform(&schema::reference(schema_name), &value, schema_name).map_err(Error::Invalid)
}

/// Replaces passwords, even empty ones, private keys and S3 credentials with `******`.
pub fn mask(mut object: Value) -> Value {
    for pointer in SECRETS {
        if let Some(secret) =
            object.pointer_mut(pointer).filter(|it| pointer.ends_with("password") || **it != "")
        {
            *secret = MASK.into();
        }
    }

    if let Some(Value::String(url)) = object.pointer_mut(DATA_DIR) {
        *url = url_credentials(url);
    }

    object
}

/// Replaces each `******` with the secret of `stored`, which may be null.
///
/// # Errors
/// 61002 if there is no such secret, or if a task's target has another address, user or TLS
/// settings. Otherwise an operator could have the password sent to a server of their own, or try it
/// on another account.
pub fn unmask(mut object: Value, stored: &Value) -> Result<Value, Error> {
    match object.get_mut("target_config") {
        Some(target) => unmask_external(target, &stored["target_config"]),
        None => unmask_external(&mut object, stored),
    }

    let is_same_target = is_same_login(&object["target_config"], &stored["target_config"]);
    for pointer in SECRETS {
        if let Some(secret) = object.pointer_mut(pointer).filter(|it| **it == MASK) {
            let stored_secret = if is_same_target { stored.pointer(pointer) } else { None };
            *secret = stored_secret.ok_or(Error::MaskedSecret)?.clone();
        }
    }

    if let Some(url) = object.pointer_mut(DATA_DIR).filter(|it| schema::text(it).contains(MASK)) {
        let same = stored.pointer(DATA_DIR).filter(|it| *url == url_credentials(schema::text(it)));
        *url = same.ok_or(Error::MaskedSecret)?.clone();
    }

    Ok(object)
}

/// Handles a masked password of `login` with respect to `password_env` and `password_file`. If the
/// request gives one of these, it replaces the stored password. Otherwise the fields that clients
/// of the original DM do not know, and so leave out, are taken from `stored`.
fn unmask_external(login: &mut Value, stored: &Value) {
    if login["password"] != MASK {
        return;
    }
    if ["password_env", "password_file"].iter().any(|key| !schema::text(&login[key]).is_empty()) {
        login["password"] = "".into();
        return;
    }

    for key in [
        "password_env",
        "password_file",
        "enable_cleartext_plugin",
        "accept_invoker_functions",
        "accept_unencrypted_tables",
        "ssl_mode",
    ] {
        if login[key].is_null() && !stored[key].is_null() {
            login[key] = stored[key].clone();
        }
    }
}

fn is_same_login(given: &Value, stored: &Value) -> bool {
    let tls = &given["security"];
    let stored_tls = &stored["security"];
    ["host", "port", "user"].iter().all(|key| given[key] == stored[key])
        && ["ssl_ca_content", "ssl_cert_content"]
            .iter()
            .all(|key| schema::text(&tls[key]) == schema::text(&stored_tls[key]))
        && schema::items(&tls["cert_allowed_cn"]) == schema::items(&stored_tls["cert_allowed_cn"])
}

/// Removes the fields that are null, at any depth. DM leaves unset fields out.
pub(crate) fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(fields) => fields
            .into_iter()
            .filter(|(_, it)| !it.is_null())
            .map(|(name, it)| (name, without_nulls(it)))
            .collect(),
        Value::Array(elements) => elements.into_iter().map(without_nulls).collect(),
        scalar => scalar,
    }
}

fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests;
